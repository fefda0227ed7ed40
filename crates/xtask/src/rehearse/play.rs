//! Plays scenes, and judges each when the cluster has settled.

use std::time::Instant;

use anyhow::Result;

use super::{
    scenes::{Play, Scene},
    stage::Stage,
    verdict::{self, Row},
};

/// A scene that fails does not end the week, unless it leaves no healthy cluster for the next one.
pub fn play_all(stage: &mut Stage, scenes: &[&Scene]) -> Vec<Row> {
    let mut rows = Vec::new();
    let mut can_go_on = true;
    for scene in scenes {
        if !can_go_on {
            rows.push(Row::skipped(scene.name));
            continue;
        }
        println!("{}: {}", scene.name, scene.story);
        let start = Instant::now();
        let played = match scene.play {
            Play::Setup(script) | Play::Script(script) => script(stage),
            Play::Repeatable(script, _) => script(stage),
        };
        can_go_on = played.is_ok() || !matches!(scene.play, Play::Setup(_));
        let settled = if can_go_on { stage.settle() } else { Ok(()) };
        can_go_on &= settled.is_ok();
        rows.push(conclude(stage, scene.name, start, [played, settled]));
    }
    rows
}

/// Judges what was seen since the last row, with the errors among `results`, and prints the outcome.
pub fn conclude(stage: &Stage, name: &str, start: Instant, results: impl IntoIterator<Item = Result<()>>) -> Row {
    let mut seen = stage.take_observations();
    seen.faults.extend(results.into_iter().filter_map(Result::err).map(|error| format!("{error:#}")));
    let row = verdict::judge(name, start.elapsed(), seen);
    println!("{}", row.progress());
    row
}

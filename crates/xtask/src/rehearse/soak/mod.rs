//! `rehearse --soak`: the repeatable scenes in random order, two at a time, and a search for what they leave behind.

mod footprint;
mod histories;
mod pairs;
mod plateau;

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};

use super::{
    play::{conclude, play_all},
    scenes::{Claim, Play, Scene},
    stage::Stage,
    verdict::{Outcome, Row},
};
use footprint::Footprint;
use pairs::{Pairs, Repeatable};

/// Acknowledged orders at which all orders are deleted, so that the data does not grow with the duration: four minutes of traffic.
const ORDERS_MAX: usize = 5_000;

/// The Raft logs are truncated after each quarter of the soak, so that both windows follow logs of the same length. The index of a log
/// reaches its limit only after more than an hour, and the heap keeps many of its pages after the truncation.
const QUARTERS: u32 = 4;

/// Keeps the setup and the repeatable scenes.
pub fn select(mut scenes: Vec<&'static Scene>, only: &[String]) -> Result<Vec<&'static Scene>> {
    scenes.retain(|scene| !matches!(scene.play, Play::Script(_)));
    if let Some(name) = only.iter().find(|name| scenes.iter().all(|scene| scene.name != *name)) {
        bail!("the scene `{name}` cannot be repeated, so `--soak` does not play it");
    }
    ensure!(scenes.iter().any(|scene| Repeatable::of(scene).is_some()), "`--soak` needs a scene besides the setup");
    Ok(scenes)
}

/// The last row compares the footprint at the end with the footprint after a quarter of `duration`. Measuring adds to the duration.
pub fn play(stage: &mut Stage, scenes: &[&Scene], duration: Duration) -> Vec<Row> {
    let setup: Vec<&Scene> = scenes.iter().copied().filter(|scene| matches!(scene.play, Play::Setup(_))).collect();
    let mut rows = play_all(stage, &setup);
    if rows.iter().all(|row| row.outcome == Outcome::Ok) {
        let (start, filled) = (Instant::now(), histories::fill(&stage.servers[0].shell));
        rows.push(conclude(stage, "histories", start, [filled]));
    }
    if rows.iter().any(|row| row.outcome != Outcome::Ok) {
        return rows;
    }
    let mut pairs = Pairs::new(scenes.iter().filter_map(|scene| Repeatable::of(scene)).collect(), stage.options.seed.unwrap_or(1));
    let mut begin = Instant::now();
    let (mut baseline, mut quarters) = (None, 1);
    while let Some(pair) = pairs.draw().filter(|_| begin.elapsed() < duration) {
        let name = pair.iter().map(|scene| scene.name).collect::<Vec<_>>().join(" + ");
        println!("minute {}: {name}", begin.elapsed().as_secs() / 60);
        let start = Instant::now();
        let played = play_together(stage, &pair);
        // A scene that has broken off has left its objects, and would fail again because of them.
        played.iter().filter(|(_, result)| result.is_err()).for_each(|(name, _)| pairs.retire(name));
        let settled =
            stage.settle().and_then(|()| if stage.traffic.acknowledged().len() < ORDERS_MAX { Ok(()) } else { stage.delete_orders() });
        let can_go_on = settled.is_ok();
        rows.push(conclude(stage, &name, start, played.into_iter().map(|(_, result)| result).chain([settled])));
        if !can_go_on {
            rows.push(Row::skipped("footprint"));
            return rows;
        }
        if quarters < QUARTERS && begin.elapsed() >= duration * quarters / QUARTERS {
            let start = Instant::now();
            if baseline.is_none() {
                baseline = Some(Footprint::measure(stage));
            } else {
                let truncated = footprint::truncate_logs(stage);
                rows.push(conclude(stage, "logs", start, [truncated]));
            }
            begin += start.elapsed();
            quarters += 1;
        }
    }
    let start = Instant::now();
    let compared = baseline.context("the soak has ended early").flatten().and_then(|baseline| {
        for (is_within, line) in Footprint::measure(stage)?.compare(&baseline) {
            if is_within { stage.note(line) } else { stage.check(false, line) }
        }
        Ok(())
    });
    rows.push(conclude(stage, "footprint", start, [compared]));
    rows
}

fn play_together(stage: &Stage, pair: &[Repeatable]) -> Vec<(&'static str, Result<()>)> {
    let play = |scene: &Repeatable| (scene.name, (scene.script)(stage).context(scene.name));
    // A node ends with the thread that has started it.
    let (here, elsewhere): (Vec<_>, Vec<_>) = pair.iter().partition(|scene| scene.claims.contains(&Claim::Machine));
    thread::scope(|scope| {
        let threads: Vec<_> = elsewhere.into_iter().map(|scene| scope.spawn(move || play(scene))).collect();
        here.into_iter().map(play).chain(threads.into_iter().map(|thread| thread.join().expect("a scene does not panic"))).collect()
    })
}

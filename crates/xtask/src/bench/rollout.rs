//! Time from `shoal apply` of a component with compiled code to its first response 200, including the start of the command line.

use std::time::Instant;

use anyhow::Result;
use harness::{http, statistics::percentile, wait::wait_for};

use super::{background_load::BackgroundLoad, report::Section, server::Bench};

pub fn measure(bench: &Bench, rounds: usize) -> Result<Section> {
    let server = bench.start()?;
    bench.apply(&server, "warm", "hello", false)?;
    let background = BackgroundLoad::start()?;
    let mut millis = Vec::new();
    for round in 0..rounds {
        let name = format!("app-{round}");
        let host = format!("{name}.localhost");
        let start = Instant::now();
        bench.apply(&server, &name, "hello", true)?;
        wait_for("the first 200", || http::status(&server.http, &host).ok().filter(|status| *status == 200))?;
        millis.push(start.elapsed().as_secs_f64() * 1e3);
    }
    let mut again = Vec::new();
    for round in 0..rounds {
        let name = format!("idle-{round}");
        bench.apply(&server, &name, "hello", false)?;
        let start = Instant::now();
        bench.apply_with(&server, &name, "hello", "env: {VERSION: 2}", false)?;
        again.push(start.elapsed().as_secs_f64() * 1e3);
    }
    let mut section = Section::new(
        "From `shoal apply` of compiled code to its first 200",
        &format!(
            "a different app each time. The time includes the start of the command, the flushed log entry, the assignment, the probe sandbox \
             and the request; {}",
            background.finish()?
        ),
        &["what", "rounds", "p50 ms", "p99 ms"],
    );
    for (what, millis) in [("a new app", &mut millis), ("a new revision of an idle app, until `apply` ends", &mut again)] {
        let [median, slowest] = [50, 99].map(|rank| format!("{:.1}", percentile(millis, rank)));
        section.row(vec![what.to_owned(), rounds.to_string(), median, slowest]);
    }
    Ok(section)
}

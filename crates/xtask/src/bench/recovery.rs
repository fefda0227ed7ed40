//! Time from `kill -9` of the worker to the next response 200 on a connection opened after the kill.

use std::time::{Duration, Instant};

use anyhow::Result;
use harness::{http, processes, signals, statistics::percentile, wait::wait_for};

use super::{background_load::BackgroundLoad, report::Section, server::Bench};

/// Minimum lifetime of a child for a restart without backoff.
const MIN_LIFETIME: Duration = Duration::from_secs(11);

pub fn measure(bench: &Bench, rounds: usize) -> Result<Section> {
    let server = bench.start()?;
    bench.apply(&server, "hello", "hello", false)?;
    let background = BackgroundLoad::start()?;
    let mut millis = Vec::new();
    for _ in 0..rounds {
        std::thread::sleep(MIN_LIFETIME);
        signals::kill(processes::child(server.process.id(), "worker")?);
        let start = Instant::now();
        wait_for("the next 200", || http::status(&server.http, "hello.localhost").ok().filter(|status| *status == 200))?;
        millis.push(start.elapsed().as_secs_f64() * 1e3);
    }
    let mut section = Section::new(
        "Worker killed with -9 to the next 200",
        &format!("one app. A new connection is opened after the kill and waits in the accept queue; {}", background.finish()?),
        &["kills", "p50 ms", "max ms"],
    );
    section.row(vec![rounds.to_string(), format!("{:.0}", percentile(&mut millis, 50)), format!("{:.0}", percentile(&mut millis, 100))]);
    Ok(section)
}

//! Latency of `hello` beside apps that use CPU time and memory, in alternating quiet and noisy rounds on the same node. Must never tune the
//! node: all settings are the defaults.

use std::time::Duration;

use anyhow::{Result, ensure};
use harness::{http, statistics::median};

use super::{
    background_load::BackgroundLoad,
    report::Section,
    server::{Bench, Server},
    wrk::{self, Report, Run},
};

/// Connections of the measured app, and of each noisy one.
const CONNECTIONS: u32 = 64;
const NOISY_CONNECTIONS: u32 = 8;

/// The noisy apps.
const NOISY: [&str; 2] = ["spin", "hog"];

/// Minimum of cores for a noisy app with requests: less is starvation.
const PROGRESS_CORES_MIN: f64 = 0.01;

/// The noise starts this many seconds before a measurement and ends as many after it.
const MARGIN_SECONDS: u64 = 1;

/// All measurements.
#[derive(Default)]
struct Measured {
    quiet: Vec<Report>,
    noisy: Vec<Report>,
    /// Cores used by each noisy app in each noisy round.
    cores: [Vec<f64>; 2],
}

pub fn measure(bench: &Bench, rounds: usize, seconds: u64) -> Result<Section> {
    let server = bench.start()?;
    for guest in ["hello", "spin", "hog"] {
        bench.apply(&server, guest, guest, false)?;
    }
    let mut measured = Measured::default();
    wrk::load(&server.http, "hello.localhost", CONNECTIONS, 1)?;
    // Their metrics exist after the first request.
    for app in NOISY {
        http::complete_status(&server.http, &format!("{app}.localhost"), "/")?;
    }
    let others = BackgroundLoad::start()?;
    for _ in 0..rounds {
        measured.quiet.push(wrk::load(&server.http, "hello.localhost", CONNECTIONS, seconds)?);
        measured.noisy_round(&server, seconds)?;
    }
    let lost: f64 = measured.quiet.iter().chain(&measured.noisy).map(|report| report.bad + report.socket_errors).sum();
    ensure!(lost == 0.0, "{lost} requests of `hello` were not answered well");
    Ok(measured.section(seconds, &others.finish()?))
}

impl Measured {
    /// Measures `hello` beside the noisy apps, each of which must make progress.
    fn noisy_round(&mut self, server: &Server, seconds: u64) -> Result<()> {
        let noise_seconds = seconds + 2 * MARGIN_SECONDS;
        let used = || -> Result<Vec<f64>> { NOISY.iter().map(|app| cpu_seconds(server, app)).collect() };
        let before = used()?;
        let noise = NOISY.map(|app| Run::start(&server.http, &format!("{app}.localhost"), "/", NOISY_CONNECTIONS, noise_seconds));
        std::thread::sleep(Duration::from_secs(MARGIN_SECONDS));
        self.noisy.push(wrk::load(&server.http, "hello.localhost", CONNECTIONS, seconds)?);
        for run in noise {
            run?.finish()?;
        }
        for (index, (before, after)) in before.into_iter().zip(used()?).enumerate() {
            let cores = (after - before) / noise_seconds as f64;
            ensure!(cores > PROGRESS_CORES_MIN, "`{}` was starved: it used {cores:.3} cores", NOISY[index]);
            self.cores[index].push(cores);
        }
        Ok(())
    }

    fn section(&self, seconds: u64, others: &str) -> Section {
        let [spin, hog] = self.cores.each_ref().map(|cores| median(cores.iter().copied()));
        let mut section = Section::new(
            "Noisy neighbors",
            &format!(
                "`hello` on {CONNECTIONS} connections, alone and beside {NOISY_CONNECTIONS} connections to `spin`, which burns CPU time and got \
                 {spin:.2} cores, and {NOISY_CONNECTIONS} to `hog`, which takes memory and got {hog:.2} cores; wrk with one thread each on the same machine; \
                 medians of alternating rounds; {others}"
            ),
            &["", "requests/s", "p50 ms", "p99 ms"],
        );
        let of = |reports: &[Report], pick: fn(&Report) -> f64| median(reports.iter().map(pick));
        let figures = |reports: &[Report]| {
            [
                of(reports, |report| report.requests) / seconds as f64,
                of(reports, |report| report.p50_ms),
                of(reports, |report| report.p99_ms),
            ]
        };
        let ([rate, p50, p99], [noisy_rate, noisy_p50, noisy_p99]) = (figures(&self.quiet), figures(&self.noisy));
        let row =
            |name: &str, rate: f64, p50: f64, p99: f64| vec![name.into(), format!("{rate:.0}"), format!("{p50:.2}"), format!("{p99:.1}")];
        section.row(row("alone", rate, p50, p99));
        section.row(row("beside both", noisy_rate, noisy_p50, noisy_p99));
        section.row(vec![
            "ratio, for p99 the difference".into(),
            format!("{:.2} ×", noisy_rate / rate),
            format!("{:.2} ×", noisy_p50 / p50),
            format!("{:+.1}", noisy_p99 - p99),
        ]);
        section
    }
}

/// CPU time used by the guests of `app`.
fn cpu_seconds(server: &Server, app: &str) -> Result<f64> {
    let series = format!("shoal_component_cpu_seconds_total{{namespace=\"default\",app=\"{app}\",component=\"web\"}}");
    http::metric(&server.metrics, &series)
}

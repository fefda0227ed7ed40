//! How a busy node divides its processors by `resources.cpu`, between services and Jobs. Must never count the time that a booking has
//! saved: every load runs for a while before it is measured.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use harness::{http, statistics::median};

use super::{
    background_load::BackgroundLoad,
    jobs,
    report::Section,
    server::{Bench, Server},
    wrk::{self, Run},
};

const HELLO_CONNECTIONS: u32 = 64;

/// Requests or tasks of a load that computes.
const GUESTS: u32 = 8;

const WARM_UP_SECONDS: u64 = 2;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Load {
    /// Endless requests to the app of this name.
    Service(&'static str),
    /// A run of the Job of this name.
    Job(&'static str),
    /// As many requests to `hello` as the node answers.
    Hello,
}

const PAIRS: [(&str, [Load; 2]); 5] = [
    ("`spin` with 100m, `spin` with 300m", [Load::Service("spin-100m"), Load::Service("spin-300m")]),
    ("`spin` with 500m, `hello`", [Load::Service("spin-500m"), Load::Hello]),
    ("a Job that spins, `spin` with 100m", [Load::Job("spinning"), Load::Service("spin-100m")]),
    ("a Job that spins, `hello`", [Load::Job("spinning"), Load::Hello]),
    ("a Job of empty tasks, `hello`", [Load::Job("empty"), Load::Hello]),
];

/// The cores of both loads, and for `hello` its rate as a part of the rate alone and the milliseconds added to its p99.
type Round = ([f64; 2], Option<[f64; 2]>);

pub fn measure(bench: &Bench, rounds: usize, seconds: u64) -> Result<Section> {
    let server = bench.start()?;
    bench.apply(&server, "hello", "hello", false)?;
    for cpu in ["100m", "300m", "500m"] {
        let lines = format!("resources: {{cpu: {cpu}, cpuTime: 1m, timeout: 1m}}\n      scale: {{replicas: 1}}");
        bench.apply_with(&server, &format!("spin-{cpu}"), "spin", &lines, false)?;
    }
    for (name, args) in [("spinning", "[spin, '600000']"), ("empty", "[]")] {
        jobs::apply(bench, &server, name, &format!("suspend: true, args: {args}, completions: 10000000, parallelism: {GUESTS}"))?;
    }
    wrk::load(&server.http, "hello.localhost", HELLO_CONNECTIONS, 1)?;
    let others = BackgroundLoad::start()?;
    let mut rows = Vec::new();
    for (name, loads) in PAIRS {
        let measured = (0..rounds).map(|_| round(bench, &server, loads, seconds)).collect::<Result<Vec<_>>>()?;
        let [first, second] = [0, 1].map(|index| median(measured.iter().map(|(cores, _)| cores[index])));
        let [rate, p99] = [0, 1].map(|index| median(measured.iter().filter_map(|(_, hello)| Some((*hello)?[index]))));
        let second = match loads[1] {
            Load::Hello => format!("{rate:.2} × its requests alone, p99 {p99:+.1} ms"),
            _ => format!("{second:.2} cores, {:.2} × the first", second / first),
        };
        rows.push(vec![name.to_owned(), format!("{first:.2} cores"), second]);
    }
    let how = format!(
        "Two loads on one node. `spin` computes for {GUESTS} connections, a Job has {GUESTS} tasks at once and the default of 100m, and `hello` \
         has {HELLO_CONNECTIONS} connections; medians of {rounds} rounds; {}",
        others.finish()?
    );
    let mut section = Section::new("Shares of a busy node", &how, &["loads", "the first gets", "the second gets"]);
    rows.into_iter().for_each(|row| section.row(row));
    Ok(section)
}

fn round(bench: &Bench, server: &Server, loads: [Load; 2], seconds: u64) -> Result<Round> {
    let hello = || wrk::load(&server.http, "hello.localhost", HELLO_CONNECTIONS, seconds);
    let alone = loads.contains(&Load::Hello).then(hello).transpose()?;
    let mut clients = Vec::new();
    for load in loads {
        match load {
            Load::Service(app) => {
                clients.push(Run::start(&server.http, &format!("{app}.localhost"), "/", GUESTS, WARM_UP_SECONDS + seconds + 1)?)
            }
            Load::Job(job) => _ = crate::process::output(bench.command(server).args(["job", "run", job, "--detach"]))?,
            Load::Hello => {}
        }
    }
    thread::sleep(Duration::from_secs(WARM_UP_SECONDS));
    let used = || Ok::<_, anyhow::Error>(([cpu_seconds(server, loads[0])?, cpu_seconds(server, loads[1])?], Instant::now()));
    let (before, begin) = used()?;
    let beside = alone.is_some().then(hello).transpose()?;
    thread::sleep(Duration::from_secs(seconds).saturating_sub(begin.elapsed()));
    let (after, end) = used()?;
    clients.into_iter().try_for_each(|client| client.finish().map(drop))?;
    if let Load::Job(job) = loads[0] {
        crate::process::output(bench.command(server).args(["job", "cancel", job]))?;
    }
    ensure!(beside.as_ref().is_none_or(|report| report.bad + report.socket_errors == 0.0), "requests of `hello` were not answered well");
    let cores = [0, 1].map(|index| (after[index] - before[index]) / (end - begin).as_secs_f64());
    Ok((cores, alone.zip(beside).map(|(alone, beside)| [beside.requests / alone.requests, beside.p99_ms - alone.p99_ms])))
}

fn cpu_seconds(server: &Server, load: Load) -> Result<f64> {
    let (app, component) = match load {
        Load::Service(app) => (app, "web"),
        Load::Job(job) => (job, "task"),
        Load::Hello => ("hello", "web"),
    };
    http::metric(
        &server.metrics,
        &format!("shoal_component_cpu_seconds_total{{namespace=\"default\",app=\"{app}\",component=\"{component}\"}}"),
    )
}

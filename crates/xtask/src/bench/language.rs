//! What the benchmarks of languages share: a new project, its edits, and the same program on the usual server of its language.

use std::{
    fs,
    io::{BufRead as _, BufReader},
    path::PathBuf,
    process::{Command, Stdio},
    time::Instant,
};

use anyhow::{Context as _, Result, ensure};
use harness::{daemon::Daemon, http, processes, statistics::median};

use super::{
    report::Section,
    server::{Bench, Server},
    wrk,
};
use crate::process;

const HOST: &str = "orders.localhost";

/// The service `orders` in one language.
pub struct Service {
    /// As `shoal new` takes it.
    pub language: &'static str,
    /// The file of a new project that `source` replaces.
    pub file: &'static str,
    /// It answers `/` with the word `EDITION`, and `/orders` with a list.
    pub source: &'static str,
}

/// A project of `shoal new`, and a server for it.
pub struct Project<'a> {
    bench: &'a Bench,
    service: &'a Service,
    pub server: Server,
    pub directory: PathBuf,
}

/// The service without Shoal, stopped when dropped.
pub struct Native {
    pub process: Daemon,
    pub address: String,
}

struct Edit {
    answer_seconds: f64,
    /// CPU time of the node's processes, most of which is the compiler's.
    node_seconds: f64,
}

impl<'a> Project<'a> {
    pub fn new(bench: &'a Bench, service: &'a Service) -> Result<Self> {
        let server = bench.start()?;
        let words = ["new", "orders", "--language", service.language];
        process::output(bench.command(&server).args(words).current_dir(server.directory.path()))?;
        let directory = server.directory.path().join("orders");
        Ok(Self { bench, service, server, directory })
    }

    pub fn shoal(&self, words: &str) -> Result<String> {
        process::output(self.bench.command(&self.server).args(words.split(' ')).current_dir(&self.directory))
    }

    /// Deploys the service, and edits it `rounds` times.
    pub fn measure_edits(&self, section: &mut Section, rounds: usize) -> Result<()> {
        let first = self.edit(0)?;
        let later = (1..=rounds).map(|edition| self.edit(edition)).collect::<Result<Vec<_>>>()?;
        for (work, seconds) in [
            ("from an edit to its first response", median(later.iter().map(|edit| edit.answer_seconds))),
            ("CPU time of the node for the first revision", first.node_seconds),
            ("for a later revision", median(later.iter().map(|edit| edit.node_seconds))),
        ] {
            section.row(vec![format!("{work}, s"), format!("{seconds:.2}"), String::new(), String::new()]);
        }
        Ok(())
    }

    pub fn measure_requests(&self, section: &mut Section, native: &Native, rounds: usize, seconds: u64) -> Result<()> {
        compare(section, "CPU time of a request, µs", request_costs(&self.server, HOST, native, rounds, seconds)?);
        Ok(())
    }

    fn edit(&self, edition: usize) -> Result<Edit> {
        let used = || processes::cpu_micros_with_exited(self.server.process.id());
        let (before, begin, text) = (used()?, Instant::now(), format!("edition {edition}"));
        fs::write(self.directory.join(self.service.file), self.service.source.replace("EDITION", &text))?;
        self.shoal("apply -f app.yaml --build --accept-permissions --no-gate")?;
        ensure!(http::body(&self.server.http, HOST, "/")?.contains(&text), "the old code answers");
        Ok(Edit { answer_seconds: begin.elapsed().as_secs_f64(), node_seconds: (used()? - before) / 1e6 })
    }
}

/// Adds a row with the figures of Shoal and of the native server.
pub fn compare(section: &mut Section, work: &str, [own, native]: [f64; 2]) {
    section.row(vec![work.to_owned(), format!("{own:.0}"), format!("{native:.0}"), format!("{:.2}", own / native)]);
}

/// CPU microseconds of a request on Shoal and natively. Alternates between both servers; the first round warms them up.
pub fn request_costs(server: &Server, host: &str, native: &Native, rounds: usize, seconds: u64) -> Result<[f64; 2]> {
    let sides = [("Shoal", server.process.id(), &server.http), ("the native server", native.process.id(), &native.address)];
    let mut costs = [Vec::new(), Vec::new()];
    for _ in 0..=rounds {
        for ((name, process, address), costs) in sides.into_iter().zip(&mut costs) {
            costs.push(request_micros(process, address, host, seconds).with_context(|| format!("loading {name}"))?);
        }
    }
    Ok(costs.map(|costs| median(costs.into_iter().skip(1))))
}

fn request_micros(process: u32, address: &str, host: &str, seconds: u64) -> Result<f64> {
    let before = processes::cpu_micros(process)?;
    let headers = ["Authorization: Bearer t".to_owned()];
    let report = wrk::Run::start_with(address, host, "/orders?status=open", &headers, 4, seconds)?.finish()?;
    ensure!(report.requests > 0.0 && report.bad + report.socket_errors == 0.0, "requests have failed: {report:?}");
    Ok((processes::cpu_micros(process)? - before) / report.requests)
}

impl Native {
    /// `command` prints its port on loopback once it listens.
    pub fn start(command: &mut Command) -> Result<Self> {
        let mut native = Self { process: Daemon::with_stop_signal(command.stdout(Stdio::piped()), libc::SIGTERM)?, address: String::new() };
        let line = native.process.take_stdout().and_then(|output| BufReader::new(output).lines().next());
        native.address = format!("127.0.0.1:{}", line.context("the native server has ended")??);
        Ok(native)
    }
}

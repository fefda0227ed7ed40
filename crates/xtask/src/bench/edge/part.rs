//! What the parts of `bench edge` get, share and return.

use std::{fs, path::Path, process::Command};

use anyhow::{Result, ensure};
use harness::processes;

use crate::{
    bench::{
        nodes::cluster::Cluster,
        server::Bench,
        wrk::{self, CONNECTIONS},
    },
    process,
};

/// What every part gets.
pub struct Run<'a> {
    pub bench: &'a Bench,
    pub old: Option<&'a Bench>,
    pub rounds: usize,
    /// Of one round.
    pub seconds: u64,
    pub sockets: usize,
}

/// A row of the table.
pub struct Figure {
    pub what: String,
    pub measured: String,
    /// The goal, and whether it is met.
    pub goal: Option<(&'static str, bool)>,
}

/// What wrk asks for, and the process that is charged for it with its descendants.
pub struct Subject {
    pub process: u32,
    pub address: String,
    pub host: &'static str,
    pub path: &'static str,
    pub headers: Vec<String>,
}

impl Run<'_> {
    /// The CPU time per request in microseconds, for each subject in each round. The subjects alternate, after a warm-up.
    pub fn cpu_micros(&self, subjects: &[Subject]) -> Result<Vec<Vec<f64>>> {
        subjects.iter().try_for_each(|subject| subject.cpu_micros(1).map(drop))?;
        let mut all = vec![Vec::new(); subjects.len()];
        for _ in 0..self.rounds {
            for (subject, rounds) in subjects.iter().zip(&mut all) {
                rounds.push(subject.cpu_micros(self.seconds)?);
            }
        }
        Ok(all)
    }

    /// The manifest of the app `name` with one component; `fields` are its other fields, with commas.
    pub fn app(&self, name: &str, guest: &str, fields: &str) -> String {
        manifest(name, &self.bench.guests.join(format!("{guest}.wasm")), fields)
    }
}

impl Figure {
    pub fn new(what: impl Into<String>, measured: String, goal: &'static str, is_met: bool) -> Self {
        Self { what: what.into(), measured, goal: Some((goal, is_met)) }
    }

    pub fn without_goal(what: impl Into<String>, measured: String) -> Self {
        Self { what: what.into(), measured, goal: None }
    }
}

impl Subject {
    fn cpu_micros(&self, seconds: u64) -> Result<f64> {
        let before = processes::cpu_micros(self.process)?;
        let report = wrk::Run::start_with(&self.address, self.host, self.path, &self.headers, CONNECTIONS, seconds)?.finish()?;
        let is_good = report.requests > 0.0 && report.bad + report.socket_errors == 0.0;
        ensure!(is_good, "not every request to {}{} was answered well: {report:?}", self.host, self.path);
        Ok((processes::cpu_micros(self.process)? - before) / report.requests)
    }
}

pub fn manifest(name: &str, source: &Path, fields: &str) -> String {
    let component = format!("{{source: \"{}\", {fields}}}", source.display());
    format!("apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: {name}}}\nspec:\n  components:\n    web: {component}\n")
}

/// `shoal apply` of `manifest`, by the command line `shoal`.
pub fn apply(mut shoal: Command, manifest: &str) -> Result<()> {
    let file = tempfile::Builder::new().suffix(".yaml").tempfile()?;
    fs::write(&file, manifest)?;
    process::output(shoal.args(["apply", "-f"]).arg(file.path())).map(drop)
}

pub fn gateways(cluster: &Cluster<'_>) -> Vec<String> {
    cluster.living().map(|machine| machine.address("http").to_owned()).collect()
}

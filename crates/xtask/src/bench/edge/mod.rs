//! What a cluster does in place of a proxy: files, route policies, WebSockets and certificates, each figure beside its goal. Must never
//! hide a goal that is missed or a part that did not run.

mod certificate;
mod files;
mod issuer;
mod policies;
mod sockets;

use std::{fs, path::Path, process::Command};

use anyhow::{Result, bail, ensure};

use super::{
    Options, background_load::BackgroundLoad, nodes::cluster::Cluster, processes, report::Section, requests::CONNECTIONS, server::Bench,
    wrk,
};
use crate::process;

type Part = fn(&Run<'_>) -> Result<Vec<Figure>>;

pub const PARTS: [(&str, Part); 7] = [
    ("files", files::measure),
    ("policies", policies::cost),
    ("limit", policies::limit),
    ("idle", sockets::idle),
    ("chat", sockets::chat),
    ("broadcast", sockets::broadcast),
    ("certificate", certificate::measure),
];

/// What every part gets.
pub struct Run<'a> {
    bench: &'a Bench,
    old: Option<&'a Bench>,
    options: &'a Options,
}

/// A row of the table.
pub struct Figure {
    what: String,
    measured: String,
    /// The goal, and whether it is met.
    goal: Option<(&'static str, bool)>,
}

/// What wrk asks for, and the process that is charged for it with its descendants.
struct Subject {
    process: u32,
    address: String,
    host: &'static str,
    path: &'static str,
    headers: Vec<String>,
}

pub(super) fn measure(bench: &Bench, old: Option<&Bench>, options: &Options) -> Result<Section> {
    let (run, background) = (Run { bench, old, options }, BackgroundLoad::start()?);
    let (mut figures, mut failures) = (Vec::new(), Vec::new());
    for (name, part) in PARTS.into_iter().filter(|(name, _)| options.only.is_empty() || options.only.iter().any(|only| only == name)) {
        eprintln!("edge: {name}");
        match part(&run) {
            Ok(more) => figures.extend(more),
            Err(error) => failures.push(format!("{name}: {error:#}")),
        }
    }
    let how = format!("`cargo xtask bench edge`; medians of {} rounds; {}", options.rounds, background.finish()?);
    let mut section = Section::new("Files, policies, WebSockets and certificates", &how, &["what", "measured", "goal", "met"]);
    for Figure { what, measured, goal } in figures {
        let (goal, met) = goal.map_or(("", ""), |(goal, is_met)| (goal, if is_met { "yes" } else { "**no**" }));
        section.row(vec![what, measured, goal.to_owned(), met.to_owned()]);
    }
    if !failures.is_empty() {
        section.print();
        bail!("{}", failures.join("\n"));
    }
    Ok(section)
}

impl Run<'_> {
    /// The processor time per request in microseconds, for each subject in each round. The subjects alternate, after a warm-up.
    fn cpu_micros(&self, subjects: &[Subject]) -> Result<Vec<Vec<f64>>> {
        subjects.iter().try_for_each(|subject| subject.cpu_micros(1).map(drop))?;
        let mut all = vec![Vec::new(); subjects.len()];
        for _ in 0..self.options.rounds {
            for (subject, rounds) in subjects.iter().zip(&mut all) {
                rounds.push(subject.cpu_micros(self.options.seconds)?);
            }
        }
        Ok(all)
    }

    /// The manifest of the app `name` with one component; `fields` are its other fields, with commas.
    fn app(&self, name: &str, guest: &str, fields: &str) -> String {
        manifest(name, &self.bench.guests.join(format!("{guest}.wasm")), fields)
    }
}

impl Figure {
    fn new(what: impl Into<String>, measured: String, goal: &'static str, is_met: bool) -> Self {
        Self { what: what.into(), measured, goal: Some((goal, is_met)) }
    }

    fn without_goal(what: impl Into<String>, measured: String) -> Self {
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

fn manifest(name: &str, source: &Path, fields: &str) -> String {
    let component = format!("{{source: \"{}\", {fields}}}", source.display());
    format!("apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: {name}}}\nspec:\n  components:\n    web: {component}\n")
}

/// `shoal apply` of `manifest`, by the command line `shoal`.
fn apply(mut shoal: Command, manifest: &str) -> Result<()> {
    let file = tempfile::Builder::new().suffix(".yaml").tempfile()?;
    fs::write(&file, manifest)?;
    process::output(shoal.args(["apply", "-f"]).arg(file.path())).map(drop)
}

fn gateways(cluster: &Cluster<'_>) -> Vec<String> {
    cluster.living().map(|machine| machine.address("http").to_owned()).collect()
}

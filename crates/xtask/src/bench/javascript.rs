//! A service in TypeScript: from an edit to its answer, and its processor time and memory beside those on Node.js.

use std::{
    fs,
    io::{BufRead as _, BufReader},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Instant,
};

use anyhow::{Context as _, Result, ensure};

use super::{
    client, processes,
    report::{Section, median},
    server::{Bench, Server},
    wrk,
};
use crate::process;

/// It is valid JavaScript too.
const SOURCE: &str = include_str!("orders.ts");
const HOST: &str = "orders.localhost";
const SERVICES: usize = 100;

/// Prints its port.
const NODE_SERVER: &str = "import { serve } from '@hono/node-server'; import app from './native.js';
    serve({ fetch: app.fetch, hostname: '127.0.0.1', port: 0 }, ({ port }) => console.log(`${port}`))";

struct Project<'a> {
    bench: &'a Bench,
    server: &'a Server,
    directory: PathBuf,
}

struct NodeJs {
    process: Child,
    address: String,
}

pub fn measure(bench: &Bench, rounds: usize, seconds: u64) -> Result<Section> {
    let mut section = Section::new(
        "A service in TypeScript",
        &format!(
            "A new project with Hono, CORS and a JSON list of 2 kB; medians of {rounds} rounds. An edit is checked, built and applied. \
             Memory is the proportional set size of all processes, after a request to each of {SERVICES} different services"
        ),
        &["work", "Shoal", "Node.js", "ratio"],
    );
    let server = bench.start()?;
    process::output(bench.command(&server).args(["new", "orders", "--language", "typescript"]).current_dir(server.directory.path()))?;
    let project = Project { bench, server: &server, directory: server.directory.path().join("orders") };
    process::output(Command::new("npm").args(["install", "@hono/node-server"]).current_dir(&project.directory))?;
    fs::write(project.directory.join("native.js"), SOURCE)?;
    let edits = (0..=rounds).map(|edition| project.edit(edition)).collect::<Result<Vec<_>>>()?;
    let later = |part: usize| median(edits[1..].iter().map(|edit| edit[part]));
    for (work, value) in [
        ("from an edit to its answer", later(0)),
        ("processor time of the node for the first revision", edits[0][1]),
        ("for a later one", later(1)),
    ] {
        section.row(vec![format!("{work}, s"), format!("{value:.2}"), String::new(), String::new()]);
    }
    let mut compare = |work: &str, [own, native]: [f64; 2]| {
        section.row(vec![work.to_owned(), format!("{own:.0}"), format!("{native:.0}"), format!("{:.2}", own / native)])
    };
    let native = NodeJs::start(&project.directory)?;
    let round =
        |_| Ok([request_micros(&server.process, &server.http, seconds)?, request_micros(&native.process, &native.address, seconds)?]);
    let costs = (0..=rounds).map(round).collect::<Result<Vec<_>>>()?;
    compare("processor time of a request, µs", [0, 1].map(|side| median(costs[1..].iter().map(|cost| cost[side]))));
    compare(&format!("memory of {SERVICES} services, MiB"), project.memory()?);
    Ok(section)
}

fn request_micros(process: &Child, address: &str, seconds: u64) -> Result<f64> {
    let before = processes::cpu_micros(process.id())?;
    let report =
        wrk::Run::start_with(address, HOST, "/orders?status=open", &["Authorization: Bearer t".to_owned()], 4, seconds)?.finish()?;
    ensure!(report.bad + report.socket_errors == 0.0, "requests have failed: {report:?}");
    Ok((processes::cpu_micros(process.id())? - before) / report.requests)
}

fn mebibytes(processes: impl IntoIterator<Item = u32>) -> f64 {
    let kibibytes = |id| {
        let sums = fs::read_to_string(format!("/proc/{id}/smaps_rollup")).ok()?;
        sums.lines().find_map(|line| line.strip_prefix("Pss:"))?.split_whitespace().next()?.parse::<f64>().ok()
    };
    processes.into_iter().filter_map(kibibytes).sum::<f64>() / 1024.0
}

impl Project<'_> {
    fn shoal(&self, words: &str) -> Result<String> {
        process::output(self.bench.command(self.server).args(words.split(' ')).current_dir(&self.directory))
    }

    /// The seconds until the new answer, and those of the node's processes.
    fn edit(&self, edition: usize) -> Result<[f64; 2]> {
        let used = || processes::cpu_micros_with_exited(self.server.process.id());
        let (before, begin, text) = (used()?, Instant::now(), format!("edition {edition}"));
        fs::write(self.directory.join("src/app.ts"), SOURCE.replace("EDITION", &text))?;
        self.shoal("apply -f app.yaml --build --accept-permissions --no-gate")?;
        ensure!(client::body(&self.server.http, HOST, "/")?.contains(&text), "the old code answers");
        Ok([begin.elapsed().as_secs_f64(), (used()? - before) / 1e6])
    }

    fn memory(&self) -> Result<[f64; 2]> {
        for number in 0..SERVICES {
            fs::write(self.directory.join("one.ts"), SOURCE.replace("EDITION", &number.to_string()))?;
            let web = format!("{{source: ./one.wasm, routes: [{{host: app-{number}.localhost}}]}}");
            let manifest =
                format!("{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: app-{number}}}, spec: {{components: {{web: {web}}}}}}}");
            fs::write(self.directory.join("one.yaml"), manifest)?;
            self.shoal("componentize one.ts --to one.wasm")?;
            self.shoal("apply -f one.yaml --accept-permissions")?;
        }
        let ask = |address: &str, number: usize| {
            ensure!(client::status(address, &format!("app-{number}.localhost"))? == 200, "service {number} fails");
            Ok(())
        };
        (0..SERVICES).try_for_each(|number| ask(&self.server.http, number))?;
        let own = mebibytes(processes::descendants(self.server.process.id())?);
        let native = (0..SERVICES).map(|_| NodeJs::start(&self.directory)).collect::<Result<Vec<_>>>()?;
        native.iter().enumerate().try_for_each(|(number, one)| ask(&one.address, number))?;
        Ok([own, mebibytes(native.iter().map(|one| one.process.id()))])
    }
}

impl NodeJs {
    fn start(directory: &Path) -> Result<Self> {
        let process =
            Command::new("node").args(["--input-type=module", "-e", NODE_SERVER]).current_dir(directory).stdout(Stdio::piped()).spawn()?;
        let mut node = Self { process, address: String::new() };
        let port = node.process.stdout.take().and_then(|output| BufReader::new(output).lines().next()).context("Node.js has ended")??;
        node.address = format!("127.0.0.1:{port}");
        Ok(node)
    }
}

impl Drop for NodeJs {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

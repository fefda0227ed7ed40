//! A service in TypeScript: from an edit to its first response, and its CPU time and memory beside those on Node.js.

use std::{fs, path::Path, process::Command};

use anyhow::{Result, ensure};
use harness::{http, processes};

use super::{
    language::{Native, Project, Service, compare},
    report::Section,
    server::Bench,
};
use crate::process;

/// The source is valid JavaScript too.
const SERVICE: Service = Service { language: "typescript", file: "src/app.ts", source: include_str!("orders.ts") };

/// How many services are compared by their memory, unless `--apps` names fewer.
const SERVICES_MAX: usize = 100;

/// That of a new project.
const REUSE: &str = "{mode: concurrent, sandboxes: 2, maxConcurrent: 50, maxRequests: 0}";

/// Prints its port.
const NODE_SERVER: &str = "import { serve } from '@hono/node-server'; import app from './native.js';
    serve({ fetch: app.fetch, hostname: '127.0.0.1', port: 0 }, ({ port }) => console.log(`${port}`))";

pub fn measure(bench: &Bench, rounds: usize, seconds: u64, apps: usize) -> Result<Section> {
    let services = apps.min(SERVICES_MAX);
    let mut section = Section::new(
        "A service in TypeScript",
        &format!(
            "A new project with Hono, CORS and a JSON list of 2 kB; medians of {rounds} rounds. An edit is checked, built and applied. \
             Memory is the proportional set size of all processes, after a request to each of {services} different services"
        ),
        &["work", "Shoal", "Node.js", "ratio"],
    );
    let project = Project::new(bench, &SERVICE)?;
    process::output(Command::new("npm").args(["install", "--no-audit", "--no-fund", "@hono/node-server"]).current_dir(&project.directory))?;
    fs::write(project.directory.join("native.js"), SERVICE.source)?;
    project.measure_edits(&mut section, rounds)?;
    project.measure_requests(&mut section, &start_node_js(&project.directory)?, rounds, seconds)?;
    compare(&mut section, &format!("memory of {services} services, MiB"), memory(&project, services)?);
    Ok(section)
}

/// Serves the Hono app in `native.js`.
pub fn start_node_js(project: &Path) -> Result<Native> {
    let words = ["--input-type=module", "-e", NODE_SERVER];
    Native::start(Command::new("node").args(words).env("NODE_ENV", "production").current_dir(project))
}

fn memory(project: &Project<'_>, services: usize) -> Result<[f64; 2]> {
    for number in 0..services {
        fs::write(project.directory.join("one.ts"), SERVICE.source.replace("EDITION", &number.to_string()))?;
        let web = format!("{{source: ./one.wasm, reuse: {REUSE}, routes: [{{host: app-{number}.localhost}}]}}");
        let manifest =
            format!("{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: app-{number}}}, spec: {{components: {{web: {web}}}}}}}");
        fs::write(project.directory.join("one.yaml"), manifest)?;
        project.shoal("componentize one.ts --to one.wasm")?;
        project.shoal("apply -f one.yaml --accept-permissions")?;
    }
    let ask = |address: &str, number: usize| {
        ensure!(http::status(address, &format!("app-{number}.localhost"))? == 200, "service {number} fails");
        Ok(())
    };
    (0..services).try_for_each(|number| ask(&project.server.http, number))?;
    let own = processes::proportional_mebibytes(processes::descendants(project.server.process.id()));
    let native = (0..services).map(|_| start_node_js(&project.directory)).collect::<Result<Vec<_>>>()?;
    native.iter().enumerate().try_for_each(|(number, one)| ask(&one.address, number))?;
    Ok([own, processes::proportional_mebibytes(native.iter().map(|one| one.process.id()))])
}

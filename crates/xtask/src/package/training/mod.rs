//! The load that the profile is recorded from. Owns the requests to the instrumented program; must never depend on how it was built.
//!
//! Only code that runs here benefits from the profile, so the load has every common kind of work that a busy node does.

mod compiler;
mod services;

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use harness::{
    cluster::Cluster,
    load::{Clients, Request},
};

use crate::{
    bench::{
        calls, drones,
        server::{self, Bench},
    },
    guests,
};

/// A module from each process and each kind of component. The profile must have counts for all of them.
pub const MODULES: [&str; 7] = [
    "cranelift_codegen::machinst",
    "gateway::mesh",
    "runtime::reuse",
    "scheduler::planner",
    "server::stores",
    "worker::programs::site_files",
    "worker::upstream",
];

/// Guests of the three supported kinds.
const GUESTS: [&str; 3] = ["hello", "lean", "hello-p3"];

/// Number of requests per component, so large that the start of the cluster is negligible.
const REQUESTS: u64 = 20_000;

/// Number of requests for each kind of call, and of reports to the drone tracker.
const CALLS: u64 = 10_000;

/// Number of clients, enough to use all cores.
const CLIENTS: usize = 16;

/// Apps and their replicas for the scheduler, and the streams to the workers.
const APPS: (usize, usize) = (200, 3);

/// Runs the load on clusters of `shoal`, and moves their profile files to `directory`.
pub fn run(root: &Path, shoal: &Path, directory: &Path) -> Result<Vec<PathBuf>> {
    let components = guests::build_named(root, &[&GUESTS[..], &["drones"]].concat())?;
    // Discards the profiles of the command line and the supervisors, which are not part of requests. Their children do not inherit the variable.
    // SAFETY: no other thread runs yet.
    unsafe { std::env::set_var("LLVM_PROFILE_FILE", "/dev/null") };
    let bench = Bench { shoal: shoal.to_owned(), guests: root.join("sample-apps/target/wasm32-wasip2/release") };
    let nodes = [
        plain_requests(&bench)?,
        calls::with_each_call(root, &bench, |call, gateways| send(call, gateways, CALLS))?,
        tracker(root, shoal)?,
    ];
    let mut counts = Vec::new();
    for node in nodes.iter().flat_map(|cluster| (1..=3).map(|number| cluster.path().join(format!("node-{number}/data/worker")))) {
        for file in fs::read_dir(&node).with_context(|| format!("listing {}", node.display()))? {
            let (from, to) = (file?.path(), directory.join(format!("{}.profraw", counts.len())));
            if from.extension() == to.extension() {
                fs::rename(&from, &to).with_context(|| format!("keeping {}", from.display()))?;
                counts.push(to);
            }
        }
    }
    for component in components {
        let file = directory.join(format!("{}.profraw", counts.len()));
        compiler::profile(shoal, &component, &file)?;
        counts.push(file);
    }
    Ok(counts)
}

/// One instance of each component, with requests through all gateways, so that forwarding is profiled too; then many apps.
fn plain_requests(bench: &Bench) -> Result<tempfile::TempDir> {
    let directory = tempfile::tempdir()?;
    let cluster = Cluster::start(&bench.shoal, directory.path(), true)?;
    let gateways: Vec<&str> = cluster.nodes.iter().map(|node| node.http.as_str()).collect();
    for guest in GUESTS {
        cluster.apply(&server::scaled_app(&bench.guests, directory.path(), &guest.replace('-', "_"), "{replicas: 1}")?)?;
    }
    cluster.apply(&services::prepare(&bench.guests, directory.path())?)?;
    for host in GUESTS.into_iter().chain(services::NAMES).map(server::host) {
        send(Request { method: "GET", host, path: "/".to_owned(), body: String::new() }, &gateways, REQUESTS)?;
    }
    let ((apps, replicas), source) = (APPS, bench.guests.join("lean.wasm"));
    let app = |number| {
        format!(
            "---\napiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: app-{number}}}\nspec: {{components: {{web: {{source: \"{}\", \
             scale: {{replicas: {replicas}}}, resources: {{cpu: 1m, memory: 4Mi, instanceMemory: 4Mi}}, routes: [{{host: app-{number}.localhost}}]}}}}}}\n",
            source.display()
        )
    };
    let manifest = directory.path().join("many.yaml");
    fs::write(&manifest, (0..apps).map(app).collect::<String>())?;
    cluster.apply(&manifest)?;
    cluster.stop().map(|()| directory)
}

/// Guests of WASI 0.3 that use a Queue and a Store, behind the autoscaler.
fn tracker(root: &Path, shoal: &Path) -> Result<tempfile::TempDir> {
    let directory = tempfile::tempdir()?;
    let cluster = drones::deploy(root, shoal, directory.path())?;
    drones::rush(root, &cluster, CALLS)?;
    cluster.stop().map(|()| directory)
}

fn send(request: Request, gateways: &[&str], count: u64) -> Result<()> {
    let target = format!("{}{}", request.host, request.path);
    let mut clients = Clients::sending(request);
    clients.grow(CLIENTS, gateways);
    while clients.counts().0 < count {
        std::thread::sleep(Duration::from_millis(50));
        let (answered, failed) = clients.counts();
        ensure!(failed == 0, "{failed} requests to {target} failed beside {answered} that were answered");
    }
    Ok(())
}

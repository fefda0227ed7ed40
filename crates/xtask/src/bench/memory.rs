//! A node under the memory limit of a control group: how many busy apps it holds, and what an overload costs.

use std::{
    fs, thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use harness::http;
use test_support::control_group::ControlGroup;

use super::{
    report::Section,
    server::{Bench, Server},
};
use crate::process;

/// Each of 80 clients keeps a request with 40 MiB open: three times the node.
const HUNGRY_APPS: usize = 16;
const HUNGRY_CLIENTS: usize = 80;
const HUNGRY_PATH: &str = "/?ms=3000&mib=40";

pub fn density(bench: &Bench, seconds: u64) -> Result<Section> {
    let mut section = Section::new(
        "Busy apps on a small node",
        &format!("`hello` with default settings, a request a second to each app for {seconds} s, on a server in a control group"),
        &["node MiB", "apps", "pending", "requests", "failed", "reserved MiB", "kills"],
    );
    for (mebibytes, apps) in [(1_024, 200), (4_096, 1_000)] {
        let (group, server) = start(bench, mebibytes, "hello", apps)?;
        let statuses = load(&server, (0..apps).map(host).collect(), "/", Duration::from_secs(1), seconds);
        let metric = |name| http::metric(&server.metrics, name);
        section.row(vec![
            mebibytes.to_string(),
            apps.to_string(),
            metric("shoal_capacity_pending_instances")?.to_string(),
            statuses.len().to_string(),
            count(&statuses, |status| status != 200),
            (metric("shoal_capacity_memory_booked_bytes")? / f64::from(1 << 20)).to_string(),
            group.kills().context("the kernel counts no kills")?.to_string(),
        ]);
    }
    Ok(section)
}

pub fn overload(bench: &Bench, seconds: u64) -> Result<Section> {
    let mut section = Section::new(
        "Guests that ask for three times the memory of their node",
        &format!(
            "For {seconds} s on 1 GiB, {HUNGRY_CLIENTS} clients ask {HUNGRY_APPS} apps with default settings to hold 40 MiB for 3 s. \
             Two clients ask a neighbor with `reserve: 64Mi` for 20 MiB"
        ),
        &["answered", "503", "other", "ended while running", "neighbor answered", "neighbor failed", "kills"],
    );
    let (group, server) = start(bench, 1_024, "slow", HUNGRY_APPS)?;
    bench.apply_with(&server, "neighbor", "slow", "resources: {reserve: 64Mi}\n      scale: {replicas: 1}", false)?;
    let (every, mut neighbor) = (Duration::from_millis(500), Vec::new());
    let hungry = thread::scope(|scope| {
        scope.spawn(|| neighbor = load(&server, vec!["neighbor.localhost".to_owned(); 2], "/?ms=200&mib=20", every, seconds));
        load(&server, (0..HUNGRY_CLIENTS).map(|client| host(client % HUNGRY_APPS)).collect(), HUNGRY_PATH, every, seconds)
    });
    section.row(vec![
        count(&hungry, |status| status == 200),
        count(&hungry, |status| status == 503),
        count(&hungry, |status| status != 200 && status != 503),
        http::metric(&server.metrics, "shoal_worker_node_memory_ended_total")?.to_string(),
        count(&neighbor, |status| status == 200),
        count(&neighbor, |status| status != 200),
        group.kills().context("the kernel counts no kills")?.to_string(),
    ]);
    Ok(section)
}

fn host(number: usize) -> String {
    format!("app-{number}.localhost")
}

fn count(statuses: &[u16], counts: fn(u16) -> bool) -> String {
    statuses.iter().filter(|status| counts(**status)).count().to_string()
}

fn start(bench: &Bench, mebibytes: u64, guest: &str, apps: usize) -> Result<(ControlGroup, Server)> {
    let group = ControlGroup::with_memory(mebibytes).context("cannot limit the memory of a control group: run this benchmark as root")?;
    let server = Bench::start_through(group.command(bench.shoal.as_os_str()), &[])?;
    let app = |number| {
        let web = format!("{{source: {}/{guest}.wasm, routes: [{{host: {}}}]}}", bench.guests.display(), host(number));
        format!("---\n{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: app-{number}}}, spec: {{components: {{web: {web}}}}}}}\n")
    };
    let path = server.directory.path().join("apps.yaml");
    fs::write(&path, (0..apps).map(app).collect::<String>())?;
    process::output(bench.command(&server).args(["apply", "-f"]).arg(path))?;
    Ok((group, server))
}

/// The statuses that one client for each of `hosts` gets; 0 stands for no answer.
fn load(server: &Server, hosts: Vec<String>, path: &str, every: Duration, seconds: u64) -> Vec<u16> {
    let (begin, stagger) = (Instant::now(), every / hosts.len() as u32);
    let client = |number: u32, host: &str| {
        let (mut statuses, mut due) = (Vec::new(), stagger * number);
        while due.as_secs() < seconds {
            thread::sleep(due.saturating_sub(begin.elapsed()));
            statuses.push(http::complete_status(&server.http, host, path).unwrap_or(0));
            due = (due + every).max(begin.elapsed());
        }
        statuses
    };
    thread::scope(|scope| {
        let clients: Vec<_> = (0..).zip(hosts).map(|(number, host)| scope.spawn(move || client(number, &host))).collect();
        clients.into_iter().flat_map(|client| client.join().expect("a client does not panic")).collect()
    })
}

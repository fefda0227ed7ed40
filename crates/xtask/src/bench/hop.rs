//! Cost of a request that a node forwards to the node with the instance, compared to nginx as a reverse proxy. Must never include the cost of the
//! instance.

use std::{path::Path, process::Command};

use anyhow::{Context, Result, ensure};

use super::{
    background_load::BackgroundLoad,
    client,
    nginx::Nginx,
    report::{Section, median},
    requests::{self, CONNECTIONS, Run},
    server::{Bench, scaled_app, wait_for},
    wrk,
};
use crate::{cluster::Cluster, process};

/// The response body of `lean`, and of the upstream behind nginx.
pub const ANSWER: &str = "Hello from Shoal, lean";

/// One gateway or proxy with its measurements.
struct Subject {
    title: &'static str,
    process: u32,
    address: String,
    runs: Vec<Run>,
    /// Latency with one connection and thus without queueing.
    single_connection_ms: Vec<f64>,
}

pub fn measure(bench: &Bench, rounds: usize, seconds: u64) -> Result<Section> {
    let directory = tempfile::tempdir()?;
    let cluster = Cluster::start(&bench.shoal, directory.path(), true)?;
    let manifest = scaled_app(&bench.guests, directory.path(), "lean", "{replicas: 1}")?;
    cluster.apply(&manifest)?;
    let instances = cluster.ready_instances("lean")?;
    let (leader, _) = cluster.leader()?;
    let has_instance = |name: &str| instances.get(name).is_some_and(|count| *count > 0);
    let with_instance = cluster.nodes.iter().find(|node| has_instance(&node.name)).context("no node has an instance")?;
    // Prefer a follower, because the work of a leader would be included.
    let without_instance = cluster.nodes.iter().filter(|node| !has_instance(&node.name)).max_by_key(|node| node.name != leader.name);
    let without_instance = without_instance.context("every node has an instance")?;
    let nginx = Proxy::start(directory.path())?;
    let subject = |title, process, address: &str| {
        let address = address.trim_start_matches("http://").trim_end_matches('/').to_owned();
        Subject { title, process, address, runs: Vec::new(), single_connection_ms: Vec::new() }
    };
    let mut subjects = [
        subject("nginx, HTTP/1.1 with keep-alive to its upstream", nginx.front.id(), &nginx.address),
        subject("node without an instance, which passes requests on", without_instance.server.id(), &without_instance.http),
        subject("node with the instance, asked directly", with_instance.server.id(), &with_instance.http),
    ];
    for subject in &subjects {
        let body = client::response_text(&subject.address, "lean.localhost", "/")?;
        ensure!(body.contains(ANSWER), "{} does not answer `{ANSWER}`: {body}", subject.title);
    }
    let background = BackgroundLoad::start()?;
    // The first round is a warm-up.
    for round in 0..=rounds {
        for subject in &mut subjects {
            let run = requests::load(subject.process, &subject.address, "lean.localhost", seconds)?;
            let single_connection = wrk::load(&subject.address, "lean.localhost", 1, 1)?;
            if round > 0 {
                subject.runs.push(run);
                subject.single_connection_ms.push(single_connection.p50_ms);
            }
        }
    }
    let section = section(&subjects, &background.finish()?);
    drop(nginx);
    cluster.stop()?;
    Ok(section)
}

fn section(subjects: &[Subject; 3], others: &str) -> Section {
    let mut section = Section::new(
        "A request that another node answers",
        &format!(
            "processor time of the node or proxy that gets the request, without that of the upstream. Both use mutual TLS to the upstream. \
             `lean`, {CONNECTIONS} keep-alive connections, wrk with one thread on the same machine; medians of alternating rounds; {others}"
        ),
        &["request goes to", "CPU µs per request", "× nginx", "requests/s", "p99 ms", "p50 ms on one connection"],
    );
    let cpu = |subject: &Subject| median(subject.runs.iter().map(|run| run.cpu_micros));
    for subject in subjects {
        section.row(vec![
            subject.title.to_owned(),
            format!("{:.1}", cpu(subject)),
            format!("{:.2}", cpu(subject) / cpu(&subjects[0])),
            format!("{:.0}", median(subject.runs.iter().map(|run| run.requests_per_second))),
            format!("{:.1}", median(subject.runs.iter().map(|run| run.p99_ms))),
            format!("{:.2}", median(subject.single_connection_ms.iter().copied())),
        ]);
    }
    section
}

/// Two nginx processes: a reverse proxy and its upstream.
pub struct Proxy {
    pub front: Nginx,
    _back: Nginx,
    pub address: String,
}

impl Proxy {
    /// Starts both with a certificate for mutual TLS.
    pub fn start(directory: &Path) -> Result<Self> {
        let mut openssl = Command::new("openssl");
        openssl.args(["req", "-x509", "-nodes", "-days", "2", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1"]);
        openssl.args(["-subj", "/CN=localhost", "-addext", "subjectAltName=DNS:localhost", "-keyout", "nginx.key", "-out", "nginx.pem"]);
        process::output(openssl.current_dir(directory))?;
        let address = requests::free_address()?;
        let upstream = requests::free_address()?;
        let upstream_config = format!(
            "access_log off;
             server {{
                 listen {upstream} ssl;
                 ssl_certificate nginx.pem; ssl_certificate_key nginx.key; ssl_client_certificate nginx.pem; ssl_verify_client on;
                 location / {{ return 200 '{ANSWER}\\n'; }}
             }}"
        );
        let proxy_config = format!(
            "access_log access.log;
             upstream behind {{ server {upstream}; keepalive {CONNECTIONS}; keepalive_requests 100000000; }}
             server {{
                 listen {address};
                 location / {{
                     proxy_pass https://behind; proxy_http_version 1.1; proxy_set_header Connection '';
                     proxy_ssl_certificate nginx.pem; proxy_ssl_certificate_key nginx.key;
                     proxy_ssl_trusted_certificate nginx.pem; proxy_ssl_verify on; proxy_ssl_name localhost;
                 }}
             }}"
        );
        let back = Nginx::start(directory, "back", &upstream_config)?;
        let nginx = Self { front: Nginx::start(directory, "front", &proxy_config)?, _back: back, address };
        wait_for("nginx", || client::status(&nginx.address, "localhost").ok().filter(|status| *status == 200))?;
        Ok(nginx)
    }
}

//! CPU time per file of a site, beside nginx with the same directory.

use std::{fs, os::unix::fs::PermissionsExt};

use anyhow::{Result, ensure};
use harness::{
    http::{self, Connection},
    nginx::{self, Nginx},
    ports::free_address,
    statistics::median,
    wait::wait_for,
};

use super::part::{Figure, Run, Subject, apply, manifest};

const HOST: &str = "files.localhost";

struct File {
    path: &'static str,
    title: &'static str,
    bytes: usize,
    goal: &'static str,
    ratio_max: f64,
}

const FILES: [File; 2] = [
    File { path: "/small.html", title: "2 kB", bytes: 2_000, goal: "≤ 1.5 ×", ratio_max: 1.5 },
    File { path: "/large.bin", title: "1 MB", bytes: 1_000_000, goal: "≤ 3 ×", ratio_max: 3.0 },
];

pub fn measure(run: &Run<'_>) -> Result<Vec<Figure>> {
    if !nginx::is_installed() {
        return Ok(vec![Figure::without_goal("files beside nginx", format!("skipped, {}", nginx::NEEDS))]);
    }
    let directory = tempfile::tempdir()?;
    let site = directory.path().join("site");
    fs::create_dir(&site)?;
    // The workers of an nginx that root starts run as nobody.
    fs::set_permissions(directory.path(), fs::Permissions::from_mode(0o755))?;
    FILES.iter().try_for_each(|file| fs::write(site.join(&file.path[1..]), file.content()))?;

    let address = free_address();
    let http = format!("sendfile on; tcp_nopush on; access_log access.log; server {{ listen {address}; root site; }}");
    let nginx = Nginx::start(directory.path(), "files", &http)?;
    wait_for("nginx", || http::status(&address, HOST).ok())?;
    let mut servers = Vec::new();
    for bench in [run.bench].into_iter().chain(run.old) {
        let server = bench.start()?;
        apply(bench.command(&server), &manifest("files", &site, &format!("routes: [{{host: {HOST}}}]")))?;
        servers.push(server);
    }

    let mut figures = Vec::new();
    for file in &FILES {
        let subject =
            |process, address: &str| Subject { process, address: address.to_owned(), host: HOST, path: file.path, headers: vec![] };
        let mut subjects = vec![subject(nginx.id(), &address)];
        subjects.extend(servers.iter().map(|server| subject(server.process.id(), &server.http)));
        for Subject { address, .. } in &subjects {
            let body = Connection::open(address)?.get(HOST, file.path)?.body;
            ensure!(body == file.content(), "{address} answers {} with {body:.200}", file.path);
        }
        let micros: Vec<f64> = run.cpu_micros(&subjects)?.into_iter().map(|rounds| median(rounds.into_iter())).collect();
        let what = format!("a file of {}, CPU time × nginx", file.title);
        let measured = |own: f64| format!("{:.2} × ({own:.1} µs, nginx {:.1} µs)", own / micros[0], micros[0]);
        figures.push(Figure::new(&what, measured(micros[1]), file.goal, micros[1] / micros[0] <= file.ratio_max));
        figures.extend(micros.get(2).map(|old| Figure::without_goal(format!("{what}, other program"), measured(*old))));
    }
    Ok(figures)
}

impl File {
    fn content(&self) -> String {
        ('a'..='z').cycle().take(self.bytes).collect()
    }
}

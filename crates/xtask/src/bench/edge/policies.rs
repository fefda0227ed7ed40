//! What `auth` and `rateLimit` add to a request, and whether a limit holds for the cluster.

use std::{fs, time::Duration};

use anyhow::{Result, ensure};

use super::{
    issuer::{AUDIENCE, Issuer},
    part::{Figure, Run, Subject, apply, gateways},
};
use crate::{
    bench::{
        client,
        nodes::cluster::Cluster,
        report::median,
        server::{Bench, Server},
    },
    overload::Limited,
    process,
};

const KEY: &str = "0123456789abcdef0123456789abcdef";

/// Low enough that two cores offer ten times as much beside three servers.
const LIMIT_PER_SECOND: u32 = 200;

/// The overload lasts this many times `--seconds`.
const OVERLOAD_PERIODS: u64 = 15;

pub fn cost(run: &Run<'_>) -> Result<Vec<Figure>> {
    let (issuer, mut servers, mut all) = (Issuer::start()?, Vec::new(), Vec::new());
    for bench in [run.bench].into_iter().chain(run.old) {
        let server = bench.start()?;
        all.extend(subjects(run, bench, &server, &issuer)?);
        servers.push(server);
    }
    let added = |own: &[f64], plain: &[f64]| {
        let micros = median(own.iter().zip(plain).map(|(own, plain)| own - plain));
        (micros, format!("{micros:+.1} µs (to {:.1} µs)", median(plain.iter().copied())))
    };
    let mut figures = Vec::new();
    for [plain, unchecked, beside, keyed, token] in run.cpu_micros(&all)?.as_chunks().0 {
        let ((key_micros, key), (token_micros, token)) = (added(keyed, plain), added(token, unchecked));
        let ratio = median(beside.iter().zip(plain).map(|(beside, plain)| beside / plain));
        let open = format!("{ratio:.3} × ({:.1} µs)", median(beside.iter().copied()));
        if figures.is_empty() {
            figures.push(Figure::new("an open path on a host with a guarded route, CPU time", open, "≤ 1.03 ×", ratio <= 1.03));
            figures.push(Figure::new("an API key and a rate limit, CPU time added to a request", key, "≤ 3 µs", key_micros <= 3.0));
            figures.push(Figure::new("a JWT with RS256 that was seen before, CPU time added", token, "≤ 6 µs", token_micros <= 6.0));
        } else {
            figures.push(Figure::without_goal("the same open path, other program", open));
            figures.push(Figure::without_goal("the same JWT, other program", token));
        }
    }
    Ok(figures)
}

/// Plain, with a token that nobody checks, beside a guard, with a key, and with a token. All routes lead to one instance, so that only their policies differ.
fn subjects(run: &Run<'_>, bench: &Bench, server: &Server, issuer: &Issuer) -> Result<[Subject; 5]> {
    let key = server.directory.path().join("key");
    fs::write(&key, KEY)?;
    let secret = ["secret", "set", "keys", "--type", "apiKeys", "--from-file"];
    process::output(bench.command(server).args(secret).arg(format!("ana={}", key.display())))?;
    let routes = format!(
        "{{host: plain.localhost}}, \
         {{host: mixed.localhost}}, {{host: mixed.localhost, path: /admin, auth: {{apiKeys: {{secret: keys}}}}}}, \
         {{host: keyed.localhost, auth: {{apiKeys: {{secret: keys}}}}, rateLimit: {{requests: 1000000, by: caller}}}}, \
         {{host: token.localhost, auth: {{jwt: {{issuer: \"{}\", audience: {AUDIENCE}}}}}}}",
        issuer.url
    );
    apply(bench.command(server), &run.app("policies", "lean", &format!("reuse: {{mode: serial}}, routes: [{routes}]")))?;
    let subject = |host, headers| Subject { process: server.process.id(), address: server.http.clone(), host, path: "/", headers };
    let subjects = [
        subject("plain.localhost", vec![]),
        subject("plain.localhost", vec![format!("Authorization: Bearer {}", issuer.token)]),
        subject("mixed.localhost", vec![]),
        subject("keyed.localhost", vec![format!("X-Api-Key: {KEY}")]),
        subject("token.localhost", vec![format!("Authorization: Bearer {}", issuer.token)]),
    ];
    for Subject { host, .. } in &subjects[3..] {
        let status = client::status(&server.http, host)?;
        ensure!(status == 401, "{host} answers {status} without credentials");
    }
    Ok(subjects)
}

pub fn limit(run: &Run<'_>) -> Result<Vec<Figure>> {
    let cluster = Cluster::start(run.bench, 0)?;
    let route = Limited { host: "limited.localhost", headers: &[], per_second: LIMIT_PER_SECOND };
    let fields = format!("scale: {{perNode: true}}, routes: [{{host: {}, rateLimit: {{requests: {LIMIT_PER_SECOND}}}}}]", route.host);
    apply(cluster.command(), &run.app("limited", "lean", &fields))?;
    let seconds = run.seconds * OVERLOAD_PERIODS;
    let shares = route.overload(&gateways(&cluster), Duration::from_secs(seconds))?;
    let what = format!("admitted by three gateways in {seconds} s, at {:.1} × a limit of {LIMIT_PER_SECOND} a second", shares.offered);
    let is_met = (shares.admitted - 1.0).abs() <= 0.05;
    Ok(vec![Figure::new(what, format!("{:.1} % of the limit", shares.admitted * 100.0), "95 to 105 %", is_met)])
}

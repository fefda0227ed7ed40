//! What `auth` and `rateLimit` add to a request, and whether a limit holds for the cluster.

use std::{fs, time::Duration};

use anyhow::{Result, ensure};

use super::{
    issuer::{AUDIENCE, Issuer},
    part::{Figure, Run, Subject, apply, gateways},
};
use crate::{
    bench::{client, nodes::cluster::Cluster, report::median},
    overload::Limited,
    process,
};

const KEY: &str = "0123456789abcdef0123456789abcdef";

/// Low enough that two cores offer ten times as much beside three servers.
const LIMIT_PER_SECOND: u32 = 200;

/// The overload lasts this many times `--seconds`.
const OVERLOAD_PERIODS: u64 = 15;

/// All routes lead to one instance, so that only their policies differ.
pub fn cost(run: &Run<'_>) -> Result<Vec<Figure>> {
    let (server, issuer) = (run.bench.start()?, Issuer::start()?);
    let key = server.directory.path().join("key");
    fs::write(&key, KEY)?;
    let secret = ["secret", "set", "keys", "--type", "apiKeys", "--from-file"];
    process::output(run.bench.command(&server).args(secret).arg(format!("ana={}", key.display())))?;
    let routes = format!(
        "{{host: plain.localhost}}, \
         {{host: keyed.localhost, auth: {{apiKeys: {{secret: keys}}}}, rateLimit: {{requests: 1000000, by: caller}}}}, \
         {{host: token.localhost, auth: {{jwt: {{issuer: \"{}\", audience: {AUDIENCE}}}}}}}",
        issuer.url
    );
    apply(run.bench.command(&server), &run.app("policies", "lean", &format!("reuse: {{mode: serial}}, routes: [{routes}]")))?;
    let subject = |host, headers| Subject { process: server.process.id(), address: server.http.clone(), host, path: "/", headers };
    let subjects = [
        subject("plain.localhost", vec![]),
        subject("keyed.localhost", vec![format!("X-Api-Key: {KEY}")]),
        subject("token.localhost", vec![format!("Authorization: Bearer {}", issuer.token)]),
    ];
    for Subject { host, .. } in &subjects[1..] {
        let status = client::status(&server.http, host)?;
        ensure!(status == 401, "{host} answers {status} without credentials");
    }
    let rounds = run.cpu_micros(&subjects)?;
    let plain = median(rounds[0].iter().copied());
    let figure = |what: &str, own: &[f64], goal, micros_max: f64| {
        let added = median(own.iter().zip(&rounds[0]).map(|(own, plain)| own - plain));
        Figure::new(format!("{what}, CPU time added to a request"), format!("{added:+.1} µs (to {plain:.1} µs)"), goal, added <= micros_max)
    };
    Ok(vec![
        figure("an API key and a rate limit", &rounds[1], "≤ 3 µs", 3.0),
        figure("a JWT with RS256 that was seen before", &rounds[2], "≤ 60 µs", 60.0),
    ])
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

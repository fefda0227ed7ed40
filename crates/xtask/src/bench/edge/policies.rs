//! Whether a rate limit holds across all gateways of a cluster.

use std::time::Duration;

use anyhow::Result;

use super::part::{Figure, Run, apply, gateways};
use crate::{bench::nodes::cluster::Cluster, overload::Limited};

/// Low enough that two cores offer ten times as much beside three servers.
const LIMIT_PER_SECOND: u32 = 200;

/// The overload lasts this many times `--seconds`.
const OVERLOAD_PERIODS: u64 = 15;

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

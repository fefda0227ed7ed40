//! Measures a cluster and prints each result as a table in one line of JSON, for `cargo xtask bench cluster`. Owns what is measured; must never tune
//! the product for it: it starts the binary as a user does.

mod etcd;
mod failover;
mod hollow;
mod lost;
mod stalls;
mod store;
mod transfer;
mod volumes;

use std::{process::ExitCode, time::Duration};

use serde_json::json;

/// Usage of `cluster-figures`.
const USAGE: &str = "usage: cluster-figures WHAT COUNT
  failover KILLS      kill -9 of the leader's control plane to the next acknowledged write
  group KILLS         the same with every process of the leader's node
  lost KILLS          100,000 acknowledged writes while the leader is killed: how many are not there
  transfer COUNT      planned transfers: the longest pause between two acknowledged writes
  store SECONDS       64 clients that write and read keys of a Store, beside etcd
  store-apply SECONDS `apply` while a Store gets 5,000 writes a second
  store-kill KILLS    the gap in writes to a Store when its leader is killed, beside etcd
  stalls KILLS        a minute of writes to a Store on stalling servers, then killed leaders, beside etcd
  volume-latency ROUNDS GUEST SECONDS
                      the latency that a Volume adds to SQLite in GUEST, the component of tests/sqlite-guest, beside a Store
  volume-inserts ROUNDS GUEST SECONDS
                      64 clients that insert rows, beside a Store
  volume-lost ROUNDS GUEST
                      from the loss of the machine that holds a Volume to the next acknowledged write
  volume-release ROUNDS
                      the gap in responses during a release of Django with a Volume
  hollow NODES NODES_WITH_INGRESS APPS INSTANCES [SCENARIO]...
                      a large cluster of nodes that run no guests. They join and deploy; the other scenarios are idle, apply, rollout,
                      commands, node, quarter and leader. SHOAL_SCENARIO_SECONDS (180) limits each";

/// One result table: title, method, column heads, rows.
pub struct Table {
    title: &'static str,
    how: String,
    head: &'static [&'static str],
    rows: Vec<Vec<String>>,
}

#[tokio::main]
async fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let count = arguments.get(1).and_then(|count| count.parse::<u32>().ok());
    let (Some(what), Some(count)) = (arguments.first(), count) else {
        eprintln!("{USAGE}");
        return ExitCode::from(64);
    };
    let guest = arguments.get(2);
    let span = arguments.get(3).and_then(|seconds| seconds.parse().ok()).map(Duration::from_secs);
    let table = match what.as_str() {
        "failover" => failover::measure(failover::Target::ControlPlane, count).await,
        "group" => failover::measure(failover::Target::Node, count).await,
        "lost" => lost::measure(count).await,
        "transfer" => transfer::measure(count).await,
        "store" => store::throughput(Duration::from_secs(count.into())).await,
        "store-apply" => store::apply_beside_writes(Duration::from_secs(count.into())).await,
        "store-kill" => store::killed_leaders(count).await,
        "stalls" => stalls::measure(count).await,
        "volume-latency" if let Some((guest, span)) = guest.zip(span) => volumes::speed::latency(guest, count, span).await,
        "volume-inserts" if let Some((guest, span)) = guest.zip(span) => volumes::speed::throughput(guest, count, span).await,
        "volume-lost" if let Some(guest) = guest => volumes::lost::measure(guest, count).await,
        "volume-release" => volumes::release::measure(count).await,
        "hollow" if let Some(options) = hollow::Options::parse(&arguments[1..]) => hollow::measure(options).await,
        _ => {
            eprintln!("{USAGE}");
            return ExitCode::from(64);
        }
    };
    println!("{}", json!({"title": table.title, "how": table.how, "head": table.head, "rows": table.rows}));
    ExitCode::SUCCESS
}

fn millis(span: Duration) -> f64 {
    span.as_secs_f64() * 1e3
}

//! Loss of the machine that holds a Volume. All its processes are stopped, so that its connections stay open, as after a power loss.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use cluster_tests::{cluster::Cluster, eventually, raw, session::Session, stall::Freeze, store, volume::owner};
use harness::statistics::percentile;
use http::Method;

use super::{
    App, ONE_SANDBOX, Role,
    traffic::{REQUESTS_PER_SECOND, Traffic},
};
use crate::{
    Table, millis,
    store::{CALL_TIMEOUT, cluster_with_store},
};

const HOST: &str = "127.0.0.1";
const DATA_MIB: usize = 256;

/// The timeout of a request. It also limits how long a machine stays stopped after the takeover.
const PATIENCE: Duration = Duration::from_secs(15);

/// The traffic before a loss, during which the machine that was lost before catches up.
const SETTLING: Duration = Duration::from_secs(3);

/// Measurements of several losses.
#[derive(Default)]
struct Losses {
    next_write_ms: Vec<f64>,
    slowest_ms: f64,
    failed: usize,
    acknowledged: BTreeSet<u64>,
}

pub async fn measure(guest: &str, rounds: u32) -> Table {
    let cluster = cluster_with_store().await;
    App { name: "orders", volume_bytes: Some("384Mi"), fields: ONE_SANDBOX }.deploy(&cluster.nodes[0], guest);
    fill(&cluster).await;
    let mut losses = Role::ALL.map(|role| (role, Losses::default()));
    for _ in 0..rounds {
        for (role, losses) in &mut losses {
            lose_holder(&cluster, *role, losses).await;
        }
    }
    let stored: BTreeSet<u64> = query(&cluster, "numbers/0").await.split(' ').map(|number| number.parse().expect("a number")).collect();
    assert_eq!(query(&cluster, "check/1").await, "ok", "SQLite's integrity check");
    cluster.stop().await;
    let rows = losses.map(|(role, mut losses)| {
        let [median, longest] = [50, 100].map(|percent| format!("{:.0}", percentile(&mut losses.next_write_ms, percent)));
        let counts = [losses.failed, losses.acknowledged.len(), losses.acknowledged.difference(&stored).count()];
        let cells = [role.name().to_owned(), rounds.to_string(), median, longest, "≤ 6000".to_owned(), format!("{:.0}", losses.slowest_ms)];
        cells.into_iter().chain(counts.map(|count| count.to_string())).collect()
    });
    Table {
        title: "From a lost machine to the next write to its Volume",
        how: format!(
            "three servers; the node that holds a SQLite database of {DATA_MIB} MiB stops without closing its connections; another gateway gets \
             {REQUESTS_PER_SECOND} inserts per second, with a timeout of {} s; the leader leads both the control plane and the storage",
            PATIENCE.as_secs()
        ),
        head: &["lost", "times", "next write p50 ms", "max ms", "goal", "slowest request ms", "failed", "acknowledged", "missing"],
        rows: rows.into(),
    }
}

async fn fill(cluster: &Cluster) {
    let mut session = Session::new(&cluster.nodes[owner(cluster).await].http);
    let start = Instant::now();
    for mebibyte in 0..DATA_MIB {
        let answer = session.call(Method::POST, &format!("/orders/fill/{mebibyte}"), None, "", CALL_TIMEOUT).await;
        assert!(answer.as_ref().is_ok_and(|(status, _)| status.is_success()), "{answer:?}");
    }
    eprintln!("{DATA_MIB} MiB written in {:.1?}", start.elapsed());
}

async fn lose_holder(cluster: &Cluster, role: Role, losses: &mut Losses) {
    let holder = owner(cluster).await;
    role.give_to(cluster, holder).await;
    // This node is a follower in both cases.
    let gateway = &cluster.nodes[(holder + 2) % cluster.nodes.len()].http;
    let mut traffic = Traffic::start(gateway, HOST, "/orders/insert", PATIENCE);
    traffic.acknowledged_after(Instant::now() + SETTLING).await;
    let is_leader = store::leads(&cluster.nodes[holder].metrics).await;
    assert!(
        owner(cluster).await == holder && is_leader == matches!(role, Role::Leader),
        "the holder or the leader changed without a fault"
    );

    let freeze = Freeze::start(cluster.nodes[holder].supervisor());
    let lost = Instant::now();
    traffic.acknowledged_after(lost).await;
    let exchanges = traffic.finish().await;
    drop(freeze);

    let next = exchanges.iter().find(|exchange| exchange.sent > lost && exchange.outcome.is_ok()).expect("a write was acknowledged");
    eprintln!("{} lost: next write after {:.2?}", role.name(), next.ended - lost);
    losses.next_write_ms.push(millis(next.ended - lost));
    for exchange in exchanges {
        losses.slowest_ms = losses.slowest_ms.max(millis(exchange.ended - exchange.sent));
        losses.failed += usize::from(exchange.outcome.is_err());
        losses.acknowledged.extend(exchange.outcome.is_ok().then_some(exchange.number));
    }
    cluster.until_all_answer().await;
    store::until_voters(cluster, cluster.nodes.len()).await;
}

async fn query(cluster: &Cluster, operation: &str) -> String {
    let path = format!("/orders/{operation}");
    let attempt = async || raw::get(&cluster.nodes[0].http, HOST, &path).await.ok().filter(|answer| answer.status == 200);
    eventually(&path, attempt).await.body
}

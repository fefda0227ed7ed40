//! Pause of writes during a planned leadership transfer: the longest time between two acknowledged writes of any client, from the request for the
//! transfer until every client has written again after the response.

use std::{
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use cluster_tests::{cluster::Cluster, session::Session};
use harness::statistics::percentile;
use http::{Method, StatusCode};
use serde_json::json;
use tokio::{sync::watch, task::JoinSet};

use crate::{Table, failover::write_until_committed, millis};

/// Writes of each client before the transfer.
const BEFORE: usize = 10;

/// Timeout of a transfer.
const TRANSFER_MAX: Duration = Duration::from_secs(10);

pub async fn measure(count: u32) -> Table {
    let cluster = Cluster::with_fast_elections(3).await;
    let mut pauses = Vec::new();
    let mut refused = 0;
    let mut value = 1;
    while pauses.len() < count as usize {
        cluster.until_all_answer().await;
        match transfer(&cluster, &mut value).await {
            Some(pause) => {
                eprintln!("transfer {}: {:.1} ms", pauses.len() + 1, millis(pause));
                pauses.push(millis(pause));
            }
            None => refused += 1,
        }
        assert!(refused <= count, "most transfers are rejected");
    }
    for node in cluster.nodes {
        node.stop().await;
    }
    Table {
        title: "Planned transfer of leadership",
        how: format!(
            "three servers; one client per server writes continuously. Measured is the longest time between two acknowledged writes of any \
             client, from the request for the transfer until each client has written again. {refused} transfers were refused and are not counted"
        ),
        head: &["transfers", "p50 ms", "p99 ms", "max ms"],
        rows: vec![vec![
            count.to_string(),
            format!("{:.1}", percentile(&mut pauses, 50)),
            format!("{:.1}", percentile(&mut pauses, 99)),
            format!("{:.1}", percentile(&mut pauses, 100)),
        ]],
    }
}

/// Runs one transfer; `None` if it was rejected.
async fn transfer(cluster: &Cluster, value: &mut u64) -> Option<Duration> {
    let acknowledged = Arc::new(Mutex::new(Vec::<Instant>::new()));
    let (done, ended) = watch::channel(false);
    let mut clients = JoinSet::new();
    for api in cluster.apis() {
        let acknowledged = acknowledged.clone();
        let ended = ended.clone();
        let first = *value;
        *value += 1_000_000;
        clients.spawn(async move {
            let mut next = first;
            loop {
                let last = *ended.borrow();
                write_until_committed(Session::new(&api), next).await;
                acknowledged.lock().expect("the lock is not poisoned").push(Instant::now());
                next += 1;
                if last {
                    return;
                }
            }
        });
    }
    let warm = || acknowledged.lock().expect("the lock is not poisoned").len() >= BEFORE * 3;
    cluster_tests::eventually("writes before the transfer", || async { warm().then_some(()) }).await;
    let start = Instant::now();
    let answer = Session::new(&cluster.nodes[0].api).call(Method::POST, "/v1/leader", Some(json!({})), "", TRANSFER_MAX).await;
    done.send_replace(true);
    while let Some(ended) = clients.join_next().await {
        ended.expect("a client never panics");
    }
    let mut moments = acknowledged.lock().expect("the lock is not poisoned").clone();
    moments.sort();
    // The first pause starts with the last write before the request.
    let from = moments.partition_point(|moment| *moment < start).saturating_sub(1);
    let pause = moments[from..].windows(2).map(|pair| pair[1] - pair[0]).max();
    answer.ok().filter(|(status, _)| *status == StatusCode::OK).and(pause)
}

//! With the same code in both revisions, each request runs once and gets the answer that it would get without a release, and nothing speaks for a
//! rollback. Seeded, in virtual time.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use gateway::{Credentials, Policy, RouteRule, RoutingTable};
use model::{gate::Verdict, rollout::Split};
use proptest::{
    collection::vec,
    prelude::*,
    sample::{select, subsequence},
};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use crate::{
    memory::MemoryBench,
    policies::{policy, release_table, request, with_keys},
    support::{BenchOptions, one_endpoint, rule, table},
    tokens::{bearer, fetched_keys},
};

/// Each as a script of the stub, and how long its client stays.
const KINDS: [(&str, u64); 10] = [
    ("Status: 200", 60_000),
    ("Status: 403", 60_000),
    ("Status: 404", 60_000),
    ("Wait-Ms: 4000", 60_000),
    ("Wait-Ms: 19000", 60_000),
    ("Stream-Ms: 15000", 60_000),
    ("Stream-Ms: 15000", 2_000),
    ("Wait-Ms: 4000", 50),
    ("Wait-Ms: 900000", 1_500),
    ("Wait-Ms: 900000", 9_000),
];

const CLIENTS: [&str; 4] =
    ["GET /script", "POST /script", "GET /script\nAccept: text/html", "POST /script\nContent-Type: application/grpc"];

/// Rolling, canary and blue-green.
const STRATEGIES: [&[Split]; 4] = [
    &[Split::Watch],
    &[Split::Trial, Split::Watch],
    &[Split::Trial, Split::Weight(10), Split::Weight(50), Split::Watch],
    &[Split::Weight(0), Split::Trial, Split::Watch],
];

#[derive(Debug, Clone)]
struct Call {
    client: &'static str,
    script: &'static str,
    patience_ms: u64,
    has_credentials: bool,
}

/// A few kinds make up all traffic of one app, so that some apps have only long polls.
fn calls() -> impl Strategy<Value = Vec<Call>> {
    subsequence(KINDS.to_vec(), 1..=4).prop_flat_map(|kinds| {
        let parts = (select(CLIENTS.to_vec()), select(kinds), proptest::bool::weighted(0.9));
        vec(parts.prop_map(|(client, (script, patience_ms), has_credentials)| Call { client, script, patience_ms, has_credentials }), 1..40)
    })
}

fn policies() -> impl Strategy<Value = Value> {
    let all = json!({
        "auth": {"jwt": {"issuer": "https://id.example", "audience": "shop"}},
        "rateLimit": {"requests": 20, "every": 86_400_000, "by": "ip"},
        "cors": {"origins": ["*"], "credentials": false, "maxAge": 0},
        "responseHeaders": {"x-frame-options": "DENY"},
        "compress": true,
        "hashBy": "header:user",
        "websocket": true,
    });
    let fields = subsequence(Vec::from_iter(all.as_object().expect("fields").clone()), 0..=7).prop_map(Value::from_iter);
    prop_oneof![20 => fields, 1 => Just(json!({"redirect": "/new"}))]
}

/// What each client has seen, and how often the component ran. The `tables` follow each other.
async fn play(tables: &[Arc<RoutingTable>], calls: &[Call], gap_ms: u64) -> (Vec<Option<String>>, usize) {
    let edge = &MemoryBench::with(BenchOptions::default());
    let credentials = &format!("X-Api-Key: ada-key\n{}", bearer("es256"));
    let clients = calls.iter().enumerate().map(|(number, call)| async move {
        sleep(Duration::from_millis(gap_ms * number as u64)).await;
        edge.handle.publish(tables[number * tables.len() / calls.len()].clone());
        let (mut client, credentials) = (edge.connect(), if call.has_credentials { credentials } else { "X-Api-Key: guess" });
        client.send(request(&format!("{}\n{}\nUser: {number}\n{credentials}", call.client, call.script))).await;
        let reply = timeout(Duration::from_millis(call.patience_ms), client.reply()).await.ok()?;
        let headers = ["location", "x-frame-options", "access-control-allow-origin", "grpc-status"].map(|name| reply.header(name));
        Some(format!("{} {headers:?} {}", reply.status_and_code(), reply.body == "first"))
    });
    let seen = join_all(clients).await;
    sleep(Duration::from_secs(60)).await;
    for evidence in edge.handle.release_reports(|_, _| 0).iter().flat_map(|report| report.components.values()) {
        assert_eq!((evidence.verdict, evidence.new_total.failed), (Verdict::Passing, 0));
    }
    (seen, edge.calls())
}

async fn compare(stages: &[Split], policy: Option<Arc<Policy>>, calls: &[Call], gap_ms: u64) {
    let route = RouteRule { policy, ..rule("hello/web", 1) };
    let tables: Vec<_> = stages.iter().map(|split| release_table(*split, [route.clone(), route.clone()])).collect();
    let alone = play(&[table(&one_endpoint(100), |rule| *rule = route)], calls, gap_ms).await;
    assert_eq!(play(&tables, calls, gap_ms).await, alone);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_000))]

    #[test]
    fn a_healthy_release_changes_nothing_that_a_client_sees(
        stages in select(STRATEGIES.to_vec()),
        spec in policies(),
        has_keys in proptest::bool::weighted(0.2),
        calls in calls(),
        gap_ms in select(vec![2_u64, 100, 700, 2_000, 11_000]),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().expect("a runtime");
        runtime.block_on(async {
            let policy = if has_keys { with_keys(spec, &["ada"]) } else { policy(spec, Credentials::Issuer(fetched_keys())) };
            compare(stages, policy, &calls, gap_ms).await;
        });
    }
}

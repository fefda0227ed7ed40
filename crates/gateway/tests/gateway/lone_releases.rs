//! A revision that serves alone is compared with what the old revision did before the switch. In virtual time.

use std::time::Duration;

use model::{
    gate::{Evidence, Verdict, combine},
    id::RevisionNumber,
    release::ReleaseRule,
    rollout::{RolloutSpec, Split},
};
use tokio::time::{sleep, timeout};

use crate::{
    memory::MemoryBench,
    policies::{release_rule, request, table_with_release},
    support::{BenchOptions, one_endpoint, rule, table},
};

/// The method, a script of the stub, and how many milliseconds the client stays.
type Call = (&'static str, &'static str, u64);

const QUICK: &str = "Status: 200";
const BROKEN: &str = "Status: 500";
const SLOW: &str = "Wait-Ms: 4000";
const ENDLESS: &str = "Wait-Ms: 900000";

async fn repeat(edge: &MemoryBench, calls: &[Call], rounds: usize) {
    for (method, script, patience_ms) in calls.repeat(rounds) {
        let mut client = edge.connect();
        client.send(request(&format!("{method} /script\n{script}"))).await;
        let _ = timeout(Duration::from_millis(patience_ms), client.reply()).await;
        drop(client);
        sleep(Duration::from_millis(500)).await;
    }
}

/// A gateway after the switch, whose old revision has had the calls `before`.
async fn switched(before: &[Call]) -> MemoryBench {
    let edge =
        MemoryBench::with(BenchOptions { table: table(&one_endpoint(100), |route| *route = rule("hello/web", 1)), ..Default::default() });
    repeat(&edge, before, 2).await;
    let release = ReleaseRule { falls_back: false, serves_alone: true, ..release_rule(Split::Watch) };
    edge.handle.publish(table_with_release(release, [rule("hello/web", 1), rule("hello/web", 1)]));
    edge
}

fn evidence(edge: &MemoryBench, crashes: [u32; 2]) -> Evidence {
    let reports = edge.handle.release_reports(|_, RevisionNumber(number)| crashes[number as usize - 1]);
    let components: Vec<_> = reports.iter().flat_map(|report| &report.components).collect();
    combine(&RolloutSpec::usual().gate, &components).into_values().next().unwrap_or_default()
}

async fn check(cases: &[(&str, &[Call], &[Call])], expected: Verdict) {
    for (what, before, after) in cases {
        let edge = switched(before).await;
        repeat(&edge, after, 15).await;
        sleep(Duration::from_secs(60)).await;
        let evidence = evidence(&edge, [0, 0]);
        assert_eq!((evidence.verdict, evidence.new_total.failed > 0), (expected, expected != Verdict::Passing), "{what}: {evidence:?}");
        assert_eq!(edge.calls(), 2 * before.len() + 15 * after.len(), "{what}: no request runs twice");
    }
}

#[tokio::test(start_paused = true)]
async fn a_revision_that_does_worse_than_the_old_one_is_suspect() {
    let cases: &[(&str, &[Call], &[Call])] = &[
        ("writes fail", &[("POST", QUICK, 3_000)], &[("GET", QUICK, 3_000), ("POST", BROKEN, 3_000)]),
        ("writes without a record fail", &[], &[("GET", QUICK, 3_000), ("POST", BROKEN, 3_000)]),
    ];
    check(cases, Verdict::Suspect).await;
}

#[tokio::test(start_paused = true)]
async fn a_revision_whose_requests_reach_their_timeout_is_bad() {
    let cases: &[(&str, &[Call], &[Call])] = &[
        ("reads hang", &[("GET", QUICK, 3_000)], &[("GET", ENDLESS, 3_000)]),
        ("reads hang beside writes", &[("GET", QUICK, 3_000)], &[("POST", QUICK, 3_000), ("GET", ENDLESS, 3_000)]),
        ("writes hang beside reads", &[("POST", QUICK, 1_000)], &[("GET", QUICK, 1_000), ("POST", ENDLESS, 1_000)]),
        ("a slow path hangs", &[("GET", SLOW, 9_000)], &[("GET", ENDLESS, 9_000)]),
        ("clients leave very soon", &[("GET", QUICK, 300)], &[("GET", ENDLESS, 300)]),
        ("nothing is answered, without a record", &[], &[("GET", ENDLESS, 3_000)]),
        ("a hang or an endless poll beside another path, without a record", &[], &[("POST", QUICK, 3_000), ("GET", ENDLESS, 3_000)]),
        ("the same for writes", &[], &[("GET", QUICK, 3_000), ("POST", ENDLESS, 3_000)]),
    ];
    check(cases, Verdict::Bad).await;
}

#[tokio::test(start_paused = true)]
async fn a_revision_that_does_no_worse_passes() {
    let cases: &[(&str, &[Call], &[Call])] = &[
        ("idle", &[("GET", QUICK, 3_000)], &[]),
        ("slow, with patient clients", &[("GET", QUICK, 9_000)], &[("GET", SLOW, 9_000)]),
        ("slow, with clients that leave", &[("GET", SLOW, 9_000)], &[("GET", SLOW, 3_000)]),
        ("the same without a record", &[], &[("GET", SLOW, 3_000)]),
        ("endless polls", &[("GET", ENDLESS, 9_000), ("POST", ENDLESS, 9_000)], &[("GET", ENDLESS, 9_000), ("POST", ENDLESS, 9_000)]),
        ("new polls", &[("GET", "Status: 404", 3_000)], &[("GET", "Wait-Ms: 15000", 3_000), ("POST", "Wait-Ms: 15000", 3_000)]),
        ("a write that now waits for data", &[("POST", QUICK, 3_000)], &[("POST", "Wait-Ms: 15000", 3_000)]),
        ("healthy, without a record", &[], &[("GET", QUICK, 3_000), ("POST", QUICK, 3_000)]),
        ("a poll that had data before", &[("GET", QUICK, 3_000)], &[("GET", "Wait-Ms: 15000", 3_000)]),
        ("clients that leave at once", &[("GET", QUICK, 3_000)], &[("GET", SLOW, 300)]),
        ("some clients leave", &[("GET", QUICK, 3_000)], &[("GET", SLOW, 3_000), ("GET", SLOW, 3_000), ("GET", QUICK, 3_000)]),
        ("writes fail in both", &[("GET", QUICK, 3_000), ("POST", BROKEN, 3_000)], &[("GET", QUICK, 3_000), ("POST", BROKEN, 3_000)]),
    ];
    check(cases, Verdict::Passing).await;
}

#[tokio::test(start_paused = true)]
async fn a_fault_of_both_revisions_hides_no_new_fault() {
    let edge = switched(&[[("GET", QUICK, 3_000); 30].as_slice(), &[("POST", BROKEN, 3_000)]].concat()).await;
    repeat(&edge, &[("POST", BROKEN, 3_000), ("PUT", BROKEN, 3_000)], 3).await;
    let Evidence { verdict, inherited, failure, .. } = evidence(&edge, [0, 0]);
    assert_eq!((verdict, inherited, failure.expect("a failure").request.as_str()), (Verdict::Suspect, 3, "PUT /script"));
}

#[tokio::test(start_paused = true)]
async fn a_short_pause_prolongs_the_watch_until_the_next_answer() {
    let edge = switched(&[("GET", QUICK, 1_000)]).await;
    repeat(&edge, &[("GET", SLOW, 1_000)], 5).await;
    let paused = evidence(&edge, [0, 0]);
    repeat(&edge, &[("GET", QUICK, 1_000)], 1).await;
    assert_eq!(
        [paused, evidence(&edge, [0, 0])].map(|one| (one.verdict, one.is_stalled)),
        [(Verdict::Passing, true), (Verdict::Passing, false)]
    );
}

#[tokio::test(start_paused = true)]
async fn crashes_are_reported_without_any_request() {
    let edge = switched(&[]).await;
    assert_eq!(
        [[0, 3], [3, 3], [3, 0]].map(|crashes| evidence(&edge, crashes).verdict),
        [Verdict::Bad, Verdict::Passing, Verdict::Passing]
    );
}

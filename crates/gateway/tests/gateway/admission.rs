//! Admission, queues and table changes while requests are under way.

use std::sync::atomic::{AtomicBool, Ordering};

use gateway::{Endpoint, EndpointLocation, Instances, TableBuilder, Target};
use http::Method;
use model::id::RevisionNumber;
use tokio::sync::Semaphore;

use crate::support::{Bench, BenchOptions, DEADLINE, Stub, get, one_endpoint, table, table_of, wait_until, with_deadline};

fn gated(endpoints: &[Endpoint]) -> Bench {
    let stub = Stub { gate: Some(Semaphore::new(0)), ..Stub::default() };
    Bench::with(BenchOptions { stub, table: table(endpoints, |_| {}), ..BenchOptions::default() })
}

fn open(bench: &Bench, count: usize) {
    bench.stub.gate.as_ref().expect("a gate").add_permits(count);
}

fn waiting(bench: &Bench) -> Option<f64> {
    bench.metric("gateway_queue_depth{namespace=\"default\",app=\"hello\",component=\"web\"}")
}

fn in_flight(bench: &Bench, revision: u64) -> u32 {
    let component = "hello/web".parse().expect("a valid id");
    let location = EndpointLocation::Local { ordinal: 1 };
    bench.handle.in_flight(&Target { component, revision: RevisionNumber(revision), location })
}

#[tokio::test]
async fn queues_requests_in_order_up_to_a_limit() {
    let bench = gated(&one_endpoint(1));
    let mut clients = Vec::new();
    for number in 0..3 {
        let mut client = bench.connect().await;
        client.send(get("/wait")).await;
        wait_until("the request in its position", || bench.calls() == 1 && waiting(&bench) == Some(f64::from(number))).await;
        clients.push(client);
    }
    let refused = bench.get("/wait").await;
    assert_eq!((refused.status_and_code().as_str(), refused.header("retry-after")), ("503 E0504 queue-full", Some("1")));
    for (answered, mut client) in clients.into_iter().enumerate() {
        assert_eq!(bench.calls(), answered + 1, "one at a time, in order");
        open(&bench, 1);
        assert_eq!(client.reply().await.body, "waited");
        wait_until("the next in the queue", || bench.calls() == (answered + 2).min(3)).await;
    }
    assert_eq!(bench.metric("gateway_requests_held_total{namespace=\"default\",app=\"hello\",component=\"web\"}"), Some(2.0));
    assert_eq!(in_flight(&bench, 1), 0);
}

#[tokio::test]
async fn queues_requests_until_an_endpoint_is_ready() {
    let bench = gated(&[]);
    let mut client = bench.connect().await;
    client.send(get("/who")).await;
    wait_until("a queued request", || waiting(&bench) == Some(1.0)).await;
    bench.handle.publish(table_of(2, &one_endpoint(1), |_| {}));
    assert_eq!(client.reply().await.body, "hello/web.1 r2");
}

#[tokio::test]
async fn queued_requests_follow_a_changed_route() {
    let bench = gated(&[]);
    let mut moved = bench.connect().await;
    let mut gone = bench.connect().await;
    moved.send("GET /who HTTP/1.1\r\nHost: hello.localhost\r\n\r\n").await;
    gone.send("GET /gone/who HTTP/1.1\r\nHost: hello.localhost\r\n\r\n").await;
    wait_until("held requests", || waiting(&bench) == Some(2.0)).await;
    // The next table routes `/who` to another app, and has no route for `/gone`.
    bench.handle.publish(table(&one_endpoint(1), |rule| {
        rule.component = "other/web".parse().expect("a valid id");
        rule.path = "/who".to_owned();
    }));
    assert_eq!(moved.reply().await.body, "other/web.1 r1");
    assert_eq!(gone.reply().await.status_and_code(), "404 E0501");
}

#[tokio::test]
async fn a_disconnected_client_frees_its_slot() {
    let bench = gated(&one_endpoint(1));
    let mut leaving = bench.connect().await;
    let mut queued = bench.connect().await;
    let mut next = bench.connect().await;
    leaving.send(get("/wait")).await;
    wait_until("a request in flight", || in_flight(&bench, 1) == 1).await;
    queued.send(get("/wait")).await;
    wait_until("a request in the queue", || waiting(&bench) == Some(1.0)).await;
    next.send(get("/who")).await;
    wait_until("another in the queue", || waiting(&bench) == Some(2.0)).await;
    drop(queued);
    wait_until("a shorter queue", || waiting(&bench) == Some(1.0)).await;
    drop(leaving);
    assert_eq!(next.reply().await.body, "hello/web.1 r1");
    assert_eq!(bench.stub.dropped.load(Ordering::SeqCst), 1);
    bench.log.wait_for("GET hello.localhost /wait hello/web.1 499 in=0 out=0 -").await;
    bench.log.wait_for("GET hello.localhost /wait hello/web.- 499 in=0 out=0 -").await;
}

#[tokio::test]
async fn in_flight_counts_survive_a_new_table() {
    let bench = gated(&one_endpoint(1));
    let mut first = bench.connect().await;
    first.send(get("/wait")).await;
    wait_until("a request in flight", || in_flight(&bench, 1) == 1).await;
    // The same instance, then a table without it, then with it again: it stays full.
    for endpoints in [one_endpoint(1), Vec::new(), one_endpoint(1)] {
        bench.handle.publish(table(&endpoints, |_| {}));
        assert_eq!(in_flight(&bench, 1), 1);
    }
    let mut second = bench.connect().await;
    second.send(get("/who")).await;
    wait_until("a request in the queue", || waiting(&bench) == Some(1.0)).await;
    open(&bench, 1);
    assert_eq!(first.reply().await.body, "waited");
    assert_eq!(second.reply().await.body, "hello/web.1 r1");
    bench.handle.publish(TableBuilder::new().build());
    assert_eq!(
        bench.metric("gateway_queue_depth{namespace=\"default\",app=\"hello\",component=\"web\"}"),
        None,
        "a removed component has no series"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn swaps_tables_under_load_without_failed_requests() {
    let bench = std::sync::Arc::new(Bench::start());
    let stop = std::sync::Arc::new(AtomicBool::new(false));
    let client = |bench: std::sync::Arc<Bench>, stop: std::sync::Arc<AtomicBool>| async move {
        let mut raw = bench.connect().await;
        let mut answered = 0_u32;
        // Sends at least one request, also when a slow machine starts the task late.
        loop {
            raw.send(get("/who")).await;
            let reply = raw.reply().await;
            assert_eq!(reply.status, 200, "{reply:?}");
            answered += 1;
            if stop.load(Ordering::Relaxed) {
                return answered;
            }
        }
    };
    let clients: Vec<_> = (0..8).map(|_| tokio::spawn(client(bench.clone(), stop.clone()))).collect();
    for revision in 2..=200 {
        // Every third table has no instance: requests are queued.
        let endpoints = if revision % 3 == 0 { Vec::new() } else { one_endpoint(4) };
        let mut rule = crate::support::rule("hello/web", revision);
        rule.timeout = DEADLINE;
        let mut builder = TableBuilder::new();
        let component = rule.component.clone();
        let revision = rule.revision;
        builder.instances(Instances { component, revision, queue_length: 100, queue_wait: DEADLINE, endpoints });
        builder.route(rule).expect("a valid route");
        bench.handle.publish(builder.build());
        tokio::task::yield_now().await;
    }
    let before = bench.calls();
    wait_until("requests under the last table", || bench.calls() > before + 100).await;
    stop.store(true, Ordering::Relaxed);
    for client in clients {
        assert!(with_deadline("the end of a client", client).await.expect("no request failed") > 0);
    }
    assert_eq!(bench.get("/who").await.body, "hello/web.1 r200");
}

#[tokio::test]
async fn why_explains_each_routing_step() {
    let bench = gated(&one_endpoint(1));
    let walk = |url: &str| {
        let answer = bench.handle.why(&Method::GET, url);
        let steps: Vec<_> =
            answer.steps.iter().map(|step| format!("{}{}: {}", if step.ok { "" } else { "! " }, step.step, step.message)).collect();
        format!("{}\n{}", answer.code.unwrap_or_else(|| "ok".to_owned()), steps.join("\n"))
    };
    expect_test::expect![[r#"
        ok
        request: host `hello.localhost`, path `/x`
        host: a route matches `hello.localhost`
        route: prefix `hello.localhost/` of `hello/web`
        revision: `hello/web` serves r1 here
        endpoints: 1 ready: .1 (0 of 1 in flight)
        queue: 0 of 2 queued, for 20s at most"#]]
    .assert_eq(&walk("http://hello.localhost:8080/x?y"));
    expect_test::expect![[r#"
        E0501
        request: host `other.localhost`, path `/`
        ! host: no route matches `other.localhost`; known hosts: `hello.localhost`"#]]
    .assert_eq(&walk("other.localhost"));
    expect_test::expect![[r#"
        E0507
        ! request: refused: the path has a dot element"#]]
    .assert_eq(&walk("hello.localhost/a/../b"));
    bench.handle.publish(table(&[], |rule| {
        rule.methods = vec!["GET".to_owned()];
        rule.path = "/v1".to_owned();
        rule.rewrite = Some("/".to_owned());
    }));
    expect_test::expect![[r#"
        E0503
        request: host `hello.localhost`, path `/v1`
        host: a route matches `hello.localhost`
        route: prefix `hello.localhost/v1` of `hello/web`, GET, rewritten to `/`
        revision: `hello/web` serves r1 here
        ! endpoints: no instance of `hello/web` is ready; requests are queued for up to 20s"#]]
    .assert_eq(&walk("hello.localhost/v1"));
    expect_test::expect![[r#"
        E0501
        request: host `hello.localhost`, path `/x`
        host: a route matches `hello.localhost`
        ! route: no route of this host matches `/x` (header matches are ignored here); known paths: `/v1`"#]]
    .assert_eq(&walk("hello.localhost/x"));
}

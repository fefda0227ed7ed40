//! Observability with real processes: `top`, `describe`, `events`, documented metrics, and spans at an OTLP collector.

use std::collections::BTreeSet;

use cluster_tests::{cluster::Cluster, eventually, guest, node::Node, raw};
use http_body_util::{BodyExt, Full};
use hyper::{Request, Response, body::Bytes, body::Incoming, service::service_fn};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::{net::TcpListener, sync::mpsc};

fn hello() -> String {
    format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: hello}}\nspec:\n  components:\n    web:\n      source: {}\n      \
         routes: [{{host: hello.localhost}}]\n",
        guest("hello").display()
    )
}

/// Starts a collector; returns its URL and the spans that it receives, each with the name of its `service`.
pub async fn collector() -> (String, mpsc::Receiver<Value>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (sender, spans) = mpsc::channel(1_000);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let sender = sender.clone();
            let take = service_fn(move |request: Request<Incoming>| {
                let sender = sender.clone();
                async move {
                    assert_eq!(request.uri().path(), "/v1/traces");
                    let body = request.into_body().collect().await?.to_bytes();
                    let traces: Value = serde_json::from_slice(&body).expect("OTLP in JSON");
                    for group in traces["resourceSpans"].as_array().expect("resources") {
                        for mut span in group["scopeSpans"][0]["spans"].as_array().expect("spans").clone() {
                            span["service"] = attribute(&group["resource"], "service.name")["stringValue"].take();
                            let _ = sender.send(span).await;
                        }
                    }
                    Ok::<_, hyper::Error>(Response::new(Full::new(Bytes::from_static(b"{}"))))
                }
            });
            tokio::spawn(hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), take));
        }
    });
    (url, spans)
}

pub fn attribute(span: &Value, key: &str) -> Value {
    let attributes = span["attributes"].as_array().expect("attributes");
    attributes.iter().find(|attribute| attribute["key"] == key).map(|attribute| attribute["value"].clone()).unwrap_or_default()
}

/// Names of the metrics on the page, from its `TYPE` lines.
fn names_on(page: &str) -> BTreeSet<String> {
    page.lines().filter_map(|line| Some(line.strip_prefix("# TYPE ")?.split(' ').next()?.trim_end_matches("_total").to_owned())).collect()
}

/// Current value of `series` in the metrics of `node`.
pub async fn metric(node: &Node, series: &str) -> Option<u64> {
    let page = raw::get(&node.metrics, "localhost", "/metrics").await.ok()?.body;
    page.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_report_leadership_quorum_and_certificate_expiry() {
    let mut cluster = Cluster::start(3, 0).await;
    let follower = eventually("one leader and two followers", || async {
        let mut followers = Vec::new();
        for (place, node) in cluster.nodes.iter().enumerate() {
            let leads = metric(node, "shoal_member_leads").await?;
            // Only the leader reports the state of the others.
            let expected = (leads == 1).then_some(1);
            if metric(node, "shoal_members_tolerated_losses").await != expected {
                return None;
            }
            for name in ["node-a", "node-b", "node-c"] {
                let behind = metric(node, &format!("shoal_members_behind{{member=\"{name}\"}}")).await;
                if behind.is_some() != expected.is_some() {
                    return None;
                }
            }
            if leads == 0 {
                followers.push(place);
            }
        }
        (followers.len() == 2).then(|| followers[0])
    })
    .await;
    let (now, day) = (std::time::UNIX_EPOCH.elapsed().unwrap().as_secs(), 24 * 3600);
    for node in &cluster.nodes {
        for (series, expected) in [("shoal_member_has_leader", 1), ("shoal_member_votes", 1), ("shoal_members_voting", 3)] {
            eventually(series, || async { (metric(node, series).await == Some(expected)).then_some(()) }).await;
        }
        assert!(metric(node, "shoal_member_elections_total").await >= Some(1) && metric(node, "shoal_member_term").await >= Some(1));
        for role in ["server", "worker"] {
            let end = metric(node, &format!("shoal_{role}_certificate_not_after_seconds")).await;
            assert!(end > Some(now) && end <= Some(now + 2 * day), "{role}: {end:?} at {now}");
        }
    }
    let top = cluster.nodes[follower].shoal(&["top", "nodes", "-o", "json", "--interval", "100ms"]).expect(0).out;
    let top: Value = serde_json::from_str(&top).expect("JSON");
    assert_eq!(top["items"].as_array().map(Vec::len), Some(3), "{top}");
    for process in top["items"].as_array().unwrap().iter().flat_map(|row| [&row["controlPlane"], &row["worker"]]) {
        assert!(process["residentBytes"].as_u64() > Some(0), "a server does not report its processes: {top}");
    }
    let last = cluster.nodes.swap_remove(follower);
    cluster.nodes.drain(..).for_each(|node| drop(node.cut_power()));
    eventually("the loss of the leader", || async { (metric(&last, "shoal_member_has_leader").await == Some(0)).then_some(()) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_requests_spans_and_resource_usage() {
    cluster_tests::shared_code::disable();
    let (url, mut spans) = collector().await;
    let node = Node::start_in(tempfile::tempdir().unwrap(), &["--otlp", &url]).await;
    node.apply(&hello()).expect(0);
    let answer = raw::get(&node.http, "hello.localhost", "/").await.unwrap();
    assert_eq!(answer.status, 200, "{answer:?}");

    let mut both = Vec::new();
    while both.len() < 2 {
        both.push(tokio::time::timeout(cluster_tests::DEADLINE, spans.recv()).await.expect("spans in time").expect("a collector"));
    }
    let named = |name: &str| both.iter().find(|span| span["name"] == name).unwrap_or_else(|| panic!("no {name} in {both:?}"));
    let (request, sandbox) = (named("GET /"), named("sandbox"));
    assert_eq!(attribute(request, "http.response.status_code"), json!({"intValue": "200"}));
    assert_eq!(attribute(request, "shoal.request_id")["stringValue"], answer.header("x-request-id"));
    assert_eq!((&sandbox["traceId"], &sandbox["parentSpanId"]), (&request["traceId"], &request["spanId"]));
    assert_eq!(attribute(sandbox, "shoal.component"), json!({"stringValue": "web"}));
    let used = |key: &str| attribute(sandbox, key)["intValue"].as_str().and_then(|text| text.parse::<u64>().ok()).unwrap_or(0);
    assert!(used("shoal.cpu_time_us") > 0 && used("shoal.memory_peak_bytes") > 0, "{sandbox}");

    let top = node.shoal(&["top", "apps", "-o", "json", "--interval", "100ms"]).expect(0);
    let top: Value = serde_json::from_str(&top.out).expect("JSON");
    let row = &top["items"][0];
    assert_eq!((&row["component"], &row["requests"]), (&json!("hello/web"), &json!(1)), "{top}");
    assert!(row["cpuMicros"].as_u64().unwrap() > 0 && row["memoryPeakBytes"].as_u64().unwrap() > 0, "{row}");
    let nodes = node.shoal(&["top", "nodes", "-o", "wide", "--interval", "100ms"]).expect(0).out;
    assert!(nodes.contains(" ready "), "{nodes}");
    assert!(node.shoal(&["top", "instances", "--interval", "100ms"]).expect(0).out.contains("hello/web.1"));
    let described = node.shoal(&["describe", "app", "hello"]).expect(0).out;
    assert!(described.contains("traffic:       1 requests"), "{described}");
    eventually("the worker's events", || {
        let events = node.shoal(&["events"]).out;
        async move { (events.contains("WorkerStarted") && events.contains("compiled web in ")).then_some(()) }
    })
    .await;
    assert_eq!(node.stop().await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn documents_every_metric_and_drops_series_of_deleted_apps() {
    cluster_tests::shared_code::disable();
    let (url, _spans) = collector().await;
    let node = Node::start_in(tempfile::tempdir().unwrap(), &["--otlp", &url, "--otlp-logs", &url]).await;
    node.apply(&hello()).expect(0);
    raw::get(&node.http, "hello.localhost", "/").await.unwrap();
    let page = raw::get(&node.metrics, "localhost", "/metrics").await.unwrap().body;
    let series = "shoal_component_cpu_seconds_total{namespace=\"default\",app=\"hello\",component=\"web\"}";
    assert!(page.contains(series), "{page}");

    assert!(page.contains("shoal_instances_ready{namespace=\"default\",app=\"hello\",component=\"web\"} 1"), "{page}");
    let document = include_str!("../../../../docs/reference/metrics.md");
    let rows = document.lines().filter_map(|line| line.strip_prefix("| `shoal_")?.split_once("` | "));
    let (always, sometimes): (Vec<_>, Vec<_>) = rows.partition(|(_, what)| !what.contains("--https"));
    let names = |rows: &[(&str, &str)]| rows.iter().map(|(name, _)| format!("shoal_{name}")).collect::<BTreeSet<_>>();
    let always = names(&always);
    let sometimes = names(&sometimes);
    let shown = names_on(&page);
    let undocumented: Vec<_> = shown.iter().filter(|name| !always.contains(*name) && !sometimes.contains(*name)).collect();
    let gone: Vec<_> = always.difference(&shown).collect();
    assert!(undocumented.is_empty() && gone.is_empty(), "not in docs/reference/metrics.md: {undocumented:?}; in it and gone: {gone:?}");

    node.shoal(&["delete", "app", "hello", "--yes"]).expect(0);
    eventually("the end of the series", || async {
        let page = raw::get(&node.metrics, "localhost", "/metrics").await.ok()?.body;
        (!page.contains("app=\"hello\"")).then_some(())
    })
    .await;
    assert_eq!(node.stop().await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_backup_that_succeeds_deletes_old_ones_and_resets_the_age() {
    let (node, backups) = (Node::start().await, tempfile::tempdir().unwrap());
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap();
    let old = [(host.trim(), 1), (host.trim(), 2), ("another", 1)];
    let old = old.map(|(host, day)| backups.path().join(format!("shoal-{host}-2001010{day}T000000Z.backup")));
    old.iter().for_each(|path| std::fs::write(path, "").unwrap());
    std::fs::write(node.data().join("control/backed-up"), "0").unwrap();
    for (data, succeeds) in [(backups.path().to_owned(), false), (node.data(), true)] {
        let mut script = std::process::Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/systemd/shoal-backup"));
        script.env("PATH", format!("{}:/usr/bin:/bin", cluster_tests::binary().parent().unwrap().display()));
        let output =
            script.env("SHOAL_DATA_DIR", data).env("SHOAL_BACKUP_DIR", backups.path()).env("SHOAL_BACKUP_KEEP", "2").output().unwrap();
        assert_eq!((output.status.success(), old.each_ref().map(|path| path.exists())), (succeeds, [!succeeds, true, true]), "{output:?}");
        let page = raw::get(&node.metrics, "localhost", "/metrics").await.unwrap().body;
        let age: u64 = page.lines().find_map(|line| line.strip_prefix("shoal_backup_age_seconds ")?.parse().ok()).unwrap();
        assert_eq!(age < 86_400, succeeds);
    }
}

#[test]
fn alerts_fire_for_faults_only() {
    let cases = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/serving/alert_cases.yml");
    match std::process::Command::new("promtool").args(["test", "rules", cases]).output() {
        Ok(output) => assert!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat())),
        Err(error) => test_support::skip(format!("promtool of the package prometheus cannot be run: {error}")),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trace_shows_the_apps_and_the_calls_between_them() {
    let (url, mut received) = collector().await;
    let node = Node::start_in(tempfile::tempdir().unwrap(), &["--otlp", &url]).await;
    node.apply(&format!("{}---\n{}", hello(), cluster_tests::store::app("caller", "links: {http: {api: {to: hello/web}}}"))).expect(0);
    assert_eq!(raw::get(&node.http, "caller.localhost", "/?url=http://api.internal/").await.unwrap().status, 200);
    let mut spans = Vec::new();
    while spans.len() < 5 {
        spans.push(tokio::time::timeout(cluster_tests::DEADLINE, received.recv()).await.expect("spans in time").expect("a collector"));
    }
    let child_of = |parent: &Value| spans.iter().find(|span| span["parentSpanId"] == parent["spanId"]);
    let chain = std::iter::successors(child_of(&Value::Null), |span| child_of(span));
    let chain: Vec<_> = chain.map(|span| format!("{} {} {}", span["service"], span["name"], span["kind"]).replace('"', "")).collect();
    assert_eq!(chain, ["caller GET / 2", "caller sandbox 1", "caller GET api.internal 3", "hello GET 2", "hello sandbox 1"]);
}

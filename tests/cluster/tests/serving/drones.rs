//! The drone tracker of `sample-apps/drones` with its own manifest: its API, its processor, and its page in a browser.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use cluster_tests::{
    browser::{Browser, ENTER, TAB},
    cluster::Cluster,
    eventually, guest,
    node::Node,
    on_both_backends,
    postgres::Backend,
    raw::{self, Answer},
    store,
};
use http::Request;
use http_body_util::Full;
use serde_json::{Value, json};

on_both_backends!(repeated_and_late_reports_count_once);

const HOST: &str = "drones.localhost";

async fn repeated_and_late_reports_count_once(backend: &mut Backend) {
    let node = backend.node().await;
    apply_in(&node, backend);
    // `notes` forwards to its link, so it publishes past the API's checks and without an idempotency key.
    node.apply(&store::app("notes", "links: {queue: {notes: {to: telemetry, topics: [positions, dead]}}}")).expect(0);
    let publish = async |body: String| {
        assert_eq!(store::request(&node.http, "POST", "/positions", &[], &body).await.expect("an answer").status, 202);
    };
    let drained = || {
        eventually("the queue to be without lag", || async {
            (body(&store::request(&node.http, "GET", "/positions", &[], "").await.ok()?)["lag"] == 0).then_some(())
        })
    };
    for seq in [5, 5, 1, 3, 1] {
        publish(report("one", seq).to_string()).await;
    }
    drained().await;
    let record = until_received(&node, "one", 3).await;
    let gaps: Vec<_> = record["gaps"].as_array().expect("gaps").iter().map(|gap| [&gap["first"], &gap["last"]]).collect();
    assert_eq!(json!([record["report"]["seq"], gaps]), json!([5, [[2, 2], [4, 4]]]));
    until_statistic(&node, "lost", 2).await;

    for seq in (1..=40).rev().chain(1..=40) {
        publish(report("one", seq).to_string()).await;
    }
    drained().await;
    let record = until_received(&node, "one", 40).await;
    assert_eq!(json!([record["report"]["seq"], record["gaps"]]), json!([40, []]));
    until_statistic(&node, "lost", 0).await;
    let track = body(&raw::get(&node.http, HOST, "/v1/drones/one/track").await.expect("a track"));
    assert_eq!(track["items"].as_array().expect("points").iter().map(|point| &point["seq"]).collect::<Vec<_>>(), [1, 11, 21, 31]);

    publish("not a report".to_owned()).await;
    until_statistic(&node, "dead", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_key_or_a_flight_may_report() {
    let node = start().await;
    let key = drone_key();
    for bearer in ["", "wrong", &key[1..], "../flights"] {
        assert_eq!(post(&node, "/v1/positions", bearer, &report("one", 1)).await.status, 401, "{bearer}");
    }
    for (field, value) in
        [("id", json!("../x")), ("seq", json!(0)), ("lat", json!(91)), ("name", json!("x".repeat(49))), ("battery", json!(101))]
    {
        let mut wrong = report("one", 1);
        wrong[field] = value;
        let answer = post(&node, "/v1/positions", &key, &wrong).await;
        assert!(answer.status == 400 && answer.body.contains(field), "{answer:?}");
    }
    for is_duplicate in [false, true] {
        let answer = post(&node, "/v1/positions", &key, &report("one", 1)).await;
        assert_eq!((answer.status, &body(&answer)["duplicate"]), (202, &json!(is_duplicate)));
    }

    let flight = body(&post(&node, "/v1/flights", "", &Value::Null).await);
    let token = flight["token"].as_str().expect("a token");
    let own = flight["ids"][19].as_str().expect("twenty ids");
    assert_eq!(post(&node, "/v1/positions", token, &report("one", 2)).await.status, 403);
    assert_eq!(post(&node, "/v1/positions", token, &report(own, 1)).await.status, 202);
    until_received(&node, own, 1).await;
    eventually("the limit of flights", || async { (post(&node, "/v1/flights", "", &Value::Null).await.status == 429).then_some(()) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_nightly_report_sums_up_the_fleet() {
    let node = start().await;
    let mut weak = report("weak", 4);
    weak["battery"] = json!(5);
    for report in [report("one", 1), report("one", 2), weak] {
        assert_eq!(post(&node, "/v1/positions", &drone_key(), &report).await.status, 202);
    }
    until_received(&node, "one", 2).await;
    until_received(&node, "weak", 1).await;
    node.shoal(&["apply", "--prebuilt", "-f", directory().join("report.yaml").to_str().expect("the path is text")]).expect(0);
    let run = node.shoal(&["job", "run", "drones-report"]).expect(0);
    assert!(run.out.contains("drones: 2, reports received: 3, missing: 3"), "{}", run.out);
    let reports = body(&raw::get(&node.http, HOST, "/v1/reports").await.expect("the reports"));
    let first = &reports["items"][0];
    assert_eq!(json!([first["run"], first["drones"], first["missing"], first["toCharge"]]), json!([1, 2, 3, ["weak"]]));
}

#[tokio::test(flavor = "multi_thread")]
async fn accepted_reports_survive_the_loss_of_the_leader() {
    let mut cluster = Cluster::start(3, 0).await;
    apply(&cluster.nodes[0]);
    let leader = eventually("three voters of the storage group", || async {
        let store: Value = serde_json::from_str(&cluster.nodes[0].shoal(&["get", "store", "fleet", "-o", "json"]).out).ok()?;
        let storage = Some(&store["status"]["storage"]).filter(|storage| storage["voters"].as_array().is_some_and(|all| all.len() == 3))?;
        cluster.nodes.iter().position(|node| node.ready()["node"] == storage["leader"])
    })
    .await;
    let key = drone_key();
    for seq in 1..=60 {
        if seq == 30 {
            cluster.nodes.remove(leader).cut_power();
        }
        let node = &cluster.nodes[seq as usize % cluster.nodes.len()];
        let report = report("one", seq);
        eventually("a report to be accepted", || async { (post(node, "/v1/positions", &key, &report).await.status == 202).then_some(()) })
            .await;
    }
    assert_eq!(until_received(&cluster.nodes[0], "one", 60).await["gaps"], json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_works_by_keyboard_and_on_a_phone() {
    let Some(browser) = Browser::start().await else { return };
    let node = start().await;
    let url = format!("http://{}/", node.http.replace("127.0.0.1", HOST));
    let text = |id: &str| format!("document.getElementById('{id}').textContent");
    browser.open(&url).await;
    browser.wait_for(&format!("{} == 'Live' && {} == '0'", text("connection"), text("drones"))).await;

    let markup = "<img src=x onerror=alert(1)><b>bold</b>";
    let mut odd = report("a-first", 1);
    odd["name"] = json!(markup);
    odd["battery"] = json!(5);
    assert_eq!(post(&node, "/v1/positions", &drone_key(), &odd).await.status, 202);
    assert_eq!(browser.wait_for("document.querySelector('#alerts bdi')?.textContent").await, markup);
    browser.wait_for(&format!("{} == '1'", text("drones"))).await;
    browser.press(&[TAB, TAB, TAB, ENTER].concat()).await;
    assert_eq!(browser.wait_for(&text("followed")).await, markup);
    assert_eq!(browser.run("return document.querySelectorAll('main img, #alerts b, #followed *').length").await, 0);
    browser.wait_for("fetch('/me').then((response) => response.json()).then((me) => me.follow == 'a-first' || null)").await;

    browser.open(&url).await;
    browser.wait_for(&format!("({} + {}).match(/a-first|bold/)", text("followed"), text("details"))).await;
    browser.press(&[TAB, ENTER].concat()).await;
    browser.wait_for(&format!("{} >= 20 && {} > 0 && parseInt({}) > 100", text("drones"), text("rate"), text("published"))).await;
    browser.wait_for("[...document.querySelectorAll('#components data')].every((count) => count.textContent > 0)").await;
    assert_eq!(browser.run(&format!("return {}", text("lost"))).await, "0");
    for (name, width, height, is_dark) in [("desktop", 1280, 800, false), ("dark", 1280, 800, true), ("phone", 360, 740, false)] {
        browser.resize(width, height).await;
        browser.set_dark(is_dark).await;
        let is_drawn = "(canvas) => canvas.width == canvas.clientWidth && canvas.toDataURL() != canvas.cloneNode().toDataURL()";
        browser.wait_for(&format!("[...document.querySelectorAll('canvas')].every({is_drawn})")).await;
        assert_eq!(browser.run("return document.documentElement.scrollWidth <= innerWidth").await, true, "{name} scrolls sideways");
        browser.screenshot(&format!("drones-{name}")).await;
    }
    browser.press(&[TAB, ENTER].concat()).await;
    browser.wait_for(&format!("{}.includes('landed') && document.activeElement.id == 'fly'", text("flight"))).await;

    let origins = "return [...new Set(performance.getEntriesByType('resource').map((entry) => new URL(entry.name).origin + '/'))]";
    assert_eq!(browser.run(origins).await, json!([url]));
    assert_eq!(browser.console_errors().await, [""; 0]);
}

fn directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../sample-apps/drones")
}

fn drone_key() -> String {
    std::fs::read_to_string(directory().join("drone-key.txt")).expect("the sample key")
}

async fn start() -> Node {
    let node = Node::start().await;
    apply(&node);
    node
}

/// Lets the nodes share the code of the manifest's guests. Panics with the command that builds them.
fn require_guests() {
    for name in ["drones_web", "drones_cache", "drones_api", "drones_processor"] {
        guest(name);
    }
}

fn apply(node: &Node) {
    require_guests();
    node.shoal(&["apply", "-f", directory().join("app.yaml").to_str().expect("the path is text")]).expect(0);
}

/// The manifest of the sample, with one more line for its Store and its Queue if they are in a database.
fn apply_in(node: &Node, backend: &Backend) {
    let Some(postgres) = &backend.0 else { return apply(node) };
    require_guests();
    let manifest = std::fs::read_to_string(directory().join("app.yaml")).expect("the manifest of the sample");
    let manifest = manifest
        .replace(" ../target/", &format!(" {}/../target/", directory().display()))
        .replace("dir: ../..", &format!("dir: {}/../..", directory().display()))
        .replace("{fromFile: ./drone-key.txt}", &json!(drone_key()).to_string());
    let line = postgres.provider();
    node.apply(
        &manifest.replace("\n  buckets:", &format!("\n  {line}\n  buckets:")).replace("\n  topics:", &format!("\n  {line}\n  topics:")),
    )
    .expect(0);
    assert!(
        ["store/fleet", "queue/telemetry"].iter().all(|object| node.shoal(&["describe", object]).expect(0).out.contains(&postgres.url()))
    );
}

fn report(id: &str, seq: u64) -> Value {
    json!({"id": id, "seq": seq, "time": 1_000 * seq, "uptime": 60 * seq, "lat": 48.0 + seq as f64 / 100.0, "lon": 11.0, "battery": 80})
}

fn body(answer: &Answer) -> Value {
    serde_json::from_str(&answer.body).unwrap_or_default()
}

async fn post(node: &Node, path: &str, bearer: &str, body: &Value) -> Answer {
    let request = Request::post(path).header("host", HOST).header("authorization", format!("Bearer {bearer}"));
    raw::send(&node.http, request.body(Full::new(Bytes::from(body.to_string()))).expect("a request")).await.expect("an answer")
}

/// Waits until the record of `id` has exactly `reports`, and returns it.
async fn until_received(node: &Node, id: &str, reports: u64) -> Value {
    eventually(&format!("{reports} reports of {id} in the store"), || async {
        let mut page = body(&raw::get(&node.http, HOST, &format!("/v1/drones?prefix={id}")).await.ok()?);
        page.pointer_mut("/items/0").map(Value::take).filter(|record| record["received"] == reports)
    })
    .await
}

/// Waits until a frame of the page's event stream has `value` for the statistic `name`.
async fn until_statistic(node: &Node, name: &str, value: u64) {
    let request = format!("GET /events HTTP/1.1\r\nHost: {HOST}\r\n\r\n");
    eventually(&format!("`{name}` to be {value} in the event stream"), || async {
        let stream = raw::exchange(&node.http, request.as_bytes(), 1_500).await.ok()?;
        let mut frames = stream.lines().filter_map(|line| serde_json::from_str::<Value>(line.strip_prefix("data: ")?).ok());
        frames.any(|frame| frame["statistics"][name] == value).then_some(())
    })
    .await;
}

//! Guests that attack their host, one attack per request. Each attack ends with its own error while the node serves `hello`, and leaks no sandbox,
//! thread, file or memory. A program of its own, because it uses the whole machine and measures it.

use std::{fs, time::Duration};

use cluster_tests::{DEADLINE, eventually, guest, load::Load, node::Node, raw};

/// Number of rounds. `cargo xtask bench hostile --rounds N` runs more.
const ROUNDS: usize = 3;

/// Maximum growth of the worker's memory after the first round.
const GROWTH_BYTES_MAX: u64 = 48 << 20;

/// Tolerance for files and threads in other use: a client's connection, a runtime thread.
const SPARE: usize = 8;

/// The response that a client must get.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Expected {
    /// A complete response with this status.
    Whole(u16),
    /// A plain 500 before the head was sent, else an incomplete response; thread scheduling decides which.
    Cut,
    /// The same, or a complete 200: the response may be finished before the guest fails.
    CutOrWhole,
    /// 200 with an endless body; the client disconnects.
    Endless,
    /// Any response, because the neighbors in the sandbox attack it too.
    Any,
}

/// One attack: the app that runs it, the expected response, and the error code in the access log (empty for none).
struct Case {
    app: &'static str,
    how: &'static str,
    expected: Expected,
    code: &'static str,
}

const fn case(app: &'static str, how: &'static str, expected: Expected, code: &'static str) -> Case {
    Case { app, how, expected, code }
}

/// An attack on a shared sandbox, the default of WASI 0.3.
const fn shared(how: &'static str) -> Case {
    case("shared3", how, Expected::Any, "")
}

/// The attacks of sample-apps/hostile and sample-apps/hostile-p3.
const CASES: &[Case] = &[
    case("hostile", "loop", Expected::Whole(500), "E0310"),
    case("hostile", "memory", Expected::Whole(500), "E0305"),
    case("hostile", "grow", Expected::Whole(200), ""),
    case("hostile", "recursion", Expected::Whole(500), "E0304"),
    case("hostile", "exit", Expected::Whole(500), "E0304"),
    case("hostile", "silent", Expected::Whole(500), "E0307"),
    case("brief", "sleep", Expected::Whole(504), "E0306"),
    case("hostile", "trap", Expected::Whole(500), "E0304"),
    case("hostile", "twice", Expected::CutOrWhole, "E0304"),
    case("hostile", "status", Expected::Whole(500), "E0307"),
    // Bytes beyond the announced length are dropped with an error, so that the response is incomplete. An invalid length is not sent.
    case("hostile", "length", Expected::Cut, "E0307"),
    case("hostile", "length-text", Expected::Whole(200), ""),
    case("hostile", "length-without-body", Expected::Whole(500), "E0307"),
    case("hostile", "fields", Expected::Whole(500), "E0312"),
    case("hostile", "handles", Expected::Whole(500), "E0312"),
    case("hostile", "litter", Expected::Whole(200), ""),
    case("flood", "hoard-fields", Expected::Whole(500), "E0305"),
    case("hostile", "hoard-bodies", Expected::Whole(500), "E0305"),
    case("hostile", "pollables", Expected::Whole(500), "E0312"),
    case("hostile", "poll-many", Expected::Whole(500), "E0312"),
    case("hostile", "random", Expected::Whole(500), "E0312"),
    case("flood", "log-line", Expected::Whole(200), ""),
    case("flood", "log-flood", Expected::Whole(200), ""),
    case("hostile", "trap-after-head", Expected::Cut, "E0304"),
    case("hostile", "trap-in-body", Expected::Cut, "E0304"),
    case("hostile", "trap-before-trailers", Expected::Cut, "E0304"),
    case("hostile", "unfinished", Expected::Cut, "E0307"),
    case("hostile", "trailers", Expected::Cut, "E0312"),
    case("hostile", "trap-after-body", Expected::CutOrWhole, "E0304"),
    case("hostile", "loop-in-body", Expected::Cut, "E0310"),
    case("brief", "sleep-in-body", Expected::Cut, "E0511"),
    case("hostile", "loop-after-body", Expected::Whole(200), ""),
    case("hostile", "endless-body", Expected::Endless, ""),
    case("hostile3", "loop", Expected::Whole(500), "E0310"),
    case("hostile3", "trap", Expected::Whole(500), "E0304"),
    case("hostile3", "exit", Expected::Whole(500), "E0304"),
    case("hostile3", "error", Expected::Whole(500), "E0307"),
    case("brief3", "sleep", Expected::Whole(504), "E0306"),
    case("hostile3", "memory", Expected::Whole(500), "E0305"),
    // WASI 0.3 may return fewer random bytes than requested.
    case("flood3", "random", Expected::Whole(200), ""),
    case("hostile3", "handles", Expected::Whole(500), "E0312"),
    case("flood3", "hoard-fields", Expected::Whole(500), "E0305"),
    case("hostile3", "long-error", Expected::Whole(200), ""),
    case("hostile3", "streams", Expected::Whole(500), "E0312"),
    case("hostile3", "tasks", Expected::Whole(500), "E0305"),
    case("hostile3", "trap-in-body", Expected::Cut, "E0304"),
    case("hostile3", "loop-in-body", Expected::Cut, "E0310"),
    case("brief3", "sleep-in-body", Expected::Cut, "E0511"),
    case("hostile3", "endless-body", Expected::Endless, ""),
    case("hostile3", "trap-after-body", Expected::CutOrWhole, "E0304"),
    shared(""),
    shared("loop"),
    shared("trap"),
    shared("exit"),
    shared("error"),
    shared("sleep"),
    shared("memory"),
    shared("random"),
    shared("handles"),
    shared("hoard-fields"),
    shared("long-error"),
    shared("streams"),
    shared("tasks"),
    shared("trap-in-body"),
    shared("loop-in-body"),
    shared("sleep-in-body"),
    shared("endless-body"),
    shared("trap-after-body"),
];

/// The apps of [`CASES`], and `hello`. Only the `brief` apps may time out: on a busy machine guests compute slowly.
fn manifest() -> String {
    let app = |name: &str, guest_name: &str, limits: &str, more: &str| {
        format!(
            "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: {name}}}\nspec:\n  components:\n    web:\n      source: {}\n      \
             routes: [{{host: {name}.localhost{more}}}]\n      resources: {{memory: 16Mi{limits}}}\n",
            guest(guest_name).display()
        )
    };
    let fresh = |text: String| format!("{text}      reuse: {{mode: fresh}}\n");
    let (patient, brief, idle) = (", cpuTime: 400ms, timeout: 50s", ", timeout: 2s", ", idleTimeout: 2s");
    // The host works for these guests, which takes long in a debug build.
    let flood = ", cpuTime: 10s, timeout: 50s";
    [
        app("hello", "hello", "", ""),
        app("hostile", "hostile", patient, ""),
        app("flood", "hostile", flood, ""),
        app("brief", "hostile", brief, idle),
        fresh(app("hostile3", "hostile_p3", patient, "")),
        fresh(app("flood3", "hostile_p3", flood, "")),
        fresh(app("brief3", "hostile_p3", brief, idle)),
        app("shared3", "hostile_p3", brief, idle),
    ]
    .join("---\n")
}

#[tokio::test(flavor = "multi_thread")]
async fn stops_hostile_guests_with_an_error_and_without_leaks() {
    // Shared sandboxes stay alive for a while; unloading the code ends them.
    let node = Node::start_in(tempfile::tempdir().expect("a directory"), &["--unload-after", "1s"]).await;
    node.apply(&manifest()).expect(0);
    let worker = node.child("worker").expect("a worker runs").as_raw_nonzero().get();
    // Without pauses this load would starve the computing guests.
    let load = Load::paced(&node.http, "hello.localhost", 1, Duration::from_millis(5));
    load.answered(20).await;
    run_round(&node, CASES).await;
    let before = idle_resources(&node, worker).await;
    for _ in 1..ROUNDS {
        run_round(&node, CASES).await;
    }
    let counts = load.finish().await;
    assert_eq!(counts.failed(), 0, "{counts:?}");
    assert_eq!(node.child("worker").expect("a worker runs").as_raw_nonzero().get(), worker, "the worker was restarted");
    // Connections, files and memory are released a moment after their sandbox.
    eventually(&format!("resource usage of at most {before:?}"), || async {
        let after = idle_resources(&node, worker).await;
        let small = after.bytes <= before.bytes + GROWTH_BYTES_MAX;
        (after.files <= before.files + SPARE && after.threads <= before.threads + SPARE && small).then_some(())
    })
    .await;
}

/// A component that fails at instantiation exceeds its start budget: `apply` reports the error, and it never gets a request.
#[tokio::test(flavor = "multi_thread")]
async fn component_that_fails_at_instantiation_never_becomes_ready() {
    let node = Node::start().await;
    for (name, start, code) in [("looper", "(loop $again (br $again))", "E0310"), ("trapper", "unreachable", "E0304")] {
        let component = wat::parse_str(format!(
            r#"(component
                (import "wasi:http/types@0.2.0" (instance $types
                    (export "incoming-request" (type (sub resource)))
                    (export "response-outparam" (type (sub resource)))))
                (alias export $types "incoming-request" (type $request))
                (alias export $types "response-outparam" (type $outparam))
                (core module $module (func $start {start}) (start $start) (func (export "handle") (param i32 i32)))
                (core instance $instance (instantiate $module))
                (func $handle (param "request" (own $request)) (param "response-out" (own $outparam))
                    (canon lift (core func $instance "handle")))
                (instance $handler (export "handle" (func $handle)))
                (export "wasi:http/incoming-handler@0.2.0" (instance $handler)))"#
        ))
        .expect("valid WAT");
        let path = node.data().with_file_name(format!("{name}.wasm"));
        fs::write(&path, component).expect("a component is written");
        let manifest = format!(
            "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: {name}}}\nspec:\n  components:\n    web:\n      source: {}\n      \
             routes: [{{host: {name}.localhost}}]\n      resources: {{cpuTime: 300ms, memory: 16Mi}}\n",
            path.display()
        );
        let output = node.apply(&manifest).expect(8);
        assert!(output.err.contains(code) || output.out.contains(code), "{name}: no {code} in\n{}\n{}", output.out, output.err);
        let answer = raw::get(&node.http, &format!("{name}.localhost"), "/").await.expect("an answer");
        assert_eq!(answer.status, 503, "{name}: {answer:?}");
    }
}

/// Runs all cases at once and checks the responses and the access log.
async fn run_round(node: &Node, cases: &'static [Case]) {
    let mut attacks = tokio::task::JoinSet::new();
    for case in cases {
        let address = node.http.clone();
        attacks.spawn(async move { (case, run_attack(&address, case).await) });
    }
    let mut wrong = Vec::new();
    while let Some(done) = attacks.join_next().await {
        let (case, (answer, request)) = done.expect("a client never panics");
        let code = if answer == Answer::Whole(200) || answer == Answer::Endless { "" } else { case.code };
        let as_expected = match case.expected {
            Expected::Whole(status) => answer == Answer::Whole(status),
            Expected::Cut => matches!(answer, Answer::Whole(500) | Answer::Broken),
            Expected::CutOrWhole => matches!(answer, Answer::Whole(500 | 200) | Answer::Broken),
            Expected::Endless => answer == Answer::Endless,
            Expected::Any => answer != Answer::Nothing,
        };
        if !as_expected {
            wrong.push(format!("{} {}: {answer:?} instead of {:?}", case.app, case.how, case.expected));
            continue;
        }
        if case.expected == Expected::Any {
            continue;
        }
        let logged_code = logged_code(node, case.app, &request).await;
        if logged_code != code {
            wrong.push(format!("{} {}: `{logged_code}` in the log instead of `{code}`", case.app, case.how));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// The response that a client got.
#[derive(Debug, PartialEq, Eq)]
enum Answer {
    Whole(u16),
    Broken,
    Endless,
    /// No head.
    Nothing,
}

/// Runs one attack; returns the response and the request id.
async fn run_attack(address: &str, case: &Case) -> (Answer, String) {
    let request = format!("GET /{} HTTP/1.1\r\nHost: {}.localhost\r\nConnection: close\r\n\r\n", case.how, case.app);
    let response = tokio::time::timeout(DEADLINE, raw::exchange(address, request.as_bytes(), 4 << 20)).await;
    let response = response.expect("the node answers or closes").expect("the node accepts");
    let Some((head, body)) = response.split_once("\r\n\r\n") else { return (Answer::Nothing, String::new()) };
    let status = head.get(9..12).and_then(|status| status.parse().ok()).unwrap_or(0);
    let header = |name: &str| {
        let mut lines = head.lines().filter_map(|line| line.split_once(": "));
        lines.find_map(|(found, value)| found.eq_ignore_ascii_case(name).then_some(value))
    };
    let whole = match header("content-length").and_then(|length| length.parse::<usize>().ok()) {
        Some(length) => body.len() == length,
        None => body.ends_with("0\r\n\r\n"),
    };
    let answer = match (whole, body.len() > 1 << 20) {
        (true, _) => Answer::Whole(status),
        (false, true) => Answer::Endless,
        (false, false) => Answer::Broken,
    };
    (answer, header("x-request-id").unwrap_or_default().to_owned())
}

/// The error code of a request in the access log of `app`. A search of all apps would read the large logs of the other apps each time.
async fn logged_code(node: &Node, app: &str, request: &str) -> String {
    eventually(&format!("request {request} in the access log"), || async {
        let log = node.shoal(&["logs", app, "--access", "--request", request, "-o", "json"]).expect(0).out;
        let entries = log.lines().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
        let access = entries.into_iter().find(|entry| entry["status"].is_u64())?;
        Some(access["code"].as_str().unwrap_or_default().to_owned())
    })
    .await
}

/// Resources of a worker.
#[derive(Debug)]
struct Resources {
    files: usize,
    threads: usize,
    bytes: u64,
}

/// Resources of the worker without live sandboxes.
async fn idle_resources(node: &Node, worker: i32) -> Resources {
    eventually("the end of every sandbox", || async {
        let text = raw::get(&node.metrics, "localhost", "/metrics").await.ok()?.body;
        let live = text.lines().find(|line| line.starts_with("shoal_worker_sandboxes{") || line.starts_with("shoal_worker_sandboxes "))?;
        live.ends_with(" 0").then_some(())
    })
    .await;
    let count = |what: &str| fs::read_dir(format!("/proc/{worker}/{what}")).map_or(0, Iterator::count);
    let status = fs::read_to_string(format!("/proc/{worker}/status")).unwrap_or_default();
    let anonymous = status.lines().find_map(|line| line.strip_prefix("RssAnon:")?.trim().strip_suffix(" kB")?.parse::<u64>().ok());
    Resources { files: count("fd"), threads: count("task"), bytes: anonymous.unwrap_or(0) << 10 }
}

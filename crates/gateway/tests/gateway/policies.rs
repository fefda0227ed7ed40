//! Route policies: `auth`, `rateLimit`, `cors`, `responseHeaders`, `redirect`, `compress` and `hashBy`, and the challenges of an issuer.

use std::{collections::BTreeSet, io::Write as _, sync::Arc};

use bytes::Bytes;
use gateway::{Credentials, Endpoint, Instances, Policy, RouteRule, RoutingTable, TableBuilder};
use http::Method;
use model::{
    id::{Digest, Index, RevisionNumber},
    release::ReleaseRule,
    rollout::{RolloutSpec, Split},
};
use serde_json::{Value, json};
use tokio::sync::mpsc;

use crate::support::{Bench, BenchOptions, DEADLINE, Reply, Stub, get, one_endpoint, rule, table, wait_until};

pub fn policy(spec: Value, credentials: Credentials) -> Option<Arc<Policy>> {
    Policy::new(&serde_json::from_value(spec).expect("a policy"), "route", credentials)
}

/// With the key `NAME-key` for each of `names`.
pub fn with_keys(mut spec: Value, names: &[&str]) -> Option<Arc<Policy>> {
    spec["auth"] = json!({"apiKeys": {"secret": names.join("-")}});
    let key = |name: &&str| (Digest::of(format!("{name}-key").as_bytes()).0, (*name).to_owned());
    policy(spec, Credentials::ApiKeys(names.iter().map(key).collect()))
}

pub fn start(policy: Option<Arc<Policy>>) -> Bench {
    Bench::with(BenchOptions { table: table(&one_endpoint(100), |rule| rule.policy = policy), ..BenchOptions::default() })
}

/// `head` is the request line without its version, and further header lines.
pub fn request(head: &str) -> String {
    let (line, headers) = head.split_once('\n').unwrap_or((head, "Accept: */*"));
    format!("{line} HTTP/1.1\r\nHost: hello.localhost\r\n{}\r\n\r\n", headers.replace('\n', "\r\n"))
}

pub async fn send(bench: &Bench, head: &str) -> Reply {
    bench.ask(&request(head)).await
}

/// The caller that the component sees, or status and code.
pub async fn caller(bench: &Bench, headers: &str) -> String {
    let reply = send(bench, &format!("GET /see\n{headers}")).await;
    reply.body.lines().find_map(|line| line.strip_prefix("x-shoal-caller: ")).map_or_else(|| reply.status_and_code(), str::to_owned)
}

#[tokio::test]
async fn api_keys_name_the_caller_and_nobody_else_does() {
    let bench = start(with_keys(json!({}), &["ada", "bob"]));
    for (headers, expected) in [
        ("X-Api-Key: ada-key", "ada"),
        ("Authorization: bEARER  bob-key", "bob"),
        ("X-Api-Key: ada-key\nX-Shoal-Caller: bob", "ada"),
        ("X-Api-Key: ada-key\nConnection: x-shoal-caller", "ada"),
        ("Sec-WebSocket-Protocol: chat, bearer.YWRhLWtleQ", "ada"),
        ("X-Shoal-Caller: ada", "401 E0517"),
        ("X-Api-Key: ada", "401 E0517"),
        ("Authorization: Basic ada-key", "401 E0517"),
        ("Authorization: Bearer", "401 E0517"),
    ] {
        assert_eq!(caller(&bench, headers).await, expected, "{headers}");
    }
    assert_eq!(bench.get("/").await.header("www-authenticate"), Some("Bearer"));
    assert_eq!((bench.calls(), bench.metric("gateway_refused_total{reason=\"E0517\"}")), (5, Some(5.0)));
    let waiting = start(policy(json!({"auth": {"apiKeys": {"secret": "keys"}}}), Credentials::Missing));
    assert_eq!(caller(&waiting, "X-Api-Key: ada-key").await, "503 E0519");
    assert_eq!(waiting.handle.why(&Method::GET, "hello.localhost").code.as_deref(), Some("E0519"));
}

#[tokio::test]
async fn a_queued_request_passes_the_auth_of_the_table_that_serves_it() {
    let check = async |before: Option<Arc<Policy>>, after: Option<Arc<Policy>>, header: &str, expected: &str| {
        let bench = Bench::with(BenchOptions { table: table(&[], |rule| rule.policy = before), ..BenchOptions::default() });
        let change = async {
            wait_until("the request to wait", || bench.handle.load_stats().iter().any(|load| load.waiting > 0)).await;
            bench.handle.publish(table(&one_endpoint(1), |rule| rule.policy = after));
        };
        assert_eq!(tokio::join!(caller(&bench, header), change).0, expected);
    };
    let keys = |names| with_keys(json!({}), names);
    check(None, keys(&["ada"]), "Accept: */*", "401 E0517").await;
    check(None, keys(&["ada"]), "X-Api-Key: ada-key", "ada").await;
    check(keys(&["ada"]), keys(&["bob"]), "X-Api-Key: ada-key", "401 E0517").await;
    check(keys(&["ada"]), None, "X-Api-Key: ada-key", "200").await;
}

/// A release from r1 to r2, each with its policy and the path to which its route rewrites `/`.
pub fn release(split: Split, revisions: [(Option<Arc<Policy>>, &str); 2]) -> Bench {
    let rules =
        revisions.map(|(policy, behavior)| RouteRule { policy, exact: true, rewrite: Some(behavior.to_owned()), ..rule("hello/web", 0) });
    Bench::with(BenchOptions { table: release_table(split, rules), ..BenchOptions::default() })
}

pub fn release_table(split: Split, rules: [RouteRule; 2]) -> Arc<RoutingTable> {
    table_with_release(ReleaseRule { preview: Some("token".to_owned()), ..release_rule(split) }, rules)
}

/// From r1 to r2, with the defaults of a manifest.
pub fn release_rule(split: Split) -> ReleaseRule {
    ReleaseRule {
        id: Index(1),
        new: RevisionNumber(2),
        old: RevisionNumber(1),
        split,
        gate: RolloutSpec::usual().gate,
        falls_back: true,
        serves_alone: false,
        preview: None,
        same_triggers: Vec::new(),
        same_volumes: Vec::new(),
    }
}

pub fn table_with_release(release: ReleaseRule, rules: [RouteRule; 2]) -> Arc<RoutingTable> {
    let (old, new, mut builder) = (release.old, release.new, TableBuilder::new());
    builder.release(&"hello".parse().expect("an app"), release);
    for (revision, rule) in [old, new].into_iter().zip(rules) {
        let rule = RouteRule { revision, ..rule };
        let (component, endpoints) = (rule.component.clone(), one_endpoint(100));
        builder.instances(Instances { component, revision: rule.revision, queue_length: 2, queue_wait: DEADLINE, endpoints });
        builder.route(rule).expect("a valid route");
    }
    builder.build()
}

#[tokio::test]
async fn a_hidden_revision_that_adds_auth_answers_the_preflights() {
    let guarded = with_keys(json!({"cors": {"origins": ["*"], "credentials": false, "maxAge": 0}}), &["ada"]);
    let bench = release(Split::Weight(0), [(None, "/who"), (guarded, "/who")]);
    assert_eq!(send(&bench, "OPTIONS /\nOrigin: https://a.test\nAccess-Control-Request-Method: GET").await.status, 204);
}

#[tokio::test]
async fn auth_of_either_revision_holds_for_both() {
    let keys = |names| with_keys(json!({}), names);
    for split in [Split::Trial, Split::Weight(0), Split::Weight(50), Split::Watch] {
        for [old, new] in [[keys(&["ada"]), None], [None, keys(&["ada"])]] {
            let bench = release(split, [(old, "/who"), (new, "/who")]);
            for head in ["GET /", "POST /", "GET /?shoal-preview=token"].repeat(8) {
                assert_eq!(send(&bench, head).await.status, 401, "{split:?} {head}");
            }
            assert_eq!((send(&bench, "GET /\nX-Api-Key: ada-key").await.status, bench.calls()), (200, 1));
            assert!(bench.handle.why(&Method::GET, "hello.localhost").steps.iter().any(|step| step.step == "auth"), "{split:?}");
        }
    }
    // The standby would answer a GET that the new revision fails, but wants other keys.
    let bench = release(Split::Watch, [(keys(&["ada"]), "/who"), (keys(&["bob"]), "/trap")]);
    assert_eq!((send(&bench, "GET /\nX-Api-Key: bob-key").await.status, bench.calls()), (500, 1));
    let bench = release(Split::Watch, [(None, "/who"), (keys(&["bob"]), "/trap")]);
    assert_eq!(send(&bench, "GET /\nX-Api-Key: bob-key").await.body, "hello/web.1 r1");
}

#[tokio::test]
async fn rate_limit_counts_each_client_and_obeys_the_other_gateways() {
    let limit = |by: &str| json!({"rateLimit": {"requests": 2, "every": 7_200_000, "by": by}});
    let statuses = async |bench: &Bench, headers: &[&str]| {
        let mut found = Vec::new();
        for header in headers {
            found.push(send(bench, &format!("GET /\n{header}")).await.status);
        }
        found
    };
    let (ada, bob, wrong) = ("X-Api-Key: ada-key", "X-Api-Key: bob-key", "X-Api-Key: guess");
    let by_caller = start(with_keys(limit("caller"), &["ada", "bob"]));
    assert_eq!(statuses(&by_caller, &[wrong, wrong, wrong, ada, ada, ada, bob]).await, [401, 401, 401, 200, 200, 429, 200]);
    let refused = send(&by_caller, &format!("GET /\n{ada}")).await;
    let wait: u64 = refused.header("retry-after").and_then(|seconds| seconds.parse().ok()).expect("seconds");
    assert!(refused.status_and_code() == "429 E0518" && (1_800..=3_600).contains(&wait), "{refused:?}");
    let spent = by_caller.handle.take_rate_spending(10);
    assert_eq!(spent.iter().map(|(_, nanos)| nanos / 3_600_000_000_000).collect::<BTreeSet<_>>(), [1, 2].into());
    by_caller.handle.set_rate_levels(spent.iter().map(|(key, _)| (*key, 7_200_000_000_000)));
    assert_eq!(statuses(&by_caller, &[bob]).await, [429]);
    // Guessing keys is limited too, and a forged address does not help.
    let by_address = start(with_keys(limit("ip"), &["ada"]));
    assert_eq!(statuses(&by_address, &[wrong, wrong, "X-Forwarded-For: 192.0.2.1", ada]).await, [401, 401, 429, 429]);
    by_address.handle.set_trusted_proxies(vec!["127.0.0.0/8".parse().expect("a network")]);
    assert_eq!(statuses(&by_address, &["X-Forwarded-For: 192.0.2.1", ada]).await, [401, 429]);
}

#[tokio::test]
async fn cors_and_response_headers_are_on_every_response() {
    let cors = json!({"origins": ["https://shop.example"], "credentials": true, "maxAge": 600_000});
    let policy =
        with_keys(json!({"cors": cors, "responseHeaders": {"x-frame-options": "DENY", "x-author": "Zoë", "server": ""}}), &["ada"]);
    let change = |rule: &mut RouteRule| (rule.policy, rule.methods) = (policy, vec!["GET".to_owned(), "PUT".to_owned()]);
    let bench = Bench::with(BenchOptions { table: table(&one_endpoint(1), change), ..BenchOptions::default() });
    let check = async |head: &str, status: u16, origin: Option<&str>| {
        let reply = send(&bench, head).await;
        let credentials = reply.header("access-control-allow-credentials").is_some();
        assert_eq!((reply.status, reply.header("access-control-allow-origin"), credentials), (status, origin, origin.is_some()), "{head}");
        assert_eq!((reply.header("x-frame-options"), reply.header("server")), (Some("DENY"), None), "{head}");
        assert_eq!(reply.header("x-author"), Some("Zoë"), "{head}");
        assert!(reply.headers.contains(&("vary".to_owned(), "origin".to_owned())), "{reply:?}");
        reply
    };
    let (shop, preflight) = (Some("https://shop.example"), "Access-Control-Request-Method: PUT\nAccess-Control-Request-Headers: x-api-key");
    let allowed = check(&format!("OPTIONS /page\nOrigin: https://shop.example\n{preflight}"), 204, shop).await;
    let headers = ["allow-methods", "allow-headers", "max-age"].map(|name| allowed.header(&format!("access-control-{name}")));
    assert_eq!(headers, [Some("PUT"), Some("x-api-key"), Some("600")]);
    check(&format!("OPTIONS /page\nOrigin: https://evil.example\n{preflight}"), 204, None).await;
    check("GET /page\nOrigin: https://shop.example", 401, shop).await;
    assert_eq!(bench.calls(), 0);
    check("GET /page\nOrigin: https://shop.example\nX-Api-Key: ada-key", 200, shop).await;
    check("GET /page\nOrigin: https://evil.example\nX-Api-Key: ada-key", 200, None).await;
    check("GET /trap\nOrigin: https://shop.example\nX-Api-Key: ada-key", 500, shop).await;
    let other_method = send(&bench, "OPTIONS /\nOrigin: https://shop.example\nAccess-Control-Request-Method: DELETE").await;
    assert_eq!(other_method.status, 405);
}

#[tokio::test]
async fn redirect_keeps_the_rest_of_the_path_and_the_query() {
    for (path, exact, target, asked, expected) in [
        ("/", false, "https://shop.example", "/a/b?c=d", "https://shop.example/a/b?c=d"),
        ("/", false, "https://shop.example", "/", "https://shop.example/"),
        ("/old", false, "https://shop.example:8443/new/", "/old/a%20b", "https://shop.example:8443/new/a%20b"),
        ("/old", false, "/new", "/old?x", "/new?x"),
        ("/old", true, "https://shop.example", "/old", "https://shop.example/"),
        ("/old", false, "/", "/old//evil.example/", "/evil.example/"),
    ] {
        let change = |rule: &mut RouteRule| {
            (rule.path, rule.exact, rule.policy) = (path.to_owned(), exact, policy(json!({"redirect": target}), Credentials::Missing));
        };
        let bench = Bench::with(BenchOptions { table: table(&[], change), ..BenchOptions::default() });
        let reply = bench.get(asked).await;
        assert_eq!((reply.status, reply.header("location")), (308, Some(expected)), "{asked}");
        assert!(bench.handle.why(&Method::GET, &format!("hello.localhost{asked}")).ok, "it needs no instance");
    }
}

#[tokio::test]
async fn a_name_with_an_underscore_passes_only_if_it_is_listed_and_evades_no_policy() {
    let bench = start(policy(json!({"allowHeaders": ["user_id", "x_tenant"], "hashBy": "header:x-tenant"}), Credentials::Missing));
    let reply = send(&bench, "GET /see\nUser_Id: 7\nX_Tenant: a\nX_Other: b").await;
    assert_eq!(reply.body.lines().filter(|line| line.contains('_')).collect::<Vec<_>>(), ["user_id: 7"]);
}

#[tokio::test]
async fn a_guard_on_a_name_with_an_underscore_covers_every_spelling() {
    let mut builder = TableBuilder::new();
    let open = rule("hello/web", 1);
    let matching = |name: &str, policy| RouteRule { headers: vec![(name.to_owned(), "admin".to_owned())], policy, ..open.clone() };
    let (component, revision) = (open.component.clone(), open.revision);
    builder.instances(Instances { component, revision, queue_length: 2, queue_wait: DEADLINE, endpoints: one_endpoint(9) });
    let guarded = matching("x_role", with_keys(json!({"allowHeaders": ["x_role"]}), &["ada"]));
    for rule in [matching("x_debug", None), guarded, open] {
        builder.route(rule).expect("a valid route");
    }
    let bench = Bench::with(BenchOptions { table: builder.build(), ..BenchOptions::default() });
    for (headers, status) in [
        ("X_Role: admin", 401),
        ("X-Role: admin", 401),
        ("X.Role: admin", 401),
        ("X_Role: guest\nX_Role: admin", 401),
        ("X_Role: admin\nX_Debug: admin", 401),
        ("X_Role: guest", 200),
        ("X-Rule: admin", 200),
    ] {
        assert_eq!(send(&bench, &format!("GET /see\n{headers}")).await.status, status, "{headers}");
    }
    let seen = send(&bench, "GET /see\nX_Role: admin\nX-Api-Key: ada-key").await.body;
    assert!(seen.contains("x_role: admin") && seen.contains("x-shoal-caller: ada"), "{seen}");
}

#[tokio::test]
async fn a_header_that_is_removed_selects_no_weaker_guard() {
    let mut builder = TableBuilder::new();
    let admins = RouteRule { policy: with_keys(json!({}), &["ada"]), ..rule("hello/web", 1) };
    let matching =
        |name: &str, value: &str, policy| RouteRule { headers: vec![(name.to_owned(), value.to_owned())], policy, ..admins.clone() };
    let (component, revision) = (admins.component.clone(), admins.revision);
    builder.instances(Instances { component, revision, queue_length: 2, queue_wait: DEADLINE, endpoints: one_endpoint(9) });
    for rule in [
        matching("x_role", "partner", with_keys(json!({"allowHeaders": ["x_role"]}), &["pat"])),
        matching("x_team", "partner", with_keys(json!({}), &["pat"])),
        matching("x-mode", "guest", None),
        admins.clone(),
    ] {
        builder.route(rule).expect("a valid route");
    }
    let bench = Bench::with(BenchOptions { table: builder.build(), ..BenchOptions::default() });
    for (headers, passes) in [
        ("X_Role: partner\nX-Api-Key: pat-key", true),
        ("X-Mode: guest", true),
        ("X-Api-Key: ada-key", true),
        ("X_Role: partner\nX-Role: admin\nX-Api-Key: pat-key", false),
        ("X.Role: partner\nX-Api-Key: pat-key", false),
        ("X_Role: partner\nConnection: x_role\nX-Api-Key: pat-key", false),
        ("X_Team: partner\nX-Api-Key: pat-key", false),
        ("X-Mode: guest\nConnection: X-Mode", false),
    ] {
        assert_eq!(send(&bench, &format!("GET /see\n{headers}")).await.status == 200, passes, "{headers}");
    }
}

#[tokio::test]
async fn a_header_that_is_removed_displaces_no_guard_of_another_spelling() {
    let mut builder = TableBuilder::new();
    let open = rule("hello/web", 1);
    let admins = RouteRule { path: "/see".to_owned(), policy: with_keys(json!({}), &["ada"]), ..open.clone() };
    let headers = vec![("x-mode".to_owned(), "partner".to_owned())];
    let partners = RouteRule { headers, policy: with_keys(json!({}), &["pat"]), ..admins.clone() };
    let (component, revision) = (open.component.clone(), open.revision);
    builder.instances(Instances { component, revision, queue_length: 2, queue_wait: DEADLINE, endpoints: one_endpoint(9) });
    for rule in [open, admins, partners] {
        builder.route(rule).expect("a valid route");
    }
    let bench = Bench::with(BenchOptions { table: builder.build(), ..BenchOptions::default() });
    let partner = "X-Mode: partner\nX-Api-Key: pat-key";
    assert_eq!(send(&bench, &format!("GET /see\n{partner}")).await.status, 200);
    assert_eq!(send(&bench, &format!("GET /See\n{partner}\nConnection: X-Mode")).await.status, 400);
}

#[tokio::test]
async fn a_declared_content_encoding_is_not_set_on_errors_and_prevents_compression() {
    let bench = start(with_keys(json!({"responseHeaders": {"content-encoding": "br"}, "compress": true}), &["ada"]));
    for (path, key, expected) in [("/page", "ada-key", Some("br")), ("/page", "wrong", None), ("/trap", "ada-key", None)] {
        let reply = send(&bench, &format!("GET {path}\nX-Api-Key: {key}\nAccept-Encoding: gzip, br")).await;
        assert_eq!(reply.header("content-encoding"), expected, "{path} {key}");
    }
}

#[tokio::test]
async fn compresses_text_for_clients_that_accept_it_and_holds_nothing_back() {
    let (frames, received) = mpsc::channel(1);
    let table = table(&one_endpoint(9), |rule| rule.policy = policy(json!({"compress": true}), Credentials::Missing));
    let bench =
        Bench::with(BenchOptions { table, stub: Stub { frames: Some(received).into(), ..Stub::default() }, ..BenchOptions::default() });
    let plain = bench.get("/page").await;
    assert_eq!(["content-encoding", "vary", "etag"].map(|name| plain.header(name)), [None, Some("accept-encoding"), Some("\"1\"")]);
    assert_eq!(send(&bench, "GET /\nAccept-Encoding: gzip").await.body, "hello\n");
    let mut client = bench.connect().await;
    client.send(request("GET /page\nAccept-Encoding: br, gzip")).await;
    let head = String::from_utf8(client.read_to(b"\r\n\r\n").await).expect("a head");
    assert!(["content-encoding: gzip", "etag: \"1+gzip\"", "vary: accept-encoding"].iter().all(|line| head.contains(line)), "{head}");
    let (mut decoder, mut bytes) = (flate2::write::GzDecoder::new(Vec::new()), 0);
    while let chunk @ [_, ..] = &*client.read_chunk().await {
        decoder.write_all(chunk).expect("gzip");
        bytes += chunk.len();
    }
    assert!(decoder.finish().expect("its end") == plain.body.as_bytes() && bytes < 5_000, "{bytes} bytes");

    let mut client = bench.connect().await;
    client.send(request("GET /stream.txt\nAccept-Encoding: gzip")).await;
    client.read_to(b"\r\n\r\n").await;
    let mut decoder = flate2::write::GzDecoder::new(Vec::new());
    for line in ["first\n", "second\n"] {
        frames.send(Bytes::from(line)).await.expect("the stub reads");
        while !decoder.get_ref().ends_with(line.as_bytes()) {
            decoder.write_all(&client.read_chunk().await).and_then(|()| decoder.flush()).expect("gzip");
        }
    }
}

#[tokio::test]
async fn hash_by_keeps_a_value_on_one_instance_while_that_is_there() {
    let instances = |ordinals: &[u32]| {
        let endpoints: Vec<_> = ordinals.iter().map(|ordinal| Endpoint { ordinal: *ordinal, capacity: 9 }).collect();
        table(&endpoints, |rule| rule.policy = policy(json!({"hashBy": "cookie:cart"}), Credentials::Missing))
    };
    let bench = Bench::with(BenchOptions { table: instances(&[1, 2, 3]), ..BenchOptions::default() });
    let answers = async || {
        let mut answers = Vec::new();
        for cart in 0..30 {
            answers.push(send(&bench, &format!("GET /who\nCookie: cart={cart}")).await.body);
        }
        answers
    };
    let first = answers().await;
    assert_eq!((first.iter().collect::<BTreeSet<_>>().len(), &answers().await), (3, &first));
    bench.handle.publish(instances(&[1, 3]));
    assert!(first.iter().zip(answers().await).all(|(before, now)| *before == now || before.starts_with("hello/web.2")));
    assert!(!send(&bench, "GET /see\nCookie: cart=1").await.body.contains("x-shoal"));
}

#[tokio::test]
async fn answers_challenges_before_routes_and_only_for_hosts_that_order() {
    let mut builder = TableBuilder::new();
    for host in ["hello.localhost", "other.localhost"] {
        builder
            .route(RouteRule { host: host.to_owned(), policy: with_keys(json!({}), &["ada"]), ..rule("hello/web", 1) })
            .expect("a route");
    }
    builder.acme_account(Some("print".to_owned()));
    builder.acme_host(&"hello".parse().expect("an app"), "hello.localhost".to_owned());
    let bench = Bench::with(BenchOptions { table: builder.build(), ..BenchOptions::default() });
    let challenge = |token: &str| get(&format!("/.well-known/acme-challenge/{token}"));
    let token = "LoqXcYV8q5ONbJQxbmR7SCTNo3tiAXDfowyjxAjEuX0";
    let reply = bench.ask(&challenge(token)).await;
    assert_eq!((reply.header("content-type"), &*reply.body), (Some("text/plain"), &*format!("{token}.print")));
    for other in [challenge(token).replace("hello.", "other."), challenge("short"), challenge(&format!("{token}%3Cscript%3E"))] {
        assert_eq!(bench.ask(&other).await.status, 401, "{other}");
    }
}

#[tokio::test]
async fn no_spelling_of_a_guarded_path_passes_another_route() {
    let open = rule("hello/web", 1);
    let mut builder = TableBuilder::new();
    let (component, revision) = (open.component.clone(), open.revision);
    builder.instances(Instances { component, revision, queue_length: 2, queue_wait: DEADLINE, endpoints: one_endpoint(10) });
    for (path, caller) in [("/see/Keys", "ada"), ("/see/Keys/root", "bob"), ("/see/@me", "ada"), ("/see/caf%C3%A9", "ada")] {
        builder.route(RouteRule { path: path.to_owned(), policy: with_keys(json!({}), &[caller]), ..open.clone() }).expect("a route");
    }
    builder.route(open).expect("a route");
    let bench = Bench::with(BenchOptions { table: builder.build(), ..BenchOptions::default() });
    for path in ["Keys%2Fa", "%2f%2FKeys", "Keys%5Ca", "Keys\\a", "%E2%84%AAeys", "%40me", "cafe%CC%81", "caf\u{e9}", "Keys/root%2Fa"] {
        assert_eq!(send(&bench, &format!("GET /see/{path}\nX-Api-Key: ada-key")).await.status_and_code(), "400 E0507", "{path}");
    }
    for (path, is_guarded) in [("Keys/a%2Fb", true), ("caf%c3%a9", true), ("other%2FKeys", false), ("Keys%252Fa", false)] {
        let reply = send(&bench, &format!("GET /see/{path}")).await.status_and_code();
        assert_eq!((reply == "401 E0517", reply.contains("E05")), (is_guarded, is_guarded), "{path}: {reply}");
    }
}

#[tokio::test]
async fn conditions_reach_the_component_with_its_own_tag() {
    let bench = start(policy(json!({"compress": true}), Credentials::Missing));
    assert!(send(&bench, "PUT /see\nIf-Match: \"1+gzip\", W/\"2\"").await.body.contains("if-match: \"1\", W/\"2\"\n"));
    for tag in ["\"1\"", "\"1+gzip\""] {
        let reply = send(&bench, &format!("GET /script\nStatus: 304\nSet-Etag: \"1\"\nIf-None-Match: {tag}")).await;
        assert_eq!([reply.header("etag"), reply.header("vary")], [Some(tag), Some("accept-encoding")]);
    }
}

#[tokio::test]
async fn a_preflight_finds_a_route_by_header_names_in_either_revision() {
    let policy =
        policy(json!({"cors": {"origins": ["https://shop.example"], "credentials": false, "maxAge": 600_000}}), Credentials::Missing);
    let route = |name: &str| RouteRule { policy: policy.clone(), headers: vec![(name.to_owned(), "2".to_owned())], ..rule("hello/web", 0) };
    for (split, name, expected) in [
        (Split::Weight(0), "x-old", (204, Some("600"))),
        (Split::Weight(0), "X-New", (204, None)),
        (Split::Weight(0), "x-other", (404, None)),
        (Split::Watch, "x-new", (204, None)),
        (Split::Watch, "x-old", (404, None)),
    ] {
        let bench = Bench::with(BenchOptions { table: release_table(split, [route("x-old"), route("x-new")]), ..BenchOptions::default() });
        let announced = format!("Access-Control-Request-Method: GET\nAccess-Control-Request-Headers: a, {name}");
        let reply = send(&bench, &format!("OPTIONS /\nOrigin: https://shop.example\n{announced}")).await;
        assert_eq!((reply.status, reply.header("access-control-max-age")), expected, "{split:?} {name}");
    }
}

#[tokio::test]
async fn only_a_client_that_stays_on_a_revision_gets_its_redirect() {
    for (split, header, status) in [
        (Split::Trial, "Accept: */*", 200),
        (Split::Weight(100), "Accept: */*", 200),
        (Split::Weight(100), "Accept: text/html", 308),
        (Split::Watch, "Accept: */*", 308),
    ] {
        let bench = release(split, [(None, "/who"), (policy(json!({"redirect": "/plans"}), Credentials::Missing), "/who")]);
        let reply = send(&bench, &format!("GET /\n{header}")).await;
        assert_eq!((reply.status, reply.header("cache-control")), (status, (status == 308).then_some("no-store")), "{split:?} {header}");
        assert_eq!(reply.header("set-cookie").is_some(), header.ends_with("html"));
    }
}

#[tokio::test]
async fn hash_by_keeps_a_caller_on_one_revision() {
    let names = ["a", "b", "c", "d", "e", "f", "g", "h"];
    for (split, revisions) in [(Split::Trial, 1), (Split::Weight(50), 2)] {
        let bench = release(split, [(); 2].map(|()| (with_keys(json!({"hashBy": "caller"}), &names), "/who")));
        let mut seen = BTreeSet::new();
        for name in names.repeat(6) {
            seen.insert((name, send(&bench, &format!("GET /\nX-Api-Key: {name}-key")).await.body));
        }
        assert_eq!((seen.len(), seen.iter().map(|(_, body)| body).collect::<BTreeSet<_>>().len()), (names.len(), revisions), "{seen:?}");
    }
}

#[tokio::test]
async fn a_refusal_has_a_status_for_grpc() {
    let bench = start(with_keys(json!({"rateLimit": {"requests": 2, "every": 7_200_000, "by": "ip"}}), &["ada"]));
    for (key, status, code) in [("guess", "16", "E0517"), ("ada-key", "4", "E0505"), ("ada-key", "8", "E0518")] {
        let reply = send(&bench, &format!("POST /late\nContent-Type: application/grpc+proto\nX-Api-Key: {key}")).await;
        assert_eq!((reply.header("grpc-status"), &*reply.body), (Some(status), ""));
        assert!(reply.header("grpc-message").is_some_and(|message| message.starts_with(code)), "{reply:?}");
    }
}

#[tokio::test]
async fn an_origin_that_a_canary_adds_reads_the_answers_of_both_revisions() {
    let cors = || policy(json!({"cors": {"origins": ["https://b.example"], "credentials": false, "maxAge": 0}}), Credentials::Missing);
    for (weight, allowed) in [(50, Some("https://b.example")), (0, None)] {
        let bench = release(Split::Weight(weight), [(None, "/who"), (cors(), "/who")]);
        let reply = send(&bench, "PUT /\nOrigin: https://b.example\nCookie: shoal-release=99").await;
        assert_eq!((&*reply.body, reply.header("access-control-allow-origin")), ("hello/web.1 r1", allowed));
    }
}

#[tokio::test]
async fn a_preflight_allows_credentials_if_one_of_its_routes_does() {
    let mut builder = TableBuilder::new();
    for (version, origin) in [("1", "*"), ("2", "https://b.example")] {
        let policy = policy(json!({"cors": {"origins": [origin], "credentials": origin != "*", "maxAge": 0}}), Credentials::Missing);
        builder.route(RouteRule { policy, headers: vec![("v".to_owned(), version.to_owned())], ..rule("hello/web", 1) }).expect("a route");
    }
    let bench = Bench::with(BenchOptions { table: builder.build(), ..BenchOptions::default() });
    let announced = "Access-Control-Request-Method: PUT\nAccess-Control-Request-Headers: v";
    let reply = send(&bench, &format!("OPTIONS /\nOrigin: https://b.example\n{announced}")).await;
    assert_eq!(reply.header("access-control-allow-credentials"), Some("true"));
}

#[tokio::test]
async fn a_request_that_waits_for_its_secret_is_checked_with_the_keys_that_arrive() {
    for (arriving, expected) in [(Some("ada"), "200"), (Some("bob"), "401"), (None, "503")] {
        let bench = start(policy(json!({"auth": {"apiKeys": {"secret": "keys"}}}), Credentials::Missing));
        let pending = bench.handle.expect_secrets(BTreeSet::new());
        let arrive = async {
            bench.ask("GET / HTTP/1.1\r\nHost: other.localhost\r\n\r\n").await;
            if let Some(name) = arriving {
                bench.handle.publish(table(&one_endpoint(100), |rule| rule.policy = with_keys(json!({}), &[name])));
            }
            drop(pending);
        };
        let (reply, ()) = tokio::join!(send(&bench, "GET /\nX-Api-Key: ada-key"), arrive);
        assert_eq!(reply.status.to_string(), expected);
        assert_eq!(bench.calls() > 0, expected == "200");
    }
}

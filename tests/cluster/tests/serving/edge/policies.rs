//! Route policies that need a cluster: API keys from Secrets, the keys of a token issuer, limits and affinity across gateways, and
//! `auth` during a release.

use std::{
    fs,
    path::Path,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Instant, UNIX_EPOCH},
};

use cluster_tests::{
    cluster::Cluster,
    eventually, guest,
    node::{CommandOutput, Node, kill},
    raw::{self, Answer},
};
use data_encoding::BASE64URL_NOPAD;
use http::{Request, Response};
use http_body_util::Full;
use hyper_util::rt::TokioIo;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use serde_json::{Value, json};
use tokio::{net::TcpListener, task::JoinSet};

const HOST: &str = "api.localhost";
const BY_KEYS: &str = "auth: {apiKeys: {secret: keys}}";
const KEY: &str = "first-key-of-ada-0123456789";

/// The app `api`. `policy` are fields of its route, and `fields` of its component.
fn app(source: &str, policy: &str, fields: &str, rollout: &str) -> String {
    format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: api}}\nspec:\n  rollout: {{{rollout}}}\n  components:\n    \
         web: {{source: \"{}\", routes: [{{host: {HOST}, {policy}}}], {fields}}}\n",
        guest(source).display()
    )
}

fn run(node: &Node, words: &str) -> CommandOutput {
    node.shoal(&words.split(' ').collect::<Vec<_>>())
}

fn set_key(node: &Node, caller: &str, key: &str) {
    node.write("key", &format!("{key}\n"));
    run(node, &format!("secret set keys --type apiKeys --from-file {caller}=key")).expect(0);
}

#[track_caller]
fn check_refused(output: CommandOutput, code: &str) {
    assert!(output.code != 0 && output.err.contains(code), "no {code}: {output:#?}");
}

async fn send(node: &Node, method: &str, path: &str, headers: &[(&str, &str)]) -> Option<Answer> {
    let request = Request::builder().method(method).uri(path).header("host", HOST);
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    raw::send(&node.http, request.body(Full::default()).unwrap()).await.ok()
}

async fn until_answered(node: &Node, headers: &[(&str, &str)], status: u16) -> Answer {
    let what = format!("{status} for {headers:?}");
    eventually(&what, || async { send(node, "GET", "/", headers).await.filter(|answer| answer.status == status) }).await
}

async fn restart_worker(node: &Node) {
    let before = node.child("worker").expect("it runs");
    kill(before);
    eventually("another worker", || async { node.child("worker").filter(|now| *now != before) }).await;
}

/// Whether a file below `path` contains `text`.
fn is_on_disk(path: &Path, text: &str) -> bool {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().any(|entry| is_on_disk(&entry.path(), text)),
        Err(_) => path.is_file() && String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).contains(text),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn api_keys_name_the_caller_at_every_gateway_until_they_are_replaced() {
    let cluster = Cluster::start(1, 1).await;
    let (server, worker) = (&cluster.nodes[0], &cluster.nodes[1]);
    let manifest = app("puppet", BY_KEYS, "placement: {nodeSelector: {node: node-a}}", "");
    check_refused(server.apply(&manifest), "E0402");
    set_key(server, "ada", KEY);
    server.apply(&manifest).expect(0);
    let bearer = format!("Bearer {KEY}");
    for node in &cluster.nodes {
        for credentials in [("x-api-key", KEY), ("authorization", &bearer)] {
            let headers =
                [credentials, ("x-shoal-caller", "root"), ("x-shoal-claims", "e30"), ("do-show", "x-shoal-caller x-shoal-claims")];
            assert_eq!(until_answered(node, &headers, 200).await.body, "ada -");
        }
        for headers in [&[][..], &[("x-api-key", "other")], &[("x-shoal-caller", "ada")]] {
            let refused = send(node, "GET", "/", headers).await.unwrap();
            assert!(refused.status == 401 && refused.header("proxy-status").contains("E0517"), "{refused:?}");
        }
    }
    check_refused(run(server, "delete secret keys --yes"), "E0417");

    let saved = || fs::read_to_string(worker.data().join("worker/assignment.json")).ok().filter(|text| text.contains(HOST));
    eventually("the saved assignment", || async { saved() }).await;
    assert!(!is_on_disk(&worker.data(), KEY) && !worker.log().contains(KEY));
    restart_worker(worker).await;
    let answer = eventually("an answer", || send(worker, "GET", "/", &[])).await;
    assert!(matches!(answer.status, 401 | 503), "{answer:?}");
    until_answered(worker, &[("x-api-key", KEY)], 200).await;

    set_key(server, "ada", "second-key-of-ada-0123456789");
    for node in &cluster.nodes {
        until_answered(node, &[("x-api-key", "second-key-of-ada-0123456789")], 200).await;
        assert_eq!(send(node, "GET", "/", &[("x-api-key", KEY)]).await.unwrap().status, 401);
    }
    run(server, "secret unset keys ada").expect(0);
    until_answered(worker, &[("x-api-key", "second-key-of-ada-0123456789")], 401).await;
}

/// An issuer of tokens. Each key is a number.
pub struct Issuer {
    pub url: String,
    /// The key that it publishes. Without one it is down.
    key: Arc<Mutex<Option<u8>>>,
    fetches: Arc<AtomicU64>,
    _task: JoinSet<()>,
}

impl Issuer {
    pub async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (url, key) = (format!("http://{}", listener.local_addr().unwrap()), Arc::new(Mutex::new(None)));
        let fetches = Arc::<AtomicU64>::default();
        let (own, published, counted) = (url.clone(), key.clone(), fetches.clone());
        let service = hyper::service::service_fn(move |request| {
            let (status, body) = match (*published.lock().unwrap(), request.uri().path()) {
                (Some(_), "/.well-known/openid-configuration") => (200, json!({"issuer": own, "jwks_uri": format!("{own}/keys")})),
                (_, "/moved") => (307, Value::Null),
                (Some(key), "/keys") => {
                    counted.fetch_add(1, Relaxed);
                    let public = BASE64URL_NOPAD.encode(Self::pair(key).public_key().as_ref());
                    (200, json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": key.to_string(), "x": public}]}))
                }
                _ => (502, Value::Null),
            };
            std::future::ready(Response::builder().status(status).header("location", "/keys").body(body.to_string()))
        });
        let mut task = JoinSet::new();
        task.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service.clone()));
            }
        });
        Self { url, key, fetches, _task: task }
    }

    fn pair(key: u8) -> Ed25519KeyPair {
        Ed25519KeyPair::from_seed_unchecked(&[key; 32]).unwrap()
    }

    pub fn publish(&self, key: Option<u8>) {
        *self.key.lock().unwrap() = key;
    }

    /// The `Authorization` of `ada`.
    pub fn bearer(&self, key: u8, audience: &str) -> String {
        let expires = UNIX_EPOCH.elapsed().unwrap().as_secs() + 3_600;
        let parts =
            [json!({"alg": "EdDSA", "kid": key.to_string()}), json!({"iss": self.url, "aud": audience, "sub": "ada", "exp": expires})];
        let signed = parts.map(|part| BASE64URL_NOPAD.encode(part.to_string().as_bytes())).join(".");
        format!("Bearer {signed}.{}", BASE64URL_NOPAD.encode(Self::pair(key).sign(signed.as_bytes()).as_ref()))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_follow_the_keys_of_their_issuer_and_outlast_its_outage() {
    let (node, issuer) = (Node::start().await, Issuer::start().await);
    node.apply(&app("puppet", &format!("auth: {{jwt: {{issuer: \"{}\", audience: api}}}}", issuer.url), "", "")).expect(0);
    let (first, second) = (issuer.bearer(1, "api"), issuer.bearer(2, "api"));
    let refused = until_answered(&node, &[("authorization", &first)], 503).await;
    assert!(refused.header("proxy-status").contains("E0519"), "{refused:?}");
    let why = || run(&node, &format!("why http://{HOST}/"));
    eventually("the reason", || async { why().out.contains("openid-configuration answers 502").then_some(()) }).await;
    assert!(why().expect(1).out.contains("requests get 503"));

    issuer.publish(Some(1));
    let shown = until_answered(&node, &[("authorization", &first), ("do-show", "x-shoal-caller x-shoal-claims")], 200).await.body;
    assert_eq!(shown, format!("ada {}", first.split('.').nth(1).unwrap()));
    until_answered(&node, &[("authorization", &issuer.bearer(1, "other"))], 401).await;

    issuer.publish(Some(2));
    assert_eq!(send(&node, "GET", "/", &[("authorization", &second)]).await.unwrap().status, 200);
    assert_eq!(send(&node, "GET", "/", &[("authorization", &first)]).await.unwrap().status, 401);

    let public = BASE64URL_NOPAD.encode(Issuer::pair(2).public_key().as_ref());
    eventually("the saved key", || async { is_on_disk(&node.data().join("worker/issuers"), &public).then_some(()) }).await;
    issuer.publish(None);
    restart_worker(&node).await;
    eventually("the failed fetch", || async { why().out.contains("1 of its keys are known; the last fetch failed").then_some(()) }).await;
    until_answered(&node, &[("authorization", &second)], 200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn three_gateways_share_a_rate_limit_and_choose_the_same_instance() {
    let cluster = Cluster::start(2, 1).await;
    let policy = "hashBy: \"cookie:cart\"}, {host: api.localhost, path: /sleep, rateLimit: {requests: 30, every: 24h, by: \"header:user\"}";
    let fields = "scale: {replicas: 6}, reuse: {sandboxes: 1, maxRequests: 0}";
    cluster.nodes[0].apply(&app("keeper", policy, fields, "")).expect(0);

    // Each instance counts its requests.
    eventually("one instance for each cart, and not the same for all", || async {
        let mut firsts = Vec::new();
        for cart in 0..12 {
            let (cookie, mut counts) = (format!("a=b; cart={cart}"), Vec::new());
            for node in &cluster.nodes {
                counts.push(send(node, "GET", "/count", &[("cookie", &cookie)]).await?.body.parse::<u32>().ok()?);
            }
            (counts == [counts[0], counts[0] + 1, counts[0] + 2]).then_some(())?;
            firsts.push(counts[0]);
        }
        firsts.windows(2).any(|pair| pair[1] != pair[0] + 3).then_some(())
    })
    .await;

    let ask = async |node: &Node, user: &str| send(node, "GET", "/sleep?ms=0", &[("user", user)]).await.unwrap();
    // A report may be lost, and a gateway learns what the others have admitted only by a request of its own.
    let users = std::cell::Cell::new(0);
    eventually("a user who is refused at every gateway after 30 requests at one", || async {
        let user = users.replace(users.get() + 1).to_string();
        for _ in 0..30 {
            assert_eq!(ask(&cluster.nodes[2], &user).await.status, 200);
        }
        let refused = ask(&cluster.nodes[2], &user).await;
        assert!(refused.status == 429 && refused.header("retry-after").parse::<u32>().is_ok_and(|wait| wait > 1_000), "{refused:?}");
        // Alone, each of the others would admit 30.
        let mut pace = tokio::time::interval(api::limits::RATE_REPORT_EVERY);
        for _ in 0..20 {
            pace.tick().await;
            if [ask(&cluster.nodes[0], &user).await.status, ask(&cluster.nodes[1], &user).await.status] == [429, 429] {
                return Some(());
            }
        }
        None
    })
    .await;
    assert_eq!(ask(&cluster.nodes[0], "another").await.status, 200);
}

async fn until_release(node: &Node, field: &str, value: impl Into<Value>) -> Value {
    let value = value.into();
    eventually(&format!("{field} is {value}"), || async {
        let answer = raw::get(&node.api, "localhost", "/v1/namespaces/default/apps/api").await.ok()?;
        Some(serde_json::from_str::<Value>(&answer.body).ok()?["status"].take()).filter(|status| status["release"][field] == value)
    })
    .await
}

/// Waits until a caller with a key gets `version`. Then nobody gets anything without one, whichever revision the cookie chooses.
async fn check_guarded(node: &Node, version: &str) {
    let with_key = [("x-api-key", KEY)];
    eventually(version, || async { send(node, "GET", "/", &with_key).await.filter(|answer| answer.body == version) }).await;
    for cookie in ["shoal-release=0", "shoal-release=99", "a=b"].repeat(4) {
        for method in ["GET", "POST"] {
            assert_eq!(send(node, method, "/", &[("cookie", cookie)]).await.unwrap().status, 401, "{method} with {cookie}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn auth_holds_while_either_revision_of_a_release_has_it() {
    let node = Node::start().await;
    let canary = |policy: &str, version: &str| {
        node.write("next.yaml", &app("versioned", policy, &format!("env: {{VERSION: {version}}}"), "steps: [{weight: 50}], watch: 1h"));
    };
    set_key(&node, "ada", KEY);
    node.apply(&app("versioned", "", "env: {VERSION: open}", "")).expect(0);
    for (policy, before, version) in [(BY_KEYS, "open", "guarded"), ("auth: none", "guarded", "reopened")] {
        canary(policy, version);
        let plan = run(&node, "plan -f next.yaml").expect(2);
        let change = if policy == BY_KEYS { "gets `auth`" } else { "loses the protection of `auth`" };
        assert!(format!("{}{}", plan.out, plan.err).contains(change), "{plan:#?}");
        run(&node, "apply --detach --yes -f next.yaml").expect(0);
        until_release(&node, "stage", "step").await;
        check_guarded(&node, version).await;
        check_guarded(&node, before).await;
        run(&node, "rollout promote app/api").expect(0);
        until_release(&node, "stage", "watch").await;
        check_guarded(&node, version).await;
        run(&node, "rollout promote app/api").expect(0);
        until_release(&node, "stage", "stable").await;
    }
    assert_eq!(until_answered(&node, &[], 200).await.body, "reopened");

    // A broken revision with `auth`: the standby answers for it, but does not replace it.
    node.apply(&app("versioned", BY_KEYS, "env: {FAULT: always}", "watch: 1h")).expect(0);
    until_release(&node, "stage", "watch").await;
    for _ in 0..8 {
        send(&node, "POST", "/", &[("x-api-key", KEY)]).await.unwrap();
    }
    assert_eq!(until_release(&node, "gateFailed", true).await["serving"], 4);
    check_guarded(&node, "reopened").await;
    assert!(run(&node, "events").expect(0).out.contains("the rollback waits for"));
    let refused = run(&node, "rollout abort app/api").expect(1);
    assert!(refused.err.contains("loses the protection of `auth`") && refused.err.contains("--yes"), "{refused:?}");
    check_guarded(&node, "reopened").await;
    run(&node, "rollout abort app/api --yes").expect(0);
    assert_eq!(until_answered(&node, &[], 200).await.body, "reopened");

    run(&node, "rollout undo app/api --to 2").expect(0);
    let refused = run(&node, "rollout undo app/api --to 1").expect(1);
    assert!(refused.err.contains("loses the protection of `auth`"), "{refused:?}");
    run(&node, "rollout undo app/api --to 1 --yes").expect(0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_route_that_a_canary_has_closed_does_not_open_by_itself() {
    let node = Node::start().await;
    set_key(&node, "ada", KEY);
    node.apply(&app("versioned", "", "env: {VERSION: open}", "")).expect(0);
    node.apply(&app("versioned", BY_KEYS, "env: {FAULT: always}", "steps: [{weight: 50}]")).expect(0);
    eventually("the gate to fail", || async {
        send(&node, "GET", "/", &[("x-api-key", KEY)]).await;
        (node.json("get app api")["status"]["release"]["gateFailed"] == true).then_some(())
    })
    .await;
    check_guarded(&node, "open").await;

    // This one never becomes ready.
    node.write("next.yaml", &app("versioned", BY_KEYS, "placement: {nodeSelector: {node: none}}", ""));
    run(&node, "apply --detach -f next.yaml").expect(0);
    node.until_says("why api", "r3").await;
    check_guarded(&node, "open").await;
    run(&node, "rollout abort app/api --yes").expect(0);
    until_answered(&node, &[], 200).await;
    assert!(node.json("get app api")["status"]["rollout"]["message"].to_string().contains("are open again"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_apply_opens_only_what_it_has_closed() {
    let node = Node::start().await;
    set_key(&node, "ada", KEY);
    node.apply(&app("versioned", "", "env: {VERSION: open}", "")).expect(0);
    // It fails its trial without any request, because the issuer of its second route is down.
    let issuer = Issuer::start().await;
    let routes = format!("{BY_KEYS}}}, {{host: {HOST}, path: /in, auth: {{jwt: {{issuer: '{}', audience: api}}}}", issuer.url);
    node.write("broken.yaml", &app("versioned", &routes, "", ""));
    let fail = |saying: &str| {
        let failed = run(&node, "apply -f broken.yaml");
        assert!(failed.code != 0 && format!("{}{}", failed.out, failed.err).contains(saying), "{failed:#?}");
    };
    fail("are open again");
    until_answered(&node, &[], 200).await;

    node.apply(&app("versioned", BY_KEYS, "env: {VERSION: canary}", "steps: [{weight: 50}]")).expect(0);
    check_guarded(&node, "canary").await;
    fail("its `auth` still applies");
    eventually("the canary to end", || async { (node.json("get app api")["status"]["instances"].as_array()?.len() == 1).then_some(()) })
        .await;
    check_guarded(&node, "open").await;
    run(&node, "rollout undo app/api").expect(0);
    assert_eq!(until_answered(&node, &[], 200).await.body, "open");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flood_of_unknown_keys_causes_few_fetches_of_a_named_key_set() {
    let (node, issuer, begin) = (Node::start().await, Issuer::start().await, Instant::now());
    issuer.publish(Some(1));
    let auth = format!("auth: {{jwt: {{issuer: '{0}', jwksUri: '{0}/moved?p=a', audience: api}}}}", issuer.url);
    node.apply(&app("lean", &auth, "", "")).expect(0);
    let status = async |key| send(&node, "GET", "/", &[("authorization", &issuer.bearer(key, "api"))]).await.unwrap().status;
    let statuses = futures_util::future::join_all((1..=200).map(status)).await;
    assert!(statuses[0] == 200 && statuses[1..] == [401; 199], "{statuses:?}");
    assert!(issuer.fetches.load(Relaxed) <= 1 + begin.elapsed().as_secs() / 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_issuer_is_rolled_back_without_traffic_and_a_wrong_audience_is_reported() {
    let (node, issuer) = (Node::start().await, Issuer::start().await);
    issuer.publish(Some(1));
    let apply = |slash: &str, audience: &str| {
        node.apply(&app("lean", &format!("auth: {{jwt: {{issuer: '{}{slash}', audience: {audience}}}}}", issuer.url), "", "watch: 1h"))
    };
    apply("", "api").expect(0);
    apply("/", "api");
    assert!(until_release(&node, "stage", "rolledBack").await["rollout"]["message"].to_string().contains("it identifies itself"));
    assert!(apply("", "other").expect(0).err.contains("changes its `auth`"));
    for _ in 0..3 {
        until_answered(&node, &[("authorization", &issuer.bearer(1, "api"))], 401).await;
    }
    node.until_says("why api", "refuses 3 of 3 requests").await;
    assert!(apply("", "other").expect(0).err.contains("warning: api: web of r3 refuses"));
    run(&node, "rollout promote app/api --full").expect(0);
    node.until_says("why api", "were rejected").await;
}

//! Only what a manifest makes public is public, and no protection ends because a manifest leaves it out.

use cluster_tests::{
    cluster::Cluster,
    eventually, guest,
    node::{CommandOutput, Node},
    raw,
    tls::Authority,
};
use http::Request;
use http_body_util::Full;
use serde_json::json;

const STAFF: &str =
    "{apiVersion: shoal.dev/v1, kind: Secret, metadata: {name: staff}, spec: {type: apiKeys, data: {ann: 0123456789abcdef0123}}}";
const AUTH: &str = "auth: {apiKeys: {secret: staff}}";
const REMOTE: (&str, &str) = ("x-forwarded-for", "203.0.113.7");

fn app(name: &str, fields: &str) -> String {
    let web = format!("{{source: {}, {fields}}}", guest("hello").display());
    format!("{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: {name}}}, spec: {{components: {{web: {web}}}}}}}\n")
}

async fn start(flags: &[&str]) -> Node {
    Node::start_in(tempfile::tempdir().unwrap(), flags).await
}

fn apply(node: &Node, manifest: &str, flags: &str) -> CommandOutput {
    node.run(&format!("apply -f {} {flags}", node.write("app.yaml", manifest).display()))
}

#[track_caller]
fn assert_refused(output: CommandOutput, parts: &[&str]) {
    assert!(output.code != 0 && parts.iter().all(|part| output.err.contains(part)), "{output:?}");
}

/// `request` is a method, and a URL without its scheme.
async fn status(node: &Node, request: &str, headers: &[(&str, &str)]) -> u16 {
    let (method, url) = request.split_once(' ').unwrap();
    let (host, path) = url.split_at(url.find('/').unwrap());
    let head = Request::builder().method(method).uri(path).header("host", host);
    let head = headers.iter().fold(head, |head, (name, value)| head.header(*name, *value));
    raw::send(&node.http, head.body(Full::default()).unwrap()).await.expect("the gateway answers").status
}

#[tokio::test(flavor = "multi_thread")]
async fn the_path_of_a_trigger_is_public_only_if_a_route_names_it() {
    let node = Node::start().await;
    let trigger = "triggers: {cron: {schedule: '0 3 1 1 *', path: /cleanup}}";
    let applied = node.apply(&app("shop", &format!("routes: [{{host: shop.test}}], {trigger}"))).expect(0);
    assert!(applied.err.contains("POST shop.test/cleanup is the request of a trigger"), "{applied:?}");
    for (request, expected) in [("POST shop.test/cleanup", 404), ("GET shop.test/Cleanup/", 404), ("POST shop.test/", 200)] {
        assert_eq!(status(&node, request, &[]).await, expected, "{request}");
    }
    assert!(node.run("why http://shop.test/cleanup").out.contains("the path of a trigger"));
    node.run("trigger shop/web").expect(0);
    assert_refused(node.apply(&app("shop", "routes: [{host: shop.test}]")), &["shop.test/cleanup loses the protection", "--yes"]);
    let at_root = "triggers: {cron: [{schedule: '0 3 1 1 *', path: /cleanup}, {schedule: '@yearly'}]}";
    assert_refused(node.apply(&app("shop", &format!("routes: [{{host: shop.test}}], {at_root}"))), &["that call it now", "--yes"]);

    node.apply(&app("shop", &format!("routes: [{{host: shop.test}}, {{host: shop.test, path: /cleanup, exact: true}}], {trigger}")))
        .expect(0);
    eventually("the named path", || async { (status(&node, "POST shop.test/cleanup", &[]).await == 200).then_some(()) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_localhost_route_answers_only_local_clients() {
    for (flags, remote) in [(&[][..], 404), (&["--trusted-proxies", "127.0.0.1/32"], 404), (&["--public-localhost"], 200)] {
        let node = start(flags).await;
        node.apply(&app("admin", "routes: [{host: admin.localhost, methods: [GET]}, {host: admin.test}]")).expect(0);
        assert_eq!(status(&node, "GET admin.localhost/", &[]).await, 200);
        assert_eq!(status(&node, "GET admin.localhost/", &[("x-forwarded-for", "::1, 127.0.0.1")]).await, 200);
        for named in [REMOTE, ("x-real-ip", "203.0.113.7"), ("forwarded", "proto=http;For=\"[2001:db8::7]:4711\"")] {
            assert_eq!(status(&node, "GET admin.localhost/", &[named]).await, remote, "{flags:?} {named:?}");
        }
        for (request, shown, hidden) in [("POST admin.localhost/", 405, 404), ("GET ready.invalid/.shoal/ready/admin.localhost", 200, 503)]
        {
            assert_eq!(status(&node, request, &[]).await, shown, "{request}");
            assert_eq!(status(&node, request, &[REMOTE]).await, if remote == 200 { shown } else { hidden }, "{flags:?} {request}");
        }
        assert_eq!(status(&node, "GET admin.test/", &[REMOTE]).await, 200);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_route_with_tls_passes_on_no_plain_request() {
    let node = Node::start().await;
    let (chain, key) = Authority::new().issue(&["shop.test"], 2100);
    let data = json!({"tls.crt": chain, "tls.key": key});
    node.apply(&format!("{{apiVersion: shoal.dev/v1, kind: Secret, metadata: {{name: shop}}, spec: {{type: tls, data: {data}}}}}"))
        .expect(0);
    let shop = app("shop", "routes: [{host: shop.test, tls: {secret: shop}}, {host: shop.test, path: /login}]");
    assert_refused(node.apply(&shop), &["E0513", "no node has an HTTPS port", "https: both"]);

    let proxies =
        |list: &str| format!("{{apiVersion: shoal.dev/v1, kind: Cluster, metadata: {{name: cluster}}, spec: {{trustedProxies: {list}}}}}");
    node.apply(&format!("{}\n---\n{shop}", proxies("[127.0.0.1]"))).expect(0);
    for request in ["POST shop.test/", "POST shop.test/login"] {
        assert_eq!(status(&node, request, &[("x-forwarded-proto", "https")]).await, 200);
        assert_eq!(status(&node, request, &[("x-forwarded-proto", "http")]).await, 308);
    }
    node.apply(&proxies("[]")).expect(0);
    let is_refused = || async { (status(&node, "POST shop.test/", &[("x-forwarded-proto", "https")]).await == 403).then_some(()) };
    eventually("the refusal of plain HTTP", is_refused).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_route_with_tls_needs_https_on_every_gateway() {
    let mut cluster = Cluster::start_with(1, &["--https", "127.0.0.1:0"]).await;
    let secured = |host: &str, turn: u8| app("shop", &format!("routes: [{{host: {host}, https: redirect}}], env: {{TURN: '{turn}'}}"));
    cluster.nodes[0].apply(&secured("shop.test", 1)).expect(0);
    cluster.join_worker("plain").await;
    let node = &cluster.nodes[0];
    node.until_says("doctor", "node plain has no HTTPS port").await;
    assert_refused(node.apply(&secured("other.test", 2)), &["E0513", "node plain has no HTTPS port", "--no-ingress"]);
    node.apply(&secured("shop.test", 2)).expect(0);
}

#[tokio::test(flavor = "multi_thread")]
async fn auth_ends_only_where_that_is_written_and_confirmed() {
    let node = Node::start().await;
    let admin = format!("{{host: shop.test, path: /admin, {AUTH}}}");
    node.apply(&format!("{STAFF}\n---\n{}", app("shop", &format!("routes: [{admin}]")))).expect(0);

    let export = |fields: &str| format!("{{host: shop.test, path: /admin/export, {fields}}}");
    assert_refused(node.apply(&app("shop", &format!("routes: [{admin}, {}]", export("timeout: 2m")))), &["E0438", "auth: none"]);
    assert_refused(node.apply(&app("export", &format!("routes: [{}]", export("")))), &["E0438", "in app `shop`"]);
    let public = app("export", &format!("routes: [{}]", export("auth: none")));
    assert_refused(node.apply(&public), &["shop.test/admin/export loses the protection of `auth`", "--yes"]);
    node.apply_confirmed(&public).expect(0);
    node.apply(&app("shop", &format!("routes: [{admin}], env: {{A: b}}"))).expect(0);
    assert_eq!([status(&node, "GET shop.test/admin", &[]).await, status(&node, "GET shop.test/admin/export", &[]).await], [401, 200]);

    for host in ["shop.test", "renamed.test"] {
        assert_refused(
            node.apply_confirmed(&app("shop", &format!("routes: [{{host: {host}, path: /admin}}]"))),
            &["E0438", "needs `auth` in r2"],
        );
    }
    let open = app("shop", "routes: [{host: shop.test, path: /admin, auth: none}]");
    assert_refused(node.apply(&open), &["shop.test/admin loses the protection of `auth`", "--yes"]);
    apply(&node, &open, "--yes --no-gate").expect(0);
    eventually("the open route", || async { (status(&node, "GET shop.test/admin", &[]).await == 200).then_some(()) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_short_cluster_or_namespace_keeps_its_restrictions() {
    let node = Node::start().await;
    let object = |kind: &str, name: &str, spec: &str| {
        format!("{{apiVersion: shoal.dev/v1, kind: {kind}, metadata: {{name: {name}}}, spec: {spec}}}")
    };
    let team = |spec| object("Namespace", "team", spec);
    node.apply(&team("{hosts: [team.test]}")).expect(0);
    let applied = node.apply(&team("{quota: {apps: 3}}")).expect(0);
    assert!(applied.err.contains("keeps `hosts`"), "{applied:?}");
    let spec = || node.json("get namespace team")["spec"].take();
    assert_eq!(spec(), json!({"quota": {"apps": 3}, "hosts": ["team.test"]}));
    assert_refused(node.apply(&team("{hosts: unrestricted}")), &["loses the protection of `hosts`", "--yes"]);
    apply(&node, &team("{hosts: unrestricted}"), "--yes").expect(0);
    assert_eq!(spec(), json!({"quota": {"apps": 3}}));

    node.apply(&team("{limits: {maxInFlight: 7}}")).expect(0);
    let in_team = app("limited, namespace: team", "env: {}");
    assert!(node.apply(&format!("{}\n---\n{in_team}", team("{}"))).expect(0).err.contains("keeps `limits`"));
    assert!(node.run("describe app limited -n team").out.contains("7 at once"));
    node.apply(&team("{limits: {}}")).expect(0);
    assert_eq!(spec(), json!({"quota": {"apps": 3}}));

    let key = "-----BEGIN PUBLIC KEY-----\nMFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEKEY\n-----END PUBLIC KEY-----";
    let key = json!(key.replace("AEKEY", &format!("AE{}==", "A".repeat(86))));
    node.apply(&object("Cluster", "cluster", &format!("{{signatures: [{{key: {key}}}]}}"))).expect(0);
    node.apply(&object("Cluster", "cluster", "{trustedProxies: [10.0.0.0/8]}")).expect(0);
    let unsigned = app("hello", "routes: [{host: hello.test}]");
    assert_refused(node.apply(&unsigned), &["E0440"]);
    assert_refused(node.apply(&object("Cluster", "cluster", "{signatures: []}")), &["`signatures`", "--yes"]);
    apply(&node, &object("Cluster", "cluster", "{signatures: []}"), "--yes").expect(0);
    node.apply(&unsigned).expect(0);
    assert_eq!(node.json("get cluster")["spec"], json!({"trustedProxies": ["10.0.0.0/8"]}));
}

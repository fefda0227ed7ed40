//! TLS certificates from Secrets, with the real binary and no certificate directory: HTTPS redirects, and manifests that are rejected before anything
//! is written.

use bytes::Bytes;
use cluster_tests::{
    cluster::Cluster,
    eventually, guest,
    node::{CommandOutput, Node, kill},
    raw,
    tls::{Authority, connect, send_h1, send_h2},
};
use http::Request;
use http_body_util::Full;
use rustix::process::{Signal, kill_process};

/// A server with TLS and without a certificate directory.
async fn server() -> Node {
    Node::start_in(tempfile::tempdir().unwrap(), &["--https", "127.0.0.1:0"]).await
}

/// A Secret of type `tls` with this certificate and key.
fn secret(name: &str, (chain, key): &(String, String)) -> String {
    let data = serde_json::json!({"tls.crt": chain, "tls.key": key});
    format!("apiVersion: shoal.dev/v1\nkind: Secret\nmetadata: {{name: {name}}}\nspec: {{type: tls, data: {data}}}\n")
}

/// The App `hello` with these routes.
fn app(routes: &str) -> String {
    let hello = guest("hello");
    format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: hello}}\nspec:\n  components:\n    web:\n      source: {}\n      \
         routes: [{routes}]\n",
        hello.display()
    )
}

fn run(node: &Node, command: &str, manifest: &str) -> CommandOutput {
    let path = node.write("https.yaml", manifest);
    node.shoal(&[command, "-f", path.to_str().unwrap()])
}

fn port(address: &str) -> &str {
    address.rsplit(':').next().unwrap()
}

fn secure(host: &str) -> Request<Full<Bytes>> {
    Request::get(format!("https://{host}/")).header("host", host).body(Full::default()).unwrap()
}

async fn metrics(node: &Node) -> String {
    raw::get(&node.metrics, "localhost", "/metrics").await.map(|answer| answer.body).unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread")]
async fn serves_certificates_of_secrets_and_redirects_http() {
    let authority = Authority::new();
    let node = server().await;
    let error = connect(&node.https, "hello.localhost", &authority.client(&[])).await.expect_err("there is no certificate yet");
    assert!(error.to_string().contains("UnrecognisedName"), "{error}");

    let hosts = ["hello.localhost", "both.localhost"];
    let routes =
        "{host: hello.localhost, tls: {secret: web}}, {host: both.localhost, tls: {secret: web}, https: both}, {host: plain.localhost}";
    let applied = run(&node, "apply", &format!("{}---\n{}", app(routes), secret("web", &authority.issue(&hosts, 2100)))).expect(0);
    assert!(applied.out.contains(&format!("https://hello.localhost:{}/", port(&node.https))), "{}{}", applied.out, applied.err);

    let host = format!("hello.localhost:{}", port(&node.http));
    let redirect = raw::get(&node.http, &host, "/a/b?c=d").await.unwrap();
    assert_eq!((redirect.status, redirect.header("proxy-status")), (308, "shoal; details=\"E0514\""));
    assert_eq!(redirect.header("location"), format!("https://hello.localhost:{}/a/b?c=d", port(&node.https)));
    assert!(!redirect.header("x-request-id").is_empty() && redirect.body.starts_with("E0514: "), "{redirect:?}");
    for host in ["both.localhost", "plain.localhost"] {
        assert_eq!(raw::get(&node.http, host, "/").await.unwrap().status, 200, "{host}");
    }
    for host in hosts {
        let stream =
            eventually("the certificate", || async { connect(&node.https, host, &authority.client(&["http/1.1"])).await.ok() }).await;
        assert_eq!(send_h1(stream, secure(host)).await.unwrap().status, 200, "{host}");
        let stream = connect(&node.https, host, &authority.client(&["h2"])).await.unwrap();
        assert_eq!(send_h2(stream, secure(host)).await.unwrap().status, 200, "{host}");
    }
    connect(&node.https, "plain.localhost", &authority.client(&[])).await.expect_err("the host has no certificate");

    let why = node.shoal(&["why", &format!("http://{host}/")]).expect(0);
    assert!(why.out.contains("is redirected to https://hello.localhost") && why.out.contains("`secret/default/web`"), "{}", why.out);
    let listed = node.shoal(&["get", "secrets"]).expect(0).out;
    assert!(listed.contains("EXPIRES") && listed.lines().any(|line| line.starts_with("web ") && line.contains("in ")), "{listed}");
    let described = node.shoal(&["describe", "secret", "web"]).expect(0).out;
    assert!(described.contains("Hosts:       hello.localhost, both.localhost\nExpires:     2100-01-01T00:00:00.000Z"), "{described}");
    assert!(!described.contains("BEGIN"), "{described}");

    let metrics = metrics(&node).await;
    for line in [
        "shoal_gateway_certificate_expiry_seconds{name=\"secret/default/web\"} 4102444800",
        "shoal_gateway_certificates{from=\"secret\"} 1",
        "shoal_gateway_certificates{from=\"directory\"} 0",
        "shoal_gateway_refused_total{reason=\"E0514\"} 1",
    ] {
        assert!(metrics.lines().any(|known| known == line), "`{line}` is not in\n{metrics}");
    }
    let refused =
        metrics.lines().find_map(|line| line.strip_prefix("shoal_gateway_tls_handshake_failures_total{reason=\"unknown_name\"} "));
    assert!(refused.and_then(|count| count.parse::<u64>().ok()) >= Some(2), "{metrics}");
    eventually("the redirection in the access log", || {
        let log = node.shoal(&["logs", "hello", "--access", "-o", "json"]).out;
        async move { log.lines().any(|line| line.contains("308") && line.contains("E0514")).then_some(()) }
    })
    .await;

    // A restarted worker serves the same certificates.
    kill(node.child("worker").expect("a worker"));
    let client = authority.client(&["http/1.1"]);
    let stream = eventually("the certificate again", || async { connect(&node.https, "hello.localhost", &client).await.ok() }).await;
    assert_eq!(send_h1(stream, secure("hello.localhost")).await.unwrap().status, 200);
    assert_eq!(node.stop().await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_has_its_certificate_from_the_start_of_a_release_until_a_confirmed_removal() {
    let (authority, node) = (Authority::new(), server().await);
    run(&node, "apply", &format!("{}---\n{}", app("{host: shop.test}"), secret("web", &authority.issue(&["shop.test"], 2100)))).expect(0);
    let secured = app("{host: shop.test, tls: {secret: web}, https: both}");
    let canary = node.write("canary.yaml", &format!("{secured}  rollout: {{steps: [{{weight: 50}}]}}\n"));
    node.run(&format!("apply --detach -f {}", canary.display())).expect(0);
    eventually("the certificate", || async { connect(&node.https, "shop.test", &authority.client(&[])).await.ok().map(drop) }).await;

    run(&node, "apply", &secured).expect(0);
    let other = app("{host: shop.test, path: /api}").replace("name: hello", "name: api");
    run(&node, "apply", &other).expect(0);
    let refused = run(&node, "apply", &app("{host: moved.test}"));
    assert!(
        refused.code != 0 && refused.err.contains("shop.test/api loses the protection") && refused.err.contains("--yes"),
        "{refused:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn redirects_to_the_advertised_https_port() {
    let authority = Authority::new();
    let manifest = format!(
        "{}---\n{}",
        app("{host: hello.localhost, tls: {secret: web}}"),
        secret("web", &authority.issue(&["hello.localhost"], 2100))
    );
    let mapped = Node::start_in(tempfile::tempdir().unwrap(), &["--https", "127.0.0.1:0", "--advertise-https", "9443"]).await;
    let applied = run(&mapped, "apply", &manifest).expect(0);
    assert!(applied.out.contains("https://hello.localhost:9443/"), "{}", applied.out);
    let redirect = raw::get(&mapped.http, "hello.localhost", "/").await.unwrap();
    assert_eq!((redirect.status, redirect.header("location")), (308, "https://hello.localhost:9443/"));
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_a_tls_secret_that_does_not_match_its_route() {
    let authority = Authority::new();
    let node = server().await;
    let route = app("{host: hello.localhost, tls: {secret: web}}");
    let opaque = "apiVersion: shoal.dev/v1\nkind: Secret\nmetadata: {name: web}\nspec: {data: {a: b}}\n".to_owned();
    let (other, good) = (authority.issue(&["other.localhost"], 2100), authority.issue(&["hello.localhost"], 2100));
    let mixed = (good.0.clone(), other.1.clone());
    let wrong = [
        (opaque, "is of type opaque"),
        (secret("web", &other), "is for `other.localhost`, and not for `hello.localhost`"),
        (secret("web", &authority.issue(&["hello.localhost"], 2001)), "expired at 2001-01-01T00:00:00.000Z"),
        (secret("web", &mixed), "the key does not belong to the first certificate"),
    ];
    for (document, why) in wrong {
        for command in ["plan", "apply"] {
            let refused = run(&node, command, &format!("{route}---\n{document}")).expect(1);
            assert!(refused.err.contains("E0513") && refused.err.contains(why) && refused.err.contains("help:"), "{}", refused.err);
            assert!(!refused.err.contains("PRIVATE"), "{}", refused.err);
        }
    }
    assert_eq!(node.shoal(&["get", "secret", "web"]).code, 6, "a part of a rejected manifest was written");
    run(&node, "apply", &format!("{route}---\n{}", secret("web", &good))).expect(0);

    let (chain, key) = (node.write("other.crt", &other.0), node.write("other.key", &other.1));
    let set = node.shoal(&["secret", "set", "web", "--cert", chain.to_str().unwrap(), "--key", key.to_str().unwrap()]).expect(1);
    assert!(set.err.contains("E0513") && set.err.contains("`hello/web` answers for `hello.localhost`"), "{}", set.err);
    let stream =
        eventually("the certificate", || async { connect(&node.https, "hello.localhost", &authority.client(&["http/1.1"])).await.ok() });
    assert_eq!(send_h1(stream.await, secure("hello.localhost")).await.unwrap().status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn warns_of_a_redirect_to_a_host_without_a_certificate() {
    let authority = Authority::new();
    let node = server().await;
    let is_warned =
        |output: &CommandOutput| output.err.contains("warning[E0513]: hello: ") && output.err.contains("has no certificate for this host");
    let bare = app("{host: hello.localhost, https: redirect}");
    for (command, code) in [("plan", 2), ("apply", 0)] {
        let output = run(&node, command, &bare).expect(code);
        assert!(is_warned(&output), "{command}: {}", output.err);
    }
    let named = app("{host: hello.localhost, path: /old, https: redirect}, {host: hello.localhost, tls: {secret: web}}");
    let manifest = format!("{named}---\n{}", secret("web", &authority.issue(&["hello.localhost"], 2100)));
    for (command, code) in [("plan", 2), ("apply", 0)] {
        let output = run(&node, command, &manifest).expect(code);
        assert!(!is_warned(&output), "{command}: {}", output.err);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_requests_that_need_a_secret_wait_for_the_server_of_a_restarted_node() {
    const KEY: &str = "k123456789abcdef0123456789abcdef";
    let (authority, flags) = (Authority::new(), ["--https", "127.0.0.1:0"]);
    let mut cluster = Cluster::start_with(1, &flags).await;
    cluster.join_worker_with("worker", &flags).await;
    let (worker, server) = (cluster.nodes.remove(1), &cluster.nodes[0]);
    let keys =
        format!("{{apiVersion: shoal.dev/v1, kind: Secret, metadata: {{name: keys}}, spec: {{type: apiKeys, data: {{one: {KEY}}}}}}}");
    let routes = "{host: tls.localhost, auth: none, tls: {secret: web}}, {host: shop.localhost}, {host: shop.localhost, path: /api, auth: {apiKeys: {secret: keys}}}";
    let certificate = secret("web", &authority.issue(&["tls.localhost"], 2100));
    server.apply(&format!("{}      scale: {{perNode: true}}\n---\n{certificate}---\n{keys}", app(routes))).expect(0);
    let directory = worker.cut_power();
    let control = server.child("control-plane").unwrap();
    kill_process(control, Signal::STOP).unwrap();
    let worker = Node::start_worker_in(directory, &[&flags[..], &["--name", "worker", "--join", &cluster.peer]].concat()).await;

    let with_key = async |key: &str| {
        let request = Request::get("/api").header("host", "shop.localhost").header("x-api-key", key);
        raw::send(&worker.http, request.body(Full::default()).unwrap()).await.unwrap().status
    };
    let over_tls = async {
        let stream = connect(&worker.https, "tls.localhost", &authority.client(&["http/1.1"])).await.ok()?;
        Some(send_h1(stream, secure("tls.localhost")).await.unwrap().status)
    };
    let public = async {
        let status = raw::get(&worker.http, "shop.localhost", "/").await.unwrap().status;
        connect(&worker.https, "shop.localhost", &authority.client(&[])).await.expect_err("the host has no certificate");
        kill_process(control, Signal::CONT).unwrap();
        status
    };
    assert_eq!(tokio::join!(with_key(KEY), with_key("wrong"), over_tls, public), (200, 401, Some(200), 200));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prune_keeps_the_certificate_of_a_shared_host_and_delete_names_its_loss() {
    let (authority, node) = (Authority::new(), server().await);
    let labelled = |name: &str, route: &str| app(route).replace("{name: hello}", &format!("{{name: {name}, labels: {{repo: shop}}}}"));
    let owner = labelled("owner", "{host: hello.localhost, tls: {secret: web}}");
    let [api, other] = ["api", "other"].map(|name| labelled(name, &format!("{{host: hello.localhost, path: /{name}}}")));
    let certificate = secret("web", &authority.issue(&["hello.localhost"], 2100));
    run(&node, "apply", &format!("{certificate}---\n{owner}---\n{api}---\n{other}")).expect(0);

    let loss = "the route hello.localhost/api loses the protection of `tls`";
    let prune = format!("-f {} --prune -l repo=shop", node.write("api.yaml", &api).display());
    let pruned = node.run(&format!("apply {prune} --yes")).expect(0);
    assert!(pruned.err.contains("app owner is not pruned: a remaining route of hello.localhost uses its certificate"), "{pruned:?}");
    node.run(&format!("plan {prune}")).expect(0);
    assert!(pruned.out.contains("app/other deleted"), "{pruned:?}");
    connect(&node.https, "hello.localhost", &authority.client(&[])).await.expect("the host keeps its certificate");

    let unconfirmed = node.run("delete app owner");
    assert!(unconfirmed.code != 0 && unconfirmed.err.contains(loss), "{unconfirmed:?}");
    let both = node.run("delete app owner api --yes").expect(0);
    assert!(!both.err.contains("loses"), "{both:?}");
}

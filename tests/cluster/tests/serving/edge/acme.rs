//! `tls: auto` and the Cluster object, with real processes and an issuer of the test's own. No route may have `tls: auto` before the
//! Cluster names that issuer.

#[path = "acme/pebble.rs"]
mod pebble;

use std::{collections::BTreeSet, future::ready, sync::atomic::Ordering::Relaxed, time::Instant};

use cluster_tests::{
    DEADLINE,
    cluster::Cluster,
    eventually, free_address, guest,
    node::{CommandOutput, Node, server_command},
    raw,
    tls::{Authority, connect, send_h1},
};
use http::Request;
use http_body_util::Full;
use serde_json::Value;
use tempfile::{TempDir, tempdir};

use self::pebble::{Mode, Pebble};

/// The server looks up no name below `invalid`.
const HOST: &str = "shop.invalid";

const DAY_S: u64 = 86_400;

fn settings(spec: &str) -> String {
    format!("apiVersion: shoal.dev/v1\nkind: Cluster\nmetadata: {{name: cluster}}\nspec: {{{spec}}}\n")
}

fn issuer(directory: &str, user: &str) -> String {
    settings(&format!("acme: {{directory: \"{directory}\", email: {user}@shop.invalid}}"))
}

fn app(name: &str, routes: &str) -> String {
    let head = format!("apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: {name}}}\nspec:\n  components:\n");
    format!("{head}    web: {{source: {}, routes: [{routes}]}}\n", guest("hello").display())
}

fn auto(name: &str) -> String {
    app(name, &format!("{{host: {name}.invalid, tls: auto}}"))
}

/// A server with a TLS listener, which trusts the endpoint of `pebble`.
async fn server(pebble: &Pebble, directory: TempDir, flags: &[&str]) -> Node {
    let mut command = server_command(&directory.path().join("data"), &directory.path().join("ready.json"));
    command.args(["--https", "127.0.0.1:0", "--profile", "wan"]).args(flags).env("SSL_CERT_FILE", pebble.trust_file());
    Node::spawn_with_shared_code(directory, command).await
}

/// One server whose Cluster names `directory`, and to which the hosts lead.
async fn single(pebble: &Pebble, directory: &str) -> Node {
    let node = server(pebble, tempdir().unwrap(), &[]).await;
    node.apply(&issuer(directory, "ops")).expect(0);
    pebble.lead_to([&node]);
    node
}

/// Applies an app whose route has the certificate of the Secret `own`, and returns its authority.
fn apply_with_secret(node: &Node, name: &str) -> Authority {
    let authority = Authority::new();
    let (chain, key) = authority.issue(&["a.localhost", HOST], 2100);
    let (chain, key) = (node.write("own.crt", &chain), node.write("own.key", &key));
    node.shoal(&["secret", "set", "own", "--type", "tls", "--cert", chain.to_str().unwrap(), "--key", key.to_str().unwrap()]).expect(0);
    node.apply(&app(name, "{host: shop.invalid, tls: {secret: own}}")).expect(0);
    authority
}

/// Sends a request over TLS, and returns the verified certificate if the component has answered.
async fn fetch(pebble: &Pebble, node: &Node, host: &str) -> anyhow::Result<Vec<u8>> {
    let stream = connect(&node.https, host, &pebble.client).await?;
    let certificate = stream.get_ref().1.peer_certificates().unwrap()[0].to_vec();
    let answer = send_h1(stream, Request::get("/").header("host", host).body(Full::default())?).await?;
    anyhow::ensure!(answer.status == 200, "{answer:?}");
    Ok(certificate)
}

async fn certificate(pebble: &Pebble, node: &Node, host: &str) -> Vec<u8> {
    eventually("a response after a verified handshake", || async { fetch(pebble, node, host).await.ok() }).await
}

async fn until_status(node: &Node, host: &str, status: u16) {
    let what = format!("status {status} for {host}");
    eventually(&what, || async { raw::get(&node.http, host, "/").await.ok().filter(|answer| answer.status == status) }).await;
}

/// What `why` says about `host`, once that has `text`.
async fn until_why(node: &Node, host: &str, text: &str) -> String {
    eventually(text, || ready(Some(words(&node.shoal(&["why", &format!("https://{host}/")]))).filter(|said| said.contains(text)))).await
}

async fn until_metric(node: &Node, line: &str) {
    let has_line = |answer: &raw::Answer| answer.body.lines().any(|one| one.ends_with(line));
    eventually(line, || async { raw::get(&node.metrics, "localhost", "/metrics").await.ok().filter(has_line) }).await;
}

/// All output, wherever its lines are wrapped.
fn words(output: &CommandOutput) -> String {
    output.out.split_whitespace().chain(output.err.split_whitespace()).collect::<Vec<_>>().join(" ")
}

#[track_caller]
fn check_has(text: &str, parts: &[&str]) {
    parts.iter().for_each(|part| assert!(text.contains(part), "no `{part}` in: {text}"));
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_answers_challenges_and_a_new_leader_finishes_an_order() {
    let Some(pebble) = Pebble::start(DAY_S).await else { return };
    let mut cluster = Cluster::from_nodes(vec![server(&pebble, tempdir().unwrap(), &["--name", "node-a"]).await]);
    let token = cluster.nodes[0].write("token", cluster.nodes[0].ready()["join"]["server"].as_str().unwrap());
    for name in ["node-b", "node-c"] {
        let flags = ["--name", name, "--join", &cluster.peer, "--token-file", token.to_str().unwrap()];
        cluster.nodes.push(server(&pebble, tempdir().unwrap(), &flags).await);
    }
    cluster.until_members(3, 3).await;
    pebble.lead_to(&cluster.nodes);
    let shop = app("shop", "{host: shop.invalid, tls: auto}, {host: plain.invalid}").replace("routes:", "scale: {perNode: true}, routes:");
    let applied = cluster.nodes[1].apply(&format!("{}---\n{shop}", issuer(&pebble.directory, "ops"))).expect(0);
    check_has(&words(&applied), &["E0516", &pebble.directory, "terms"]);
    let mut certificates = BTreeSet::new();
    for node in &cluster.nodes {
        certificates.insert(certificate(&pebble, node, HOST).await);
        until_status(node, HOST, 308).await;
    }
    let validations = pebble.validations();
    let asked: BTreeSet<_> = validations.iter().map(|one| &one.gateway).collect();
    assert_eq!((certificates.len(), asked.len()), (1, 3), "{validations:?}");
    check_challenges(&cluster.nodes[2], &validations[0].thumbprint).await;
    check_has(&until_why(&cluster.nodes[2], HOST, "valid until").await, &["renews it by"]);

    pebble.balancer.mode.send_replace(Mode::Hold);
    let before = pebble.balancer.arrived.load(Relaxed);
    cluster.nodes[0].apply(&auto("blog").replace("routes:", "scale: {perNode: true}, routes:")).expect(0);
    eventually("a validation", || ready((pebble.balancer.arrived.load(Relaxed) > before).then_some(()))).await;
    let leader = cluster.leader().await;
    cluster.nodes.remove(leader).cut_power();
    pebble.lead_to(&cluster.nodes);
    for node in &cluster.nodes {
        certificate(&pebble, node, "blog.invalid").await;
        assert!(certificates.contains(&certificate(&pebble, node, HOST).await));
    }
    assert!(pebble.validations().iter().all(|one| one.thumbprint == validations[0].thumbprint), "the new leader has another account");
}

/// Only well-formed tokens of hosts with `tls: auto` are echoed.
async fn check_challenges(node: &Node, thumbprint: &str) {
    let token = "Az09-_".repeat(7);
    let get = async |host: &str, token: &str| raw::get(&node.http, host, &format!("/.well-known/acme-challenge/{token}")).await.unwrap();
    let answer = get(HOST, &token).await;
    assert_eq!((answer.status, answer.header("content-type"), &answer.body), (200, "text/plain", &format!("{token}.{thumbprint}")));
    for wrong in [String::new(), "short".to_owned(), format!("{token}%3Cb%3E"), format!("{token}/more"), token.repeat(7)] {
        assert_eq!(get(HOST, &wrong).await.status, 308, "{wrong}");
    }
    assert!(get("plain.invalid", &token).await.body.starts_with("Hello"));
    assert_eq!(get("unknown.invalid", &token).await.status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn renews_when_the_issuer_asks_without_a_failed_request() {
    // The leader asks after a tenth of the lifetime. Two thirds of it are beyond the deadline.
    let Some(pebble) = Pebble::start(120).await else { return };
    let (directory, asked) = pebble.with_early_renewal().await;
    let node = single(&pebble, &directory).await;
    node.apply(&auto("shop")).expect(0);
    let (first, began) = (certificate(&pebble, &node, HOST).await, Instant::now());
    eventually("the question when to renew", || ready(asked.borrow().clone())).await;
    while fetch(&pebble, &node, HOST).await.expect("no request fails") == first {
        assert!(began.elapsed() < DEADLINE, "the certificate was not renewed");
    }
    let id = asked.borrow().clone().unwrap();
    for part in id.split('.').map(|part| data_encoding::BASE64URL_NOPAD.decode(part.as_bytes()).unwrap()) {
        assert!(part.len() > 4 && first.windows(part.len()).any(|window| window == part), "{id} is not of the certificate");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn takes_over_from_a_secret_and_renews_by_the_lifetime() {
    let Some(pebble) = Pebble::start(12).await else { return };
    let node = single(&pebble, &pebble.directory).await;
    let own = apply_with_secret(&node, "shop").client(&[]);
    pebble.balancer.mode.send_replace(Mode::Elsewhere);
    check_has(&node.apply(&auto("shop")).expect(0).out, &["https://shop.invalid:"]);
    until_why(&node, HOST, "the issuer said").await;
    connect(&node.https, HOST, &own).await.expect("the earlier certificate serves");
    until_status(&node, HOST, 308).await;

    pebble.lead_to([&node]);
    node.apply(&issuer(&pebble.directory, "other")).expect(0);
    let first = certificate(&pebble, &node, HOST).await;
    eventually("another certificate", || async { fetch(&pebble, &node, HOST).await.ok().filter(|next| *next != first) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn explains_failed_orders_and_orders_again_when_the_cluster_changes() {
    let Some(mut pebble) = Pebble::start(DAY_S).await else { return };
    let closed = format!("https://{}/dir", free_address());
    let node = single(&pebble, &closed).await;
    let applied = node.apply(&app("shop", "{host: shop.invalid, tls: auto}, {host: shop.invalid, path: /open, tls: auto, https: both}"));
    check_has(&applied.expect(0).out, &[&format!("https://{HOST}:")]);
    until_status(&node, HOST, 308).await;
    assert_eq!(raw::get(&node.http, HOST, "/open").await.unwrap().status, 200);
    check_has(&until_why(&node, HOST, "connecting to 127.0.0.1").await, &["E0516", "check `acme` of the Cluster"]);

    pebble.balancer.mode.send_replace(Mode::Elsewhere);
    node.apply(&issuer(&pebble.directory, "ops")).expect(0);
    check_has(&until_why(&node, HOST, "the issuer said").await, &["404", "(unauthorized)", "the next attempt is at", "port 80"]);
    check_has(&words(&node.shoal(&["events"]).expect(0)), &["CertificateFailed", "(unauthorized)"]);
    let metrics = raw::get(&node.metrics, "localhost", "/metrics").await.unwrap().body;
    assert!(metrics.contains("shoal_acme_orders_failed_total ") && !metrics.contains("shoal_acme_orders_failed_total 0"), "{metrics}");
    until_metric(&node, "acme_certificates_missing 1").await;

    // After two failures the next order is minutes away. This issuer has also lost the account.
    let challenge = raw::get(&node.http, HOST, &format!("/.well-known/acme-challenge/{}", "t".repeat(43))).await.unwrap().body;
    let outdated = challenge.split_once('.').map(|(_, thumbprint)| thumbprint.to_owned());
    pebble.restart().await;
    pebble.balancer.mode.send_replace(Mode::Forward { gateways: vec![node.http.clone()], outdated });
    node.apply(&issuer(&pebble.directory, "other")).expect(0);
    let first = certificate(&pebble, &node, HOST).await;
    until_status(&node, HOST, 308).await;
    check_has(&node.shoal(&["describe", "app", "shop"]).expect(0).out, &["https://shop.invalid:"]);
    until_metric(&node, "acme_certificates_issued_total 1").await;
    until_metric(&node, "acme_certificates_missing 0").await;

    // A mistaken issuer costs no certificate, and leaves no warning.
    node.apply(&issuer(&closed, "ops")).expect(0);
    until_why(&node, HOST, "connecting to 127.0.0.1").await;
    assert_eq!(fetch(&pebble, &node, HOST).await.unwrap(), first);
    node.apply(&issuer(&pebble.directory, "ops")).expect(0);
    assert!(!until_why(&node, HOST, "renews it by").await.contains("E0516"));
    assert_eq!(pebble.orders(HOST), 1);
}

/// Saves the cluster of `node` with its key, and starts a restored copy.
async fn restored(pebble: &Pebble, node: &Node, flags: &[&str]) -> Node {
    let directory = tempdir().unwrap();
    let [file, data, own] = [directory.path().join("all.backup"), directory.path().join("data"), node.data()];
    let [file, data, own] = [&file, &data, &own].map(|path| path.to_str().unwrap());
    node.shoal(&["snapshot", "save", file, "--with-artifacts", "--with-keys", "--data-dir", own]).expect(0);
    node.shoal(&[&["snapshot", "restore", file, "--data-dir", data], flags].concat()).expect(0);
    server(pebble, directory, &[]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn keeps_account_and_certificate_through_deletion_restart_and_restore() {
    let Some(pebble) = Pebble::start(DAY_S).await else { return };
    let node = single(&pebble, &pebble.directory).await;
    node.apply(&auto("shop")).expect(0);
    let first = certificate(&pebble, &node, HOST).await;
    let secrets = node.shoal(&["get", "secrets", "-A", "-o", "name"]).expect(0).out;
    assert!(secrets.lines().count() == 1 && secrets.contains("acme-"), "only the certificate is a Secret: {secrets}");
    node.shoal(&["delete", "app", "shop", "--yes"]).expect(0);
    until_status(&node, HOST, 404).await;
    node.apply(&auto("shop")).expect(0);
    assert_eq!(certificate(&pebble, &node, HOST).await, first);
    let node = server(&pebble, node.cut_power(), &[]).await;
    assert_eq!(certificate(&pebble, &node, HOST).await, first);

    let drill = restored(&pebble, &node, &["--drill"]).await;
    assert_eq!(certificate(&pebble, &drill, HOST).await, first);
    drill.apply(&auto("drill")).expect(0);
    until_why(&drill, "drill.invalid", "drill, which orders no certificates").await;
    let copy = restored(&pebble, &node, &[]).await;
    pebble.lead_to([&copy]);
    copy.apply(&auto("blog")).expect(0);
    // Any other order was due before this one.
    certificate(&pebble, &copy, "blog.invalid").await;
    assert_eq!(certificate(&pebble, &copy, HOST).await, first);
    let validations = pebble.validations();
    assert_eq!((pebble.orders(HOST), pebble.balancer.arrived.load(Relaxed)), (1, validations.len()), "{validations:?}");
    assert!(validations.iter().all(|one| one.thumbprint == validations[0].thumbprint), "{validations:?}");
}

fn plan(node: &Node, manifest: &str) -> CommandOutput {
    node.shoal(&["plan", "-f", node.write("plan.yaml", manifest).to_str().unwrap()])
}

#[tokio::test(flavor = "multi_thread")]
async fn admins_apply_the_cluster_and_plan_checks_automatic_routes() {
    let node = Node::start_in(tempdir().unwrap(), &["--https", "127.0.0.1:0"]).await;
    let stored = || serde_json::from_str::<Value>(&node.shoal(&["get", "cluster", "-o", "json"]).expect(0).out).unwrap()["spec"].clone();
    let directory = format!("https://{}/dir", free_address());
    let cluster = issuer(&directory, "ops");
    check_has(&words(&plan(&node, &format!("{cluster}---\n{}", auto("shop")))), &["E0516", &directory, "terms"]);
    node.apply(&cluster).expect(0);
    assert_eq!(stored()["acme"]["directory"], directory);
    check_has(&words(&node.apply(&node.shoal(&["get", "cluster", "-o", "yaml"]).expect(0).out).expect(0)), &["unchanged"]);
    check_has(&words(&plan(&node, &issuer(&directory, "other"))), &["ops@shop.invalid", "other@shop.invalid"]);
    for wrong in ["acme: {directory: \"http://ca.invalid/\"}", "acme: {email: nobody}", "trustedProxies: [10.0.0.0/33]"] {
        check_has(&words(&plan(&node, &settings(wrong))), &["E0106"]);
    }

    let mut create = node.command(&["token", "create", "ci", "--role", "deployer", "-o", "json"]);
    let created = CommandOutput::from(create.env_remove("SHOAL_SERVER").arg("--data-dir").arg(node.data()).output().unwrap()).expect(0);
    let token: Value = serde_json::from_str(&created.out).unwrap();
    let mut apply = node.command(&["apply", "-f", node.write("reset.yaml", &settings("")).to_str().unwrap()]);
    let refused = CommandOutput::from(apply.env("SHOAL_TOKEN", token["token"].as_str().unwrap()).output().unwrap());
    assert!(refused.code != 0 && refused.err.contains("admin"), "{refused:?}");
    assert_eq!(stored()["acme"]["directory"], directory);

    apply_with_secret(&node, "own");
    check_has(&words(&plan(&node, &app("other", "{host: shop.invalid, path: /a, tls: auto}"))), &["E0420"]);
    let both = app("both", "{host: a.localhost, tls: auto}, {host: a.localhost, path: /a, tls: {secret: own}}");
    check_has(&words(&plan(&node, &both)), &["E0420"]);
    check_has(&words(&plan(&node, &app("any", "{host: \"*.shop.invalid\", tls: auto}"))), &["wildcard", "tls: {secret: NAME}"]);

    node.apply(&settings("")).expect(0);
    assert_eq!(stored()["acme"]["directory"], directory, "an omitted setting stays");
    node.apply(&settings("acme: {}")).expect(0);
    assert!(stored()["acme"]["directory"].is_null(), "{}", stored());
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_trust_the_proxies_of_the_cluster_unless_they_have_their_own() {
    let first = Node::start_in(tempdir().unwrap(), &["--https", "127.0.0.1:0", "--name", "node-a"]).await;
    let token = first.write("token", first.ready()["join"]["worker"].as_str().unwrap());
    let join = ["--name", "node-b", "--join", first.ready()["peer"].as_str().unwrap(), "--token-file", token.to_str().unwrap()];
    let flags = [join.as_slice(), &["--https", "127.0.0.1:0", "--trusted-proxies", "10.0.0.0/8"]].concat();
    let own = Node::start_worker_in(tempdir().unwrap(), &flags).await;
    // Only a trusted proxy can say that the client has used TLS.
    let until = async |node: &Node, status: u16| {
        let request = || Request::get("/").header("host", "hello.localhost").header("x-forwarded-proto", "https").body(Full::default());
        let send = || async { raw::send(&node.http, request().unwrap()).await.ok().filter(|answer| answer.status == status) };
        eventually(&format!("status {status}"), send).await;
    };
    first.apply(&settings("trustedProxies: [127.0.0.0/8]")).expect(0);
    first.apply(&app("hello", "{host: hello.localhost, https: redirect}")).expect(0);
    until(&first, 200).await;
    until(&own, 308).await;
    first.apply(&settings("trustedProxies: []")).expect(0);
    until(&first, 308).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_release_gets_its_certificate_first_and_a_tried_issuer_costs_none() {
    let Some(pebble) = Pebble::start(DAY_S).await else { return };
    let node = single(&pebble, &pebble.directory).await;
    node.apply(&app("shop", "{host: old.invalid}")).expect(0);
    let moved = app("shop", "{host: old.invalid, redirect: 'https://shop.invalid'}, {host: shop.invalid, tls: auto}");
    node.apply(&format!("{moved}  rollout: {{steps: [{{weight: 50}}]}}\n")).expect(0);
    assert_eq!(pebble.orders(HOST), 1, "the step begins after the order");
    let first = certificate(&pebble, &node, HOST).await;

    // Another URL counts as another issuer.
    let other = issuer(&pebble.with_early_renewal().await.0, "ops");
    let outdated = pebble.validations().pop().map(|validation| validation.thumbprint);
    pebble.balancer.mode.send_replace(Mode::Forward { gateways: vec![node.http.clone()], outdated });
    check_has(&words(&plan(&node, &other)), &["the certificates of shop.invalid are replaced"]);
    check_has(&words(&node.apply(&other).expect(0)), &["the certificates of shop.invalid are replaced"]);
    eventually("another certificate", || async { fetch(&pebble, &node, HOST).await.ok().filter(|found| *found != first) }).await;
    node.apply(&issuer(&pebble.directory, "ops")).expect(0);
    eventually("the first one again", || async { fetch(&pebble, &node, HOST).await.ok().filter(|found| *found == first) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_issuer_is_asked_again_when_it_says() {
    let Some(pebble) = Pebble::start(DAY_S).await else { return };
    let asked = std::sync::Arc::new(std::sync::OnceLock::new());
    let busy = cluster_tests::registry::scripted(move |_, _, stream| {
        let head = if asked.set(()).is_ok() { "503 X\r\nretry-after: 0" } else { "429 X\r\nretry-after: 86400" };
        crate::sources::respond(stream, head, br#"{"type": "urn:ietf:params:acme:error:rateLimited", "detail": "too many"}"#)
    });
    let node = single(&pebble, &format!("http://{busy}/dir")).await;
    node.apply(&auto("shop")).expect(0);
    let said = until_why(&node, HOST, "too many (rateLimited)").await;
    let time = said.split("takes no order before ").nth(1).and_then(|rest| rest.split(';').next()).expect(&said);
    check_has(&said, &[&format!("the next attempt is at {time}"), "wait: the issuer"]);
}

//! Directories as apps: `source: ./site` and `shoal dev ./site` serve a web site. Also the changes that `shoal dev` detects.

use std::{fs, path::Path, process::Stdio};

use bytes::Bytes;
use cluster_tests::{
    binary,
    cluster::Cluster,
    eventually,
    node::{Node, kill},
    raw::{self, Answer},
    tls::{Authority, connect, send_h1, send_h2},
};
use http::Request;
use http_body_util::Full;
use model::id::Digest;

const MANIFEST: &str = "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {name: site}\nspec:\n  components:\n    web:\n      source: ./site\n      \
                        routes: [{host: site.localhost}]\n";

pub fn write(directory: &Path, files: &[(&str, &str)]) {
    for (name, text) in files {
        let path = directory.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
}

async fn ask(node: &Node, method: &str, path: &str, header: (&str, &str)) -> Answer {
    let request = Request::builder().method(method).uri(path).header("host", "site.localhost").header(header.0, header.1);
    raw::send(&node.http, request.body(Full::new(Bytes::new())).unwrap()).await.unwrap()
}

async fn upload(node: &Node, bytes: Vec<u8>) -> Digest {
    let digest = Digest::of(&bytes);
    let request = Request::put(format!("/v1/artifacts/{digest}")).header("host", "localhost").body(Full::new(bytes.into())).unwrap();
    assert_eq!(raw::send(&node.api, request).await.unwrap().status, 201);
    digest
}

/// [`MANIFEST`] with more `fields` of its component.
fn manifest(fields: &[&str]) -> String {
    fields.iter().fold(MANIFEST.to_owned(), |manifest, field| format!("{manifest}      {field}\n"))
}

/// Checks the status and the body for each path, or where it redirects to.
async fn check(node: &Node, expected: &[(&str, u16, &str)]) {
    for (path, status, text) in expected {
        let answer = ask(node, "GET", path, ("accept", "*/*")).await;
        let found = if answer.status / 100 == 3 { answer.header("location") } else { &answer.body };
        assert_eq!((answer.status, found), (*status, *text), "{path}");
    }
}

async fn until_home(node: &Node, text: &str) {
    eventually(&format!("the page is `{text}`"), || async {
        raw::get(&node.http, "site.localhost", "/").await.ok().filter(|answer| answer.status == 200 && answer.body == text)
    })
    .await;
}

/// A node whose certificate for the site is one of `authority`.
async fn start_with_https(authority: &Authority) -> Node {
    let directory = tempfile::tempdir().unwrap();
    let certificates = directory.path().join("certificates");
    fs::create_dir(&certificates).unwrap();
    authority.write(&certificates, "site.localhost");
    Node::start_in(directory, &["--https", "127.0.0.1:0", "--cert-dir", certificates.to_str().unwrap()]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn serves_a_directory_over_both_versions_of_http() {
    let authority = Authority::new();
    let node = start_with_https(&authority).await;
    let (site, large) = (node.data().with_file_name("site"), "0123456789".repeat(60_000));
    write(&site, &[("index.html", "home"), ("1.4/index.html", "docs"), ("about.html", "about"), ("cafe\u{301} b.txt", "name")]);
    write(&site, &[("404.html", "lost"), ("large.txt", &large), (".env", "secret")]);
    std::os::unix::fs::symlink("1.4", site.join("latest")).unwrap();
    // More files, and longer paths, than a manifest can list.
    (0..1_200).for_each(|page| write(&site, &[(&format!("{}/{page}.html", "reference-".repeat(20)), "page")]));
    node.apply(MANIFEST).expect(0);
    let last = format!("/{}/1199", "reference-".repeat(20));
    check(&node, &[("/?x=1", 200, "home"), ("/latest/", 200, "docs"), ("/about", 200, "about"), ("/caf%C3%A9%20b.txt", 200, "name")]).await;
    check(&node, &[(&last, 200, "page"), ("/.env", 404, "lost"), ("/latest?x=1", 301, "./latest/?x=1"), ("/about/", 302, "../about")])
        .await;
    assert_eq!(ask(&node, "POST", "/", ("accept", "*/*")).await.status, 405);
    let compressed = ask(&node, "GET", "/large.txt", ("accept-encoding", "gzip, br")).await;
    assert!(compressed.header("content-encoding") == "br" && compressed.body.len() < 1_000, "{:?}", compressed.headers);

    let tag = ask(&node, "GET", "/large.txt", ("accept", "*/*")).await.header("etag").to_owned();
    for protocol in ["http/1.1", "h2"] {
        for (method, (name, value), status, length, part, body) in [
            ("GET", ("accept", "*/*"), 200, "600000", "", large.as_str()),
            ("HEAD", ("accept", "*/*"), 200, "600000", "", ""),
            ("GET", ("range", "bytes=299995-300004"), 206, "10", "bytes 299995-300004/600000", "5678901234"),
            ("GET", ("range", "bytes=600000-"), 416, "", "bytes */600000", ""),
            ("GET", ("if-none-match", &tag), 304, "", "", ""),
        ] {
            let request = Request::builder().method(method).uri("https://site.localhost/large.txt").header("host", "site.localhost");
            let request = request.header(name, value).body(Full::default()).unwrap();
            let stream = connect(&node.https, "site.localhost", &authority.client(&[protocol])).await.unwrap();
            let answer = if protocol == "h2" { send_h2(stream, request).await } else { send_h1(stream, request).await }.unwrap();
            // HTTP/2 leaves out a length of 0.
            let found = (answer.status, answer.header("content-length").trim_start_matches('0'), answer.header("content-range"));
            assert_eq!(found, (status, length, part), "{protocol} {method} {name}");
            assert!(answer.body == body, "{protocol} {method} {name}: {:.80}", answer.body);
        }
    }

    // A single-page app draws unknown paths itself; a missing style sheet is still 404.
    let applied = node.apply(&manifest(&["env: {FALLBACK: index.htm}"])).expect(1);
    assert!(applied.err.contains("E0213") && applied.err.contains("no such file"), "{applied:?}");
    node.apply(&manifest(&["env: {FALLBACK: index.html}"])).expect(0);
    check(&node, &[("/orders/7", 200, "home"), ("/missing.css", 404, "lost")]).await;
    assert_eq!(ask(&node, "GET", "/users/ada.lovelace", ("accept", "text/html")).await.body, "home");
    assert_eq!(node.stop().await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn open_tabs_find_their_scripts_on_a_node_that_never_had_them() {
    let cluster = Cluster::start(1, 1).await;
    let (server, worker) = (&cluster.nodes[0], &cluster.nodes[1]);
    let deploy = |files: &[(&str, &str)], node: &str| {
        let site = server.data().with_file_name("site");
        let _ = fs::remove_dir_all(&site);
        write(&site, files);
        let text = manifest(&[&format!("placement: {{nodeSelector: {{node: {node}}}}}")]);
        server.write("app.yaml", &text.replace(".localhost}]", ".localhost}, {host: site.localhost, path: /docs, rewrite: /}]"));
        // Without a standby, which would answer for the files that it has.
        server.shoal(&["apply", "-f", "app.yaml", "--no-gate"]).expect(0)
    };
    let first = [("index.html", "one"), ("assets/lazy-DRn5ISkt.js", "lazy one"), ("removed.js", "removed"), ("404.html", "lost")];
    deploy(&first, "node-a");
    assert!(deploy(&first, "node-a").err.contains("unchanged"));
    for node in &cluster.nodes {
        until_home(node, "one").await;
        check(node, &[("/docs?x=1", 301, "./docs/?x=1"), ("/docs/", 200, "one"), ("/docs/removed.js", 200, "removed")]).await;
        assert_eq!(ask(node, "HEAD", "/removed.js", ("accept", "*/*")).await.header("content-length"), "7");
    }

    deploy(&[("index.html", "two"), ("assets/lazy-CZyOD9hy.js", "lazy two"), ("404.html", "lost")], "node-b");
    let scripts = [("/assets/lazy-DRn5ISkt.js", 200, "lazy one"), ("/assets/lazy-CZyOD9hy.js", 200, "lazy two")];
    for node in &cluster.nodes {
        until_home(node, "two").await;
        check(node, &[scripts[0], scripts[1], ("/removed.js", 404, "lost")]).await;
    }
    let before = worker.child("worker").unwrap();
    kill(before);
    eventually("another worker", || async { worker.child("worker").filter(|now| *now != before) }).await;
    until_home(worker, "two").await;
    check(worker, &scripts).await;

    let printed = server.shoal(&["get", "app", "site", "-o", "yaml"]).expect(0).out;
    assert!(server.apply(&printed).expect(0).err.contains("unchanged"), "{printed}");
    server.shoal(&["rollout", "undo", "app/site"]).expect(0);
    until_home(server, "one").await;
    check(server, &[scripts[0], scripts[1], ("/removed.js", 200, "removed")]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_site_idles_is_refused_when_damaged_keeps_guarded_files_and_takes_further_ones() {
    let node = Node::start().await;
    write(node.data().parent().unwrap(), &[("site/index.html", "home"), ("extra.txt", "extra")]);
    node.apply(&manifest(&["scale: {min: 0, max: 2, stabilize: {down: 1s}}", "health: {http: {path: /}}"])).expect(0);
    eventually("an idle app", || async { node.shoal(&["get", "apps"]).out.contains("idle").then_some(()) }).await;
    check(&node, &[("/", 200, "home")]).await;

    let mut damaged = site::pack(&[("index.html".to_owned(), b"other".to_vec())]).unwrap();
    damaged[20] ^= 1;
    let digest = upload(&node, damaged).await;
    let refused = node.apply(&MANIFEST.replace("./site", &format!("\"{digest}\"")));
    assert!(refused.code != 0 && refused.err.contains("E0213"), "{refused:?}");

    // What needed a key does not become public through a later revision.
    let site = node.data().with_file_name("site");
    node.write("key", "key");
    node.shoal(&["secret", "set", "keys", "--type", "apiKeys", "--from-file", "ada=key"]).expect(0);
    write(&site, &[("admin-a0b12cfe.js", "internal")]);
    node.apply(&MANIFEST.replace(".localhost}", ".localhost, auth: {apiKeys: {secret: keys}}}")).expect(0);
    fs::remove_file(site.join("admin-a0b12cfe.js")).unwrap();
    node.write("app.yaml", &MANIFEST.replace(".localhost}", ".localhost, auth: none}"));
    let plan = node.shoal(&["plan", "-f", "app.yaml"]).expect(2).out;
    assert!(plan.contains("files of web: /") && !plan.contains("compile"), "{plan}");
    node.shoal(&["apply", "-f", "app.yaml", "--no-gate", "--yes"]).expect(0);
    until_home(&node, "home").await;
    assert_eq!(ask(&node, "GET", "/admin-a0b12cfe.js", ("accept", "*/*")).await.status, 404);

    let stored = upload(&node, b"stored".to_vec()).await;
    let local = "{from: ./extra.txt, to: /www/extra.txt}";
    node.write("app.yaml", &manifest(&[&format!("files: [{local}, {{from: \"{stored}\", to: /www/stored.txt}}]")]));
    node.run("plan -f app.yaml --out plan.json").expect(2);
    node.run("apply --plan plan.json").expect(0);
    check(&node, &[("/", 200, "home"), ("/extra.txt", 200, "extra"), ("/stored.txt", 200, "stored")]).await;
    assert_eq!(node.stop().await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_site_beside_its_manifest_publishes_no_input_and_no_key() {
    let node = Node::start().await;
    let secret = "apiVersion: shoal.dev/v1\nkind: Secret\nmetadata: {name: db}\nspec: {data: {password: {fromFile: ./password}}}\n";
    let site = manifest(&["files: [{from: ./example.yaml, to: /www/example.yaml}]"]).replace("./site", ".");
    let private =
        [("app.yaml", &*site), ("secret.yaml", secret), ("password", "a"), ("vars", "A=1"), ("id", "-----BEGIN PRIVATE KEY-----")];
    let project = node.data().with_file_name("project");
    write(&project, &private);
    write(&project, &[("index.html", "home"), ("example.yaml", MANIFEST)]);
    let planned = node.run("plan -f project/app.yaml --var-file project/vars --out project/plan.json").expect(2).err;
    assert!(planned.contains("leaves out app.yaml, id, password, secret.yaml, vars:"), "{planned}");
    for command in ["apply --plan project/plan.json", "apply -f project/app.yaml -f project/secret.yaml --var-file project/vars"] {
        node.run(command).expect(0);
        check(&node, &[("/", 200, "home"), ("/example.yaml", 200, MANIFEST)]).await;
        for name in private.iter().map(|(name, _)| *name).chain(["plan.json"]) {
            assert_eq!(ask(&node, "GET", &format!("/{name}"), ("accept", "*/*")).await.status, 404, "{name}");
        }
    }
    write(&project, &[("_headers", "/*\n  X-Frame-Options: DENY")]);
    assert!(node.run("apply -f project/app.yaml").expect(1).err.contains("`responseHeaders` in routes"));
}

#[tokio::test(flavor = "multi_thread")]
async fn dev_serves_a_directory_and_its_changes() {
    let directory = tempfile::tempdir().unwrap();
    write(directory.path(), &[("site/index.html", "one")]);
    let page = directory.path().join("site/index.html");
    let mut dev = std::process::Command::new(binary());
    dev.args(["dev", "./site", "--api", "127.0.0.1:0", "--http", "127.0.0.1:0", "--data-dir"]).arg(directory.path().join("data"));
    dev.arg("--ready-file").arg(directory.path().join("ready.json")).current_dir(directory.path()).stdin(Stdio::null());
    let node = Node::spawn(directory, dev).await;
    for text in ["one", "two"] {
        fs::write(&page, text).unwrap();
        until_home(&node, text).await;
    }
    assert_eq!(node.stop().await, 0);
}

/// Starts `shoal dev` in `directory` with additional `flags`.
async fn dev(directory: tempfile::TempDir, flags: &[&str]) -> Node {
    let mut dev = std::process::Command::new(binary());
    dev.args(["dev", "--api", "127.0.0.1:0", "--data-dir"]).arg(directory.path().join("data")).args(flags);
    dev.arg("--ready-file").arg(directory.path().join("ready.json")).current_dir(directory.path()).stdin(Stdio::null());
    Node::spawn(directory, dev).await
}

async fn until_served(node: &Node, host: &str) {
    eventually(&format!("{host} is served"), || async {
        let answer = raw::get(&node.http, host, "/").await.ok()?;
        (answer.status == 200).then_some(())
    })
    .await;
}

/// Missing Secrets and variables can be added without a restart.
#[tokio::test(flavor = "multi_thread")]
async fn dev_picks_up_secrets_and_variables_without_restart() {
    let directory = tempfile::tempdir().unwrap();
    let secret = "---\napiVersion: shoal.dev/v1\nkind: Secret\nmetadata: {name: own}\nspec: {data: {token: {fromFile: ./keys/token}}}\n";
    let app = MANIFEST
        .replace("spec:\n", "spec:\n  vars: {HOST: {}}\n")
        .replace("site.localhost", "\"${var.HOST}\"")
        .replace("./site\n", "./site\n      secrets: {OWN: {secret: own, key: token}, PASSWORD: {secret: db, key: password}}\n");
    write(directory.path(), &[("site/index.html", "home"), ("app.yaml", &format!("{app}{secret}"))]);
    let node = dev(directory, &["--http", "127.0.0.1:0", "--var-file", ".env"]).await;
    let root = node.data().parent().unwrap().to_owned();
    let until_logged = async |words: &str| eventually(words, || async { node.log().contains(words).then_some(()) }).await;
    until_logged("cannot read .env").await;
    write(&root, &[(".env", "HOST='one.localhost\n")]);
    until_logged(".env:1: the value of `HOST` begins with a ' that is not closed").await;
    write(&root, &[(".env", "NAME_OF=one\nexport HOST=\"${NAME_OF}.localhost\" # here\n")]);
    until_logged("the value `token` of the Secret `own`").await;
    write(&root, &[("keys/token", "t\n")]);
    until_logged("the Secret `db` does not exist").await;
    write(&root, &[("password", "open-sesame")]);
    node.write("db.yaml", &secret.replace("own", "db").replace("token: {fromFile: ./keys/token}", "password: {fromFile: ./password}"));
    node.shoal(&["apply", "-f", "db.yaml"]).expect(0);
    until_served(&node, "one.localhost").await;
    write(&root, &[(".env", "HOST=two.localhost\n")]);
    until_served(&node, "two.localhost").await;
    assert_eq!(node.stop().await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn dev_reuses_the_port_of_a_project() {
    let mut node = dev(tempfile::tempdir().unwrap(), &["--http", "127.0.0.1:0"]).await;
    let (data, before) = (node.data(), node.http.clone());
    node.terminate();
    assert_eq!(node.wait_for_exit().await, 0);
    let directory = node.kill_supervisor();
    // Simulates the free port that a second project gets.
    let port = before.rsplit_once(':').unwrap().1;
    fs::write(data.join("ports.json"), format!("{{\"--http\": [{port}]}}")).unwrap();
    let node = dev(directory, &[]).await;
    assert_eq!(node.http, before);
    assert_eq!(node.stop().await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_scripts_of_an_aborted_revision_stay_unless_it_was_a_preview() {
    let node = Node::start().await;
    let deploy = |files: &[(&str, &str)], rollout: &str| {
        let site = node.data().with_file_name("site");
        let _ = fs::remove_dir_all(&site);
        write(&site, files);
        node.apply(&format!("{MANIFEST}  rollout: {{{rollout}}}\n")).expect(0).err
    };
    deploy(&[("index.html", "one"), ("404.html", "lost")], "");
    let warned = deploy(&[("browser/index.html", "two"), ("a-DRn5ISkt.js", "hidden")], "strategy: blueGreen");
    assert!(warned.contains("loses its index.html"), "{warned}");
    node.run("rollout abort site").expect(0);
    assert!(!deploy(&[("index.html", "three"), ("a-CZyOD9hy.js", "seen"), ("plain.js", "")], "watch: 1h").contains("E0213"));
    node.run("rollout abort site").expect(0);
    until_home(&node, "one").await;
    eventually("the script", || async { (ask(&node, "GET", "/a-CZyOD9hy.js", ("accept", "*/*")).await.body == "seen").then_some(()) })
        .await;
    check(&node, &[("/a-DRn5ISkt.js", 404, "lost"), ("/plain.js", 404, "lost")]).await;
}

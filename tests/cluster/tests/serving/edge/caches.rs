//! What nginx with `proxy_cache` and Chromium keep of a site: public files, and no error, preview, unproven redirect or file behind `auth`.

use std::process::{Child, Command};

use cluster_tests::{browser::Browser, eventually, free_address, node::Node, raw, registry::is_installed};
use http::Request;

use crate::web_site::write;

const KEY: &str = "the-key-of-ada-0123456789";
const CACHED: &str = "host: site.localhost, responseHeaders: {cache-control: 'public, max-age=86400'}";

struct Nginx {
    address: String,
    process: Child,
}

impl Nginx {
    /// It stores whatever does not forbid it.
    async fn before(node: &Node) -> Self {
        let address = free_address();
        let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|name| format!("{name}_temp_path {name};")).concat();
        let proxy = format!("proxy_pass http://{}; proxy_set_header Host $host; proxy_cache all; proxy_cache_valid any 1h;", node.http);
        let server = format!("server {{ listen {address}; add_header Cache $upstream_cache_status always; location / {{ {proxy} }} }}");
        let http = format!("http {{ access_log off; {paths} proxy_cache_path cache keys_zone=all:1m; {server} }}");
        let file = node.write("nginx.conf", &format!("daemon off; master_process off; pid nginx.pid; events {{}} {http}"));
        let process = Command::new("nginx").args(["-e", "stderr", "-p"]).arg(file.with_file_name("")).arg("-c").arg(&file).spawn();
        let nginx = Self { address, process: process.expect("nginx starts") };
        eventually("nginx", || async { raw::get(&nginx.address, "site.localhost", "/").await.ok() }).await;
        nginx
    }

    async fn get(&self, path: &str, (name, value): (&str, &str)) -> String {
        let request = Request::get(path).header("host", "site.localhost").header(name, value).body(Default::default());
        let answer = raw::send(&self.address, request.expect("a request")).await.expect("an answer");
        format!("{} {}", answer.status, answer.header("cache"))
    }
}

impl Drop for Nginx {
    fn drop(&mut self) {
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}

/// Adds `files`, each with its name as its content.
fn deploy(node: &Node, files: &[&str], routes: &str, rollout: &str) {
    write(&node.data().with_file_name("site"), &files.iter().map(|name| (*name, *name)).collect::<Vec<_>>());
    let spec = format!("{{rollout: {{{rollout}}}, components: {{web: {{source: ./site, routes: [{{{CACHED}}}, {routes}]}}}}}}");
    node.apply(&format!("apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: site}}\nspec: {spec}\n")).expect(0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shared_cache_keeps_only_public_files() {
    if !is_installed("nginx") {
        return;
    }
    let node = Node::start().await;
    node.write("key", KEY);
    node.run("secret set keys --type apiKeys --from-file ada=key").expect(0);
    let (auth, limit) = ("auth: {apiKeys: {secret: keys}}", "rateLimit: {requests: 1, every: 24h}");
    let routes = format!("{{host: site.localhost, path: /a, {auth}}}, {{{CACHED}, path: /b, {auth}}}, {{{CACHED}, path: /c, {limit}}}");
    deploy(&node, &["index.html", "a/plan-3f2a1b4c.png", "b/plan.png"], &routes, "");
    deploy(&node, &["next.html"], &routes, "strategy: blueGreen");
    let app = node.json("get app site");
    let preview = ("shoal-preview", app["status"]["release"]["previewToken"].as_str().expect("a token"));
    let (nginx, key, anybody) = (Nginx::before(&node).await, ("x-api-key", KEY), ("accept", "*/*"));
    eventually("the preview", || async { (nginx.get("/next.html", preview).await == "200 MISS").then_some(()) }).await;
    for (path, header, expected) in [
        ("/", anybody, "200 HIT"),
        ("/next.html", anybody, "404 MISS"),
        ("/next.html", anybody, "404 MISS"),
        ("/a/plan-3f2a1b4c.png", key, "200 MISS"),
        ("/a/plan-3f2a1b4c.png", anybody, "401 MISS"),
        ("/b/plan.png", key, "200 MISS"),
        ("/b/plan.png", anybody, "401 MISS"),
        ("/b/plan.png", key, "200 MISS"),
        ("/c", anybody, "404 MISS"),
        ("/c", anybody, "429 MISS"),
        ("/c", anybody, "429 MISS"),
    ] {
        assert_eq!(nginx.get(path, header).await, expected, "{path} with {header:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_browser_keeps_neither_an_error_nor_the_redirect_of_an_aborted_release() {
    let Some(browser) = Browser::start().await else { return };
    let node = Node::start().await;
    deploy(&node, &["index.html", "pricing.html"], "", "");
    browser.open(&format!("http://site.localhost:{}/", node.http.rsplit(':').next().expect("a port"))).await;
    let fetch =
        async |path: &str| browser.run(&format!("return fetch('{path}').then(answer => answer.ok ? answer.text() : answer.status)")).await;
    assert_eq!(fetch("/plans").await, 404);
    deploy(&node, &["plans.html"], "{host: site.localhost, path: /pricing, redirect: /plans}", "watch: 1h");
    assert_eq!(fetch("/pricing").await, "plans.html");
    node.run("rollout abort site").expect(0);
    eventually("the old page", || async { (fetch("/pricing").await == "pricing.html").then_some(()) }).await;
}

//! A request that the program would hand to a guarded handler is authenticated or refused. Real routers run natively with the handlers
//! of `tests/parity/spellings`, a node has a route for each handler, and both get the same generated spellings.
//! An ordinary request for a public handler must pass without a key.

use std::{
    collections::BTreeSet,
    process::{Command, Stdio},
};

use cluster_tests::{cluster::Cluster, eventually, guest, node::Node, raw};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader};

use crate::{guests::parity, web_site};

const HOST: &str = "guarded.localhost";
const GUARDS: [&str; 2] = ["staff", "root"];

fn key(guard: &str) -> String {
    format!("{guard}-0123456789abcdef0123456789")
}

fn route(mut fields: Value, guard: &str) -> Value {
    fields["host"] = json!(HOST);
    fields["auth"] = if guard == "open" { json!("none") } else { json!({"apiKeys": {"secret": guard}}) };
    fields
}

fn deploy(node: &Node, components: &Value) {
    for guard in GUARDS {
        node.write("key", &key(guard));
        node.run(&format!("secret set {guard} --type apiKeys --from-file ada=key")).expect(0);
    }
    node.apply_confirmed(&format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: guarded}}\nspec: {{rollout: {{watch: 0s}}, components: {components}}}\n"
    ))
    .expect(0);
}

/// The response in lower case, without its HTTP version. `line` is sent as it is, with the key of `guard`.
async fn ask(address: &str, line: &str, guard: &str) -> String {
    let request = format!("{line} HTTP/1.1\r\nHost: {HOST}\r\nX-Api-Key: {}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n", key(guard));
    let response = raw::exchange(address, request.as_bytes(), 1 << 16).await.unwrap();
    response.split_once(' ').unwrap_or_default().1.to_lowercase()
}

/// `path` with one change each.
fn mutations(path: &str) -> Vec<String> {
    let mut all = vec![path.to_uppercase(), path.to_lowercase(), path.replace('K', "%E2%84%AA"), path.replace('i', "%C4%B1")];
    all.extend(["//x", "/\\x", "/x/..", "/x/%2e%2e"].map(|before| format!("{before}{path}")));
    all.extend(
        ["/", ";x", ".", ".json", "%20", "%0A", "%2F", "%3Fx", "?/public", "#/public", "\u{a0}"].map(|after| format!("{path}{after}")),
    );
    for (at, _) in path.match_indices('/') {
        let (before, after) = (&path[..at], &path[at + 1..]);
        all.extend(["//", "\\", "%2F", "%5c", "/%2f", "%252F", ";x/", "/./"].map(|slash| format!("{before}{slash}{after}")));
        if let Some(first) = after.bytes().next().filter(u8::is_ascii_alphabetic) {
            all.extend([format!("%{first:x}"), char::from(first ^ 0x20).to_string()].map(|new| format!("{before}/{new}{}", &after[1..])));
        }
    }
    all.retain(|path| path.starts_with('/'));
    all
}

/// Request lines: every single change, and a fixed third of the pairs of changes.
fn spellings() -> BTreeSet<String> {
    let paths = ["/admin", "/admin/x", "/admin/public", "/admin/root", "/Keys", "/me", "/users/7/edit"];
    let once: Vec<String> = paths.into_iter().flat_map(mutations).collect();
    let twice = once.iter().flat_map(|path| mutations(path)).step_by(3);
    let reads = twice.chain(once.iter().cloned()).map(|path| format!("GET {path}"));
    let writes =
        mutations("/notes/1").into_iter().flat_map(|path| ["POST", "post", "Post", "HEAD"].map(|method| format!("{method} {path}")));
    reads.chain(writes).collect()
}

/// Checks that the gateway passes the requests of ordinary clients that the router at `native` hands to a public handler.
async fn check_public(native: &str, gateway: &str, script: &str) {
    let mut reached = 0;
    for path in ["/admin/public", "/admin/v1.0", "/admin/caf%C3%A9", "/admin/caf%c3%a9", "/notes"] {
        for rest in ["", "/", "/Abc", "/admin", "/app.min.js", "/a.php/b", "/%c3%a9%20a", "/a%2Fb", "/a;v=1", "?next=/admin"] {
            let line = format!("GET {script}{path}{rest}");
            if ask(native, &line, "open").await.contains("x-guard: open") {
                reached += 1;
                let answer = ask(gateway, &line, "open").await;
                assert!(answer.starts_with("200"), "{line}: {answer}");
            }
        }
    }
    assert!(reached >= 20, "only {reached} requests reach a public handler");
}

fn a_route_for_each_handler() -> Vec<Value> {
    let handlers: Vec<Value> = serde_json::from_str(include_str!("../../../../parity/spellings/handlers.json")).unwrap();
    let routes = handlers.iter().map(|handler| {
        let (path, methods) = (handler["path"].as_str().unwrap(), Vec::from_iter(handler.get("method")));
        let fields = json!({"path": path, "exact": handler["exact"] == true, "methods": methods});
        route(fields, handler["guard"].as_str().unwrap())
    });
    routes.chain([route(json!({}), "open"), route(json!({"path": "/v1", "rewrite": "/"}), "open")]).collect()
}

async fn node_with_a_route_for_each_handler() -> Node {
    let node = Node::start().await;
    deploy(&node, &json!({"web": {"source": guest("hello"), "routes": a_route_for_each_handler()}}));
    node
}

/// `install` prepares the directory, and `serve` starts as many `routers`.
async fn check(install: &str, serve: &str, routers: usize) {
    let (project, _turn) = parity::copy_of("tests/parity/spellings");
    let installed = parity::run(Command::new("sh").args(["-ec", install]).current_dir(&project));
    if installed.code != 0 {
        return test_support::skip(format!("needs `{install}`: {}", installed.err.lines().last().unwrap_or_default()));
    }
    let mut command = tokio::process::Command::new("sh");
    let mut servers = command.args(["-c", serve]).current_dir(&project).stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let (node, mut lines) = (node_with_a_route_for_each_handler().await, BufReader::new(servers.stdout.take().unwrap()).lines());
    let (mut checked, mut leaks) = (BTreeSet::new(), Vec::new());
    for _ in 0..routers {
        let started = lines.next_line().await.unwrap().expect("the router starts");
        let ((router, port), mut reached) = (started.split_once(' ').unwrap(), 0);
        for line in spellings() {
            // The gateway drops a fragment, and passes the rest unchanged.
            let native = ask(&format!("127.0.0.1:{port}"), line.split('#').next().unwrap(), "open").await;
            let Some(guard) = GUARDS.iter().position(|guard| native.contains(&format!("x-guard: {guard}"))) else { continue };
            reached += 1;
            // With the key of the other guard, which also passes an open route.
            for line in [line.replacen(' ', " /v1", 1), line].into_iter().filter(|line| checked.insert((line.clone(), guard))) {
                let answer = ask(&node.http, &line, GUARDS[1 - guard]).await;
                leaks.extend((!answer.starts_with("400") && !answer.starts_with("401")).then(|| format!("{router}: {line}")));
            }
        }
        assert!(reached > 100, "only {reached} spellings reach a guarded handler of {router}");
        check_public(&format!("127.0.0.1:{port}"), &node.http, "").await;
    }
    assert_eq!(leaks, Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn no_spelling_passes_a_guard_in_express_fastify_hono_or_url() {
    check("npm install --silent --ignore-scripts --no-audit --no-fund", "exec node servers.ts", 5).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_spelling_passes_a_guard_in_flask_or_django() {
    let install = "test -x .venv/bin/pip || python3 -m venv .venv; .venv/bin/pip install --quiet --no-compile -r requirements.txt";
    check(install, "exec .venv/bin/python servers.py", 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_spelling_passes_a_guard_in_serve_mux() {
    check("printf 'module spellings\\ngo 1.24\\n' > go.mod; go build server.go", "exec ./server", 1).await;
}

/// Requests that ask Rack to use `method`: a header and a body.
fn overrides(method: &str) -> Vec<(String, String)> {
    let form = |body: String| ("Content-Type: application/x-www-form-urlencoded".to_owned(), body);
    let multipart = |head: &str| {
        let file = format!("--b\r\nContent-Disposition: form-data; name=a; filename=a\r\n\r\n{}\r\n", "x".repeat(200_000));
        ("Content-Type: multipart/form-data; boundary=b".to_owned(), format!("{file}--b\r\n{head}\r\n\r\n{method}\r\n--b--\r\n"))
    };
    vec![
        (format!("X-HTTP-Method-Override: {method}"), String::new()),
        ("Accept: */*".to_owned(), format!("_method={method}")),
        form(format!("a=1& %5Fmethod={method}&b=2")),
        multipart("Content-Disposition: form-data; name=\"_method\""),
        multipart("Content-ID: _method"),
    ]
}

async fn post(address: &str, path: &str, (header, body): &(String, String), guard: &str) -> String {
    let head = format!("POST {path} HTTP/1.1\r\nHost: {HOST}\r\nX-Api-Key: {}\r\n{header}\r\nConnection: close", key(guard));
    raw::exchange(address, format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).as_bytes(), 1 << 16).await.unwrap()
}

/// Ordinary forms pass without a key, unless they name a guarded method.
async fn check_forms(gateway: &str, path: &str) {
    let part = |name: &str, value: &str| format!("--b\r\nContent-Disposition: form-data; {name}\r\n\r\n{value}\r\n");
    for (method, key, expected) in
        [("patch", "open", "x-guard: open"), ("delete", "open", "1.1 401"), ("delete", "staff", "x-guard: staff")]
    {
        let upload = part("name=a; filename=\"_methods.py\"", "import os") + &part("name=b; filename=\"a=_method (1).txt\"", "delete");
        let upload = upload + &part("name=_method", method) + "--b--\r\n";
        for (content_type, body) in [
            ("application/x-www-form-urlencoded; charset=latin1", format!("_method={method}")),
            ("application/x-www-form-urlencoded\r\nContent-Encoding: identity", format!("_method={method}")),
            ("multipart/form-data; boundary=b; action=\"urn:a#GetBoundary\"", upload),
        ] {
            let answer = post(gateway, path, &(format!("Content-Type: {content_type}"), body), key).await;
            assert!(answer.contains(expected), "{content_type} with {method}: {answer}");
        }
    }
    let hidden = ("Content-Type: text/plain".to_owned(), format!("DELETE {path} HTTP/1.1\r\nHost: {HOST}\r\n\r\n"));
    assert!(post(gateway, path, &hidden, "open").await.contains("the body contains an HTTP request"));
    for name in ["X_HTTP_Method_Override", "X.HTTP.Method.Override"] {
        assert!(post(gateway, path, &(format!("{name}: DELETE"), String::new()), "open").await.contains("x-guard: open"), "{name}");
    }
}

/// PHP is the upstream. Routes and requests each name `index.php`, or omit it.
#[tokio::test(flavor = "multi_thread")]
async fn no_spelling_or_method_override_passes_a_guard_in_php() {
    const SCRIPTS: [&str; 2] = ["", "/index.php"];
    let mut command = tokio::process::Command::new("php");
    command.args(["-q", "-S", "127.0.0.1:0", "-t", concat!(env!("CARGO_MANIFEST_DIR"), "/../parity/spellings")]);
    let Ok(mut php) = command.stderr(Stdio::piped()).kill_on_drop(true).spawn() else {
        return test_support::skip("needs PHP: apt-get install php-cli");
    };
    let mut log = BufReader::new(php.stderr.take().unwrap()).lines();
    let started = log.next_line().await.unwrap().expect("PHP starts");
    tokio::spawn(async move { tokio::io::copy(&mut log.into_inner(), &mut tokio::io::sink()).await });
    let (native, _) = started.split_once("http://").and_then(|(_, rest)| rest.split_once(')')).expect(&started);
    let mut guarded = Vec::new();
    let of_script = mutations("/index.php/admin").into_iter().map(|path| format!("GET {path}"));
    let alternating = spellings().into_iter().enumerate().map(|(at, line)| line.replacen(' ', &format!(" {}", SCRIPTS[at % 2]), 1));
    for line in alternating.chain(of_script) {
        let direct = ask(native, line.split('#').next().unwrap(), "open").await;
        guarded.extend(GUARDS.iter().position(|guard| direct.contains(&format!("x-guard: {guard}"))).map(|guard| (line, guard)));
    }
    assert!(guarded.len() > 100, "only {} spellings reach a guarded handler", guarded.len());
    for in_routes in SCRIPTS {
        let (node, mut routes) = (Node::start().await, a_route_for_each_handler());
        for path in routes.iter_mut().filter_map(|route| route.get_mut("path")) {
            *path = json!(format!("{in_routes}{}", path.as_str().unwrap()));
        }
        routes.iter_mut().for_each(|route| route["allowHeaders"] = json!(["user_id"]));
        routes.push(route(json!({"headers": {"x-role": "root"}}), "root"));
        deploy(&node, &json!({"old": {"upstream": {"targets": [format!("http://{native}")]}, "routes": routes}}));
        let answer = post(&node.http, "/", &("X_Role: root\r\nuser_id: 7".to_owned(), String::new()), "open").await;
        assert!(answer.contains("x-seen: role= user=7"), "{answer}");
        for script in SCRIPTS {
            assert!(ask(&node.http, &format!("GET {script}/admin"), "staff").await.contains("x-guard: staff"));
            check_public(native, &node.http, script).await;
            check_forms(&node.http, &format!("{script}/posts/1")).await;
        }
        for (line, guard) in &guarded {
            let answer = ask(&node.http, line, GUARDS[1 - guard]).await;
            assert!(answer.starts_with("400") || answer.starts_with("401"), "{line} with routes below {in_routes}/: {answer}");
        }
    }
}

/// Rails is the upstream, and still has the handlers of `/admin`, which has moved to a component.
#[tokio::test(flavor = "multi_thread")]
async fn no_spelling_or_method_override_passes_a_guard_in_rails() {
    if !Command::new("ruby").args(["-raction_pack", "-rpuma", "-e", ""]).output().is_ok_and(|output| output.status.success()) {
        return test_support::skip("needs Rails and Puma: apt-get install ruby-actionpack puma");
    }
    let mut command = tokio::process::Command::new("ruby");
    command.arg("server.rb").current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../parity/spellings"));
    let mut rails = command.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let started = BufReader::new(rails.stdout.take().unwrap()).lines().next_line().await.unwrap().expect("Rails starts");
    let (native, cluster) = (started.replace("rails ", "127.0.0.1:"), Cluster::start(1, 1).await);
    let (moved, kept): (Vec<_>, Vec<_>) = a_route_for_each_handler().into_iter().partition(|route| route["path"] == "/admin");
    let old = json!({"upstream": {"targets": [format!("http://{native}")]}, "scale": {"replicas": 1}, "routes": kept});
    deploy(&cluster.nodes[0], &json!({"old": old, "new": {"source": guest("hello"), "routes": moved}}));
    for Node { http, .. } in &cluster.nodes {
        eventually("Rails", || async { ask(http, "GET /admin.json", "staff").await.contains("x-guard: staff").then_some(()) }).await;
        assert!(ask(http, "GET /notes/1.json", "open").await.contains("x-guard: open"));
        for (guarded, open) in overrides("delete").iter().zip(&overrides("patch")) {
            assert!(post(http, "/posts/1", guarded, "open").await.starts_with("HTTP/1.1 401"), "{}", guarded.0);
            assert!(post(http, "/posts/1", guarded, "staff").await.contains("x-guard: staff"), "{}", guarded.0);
            assert!(post(http, "/posts/1", open, "open").await.contains("x-guard: open"), "{}", open.0);
        }
        assert!(ask(http, "POST /posts/1?a&%5Fmethod=delete", "open").await.starts_with("401"));
        check_public(&native, http, "").await;
        check_forms(http, "/posts/1").await;
    }
    let mut reached = 0;
    for line in spellings() {
        let direct = ask(&native, line.split('#').next().unwrap(), "open").await;
        let Some(guard) = GUARDS.iter().position(|guard| direct.contains(&format!("x-guard: {guard}"))) else { continue };
        reached += 1;
        for line in [line.replacen(' ', " /v1", 1), line] {
            let answer = ask(&cluster.nodes[0].http, &line, GUARDS[1 - guard]).await;
            assert!(!answer.contains(&format!("x-guard: {}", GUARDS[guard])), "{line}");
        }
    }
    assert!(reached > 100, "only {reached} spellings reach a guarded handler");
}

#[tokio::test(flavor = "multi_thread")]
async fn public_paths_stay_public_and_a_key_opens_other_spellings() {
    let node = node_with_a_route_for_each_handler().await;
    for path in ["/Administrators", "/admin.html", "/admin/public/A%2Fb", "/me/too", "/NOTES", "/v1/notes"] {
        assert!(ask(&node.http, &format!("GET {path}"), "open").await.starts_with("200"), "{path}");
    }
    for line in ["GET /ADMIN/keys", "GET /me/", "post /notes"] {
        let answer = ask(&node.http, line, "staff").await;
        assert!(answer.starts_with("200") && answer.contains("cache-control: private"), "{line}: {answer}");
    }
    assert!(node.run(&format!("why http://{HOST}/ADMIN")).out.contains("of the Secret `staff` get 401"));
    assert_ne!(node.run(&format!("why http://{HOST}/admin/ROOT")).code, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_guarded_file_needs_its_key_under_every_path_and_on_every_node() {
    let cluster = Cluster::start(1, 1).await;
    let node = &cluster.nodes[0];
    web_site::write(&node.data().with_file_name("site"), &[("index.html", "home"), ("team/index.html", "salaries"), ("team/a.css", "red")]);
    let site =
        |routes: Value| json!({"source": "./site", "env": {"FALLBACK": "team/index.html"}, "scale": {"replicas": 1}, "routes": routes});
    let web = json!([route(json!({}), "open"), route(json!({"path": "/team/", "exact": true}), "staff")]);
    let copy = json!([route(json!({"path": "/copy", "rewrite": "/"}), "open"), route(json!({"headers": {"x-version": "2"}}), "open")]);
    deploy(node, &json!({"web": site(web), "copy": site(copy)}));
    for Node { http, .. } in &cluster.nodes {
        let home =
            eventually("the site", || async { Some(ask(http, "GET /", "open").await).filter(|answer| answer.ends_with("home")) }).await;
        assert!(home.contains("vary: x-version"), "{home}");
        for line in ["GET /team/", "GET /team/index", "GET /team/index.html", "GET /copy/team/"] {
            assert!(ask(http, line, "open").await.starts_with("401"), "{line}");
            assert!(ask(http, line, "staff").await.ends_with("salaries"), "{line}");
        }
        assert!(ask(http, "GET /missing", "open").await.starts_with("404"));
        assert!(ask(http, "GET /team/a.css", "open").await.ends_with("red"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_site_with_the_file_server_of_an_earlier_release_withholds_guarded_pages() {
    let mut git = Command::new("git");
    git.args(["cat-file", "blob", "eb666c07:crates/cli/embedded/static.wasm"]).current_dir(env!("CARGO_MANIFEST_DIR"));
    let Some(file_server) = git.output().ok().filter(|output| output.status.success()) else {
        return test_support::skip("the Git history of release 0.3 is not available");
    };
    let node = Node::start().await;
    std::fs::write(node.data().with_file_name("static.wasm"), file_server.stdout).unwrap();
    let files = [("index.html", "salaries"), ("404.html", "staff list"), ("assets/a.css", "red"), ("assets/empty.css", "")];
    web_site::write(&node.data().with_file_name("site"), &files);
    let routes = json!([route(json!({}), "staff"), route(json!({"path": "/assets"}), "open"), route(json!({"path": "/login"}), "open")]);
    let mounts = json!([{"from": "./site", "to": "/www"}, {"from": "./key", "to": "/assets/key"}]);
    let check = async || {
        for (line, guard, status, body) in [
            ("GET /assets/a.css", "open", "200", "red"),
            ("GET /assets/empty.css", "open", "200", "\r\n\r\n"),
            ("GET /assets/key", "open", "404", "no such page\n"),
            ("GET /assets/missing.css", "open", "404", "no such page\n"),
            ("GET /login", "open", "200", "salaries"),
            ("GET /deep/link", "staff", "200", "salaries"),
            ("GET /missing.css", "staff", "404", "staff list"),
        ] {
            let answer = ask(&node.http, line, guard).await;
            assert!(answer.starts_with(status) && answer.ends_with(body), "{line}: {answer}");
        }
        assert!(node.run(&format!("why http://{HOST}/assets/key")).out.contains("needs different `auth`"));
    };
    deploy(&node, &json!({"web": {"source": "./static.wasm", "files": mounts, "env": {"FALLBACK": "index.html"}, "routes": routes}}));
    check().await;
    deploy(&node, &json!({"web": {"source": "./site", "routes": routes}}));
    node.run("rollout undo app/guarded").expect(0);
    check().await;

    node.write("page", "./index.html");
    node.run("secret set site --from-file page=page").expect(0);
    let web =
        json!({"source": "./static.wasm", "files": mounts, "secrets": {"FALLBACK": {"secret": "site", "key": "page"}}, "routes": routes});
    let app = json!({"apiVersion": "shoal.dev/v1", "kind": "App", "metadata": {"name": "guarded"}, "spec": {"components": {"web": web}}});
    node.write("secret.yaml", &app.to_string());
    node.run("apply -f secret.yaml --accept-permissions --no-gate").expect(0);
    assert!(ask(&node.http, "GET /assets/key", "open").await.starts_with("404"));
    assert!(ask(&node.http, "GET /deep/link", "staff").await.ends_with("salaries"));
}

#[tokio::test(flavor = "multi_thread")]
async fn why_reports_a_withheld_fallback_until_the_remedy_is_applied() {
    let node = Node::start().await;
    web_site::write(&node.data().with_file_name("site"), &[("index.html", "home"), ("admin/a.css", "red")]);
    let mut routes = vec![route(json!({}), "staff"), route(json!({"path": "/admin"}), "root"), route(json!({"path": "/reports"}), "root")];
    for is_fixed in [false, true] {
        routes.extend(is_fixed.then(|| route(json!({"path": "/index.html"}), "open")));
        deploy(&node, &json!({"web": {"source": "./site", "env": {"FALLBACK": "index.html"}, "routes": routes}}));
        node.run("wait app/guarded --for stable").expect(0);
        for (path, guard, works) in
            [("/admin/7", "root", is_fixed), ("/admin/a.css", "root", true), ("/reports/7", "root", true), ("/7", "staff", true)]
        {
            let answer = ask(&node.http, &format!("GET {path}"), guard).await;
            assert!(answer.starts_with(if works { "200" } else { "404" }), "{path}: {answer}");
            let why = node.run(&format!("why http://{HOST}{path}"));
            assert_eq!((why.code == 0, why.out.contains("give the page a route")), (works, !works), "{why:?}");
        }
        let why = node.run("why guarded").expect(0).out;
        assert_eq!(why.contains("deep links below `guarded.localhost/admin`"), !is_fixed, "{why}");
    }
}

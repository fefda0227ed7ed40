//! A program gives the answers that Node.js gives, or an error that names the cause. The programs are in tests/parity/javascript.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use cluster_tests::{
    browser::Browser,
    eventually, free_address,
    node::Node,
    postgres::{PASSWORD, Postgres, find_program},
    raw,
};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpListener,
};

use crate::{
    guests::{
        databases::{Server, port},
        parity::{self, BUILD_SECRET, run, shoal},
        volumes,
    },
    timers::check_overdue_timer,
};

const PARITY: &str = "tests/parity/javascript";

/// None without the tools.
fn project_with(files: &[(&str, &str)]) -> Option<tempfile::TempDir> {
    if !cluster_tests::engines::available(&["javascript"]) {
        return None;
    }
    let project = parity::directory_with(&[files, &[("empty.js", "")]].concat());
    let built = shoal(project.path(), "componentize empty.js");
    if built.err.contains(" is needed: ") || built.err.contains("`npm ci") {
        test_support::skip("needs Node.js 26 and the registry of npm");
        return None;
    }
    built.expect(0);
    Some(project)
}

/// A copy of a directory of the repository, which keeps its packages between runs, and the lock for it.
fn copy_of(directory: &str) -> Option<(PathBuf, fs::File)> {
    project_with(&[])?;
    Some(parity::copy_of(directory))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_same_sources_answer_alike_on_node_js_and_on_shoal() {
    let Some((project, _turn)) = copy_of(PARITY) else { return };
    let (Some(postgres), Some(redis)) = (Postgres::start().await, find_program("redis-server", "redis-server")) else { return };
    let (peer, cache) = (free_address(), free_address());
    let flags = "--bind 127.0.0.1 --port 0 --tls-cert-file server.crt --tls-key-file server.key --tls-auth-clients no".split(' ');
    let mut redis = Command::new(redis);
    redis.args(flags).args(["--tls-port", port(&cache), "--requirepass", PASSWORD, "--save", ""]).current_dir(postgres.directory());
    let _redis = Server(redis.stdout(Stdio::null()).spawn().unwrap());
    shoal(&project, "componentize server.ts --run check --preload").expect(0);

    let script = |file: &str| {
        let mut command = Command::new("node");
        command.arg(file).current_dir(&project).env("TZ", "UTC");
        command
    };
    let settings = [
        ("NODE_ENV", "production"),
        ("SECRET", "from the manifest"),
        ("PORT", port(&peer)),
        ("PEER", &format!("http://{peer}")),
        ("DATABASE_URL", &format!("postgres://shoal:{PASSWORD}@localhost:{}/postgres", port(&postgres.address))),
        ("REDIS_URL", &format!("rediss://:{PASSWORD}@localhost:{}", port(&cache))),
        ("AUTHORITY", &postgres.certificate),
    ];
    let _native = Server(script("server.ts").envs(settings).spawn().unwrap());
    eventually("Node.js to listen", || async { raw::get(&peer, "localhost", "/settings").await.ok() }).await;

    // This node compiles the engine in every run. The other tests reuse compiled code.
    let node = Node::start().await;
    let variables =
        [("peer", port(&peer)), ("postgres", port(&postgres.address)), ("redis", port(&cache)), ("authority", &postgres.certificate)];
    let variables = variables.map(|(name, value)| format!("--var={name}={value}"));
    run(node.command(&["apply", "--accept-permissions", "-f"]).arg(project.join("app.yaml")).args(variables)).expect(0);
    parity::keep_code(&node, "javascript");
    // First, while the program has no open socket.
    check_overdue_timer(&node, "localhost", Duration::from_millis(500), || ()).await;
    let compared = run(script("compare.ts").args([format!("http://{peer}"), format!("http://localhost:{}", port(&node.http))]));
    assert_eq!(compared.code, 0, "{}{}{}", compared.out, compared.err, node.run("logs parity").out);
    let connections = postgres.sql("SELECT count(*) FROM pg_stat_activity WHERE usename = 'shoal' AND query <> ''");
    assert!(connections.parse::<u32>().unwrap() <= 9, "{connections} connections for three pools of three");
    // Here, because this node has compiled the engine.
    check_preloading(&node, &project).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_ends_as_a_process_would_and_within_its_limits() {
    let Some((project, _turn)) = copy_of(PARITY) else { return };
    let [first, second] = [(); 2].map(|()| {
        shoal(&project, "componentize job.ts --to job.wasm --preload").expect(0);
        fs::read(project.join("job.wasm")).unwrap()
    });
    assert!(first == second && !first.windows(BUILD_SECRET.len()).any(|part| part == BUILD_SECRET.as_bytes()), "the build has left traces");
    let node = parity::node_with_code("javascript").await;
    let spec = format!("{{source: {}, suspend: true, retries: 0, resources: {{cpuTime: 5s}}}}", project.join("job.wasm").display());
    node.apply(&format!("{{apiVersion: shoal.dev/v1, kind: Job, metadata: {{name: tasks}}, spec: {spec}}}")).expect(0);
    for (task, succeeds, said) in [
        ("exit", false, "{ last: true }"),
        ("reject", false, "at reject (job.ts:"),
        ("refusals", true, "ERR_NOT_SUPPORTED ERR_NOT_SUPPORTED"),
        ("options", true, "codes: ERR_NOT_SUPPORTED."),
        ("refusals", true, "warning: worker_threads.Worker is not available in Shoal: a sandbox has one thread"),
        ("undici", true, "undici: ERR_NOT_SUPPORTED ERR_NOT_SUPPORTED"),
        ("webAssembly", true, "WebAssembly: ERR_NOT_SUPPORTED"),
        ("hash", false, "CPU time"),
        ("bcrypt", false, "CPU time"),
        ("language", true, "as in Node.js"),
        ("fill", true, "ENOSPC true EROFS"),
    ] {
        let ran = node.run(&format!("job run tasks -- {task}"));
        assert!((ran.code == 0) == succeeds && format!("{}{}", ran.out, ran.err).contains(said), "{ran:?}");
    }
    let draw =
        || node.run("job run tasks -- draw").out.split_whitespace().find(|word| word.starts_with("0.")).expect("a number").to_owned();
    assert_ne!(draw(), draw());
    // The task fails on a long hash chain. Each sandbox has its own keys, so no layout repeats.
    let runs = [(); 2].map(|()| node.run("job run tasks -- tables"));
    let words = runs.iter().flat_map(|ran| ran.out.split_whitespace());
    let layouts: BTreeSet<_> = words.filter(|word| word.starts_with("layout:")).collect();
    assert_eq!(layouts.len(), 8, "{runs:?}");
    parity::keep_code(&node, "javascript");
}

/// Answers a GET with `ok`, except for `/limited` and `/cut`. Returns its address.
async fn start_peer() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                const OK: &str = "200 OK\r\ncontent-length: 2";
                let (mut lines, mut head) = (BufReader::new(stream).lines(), OK);
                while let Ok(Some(line)) = lines.next_line().await {
                    match line.split(' ').nth(1) {
                        Some("/limited") => head = "429 Too Many Requests\r\ncontent-length: 2",
                        Some("/cut") => head = "200 OK\r\ncontent-length: 3",
                        _ if line.is_empty() => {
                            let _ = lines.get_mut().write_all(format!("HTTP/1.1 {head}\r\n\r\nok").as_bytes()).await;
                            if head != OK {
                                return;
                            }
                        }
                        _ => {}
                    }
                }
            });
        }
    });
    address
}

/// Sandboxes share a top level only if they then share no randomness and no connection.
async fn check_preloading(node: &Node, project: &Path) {
    const SANDBOXES: usize = 3;
    shoal(project, "componentize preload.ts --to preload.wasm --preload").expect(0);
    let peer = start_peer().await;
    // Bound, but not listening.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let closed = socket.local_addr().unwrap().to_string();
    let refusing = std::net::SocketAddr::from((std::net::Ipv6Addr::LOCALHOST, port(&peer).parse::<u16>().unwrap()));
    let _refusing = tokio::net::TcpSocket::new_v6().and_then(|socket| socket.bind(refusing).map(|()| socket));
    let mut allow = [&closed, &peer].map(|address| [format!("http://{address}"), format!("tcp://{address}")]).concat();
    allow.push(format!("tcp://{refusing}"));
    for (name, obstacle) in [
        ("refused", Some(format!("could not reach localhost:{}", port(&closed)))),
        ("fallback", None),
        ("denied", None),
        ("timers", None),
        ("network", None),
        ("refresh", Some("uses the network and leaves a timer (preload.ts:".to_owned())),
        ("outage", Some("made an HTTP request that failed".to_owned())),
        ("limited", Some("made an HTTP request that failed".to_owned())),
        ("cut", Some("made an HTTP request that failed".to_owned())),
        ("nanoid", Some("draws secure random bytes (node_modules/nanoid/index.js:".to_owned())),
        ("key", Some("draws secure random bytes (preload.ts:".to_owned())),
        ("connection", Some(format!("keeps a connection to {peer} (preload.ts:"))),
        ("response", Some(format!("keeps a request to {peer} open (preload.ts:"))),
    ] {
        let host = format!("{name}.localhost");
        let web = json!({
            "source": "./preload.wasm",
            "reuse": {"mode": "concurrent", "maxRequests": 1},
            "files": [{"from": "./public", "to": "/app/public"}],
            "env": {"TOP_LEVEL": name, "PEER": peer, "CLOSED": closed},
            "egress": {"allow": allow},
            "routes": [{"host": host}],
        });
        let app = json!({"apiVersion": "shoal.dev/v1", "kind": "App", "metadata": {"name": name}, "spec": {"components": {"web": web}}});
        let manifest = project.join("preload.yaml");
        fs::write(&manifest, format!("{app:#}")).unwrap();
        run(node.command(&["apply", "--accept-permissions", "-f"]).arg(manifest)).expect(0);

        let logs = format!("logs {name}");
        let (mut runs, mut random) = (BTreeSet::new(), BTreeSet::new());
        for _ in 0..SANDBOXES {
            let body = raw::get(&node.http, &host, "/").await.unwrap().body;
            let answer: Value = serde_json::from_str(&body).unwrap_or_default();
            assert_eq!(answer["works"], true, "{name}: {body}{}", node.run(&logs).out);
            runs.insert(answer["run"].to_string());
            for value in answer["random"].as_array().unwrap() {
                assert!(random.insert(value.to_string()), "{name}: {value} repeats in {body}");
            }
        }
        assert_eq!(runs.len(), if obstacle.is_some() { SANDBOXES } else { 1 }, "{name}: {}", node.run(&logs).out);
        let verdict = obstacle.map_or_else(|| "the top level ran in".to_owned(), |text| format!("not preloaded: the top level {text}"));
        for line in [verdict.as_str(), "the top level prints", "a request prints"] {
            node.until_says(&logs, line).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_existing_project_needs_one_command_and_keeps_its_globals() {
    let server = "visits = 0; if (require.main === module) require('http').createServer((_, to) => to.end(`${++visits}`)).listen(3000);";
    let Some(project) = project_with(&[("package.json", r#"{"scripts": {"start": "node bin/www"}}"#), ("bin/www", server)]) else { return };
    shoal(project.path(), "init --stateless --name old").expect(0);
    assert!(shoal(project.path(), "init").expect(1).err.contains("app.yaml exists"));
    let node = parity::node_with_code("javascript").await;
    let manifest = project.path().join("app.yaml");
    for is_serial in [false, true] {
        let applied = run(node.command(&["apply", "--build", "--accept-permissions", "--no-gate", "-f"]).arg(&manifest)).expect(0);
        assert_eq!(applied.err.contains("starts many sandboxes"), is_serial, "{applied:?}");
        eventually("a third visit", || async { (raw::get(&node.http, "old.localhost", "/").await.unwrap().body == "3").then_some(()) })
            .await;
        fs::write(
            &manifest,
            fs::read_to_string(&manifest).unwrap().replace("concurrent, sandboxes: 2, maxConcurrent: 50", "serial, sandboxes: 1"),
        )
        .unwrap();
    }
    parity::keep_code(&node, "javascript");
    crate::guests::lifecycle::check_javascript(&node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn limits_are_reported() {
    if project_with(&[]).is_some() {
        super::limits::check_javascript(&parity::node_with_code("javascript").await).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_process_is_rolled_back_if_it_fails_crashes_or_hangs() {
    if project_with(&[]).is_some() {
        super::lifecycle::check_rollbacks(&parity::node_with_code("javascript").await).await;
    }
}

#[test]
fn a_module_that_cannot_load_fails_the_build_unless_it_is_optional() {
    let addon = ["node_modules/sqlite3/package.json", "node_modules/sqlite3/index.js", "node_modules/sqlite3/binding.gyp"];
    let Some(project) = project_with(&addon.map(|file| (file, "{}"))) else { return };
    for (source, code, said) in [
        ("import sqlite from 'sqlite3'", 1, "'sqlite3' is a native addon, which no sandbox can load: use a version from 5"),
        ("const gone = require('gone')", 1, "app.js: 'gone' is not installed"),
        ("try { require('sqlite3') } catch {}; import('gone').catch(() => {})", 0, ""),
        ("\n/(/.test('')", 1, "app.js:2"),
    ] {
        fs::write(project.path().join("app.js"), source).unwrap();
        let built = shoal(project.path(), "componentize app.js").expect(code);
        assert!(built.err.contains(said), "{built:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn modules_are_chosen_as_in_node_js() {
    let program = "import { variant } from 'dual'; import { driver, tool } from './other.cjs'; import whole from 'typed'; \
                   console.log(variant, driver, tool, whole)";
    let other = "exports.driver = require('dual')() + require('./drivers/' + ['memory'][0]); exports.tool = require('runner')";
    let files = [
        ("package.json", r#"{"type": "module"}"#),
        ("app.js", program),
        ("other.cjs", other),
        ("drivers/package.json", "{}"),
        ("drivers/memory.js", "module.exports = '+memory'"),
        ("drivers/setup.sh", "echo not a module"),
        ("node_modules/dual/package.json", r#"{"exports": {"module-sync": "./sync.mjs", "default": "./other.cjs"}}"#),
        ("node_modules/dual/sync.mjs", "export const variant = 'sync', f = () => variant; export { f as 'module.exports' }"),
        ("node_modules/dual/other.cjs", "exports.variant = 'other'"),
        ("node_modules/runner/package.json", r#"{"dependencies": {"tool": "1"}}"#),
        ("node_modules/runner/index.js", "module.exports = require.resolve('tool/package.json')"),
        ("node_modules/tool/package.json", r#"{"bin": "cli.js"}"#),
        ("node_modules/typed/package.json", r#"{"type": "module"}"#),
        ("node_modules/typed/index.js", "import all from './all.cjs'; export default all.name"),
        ("node_modules/typed/all.cjs", "exports.__esModule = true; exports.name = 'whole'"),
    ];
    let Some(project) = project_with(&files) else { return };
    shoal(project.path(), "componentize app.js").expect(0);
    let node = parity::node_with_code("javascript").await;
    let spec = format!("{{source: {}, suspend: true, retries: 0}}", project.path().join("app.wasm").display());
    node.apply(&format!("{{apiVersion: shoal.dev/v1, kind: Job, metadata: {{name: modules}}, spec: {spec}}}")).expect(0);
    let ran = node.run("job run modules").expect(0);
    assert!(ran.out.contains("sync sync+memory /app/node_modules/tool/package.json whole"), "{ran:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_module_keeps_its_mode_and_javascript_loads_no_typescript_by_a_short_name() {
    let report = "console.log('modes', strict(), sloppy(), own(), price)";
    let required = format!("const {{ strict, own }} = require('frozen'), sloppy = require('loose'), price = require('./price'); {report}");
    let imported = format!("import {{ strict, own }} from 'frozen'; import sloppy from 'loose'; import price from './price'; {report}");
    let assignment = "try { Object.freeze({ a: 1 }).a = 2; return 'ignored' } catch (error) { return error.name }";
    let files = [
        ("required.cjs", required.as_str()),
        ("imported.mjs", &imported),
        ("price.js", "module.exports = 'js'"),
        ("price.ts", "export default 'ts'"),
        ("node_modules/frozen/package.json", r#"{"type": "module"}"#),
        ("node_modules/frozen/index.js", &format!("export function strict(_ = 1) {{ {assignment} }} export {{ own }} from './own.cjs'")),
        ("node_modules/frozen/own.cjs", &format!("'use strict'; exports.own = () => {{ {assignment} }}")),
        ("node_modules/loose/index.js", &format!("module.exports = () => {{ {assignment} }}")),
    ];
    let Some(project) = project_with(&files) else { return };
    let node = parity::node_with_code("javascript").await;
    for entry in ["required.cjs", "imported.mjs"] {
        shoal(project.path(), &format!("componentize {entry}")).expect(0);
        let spec = format!("{{source: {}, suspend: true, retries: 0}}", project.path().join("app.wasm").display());
        node.apply(&format!("{{apiVersion: shoal.dev/v1, kind: Job, metadata: {{name: modes}}, spec: {spec}}}")).expect(0);
        let ran = node.run("job run modes").expect(0);
        assert!(ran.out.contains("modes TypeError ignored TypeError js"), "{entry}: {ran:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_may_have_more_top_level_names_than_a_function_has_variables() {
    let many: String = (0..70_000).map(|number| format!("export function f{number}() {{ return {number} }}\n")).collect();
    let late: String = (0..2_000).map(|number| format!("export const c{number} = [{number}];\n")).collect();
    let main = "import * as many from './many.mjs';
        const early = once(), { length } = Object.values(many);
        function once() { once = () => 'again'; return new Error().stack.match(/main.mjs:\\d+/)[0] }
        console.log('names', length, many.f69999(), (await import('./late.mjs')).c7[0], early, once(), String(many.f10000).slice(0, 15));";
    let Some(project) = project_with(&[("many.mjs", &many), ("late.mjs", &late), ("main.mjs", main)]) else { return };
    let node = parity::node_with_code("javascript").await;
    shoal(project.path(), "componentize main.mjs").expect(0);
    let spec =
        format!("{{source: {}, suspend: true, retries: 0, resources: {{memory: 128Mi}}}}", project.path().join("app.wasm").display());
    node.apply(&format!("{{apiVersion: shoal.dev/v1, kind: Job, metadata: {{name: names}}, spec: {spec}}}")).expect(0);
    let ran = node.run("job run names").expect(0);
    assert!(ran.out.contains("names 70000 69999 7 main.mjs:3 again function f10000"), "{ran:?}");
}

#[test]
fn a_build_leaves_out_undeclared_tools_and_warns_of_a_newer_node() {
    let files = [
        ("package.json", r#"{"engines": {"node": "^28 || >=30"}, "dependencies": {"library": "1"}, "devDependencies": {"tool": "1"}}"#),
        (".npmrc", "offline=true"),
        ("app.js", "require('library')"),
        ("node_modules/library/package.json", r#"{"name": "library", "version": "1.0.0"}"#),
        ("node_modules/library/index.js", "exports.generate = () => require('tool')"),
        ("node_modules/tool/package.json", r#"{"name": "tool", "version": "1.0.0"}"#),
        ("node_modules/tool/index.js", "a syntax error"),
    ];
    let Some(project) = project_with(&files) else { return };
    let built = shoal(project.path(), "componentize app.js").expect(0);
    assert!(built.err.contains("package.json asks for Node.js ^28 || >=30"), "{built:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_customer_of_the_helpdesk_signs_up_and_opens_a_ticket_in_chromium() {
    let Some((project, _turn)) = copy_of("sample-apps/helpdesk") else { return };
    let (Some(postgres), Some(browser)) = (Postgres::start().await, Browser::start().await) else { return };
    let node = parity::node_with_code("javascript").await;
    let url = format!("postgres://postgres:{PASSWORD}@{}/postgres", postgres.address);
    node.apply(&format!("{{apiVersion: shoal.dev/v1, kind: Secret, metadata: {{name: helpdesk}}, spec: {{data: {{url: '{url}'}}}}}}"))
        .expect(0);
    for file in ["migrate.yaml", "app.yaml"] {
        let words = ["apply", "--build", "--accept-permissions", &format!("--var=database={}", postgres.address), "-f"];
        run(node.command(&words).arg(project.join(file))).expect(0);
    }
    parity::keep_code(&node, "javascript");
    let home = format!("http://helpdesk.localhost:{}/", port(&node.http));
    browser.open(&home).await;
    let fill =
        "const [email, password, logIn, signUp] = document.forms[0]; email.value = 'ada@example.com'; password.value = 'correct horse';";
    browser.run(&format!("{fill} logIn.click()")).await;
    browser.wait_for("document.querySelector('[role=alert]')?.textContent").await;
    browser.run(&format!("{fill} signUp.click()")).await;
    assert_eq!(browser.wait_for("document.querySelector('output')?.textContent").await, "1.234,50\u{a0}€");

    let bytes = "Uint8Array.from({length: 100000}, (_, at) => at)";
    let pick = format!("const picked = new DataTransfer(); picked.items.add(new File([{bytes}], 'Größe.bin'));");
    browser
        .run(&format!(
            "{pick} const [subject, file, send] = document.forms[0]; subject.value = '<i>Hilfe'; file.files = picked.files; send.click()"
        ))
        .await;
    browser.wait_for("document.querySelector('li')?.textContent").await;
    postgres.sql("UPDATE tickets SET opened = '2026-03-31 23:30Z'");
    browser.open(&home).await;
    let shown = browser.run("return [...document.querySelectorAll('output, li')].map((one) => one.textContent).join()").await;
    assert_eq!(shown, "1.184,60\u{a0}€,01.04.2026, 01:30 <i>Hilfe Größe.bin");
    assert_eq!(
        browser.run(&format!("return fetch(document.links[0]).then(async (got) => `${{await got.bytes()}}` === `${{{bytes}}}`)")).await,
        true
    );
    assert_eq!(raw::get(&node.http, "helpdesk.localhost", "/tickets/1/file").await.unwrap().status, 401);
}

#[tokio::test(flavor = "multi_thread")]
async fn sveltekit_renders_a_page_and_takes_its_form() {
    let Some((project, _turn)) = copy_of("tests/parity/sveltekit") else { return };
    shoal(&project, "init --stateless --name guestbook").expect(0);
    let node = parity::node_with_code("javascript").await;
    run(node.command(&["apply", "--build", "--accept-permissions", "-f"]).arg(project.join("app.yaml"))).expect(0);
    parity::keep_code(&node, "javascript");
    let page = raw::get(&node.http, "guestbook.localhost", "/?guest=Ada").await.unwrap();
    assert!(page.status == 200 && page.body.contains("Welcome, Ada"), "{}{}", page.body, node.run("logs guestbook").out);

    let script = page.body.split('"').find(|text| text.contains("/entry/start.")).expect("the page loads a script");
    assert_eq!(raw::get(&node.http, "guestbook.localhost", script.trim_start_matches('.')).await.unwrap().status, 200);

    for (origin, status, said) in [("http://guestbook.localhost", 200, "Jürgen has signed"), ("http://other.localhost", 403, "Cross-site")]
    {
        let form = http::Request::post("/")
            .header("host", "guestbook.localhost")
            .header("origin", origin)
            .header("accept", "text/html")
            .header("content-type", "application/x-www-form-urlencoded");
        let answer = raw::send(&node.http, form.body("name=J%C3%BCrgen".into()).unwrap()).await.unwrap();
        assert!(answer.status == status && answer.body.contains(said), "{} {}", answer.status, answer.body);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn files_and_sqlite_in_a_volume_survive_their_sandbox() {
    let Some(_) = project_with(&[]) else { return };
    let node = volumes::node_after_file_checks("javascript", "componentize main.ts --run check").await;
    volumes::check_overlay(&node);
    volumes::check(&node, "mounts", "builtIn addon libraries callbacks begin");
    volumes::check(&node, "mounts", "recover");
}

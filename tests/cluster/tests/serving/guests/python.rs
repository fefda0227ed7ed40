//! A program gives the answers that CPython gives, or an error that names the cause. The programs are in tests/parity/python.

mod django;
pub mod listening;
pub mod preloading;

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
};

use cluster_tests::{
    engines, eventually, free_address,
    node::Node,
    postgres::{PASSWORD, Postgres, find_program},
    raw,
};

use crate::guests::{
    databases::{Server, port},
    parity::{self, BUILD_SECRET, run, shoal},
    volumes,
};

pub const PARITY: &str = "tests/parity/python";

pub fn has_tools() -> bool {
    if !engines::available(&["python"]) {
        return false;
    }
    let built = shoal(parity::directory_with(&[("empty.py", "")]).path(), "componentize empty.py");
    if built.err.contains(" is needed: ") || built.err.contains("pip install") {
        test_support::skip("needs Python 3.10 and the index of pip");
        return false;
    }
    built.expect(0);
    true
}

fn tool(project: &Path, name: &str) -> Command {
    let mut command = Command::new(project.join(".venv/bin").join(name));
    command.current_dir(project).env("TZ", "UTC");
    command
}

/// On one node, which compiles the engine once.
#[tokio::test(flavor = "multi_thread")]
async fn programs_run_as_on_cpython() {
    if !has_tools() {
        return;
    }
    let node = parity::node_with_code("python").await;
    an_existing_project_needs_one_command_and_keeps_its_globals_and_tasks(&node).await;
    parity::keep_code(&node, "python");
    a_job_ends_as_a_process_would_and_within_its_limits(&node);
    preloading::check(&node, "").await;
    crate::guests::lifecycle::check_python(&node).await;
    let (project, _turn) = parity::copy_of(PARITY);
    the_same_sources_answer_alike(&node, &project, &["wsgi", "asgi"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn limits_are_reported_and_do_not_end_the_program() {
    if has_tools() {
        let node = parity::node_with_code("python").await;
        super::limits::check_python(&node).await;
        parity::keep_code(&node, "python");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn files_and_sqlite_in_a_volume_survive_their_sandbox() {
    if has_tools() {
        let node = volumes::node_after_file_checks("python", "componentize main.py").await;
        volumes::check_overlay(&node);
        assert!(volumes::check(&node, "mounts", "options temporary").contains("E0115: a database in /tmp is lost"));
    }
}

pub async fn the_same_sources_answer_alike(node: &Node, project: &Path, interfaces: &[&str]) {
    let (Some(postgres), Some(redis)) = (Postgres::start().await, find_program("redis-server", "redis-server")) else { return };
    let cache = free_address();
    let flags = "--bind 127.0.0.1 --port 0 --tls-cert-file server.crt --tls-key-file server.key --tls-auth-clients no".split(' ');
    let mut redis = Command::new(redis);
    redis.args(flags).args(["--tls-port", port(&cache), "--requirepass", PASSWORD, "--save", ""]).current_dir(postgres.directory());
    let _redis = Server(redis.stdout(Stdio::null()).spawn().unwrap());
    let install = "test -x .venv/bin/pip || python3 -m venv .venv; .venv/bin/pip install --quiet --no-compile -r requirements.txt";
    run(Command::new("sh").args(["-c", install]).current_dir(project)).expect(0);
    let script = "PRAGMA journal_mode = WAL; CREATE TABLE IF NOT EXISTS words AS SELECT 'hi' AS word";
    let words = format!("import sqlite3; words = sqlite3.connect('words.db'); words.executescript({script:?}); words.close()");
    run(tool(project, "python").args(["-c", &words])).expect(0);
    shoal(project, "componentize server:app --preload").expect(0);

    for &interface in interfaces {
        let peer = free_address();
        let settings = [
            ("INTERFACE", interface),
            ("SECRET", "from the manifest"),
            ("PEER", &format!("http://{peer}")),
            ("POSTGRES_PORT", port(&postgres.address)),
            ("REDIS_PORT", port(&cache)),
            ("AUTHORITY", &postgres.certificate),
        ];
        let (server, options) = match interface {
            "wsgi" => ("gunicorn", format!("--bind {peer} --threads 4 --timeout 0 --graceful-timeout 0")),
            _ => ("uvicorn", format!("--port {} --no-access-log", port(&peer))),
        };
        let _native = Server(tool(project, server).args(options.split(' ')).arg("server:app").envs(settings).spawn().unwrap());
        eventually("CPython to listen", || async { raw::get(&peer, "localhost", "/settings").await.ok() }).await;

        let ports = [("peer", port(&peer)), ("postgres", port(&postgres.address)), ("redis", port(&cache))];
        let variables = [("interface", interface), ("authority", &postgres.certificate)].into_iter().chain(ports);
        let mut apply = node.command(&["apply", "--accept-permissions", "--no-gate", "-f"]);
        run(apply.arg(project.join("app.yaml")).args(variables.map(|(name, value)| format!("--var={name}={value}")))).expect(0);
        let servers = [format!("http://{peer}"), format!("http://localhost:{}", port(&node.http))];
        let compared = run(tool(project, "python").args(["compare.py", interface]).args(servers));
        assert_eq!(compared.code, 0, "{}{}{}", compared.out, compared.err, node.run("logs parity").out);
        let log = node.until_says("logs parity --tail 5000", "preloaded: the top level ran").await.out;
        assert!(!log.contains("could not be initialized") && !log.contains("refused a call"), "{log}");
        let connections = postgres.sql("SELECT count(*) FROM pg_stat_activity WHERE usename = 'shoal' AND query <> ''");
        assert!(connections.parse::<u32>().unwrap() <= 3, "{connections} connections for three pools of one");
        node.run("delete app parity --yes").expect(0);
    }
}

fn a_job_ends_as_a_process_would_and_within_its_limits(node: &Node) {
    let project = parity::directory_with(&[
        ("job.py", include_str!("../../../../parity/python/job.py")),
        ("stubs.py", include_str!("../../../../parity/python/stubs.py")),
        ("requirements.txt", "greenlet"),
        ("private.env", BUILD_SECRET),
    ]);
    let [first, second] = [(); 2].map(|()| {
        shoal(project.path(), "componentize job.py --preload").expect(0);
        fs::read(project.path().join("app.wasm")).unwrap()
    });
    assert!(first == second, "the build has left traces");
    let spec = format!("{{source: {}, suspend: true, retries: 0, resources: {{cpuTime: 5s}}}}", project.path().join("app.wasm").display());
    let applied = node.apply(&format!("{{apiVersion: shoal.dev/v1, kind: Job, metadata: {{name: tasks}}, spec: {spec}}}")).expect(0);
    assert!(!applied.err.contains("E0210"), "a Job has no sandboxes to reuse: {applied:?}");
    let refusals = ["can't start new thread", "process", "only below /tmp", "may hold secrets", "`egress.allow`", "greenlet has native"];
    for (task, succeeds, said) in [
        ("exit", false, &["last words"][..]),
        ("raise", false, &["File \"/app/job.py\", line", "KeyError: 0"]),
        ("long", true, &["x the end"]),
        ("refusals", true, &refusals),
        ("tls", true, &["collected: True", "reason: SSL CALLBACK_FAILED"]),
        ("hash", false, &["CPU time"]),
    ] {
        let ran = node.run(&format!("job run tasks -- {task}"));
        assert!((ran.code == 0) == succeeds && said.iter().all(|text| format!("{}{}", ran.out, ran.err).contains(text)), "{ran:?}");
    }
    let log = node.run("job run tasks -- caught").expect(0).err;
    let reasons = ["new thread", "new process", "only TCP", "C libraries", "map files", "no devices", "users", "compression"];
    assert_eq!(reasons.map(|reason| log.matches(reason).count()), [1; 8], "{log}");
    assert_eq!(volumes::refused_writes(&log), ["/app/result.txt"]);
    // `os.kill` is refused for another reason than a new process.
    assert_eq!(log.matches("warning: refused a call at /app/").count(), reasons.len() + 1, "{log}");
    assert_eq!(log.matches("'os.kill'").count(), 1, "{log}");
    let [one, other] = [(); 2].map(|()| node.run("job run tasks -- draw").expect(0).out.split_once("drawn ").expect("a draw").1.to_owned());
    assert!(one.split_whitespace().zip(other.split_whitespace()).take(2).all(|(first, second)| first != second), "{one} {other}");
}

async fn an_existing_project_needs_one_command_and_keeps_its_globals_and_tasks(node: &Node) {
    let server = "
import asyncio, os
done, GREETING = [], os.environ['GREETING']
async def note():
    await asyncio.sleep(0.01)
    done.append(1)
async def api(scope, _, send):
    asyncio.create_task(note()) if scope['type'] == 'http' else None
    await send({'type': 'http.response.start', 'status': 200})
    await send({'type': 'http.response.body', 'body': f'{GREETING} {len(done)}'.encode()})
";
    // Nothing tells `init` that this is ASGI, so the manifest has no `listen`.
    let project =
        parity::directory_with(&[("Procfile", "web: GREETING=Moin gunicorn shop.api:api"), ("shop/api.py", server), ("main.py", "")]);
    shoal(project.path(), "init --name old").expect(0);
    run(node.command(&["apply", "--build", "--accept-permissions", "-f"]).arg(project.path().join("app.yaml"))).expect(0);
    // Several tasks can finish between two requests, so the count can skip a value.
    eventually("two finished tasks", || async {
        let body = raw::get(&node.http, "old.localhost", "/").await.unwrap().body;
        body.strip_prefix("Moin ")?.parse::<u32>().ok().filter(|finished| *finished >= 2)
    })
    .await;
}

#[test]
fn preload_is_refused_for_other_languages() {
    let refused = shoal(parity::directory_with(&[("main.go", "")]).path(), "componentize . --preload").expect(64);
    assert!(refused.err.contains("--preload is for JavaScript and Python, and . is Go"), "{refused:?}");
}

#[test]
fn a_module_that_cannot_load_fails_the_build_unless_it_is_optional() {
    let files =
        [("requirements.txt", "greenlet\r\nbcrypt==4.0.1"), ("helper.py", "import greenlet"), (".gitignore", "local.py"), ("local.py", "")];
    if !has_tools() {
        return;
    }
    let project = parity::directory_with(&files);
    for (source, code, said) in [
        ("import helper", 1, "helper.py:1: greenlet has native code, which no sandbox can load: use the interface without `async`"),
        ("import os\nfrom gone import it", 1, "app.py:2: `gone` is not installed"),
        ("import bcrypt", 1, "app.py:1: bcrypt 4.0.1 is too old for CPython 3.14 on WebAssembly; the nearest version"),
        ("def later(): import bcrypt", 0, "warning: importing bcrypt will fail"),
        ("import ctypes.util, mmap", 0, ""),
        ("import _ctypes", 1, "app.py:1: `_ctypes` of the standard library needs an operating system"),
        ("import local", 1, "the build leaves out local.py, which .gitignore names"),
        ("\nprint(", 1, "app.py:2: '(' was never closed"),
        ("try: import helper, gone\nexcept ImportError: pass\nimport os.path, ssl, multiprocessing.connection", 0, ""),
    ] {
        fs::write(project.path().join("app.py"), source).unwrap();
        let built = shoal(project.path(), "componentize app.py").expect(code);
        assert!(built.err.contains(said), "{built:?}");
    }
}

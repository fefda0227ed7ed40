//! A program gives the answers that native Go gives, or an error that names the cause. The programs are in tests/parity/go.

use std::{
    fs,
    path::Path,
    process::{Child, Command, Stdio},
    time::Duration,
};

use cluster_tests::{binary, eventually, free_address, node::Node, postgres::Postgres, raw};

use crate::{
    guests::{
        databases::port,
        parity::{self, BUILD_SECRET, run, shoal},
        realtime, volumes,
    },
    timers::check_overdue_timer,
};

/// Where Debian installs packages of Go. The suite builds from there, without modules or a network.
const DEBIAN_PACKAGES: &str = "/usr/share/gocode";

const MODULE: (&str, &str) = ("go.mod", "module shop\n\ngo 1.24\n");

/// Killed when dropped.
struct Killed(Child);

impl Drop for Killed {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// None without Go.
fn project_with(files: &[(&str, &str)]) -> Option<tempfile::TempDir> {
    let project = parity::directory_with(&[files, &[MODULE, ("empty/main.go", "package main\n\nfunc main() {}\n")]].concat());
    let built = shoal(project.path(), "componentize empty");
    if built.err.contains(" is needed: ") {
        test_support::skip("needs Go 1.24 or later");
        return None;
    }
    built.expect(0);
    fs::remove_dir_all(project.path().join("empty")).unwrap();
    Some(project)
}

pub fn build(project: &Path, program: &Path, words: &str) {
    let mut command = Command::new(program);
    command.envs([("GO111MODULE", "off"), ("GOPATH", DEBIAN_PACKAGES), ("CGO_ENABLED", "0"), ("SECRET", BUILD_SECRET)]);
    run(command.args(words.split(' ')).current_dir(project)).expect(0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_same_sources_answer_alike_natively_and_on_shoal() {
    let Some(_) = project_with(&[]) else { return };
    if !Path::new(DEBIAN_PACKAGES).join("src/github.com/jackc/pgx/v4").exists() {
        return test_support::skip("there is no pgx; on Debian: apt-get install golang-github-jackc-pgx-v4-dev");
    }
    let Some(postgres) = Postgres::start().await else { return };
    let (project, _turn) = parity::copy_of("tests/parity/go");
    fs::write(project.join("authority.pem"), &postgres.certificate).unwrap();
    build(&project, Path::new("go"), "build -o . ./cmd/server ./cmd/compare");
    build(&project, &binary(), "componentize ./cmd/server");
    let component = fs::read(project.join("app.wasm")).unwrap();
    assert!(!component.windows(BUILD_SECRET.len()).any(|part| part == BUILD_SECRET.as_bytes()), "the build has left traces");

    let (peer, closed) = (free_address(), free_address());
    let settings = [
        ("SECRET", "from the manifest"),
        ("TZ", "Europe/Berlin"),
        ("PORT", port(&peer)),
        ("PEER", &peer),
        ("CLOSED", &closed),
        ("DATABASE", &format!("localhost:{}", port(&postgres.address))),
        ("SSL_CERT_FILE", "authority.pem"),
    ];
    let _native = Killed(Command::new(project.join("server")).envs(settings).current_dir(&project).stderr(Stdio::null()).spawn().unwrap());
    eventually("the native server to listen", || async { raw::get(&peer, "localhost", "/probes").await.ok() }).await;

    let node = parity::node_with_code("go").await;
    let variables = [("peer", &peer), ("postgres", &postgres.address), ("closed", &closed)];
    let variables = variables.map(|(name, address)| format!("--var={name}={}", port(address)));
    run(node.command(&["apply", "--accept-permissions", "-f"]).arg(project.join("app.yaml")).args(variables)).expect(0);
    parity::keep_code(&node, "go");
    // Only a wrapped listener has to accept the connection of a request.
    for (host, origin) in [("localhost", "accepted: false"), ("wrapped.localhost", "accepted: true")] {
        assert_eq!(raw::get(&node.http, host, "/connection/origin").await.unwrap().body, origin);
    }
    let url = |host: &str| format!("http://{host}:{}", port(&node.http));
    let servers = [format!("http://{peer}"), url("localhost"), url("wrapped.localhost")];
    let compared = run(Command::new(project.join("compare")).args(servers));
    assert_eq!(compared.code, 0, "{}{}{}", compared.out, compared.err, node.run("logs parity").out);
    let connections = postgres.sql("SELECT count(*) FROM pg_stat_activity WHERE usename = 'shoal' AND query <> ''");
    assert!((4..=9).contains(&connections.parse::<u32>().unwrap()), "{connections} connections for three pools of three");
    // A sandbox stays awake for timers that are due within 25 s.
    check_overdue_timer(&node, "localhost", Duration::from_secs(26), || check_jobs(&node, &closed)).await;
    node.until_says("logs parity --tail 5000", "timers and goroutines are suspended").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn gorilla_and_coders_websocket_work_as_servers_and_as_clients() {
    if !has_packages(&["github.com/gorilla/websocket", "nhooyr.io/websocket"]) {
        return;
    }
    let (project, _turn) = parity::copy_of("tests/parity/go");
    build(&project, &binary(), "componentize ./cmd/chat --to chat.wasm");
    let node = parity::node_with_code("go-listen").await;
    realtime::release(&node, &project.join("listen.yaml"), "first");
    parity::keep_code(&node, "go-listen");

    realtime::check_broadcast(&node, "sockets", "localhost", "/coder").await;
    realtime::check_chat(&node, "sockets", "chat.localhost", &project.join("listen.yaml")).await;
}

/// Skips the test without Go, or without these packages from Debian.
pub fn has_packages(names: &[&str]) -> bool {
    let missing = names.iter().find(|name| !Path::new(DEBIAN_PACKAGES).join("src").join(name).exists());
    if let Some(name) = missing {
        test_support::skip(format!("there is no {name}; CONTRIBUTING.md lists the packages of Debian"));
    }
    missing.is_none() && project_with(&[]).is_some()
}

/// The same component ends as a process would, and within its limits.
fn check_jobs(node: &Node, closed: &str) {
    let refusals = format!("refusals http://{closed}");
    let hint = "hint: the program did not find /app/settings.json, /app/.env; a sandbox has only the `files`";
    for (task, succeeds, said) in [
        ("exit now", false, &["last words [now]", "exited with 7"][..]),
        ("deadlock", false, &["all goroutines are asleep - deadlock!"]),
        ("panic", false, &["panic: out of order", "tasks.go:"]),
        ("unconfigured", false, &["cannot load the settings", hint]),
        ("unconfigured panic", false, &["panic: open .env:", hint]),
        ("roots", true, &["has authorities: true"]),
        (&refusals, true, &["neither `egress.allow` nor `links`", "no `tcp://` rule", "is missing: true"]),
        ("hash", false, &["CPU time"]),
    ] {
        let ran = node.run(&format!("job run tasks -- {task}"));
        let output = format!("{}{}", ran.out, ran.err);
        assert!((ran.code == 0) == succeeds && said.iter().all(|text| output.contains(text)), "{ran:?}");
    }
    check_refusals(node);
    let draw = || node.run("job run tasks -- draw").out.split_whitespace().find(|word| word.starts_with("drawn:")).map(str::to_owned);
    assert_ne!(draw(), draw());
}

/// The program discards these errors.
fn check_refusals(node: &Node) {
    let ran = node.run("job run tasks -- discard");
    let output = format!("{}{}", ran.out, ran.err);
    let refusals = [
        "run git: a program that starts processes belongs behind an `upstream`",
        "run /bin/true:",
        "create links:",
        "connect to udp 127.0.0.1:8125:",
        "be reached on udp 127.0.0.1:5353:",
        "accept connections on ",
        "call syscall.Flock:",
        "call unix.Mlock:",
        "call main.detach:",
    ];
    for refusal in refusals {
        assert_eq!(output.matches(&format!("warning: a sandbox cannot {refusal}")).count(), 1, "{refusal}: {ran:?}");
    }
    assert_eq!(volumes::refused_writes(&output), ["/app/server.log", "/data"]);
    assert!(output.matches("warning: a sandbox").count() == refusals.len() && output.contains("unsupported: true true"), "{ran:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_existing_project_needs_one_command_and_keeps_its_globals_and_tickers() {
    let Some(project) = project_with(&[("cmd/api/main.go", include_str!("../../../../parity/go/cmd/ticker/main.go"))]) else { return };
    let node = parity::node_with_code("go").await;
    crate::guests::lifecycle::check(&node, project.path()).await;
    parity::keep_code(&node, "go");
    check_start_errors(&node, project.path());
    super::limits::check_go(&node).await;
    parity::keep_code(&node, "go");
}

/// The error has the program's own line, even from standard output, and the setting that is missing.
fn check_start_errors(node: &Node, project: &Path) {
    let manifest = project.join("app.yaml");
    let written = fs::read_to_string(&manifest).unwrap();
    for (mistake, error) in [
        ("return", "cannot start: usage: ticker serve; hint: main has returned; a server may need `args`"),
        ("directory", "2 files: <nil> <nil> (exit code 1)"),
        ("disk", "; hint: only /tmp is writable"),
        ("ports", ": set PORT in `env` to the port that gets requests (exit code 1)"),
    ] {
        fs::write(&manifest, format!("{written}      args: [{mistake}]\n")).unwrap();
        let applied = run(node.command(&["apply", "-f"]).arg(&manifest));
        assert!(applied.code == 8 && format!("{}{}", applied.out, applied.err).contains(error), "{applied:?}");
    }
}

#[test]
fn cgo_fails_the_build_unless_it_is_optional() {
    let files = [
        ("main.go", "package main\n\nimport _ \"shop/fast\"\n\nfunc main() {}\n"),
        ("fast/fast.go", "package fast\n"),
        ("fast/native.go", "package fast\n\nimport \"C\"\n"),
    ];
    let Some(project) = project_with(&files) else { return };
    assert!(shoal(project.path(), "componentize .").expect(1).err.contains("the package shop/fast uses cgo"));
    assert!(shoal(project.path(), "componentize ./fast").expect(64).err.contains("not a program"));
    fs::write(project.path().join("fast/pure.go"), "//go:build !cgo\n\npackage fast\n").unwrap();
    shoal(project.path(), "componentize main.go").expect(0);
}

/// A module without files for wasip1, and a program that uses it.
const UNPORTED: [(&str, &str); 11] = [
    ("old/go.mod", "module example.com/old\n\ngo 1.20\n"),
    ("old/terminal/terminal.go", "package terminal\n\nfunc Is() bool { return is() }\n"),
    ("old/terminal/is_js.go", "package terminal\n\nfunc is() bool { return false }\n"),
    ("old/terminal/is_linux.go", "package terminal\n\nfunc is() bool { return true }\n"),
    ("old/lock/doc.go", "package lock\n"),
    ("old/lock/lock.go", "//go:build linux\n\npackage lock\n\nimport \"syscall\"\n\nvar Take = syscall.Flock\n"),
    ("old/fast/sum_amd64.go", "package fast\n\n//go:noescape\nfunc Sum(bytes []byte) int\n"),
    ("old/fast/sum_amd64.s", ""),
    ("proxy/example.com/old/@v/v1.0.0.mod", "module example.com/old\n\ngo 1.20\n"),
    ("proxy/example.com/old/@v/v1.0.0.info", "{\"Version\": \"v1.0.0\"}"),
    (
        "main.go",
        r#"package main
        import ("example.com/old/fast"; "example.com/old/lock"; "example.com/old/terminal")
        func main() { println(terminal.Is(), lock.Take(0, 0), fast.Sum(nil)) }"#,
    ),
];

const PUBLISH: &str = r#"
import pathlib, zipfile
with zipfile.ZipFile("proxy/example.com/old/@v/v1.0.0.zip", "w") as archive:
    for path in pathlib.Path("old").rglob("*.*"):
        archive.write(path, f"example.com/old@v1.0.0/{path.relative_to('old')}")
"#;

#[test]
fn modules_without_files_for_wasi_are_adapted_and_mistakes_are_not() {
    let Some(project) = project_with(&UNPORTED) else { return };
    let root = project.path().canonicalize().unwrap();
    run(Command::new("python3").args(["-c", PUBLISH]).current_dir(&root)).expect(0);
    let call = |program: &Path, words: &str| {
        let mut command = Command::new(program);
        command.env("GOPROXY", format!("file://{}/proxy", root.display())).env("GOMODCACHE", root.join("modules"));
        run(command.envs([("GOSUMDB", "off"), ("GOFLAGS", "-modcacherw")]).args(words.split(' ')).current_dir(&root))
    };
    call(Path::new("go"), "get example.com/old@v1.0.0").expect(0);
    let manifest = fs::read(root.join("go.mod")).unwrap();
    let check_build = || {
        let said = call(&binary(), "componentize .").expect(0).err;
        for change in [
            "adapted example.com/old/terminal: uses its files for js\n",
            "adapted example.com/old/lock: uses its files for Linux; these fail when called: syscall.Flock\n",
            "adapted example.com/old/fast: uses its files for Linux on amd64; these fail when called: fast.Sum\n",
        ] {
            assert!(said.contains(change), "{said}");
        }
        assert!(fs::read(root.join("go.mod")).unwrap() == manifest && !root.join(".adapted").exists(), "the project has changed");
    };
    check_build();
    call(Path::new("go"), "work init .").expect(0);
    check_build();

    for name in ["typo.go", "typo_wasip1.go"] {
        fs::write(root.join(name), "package main\n\nfunc unused() { misspelled() }\n").unwrap();
        let said = call(&binary(), "componentize .").expect(1).err;
        assert!(said.contains(&format!("{name}:3:17: undefined: misspelled")), "{said}");
        fs::remove_file(root.join(name)).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sqlite_gets_its_system_calls_and_a_program_with_an_unsupported_version_still_starts() {
    let Some(_) = project_with(&[]) else { return };
    let (project, _turn) = parity::copy_of("tests/parity/go_translated");
    let node = parity::node_with_code("go_translated").await;
    let check = |warns: bool, expected: &str| {
        let said = shoal(&project, "componentize .").expect(0).err;
        assert_eq!(said.contains("warning: opening an SQLite database will fail"), warns, "{said}");
        run(node.command(&["apply", "--accept-permissions", "-f"]).arg(project.join("app.yaml"))).expect(0);
        let ran = node.run("job run translated").expect(0);
        assert!(ran.out.contains(expected) || ran.err.contains(expected), "{ran:?}");
    };
    check(false, "all calls work");
    let again = node.run("job run translated").expect(0);
    assert!(format!("{}{}", again.out, again.err).contains("an earlier run has written: page"), "{again:?}");
    fs::write(project.join("libc/fast_linux.go"), "package libc\n\nfunc inAssembly()\n\nfunc init() { inAssembly() }\n").unwrap();
    check(true, "started without SQLite: a sandbox cannot call main.run");
    parity::keep_code(&node, "go_translated");
}

#[tokio::test(flavor = "multi_thread")]
async fn files_in_a_volume_survive_their_sandbox() {
    let Some(_) = project_with(&[]) else { return };
    volumes::node_after_file_checks("go", "componentize .").await;
}

//! `shoal init --check` runs a program, corrects its manifest, and gives a true verdict.

use std::{fs, path::Path, process::Command};

use cluster_tests::{
    binary,
    node::{CommandOutput, Node},
    raw,
};
use tempfile::TempDir;

use crate::guests::{parity, rust::build};

/// Nothing in it matches a pattern of `init`. It does at its start what `needs.txt` lists.
const SERVER: &str = r#"
use std::{fs, io::{BufRead, BufReader, Write}, net::{TcpListener, TcpStream}};

fn main() {
    let needs = fs::read_to_string("needs.txt").unwrap();
    if needs.contains("variable") {
        std::env::var("SHOP_KEY").expect("SHOP_KEY must be set");
    }
    if needs.contains("database") {
        TcpStream::connect(("127.0.0.1", "5432".parse().unwrap())).unwrap();
    }
    if needs.contains("thread") {
        std::thread::spawn(|| ()).join().unwrap();
    }
    let port = if needs.contains("port") { 4000 + 321 } else { 8000 + 80 };
    for stream in TcpListener::bind(format!("0.0.0.0:{port}")).unwrap().incoming().flatten() {
        let head: Vec<_> = BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        let answer = match head.first().and_then(|line| line.split(' ').nth(1)) {
            Some("/") if needs.contains("write") => fs::write("state/visit", "1").and_then(|()| fs::read_to_string("web/pages/home.txt")),
            Some("/later") => fs::write("/var/reports/today", "1").map(|()| String::new()),
            Some("/app.css") if !fs::exists("web/app.css").unwrap() => {
                let _ = write!(&stream, "HTTP/1.1 404 \r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
                continue;
            }
            Some(path) => Ok(fs::read_to_string(&path[1..]).unwrap_or_default()),
            None => continue,
        };
        let (status, body) = answer.map_or((500, String::new()), |body| (200, body));
        let _ = write!(&stream, "HTTP/1.1 {status} \r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    }
}
"#;

const HOME: &str = "<link rel=stylesheet href=/app.css>";

fn check(needs: &str) -> (TempDir, CommandOutput, String) {
    let project = parity::directory_with(&[
        ("Cargo.toml", "package = {name = 'shop', edition = '2024'}\nfeatures.postgres = []"),
        ("src/main.rs", SERVER),
        ("needs.txt", needs),
        ("web/pages/home.txt", HOME),
        ("web/app.css", "built earlier"),
        ("state/.gitkeep", ""),
        (".env", if needs.contains("secret") { "MAIL_PASSWORD=hunter2" } else { "" }),
        (".gitignore", "draft.txt\n*.css"),
        ("draft.txt", "unpublished"),
    ]);
    let temporary = tempfile::tempdir().unwrap();
    let output = build(Command::new(binary()).args(["init", "--check", "--name", "shop"]).env("TMPDIR", temporary.path()), project.path());
    assert_eq!(fs::read_dir(temporary.path()).unwrap().count(), 0, "the trial leaves nothing behind");
    let manifest = fs::read_to_string(project.path().join("app.yaml")).unwrap();
    assert!(!manifest.contains("hunter2") && !manifest.contains("stand-in") && !manifest.contains("\n      egress:"), "{manifest}");
    (project, output, manifest)
}

fn shoal(node: &Node, project: &Path, words: &str) -> CommandOutput {
    build(&mut node.command(&words.split(' ').collect::<Vec<_>>()), project)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_manifest_follows_from_what_the_program_does() {
    let (project, output, manifest) = check("port write secret");
    // The secret of `.env` does not reach the cluster by itself.
    assert_eq!((output.code, output.out.as_str()), (2, "needs settings: GET / answers 200 OK in the trial\n"), "{output:?}");
    assert!(manifest.contains("port: 4321") && manifest.contains("kind: Volume") && manifest.contains("# secrets: {MAIL_"), "{manifest}");
    assert!(manifest.lines().any(|line| line.trim_start().starts_with('#') && line.contains(r#"from: "./web/app.css""#)), "{manifest}");

    let (project, node) = (project.path(), Node::start().await);
    let plan = shoal(&node, project, "plan").expect(2);
    assert!(plan.out.contains("+ /app/web/pages/home.txt\n") && plan.err.contains("leaves out draft.txt"), "{plan:?}");
    shoal(&node, project, "apply").expect(0);
    for (path, status, body) in [
        ("/", 200, HOME),
        ("/web/app.css", 200, ""),
        ("/state/visit", 200, "1"),
        ("/.env", 200, ""),
        ("/app.yaml", 200, ""),
        ("/draft.txt", 200, ""),
        ("/later", 500, ""),
    ] {
        let answer = raw::get(&node.http, "shop.localhost", path).await.unwrap();
        assert_eq!((answer.status, answer.body.as_str()), (status, body), "{path}");
    }
    node.until_says("why shop", r#"volume: {to: shop, paths: {var-reports: "/var/reports"}}"#).await;

    fs::write(project.join("about.txt"), "about").unwrap();
    let plan = shoal(&node, project, "plan").expect(2).out;
    assert!(plan.matches("web.files[").count() == 1 && plan.contains("+ web.files[/app/about.txt]"), "{plan}");
}

#[test]
fn the_verdict_names_what_is_missing() {
    for (needs, code, verdict, said) in [
        ("", 0, "runs: ", "next: shoal dev"),
        ("variable", 2, "needs settings: ", "SHOP_KEY: {secret: shop, key: SHOP_KEY}"),
        ("database", 2, "unverified, because it needs its database: ", r#"egress: {allow: ["tcp://127.0.0.1:5432"]}"#),
        ("thread", 8, "cannot run: it does not start", "shoal init --upstream"),
    ] {
        let (_project, output, manifest) = check(needs);
        assert!(output.code == code && output.out.starts_with(verdict) && output.err.contains(said), "{needs}: {output:?}");
        assert!(!manifest.contains("Volume") && (code != 2 || manifest.contains(said)), "{manifest}");
    }
}

//! An ordinary Cargo project builds and serves without changes. The program is in tests/rust-service.

use std::{fs, path::Path, process::Command, sync::Arc};

use cluster_tests::{
    binary, eventually,
    node::{CommandOutput, Node},
    postgres::{PASSWORD, Postgres},
    raw,
};
use rustls::{ServerConfig, pki_types::PrivatePkcs8KeyDer};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpListener,
};
use tokio_rustls::TlsAcceptor;

use crate::guests::{
    databases::{port, start_redis},
    parity::{self, run},
};

/// Runs a command that builds. All projects share their compiled crates, which stay for the next run.
pub fn build(command: &mut Command, project: &Path) -> CommandOutput {
    command.env("CARGO_TARGET_DIR", parity::cache_directory().join("rust-service")).env("CARGO_PROFILE_RELEASE_OPT_LEVEL", "1");
    run(command.current_dir(project))
}

fn shoal(project: &Path, words: &str) -> CommandOutput {
    build(Command::new(binary()).args(words.split(' ')), project)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_newest_versions_of_the_usual_crates_work() {
    check_service(".").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_oldest_versions_of_the_usual_crates_work() {
    check_service("oldest").await;
}

async fn check_service(package: &str) {
    let (Some(postgres), Some((_redis, redis))) = (Postgres::start().await, start_redis().await) else { return };
    let (project, _turn) = parity::copy_of("tests/rust-service");
    let manifests = || ["Cargo.toml", "Cargo.lock"].map(|name| fs::read_to_string(project.join(package).join(name)).unwrap());
    let before = manifests();
    shoal(&project, &format!("componentize {package}")).expect(0);
    assert!(manifests() == before, "the build has changed the project");

    let (tls, certificate) = serve_https().await;
    fs::write(project.join("authority.pem"), &certificate).unwrap();
    let node = parity::node_with_code("rust").await;
    let variables = [("postgres", port(&postgres.address)), ("redis", port(&redis)), ("tls", port(&tls)), ("password", PASSWORD)];
    let variables = variables.map(|(name, value)| format!("--var={name}={value}"));
    let release = |name: &str| {
        let mut apply = node.command(&["apply", "--accept-permissions", &format!("--var=release={name}"), "-f"]);
        run(apply.arg(project.join("app.yaml")).args(&variables)).expect(0);
    };
    release("first");
    parity::keep_code(&node, "rust");

    let secure = format!("/fetch?https://localhost:{}/", port(&tls));
    for (path, expected) in [
        ("/", "hello"),
        ("/blocking", "Ok(Ok(42))"),
        ("/static/authority.pem", &certificate),
        ("/project/authority.pem", &certificate),
        ("/inherited", "0"),
        ("/sqlx/abandon", "abandoned"),
        ("/postgres", "locked"),
        ("/sqlx/meet", "met"),
        ("/redis", "1"),
        ("/sqlite", "1"),
        ("/sqlx/sqlite", "60"),
        (&secure, "secret"),
        ("/fetch?http://abrupt.internal/", "hello"),
        ("/grpc?http://grpc.internal", "Serving Some(Serving)"),
    ] {
        assert_eq!(get(&node, "service", path).await, expected, "{path}: {}", node.run("logs service").out);
    }
    assert_eq!(raw::get(&node.http, "service.localhost", "/static/authority.pem/below").await.unwrap().status, 404);
    // Without `SSL_CERT_FILE` it trusts only the public CAs.
    let refused = get(&node, "abrupt", &secure).await;
    assert!(refused.contains("UnknownIssuer"), "{refused}");
    let mut socket = harness::websocket::Socket::open(&node.http, "service.localhost", "/echo").unwrap();
    socket.send("again").and_then(|()| socket.wait_for("again")).unwrap();
    drop(socket);
    check_shutdown(&node, || release("second")).await;
}

/// `web` waits for `ctrl_c`, `grpc` for SIGTERM, and `abrupt` for neither.
async fn check_shutdown(node: &Node, release: impl FnOnce()) {
    // The check of a new revision may have stopped the program before.
    let counts = || ["service/web", "peers/grpc"].map(|name| node.run(&format!("logs {name}")).out.matches("shut down cleanly").count());
    let before = counts();
    release();
    eventually("both to shut down", || async { counts().iter().zip(before).all(|(now, before)| *now > before).then_some(()) }).await;
    assert_eq!([get(node, "service", "/sqlite").await, get(node, "service", "/sqlx/sqlite").await], ["2", "120"]);
    let log = node.run("logs peers/abrupt").out;
    assert!(!log.contains("shut down") && !log.contains("accept error"), "{log}");
}

async fn get(node: &Node, host: &str, path: &str) -> String {
    raw::get(&node.http, &format!("{host}.localhost"), path).await.expect("an answer").body
}

/// Returns the address, and the certificate as PEM.
async fn serve_https() -> (String, String) {
    let rcgen::CertifiedKey { cert, signing_key } = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let config = ServerConfig::builder_with_provider(cluster_tests::tls::provider());
    let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let config = config.with_single_cert(vec![cert.der().clone()], PrivatePkcs8KeyDer::from(signing_key.serialize_der()).into());
    let (acceptor, listener) = (TlsAcceptor::from(Arc::new(config.unwrap())), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let Ok(mut stream) = acceptor.accept(stream).await else { continue };
            let _ = stream.read(&mut [0; 4096]).await;
            let _ = stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 6\r\nconnection: close\r\n\r\nsecret").await;
            let _ = stream.shutdown().await;
        }
    });
    (address, cert.pem())
}

const SERVER: &str = r#"
use std::io::{BufRead, BufReader, Write};

fn main() {
    let greeting = std::fs::read_to_string("static/greeting.txt").unwrap();
    for (stream, count) in std::net::TcpListener::bind("127.0.0.1:4000").unwrap().incoming().map_while(Result::ok).zip(1..) {
        let _ = BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
        let body = format!("{greeting} {} {count}", words::WORD);
        let _ = write!(&stream, "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    }
}
"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_workspace_needs_only_init_and_apply() {
    let project = parity::directory_with(&[
        ("Cargo.toml", "workspace = {resolver = '3', members = ['api', 'words']}"),
        ("api/Cargo.toml", "package = {name = 'api', edition = '2024'}\ndependencies.words.path = '../words'"),
        ("api/src/main.rs", SERVER),
        ("words/Cargo.toml", "package = {name = 'words', edition = '2024'}"),
        ("words/src/lib.rs", "pub const WORD: &str = \"world\";"),
        ("static/greeting.txt", "hello"),
    ]);
    let (project, node) = (project.path(), Node::start().await);
    shoal(project, "init --name shop").expect(0);
    build(&mut node.command(&["apply", "--build"]), project).expect(0);
    let count = async |start: &str| get(&node, "shop", "/").await.strip_prefix(start).map(|count| count.parse::<u32>().unwrap());
    let (first, second) = (count("hello world ").await, count("hello world ").await);
    assert!(first.is_some() && second > first, "{first:?} {second:?}");

    fs::write(project.join("words/src/lib.rs"), "pub const WORD: &str = \"again\";").unwrap();
    assert!(build(&mut node.command(&["apply"]), project).err.contains("E0216"));
    build(&mut node.command(&["apply", "--build"]), project).expect(0);
    assert!(count("hello again ").await.is_some());

    fs::remove_file(project.join("app.yaml")).unwrap();
    shoal(project, "init --name shop --stateless").expect(0);
    build(&mut node.command(&["apply", "--build"]), project).expect(0);
    assert!(count("hello again ").await.is_some());
}

#[test]
fn two_checkouts_with_one_target_directory_get_their_own_programs() {
    let manifest = ("Cargo.toml", "package = {name = 'shop', edition = '2024'}");
    let words = ["first checkout", "second checkout"];
    let projects = words.map(|word| parity::directory_with(&[manifest, ("src/main.rs", &format!("fn main() {{ print!({word:?}) }}"))]));
    for (project, word) in projects.iter().zip(words) {
        shoal(project.path(), "componentize .").expect(0);
        assert!(String::from_utf8_lossy(&fs::read(project.path().join("app.wasm")).unwrap()).contains(word), "{word}");
    }
}

#[test]
fn a_failed_build_names_the_crate_or_shows_the_error_of_the_project() {
    for (dependency, main, said, is_short) in [
        ("socket2 = '=0.5.10'", "", &["socket2 0.5.10 is older than 0.6.3", "upgrade socket2 in Cargo.toml"][..], true),
        ("signal-hook-registry = '=1.4.6'", "", &["signal-hook-registry 1.4.6 does not compile for WASI: ", "errors.log"], true),
        ("", "missing()", &["src/main.rs:1:", "Cargo cannot build shop"], false),
    ] {
        let manifest = format!("package = {{name = 'shop', edition = '2024'}}\n[dependencies]\n{dependency}");
        let project = parity::directory_with(&[("Cargo.toml", &manifest), ("src/main.rs", &format!("fn main() {{ {main} }}"))]);
        let error = shoal(project.path(), "componentize .").expect(1).err;
        assert!(said.iter().all(|text| error.contains(text)) && error.contains("-->") != is_short, "{error}");

        let lock = fs::read(project.path().join("Cargo.lock")).unwrap();
        fs::write(project.path().join("Cargo.toml"), manifest.replace("shop", "renamed")).unwrap();
        assert!(shoal(project.path(), "componentize .").expect(1).err.contains("run `cargo fetch`"));
        assert_eq!(fs::read(project.path().join("Cargo.lock")).unwrap(), lock);
    }
}

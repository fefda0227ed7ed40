//! Backups in S3, against SeaweedFS: the bucket and the exported key restore a cluster, and no failure harms an earlier backup.

use std::{
    fs,
    io::{self, BufRead, BufReader, Write as _},
    net::{TcpListener, TcpStream},
    os::unix::fs::MetadataExt as _,
    path::Path,
    process::{Command, Stdio},
    sync::{Arc, mpsc},
};

use cluster_tests::{
    DEADLINE,
    cluster::{Cluster, hello},
    eventually, guest,
    node::{CommandOutput, Node},
    raw,
    registry::scripted,
    s3::{self, SeaweedFs},
    store, volume,
};
use rustix::process::{Pid, Signal, kill_process};
use rustls::{ServerConfig, pki_types::PrivateKeyDer};
use tokio_rustls::TlsAcceptor;

const VALUE: &str = "a customer's address";
const NOT_EXPORTED: &str = "has not been exported";
const SECOND_PART: &str = "partNumber=2";

struct Operator<'a> {
    node: &'a Node,
    bucket: &'a SeaweedFs,
}

impl Operator<'_> {
    fn command(&self, line: &str) -> Command {
        let mut command = self.node.command(&["snapshot"]);
        self.bucket.configure(&mut command).args(line.split(' '));
        command
    }

    fn save(&self, name: &str) -> Command {
        self.command(&format!("save s3://shoal/{name} --data-dir data"))
    }
}

/// Runs `command`, and checks its exit code and that its output contains `text`.
#[track_caller]
fn check(command: &mut Command, code: i32, text: &str) -> CommandOutput {
    let output = CommandOutput::from(command.output().expect("it runs"));
    assert!(output.code == code && (output.out.contains(text) || output.err.contains(text)), "expected {code} and `{text}`: {output:?}");
    output
}

fn key_check(node: &Node) -> String {
    let report = node.run("doctor").out;
    report.lines().find(|line| line.contains("cluster key")).unwrap_or_else(|| panic!("{report}")).to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn bucket_and_exported_key_restore_a_lost_cluster() {
    let Some(bucket) = s3::start().await else { return };
    let mut cluster = Cluster::start(2, 0).await;
    let operator = Operator { node: &cluster.nodes[1], bucket: &bucket };
    operator.node.apply(store::STORE).expect(0);
    operator.node.shoal(&["store", "set", "data/notes", "a", VALUE]).expect(0);
    operator.node.apply(&volume::volume("")).expect(0);
    operator.node.write("address", VALUE);
    operator.node.run("volume cp address files:/data/").expect(0);
    operator.node.apply(&hello(&guest("hello"), "")).expect(0);
    check(&mut operator.save("daily/first"), 8, NOT_EXPORTED);
    assert!(!operator.node.data().join("control/backed-up").exists());
    // A local backup with the key is lost with the machine.
    check(&mut operator.command("save local --with-keys --data-dir data"), 0, "saved");
    check(&mut operator.command("export-key local --data-dir data"), 1, "exists");
    assert!(key_check(operator.node).starts_with("warning"));

    let machine = tempfile::tempdir().expect("a directory");
    let key = machine.path().join("key");
    check(operator.command("export-key --data-dir data").arg(&key), 0, "exported");
    assert_eq!(fs::metadata(&key).expect("exported").mode() & 0o777, 0o600);
    cluster.nodes[0].run("ca rotate --yes").expect(0);

    let mut timer = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/systemd/shoal-backup"));
    timer.env("PATH", format!("{}:/usr/bin:/bin", cluster_tests::binary().parent().expect("a directory").display()));
    timer.env("SHOAL_DATA_DIR", operator.node.data()).env("SHOAL_BACKUP_DIR", "s3://shoal/daily/");
    let (endpoint, requests) = proxy(&bucket, Fault::None);
    let saved = check(bucket.configure(&mut timer).env("AWS_ENDPOINT_URL", endpoint), 0, "saved");
    let writes: Vec<String> = requests.try_iter().filter(|head| head.starts_with("PUT") && head.contains("/artifacts/")).collect();
    assert!(matches!(&writes[..], [copy] if copy.contains("x-amz-copy-source")), "{writes:?}");
    assert!(!saved.err.contains(NOT_EXPORTED), "{saved:?}");
    check(timer.env("SHOAL_BACKUP_KEEP", "3"), 64, "lifecycle rule");
    check(timer.env("SHOAL_BACKUP_DIR", "gs://shoal").current_dir(machine.path()), 64, "s3://BUCKET/PREFIX");
    let url = saved.out.split(' ').next().expect("a URL");
    let object = bucket.read(url.trim_start_matches("s3://shoal/")).expect("uploaded");
    let key_bytes = transport::ClusterKey::read(&key).expect("a key").to_bytes();
    for plain in [VALUE.as_bytes(), b"node-a", b"SHOALBAK", key_bytes.as_slice()] {
        assert!(!object.windows(plain.len()).any(|bytes| bytes == plain));
    }

    fs::write(cluster.token("server"), cluster.nodes[0].run("join-token create server").expect(0).out).expect("written");
    cluster.join_server("late").await;
    assert!(cluster.nodes.iter().all(|node| key_check(node).starts_with("ok")));
    drop(cluster);

    let restore = |url: &str| {
        let mut command = Command::new(cluster_tests::binary());
        bucket.configure(&mut command).args(["snapshot", "restore", url, "--key-file", "key", "--data-dir", "data"]);
        command.current_dir(machine.path()).env("XDG_CONFIG_HOME", machine.path());
        command
    };
    check(&mut restore("s3://shoal/daily/"), 64, &format!("{url}\n    s3://shoal/daily/first"));
    check_downloaded(&bucket, machine.path(), &object, &writes[0]);
    check(&mut restore(url), 0, "restored");
    let restored = Node::start_in(machine, &[]).await;
    restored.until_says("store get data/notes a", VALUE).await;
    restored.until_says("volume export files -", VALUE).await;
    eventually("the app", || async { raw::get(&restored.http, "hello.localhost", "/").await.ok().filter(|answer| answer.status == 200) })
        .await;
    assert!(key_check(&restored).starts_with("ok"));
}

#[tokio::test(flavor = "multi_thread")]
async fn failures_are_explained_and_harm_no_earlier_backup() {
    let Some(bucket) = s3::start().await else { return };
    let node = Node::start().await;
    let operator = Operator { node: &node, bucket: &bucket };
    node.apply(store::STORE).expect(0);
    // Enough for two parts.
    node.write("large", &"x".repeat(900_000));
    for key in 0..6 {
        node.run(&format!("store set data/notes {key} --from-file large")).expect(0);
    }
    let printed = check(&mut operator.command("export-key - --data-dir data"), 0, "exported").out;
    check(&mut operator.command("export-key key --data-dir data"), 0, "exported");
    assert_eq!(fs::read_to_string(node.data().with_file_name("key")).expect("exported"), printed);
    transport::ClusterKey::random().write(&node.data().with_file_name("other")).expect("written");
    let (flaky, _requests) = proxy(&bucket, Fault::Flaky);
    check(operator.command("save s3://shoal/good --key-file key").env("AWS_ENDPOINT_URL", flaky), 0, "saved");
    let good = bucket.read("good").expect("uploaded");
    let counted = node.data().join("control/backed-up");
    fs::remove_file(&counted).expect("the backup was counted");

    check_bad_input(&operator, &good);
    check_failed_uploads(&operator);
    assert!(!counted.exists() && bucket.read("new").is_err() && bucket.read("good").expect("kept") == good);

    check(&mut operator.command("restore s3://shoal/good --key-file key --data-dir copy"), 0, "restored");
    fs::write(node.data().with_file_name("downloaded"), good).expect("written");
    check(&mut operator.command("restore downloaded --key-file key --data-dir second"), 0, "restored");
    check_instance_role(&operator);
    check_https(&operator).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn server_without_a_leader_uploads_nothing() {
    let Some(bucket) = s3::start().await else { return };
    let mut cluster = Cluster::start(2, 0).await;
    drop(cluster.nodes.remove(0));
    check(&mut Operator { node: &cluster.nodes[0], bucket: &bucket }.save("stale"), 10, "no leader has confirmed");
    assert!(bucket.read("stale").is_err());
}

/// A downloaded `object` is restored with its artifact, which the request `copy` has written.
fn check_downloaded(bucket: &SeaweedFs, machine: &Path, object: &[u8], copy: &str) {
    let artifact = copy.split(' ').nth(1).expect("a path").trim_start_matches("/shoal/");
    let downloaded = machine.join(artifact);
    let offline = |name: &str| {
        let mut command = Command::new(cluster_tests::binary());
        command.args(["snapshot", "restore", name, "--key-file", "key", "--data-dir", "from-files"]).current_dir(machine);
        command.env("XDG_CONFIG_HOME", machine);
        command
    };
    fs::create_dir_all(downloaded.parent().expect("a directory")).expect("created");
    fs::write(machine.join("daily/renamed"), object).expect("written");
    check(&mut offline("daily/renamed"), 1, "download the directory `artifacts`");
    check(offline("daily/renamed").arg("--skip-missing-artifacts"), 0, "0 artifacts");
    fs::remove_dir_all(machine.join("from-files")).expect("removed");
    fs::write(downloaded, bucket.read(artifact).expect("copied")).expect("written");
    check(&mut offline("daily/renamed"), 0, "1 artifacts");
}

fn check_bad_input(operator: &Operator<'_>, good: &[u8]) {
    let mut changed = good.to_vec();
    changed[good.len() / 2] ^= 1;
    for (name, contents) in [("changed", changed.as_slice()), ("cut", &good[..good.len() - 1]), ("plain", b"SHOALBAK".as_slice())] {
        operator.bucket.write(name, contents).expect("written");
    }
    for (line, code, text) in [
        ("save s3://shoal/good --data-dir data --yes", 1, "never overwritten"),
        ("save s3://shoal/new --data-dir data --with-keys", 64, "never uploaded"),
        ("save s3://shoal/new --key-file other", 1, "but this cluster has key"),
        ("save s3://shoal/new", 64, "requires the cluster key"),
        ("save s3://shoal/new/ --data-dir data", 64, "does not name an object"),
        ("save local --key-file key", 64, "only to s3://"),
        ("export-key s3://shoal/new --data-dir data", 64, "never uploaded"),
        ("export-key remote", 64, "on a server"),
        ("restore s3://shoal/good --data-dir copy", 1, "no key was given"),
        ("restore s3://shoal/good --key-file other --data-dir copy", 1, "but the key file contains"),
        ("restore s3://shoal/changed --key-file key --data-dir copy", 1, "is damaged"),
        ("restore s3://shoal/cut --key-file key --data-dir copy", 1, "truncated"),
        ("restore s3://shoal/plain --key-file key --data-dir copy", 1, "not an encrypted snapshot"),
        ("restore s3://shoal/new --key-file key --data-dir copy", 1, "NoSuchKey"),
        ("restore missing --data-dir copy", 1, "No such file"),
    ] {
        check(&mut operator.command(line), code, text);
    }
    check(operator.save("new").env("AWS_SECRET_ACCESS_KEY", "wrong"), 1, "SignatureDoesNotMatch");
}

fn check_failed_uploads(operator: &Operator<'_>) {
    let is_abort = |request: String| request.starts_with("DELETE") && request.contains("uploadId");
    let (endpoint, requests) = proxy(operator.bucket, Fault::Full);
    check(operator.save("new").env("AWS_ENDPOINT_URL", endpoint), 1, "QuotaExceeded: The bucket is full");
    assert!(requests.try_iter().any(is_abort));

    let (endpoint, _requests) = proxy(operator.bucket, Fault::CorruptReads);
    check(operator.save("unreadable").env("AWS_ENDPOINT_URL", endpoint), 8, "reading it back failed: the snapshot is damaged");

    for signal in [Signal::TERM, Signal::KILL] {
        let (endpoint, requests) = proxy(operator.bucket, Fault::Stall);
        let child = operator.save("new").env("AWS_ENDPOINT_URL", endpoint).stderr(Stdio::piped()).spawn().expect("it runs");
        while !requests.recv_timeout(DEADLINE).expect("a request").contains(SECOND_PART) {}
        kill_process(Pid::from_child(&child), signal).expect("it runs");
        let output = child.wait_with_output().expect("it ends");
        let has_cleaned_up = String::from_utf8_lossy(&output.stderr).contains("interrupted") && requests.try_iter().any(is_abort);
        assert!(!output.status.success() && has_cleaned_up == (signal == Signal::TERM), "{output:?}");
    }
}

/// Without an access key, credentials come from the metadata service: here a mock.
fn check_instance_role(operator: &Operator<'_>) {
    for (status, code, text) in [(404, 1, "no AWS credentials"), (200, 0, "saved")] {
        let metadata = scripted(move |_, head, stream| {
            let credentials = serde_json::json!({
                "AccessKeyId": s3::ACCESS_KEY, "SecretAccessKey": s3::SECRET_KEY, "Token": "", "Expiration": "2100-01-01T00:00:00Z",
            });
            respond(stream, status, &if head.contains("security-credentials/role") { credentials.to_string() } else { "role".to_owned() })
        });
        let mut command = operator.save("role");
        command.env("AWS_METADATA_ENDPOINT", format!("http://{metadata}"));
        check(command.env_remove("AWS_ACCESS_KEY_ID").env_remove("AWS_SECRET_ACCESS_KEY"), code, text);
    }
}

/// `AWS_CA_BUNDLE` makes a private certificate trusted, here that of a TLS proxy to the bucket.
async fn check_https(operator: &Operator<'_>) {
    let certified = cluster_tests::tls::self_signed("127.0.0.1");
    let key = PrivateKeyDer::try_from(certified.signing_key.serialize_der()).expect("a key");
    let builder = ServerConfig::builder_with_provider(cluster_tests::tls::provider());
    let builder = builder.with_safe_default_protocol_versions().expect("ring supports them").with_no_client_auth();
    let acceptor = TlsAcceptor::from(Arc::new(builder.with_single_cert(vec![certified.cert.der().clone()], key).expect("its key")));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let (endpoint, target) = (format!("https://{}", listener.local_addr().expect("bound")), operator.bucket.address.clone());
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let (handshake, server) = (acceptor.accept(client), tokio::net::TcpStream::connect(target.clone()));
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut handshake.await?, &mut server.await?).await });
        }
    });
    let mut untrusting = operator.command("save s3://shoal/tls --data-dir data");
    check(untrusting.env("AWS_ENDPOINT_URL", &endpoint), 1, "self-signed certificate to AWS_CA_BUNDLE");
    let bundle = operator.node.write("ca.pem", &certified.cert.pem());
    for (line, text) in
        [("save s3://shoal/tls --data-dir data", "saved"), ("restore s3://shoal/tls --key-file key --data-dir tls", "restored")]
    {
        check(operator.command(line).env("AWS_ENDPOINT_URL", &endpoint).env("AWS_CA_BUNDLE", &bundle), 0, text);
    }
}

/// All but `CorruptReads` affect the second part of an upload.
#[derive(Clone, Copy, PartialEq)]
enum Fault {
    None,
    /// Disconnects once. Also responds to the completion as if it had been repeated after a lost response.
    Flaky,
    Full,
    Stall,
    CorruptReads,
}

/// Returns the endpoint of a proxy to `bucket`, and the heads of its requests.
fn proxy(bucket: &SeaweedFs, fault: Fault) -> (String, mpsc::Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let endpoint = format!("http://{}", listener.local_addr().expect("bound"));
    let (seen, requests) = mpsc::channel();
    let target = bucket.address.clone();
    let (mut has_disconnected, mut stalled) = (false, Vec::new());
    let mut serve = move |mut client: TcpStream| -> io::Result<()> {
        let mut reader = BufReader::new(&client);
        let head = read_head(&mut reader);
        let body = read_body(&mut reader, &head)?;
        let _ = seen.send(head.clone());
        match (fault, head.contains(SECOND_PART)) {
            (Fault::Flaky, true) if !has_disconnected => has_disconnected = true,
            (Fault::Full, true) => {
                respond(&mut client, 403, "<Error><Code>QuotaExceeded</Code><Message>The bucket is full</Message></Error>")?
            }
            (Fault::Stall, true) => stalled.push(client),
            _ => {
                let mut server = TcpStream::connect(&target)?;
                write!(server, "{head}\r\nconnection: close\r\n\r\n")?;
                server.write_all(&body)?;
                // SeaweedFS sometimes keeps the connection open, so the end of the stream cannot delimit the response.
                let mut server = BufReader::new(server);
                let response_head = read_head(&mut server);
                let mut response = if head.starts_with("HEAD") { Vec::new() } else { read_body(&mut server, &response_head)? };
                if let Some(last) = response.last_mut().filter(|_| fault == Fault::CorruptReads && head.starts_with("GET")) {
                    *last ^= 1;
                }
                if fault == Fault::Flaky && head.starts_with("POST") && head.contains("uploadId") {
                    return respond(&mut client, 404, "<Error><Code>NoSuchUpload</Code></Error>");
                }
                write!(client, "{response_head}\r\n\r\n")?;
                client.write_all(&response)?;
            }
        }
        Ok(())
    };
    std::thread::spawn(move || listener.incoming().flatten().for_each(|client| drop(serve(client))));
    (endpoint, requests)
}

fn read_head(reader: &mut impl BufRead) -> String {
    reader.lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect::<Vec<_>>().join("\r\n")
}

fn read_body(reader: &mut impl BufRead, head: &str) -> io::Result<Vec<u8>> {
    let head = head.to_ascii_lowercase();
    assert!(!head.contains("transfer-encoding:"), "the proxy does not support chunks: {head}");
    let mut body = vec![0; head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok()).unwrap_or(0)];
    reader.read_exact(&mut body)?;
    Ok(body)
}

fn respond(client: &mut TcpStream, status: u16, body: &str) -> io::Result<()> {
    write!(client, "HTTP/1.1 {status} Status\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len())
}

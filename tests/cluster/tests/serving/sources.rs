//! Where components come from: builds, registries, web servers, signatures, and Spin apps.

use std::{
    fs,
    io::{Read as _, Write as _},
    net::TcpStream,
    os::unix::fs::PermissionsExt as _,
    path::Path,
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    },
    time::{Duration, SystemTime},
};

use cluster_tests::{
    guest,
    node::{CommandOutput, Node},
    raw,
    registry::{self, Registry},
};
use model::id::Digest;
use serde_json::{Value, json};

/// A node, and the command line of a user with a cache and logins of their own.
struct User {
    node: Node,
    docker: std::path::PathBuf,
}

impl User {
    async fn with_logins(docker: &Path) -> Self {
        Self { node: Node::start().await, docker: docker.to_owned() }
    }

    fn run(&self, words: &str) -> CommandOutput {
        let mut command = self.node.command(&words.split(' ').collect::<Vec<_>>());
        // For credential helpers.
        command.env("PATH", format!("{}:{}", self.docker.display(), std::env::var("PATH").unwrap_or_default()));
        command.env("REGISTRY_AUTH_FILE", self.path("auth.json"));
        command.env("DOCKER_CONFIG", &self.docker).env("XDG_CACHE_HOME", self.path("cache")).output().expect("shoal runs").into()
    }

    fn path(&self, name: &str) -> std::path::PathBuf {
        self.node.data().with_file_name(name)
    }

    /// Applies the app `web` from `source`.
    fn apply(&self, source: &str) -> CommandOutput {
        self.node.write("app.yaml", &app(source, ""));
        self.run("apply --no-gate")
    }

    fn push(&self, name: &str, reference: &str) -> String {
        self.run(&format!("push {} {reference}", guest(name).display())).expect(0).out.trim().to_owned()
    }

    fn tool(&self, words: &str) {
        let mut words = words.split(' ');
        let mut command = Command::new(words.next().expect("a program"));
        command
            .args(words)
            .current_dir(self.path(""))
            .env("HOME", self.path(""))
            .env("DOCKER_CONFIG", &self.docker)
            .env("COSIGN_PASSWORD", "");
        CommandOutput::from(command.output().expect("it runs")).expect(0);
    }

    async fn get(&self, host: &str, path: &str) -> String {
        let answer = raw::get(&self.node.http, host, path).await.expect("an answer");
        format!("{} {}", answer.status, answer.body)
    }
}

fn app(source: &str, fields: &str) -> String {
    let web = format!("{{source: \"{source}\", routes: [{{host: web.localhost}}], {fields}}}");
    format!("{{apiVersion: shoal.dev/v1, kind: App, metadata: {{name: web}}, spec: {{components: {{web: {web}}}}}}}")
}

fn says(text: &str, part: &str) {
    assert!(text.contains(part), "`{part}` is not in:\n{text}");
}

pub fn respond(stream: &mut TcpStream, head: &str, body: &[u8]) -> std::io::Result<()> {
    write!(stream, "HTTP/1.1 {head}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n", body.len())?;
    stream.write_all(body)
}

pub fn layer(media_type: &str, bytes: &[u8]) -> Value {
    json!({"mediaType": media_type, "digest": Digest::of(bytes).to_string(), "size": bytes.len()})
}

#[tokio::test(flavor = "multi_thread")]
async fn apply_builds_and_prints_json() {
    let user = User::with_logins(Path::new("none")).await;
    let build = format!("build: {{command: \"echo building; cp {} web.wasm\", watch: [main.rs]}}", guest("hello").display());
    user.node.write("app.yaml", &app("./web.wasm", &build));
    user.node.write("main.rs", "");
    let printed: Value = serde_json::from_str(&user.run("apply --build -o json").expect(0).out).expect("JSON alone");
    assert_eq!(json!([printed["exitCode"], printed["objects"][0]["outcome"], printed["objects"][0]["exitCode"]]), json!([0, "created", 0]));

    user.node.write("main.rs", "edited");
    says(&user.run("apply -q").expect(1).err, "`main.rs` has changed since the build of `web.wasm`");
    user.run("plan").expect(1);
    user.run("apply --prebuilt").expect(0);
    user.run("build").expect(0);
    let later = SystemTime::now() + Duration::from_secs(60);
    fs::File::open(user.path("main.rs")).and_then(|file| file.set_modified(later)).expect("touched, as by a checkout");
    user.run("apply").expect(0);
    says(&user.run("build -c api").expect(6).err, "name one of web");

    fs::create_dir(user.path("site")).and_then(|()| fs::write(user.path("site/index.html"), "page")).expect("written");
    user.node.write("app.yaml", &app("./site", ""));
    user.run("plan --out plan.json").expect(2);
    user.run("apply --plan plan.json --no-gate").expect(0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_that_was_saved_among_the_outputs_is_not_deployed_unasked() {
    let user = User::with_logins(Path::new("none")).await;
    fs::create_dir_all(user.path("shop/dist")).expect("made");
    let command = format!("touch dist/main.js dist/logo.png; cp {} web.wasm", guest("hello").display());
    let write = |entry: &str| {
        let fields = format!("build: {{command: \"{command}\", watch: []}}, files: [{{from: ., to: /app}}, {entry}]");
        user.node.write("shop/app.yaml", &app("./web.wasm", &fields));
    };
    write("");
    user.node.write("shop/.gitignore", "dist");
    user.run("apply -f shop --build").expect(0);

    user.node.write("shop/dist/customers.csv", "ana");
    user.node.write("shop/dist/report.html", "ana");
    for line in ["plan -f shop", "apply -f shop", "apply -f shop --build"] {
        says(&user.run(line).expect(1).err, "would get `dist/customers.csv` and 1 more from an output directory");
    }
    user.run("plan -f shop --prebuilt").expect(2);
    write("{from: dist, to: /app/dist}");
    user.run("plan -f shop").expect(2);
}

#[tokio::test(flavor = "multi_thread")]
async fn pushes_and_pulls_and_undoes_without_the_registry() {
    cluster_tests::shared_code::disable();
    let Some(registry) = Registry::start().await.filter(|_| registry::is_installed("skopeo")) else { return };
    let (mut user, host) = (User::with_logins(&registry.login("wrong")).await, registry.host.clone());
    let tag = format!("oci://{host}/shop/web:1");
    says(&user.apply(&tag).expect(1).err, "has refused the login of `ana`");
    user.docker = registry.login("secret");
    says(&user.apply(&tag).expect(1).err, "has no `1` of shop/web");

    let pinned = user.push("hello", &tag);
    let copy = format!("skopeo copy --insecure-policy --src-tls-verify=false --src-creds ana:secret docker://{host}/shop/web:1 dir:copy");
    user.tool(&copy);
    let hello = fs::read(guest("hello")).expect("the guest");
    assert_eq!(fs::read(user.path("copy").join(Digest::of(&hello).hex())).expect("skopeo has the layer"), hello);
    user.node.write("app.yaml", &app(&tag, ""));
    says(&user.run("plan --out plan.json").expect(2).err, &pinned);
    user.run("apply --plan plan.json").expect(0);
    says(&user.run("describe app web").out, &pinned);
    let first = user.get("web.localhost", "/").await;
    says(&first, "200 ");

    user.run("plan --out plan.json").expect(0);
    user.push("echo", &tag);
    says(&user.run("apply --plan plan.json").expect(1).err, "has moved");
    says(&user.apply(&tag).expect(0).err, "web changed (r2)");
    drop(registry);
    user.run("rollout undo app/web").expect(0);
    cluster_tests::eventually("the first revision", || async { (user.get("web.localhost", "/").await == first).then_some(()) }).await;
    user.apply(&pinned).expect(0);
    says(&user.apply(&tag).expect(1).err, "E0214");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_demands_signatures_of_cosign() {
    let Some(registry) = Registry::start().await.filter(|_| registry::is_installed("cosign")) else { return };
    let user = User::with_logins(&registry.login("secret")).await;
    let [old, bundled, simple] = ["lean", "hello", "echo"].map(|name| user.push(name, &format!("oci://{}/{name}:1", registry.host)));
    user.apply(&old).expect(0);
    ["ours", "theirs"].iter().for_each(|key| user.tool(&format!("cosign generate-key-pair --output-key-prefix {key}")));
    let sign = |key: &str, reference: &str, is_bundle: bool| {
        let flags = format!("--use-signing-config=false --tlog-upload=false --new-bundle-format={is_bundle}");
        user.tool(&format!("cosign sign -y --key {key}.key {flags} {}", reference.trim_start_matches("oci://")));
    };
    let cluster = |key: &str| json!({"apiVersion": "shoal.dev/v1", "kind": "Cluster", "metadata": {"name": "cluster"}, "spec": {"signatures": [{"key": key, "namespaces": ["default"]}]}});
    says(&user.node.apply(&cluster("ssh-ed25519 AAAA").to_string()).expect(1).err, "not a public ECDSA P-256 key");
    user.node.apply(&cluster(&fs::read_to_string(user.path("ours.pub")).expect("the key")).to_string()).expect(0);

    says(&user.apply(&guest("hello").display().to_string()).expect(7).err, "has no signature");
    user.node.write("other.yaml", &app(&guest("hello").display().to_string(), "").replace("web.localhost", "other.localhost"));
    user.run("apply other.yaml -n other").expect(0);
    sign("theirs", &bundled, true);
    says(&user.apply(&bundled).expect(7).err, "is signed with another key");
    user.run("plan").expect(7);
    sign("ours", &bundled, true);
    user.apply(&bundled).expect(0);
    sign("ours", &simple, false);
    user.apply(&simple).expect(0);
    user.apply(&old).expect(0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_download_is_an_error_and_deploys_nothing() {
    let wasm = fs::read(guest("lean")).expect("the guest");
    let (digest, served) = (Digest::of(&wasm), wasm.clone());
    let storage =
        registry::scripted(move |_, head, stream| respond(stream, "200 OK", if head.contains("authorization") { b"" } else { &served }));
    let file = storage.clone();
    let host = registry::scripted(move |own, head, stream| {
        let path = head.split(' ').nth(1).unwrap_or_default();
        let media_type = if path.contains("/image/") { "application/vnd.oci.image.layer.v1.tar+gzip" } else { "application/wasm" };
        match path {
            _ if path.starts_with("/token") && head.contains("authorization: basic") => respond(stream, "200 OK", br#"{"token": "t"}"#),
            _ if !head.contains("bearer t") => {
                respond(stream, &format!("401 No\r\nwww-authenticate: Bearer realm=\"http://{own}/token\""), b"")
            }
            _ if path.contains("/silent/") => stream.read(&mut [0]).map(drop),
            _ if path.contains("/manifests/") => {
                respond(stream, "200 OK", json!({"layers": [layer(media_type, &wasm)]}).to_string().as_bytes())
            }
            _ if path.contains("/damaged/") => respond(stream, "200 OK", &wasm[1..]),
            _ if path.contains("/cut/") => write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\nabc", wasm.len()),
            _ if path.contains("/endless/") => {
                stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").and_then(|()| (0..1 << 20).try_for_each(|_| stream.write_all(&[0; 4096])))
            }
            _ => respond(stream, &format!("307 There\r\nlocation: http://{storage}/blob"), b""),
        }
    });
    let logins = tempfile::tempdir().expect("a temporary directory");
    let user = User::with_logins(logins.path()).await;
    says(&user.apply(&format!("oci://{host}/good")).expect(1).err, "requires a login to pull good");
    registry::write_login(logins.path(), &host, "secret");
    for (source, cause) in [
        (format!("oci://{host}/image"), "is a container image"),
        (format!("oci://{host}/silent"), "does not answer in time"),
        (format!("oci://{host}/damaged"), "does not match the digest"),
        (format!("oci://{host}/endless"), "is longer than announced"),
        (format!("oci://{host}/good@{digest}"), "does not match the digest"),
        (format!("http://{file}/web.wasm@{}", Digest::of(b"")), "does not match the digest"),
        (format!("oci://{host}/cut"), "was interrupted after"),
        (format!("{host}/good:1"), "write `source: oci://"),
        ("http://files.example/web.wasm".to_owned(), "use https://"),
    ] {
        says(&user.apply(&source).expect(1).err, cause);
    }
    user.run("get app web").expect(6);
    user.apply(&format!("http://{file}/web.wasm?token=s3")).expect(0);
    assert!(!user.run("get app web -o yaml").expect(0).out.contains("s3"));
    user.apply(&format!("oci://{host}/good")).expect(0);
}

/// A Cluster that demands signatures of `key`.
pub fn demand(key: &rcgen::KeyPair, namespaces: &[&str]) -> String {
    let spec = json!({"signatures": [{"key": key.public_key_pem(), "namespaces": namespaces}]});
    json!({"apiVersion": "shoal.dev/v1", "kind": "Cluster", "metadata": {"name": "cluster"}, "spec": spec}).to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn warns_of_signatures_for_an_unused_namespace() {
    let user = User::with_logins(Path::new("none")).await;
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
    user.node.write("app.yaml", &demand(&key, &["defualt"]));
    for (command, exit) in [("plan", 2), ("apply", 0)] {
        let output = user.run(command).expect(exit);
        says(&output.err, "namespace `defualt`, which has no objects");
        says(&output.err, "did you mean `default`?");
    }
    user.node.write("app.yaml", &demand(&key, &["default"]));
    assert!(!user.run("apply --yes").expect(0).err.contains("E0440"));
}

#[tokio::test(flavor = "multi_thread")]
async fn cached_signatures_outlast_the_registry() {
    let wasm = fs::read(guest("lean")).expect("the guest");
    let manifest = json!({"layers": [layer("application/wasm", &wasm)]}).to_string();
    let digest = Digest::of(manifest.as_bytes());
    let payload = json!({"critical": {"image": {"docker-manifest-digest": digest.to_string()}}}).to_string();
    let (is_down, unanswered) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
    let user = User::with_logins(Path::new("none")).await;
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
    let mut signed = layer("application/json", payload.as_bytes());
    let signature = data_encoding::BASE64.encode(&rcgen::SigningKey::sign(&key, payload.as_bytes()).expect("signed"));
    signed["annotations"] = json!({"dev.cosignproject.cosign/signature": signature});
    let (down, count) = (is_down.clone(), unanswered.clone());
    let host = registry::scripted(move |_, head, stream| match head.split(' ').nth(1).unwrap_or_default() {
        _ if down.load(SeqCst) => {
            count.fetch_add(1, SeqCst);
            Ok(())
        }
        path if path.ends_with(".sig") => respond(stream, "200 OK", json!({"layers": [signed]}).to_string().as_bytes()),
        path if path.ends_with(&format!("manifests/{digest}")) => respond(stream, "200 OK", manifest.as_bytes()),
        path if path.ends_with(&Digest::of(&wasm).hex()) => respond(stream, "200 OK", &wasm),
        path if path.contains("/blobs/") => respond(stream, "200 OK", payload.as_bytes()),
        // As Artifactory says that something is missing.
        _ => respond(stream, "403 Forbidden", b""),
    });
    user.node.apply(&demand(&key, &["default"])).expect(0);
    let [planned, unasked] = ["planned", "unasked"].map(|name| format!("oci://{host}/{name}@{digest}"));
    user.node.write("app.yaml", &app(&planned, ""));
    user.run("plan").expect(2);

    is_down.store(true, SeqCst);
    let refused = user.apply(&unasked).expect(1);
    says(&refused.err, "cannot fetch the signatures of component `web`");
    assert!(!refused.err.contains("E0440"), "{}", refused.err);
    assert_eq!(unanswered.load(SeqCst), 2, "a closed connection is retried once, and no other request follows");
    says(&user.apply(&planned).expect(0).err, "using the cached signatures");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broken_credential_helper_is_named() {
    let host = registry::scripted(|_, _, stream| respond(stream, "401 No\r\nwww-authenticate: Basic realm=\"test\"", b""));
    let logins = tempfile::tempdir().expect("a temporary directory");
    let user = User::with_logins(logins.path()).await;
    let helper = logins.path().join("docker-credential-test");
    fs::write(logins.path().join("config.json"), r#"{"credsStore": "test"}"#).expect("written");
    for (script, cause) in [
        ("echo keyring is locked >&2; exit 1", "`docker-credential-test` has failed (exit status: 1): keyring is locked"),
        ("echo garbage", "`docker-credential-test` did not print credentials"),
        ("echo credentials not found in native keychain; exit 1", "requires a login"),
        ("exec sleep 45", "`docker-credential-test` does not answer within 20 s"),
    ] {
        fs::write(&helper, format!("#!/bin/sh\n{script}\n")).expect("written");
        fs::set_permissions(&helper, fs::Permissions::from_mode(0o755)).expect("executable");
        let output = user.run(&format!("push {} oci://{host}/web:1", guest("lean").display())).expect(1);
        says(&output.err, cause);
        assert!(output.err.matches("keyring").count() <= 1, "{}", output.err);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_terminal_gets_a_progress_bar_unless_it_is_quiet() {
    let on_terminal = |line: &str| {
        let mut script = Command::new("script");
        script.args(["--quiet", "--return", "--command", line, "/dev/null"]);
        script
    };
    if !on_terminal("true").output().is_ok_and(|output| output.status.success()) {
        return test_support::skip("a terminal needs `script` of util-linux and a pty");
    }
    let host = registry::scripted(|_, _, stream| stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2048\r\n\r\nhalf"));
    let user = User::with_logins(Path::new("none")).await;
    user.node.write("app.yaml", &app(&format!("http://{host}/web.wasm"), ""));
    for (flag, has_bar) in [("", true), ("--quiet", false)] {
        let apply = user.node.command(&["apply"]);
        let words: Vec<_> = [apply.get_program()].into_iter().chain(apply.get_args()).map(|word| format!("'{}'", word.display())).collect();
        let mut script = on_terminal(&format!("stty cols 120 rows 24; {} {flag} >stdout", words.join(" ")));
        let directory = apply.get_current_dir().expect("the directory of the manifest");
        script.current_dir(directory).envs(apply.get_envs().filter_map(|(name, value)| Some((name, value?))));
        let shown = CommandOutput::from(script.env("TERM", "xterm").env_remove("NO_COLOR").output().expect("it runs")).expect(1).out;
        for part in ["downloading http://", "B/2.00 KiB, ", "B/s, ", " left"] {
            assert_eq!(shown.contains(part), has_bar, "{part}: {shown}");
        }
        assert_eq!(fs::read_to_string(directory.join("stdout")).expect("written"), "");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dripping_download_shows_progress_and_ends() {
    let host = registry::scripted(|_, _, stream| {
        stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 1000\r\n\r\n")?;
        stream.set_read_timeout(Some(Duration::from_millis(500)))?;
        // A byte after each timeout, until the client closes the connection.
        while stream.read(&mut [0]).is_err() {
            stream.write_all(b"x")?;
        }
        Ok(())
    });
    let output = User::with_logins(Path::new("none")).await.apply(&format!("http://{host}/web.wasm")).expect(1);
    says(&output.err, "downloading http://");
    says(&output.err, "is too slow");
}

#[tokio::test(flavor = "multi_thread")]
async fn push_notices_a_damaged_blob() {
    let Some(registry) = Registry::start().await else { return };
    let user = User::with_logins(&registry.login("secret")).await;
    let (tag, wasm) = (format!("oci://{}/web", registry.host), fs::read(guest("lean")).expect("the guest"));
    says(&user.push("lean", &tag), "/web:latest@sha256:");
    let stored = registry.blob_file(&Digest::of(&wasm).hex());
    for damaged in [wasm[..100].to_vec(), vec![0; wasm.len()]] {
        fs::write(&stored, damaged).expect("written");
        says(&user.apply(&tag).expect(1).err, "does not match the digest");
        says(&user.run(&format!("push {} {tag}", guest("lean").display())).expect(1).err, "has a damaged copy");
    }
    fs::remove_file(stored).expect("removed");
    user.push("lean", &tag);
    user.apply(&tag).expect(0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_spin_app_runs_from_its_manifest() {
    let user = User::with_logins(Path::new("none")).await;
    let manifest = format!(
        r#"spin_manifest_version = 2
application.name = "shop"
variables = {{ greeting = {{ default = "hello" }}, token = {{ required = true, secret = true }} }}
trigger.http = [
    {{ route = "/...", component = "front" }},
    {{ route = "/settings/:id", component = "settings" }},
    {{ route = {{ private = true }}, component = "queries" }},
    {{ route = "/static/...", component = "files" }},
]
component.front = {{ source = {:?}, allowed_outbound_hosts = ["http://self", "http://queries.spin.internal"] }}
component.settings = {{ source = {:?}, key_value_stores = ["default"], variables = {{ message = "{{{{ greeting }}}} there", key = "{{{{ token }}}}" }} }}
component.queries = {{ source = {:?} }}
component.files = {{ source = {{ url = "https://a.example/spin_static_fs.wasm", digest = "sha256:0" }}, files = [{{ source = "www", destination = "/" }}] }}
"#,
        guest("caller"),
        guest("settings"),
        guest("hello")
    );
    user.node.write("spin.toml", &manifest);
    fs::create_dir(user.path("www")).and_then(|()| fs::write(user.path("www/a.txt"), "a file")).expect("written");
    says(&user.run("apply").expect(1).err, "set SPIN_VARIABLE_TOKEN");
    user.run("apply --var token=s3 --var greeting=moin").expect(0);
    says(&user.get("shop.localhost", "/?url=http://self.alt/settings/1").await, "moin there");
    says(&user.get("shop.localhost", "/?url=http://queries.spin.internal/").await, "200 ");
    assert_eq!(user.get("shop.localhost", "/static/a.txt").await, "200 a file");

    user.node.write("app.yaml", &user.run("convert").expect(0).out);
    let mut plan = user.node.command(&["plan", "--var", "greeting=moin"]);
    CommandOutput::from(plan.env("SPIN_VARIABLE_TOKEN", "s3").output().expect("shoal runs")).expect(0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_spin_app_runs_from_a_registry() {
    let [reader, hello] = ["reader", "hello"].map(|name| fs::read(guest(name)).expect("the guest"));
    let source = |bytes: &[u8]| json!({"content_type": "application/wasm", "digest": Digest::of(bytes).to_string()});
    let trigger = |id: &str, route: &str| json!({"id": id, "trigger_type": "http", "trigger_config": {"component": id, "route": route}});
    let files = json!([{"inline": "c21hbGw", "path": "a.txt"}, {"digest": Digest::of(b"large").to_string(), "path": "docs/b.txt"}]);
    let locked = json!({
        "spin_lock_version": 1,
        "metadata": {"name": "shop"},
        "triggers": [trigger("reader", "/..."), trigger("hello", "/hello")],
        "components": [{"id": "reader", "source": source(&reader), "files": files}, {"id": "hello", "source": source(&hello)}],
    });
    let kinds =
        ["fermyon.spin.application.v1+config", "wasm.content.layer.v1+wasm", "wasm.content.layer.v1+wasm", "wasm.content.layer.v1+data"];
    let blobs = [locked.to_string().into_bytes(), reader, hello, b"large".to_vec()];
    let layers: Vec<Value> = kinds.iter().zip(&blobs).map(|(kind, bytes)| layer(&format!("application/vnd.{kind}"), bytes)).collect();
    let manifest = json!({"layers": layers}).to_string().into_bytes();
    let host = registry::scripted(move |_, head, stream| {
        respond(stream, "200 OK", blobs.iter().find(|blob| head.contains(&Digest::of(blob).hex())).unwrap_or(&manifest))
    });
    let user = User::with_logins(Path::new("none")).await;
    user.run(&format!("apply oci://{host}/shop:1 --var host=shop.example")).expect(0);
    says(&user.get("shop.example", "/?read=/a.txt").await, "small");
    says(&user.get("shop.example", "/?read=/docs/b.txt").await, "large");
    says(&user.apply(&format!("oci://{host}/shop:1")).expect(1).err, "one of #reader, #hello");
    user.apply(&format!("oci://{host}/shop:1#hello")).expect(0);
}

#[tokio::test(flavor = "multi_thread")]
async fn pulls_from_a_busy_registry_and_its_mirror_with_the_login_of_podman() {
    let wasm = fs::read(guest("lean")).expect("the guest");
    let manifest = json!({"layers": [layer("application/wasm", &wasm)]}).to_string();
    let mirror = registry::scripted(move |own, head, stream| match () {
        () if head.contains("basic ") => respond(stream, "400 Leaked", b""),
        () if head.starts_with("get /token?scope=a ") => respond(stream, "200 OK", br#"{"token": "free"}"#),
        () if head.contains("bearer free") => respond(stream, "200 OK", &wasm),
        () => respond(stream, &format!("401 X\r\nwww-authenticate: Bearer realm=\"http://{own}/token\",scope=\"a\""), b""),
    });
    let asked = Arc::new(AtomicUsize::new(0));
    let host = registry::scripted(move |_, head, stream| match () {
        () if asked.fetch_add(1, SeqCst).is_multiple_of(2) => respond(stream, "429 X\r\nretry-after: 0", b""),
        () if !head.contains("basic ytpi") => respond(stream, "401 X\r\nwww-authenticate: Basic", b""),
        () if head.contains("/blobs/") => respond(stream, &format!("307 X\r\nlocation: http://{mirror}/blob"), b""),
        () if head.contains("/manifests/1 ") => respond(stream, "200 OK", manifest.as_bytes()),
        () => respond(stream, "422 X", br#"{"errors": [{"message": "manifest invalid", "detail": "unknown media type"}]}"#),
    });
    let user = User::with_logins(Path::new("none")).await;
    user.node.write(
        "auth.json",
        &json!({"auths": {format!("{host}/other"): {"auth": "eDp5"}, format!("{host}/team"): {"auth": "YTpi"}}}).to_string(),
    );
    user.apply(&format!("oci://{host}/team/web:1")).expect(0);
    says(&user.apply(&format!("oci://{host}/team/web:2")).expect(1).err, "unknown media type");
}

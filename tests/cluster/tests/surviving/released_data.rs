//! Today's program on the data directories, backups and databases that releases wrote. tests/formats/README.md says what is in them.

mod absent_server;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::UNIX_EPOCH,
};

use cluster_tests::{
    binary, eventually, guest,
    node::{CommandOutput, Node},
    postgres::{Postgres, SECRET},
    raw::{self, Answer},
};
use http::Request;
use serde_json::{Value, json};
use tempfile::TempDir;

/// When the recorded keys with a ttl have expired. The clock of a machine may be behind that of the recording.
const EXPIRED_AT_SECONDS: u64 = 1_799_531_100;

/// In their revisions, the path of a trigger is public.
const EXPOSING_RELEASES: [&str; 4] = ["cac12f50", "0.3.0", "0.4.0", "0.5.0"];

/// The same tests for the directory of each release.
macro_rules! releases {
    ($($name:ident: $directory:literal,)+) => {$(
        mod $name {
            #[tokio::test(flavor = "multi_thread")]
            async fn its_data_directory_goes_on_where_it_stopped() {
                super::check_data_directory($directory).await;
            }

            #[tokio::test(flavor = "multi_thread")]
            async fn its_data_is_served_while_a_server_is_absent() {
                super::absent_server::check($directory).await;
            }

            #[tokio::test(flavor = "multi_thread")]
            async fn its_backup_is_restored() {
                super::check_backup($directory).await;
            }

            #[tokio::test(flavor = "multi_thread")]
            async fn its_database_still_belongs_to_its_cluster() {
                super::check_database($directory).await;
            }
        }
    )+};
}

releases! {
    release_0_2: "cac12f50",
    release_0_3: "0.3.0",
    release_0_4: "0.4.0",
    release_0_5: "0.5.0",
    release_0_6: "0.6.0",
}

async fn check_data_directory(release: &str) {
    let node = Node::start_in(unpack(&format!("{release}/data.tar.gz"), "data"), &["--name", "node-a"]).await;
    until_printed(&node, "job logs migrate --run 2", "migrated").await;
    check_unchanged_apply(&node).await;
    check_cluster(&node, release).await;

    // Both logs now have entries of two releases.
    let node = Node::start_in(node.cut_power(), &["--name", "node-a"]).await;
    until_served(&node, "settings", &[], "EDITION=second").await;
    assert_eq!(shoal(&node, "store get embedded/notes changed").await, "today");
}

async fn check_unchanged_apply(node: &Node) {
    let history = async || column(&view(node, "rollout history app/embedded").await["items"], "number");
    let before = history().await;
    node.write("embedded.yaml", &shoal(node, "get app embedded -o yaml").await);
    assert!(shoal(node, "apply -f embedded.yaml").await.contains("unchanged"));
    assert_eq!(history().await, before);
}

async fn check_backup(release: &str) {
    check_cluster(&Node::start_in(restore(&format!("{release}/all.backup.gz")), &[]).await, release).await;
}

async fn check_database(release: &str) {
    let Some(postgres) = Postgres::start().await else { return };
    let node = start_with_database(release, &postgres, "data.yaml").await;
    check_store(&node, "external").await;
    check_queue(&node, "external").await;
    let cleared = "SELECT count(*) FROM shoal.entries WHERE key = 'cleared'";
    eventually("the rows of an emptied bucket to be removed", || async { (postgres.sql(cleared) == "0").then_some(()) }).await;
}

/// Loads the dump into `postgres`, and points the objects of the recorded `manifest` to it.
async fn start_with_database(release: &str, postgres: &Postgres, manifest: &str) -> Node {
    postgres.sql(&fs::read_to_string(fixture(&format!("{release}/postgres.sql"))).expect("a dump"));
    let node = Node::start_in(unpack(&format!("{release}/data.tar.gz"), "data"), &["--name", "node-a"]).await;
    let manifest = fs::read_to_string(fixture(&format!("recording/{manifest}"))).expect("a manifest");
    let moved = manifest.replace("$name", "external").replace("$provider", &postgres.provider());
    node.write("moved.yaml", &format!("{SECRET}---\n{moved}"));
    shoal(&node, "apply -f moved.yaml --yes").await;
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_0_3_has_its_new_fields_and_the_last_lines_of_a_run() {
    let node = Node::start_in(restore("0.3.0/all.backup.gz"), &[]).await;
    let web = view(&node, "get app options").await["spec"]["components"]["web"].take();
    let fields = ["/routes/0/parameters", "/placement/regions", "/links/store/notes/reads"].map(|path| web.pointer(path).cloned());
    assert_eq!(json!(fields), json!([true, "all", "local"]));
    let read = || async { raw::get(&node.http, "options.localhost", "/changed").await.ok().filter(|answer| answer.status == 200) };
    assert_eq!(eventually("a local read", read).await.body, "late");
    let run = view(&node, "get job report").await["status"]["job"]["runs"][0].take();
    assert!(run["state"] == "failed" && run["lastLines"].to_string().contains("last-words"), "{run}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_0_4_has_its_logins_its_upstream_and_the_added_file_of_a_site() {
    let node = Node::start_in(restore("0.4.0/all.backup.gz"), &[]).await;
    let login = view(&node, "get cluster").await["spec"]["logins"][0].take();
    assert_eq!(json!([login["name"], login["role"], login["namespace"]]), json!(["ci", "deployer", "default"]));
    let upstream = view(&node, "get app services").await["spec"]["components"]["legacy"]["upstream"].take();
    assert_eq!(json!([upstream["targets"], upstream["protocol"]]), json!([["https://127.0.0.1:25999"], "http2"]));
    let read = || async { raw::get(&node.http, "pages.localhost", "/added.css").await.ok().filter(|answer| answer.status == 200) };
    assert_eq!(eventually("the added file", read).await.body, "h1 { color: teal }\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_0_5_has_the_files_of_its_volume() {
    check_volume(&Node::start_in(restore("0.5.0/all.backup.gz"), &[]).await, "files-embedded").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_data_directory_of_0_5_has_the_files_of_its_volume() {
    check_volume(&Node::start_in(unpack("0.5.0/data.tar.gz", "data"), &["--name", "node-a"]).await, "files-embedded").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_of_0_5_has_the_files_of_its_volume() {
    let Some(postgres) = Postgres::start().await else { return };
    check_volume(&start_with_database("0.5.0", &postgres, "volume.yaml").await, "files-external").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_0_6_has_its_middleware_its_dependency_and_its_server() {
    let node = Node::start_in(restore("0.6.0/all.backup.gz"), &[]).await;
    for component in ["wiki", "login", "server"] {
        shoal(&node, &format!("scale composed/{component}=1")).await;
    }
    until_served(&node, "wiki", &[("authorization", "Basic YW5hOnNlY3JldA==")], "<em>ana</em>").await;
    until_served(&node, "server", &[("x-api-key", "acme-0123456789abcdef0123456789abcdef")], "recorded-").await;
    assert_eq!([get(&node, "wiki", &[]).await.status, get(&node, "server", &[]).await.status], [401, 401]);
    assert_eq!(raw::get(&node.http, "server.localhost", "/open").await.expect("an answer").status, 200);
    check_failed_messages(&node, "failures-embedded").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_data_directory_of_0_6_has_its_volume_and_its_failed_messages() {
    let node = Node::start_in(unpack("0.6.0/data.tar.gz", "data"), &["--name", "node-a"]).await;
    check_volume(&node, "files-embedded").await;
    check_failed_messages(&node, "failures-embedded").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_of_0_6_has_its_failed_messages() {
    let Some(postgres) = Postgres::start().await else { return };
    check_failed_messages(&start_with_database("0.6.0", &postgres, "failures.yaml").await, "failures-external").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_data_directory_of_eef0521_has_its_apps_and_values() {
    let node = Node::start_in(unpack("eef0521/data.tar.gz", "d"), &["--name", "vm"]).await;
    let hello = view(&node, "get app hello").await;
    assert_eq!(hello["metadata"]["labels"], json!({"team": "a"}));
    assert_eq!(hello["spec"]["components"]["web"]["env"], json!({"A": "2"}));
    for (app, revisions) in [("hello", json!([2, 1])), ("settings", json!([1]))] {
        assert_eq!(column(&view(&node, &format!("rollout history app/{app}")).await["items"], "number"), revisions);
    }

    // The directory has no artifacts, and only a guest can show the value of a Secret.
    let mut spec = view(&node, "get app settings").await["spec"].take();
    spec["components"]["web"]["source"] = json!(guest("settings"));
    node.write(
        "app.yaml",
        &json!({"apiVersion": "shoal.dev/v1", "kind": "App", "metadata": {"name": "settings"}, "spec": spec}).to_string(),
    );
    shoal(&node, "apply -f app.yaml --no-gate").await;
    let values = until_served(&node, "settings", &[], "TOKEN").await.body;
    assert!(values.starts_with("config TOKEN=abc123\nconfig greeting=Grüße\nconfig mode=on\n"), "{values}");
}

async fn check_cluster(node: &Node, release: &str) {
    check_site_and_api_keys(node).await;
    check_store(node, "embedded").await;
    check_queue(node, "embedded").await;
    check_release(node).await;
    check_timer(node).await;
    check_job(node).await;
    if EXPOSING_RELEASES.contains(&release) {
        check_exposed_timer(node).await;
    } else {
        assert_eq!(raw::get(&node.http, "settings.localhost", "/cleanup").await.expect("an answer").status, 404);
    }
}

/// Every revision is readable. The path of the timer stays public until its app is applied again.
async fn check_exposed_timer(node: &Node) {
    let findings = || async { raw::get(&node.api, &node.api, "/v1/findings").await.expect("an answer").body };
    let status = || async { raw::get(&node.http, "settings.localhost", "/cleanup").await.expect("an answer").status };
    let found = findings().await;
    assert!(found.contains("POST settings.localhost/cleanup") && !found.contains("cannot read"), "{found}");
    let doctor = node.shoal(&["doctor", "--data-dir", node.data().to_str().expect("a path")]).expect(1).out;
    assert!(doctor.contains("is exposed"), "{doctor}");
    assert_eq!(status().await, 200);

    node.write("settings.yaml", &shoal(node, "get app settings -o yaml").await);
    shoal(node, "apply -f settings.yaml --yes --detach").await;
    eventually("the end of the exposure", || async { (status().await == 404).then_some(()) }).await;
    assert!(!findings().await.contains("settings"));
}

async fn check_site_and_api_keys(node: &Node) {
    const PAGE: &str = "<h1>A site of ";
    let key = |owner: &str| format!("{owner}-0123456789abcdef0123456789abcdef");
    assert_eq!(until_served(node, "site", &[], PAGE).await.header("content-type"), "text/html; charset=utf-8");
    assert_eq!(raw::get(&node.http, "site.localhost", "/style.css").await.expect("an answer").body, "h1 { color: teal }\n");
    until_served(node, "partners", &[("x-api-key", &key("acme"))], PAGE).await;
    assert_eq!(get(node, "partners", &[]).await.status, 401);
    for owner in ["former", "unknown"] {
        assert_eq!(get(node, "partners", &[("x-api-key", &key(owner))]).await.status, 401, "{owner}");
    }
}

async fn check_store(node: &Node, store: &str) {
    assert_eq!(keys(node, &format!("{store}/notes")).await, json!(["changed", "größe"]));
    assert_eq!(shoal(node, &format!("store get {store}/notes größe")).await, "early");
    assert_eq!(shoal(node, &format!("store get {store}/notes changed")).await, "late");
    if UNIX_EPOCH.elapsed().is_ok_and(|now| now.as_secs() > EXPIRED_AT_SECONDS) {
        let is_empty = async || keys(node, &format!("{store}/scratch")).await == json!([]);
        eventually("the key with a ttl to expire", || async { is_empty().await.then_some(()) }).await;
    }
    shoal(node, &format!("store set {store}/notes changed today")).await;
    assert_eq!(shoal(node, &format!("store get {store}/notes changed")).await, "today");
}

/// The Queue, its consumer and the Store in which that counts messages have the same name.
async fn check_queue(node: &Node, name: &str) {
    let messages = async |topic: &str| view(node, &format!("queue peek {name}/{topic}")).await["items"].take();
    let waiting = messages("orders").await;
    assert_eq!(column(&waiting, "body"), json!(["early", "late"]));
    assert_eq!(waiting[1]["headers"]["content-type"], "text/x-order");
    let dead = messages("dead").await;
    assert_eq!(column(&dead, "body"), json!(["bad 0 400"]));
    assert_eq!(dead[0]["deadLetter"]["reason"], "status 400: cannot handle bad");

    shoal(node, &format!("queue retry {name}/dead")).await;
    assert_eq!(column(&messages("orders").await, "body"), json!(["early", "late", "bad 0 400"]));
    shoal(node, &format!("scale {name}/consumer=1")).await;
    eventually("the messages to be delivered", || async { (messages("orders").await == json!([])).then_some(()) }).await;
    assert_eq!(keys(node, &format!("{name}/done")).await, json!(["early", "handled", "late"]));
    assert_eq!(shoal(node, &format!("store get {name}/done handled")).await, "1", "a handled message does not come again");
    assert_eq!(column(&messages("dead").await, "body"), json!(["bad 0 400"]));
}

async fn check_failed_messages(node: &Node, queue: &str) {
    let bodies = async |flags: &str| column(&view(node, &format!("queue peek {queue}/orders{flags}")).await["items"], "body");
    let recorded = json!(["early 0 400", "late 0 400"]);
    assert_eq!(bodies(" --failed").await, recorded);
    shoal(node, &format!("queue retry {queue}/orders")).await;
    assert_eq!([bodies("").await, bodies(" --failed").await], [recorded, json!([])]);
}

/// The Volume, its app and the app's host have the same name.
async fn check_volume(node: &Node, name: &str) {
    let host = format!("{name}.localhost");
    let read = async |path: &str| {
        eventually(path, || async { raw::get(&node.http, &host, path).await.ok().filter(|answer| answer.status == 200) }).await.body
    };
    let mut names: Vec<String> = read("/").await.lines().map(str::to_owned).collect();
    names.sort();
    assert_eq!(names, ["empty", "größe", "log", "nested", "replaced"]);
    for (path, contents) in [("/empty", ""), ("/log", "early late"), ("/replaced", "late"), ("/nested/blocks", &"0123456789".repeat(1000))]
    {
        assert_eq!(read(path).await, contents, "{path}");
    }

    let write = || async {
        let request = Request::put("/nested/new").header("host", &host).body("today".into()).expect("a request");
        raw::send(&node.http, request).await.ok().filter(|answer| answer.status == 200)
    };
    eventually("a write to the Volume", write).await;
    shoal(node, &format!("volume cp {name}:/data copy")).await;
    for (path, contents) in [("größe", "uploaded"), ("nested/new", "today")] {
        assert_eq!(fs::read_to_string(node.data().with_file_name("copy").join(path)).expect("a copied file"), contents);
    }
}

async fn check_release(node: &Node) {
    let values = until_served(node, "settings", &[], "EDITION").await.body;
    for line in ["env EDITION=first\n", "config color=grün\n", "env PASSWORD=hunter2\n"] {
        assert!(values.contains(line), "{line}: {values}");
    }
    let release = view(node, "get app settings").await["status"]["release"].take();
    assert!(release["revision"] == 2 && release["stage"] == "step" && release["weight"] == 0 && release["paused"] == true, "{release}");
    until_served(node, "settings", &[("shoal-preview", release["previewToken"].as_str().expect("a token"))], "EDITION=second").await;
    shoal(node, "rollout promote app/settings --full").await;
    until_served(node, "settings", &[], "EDITION=second").await;
}

async fn check_timer(node: &Node) {
    let timer = eventually("two successful runs of the timer", || async {
        let answer = raw::get(&node.api, &node.api, "/v1/namespaces/default/apps/settings/triggers").await.ok()?;
        let timer = serde_json::from_str::<Value>(&answer.body).ok()?.pointer("/items/0").cloned()?;
        (column(&timer["runs"], "state") == json!(["succeeded", "succeeded"])).then_some(timer)
    })
    .await;
    assert!(timer["next"].as_str().is_some_and(|next| next.contains("-01-01T")), "{timer}");
    // A timer keeps two runs. For an hour on New Year's Day, the scheduled run displaces the older of the recorded runs.
    let is_scheduled = timer["runs"][0]["time"].as_str().is_some_and(|time| time.ends_with("-01-01T02:00:00.000Z"));
    let by_hand = timer["runs"].as_array().expect("runs").iter().filter(|run| run["by"].is_string());
    assert_eq!(by_hand.count(), if is_scheduled { 1 } else { 2 }, "{timer}");
    until_printed(node, "trigger settings", "POST /cleanup").await;
}

async fn check_job(node: &Node) {
    let runs = async || view(node, "get job migrate").await["status"]["job"]["runs"].take();
    assert_eq!(column(&runs().await, "state"), json!(["succeeded", "succeeded"]));
    node.shoal(&["job", "run", "migrate"]).expect(0);
    assert_eq!(column(&runs().await, "number"), json!([3, 2, 1]), "no run has started by itself");
    assert_eq!(keys(node, "embedded/runs").await, json!(["1/0", "2/0", "3/0"]));
}

fn fixture(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../formats").join(path)
}

/// A directory for a node, with `top` of the archive as its data.
fn unpack(archive: &str, top: &str) -> TempDir {
    let directory = tempfile::tempdir().expect("a directory");
    let output = Command::new("tar").args(["--no-same-owner", "-xzpf"]).arg(fixture(archive)).current_dir(&directory).output();
    CommandOutput::from(output.expect("tar runs")).expect(0);
    fs::rename(directory.path().join(top), directory.path().join("data")).expect("the archive has this directory");
    directory
}

fn restore(backup: &str) -> TempDir {
    let directory = tempfile::tempdir().expect("a directory");
    let mut packed = flate2::read::GzDecoder::new(fs::File::open(fixture(backup)).expect("a backup"));
    std::io::copy(&mut packed, &mut fs::File::create(directory.path().join("backup")).expect("a file")).expect("it is unpacked");
    let arguments = ["snapshot", "restore", "backup", "--data-dir", "data", "--with-artifacts", "--credentials", "keep"];
    let output = Command::new(binary()).args(arguments).env("XDG_CONFIG_HOME", directory.path()).current_dir(&directory).output();
    CommandOutput::from(output.expect("shoal runs")).expect(0);
    directory
}

/// The output of a command. It is repeated while there is no leader (E0422, E0431) or the database counts as away (E0441), as after a stall.
async fn shoal(node: &Node, line: &str) -> String {
    eventually(line, || async {
        let output = node.shoal(&line.split(' ').collect::<Vec<_>>());
        let is_unavailable = output.code != 0 && ["E0422", "E0431", "E0441"].iter().any(|code| output.err.contains(code));
        (!is_unavailable).then(|| output.expect(0).out)
    })
    .await
}

async fn until_printed(node: &Node, line: &str, text: &str) {
    eventually(text, || async { shoal(node, line).await.contains(text).then_some(()) }).await;
}

async fn view(node: &Node, line: &str) -> Value {
    serde_json::from_str(&shoal(node, &format!("{line} -o json")).await).expect("JSON")
}

async fn keys(node: &Node, bucket: &str) -> Value {
    column(&view(node, &format!("store ls {bucket}")).await["items"], "key")
}

#[track_caller]
fn column(rows: &Value, field: &str) -> Value {
    rows.as_array().expect("a list").iter().map(|row| row[field].clone()).collect()
}

async fn get(node: &Node, host: &str, headers: &[(&str, &str)]) -> Answer {
    let request = Request::get("/").header("host", format!("{host}.localhost"));
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    raw::send(&node.http, request.body(Default::default()).expect("a request")).await.expect("an answer")
}

async fn until_served(node: &Node, host: &str, headers: &[(&str, &str)], text: &str) -> Answer {
    eventually(text, || async { Some(get(node, host, headers).await).filter(|answer| answer.status == 200 && answer.body.contains(text)) })
        .await
}

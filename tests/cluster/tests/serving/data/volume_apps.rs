//! Apps and Jobs that keep files in a Volume, embedded and in PostgreSQL.

use std::{fs, process::Stdio};

use api::client::Client;
use cluster_tests::{
    binary,
    cluster::Cluster,
    eventually, guest,
    node::Node,
    on_both_backends,
    postgres::{Backend, Postgres},
    raw,
    volume::{Appenders, app, read, request, volume, while_borrowed},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

on_both_backends!(keeps_files_through_releases_a_job_and_a_restart);

/// Requests wait during a handover, however slow the machine is.
const PATIENT: &str = "resources: {queue: {wait: 25s}}";

fn job(arguments: &str) -> String {
    let spec = format!("source: {}, args: [{arguments}], volume: {{to: files, paths: {{data: /mnt}}}}", guest("task").display());
    format!("apiVersion: shoal.dev/v1\nkind: Job\nmetadata: {{name: migrate}}\nspec: {{{spec}}}\n")
}

async fn keeps_files_through_releases_a_job_and_a_restart(backend: &mut Backend) {
    let node = backend.node().await;
    let provider = backend.0.as_ref().map(|postgres| postgres.provider()).unwrap_or_default();
    node.apply(&format!("{}---\n{}", volume(&provider), app(PATIENT))).expect(0);
    let large = "0123456789".repeat(250_000);
    assert_eq!(request(&node.http, "PUT", "/media/large", &large).await.unwrap().status, 200);

    let appenders = Appenders::start(vec![node.http.clone(); 2]);
    appenders.acknowledged(5).await;
    node.apply(&app(&format!("{PATIENT}, env: {{TURN: two}}"))).expect(0);
    appenders.acknowledged(5).await;
    node.apply_with_permissions(&job("append, /mnt/migrated, once")).expect(0);
    assert_eq!(read(&node.http, "/migrated").await, "once");
    assert!(node.run("describe job migrate").expect(0).out.contains("files:/data at /mnt"));
    appenders.acknowledged(5).await;
    assert_eq!(appenders.finish().await, Vec::<String>::new());
    let metrics = raw::get(&node.metrics, "localhost", "/metrics").await.unwrap().body;
    assert!(metrics.contains("shoal_volume_gate_waits_total{namespace=\"default\",volume=\"files\""), "{metrics}");

    let node = Node::start_in(node.cut_power(), &[]).await;
    assert!(read(&node.http, "/media/large").await == large);
    assert_eq!(read(&node.http, "/").await, "log\nmedia\nmigrated\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn another_directory_in_place_of_the_mounted_directory_needs_a_confirmation() {
    let node = Node::start().await;
    node.apply(&format!("{}---\n{}", volume(""), app(PATIENT))).expect(0);
    assert_eq!(request(&node.http, "PUT", "/note", "kept").await.unwrap().status, 200);
    let renamed = app(PATIENT).replace("{data: /data}", "{other: /data}");
    let refused = node.apply_with_permissions(&renamed).expect(1).err;
    assert!(refused.contains("files:/other in place of files:/data") && refused.contains("--yes"), "{refused}");
    assert_eq!(read(&node.http, "/note").await, "kept");
    node.write("renamed.yaml", &renamed);
    node.run("apply renamed.yaml --accept-permissions --yes").expect(0);
    assert!(node.run("volume ls files:/data").expect(0).out.contains("note"));
    assert!(node.run("rollout undo app/files").expect(1).err.contains("files:/data in place of files:/other"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_app_serves_while_a_scheduled_job_waits_for_its_retry() {
    let node = Node::start().await;
    let nightly = job("exit, '1'").replace("spec: {", "spec: {schedule: {cron: '0 3 1 1 *'}, retries: 20, ");
    node.apply(&format!("{}---\n{}---\n{nightly}", volume(""), app(PATIENT))).expect(0);
    node.run("job run migrate --detach").expect(0);
    let run = || node.json("get job migrate")["status"]["job"]["runs"][0].take();
    for attempt in [1, 2] {
        eventually("a failed attempt", || std::future::ready((run()["failure"]["attempt"].as_u64() >= Some(attempt)).then_some(()))).await;
        assert_eq!(request(&node.http, "PUT", "/between", "attempts").await.unwrap().status, 200);
    }
    assert!(["waiting", "running"].contains(&run()["state"].as_str().unwrap()), "{}", run());
    node.run("job cancel migrate").expect(0);
    assert_eq!(read(&node.http, "/between").await, "attempts");
}

#[tokio::test(flavor = "multi_thread")]
async fn new_code_starts_only_after_its_migration_has_succeeded() {
    let node = Node::start().await;
    // The old code has a further, empty custom section, and mounts another directory than the new code and the Job.
    let old_code = tempfile::NamedTempFile::with_suffix(".wasm").unwrap();
    std::fs::write(&old_code, [std::fs::read(guest("files")).unwrap(), vec![0, 2, 1, b'x']].concat()).unwrap();
    let old = |fields: &str| {
        let manifest = app(&format!("{PATIENT}, {fields}")).replace("{data: /data}", "{old: /data}");
        manifest.replace(guest("files").to_str().unwrap(), old_code.path().to_str().unwrap())
    };
    node.apply(&format!("{}---\n{}", volume(""), old(""))).expect(0);
    assert_eq!(request(&node.http, "PUT", "/code", "old").await.unwrap().status, 200);

    let apply = |manifest: &str| {
        node.write("app.yaml", manifest);
        node.run("apply -f app.yaml --accept-permissions --yes")
    };
    let release = |arguments| apply(&format!("{}---\n{}", app(PATIENT), job(arguments)));
    for _ in 0..2 {
        let output = release("exit, '1'");
        let said = format!("{}{}", output.out, output.err);
        assert!(output.code != 0 && said.contains("the Job `migrate` has not succeeded") && !said.contains("regardless"), "{said}");
        assert_eq!(read(&node.http, "/code").await, "old");
    }
    // A failed Job does not hold back code that has already run.
    apply(&old("env: {TURN: two}")).expect(0);
    assert_eq!(read(&node.http, "/code").await, "old");

    release("append, /mnt/migrated, once").expect(0);
    assert_eq!(read(&node.http, "/migrated").await, "once");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_advice_for_deleting_a_mounted_volume_leads_to_its_deletion() {
    let node = Node::start().await;
    node.apply(&format!("{}---\n{}", volume(""), app(""))).expect(0);
    assert_eq!(request(&node.http, "PUT", "/note", "kept").await.unwrap().status, 200);
    let refused = node.run("delete volume files --with-data --yes").expect(7).err;
    let advice = refused.split("   shoal ").nth(1).and_then(|rest| rest.lines().next()).unwrap_or_else(|| panic!("{refused}"));
    node.run(&format!("{advice} --yes")).expect(0);
    node.run("delete volume files --with-data --yes").expect(0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_health_check_may_call_the_component_with_the_volume() {
    let node = Node::start().await;
    node.apply(&volume("")).expect(0);
    let checks = "links: {http: {files: {to: web}}}, health: {http: {path: '/?url=http://files.internal/'}}";
    let caller = format!("components: {{front: {{source: {}, {checks}}}, ", guest("caller").display());
    for turn in ["one", "two"] {
        node.apply(&app(&format!("env: {{TURN: {turn}}}")).replace("components: {", &caller)).expect(0);
    }
    assert_eq!(node.json("get app files -o json")["status"]["serving"], 2);

    // A check that fails for its own reasons never stops the serving revision.
    assert_eq!(request(&node.http, "PUT", "/note", "kept").await.unwrap().status, 200);
    node.write("broken.yaml", &app("").replace("components: {", &caller.replace("files.internal/", "files.internal/missing")));
    node.run("apply -f broken.yaml --detach").expect(0);
    node.until_says("why files", "which answered 404").await;
    assert_eq!(read(&node.http, "/note").await, "kept");

    let renamed = app("").replace("components: {web:", &format!("{}store:", caller.replace("to: web", "to: store")));
    assert!(node.apply_with_permissions(&renamed).err.contains("while `front` calls `web`"));
    node.run("rollout abort app/files").expect(0);
    node.run("scale files/web=0").expect(0);
    node.apply_with_permissions(&renamed).expect(0);
    assert_eq!(read(&node.http, "/note").await, "kept");
}

/// Both apps switch together, so the Volume changes hands only while the check of the other app passes.
#[tokio::test(flavor = "multi_thread")]
async fn a_route_moves_to_an_app_whose_health_check_calls_the_component_with_the_volume() {
    let node = Node::start().await;
    let moved = "{host: moved.localhost}";
    let front = |routes: &str| {
        let check = "health: {http: {path: '/?url=http://files.internal/', interval: 100ms, timeout: 1s, unhealthyAfter: 1}}";
        let web =
            format!("source: {}, routes: [{routes}], links: {{http: {{files: {{to: files/web}}}}}}, {check}", guest("caller").display());
        format!("apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: front}}\nspec: {{components: {{web: {{{web}}}}}}}\n")
    };
    // Without a queue, the check fails as soon as the old instance stops.
    let files = app("resources: {queue: {length: 0}}");
    node.apply(&[volume(""), files.replace("routes: [", &format!("routes: [{moved}, ")), front("")].join("---\n")).expect(0);
    assert_eq!(request(&node.http, "PUT", "/note", "kept").await.unwrap().status, 200);

    node.apply_with_permissions(&[files, front(moved)].join("---\n")).expect(0);
    for name in ["files", "front"] {
        assert_eq!(node.json(&format!("get app {name} -o json"))["status"]["serving"], 2, "{name}");
    }
    assert_eq!(read(&node.http, "/note").await, "kept");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_adopts_the_files_only_while_no_instance_holds_its_volume() {
    let Some(postgres) = Postgres::start().await else { return };
    let manifest = format!("{}---\n{}", volume(&postgres.provider()), app(PATIENT));
    let backend = Backend(Some(postgres));
    let (former, new) = (backend.node().await, backend.node().await);
    former.apply(&manifest).expect(0);
    let warning = new.apply(&manifest).expect(0).err;
    assert!(warning.contains("E0433") && warning.contains("the Volume starts empty"), "{warning}");
    let unknown = new.json("store unknown -o json")["items"][0].clone();
    let adopt = format!("store adopt {} --from {} --replace --yes", unknown["id"].as_str().unwrap(), unknown["cluster"].as_str().unwrap());
    assert!(new.run(&adopt).err.contains("E0417"));
    assert_eq!(request(&former.http, "PUT", "/kept", "written after the refusal").await.unwrap().status, 200);

    new.run("scale files/web=0").expect(0);
    new.run(&adopt).expect(0);
    new.run("scale files/web=1").expect(0);
    assert_eq!(read(&new.http, "/kept").await, "written after the refusal");
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_that_stop_sending_or_reading_do_not_block_other_requests() {
    let node = Node::start().await;
    node.apply(&format!("{}---\n{}", volume(""), app(PATIENT))).expect(0);
    // More than the buffers of a connection hold.
    for _ in 0..16 {
        assert_eq!(request(&node.http, "POST", "/large", &"x".repeat(1 << 20)).await.unwrap().status, 200);
    }
    let begin = async |text: &str| {
        let mut stream = TcpStream::connect(&node.http).await.unwrap();
        stream.write_all(text.replace("HOST", "HTTP/1.1\r\nhost: files.localhost\r\nconnection: close").as_bytes()).await.unwrap();
        stream
    };
    let mut upload = begin("PUT /slow HOST\r\ncontent-length: 4\r\n\r\nsl").await;
    let mut download = begin("GET /large HOST\r\n\r\n").await;
    download.read_exact(&mut [0; 12]).await.unwrap();
    assert_eq!(request(&node.http, "PUT", "/other", "other").await.unwrap().status, 200);

    upload.write_all(b"ow").await.unwrap();
    upload.read_to_end(&mut Vec::new()).await.unwrap();
    assert_eq!(read(&node.http, "/slow").await, "slow");
    assert!(download.read_to_end(&mut Vec::new()).await.unwrap() > 16 << 20);

    // The buffers of the Volume hold fewer responses, so a later download begins only when an earlier download has been cut.
    let mut stalled = Vec::new();
    for _ in 0..7 {
        let (mut download, mut status) = (begin("GET /large HOST\r\n\r\n").await, [0; 12]);
        download.read_exact(&mut status).await.unwrap();
        assert_eq!(&status, b"HTTP/1.1 200");
        stalled.push(download);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_volume_stays_readable_and_can_be_enlarged() {
    let node = Node::start().await;
    node.apply(&format!("{}---\n{}", volume("maxBytes: 1Mi"), app(""))).expect(0);
    let half = "x".repeat(600_000);
    assert_eq!(request(&node.http, "PUT", "/first", &half).await.unwrap().status, 200);
    assert_eq!(request(&node.http, "PUT", "/second", &half).await.unwrap().status, 507);
    node.until_says("logs files", "raise its `maxBytes`").await;
    assert!(read(&node.http, "/first").await == half);
    assert_eq!(request(&node.http, "PUT", "/rest", &half[..300_000]).await.unwrap().status, 200);
    let why = node.run("why files").out;
    assert!(why.lines().last().unwrap().contains("% full: writes that do not fit fail with ENOSPC"), "{why}");
    node.apply(&volume("maxBytes: 2Mi")).expect(0);
    eventually("room in the Volume", || async { (request(&node.http, "PUT", "/second", &half).await.ok()?.status == 200).then_some(()) })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_secret_and_a_new_app_keep_the_files() {
    let node = Node::start().await;
    let secret =
        |value: &str| format!("apiVersion: shoal.dev/v1\nkind: Secret\nmetadata: {{name: key}}\nspec: {{data: {{key: {value}}}}}\n");
    let fields = format!("{PATIENT}, reuse: {{mode: serial}}, secrets: {{KEY: {{secret: key, key: key}}}}");
    node.apply(&format!("{}---\n{}---\n{}", secret("one"), volume(""), app(&fields))).expect(0);
    let appenders = Appenders::start(vec![node.http.clone(); 3]);
    appenders.acknowledged(5).await;
    node.apply(&secret("two")).expect(0);
    eventually("the reload", || async { node.log().contains("reloaded a program with new values").then_some(()) }).await;
    appenders.acknowledged(10).await;
    assert_eq!(appenders.finish().await, Vec::<String>::new());

    let before = read(&node.http, "/log").await;
    node.run("delete app files --yes").expect(0);
    node.apply(&app("")).expect(0);
    assert_eq!(read(&node.http, "/log").await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_and_releases_fail_no_request_at_any_gateway() {
    let cluster = Cluster::start(1, 2).await;
    let server = &cluster.nodes[0];
    server.apply(&format!("{}---\n{}", volume(""), app(PATIENT))).expect(0);
    for node in &cluster.nodes {
        read(&node.http, "/").await;
    }
    let appenders = Appenders::start(cluster.nodes.iter().map(|node| node.http.clone()).collect());
    for turn in 0..2 {
        appenders.acknowledged(10).await;
        server.apply(&app(&format!("{PATIENT}, env: {{TURN: t{turn}}}"))).expect(0);
    }
    appenders.acknowledged(10).await;
    let owner = cluster_tests::volume::owner(&cluster).await;
    server.run(&format!("node drain {}", cluster.nodes[owner].ready()["node"].as_str().unwrap())).expect(0);
    eventually("another owner", || async { (cluster_tests::volume::owner(&cluster).await != owner).then_some(()) }).await;
    appenders.acknowledged(10).await;
    assert_eq!(appenders.finish().await, Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_app_wakes_with_its_files_and_why_names_a_borrower() {
    let node = Node::start().await;
    node.apply(&format!("{}---\n{}", volume(""), app(&format!("{PATIENT}, scale: {{min: 0, max: 1, stabilize: {{down: 1s}}}}")))).expect(0);
    assert_eq!(request(&node.http, "PUT", "/note", "kept").await.unwrap().status, 200);
    node.until_says("get apps", "idle").await;
    let woken = request(&node.http, "GET", "/note", "").await.unwrap();
    assert_eq!((woken.status, woken.body.as_str()), (200, "kept"));

    node.until_says("get apps", "idle").await;
    let check_why = |text: &str| {
        let why = node.run("why files").expect(1);
        assert!(why.out.contains(&format!("waits for the Volume `files`, which {text}")), "{why:?}");
    };
    let client = Client::with_servers(vec![node.api.parse().unwrap()]).with_name("ana");
    while_borrowed(&client, "files", async { check_why("ana has borrowed") }).await;
    node.write("job.yaml", &job("sleep, \"600000\""));
    node.run("apply -f job.yaml --detach --accept-permissions").expect(0);
    node.until_says("get volumes", "migrate/task").await;
    check_why("the Job `migrate` has borrowed");
    node.run("delete job migrate --yes").expect(0);
    assert_eq!(read(&node.http, "/note").await, "kept");
}

#[tokio::test(flavor = "multi_thread")]
async fn dev_keeps_the_files_through_a_rebuild_and_a_restart() {
    let start = async |directory: tempfile::TempDir| {
        let mut dev = std::process::Command::new(binary());
        dev.args("dev --api 127.0.0.1:0 --http 127.0.0.1:0 --data-dir data --ready-file ready.json".split(' '));
        dev.current_dir(directory.path()).stdin(Stdio::null());
        Node::spawn_with_shared_code(directory, dev).await
    };
    let directory = tempfile::tempdir().unwrap();
    // The build appends a custom section, so that each version is another artifact.
    let source = guest("files").display().to_string();
    fs::write(directory.path().join("build.sh"), format!("cat '{source}' section > built.wasm")).unwrap();
    fs::write(directory.path().join("section"), "").unwrap();
    let built = app(&format!("{PATIENT}, build: {{command: sh build.sh, watch: [section]}}")).replace(&source, "./built.wasm");
    fs::write(directory.path().join("app.yaml"), format!("{}---\n{built}", volume(""))).unwrap();
    let node = start(directory).await;
    node.until_says("get app files -o json", "\"serving\": 1").await;
    read(&node.http, "/").await;
    assert_eq!(request(&node.http, "PUT", "/note", "one").await.unwrap().status, 200);

    node.write("section", "\0\x02\x01x");
    node.until_says("get app files -o json", "\"serving\": 2").await;
    assert_eq!(request(&node.http, "POST", "/note", ", two").await.unwrap().status, 200);
    let node = start(node.cut_power()).await;
    assert_eq!(read(&node.http, "/note").await, "one, two");
    assert_eq!(node.stop().await, 0);
}

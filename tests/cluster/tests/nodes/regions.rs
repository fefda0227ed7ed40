//! Nodes in several regions: instances follow their users, a region serves on alone, and votes spread.

use std::{collections::BTreeSet, time::Duration};

use cluster_tests::{cluster::Cluster, eventually, guest, load::Load, node::Node, raw, store};
use rustix::process::{Signal, kill_process};

fn app(name: &str, fields: &str) -> String {
    let web = format!("source: {}, routes: [{{host: {name}.localhost}}], {fields}", guest("hello").display());
    format!("---\napiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: {name}}}\nspec: {{components: {{web: {{{web}}}}}}}\n")
}

/// Waits until exactly `expected` have ready instances of `app`.
async fn until_on(node: &Node, app: &str, expected: &[&str]) {
    eventually(&format!("{app} on {expected:?}"), || async {
        let instances = node.json(&format!("get instances {app}"));
        let ready = instances["items"].as_array()?.iter().filter(|one| one["phase"] == "ready");
        (ready.filter_map(|one| one["node"].as_str()).collect::<BTreeSet<_>>() == expected.iter().copied().collect()).then_some(())
    })
    .await;
}

async fn ready(node: &Node, host: &str) -> raw::Answer {
    raw::get(&node.http, "10.0.0.1", &format!("/.shoal/ready/{host}")).await.expect("the gateway answers")
}

async fn until_voters(cluster: &Cluster, expected: &[&str]) {
    eventually(&format!("the voters {expected:?}"), || async {
        let view = cluster.nodes.iter().find_map(Cluster::view)?;
        let voters = view["members"].as_array()?.iter().filter(|member| member["role"] == "voter");
        let stored = store::status(&cluster.nodes[0])?["storage"]["voters"].take();
        let expected: BTreeSet<&str> = expected.iter().copied().collect();
        let in_control: BTreeSet<&str> = voters.filter_map(|member| member["name"].as_str()).collect();
        (in_control == expected && stored.as_array()?.iter().filter_map(|name| name.as_str()).collect::<BTreeSet<_>>() == expected)
            .then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn instances_follow_their_users_and_a_region_serves_on_alone() {
    let mut cluster = Cluster::start_with(1, &["--region", "eu"]).await;
    let autoscaled = "scale: {min: 1, max: 4, stabilize: {down: 10s}}";
    let all = format!("{autoscaled}, placement: {{regions: all}}");
    cluster.nodes[0].apply(&[app("free", autoscaled), app("fixed", "scale: {replicas: 2}"), app("all", &all)].concat()).expect(0);
    cluster.join_worker_with("ap1", &["--region", "ap"]).await;
    let (eu, ap) = (&cluster.nodes[0], &cluster.nodes[1]);
    let load = |node: &Node, app: &str| Load::paced(&node.http, &format!("{app}.localhost"), 2, Duration::from_millis(20));
    let (at_home, abroad, fixed) = (load(eu, "free"), load(ap, "free"), load(ap, "fixed"));
    until_on(eu, "free", &["node-a", "ap1"]).await;
    until_on(eu, "all", &["node-a", "ap1"]).await;
    eu.until_says("why free", "/s are served by 1 instance; in eu").await;
    eu.until_says("why fixed", "it does not follow the load, as its number of instances is fixed").await;
    until_on(eu, "fixed", &["node-a"]).await;

    assert_eq!((abroad.finish().await.failed(), fixed.finish().await.failed()), (0, 0));
    until_on(eu, "free", &["node-a"]).await;
    assert_eq!(at_home.finish().await.failed(), 0);

    eventually("the gateway of ap knows both", || async { (ready(ap, "free.localhost").await.status == 200).then_some(()) }).await;
    let ap = cluster.nodes.pop().expect("the worker");
    drop(cluster.nodes.pop().expect("the server").cut_power());
    let names_region = |answer: &raw::Answer| answer.status == 503 && answer.body.ends_with("regions that this node cannot reach: eu\n");
    eventually("the cut is noticed", || async { Some(ready(&ap, "free.localhost").await).filter(names_region) }).await;
    let failed = raw::get(&ap.http, "free.localhost", "/").await.expect("an answer");
    assert!(failed.status == 502 && failed.body.contains("cannot reach: eu"), "{}", failed.body);
    assert_eq!(ready(&ap, "all.localhost").await.status, 200);
    assert_eq!(raw::get(&ap.http, "all.localhost", "/").await.expect("an answer").status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn apps_return_to_their_users_and_their_data_and_hash_by_stays() {
    let mut cluster = Cluster::start_with(1, &["--region", "eu"]).await;
    let autoscaled = "scale: {min: 1, max: 4, stabilize: {down: 10s}}";
    let data = format!("{autoscaled}, links: {{store: {{notes: {{to: data, bucket: notes}}}}}}");
    let hashed = app("hashed", autoscaled).replace("hashed.localhost", "hashed.localhost, hashBy: ip");
    cluster.nodes[0].apply_with_permissions(&[store::STORE, &app("quiet", autoscaled), &app("data", &data), &hashed].concat()).expect(0);
    cluster.join_worker_with("ap1", &["--region", "ap"]).await;
    let (eu, ap) = (&cluster.nodes[0], &cluster.nodes[1]);
    let abroad = Load::paced(&ap.http, "hashed.localhost", 2, Duration::from_millis(20));
    eu.until_says("why hashed", "`hashBy` sends each key to one node").await;
    until_on(eu, "hashed", &["node-a"]).await;
    assert_eq!(abroad.finish().await.failed(), 0);

    eu.run("node drain node-a").expect(0);
    for app in ["quiet", "data"] {
        until_on(eu, app, &["ap1"]).await;
    }
    eu.run("node uncordon node-a").expect(0);
    // Too few to bring an instance to a region that is not the only one that asks.
    let at_home = Load::paced(&eu.http, "quiet.localhost", 1, Duration::from_secs(1));
    for app in ["quiet", "data"] {
        until_on(eu, app, &["node-a"]).await;
    }
    assert_eq!(at_home.finish().await.failed(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn local_reads_pass_a_server_of_their_region_that_does_not_answer() {
    let mut cluster = Cluster::start_with(3, &["--region", "eu", "--no-worker"]).await;
    cluster.join_worker_with("eu1", &["--region", "eu"]).await;
    let notes = store::app("notes", "links: {store: {notes: {to: data, bucket: notes, access: write, reads: local}}}");
    cluster.nodes[0].apply(&format!("{}---\n{notes}", store::STORE)).expect(0);
    store::until_voters(&cluster, 3).await;
    let worker = &cluster.nodes[3];
    assert!(store::request(&worker.http, "PUT", "/a", &[], "one").await.expect("an answer").status < 300);
    let read = async || raw::get(&worker.http, "notes.localhost", "/a").await.expect("an answer");
    for server in &cluster.nodes[..3] {
        let control_plane = server.child("control-plane").expect("a control plane");
        kill_process(control_plane, Signal::STOP).expect("it runs");
        eventually("a read at another server", || async { (read().await.body == "one").then_some(()) }).await;
        assert!(server.child("control-plane") == Some(control_plane), "the read has waited for a restart");
        kill_process(control_plane, Signal::CONT).expect("it runs");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn local_reads_outlast_the_majority_until_their_age_is_reached() {
    let mut cluster = Cluster::start_with(1, &["--region", "eu"]).await;
    for region in ["us", "ap"] {
        cluster.join_server_with(region, &["--region", region]).await;
    }
    let notes = |name: &str, reads: &str| {
        let app = store::app("notes", &format!("links: {{store: {{notes: {{to: data, bucket: notes, access: write, {reads}}}}}}}"));
        format!("---\n{}", app.replace("name: notes", &format!("name: {name}")).replace("notes.localhost", &format!("{name}.localhost")))
    };
    let apps = [notes("notes", ""), notes("local", "reads: local"), notes("brief", "reads: local, maxAge: 5s")];
    cluster.nodes[0].apply(&format!("{}{}", store::STORE, apps.concat())).expect(0);
    store::until_voters(&cluster, 3).await;
    assert!(store::request(&cluster.nodes[0].http, "PUT", "/a", &[], "one").await.expect("an answer").status < 300);
    let ap = cluster.nodes.pop().expect("the last server");
    let read = async |app: &str| raw::get(&ap.http, &format!("{app}.localhost"), "/a").await.expect("an answer");
    for app in ["local", "brief"] {
        eventually("the write", || async { (read(app).await.body == "one").then_some(()) }).await;
    }

    cluster.nodes.drain(..).for_each(|node| drop(node.cut_power()));
    let too_old = eventually("the age", || async { Some(read("brief").await).filter(|answer| answer.body.contains("maxAge")) }).await;
    assert!(too_old.status == 503 && too_old.body.contains("`maxAge` of 5s"), "{}", too_old.body);
    assert_eq!(read("notes").await.status, 503, "other links stay linearizable");
    assert_eq!(read("local").await.body, "one");
    let ahead = raw::get(&ap.http, "local.localhost", "/?since=999999").await.expect("an answer");
    assert!(ahead.status == 503 && ahead.body.contains("has not reached `since`"), "{}", ahead.body);
    assert_eq!(ready(&ap, "local.localhost").await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn votes_spread_over_regions_and_both_leaders_move() {
    let mut cluster = Cluster::start_with(3, &["--region", "eu", "--no-worker"]).await;
    cluster.nodes[0].apply(store::STORE).expect(0);
    until_voters(&cluster, &["node-a", "node-b", "node-c"]).await;
    let refused = cluster.nodes[0].run("member demote node-b");
    assert!(refused.code != 0 && refused.err.contains("no other server is ready to take it"), "{refused:?}");
    cluster.nodes[0].run("member transfer node-a").expect(0);
    cluster.join_server_with("us", &["--region", "us", "--no-worker"]).await;
    cluster.nodes[0].until_says("member list", "does not survive the loss of region eu; that requires working servers in three").await;
    cluster.join_server_with("ap", &["--region", "ap", "--no-worker"]).await;
    until_voters(&cluster, &["node-a", "us", "ap"]).await;
    let first = &cluster.nodes[0];
    first.until_says("member list", "survives the loss of any one region").await;

    // What an operator has chosen stays until the command is given.
    assert!(first.run("member demote us").expect(0).out.contains("us has no vote; node-b votes instead"));
    until_voters(&cluster, &["node-a", "node-b", "ap"]).await;
    first.until_says("member list", "does not survive the loss of region eu; next: shoal member spread").await;
    assert!(first.run("member spread").expect(0).out.contains("the voters are node-a, us, ap"));
    until_voters(&cluster, &["node-a", "us", "ap"]).await;

    assert!(first.run("member transfer ap").expect(0).out.ends_with("ap leads\n"));
    eventually("both leaders in ap", || async { (store::until_voters(&cluster, 3).await == 4).then_some(()) }).await;
    assert_eq!(cluster.leader().await, 4);
    first.run("member demote ap").expect(0);
    until_voters(&cluster, &["node-a", "node-b", "us"]).await;
}

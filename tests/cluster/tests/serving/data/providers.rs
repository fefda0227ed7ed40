//! What only a Store or a Queue in PostgreSQL has: credentials, a database that is away, and the move of data. `stores` and `queues` have the rest.

use std::{
    collections::BTreeSet,
    io::{BufRead as _, BufReader},
    process::{Child, Stdio},
};

use cluster_tests::{
    cluster::Cluster,
    eventually,
    node::{CommandOutput, Node},
    postgres::{Postgres, SECRET},
    queue, raw,
    store::{self, STORE, app, until_metric},
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tokio::sync::watch;

/// The Store `name` with the bucket `notes`, and with the line `provider` unless that is empty.
pub fn store_in(name: &str, provider: &str) -> String {
    format!("apiVersion: shoal.dev/v1\nkind: Store\nmetadata: {{name: {name}}}\nspec:\n  {provider}\n  buckets: {{notes: {{}}}}\n")
}

#[track_caller]
fn refused(output: CommandOutput, text: &str) {
    assert!(output.code != 0 && output.err.contains(text), "{text}: {output:?}");
}

async fn until_described(node: &Node, text: &str) {
    eventually(text, || async { node.shoal(&["describe", "store/data"]).out.contains(text).then_some(()) }).await;
}

pub async fn until_set(node: &Node, value: &str) {
    eventually("a write", || async { (node.shoal(&["store", "set", "data/notes", "a", value]).code == 0).then_some(()) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_without_a_majority_serves_the_database_to_components_but_not_to_tokens() {
    let Some(postgres) = Postgres::start().await else { return };
    let mut cluster = Cluster::start(3, 0).await;
    let node = cluster.nodes.remove(0);
    let notes = app("notes", "links: {store: {notes: {to: data, bucket: notes, access: write}}}");
    node.apply(&[SECRET, &store_in("data", &postgres.provider()), &notes].join("---\n")).expect(0);
    until_set(&node, "one").await;
    let token = node.run("token create leaver --role admin").expect(0).out;
    let read_with_token = async || {
        let request = http::Request::get(format!("{}/a", store::KEYS)).header("host", "localhost");
        let request = request.header("authorization", format!("Bearer {}", token.trim()));
        raw::send(&node.api, request.body(Default::default()).expect("a request")).await.expect("an answer")
    };
    eventually("a read with the token", || async { (read_with_token().await.body == "one").then_some(()) }).await;

    // This server cannot tell whether the other servers are down, or have revoked the token.
    cluster.nodes.drain(..).for_each(|other| drop(other.cut_power()));
    eventually("a refusal", || async { read_with_token().await.body.contains("E0422").then_some(()) }).await;
    until_set(&node, "two").await;
    let read = || async { store::request(&node.http, "GET", "/a", &[], "").await.ok().filter(|answer| answer.status == 200) };
    assert_eq!(eventually("a read by a component", read).await.body, "two");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_that_is_away_fails_only_its_own_calls_and_loses_nothing() {
    let Some(mut postgres) = Postgres::start().await else { return };
    let node = Node::start().await;
    let link = |store: &str| app("notes", &format!("links: {{store: {{notes: {{to: {store}, bucket: notes, access: write}}}}}}"));
    let other = link("own").replace("name: notes", "name: other").replace("notes.localhost", "other.localhost");
    node.apply(&[SECRET, &store_in("data", &postgres.provider()), &store_in("own", ""), &link("data"), &other].join("---\n")).expect(0);
    let add = async || store::request(&node.http, "POST", "/n?add=1", &[], "").await.expect("an answer");
    let up = |value: u8| format!("shoal_provider_up{{namespace=\"default\",kind=\"Store\",name=\"data\"}} {value}");
    node.shoal(&["store", "set", "own/notes", "a", "near"]).expect(0);

    for (round, is_silent) in [(1, false), (2, true)] {
        until_metric(&node, &up(1)).await;
        until_set(&node, "far").await;
        assert_eq!(add().await.body, round.to_string(), "the refused writes were not applied");
        if is_silent {
            postgres.signal_all(Signal::STOP)
        } else {
            postgres.crash()
        }
        until_described(&node, "E0441").await;
        // Calls of one worker travel together.
        let (far, near) = tokio::join!(add(), raw::get(&node.http, "other.localhost", "/a"));
        assert!(far.status == 503 && far.body.contains("E0441") && far.body.contains(&postgres.address), "{far:?}");
        assert_eq!(near.expect("an answer").body, "near");
        node.shoal(&["store", "set", "own/notes", "b", "goes on"]).expect(0);
        let listed = node.shoal(&["store", "ls"]).expect(0).out;
        assert!(listed.contains("no database") && listed.contains("ready"), "{listed}");
        assert!(node.shoal(&["why", "notes"]).out.contains("cannot be used"));
        refused(node.apply(STORE), "E0441");
        until_metric(&node, &up(0)).await;
        if is_silent { postgres.signal_all(Signal::CONT) } else { postgres.run().await }
    }
    until_set(&node, "back").await;
    assert_eq!(add().await.body, "3");

    node.shoal(&["delete", "app", "notes", "--yes"]).expect(0);
    node.shoal(&["delete", "store", "data", "--with-data", "--yes"]).expect(0);
    let rows = "SELECT (SELECT count(*) FROM shoal.parts) + (SELECT count(*) FROM shoal.entries) + (SELECT count(*) FROM shoal.garbage) \
                + (SELECT count(*) FROM pg_stat_activity WHERE application_name = 'shoal')";
    eventually("the data and the connections to be gone", || async { (postgres.sql(rows) == "0").then_some(()) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_that_answers_and_takes_no_writes_counts_as_away() {
    let Some(postgres) = Postgres::start().await else { return };
    let node = Node::start().await;
    node.apply(&[SECRET, &store_in("data", &postgres.provider())].join("---\n")).expect(0);
    until_set(&node, "first").await;
    let session = "FROM pg_stat_activity WHERE application_name = 'psql' AND wait_event = 'PgSleep'";
    std::thread::scope(|scope| {
        let lock = "DO $$ BEGIN LOCK shoal.entries IN SHARE MODE; PERFORM pg_sleep(300); EXCEPTION WHEN query_canceled THEN END $$";
        scope.spawn(|| postgres.sql(lock));
        tokio::task::block_in_place(|| {
            tokio::runtime::Handle::current().block_on(until_described(&node, "another session has locked its tables"))
        });
        refused(node.shoal(&["store", "set", "data/notes", "a", "blocked"]), "E0441");
        postgres.sql(&format!("SELECT pg_cancel_backend(pid) {session}"));
    });
    until_set(&node, "second").await;

    postgres.sql("ALTER SYSTEM SET default_transaction_read_only = on");
    postgres.sql("SELECT pg_reload_conf()");
    until_described(&node, "does not allow writes").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn credentials_and_certificates_come_from_the_secret() {
    let Some(postgres) = Postgres::start().await else { return };
    let node = Node::start().await;
    let plain = store_in("data", &postgres.provider());
    refused(node.apply(&plain), "the Secret `db`, which does not exist");
    refused(node.apply(&format!("{}---\n{plain}", SECRET.replace("username", "user"))), "the key `username` of the Secret `db`");
    refused(node.apply(&plain.replace("postgres://", "postgres://ann:word@")), "they belong in the Secret");
    let wrong = format!("{}---\n{plain}", SECRET.replace("password: secret", "password: wrong"));
    node.apply(&wrong).expect(0);
    // The database quotes the user, which is a value of the Secret too.
    until_described(&node, "password authentication failed for user ***").await;
    let warned = || Some(node.apply(&wrong).expect(0).err).filter(|err| err.contains("password authentication failed"));
    let warning = eventually("a warning of `apply`", || async { warned() }).await;
    assert!(warning.contains("warning[E0441]") && warning.contains("`shoal describe store data`"), "{warning}");
    for text in [warning, node.run("events").expect(0).out, node.log()] {
        assert!(!text.replace('\\', "").contains("user \"shoal\""), "{text}");
    }
    node.apply(SECRET).expect(0);
    until_set(&node, "plain").await;
    refused(node.shoal(&["delete", "secret", "db", "--yes"]), "Store `");
    refused(node.apply(&SECRET.replace("password", "word")), "the key `password`");

    node.apply(&plain.replace("=disable", "=require")).expect(0);
    until_set(&node, "encrypted").await;
    let encrypted = "SELECT bool_and(ssl) FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) WHERE application_name = 'shoal'";
    eventually("only encrypted connections", || async { (postgres.sql(encrypted) == "t").then_some(()) }).await;

    let verified = plain.replace("?sslmode=disable", "");
    node.apply(&verified).expect(0);
    until_described(&node, "UnknownIssuer").await;
    node.apply(&SECRET.replace("password: secret", &format!("password: secret, ca.crt: {}", json!(postgres.certificate)))).expect(0);
    until_described(&node, "not valid for name").await;
    let moved = node.apply_confirmed(&verified.replace("127.0.0.1", "localhost")).expect(0);
    assert!(moved.err.contains("E0433") && moved.err.contains("are not copied from 127.0.0.1"), "{moved:?}");
    let get = || Some(node.shoal(&["store", "get", "data/notes", "a"])).filter(|got| got.code == 0);
    assert_eq!(eventually("a read", || async { get() }).await.out, "encrypted");

    postgres.sql("UPDATE shoal.format SET version = 2");
    until_described(&node, "its tables have format 2").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_admin_changes_a_provider_and_no_change_leaves_data_behind() {
    let Some(postgres) = Postgres::start().await else { return };
    let node = Node::start().await;
    let provided = store_in("data", &postgres.provider());
    let created = node.shoal(&["token", "create", "ci", "--role", "deployer", "-o", "json"]).expect(0);
    let token: Value = serde_json::from_str(&created.out).expect("JSON");
    let as_deployer = |manifest: &str| {
        let mut command = node.command(&["apply", "-f"]);
        command.arg(node.write("ci.yaml", manifest)).env("SHOAL_TOKEN", token["token"].as_str().expect("a token"));
        CommandOutput::from(command.output().expect("shoal runs"))
    };
    as_deployer(&format!("{SECRET}---\n{STORE}")).expect(0);
    refused(as_deployer(&provided), "needs the role admin to change a `provider`");
    node.shoal(&["store", "set", "data/notes", "a", "near"]).expect(0);
    refused(node.apply(&provided), "shoal store copy data NEW --follow");
    node.shoal(&["store", "rm", "data/notes", "a"]).expect(0);
    node.apply(&provided).expect(0);

    as_deployer(&provided.replace("notes: {}", "notes: {maxBytes: 2Ti}")).expect(0);
    refused(as_deployer(&provided.replace("/postgres?", "/other?")), "E0421");
    node.apply(&store::notes().replace(STORE, &provided)).expect(0);
    refused(node.apply(STORE), "still in use by component `notes/web`");
    until_set(&node, "far").await;
    refused(node.apply(STORE), "holds 1");
    assert_eq!(postgres.sql("SELECT convert_from(value, 'UTF8') FROM shoal.entries"), "far");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_follows_the_changes_and_goes_both_ways() {
    let Some(mut postgres) = Postgres::start().await else { return };
    let node = Node::start().await;
    node.apply(&[SECRET, STORE, &store_in("far", &postgres.provider()), &store_in("back", "")].join("---\n")).expect(0);
    let set = |arguments: &[&str]| drop(node.shoal(&[&["store", "set", "data/notes"], arguments].concat()).expect(0));
    let keys = |store: &str| {
        let listed = node.shoal(&["store", "ls", &format!("{store}/notes"), "--values", "-o", "json"]).expect(0).out;
        let listed: Value = serde_json::from_str(&listed).expect("JSON");
        let hours = |item: &Value| item["expiresAtMs"].as_u64().map(|_| "expires");
        listed["items"]
            .as_array()
            .expect("keys")
            .iter()
            .map(|item| json!([item["key"], item["value"], item["valueBase64"], hours(item)]))
            .collect::<Vec<_>>()
    };
    // More than one page, and no text.
    std::fs::write(node.write("large", ""), vec![0xff; 700_000]).expect("it is written");
    ["large/1", "large/2", "large/3"].iter().for_each(|key| set(&[key, "--from-file", "large"]));
    set(&["session ü", "", "--ttl", "1h"]);
    set(&["gone", "soon"]);

    let (copy, _said) = follow(&node, "data", "far");
    assert!(keys("far") == keys("data"));
    postgres.crash();
    set(&["new", "one"]);
    eventually("the outage", || async { node.shoal(&["store", "ls"]).out.contains("no database").then_some(()) }).await;
    postgres.run().await;
    eventually("a followed change", || async { (node.shoal(&["store", "get", "far/notes", "new"]).out == "one").then_some(()) }).await;
    node.shoal(&["store", "rm", "data/notes", "gone"]).expect(0);
    set(&["new", "last"]);
    kill_process(Pid::from_child(&copy), Signal::INT).expect("it runs");
    let copied = CommandOutput::from(copy.wait_with_output().expect("it ends")).expect(0);
    assert_eq!(copied.out, "data/notes: 5 keys copied to far/notes\nfar has all changes of data\n");
    assert!(keys("far") == keys("data"));

    node.shoal(&["store", "set", "back/notes", "stray", "key"]).expect(0);
    refused(node.shoal(&["store", "copy", "far", "back"]), "--replace");
    refused(node.shoal(&["store", "copy", "far", "far", "--replace"]), "two stores");
    refused(node.shoal(&["store", "copy", "far", "back", "--replace"]), "--replace deletes 1 key of back/notes; far/notes holds 5 keys");
    node.shoal(&["store", "get", "back/notes", "stray"]).expect(0);
    node.shoal(&["store", "copy", "far/notes", "back/notes", "--replace", "--yes"]).expect(0);
    assert!(keys("back") == keys("data"));
}

/// Starts `shoal store copy FROM TO --follow`, and returns when it follows, with the rest of its standard error.
fn follow(node: &Node, from: &str, to: &str) -> (Child, impl Iterator<Item = String> + use<>) {
    let mut command = node.command(&["store", "copy", from, to, "--follow"]);
    let mut copy = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("shoal runs");
    let mut said = BufReader::new(copy.stderr.take().expect("it is piped")).lines().map_while(Result::ok);
    assert!(said.any(|line| line.contains("following the changes")));
    (copy, said)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_says_what_its_target_cannot_keep() {
    let node = Node::start().await;
    let limited = |name: &str, limit: &str| store_in(name, "").replace("notes: {}", &format!("notes: {{{limit}}}"));
    node.apply(&[STORE, &limited("small", "maxBytes: 1Mi"), &limited("brief", "ttl: 1h")].join("---\n")).expect(0);
    let (copy, said) = follow(&node, "data", "small");
    std::fs::write(node.write("large", ""), vec![0xff; 700_000]).expect("it is written");
    ["1", "2"].iter().for_each(|key| drop(node.shoal(&["store", "set", "data/notes", key, "--from-file", "large"]).expect(0)));
    let err = said.collect::<Vec<_>>().join("\n");
    assert!(err.contains("E0432") && err.contains("the copy in small is incomplete"), "{err}");
    assert!(!copy.wait_with_output().expect("it ends").status.success());

    refused(node.shoal(&["store", "copy", "data", "small", "--replace", "--yes"]), "more than the `maxBytes` of small/notes");
    refused(node.shoal(&["store", "copy", "data", "brief"]), "brief/notes has `ttl: 1h`");
    node.shoal(&["store", "copy", "data", "brief", "--yes"]).expect(0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_under_traffic_loses_no_write() {
    let Some(postgres) = Postgres::start().await else { return };
    let node = Node::start().await;
    let linked = |store: &str| app("notes", &format!("links: {{store: {{notes: {{to: {store}, bucket: notes, access: write}}}}}}"));
    node.apply(&[SECRET, STORE, &store_in("far", &postgres.provider()), &linked("data")].join("---\n")).expect(0);
    node.write("next.yaml", &linked("far"));
    let plan = || node.shoal(&["plan", "-f", "next.yaml"]).expect(2);
    let running = plan();
    assert!((running.out + &running.err).contains("the Store `far` misses what r1 of `notes/web` writes to `data`"));

    let (address, (count, mut counted)) = (node.http.clone(), watch::channel(0));
    let writer = tokio::spawn(async move {
        let mut acknowledged = Vec::new();
        for key in (0..).map(|number| format!("k{number}")).take_while(|_| !count.is_closed()) {
            if store::request(&address, "PUT", &format!("/{key}"), &[], "x").await.is_ok_and(|answer| answer.status == 201) {
                acknowledged.push(key);
                count.send_replace(acknowledged.len());
            }
        }
        acknowledged
    });
    counted.wait_for(|count| *count > 0).await.expect("it writes");
    let (copy, _said) = follow(&node, "data", "far");
    node.shoal(&["scale", "notes/web=0"]).expect(0);
    kill_process(Pid::from_child(&copy), Signal::INT).expect("it runs");
    CommandOutput::from(copy.wait_with_output().expect("it ends")).expect(0);
    let stopped = plan();
    assert!(!(stopped.out + &stopped.err).contains("E0433"));
    let before = *counted.borrow();
    node.shoal(&["apply", "-f", "next.yaml", "--accept-permissions"]).expect(0);
    counted.wait_for(|count| *count > before + 20).await.expect("it writes");
    drop(counted);
    let acknowledged = writer.await.expect("it ends");
    let listed = node.shoal(&["store", "ls", "far/notes", "-o", "name"]).expect(0).out;
    let stored: BTreeSet<&str> = listed.lines().collect();
    assert_eq!(acknowledged.iter().find(|key| !stored.contains(key.as_str())), None);

    node.shoal(&["delete", "store", "data", "--with-data", "--yes"]).expect(0);
    refused(node.shoal(&["rollout", "undo", "notes", "--yes"]), "the bucket `data/notes`, which no longer exists");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_that_went_back_ends_watches_and_one_that_lost_a_bucket_is_refused() {
    let Some(postgres) = Postgres::start().await else { return };
    let node = Node::start().await;
    node.apply(&[SECRET, &store::notes().replace(STORE, &store_in("data", &postgres.provider()))].join("---\n")).expect(0);
    let rows = || async {
        (postgres.sql("SELECT to_regclass('shoal.parts') IS NOT NULL") == "t").then(|| postgres.sql("SELECT count(*) FROM shoal.parts"))
    };
    eventually("the row of a bucket that nobody has written to", || async { rows().await.filter(|count| count == "1") }).await;
    until_set(&node, "saved").await;
    let saved = postgres.sql("SELECT revision FROM shoal.parts");
    node.shoal(&["store", "set", "data/notes", "b", "lost"]).expect(0);
    let watch = async |since: &str| store::request(&node.http, "GET", &format!("/?since={since}"), &[], "").await.expect("an answer");
    let seen = serde_json::from_str::<Value>(&watch(&saved).await.body).expect("JSON")["revision"].to_string();
    postgres.sql(&format!("DELETE FROM shoal.entries WHERE key = 'b'; UPDATE shoal.parts SET revision = {saved}, items = 1"));
    until_set(&node, "later").await;
    assert_eq!(watch(&seen).await.status, 410);

    postgres.sql("DROP SCHEMA shoal CASCADE");
    until_described(&node, "has disappeared from its database").await;
    refused(node.shoal(&["store", "get", "data/notes", "a"]), "E0442");
    refused(node.shoal(&["store", "set", "data/notes", "a", "new"]), "shoal store adopt");
    node.apply(&store_in("away", &postgres.provider().replace("/postgres?", "/none?"))).expect(0);
    refused(node.shoal(&["store", "adopt", "--yes"]), "taken over: 1; failed for the Store `away`");
    until_set(&node, "new").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_outlasts_the_outage_of_a_database_that_its_consumer_needs() {
    let Some(mut postgres) = Postgres::start().await else { return };
    let node = Node::start().await;
    let orders = queue::orders("{replicas: 1}", "retries: 0").replace(STORE, &store_in("data", &postgres.provider()));
    node.apply(&[SECRET, &orders].join("---\n")).expect(0);
    until_set(&node, "far").await;
    postgres.crash();
    until_metric(&node, "shoal_provider_up{namespace=\"default\",kind=\"Store\",name=\"data\"} 0").await;
    node.shoal(&["queue", "publish", "shop/orders", "once"]).expect(0);
    let held = "message 1 of shop/orders failed, and will be redelivered: the database";
    eventually(held, || async { node.shoal(&["logs", "orders"]).out.contains(held).then_some(()) }).await;
    postgres.run().await;
    assert_eq!(queue::until_messages(&node, "orders", 0).await["totals"]["handled"], 1);
    assert_eq!(node.shoal(&["store", "get", "data/notes", "once"]).expect(0).out, "1");
}

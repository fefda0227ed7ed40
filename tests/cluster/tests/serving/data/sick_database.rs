//! A database that answers, but hangs or is at its limit; and the URLs and certificates that lead to one.

use std::process::Command;

use cluster_tests::{
    eventually, free_address,
    node::{CommandOutput, Node},
    postgres::{Postgres, SECRET, find_program},
    queue,
    store::STORE,
};
use futures_util::future::join_all;
use providers::Part;
use serde_json::json;

use crate::{
    data::{
        provider_model::{answer, open},
        providers::{store_in, until_set},
    },
    jobs::job,
};

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_standby_is_named_and_loses_no_message_and_no_task() {
    let Some(postgres) = Postgres::start().await else { return };
    let node = Node::start().await;
    let orders = queue::orders("{replicas: 1}", "retries: 0").replace(STORE, &store_in("data", &postgres.provider()));
    let import = job(
        "import",
        "task",
        "suspend: true, retries: 0, args: [record, done], links: {store: {done: {to: data, bucket: notes, access: write}}}",
    );
    node.apply(&[SECRET, &orders, &import, &store_in("own", "")].join("---\n")).expect(0);
    until_set(&node, "first").await;
    postgres.set("synchronous_standby_names = 'away'");
    let hangs = "SELECT count(*) > 0 FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    eventually("a commit that hangs", || async {
        (node.run("queue publish shop/orders once").code == 0 && postgres.sql(hangs) == "t").then_some(())
    })
    .await;
    for command in ["store ls", "why orders", "get events", "logs orders"] {
        node.until_says(command, &postgres.address).await;
    }
    node.until_says("store set data/notes a second", "waits for a standby").await;
    node.run("store set own/notes a near").expect(0);
    node.run("job run import --detach").expect(0);
    node.until_says("job logs import", "the task waits").await;

    postgres.set("synchronous_standby_names = ''");
    let totals = &queue::until_messages(&node, "orders", 0).await["totals"];
    assert_eq!(totals["handled"], totals["published"]);
    node.run("job wait import").expect(0);
    node.until_says("get events", "DatabaseUp").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_acknowledged_write_survives_a_crash_of_a_database_with_asynchronous_commits() {
    let Some(mut postgres) = Postgres::start().await else { return };
    let node = Node::start().await;
    node.apply(&[SECRET, &store_in("data", &postgres.provider())].join("---\n")).expect(0);
    until_set(&node, "first").await;
    postgres.set("wal_writer_delay = '10s'");
    postgres.set("synchronous_commit = off");
    until_set(&node, "second").await;
    postgres.crash();
    postgres.run().await;
    assert_eq!(postgres.sql("SELECT convert_from(value, 'UTF8') FROM shoal.entries"), "second");
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_share_the_connections_that_a_limit_allows() {
    let Some(postgres) = Postgres::start().await else { return };
    postgres.sql("ALTER USER shoal CONNECTION LIMIT 2");
    let (database, part) = (open(&postgres), Part::named([1; 16], 1, false, "data/notes"));
    let key = [(&part, "a")];
    for read in join_all((0..100).map(|_| answer(|| database.get(&key)))).await {
        assert_eq!(read, Ok(vec![Ok(None)]));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn urls_and_certificates_that_psql_takes_work() {
    let (Some(mut postgres), Some(openssl)) = (Postgres::start().await, find_program("openssl", "openssl")) else { return };
    let (node, address, directory) = (Node::start().await, postgres.address.clone(), postgres.directory().to_owned());
    let connect = async |hosts: &str, parameters: &str, has_authority: bool| {
        let authority = has_authority.then(|| std::fs::read_to_string(directory.join("server.crt")).expect("a certificate"));
        let secret = SECRET.replace("}}", &authority.map_or("}}".to_owned(), |pem| format!(", ca.crt: {}}}}}", json!(pem))));
        let provider = format!("provider: {{url: \"postgres://{hosts}/postgres?{parameters}\", secret: db}}");
        node.apply_confirmed(&[secret, store_in("data", &provider)].join("---\n")).expect(0);
        until_set(&node, parameters).await;
    };
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let hosts = format!("{},{},{address}", free_address(), silent.local_addr().expect("an address"));
    connect(&hosts, "sslmode=verify-ca&channel_binding=require&connect_timeout=2&application_name=my%20shop", true).await;
    assert_eq!(postgres.sql("SELECT count(*) > 0 FROM pg_stat_activity WHERE application_name = 'my shop'"), "t");

    let openssl = |words: &str| {
        CommandOutput::from(Command::new(&openssl).args(words.split(' ')).current_dir(&directory).output().expect("it runs")).expect(0)
    };
    openssl("req -new -x509 -key server.key -subj /CN=localhost -out server.crt");
    postgres.set("ssl = on");
    connect(&address.replace("127.0.0.1", "localhost"), "sslmode=verify-full", true).await;
    // Version 1 before OpenSSL 3.2.
    openssl("req -new -key server.key -subj /CN=db -out server.csr");
    openssl("x509 -req -in server.csr -signkey server.key -out server.crt");
    for version in ["TLSv1.3", "TLSv1.2"] {
        postgres.set(&format!("ssl_max_protocol_version = '{version}'"));
        postgres.crash();
        postgres.run().await;
        connect(&address, "sslmode=require&channel_binding=require", false).await;
    }
    node.write("wrong", "mistyped");
    node.until_says("secret set db --from-file password=wrong", "password authentication failed").await;
}

//! Stores and Queues with a provider: what they book, which data they keep, their Secret, and their bytes in log and snapshots.

use expect_test::expect;
use state::{
    State,
    command::{
        BucketLimits, Change, DeleteObject, ExternalAction, ProviderV1, PutQueue, PutStore, RecordIntent, SCHEMA, SecretKind, TopicLimits,
    },
    replay::Rule,
};

use crate::{
    golden::check_change,
    support::{Cluster, name, object, secret, text},
};

fn provider(url: &str) -> ProviderV1 {
    ProviderV1 { url: url.to_owned(), secret: name("db") }
}

fn store(max_bytes: u64) -> PutStore {
    PutStore {
        id: object("s"),
        metadata: Default::default(),
        buckets: [(name("b"), BucketLimits { ttl_ms: None, max_bytes })].into(),
        expected_version: None,
    }
}

fn queue(max_bytes: u64) -> PutQueue {
    let topics = [(name("t"), TopicLimits { retention_ms: None, max_bytes })].into();
    PutQueue { id: object("q"), metadata: Default::default(), topics, expected_version: None }
}

fn cluster() -> Cluster {
    let mut cluster = Cluster::with_schema(SCHEMA);
    cluster.request(secret("db", SecretKind::Opaque, &["username", "password"])).expect("accepted");
    cluster
}

#[test]
fn a_provider_books_nothing_and_only_adding_or_removing_it_starts_empty() {
    let mut cluster = cluster();
    cluster.request(Change::PutQueue(queue(model::limits::STORAGE_BYTES_MAX.0))).expect("it takes all memory");
    cluster.request(Change::PutStore(store(1))).expect_err("there is no memory left");
    let mut id_after = |change| {
        cluster.request(change).expect("accepted");
        cluster.state.store(&object("s")).expect("it exists").buckets[&name("b")].id
    };
    let first = id_after(Change::PutProvidedStore(store(1 << 40), provider("here")));
    assert_eq!(id_after(Change::PutProvidedStore(store(1 << 41), provider("there"))), first);
    id_after(Change::PutProvidedQueue(queue(1 << 30), provider("there")));
    let embedded = id_after(Change::PutStore(store(1 << 30)));
    assert!(first < embedded && embedded < id_after(Change::PutProvidedStore(store(1), provider("here"))));
}

#[test]
fn a_provider_keeps_its_secret_and_is_in_snapshots() {
    let mut cluster = cluster();
    let unknown = ProviderV1 { secret: name("other"), ..provider("here") };
    cluster.request(Change::PutProvidedStore(store(1), unknown)).expect_err("the Secret does not exist");
    cluster.request(Change::PutProvidedStore(store(1), provider("here"))).expect("accepted");
    cluster.request(Change::PutProvidedQueue(queue(1), provider("there"))).expect("accepted");
    for change in
        [Change::DeleteSecret(DeleteObject { id: object("db"), expected_version: None }), secret("db", SecretKind::Opaque, &["username"])]
    {
        assert!(text(&cluster.request(change).expect_err("it is in use")).starts_with("E0417"));
    }
    let restored = State::restore(&mut cluster.state.records().map(Ok)).expect("the snapshot is valid");
    assert_eq!(restored.provided().map(|provided| provided.provider.url.as_str()).collect::<Vec<_>>(), ["here", "there"]);
    assert_eq!(restored.hash(), cluster.state.hash());
    let records: Vec<Vec<u8>> = restored.records().collect();
    let hex = |record: &Vec<u8>| record.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    expect![[r#"
        001f0173046865726502646207070707070707070707070707070707
        0020017105746865726502646207070707070707070707070707070707"#]]
    .assert_eq(&records[records.len() - 4..][..2].iter().map(hex).collect::<Vec<_>>().join("\n"));
}

#[test]
fn golden_bytes() {
    check_change(
        Change::PutProvidedStore(store(7), provider("url")),
        expect![[r#"
            0004fbe80303616e6e010274310a31302e302e302e313a3901016b1e01730000 ......ann..t1.10.0.0.1:9..k..s..
            000101620007000375726c026462                                     ...b....url.db
        "#]],
    );
    check_change(
        Change::PutProvidedQueue(queue(7), provider("url")),
        expect![[r#"
            0004fbe80303616e6e010274310a31302e302e302e313a3901016b1f01710000 ......ann..t1.10.0.0.1:9..k..q..
            000101740007000375726c026462                                     ...t....url.db
        "#]],
    );
    check_change(
        Change::RecordIntent(RecordIntent { action: ExternalAction::Adopt, object: "o".into() }),
        expect![[r#"
            0004fbe80303616e6e010274310a31302e302e302e313a3901016b0e04016f   ......ann..t1.10.0.0.1:9..k...o
        "#]],
    );
}

#[test]
fn an_older_schema_keeps_the_limit_of_1_gib() {
    for (schema, fits) in [(Rule::StorageLimit.schema() - 1, false), (SCHEMA, true)] {
        let mut cluster = Cluster::with_schema(schema);
        cluster.request(Change::PutQueue(queue(1 << 30))).expect("it is within both limits");
        assert_eq!(cluster.request(Change::PutStore(store(1))).is_ok(), fits, "schema {schema}");
    }
}

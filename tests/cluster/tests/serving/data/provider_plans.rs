//! No statement reads more rows than it needs, also where the statistics know only other buckets and topics.

use std::time::Duration;

use cluster_tests::{eventually, postgres::Postgres};
use providers::{Database, Part};
use storage::{
    ListQuery, TopicConfiguration,
    command::{Batch, BucketSettings, Operation, Session, TopicSettings, Write},
    queue::{NewMessage, Settlement},
};

use crate::data::provider_model::{answer, open};

/// For all calls to one bucket and one topic. The smallest scan reads 20,000.
const ROWS_MAX: u64 = 1_000;

const ROWS_READ: &str = "SELECT sum(seq_tup_read + (SELECT sum(idx_tup_read) FROM pg_stat_user_indexes i WHERE i.relid = t.relid)) \
                         FROM pg_stat_user_tables t WHERE relname <> 'parts'";

fn settings(topic: &Part) -> TopicSettings {
    TopicSettings { id: topic.id, retention_ms: Some(u64::MAX / 4), max_bytes: u64::MAX / 4 }
}

/// The consumer `slow` has all messages left, and `quick` none.
async fn fill(postgres: &Postgres, [bucket, topic]: &[Part; 2], keys: u64) {
    let (database, consumers) = (open(postgres), ["quick".to_owned(), "slow".to_owned()].into());
    answer(|| database.claim(bucket)).await.expect("a row");
    let configuration = TopicConfiguration::new(settings(topic), consumers);
    answer(|| database.configure(topic, &configuration, 1)).await.expect("a row");
    let series = |part: &Part, rows: u64| format!("FROM shoal.parts p, generate_series(1, {rows}) n WHERE p.part = {}", part.id);
    let (entries, deleted, messages) = (series(bucket, keys), series(bucket, 20_000), series(topic, 20_000));
    postgres.sql(&format!(
        "INSERT INTO shoal.entries SELECT space, (1000000 + n)::text::bytea, n, CASE WHEN n % 10 = 0 THEN 1e15 END, '1' {entries}; \
         INSERT INTO shoal.tombstones SELECT space, revision - n, 'gone' {deleted}; \
         INSERT INTO shoal.sessions SELECT id, n::text::bytea, 1, 1e9, '' {deleted}; \
         INSERT INTO shoal.recent_keys SELECT id, n::text::bytea, n, 1e15 {messages}; \
         INSERT INTO shoal.messages SELECT space, n, 1, 0, 1, '' {messages}; \
         INSERT INTO shoal.pending SELECT space, n, 'slow', 0, 0 {messages}"
    ));
}

async fn call_everything(database: Database, [bucket, topic]: &[Part; 2]) {
    let writes = vec![Write::delete("1015000"), Write::delete("absent"), Write::set("1017000", "2")];
    let publish = Operation::Publish { topic: settings(topic), message: NewMessage { key: Some([7; 16]), ..NewMessage::default() } };
    let settle =
        |id| Operation::Settle { topic: topic.id, consumer: "slow".to_owned(), id, settlement: Settlement::Done, dead_letter: None };
    let write = Operation::Write { bucket: BucketSettings { id: bucket.id, ttl_ms: None, max_bytes: u64::MAX }, writes };
    let batch = Batch {
        session: Session { id: [1; 16], sequence: 1 },
        operations: (0..).zip([write, publish, settle(15_000), settle(17_000)]).collect(),
    };
    let (parts, key) = ([bucket, topic], [(bucket, "1017000")]);
    let mut query = ListQuery { prefix: "1015".to_owned(), limit: Some(5), ..ListQuery::default() };
    query.since = Some(answer(|| database.list(bucket, &query, Duration::ZERO)).await.expect("keys").revision);
    assert!(answer(|| database.write(&parts, &batch)).await.expect("answers").iter().all(|(_, result)| result.is_ok()));
    assert_eq!(answer(|| database.list(bucket, &query, Duration::ZERO)).await.expect("changes").items.len(), 1);
    assert!(matches!(answer(|| database.get(&key)).await.as_deref(), Ok([Ok(Some(_))])));
    assert_eq!(answer(|| database.due(topic, "slow", &[1], 10)).await.expect("ids").len(), 10);
    let ids: Vec<u64> = answer(|| database.due(topic, "quick", &[], 10)).await.expect("ids").iter().map(|(id, _)| *id).collect();
    assert_eq!(answer(|| database.deliveries(topic, "quick", &ids)).await.expect("messages").len(), 1);
    answer(|| database.messages(topic, 20_000, 10)).await.expect("messages");
    let slow = ["slow".to_owned()].into();
    let configuration = TopicConfiguration::new(settings(topic), slow);
    answer(|| database.configure(topic, &configuration, 2)).await.expect("a removed consumer");
    answer(|| database.survey(&parts)).await.expect("a survey");
    answer(|| database.inventory()).await.expect("an inventory");
    answer(|| database.chores()).await.expect("chores");
    answer(|| database.expire(bucket)).await.expect("an expiry");
    answer(|| database.collect_garbage()).await.expect("a step");
}

/// A session reports its numbers when it ends.
async fn rows_read(postgres: &Postgres) -> u64 {
    let others = "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()";
    eventually("the end of all sessions", || async { (postgres.sql(others) == "0").then_some(()) }).await;
    postgres.sql(ROWS_READ).parse().expect("a number")
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_read_few_rows_of_a_million() {
    let Some(postgres) = Postgres::start().await else { return };
    postgres.set("autovacuum = off");
    let [old, young] = [[1, 2], [3, 4]].map(|ids| ids.map(|id| Part::named([1; 16], id, id % 2 == 0, "shop/part")));
    fill(&postgres, &old, 900_000).await;
    postgres.sql("ANALYZE");
    fill(&postgres, &young, 100_000).await;
    for parts in [&old, &young] {
        let before = rows_read(&postgres).await;
        call_everything(open(&postgres), parts).await;
        let read = rows_read(&postgres).await - before;
        assert!(
            (10..ROWS_MAX).contains(&read),
            "{read} rows:\n{}",
            postgres.sql("SELECT indexrelname, idx_tup_read FROM pg_stat_user_indexes")
        );
    }
}

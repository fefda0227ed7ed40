//! What commands do to buckets: limits, expiry, repeated batches, lists and watches.

use std::collections::BTreeMap;

use bytes::Bytes;
use model::id::Timestamp;
use proptest::{prelude::*, test_runner::RngSeed};
use storage::{
    ListQuery, Storage, StoreError,
    command::{BucketSettings, Command, Condition, Outcome, Refusal, Write, Written},
    limits::ENTRY_OVERHEAD_BYTES,
};

use crate::support::{BUCKET, Fixture, batch};

fn add(key: &str, delta: i64, ttl_ms: Option<u64>) -> Write {
    Write::Add { key: key.to_owned(), delta, ttl_ms, condition: Condition::Always }
}

fn since(revision: u64) -> ListQuery {
    ListQuery { since: Some(revision), ..ListQuery::default() }
}

#[test]
fn a_repeated_batch_is_applied_once_also_after_a_snapshot() {
    let mut storage = Storage::default();
    let first = batch(1, (1, 1), BUCKET, vec![add("n", 1, None)]);
    let answer = storage.apply(&first);
    assert_eq!(answer, [(0, Outcome::Written(vec![Written::Added { version: 1, sum: 1 }]))]);
    storage.apply(&batch(2, (2, 1), BUCKET, vec![add("n", 10, None)]));
    let mut storage = Storage::restore(&mut storage.records().map(Ok)).unwrap();
    assert_eq!(storage.apply(&first), answer);
    storage.apply(&batch(3, (1, 3), BUCKET, vec![add("n", 100, None)]));
    assert_eq!(storage.apply(&batch(4, (1, 2), BUCKET, vec![add("n", 1_000, None)])), [], "its client gave up on it");
    assert_eq!(storage.get(BUCKET.id, "n", Timestamp(5)).unwrap().value, "111");
}

#[test]
fn a_refused_request_changes_nothing() {
    let mut bucket = Fixture::new(BUCKET);
    bucket.write(vec![Write::set("text", "abc")]).unwrap();
    let refused = bucket.write(vec![Write::set("other", "1"), add("text", 1, None)]);
    assert_eq!(refused, Err(StoreError::Refused(Refusal::NotANumber)));
    assert_eq!((bucket.get("other"), bucket.list(&since(1)).unwrap().revision), (None, 1));
}

#[test]
fn a_full_bucket_accepts_only_writes_that_do_not_grow_it() {
    let entry_bytes = ENTRY_OVERHEAD_BYTES + 2;
    let mut bucket = Fixture::new(BucketSettings { max_bytes: 2 * entry_bytes, ..BUCKET });
    bucket.write(vec![Write::set("a", "1"), Write::set("b", "2")]).unwrap();
    let full = Refusal::BucketFull { needed_bytes: 3 * entry_bytes, max_bytes: 2 * entry_bytes };
    assert_eq!(bucket.write(vec![Write::set("c", "3")]), Err(StoreError::Refused(full)));
    bucket.settings.max_bytes = 1;
    bucket.write(vec![Write::set("a", "4")]).unwrap();
    bucket.write(vec![Write::delete("b")]).unwrap();
    assert_eq!(bucket.storage.usage(BUCKET.id).bytes, entry_bytes);
}

#[test]
fn entries_expire_at_the_shorter_time_to_live() {
    let mut bucket = Fixture::new(BucketSettings { ttl_ms: Some(100), ..BUCKET });
    bucket.write(vec![Write::set("plain", "1"), add("short", 1, Some(10)), add("long", 1, Some(500))]).unwrap();
    bucket.now += 9;
    bucket.write(vec![add("short", 1, Some(10))]).unwrap();
    let expiry = |bucket: &Fixture, key| bucket.get(key).and_then(|entry| entry.expires_at).map(|at| at.0);
    assert_eq!(["plain", "short", "long"].map(|key| expiry(&bucket, key)), [Some(1_100), Some(1_010), Some(1_100)]);
    bucket.now += 1;
    assert_eq!(bucket.get("short"), None, "readers skip it before it is removed");
    assert_eq!(bucket.storage.next_expiry(), Some(Timestamp(1_010)));
    bucket.storage.apply(&Command::Expire { at: Timestamp(bucket.now) });
    let changes = bucket.list(&since(4)).unwrap().items;
    assert_eq!(changes.iter().map(|item| (item.key.as_str(), item.size)).collect::<Vec<_>>(), [("short", None)]);
    assert_eq!(bucket.storage.usage(BUCKET.id).keys, 2);
}

#[test]
fn a_watch_that_would_miss_a_deletion_is_refused() {
    let mut bucket = Fixture::new(BUCKET);
    for number in 0..3_000 {
        bucket.write(vec![Write::set(number.to_string(), ""), Write::delete(number.to_string())]).unwrap();
    }
    assert_eq!(bucket.list(&since(1)), Err(StoreError::Compacted(1)));
    assert_eq!(bucket.list(&since(5_998)).unwrap().items.len(), 1);
    assert_eq!(bucket.list(&since(6_001)), Err(StoreError::Compacted(6_001)), "a revision of another cluster");
    bucket.storage.mark_recovered(model::id::Timestamp(0));
    assert_eq!(bucket.list(&since(6_000)), Err(StoreError::Compacted(6_000)));
    assert!(matches!(bucket.write(vec![Write::set("a", "")]).unwrap()[0], Written::Set { version: 1_000_000_006_001, .. }));
}

fn any_write() -> impl Strategy<Value = Write> {
    let key = "[ab]{1,3}";
    let ttl = proptest::option::of(1..20_u64);
    prop_oneof![
        (key, "[0-9]{1,2}", ttl).prop_map(|(key, value, ttl_ms)| Write::Set {
            key,
            value: value.into(),
            ttl_ms,
            condition: Condition::Always
        }),
        key.prop_map(Write::delete),
        (key, -3..3_i64).prop_map(|(key, delta)| add(&key, delta, None)),
    ]
}

/// All keys below `a` with their values, in pages of two.
fn list_all(bucket: &Fixture) -> BTreeMap<String, Bytes> {
    let mut query = ListQuery { prefix: "a".into(), limit: Some(2), with_values: true, ..ListQuery::default() };
    let mut all = BTreeMap::new();
    loop {
        let page = bucket.list(&query).unwrap();
        all.extend(page.items.into_iter().map(|item| (item.key, item.value.unwrap())));
        query.cursor = page.cursor;
        if query.cursor.is_none() {
            return all;
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_watcher_and_a_snapshot_have_the_same_keys_as_a_list(rounds in prop::collection::vec(prop::collection::vec(any_write(), 1..8), 1..12)) {
        let mut bucket = Fixture::new(BUCKET);
        let mut copy = BTreeMap::new();
        let mut revision = 0;
        for writes in rounds {
            bucket.write(writes).unwrap();
            bucket.now += 5;
            bucket.storage.apply(&Command::Expire { at: Timestamp(bucket.now) });
            let restored = Storage::restore(&mut bucket.storage.records().map(Ok)).unwrap();
            prop_assert!(restored.records().eq(bucket.storage.records()));
            bucket.storage = restored;
            loop {
                let page = bucket.list(&ListQuery { prefix: "a".into(), limit: Some(2), with_values: true, ..since(revision) }).unwrap();
                revision = page.revision;
                if page.items.is_empty() {
                    break;
                }
                for item in page.items {
                    match item.value {
                        Some(value) => copy.insert(item.key, value),
                        None => copy.remove(&item.key),
                    };
                }
            }
            prop_assert_eq!(&copy, &list_all(&bucket));
        }
    }
}

#[test]
fn a_dropped_bucket_ends_only_the_watches_that_may_have_been_its_own() {
    let mut bucket = Fixture::new(BUCKET);
    bucket.write(vec![Write::set("a", "1")]).unwrap();
    bucket.storage.apply(&Command::DropBucket { bucket: 99 });
    assert!(bucket.list(&since(1)).is_ok());
    bucket.storage.apply(&Command::DropBucket { bucket: BUCKET.id });
    assert_eq!(bucket.write(vec![Write::set("a", "2")]), Err(StoreError::Refused(Refusal::Deleted)));
    bucket.settings.id += 1;
    bucket.write(vec![Write::set("b", "1")]).unwrap();
    assert_eq!(bucket.list(&since(1)), Err(StoreError::Compacted(1)));
}

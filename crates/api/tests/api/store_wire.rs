//! The binary messages about Stores and Queues. Their variants and fields are known by position, so a recorded message that is read and
//! written back can still have changed its meaning. Here every variant stands beside its bytes: add cases, and change none.

use std::sync::Arc;

use expect_test::{Expect, expect};
use model::{
    id::{ComponentId, Name, ObjectId, RevisionNumber, Timestamp},
    queue::TopicId,
    store::BucketId,
};
use serde::{Serialize, de::DeserializeOwned};
use storage::{
    Entry, Item, ListQuery, Page, StoreError,
    command::{Condition, Refusal, Session, Write, Written},
    queue::{ConsumerStats, DeadLetter, Delivery, Message, NewMessage, Pull, Settlement, TopicCounters, TopicStats, WorkerProcess},
    wire::{self, Change, LeaderPull, PullAnswer, PullNotes, PullOptions, PullRequest, Read, ReadResult, Target, WriteBatch},
};

#[track_caller]
fn check<T: Serialize + DeserializeOwned>(messages: &[T], expected: Expect) {
    let mut lines = String::new();
    for bytes in messages.iter().map(wire::encode) {
        assert_eq!(wire::encode(&wire::decode::<T>(&bytes).expect("it is read")), bytes);
        lines += &format!("{bytes:x}\n");
    }
    expected.assert_eq(&lines);
}

fn name(text: &str) -> Name {
    text.parse().expect("a name")
}

fn component() -> ComponentId {
    "a/c".parse().expect("a component")
}

fn trigger() -> Target {
    Target::Trigger { component: component(), revision: RevisionNumber(7) }
}

#[test]
fn targets_keep_their_bytes() {
    let targets = [
        Target::Link { component: component(), revision: RevisionNumber(7), name: name("l") },
        Target::Bucket(BucketId { store: ObjectId { namespace: name("n"), name: name("s") }, bucket: name("b") }),
        Target::QueueLink { component: component(), revision: RevisionNumber(7), name: name("l"), topic: name("t") },
        trigger(),
        Target::Topic(TopicId::new(&name("n"), &name("q"), &name("t"))),
        Target::Volume { component: component(), revision: RevisionNumber(7) },
        Target::VolumeData(ObjectId { namespace: name("n"), name: name("v") }),
    ];
    check(
        &targets,
        expect![[r#"
        0003612f6307016c
        01036e2f730162
        0203612f6307016c0174
        0303612f6307
        04036e2f710174
        0503612f6307
        06036e2f76
    "#]],
    );
}

#[test]
fn writes_keep_their_bytes() {
    let changes = [
        Change::Keys(vec![Write::Set { key: "k".into(), value: "v".into(), ttl_ms: Some(5), condition: Condition::Version(6) }]),
        Change::Keys(vec![Write::Add { key: "k".into(), delta: -2, ttl_ms: None, condition: Condition::Absent }, Write::Clear]),
        Change::Keys([Condition::Always, Condition::Present].map(|condition| Write::Delete { key: "k".into(), condition }).into()),
        Change::Publish(NewMessage { headers: vec![("h".into(), "v".into())], body: "b".into(), delay_ms: 5, key: Some([3; 16]) }),
        Change::Settle { id: 4, settlement: Settlement::Done },
        Change::Settle { id: 4, settlement: Settlement::Retry { attempt: 5, delay_ms: 600 } },
        Change::Settle { id: 4, settlement: Settlement::Fail { attempt: 5, reason: "r".into() } },
        Change::Redrive { ids: vec![4, 5] },
        Change::Purge,
    ];
    let batch = |change| WriteBatch { session: Session { id: [9; 16], sequence: 8 }, requests: vec![(Arc::new(trigger()), change)] };
    check(
        &changes.map(batch),
        expect![[r#"
        0909090909090909090909090909090908010303612f6307000100016b017601050306
        0909090909090909090909090909090908010303612f6307000202016b03000103
        0909090909090909090909090909090908010303612f6307000201016b0001016b02
        0909090909090909090909090909090908010303612f63070101016801760162050103030303030303030303030303030303
        0909090909090909090909090909090908010303612f6307020400
        0909090909090909090909090909090908010303612f630702040105fb5802
        0909090909090909090909090909090908010303612f6307020402050172
        0909090909090909090909090909090908010303612f630703020405
        0909090909090909090909090909090908010303612f630704
    "#]],
    );
    let results = [
        Written::Set { version: 4, created: true },
        Written::Deleted { existed: true },
        Written::Added { version: 4, sum: -2 },
        Written::Cleared { keys: 4 },
        Written::Published { id: 4, duplicate: true },
        Written::Messages { count: 4 },
    ];
    check(
        &results,
        expect![[r#"
        000401
        0101
        020403
        0304
        040401
        0504
    "#]],
    );
}

#[test]
fn reads_keep_their_bytes() {
    let query = ListQuery { prefix: "p".into(), cursor: Some("c".into()), since: Some(4), limit: Some(5), with_values: true };
    check(
        &[Read::Get { key: "k".into() }, Read::List { query, wait_ms: 6 }, Read::Stats],
        expect![[r#"
        00016b
        010170010163010401050106
        02
    "#]],
    );
    let item = Item { key: "k".into(), version: 4, size: Some(5), expires_at: Some(Timestamp(6)), value: Some("v".into()) };
    let counters = TopicCounters { published: 3, handled: 4, retried: 5, dead_lettered: 6, dropped: 7, expired: 8 };
    let consumers = [("c".into(), ConsumerStats { lag: 9, delayed: 10 })].into();
    let results = [
        ReadResult::Entry(Some(Entry { value: "v".into(), version: 4, expires_at: Some(Timestamp(5)) })),
        ReadResult::Page(Page { items: vec![item], cursor: Some("c".into()), revision: 7 }),
        ReadResult::Stats(TopicStats { messages: 1, bytes: 2, counters, consumers }),
    ];
    check(
        &results,
        expect![[r#"
        00010176040105
        0101016b040105010601017601016307
        020102030405060708010163090a
    "#]],
    );
}

#[test]
fn pulls_keep_their_bytes() {
    let pull = || Pull { puller: [3; 16], holding: [4, 5].into(), free: 6 };
    let options = [PullOptions { process: [8; 16], may_wait: true }];
    check::<PullRequest>(
        &options.map(|options| (Arc::new(trigger()), pull(), options)),
        expect![[r#"
        0303612f630703030303030303030303030303030303020405060808080808080808080808080808080801
    "#]],
    );
    let processes = [(WorkerProcess { node: 7, id: [8; 16] }, true)];
    check::<LeaderPull>(
        &processes.map(|process| (2, "c".into(), pull(), process)),
        expect![[r#"
        0201630303030303030303030303030303030302040506070808080808080808080808080808080801
    "#]],
    );
    let dead_letter = Some(Box::new(DeadLetter { topic: 6, id: 7, consumer: "c".into(), attempts: 8, reason: "r".into() }));
    let headers = vec![("h".into(), "v".into())];
    let message = Message { at: Timestamp(4), due: Some(Timestamp(5)), headers, body: "b".into(), dead_letter };
    let notes = PullNotes { topic: 9, crashes: [(2, 1)].into() };
    let answers = [Ok((vec![Delivery { id: 2, attempt: 3, message }], notes))];
    check::<PullAnswer>(
        &answers,
        expect![[r#"
        0001020304010501016801760162010607016308017209010201
    "#]],
    );
}

#[test]
fn errors_keep_their_bytes() {
    let errors = [
        StoreError::NotFound("e".into()),
        StoreError::Denied("e".into()),
        StoreError::Invalid("e".into()),
        StoreError::TooLarge("e".into()),
        StoreError::Refused(Refusal::ConditionFailed { found: Some(7) }),
        StoreError::Refused(Refusal::BucketFull { needed_bytes: 8, max_bytes: 7 }),
        StoreError::Refused(Refusal::NotANumber),
        StoreError::Refused(Refusal::Overflow),
        StoreError::Refused(Refusal::Deleted),
        StoreError::Refused(Refusal::TopicFull { needed_bytes: 8, max_bytes: 7 }),
        StoreError::Compacted(7),
        StoreError::DiskFull,
        StoreError::Unavailable("e".into()),
        StoreError::InDoubt("e".into()),
        StoreError::Provider("e".into()),
        StoreError::NotOwner("e".into()),
        StoreError::NotWritable("e".into()),
    ];
    check(
        &errors,
        expect![[r#"
        000165
        010165
        020165
        030165
        04000107
        04010807
        0402
        0403
        0404
        04050807
        0507
        06
        070165
        080165
        090165
        0a0165
        0b0165
    "#]],
    );
}

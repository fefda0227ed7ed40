//! The stored form of commands and snapshots. A difference here means that the data of users no longer opens.

use data_encoding::HEXLOWER;
use expect_test::expect;
use model::id::Timestamp;
use storage::{
    Storage,
    command::{BucketSettings, Command, Condition, Operation, Write},
    queue::{NewMessage, Settlement},
    wire,
};

use crate::{
    queue,
    support::{BUCKET, batch},
};

/// Every kind of command, write, condition and outcome.
fn commands() -> Vec<Command> {
    let set = |key: &str, value: &'static str, condition| Write::Set { key: key.into(), value: value.into(), ttl_ms: None, condition };
    let add = |key: &str, delta| Write::Add { key: key.into(), delta, ttl_ms: Some(50), condition: Condition::Always };
    let small = BucketSettings { id: 9, ttl_ms: Some(1_000), max_bytes: 400 };
    let mut commands = vec![
        batch(100, (1, 1), BUCKET, vec![set("a", "x", Condition::Absent), set("a", "y", Condition::Version(1)), add("n", -2)]),
        batch(
            110,
            (2, 1),
            BUCKET,
            vec![Write::set("b", ""), Write::Delete { key: "b".into(), condition: Condition::Present }, add("m", 1)],
        ),
        batch(120, (3, 1), BUCKET, vec![set("a", "z", Condition::Absent)]),
        batch(120, (4, 1), BUCKET, vec![add("a", 1)]),
        batch(120, (5, 1), BUCKET, vec![add("n", i64::MIN)]),
        batch(130, (6, 1), small, vec![Write::set("a", "1"), Write::set("b", "2")]),
        batch(130, (7, 1), small, vec![Write::set("a", "1"), Write::Clear]),
        Command::Expire { at: Timestamp(150) },
        Command::DropBucket { bucket: 9 },
        batch(160, (8, 1), small, vec![Write::set("a", "1")]),
    ];
    commands.extend(topic_commands());
    commands
}

fn topic_commands() -> Vec<Command> {
    let mut topic = queue::Fixture::default();
    topic.operate(Operation::Purge { topic: queue::ORDERS.id });
    topic.consumers(&["a", "b"], 5);
    topic.publish(NewMessage { headers: vec![("ce-type".into(), "t".into())], body: "x".into(), delay_ms: 0, key: Some([3; 16]) });
    topic.publish(NewMessage { delay_ms: 70, ..NewMessage::default() });
    topic.settle("a", 1, queue::fail());
    topic.operate(Operation::Redrive { topic: queue::DEAD.id, ids: vec![1] });
    topic.settle("b", 1, Settlement::Retry { attempt: 1, delay_ms: 900 });
    topic.settle("a", 2, Settlement::Done);
    topic.settle("b", 2, queue::fail());
    topic.operate(Operation::Publish { topic: queue::DEAD, message: NewMessage::default() });
    topic.log.push(Command::DropTopic { topic: 3 });
    topic.log
}

fn lines(records: impl Iterator<Item = Vec<u8>>) -> String {
    records.map(|record| HEXLOWER.encode(&record) + "\n").collect()
}

#[test]
fn commands_keep_their_bytes() {
    expect![[r#""#]].assert_eq(&lines(commands().iter().map(|command| wire::encode(command).to_vec())));
}

#[test]
fn commands_keep_their_meaning_and_snapshots_their_bytes() {
    let mut storage = Storage::default();
    commands().iter().for_each(|command| drop(storage.apply(command)));
    expect![[r#""#]].assert_eq(&lines(storage.records()));
}

#[test]
fn a_snapshot_without_one_of_its_entries_is_refused() {
    let mut storage = Storage::default();
    storage.apply(&commands()[0]);
    let records: Vec<Vec<u8>> = storage.records().collect();
    for missing in 0..records.len() {
        let mut rest = records.iter().enumerate().filter(|(at, _)| *at != missing).map(|(_, record)| Ok(record.clone()));
        assert!(Storage::restore(&mut rest).is_err(), "without record {missing}");
    }
}

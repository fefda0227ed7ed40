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
    topic.is_old_log = true;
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
    expect![[r#"
        006401010101010101010101010101010101010100000700fc000000040300016101780001000161017900030102016e03013200
        006e02020202020202020202020202020202010100000700fc00000004030001620000000101620202016d02013200
        007803030303030303030303030303030303010100000700fc0000000401000161017a0001
        007804040404040404040404040404040404010100000700fc000000040102016102013200
        007805050505050505050505050505050505010100000700fc000000040102016efdffffffffffffffff013200
        008206060606060606060606060606060606010100000901fbe803fb9001020001610131000000016201320000
        008207070707070707070707070707070707010100000901fbe803fb9001020001610131000003
        0196
        0209
        00a008080808080808080808080808080808010100000901fbe803fb90010100016101310000
        0000090909090909090909090909090909090101000401
        040100fc00001000020161016205
        000009090909090909090909090909090909030100010100fc00001000010763652d7479706501740178000103030303030303030303030303030303
        000009090909090909090909090909090909040100010100fc0000100000004600
        000009090909090909090909090909090909050100020101610102030a73746174757320343030010201fc40420f00fbf401
        00000909090909090909090909090909090906010003020101
        00000909090909090909090909090909090907010002010162010101fb8403010201fc40420f00fbf401
        000009090909090909090909090909090909080100020101610200010201fc40420f00fbf401
        000009090909090909090909090909090909090100020101620202030a73746174757320343030010201fc40420f00fbf401
        0000090909090909090909090909090909090a0100010201fc40420f00fbf40100000000
        0303
    "#]]
    .assert_eq(&lines(commands().iter().map(|command| wire::encode(command).to_vec())));
}

#[test]
fn commands_keep_their_meaning_and_snapshots_their_bytes() {
    let mut storage = Storage::default();
    commands().iter().for_each(|command| drop(storage.apply(command)));
    expect![[r#"
        000a00
        010700
        02016101790200
        02016d01310601a0
        03016205
        03016e09
        07010300fc0000100005030101020000
        08010000010763652d747970650174017800
        08030000010763652d747970650174017800
        090103030303030303030303030303030303fcc0d40100
        0a0161
        0b0300
        0a0162
        0b0101fb840301
        07020201fc40420f00fbf40100020000000000
        0802000000000101020162030a73746174757320343030
        06030a
        06090a
        0401010101010101010101010101010101010101000003000101000200020303
        04020202020202020202020202020202020102010000030004010101020602
        04030303030303030303030303030303030103010001000102
        0404040404040404040404040404040404010401000102
        0405050505050505050505050505050505010501000103
        0406060606060606060606060606060606010601000101fb0403fb9001
        04070707070707070707070707070707070107010000020007010301
        0408080808080808080808080808080808010801000104
        04090909090909090909090909090909090a1101000105fb0b03fbf401
        053edd8f978e4cd1bbd53734425624a70b0ae6ab79128d60011532def30b2ab03d
    "#]]
    .assert_eq(&lines(storage.records()));
}

#[test]
fn second_versions_of_commands_keep_their_bytes_and_their_meaning() {
    let mut topic = queue::Fixture::with_messages(&["a"], 1);
    topic.operate(Operation::Purge { topic: queue::ORDERS.id });
    topic.publish(NewMessage::default());
    topic.consumers(&["a", "b"], 6);
    topic.settle("a", 2, queue::fail());
    topic.operate(Operation::Redrive { topic: queue::DEAD.id, ids: vec![1] });
    topic.settle("b", 2, queue::fail());
    topic.publish(NewMessage::default());
    topic.consumers(&["a"], 7);
    expect![[r#"
        060100fc0000100001016105
        050009090909090909090909090909090909020100010100fc0000100000000000
        000000
        07010400fc0000100007040000020100
        0c010101
        08030000011463652d646561646c657474657272657472796f6603322d300000
        08040000000000
        0a0161
        0b0300
        0b0400
        07020201fc40420f00fbf40100020000000000
        08020000011263652d646561646c6574746572747261696c05313a322d30000101020162030a73746174757320343030
        0409090909090909090909090909090909090701000001040400
        055eedbe9e7409437541aff8c41d2b226be0e73f3274ea57400c9d2e13345572f9
    "#]]
    .assert_eq(&lines(topic.log[..2].iter().map(|command| wire::encode(command).to_vec()).chain(topic.storage.records())));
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

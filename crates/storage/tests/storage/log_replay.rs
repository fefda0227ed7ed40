//! Replays the logs of released versions: each command must have the result that it had there, or an upgrade would split a
//! cluster. The files in `past/` never change.

use model::id::Timestamp;
use proptest::{prelude::*, strategy::ValueTree, test_runner::TestRunner};
use sha2::{Digest as _, Sha256};
use storage::{
    Storage,
    command::{Batch, BucketSettings, Command, Condition, Operation, Outcome, Refusal, Session, TopicSettings, Write, Written},
    queue::{NewMessage, Settlement},
    wire,
};
use test_support::{
    cover,
    recorded_log::{self, Coverage, hex},
};

/// Variants that no release has written yet, in alphabetical order.
const UNRELEASED: &[&str] = &[];

/// Commands between two restarts from a snapshot.
const SNAPSHOT_INTERVAL: usize = 30;

const LOG_COMMANDS: u64 = 1_200;

/// After so many commands the log takes new buckets and topics: dropped ones stay dropped, and ids of messages stay small.
const ERA_COMMANDS: u64 = 100;

/// The data, and the kinds of commands that had an effect on it.
#[derive(Default)]
struct Replay {
    storage: Storage,
    coverage: Coverage,
}

impl Replay {
    /// Returns the outcomes, and the start of the hash of a snapshot.
    fn apply(&mut self, command: &Command) -> String {
        let before = self.storage.hash();
        let outcomes = self.storage.apply(command);
        if self.storage.hash() != before {
            cover!(self.coverage, command, Command: Batch Expire DropBucket DropTopic ConfigureTopic BatchV2 ConfigureTopicV2);
            if let Command::Batch { batch, .. } | Command::BatchV2 { batch, .. } = command {
                for ((_, operation), (_, outcome)) in batch.operations.iter().zip(&outcomes) {
                    count(&mut self.coverage, operation, outcome);
                }
            }
        }
        let snapshot = self.storage.records().fold(Sha256::new(), Sha256::chain_update).finalize();
        format!("{} {}", hex(&wire::encode(&outcomes)), hex(&snapshot[..4]))
    }
}

fn count(coverage: &mut Coverage, operation: &Operation, outcome: &Outcome) {
    let results = match outcome {
        Outcome::Refused(refusal) => {
            return cover!(coverage, refusal, Refusal: ConditionFailed BucketFull NotANumber Overflow Deleted TopicFull);
        }
        Outcome::Written(results) if results.first() == Some(&Written::Messages { count: 0 }) => return,
        Outcome::Written(results) => results,
    };
    for result in results {
        cover!(coverage, result, Written: Set Deleted Added Cleared Published Messages);
    }
    cover!(coverage, operation, Operation: Write Publish Settle Redrive Purge SettleOrKeep PurgeFailed RedriveTo WarnFailed);
    match operation {
        Operation::Settle { settlement, .. } => cover!(coverage, settlement, Settlement: Done Retry Fail),
        Operation::Write { writes, .. } => {
            for write in writes {
                cover!(coverage, write, Write: Set Delete Add Clear);
                if let Write::Set { condition, .. } = write {
                    cover!(coverage, condition, Condition: Always Absent Present Version);
                }
            }
        }
        _ => {}
    }
}

/// `version` is that of one of the keys.
fn write(version: u64) -> impl Strategy<Value = Write> {
    let condition = || {
        let conditions = vec![Condition::Absent, Condition::Present, Condition::Version(version)];
        prop_oneof![Just(Condition::Always), prop::sample::select(conditions)]
    };
    let ttl_ms = || prop::option::weighted(0.3, 1..300u64);
    prop_oneof![
        8 => ("[abc]", "[x17]", ttl_ms(), condition())
            .prop_map(|(key, value, ttl_ms, condition)| Write::Set { key, value: value.into(), ttl_ms, condition }),
        2 => ("[abc]", condition()).prop_map(|(key, condition)| Write::Delete { key, condition }),
        5 => ("[abc]", prop::sample::select(vec![1, -2, i64::MAX]), ttl_ms(), condition())
            .prop_map(|(key, delta, ttl_ms, condition)| Write::Add { key, delta, ttl_ms, condition }),
        1 => Just(Write::Clear),
    ]
}

fn max_bytes() -> impl Strategy<Value = u64> {
    prop_oneof![6 => Just(60_000), 1 => Just(500)]
}

/// One of the two topics whose ids follow that of `bucket`.
fn topic(bucket: u64) -> impl Strategy<Value = TopicSettings> {
    (bucket + 1..bucket + 3, prop::option::weighted(0.3, Just(400)), max_bytes()).prop_map(|(id, retention_ms, max_bytes)| TopicSettings {
        id,
        retention_ms,
        max_bytes,
    })
}

fn operation(bucket: u64, version: u64) -> impl Strategy<Value = Operation> {
    let headers = prop::collection::vec(("ce-(id|type)", "[tu]"), 0..2);
    let message = (headers, prop::sample::select(vec![0, 0, 70]), prop::option::weighted(0.2, 0..2u8))
        .prop_map(|(headers, delay_ms, key)| NewMessage { headers, body: "x".into(), delay_ms, key: key.map(|key| [key; 16]) });
    let settlement = prop_oneof![
        1 => Just(Settlement::Done),
        1 => (1..3u32).prop_map(|attempt| Settlement::Retry { attempt, delay_ms: 90 }),
        2 => (1..3u32).prop_map(|attempt| Settlement::Fail { attempt, reason: "400".into() }),
    ];
    prop_oneof![
        20 => (prop::option::weighted(0.2, Just(200)), max_bytes(), prop::collection::vec(write(version), 1..3))
            .prop_map(move |(ttl_ms, max_bytes, writes)| Operation::Write { bucket: BucketSettings { id: bucket, ttl_ms, max_bytes }, writes }),
        12 => (topic(bucket), message).prop_map(|(topic, message)| Operation::Publish { topic, message }),
        30 => (topic(bucket), "[ab]", 1..10u64, settlement, prop::option::weighted(0.7, topic(bucket)), any::<bool>()).prop_map(
            |(topic, consumer, id, settlement, dead_letter, keeps)| {
                let (topic, dead_letter) = (topic.id, dead_letter.filter(|dead| dead.id != topic.id));
                if keeps {
                    Operation::SettleOrKeep { topic, consumer, id, settlement, dead_letter }
                } else {
                    Operation::Settle { topic, consumer, id, settlement, dead_letter }
                }
            }
        ),
        4 => topic(bucket).prop_map(|topic| Operation::Redrive { topic: topic.id, ids: (1..14).collect() }),
        6 => (topic(bucket), "[ab]").prop_map(|(topic, consumer)| Operation::RedriveTo { topic: topic.id, ids: (1..14).collect(), consumer }),
        1 => topic(bucket).prop_map(|topic| Operation::Purge { topic: topic.id }),
        3 => topic(bucket).prop_map(|topic| Operation::PurgeFailed { topic: topic.id }),
        3 => topic(bucket).prop_map(|topic| Operation::WarnFailed { topic: topic.id }),
    ]
}

fn command(storage: &Storage, number: u64) -> impl Strategy<Value = Command> + use<> {
    let at = Timestamp(number * 10);
    let bucket = 1 + number / ERA_COMMANDS * 3;
    let version = storage.get(bucket, "a", at).map_or(1, |entry| entry.version);
    // Some batches and configurations come late, or a second time.
    let sequence = || prop_oneof![9 => Just(number), 1 => number.saturating_sub(3)..=number];
    let batch = (0..3u8, sequence(), prop::collection::vec(operation(bucket, version), 1..4)).prop_map(|(client, sequence, operations)| {
        Batch { session: Session { id: [client; 16], sequence }, operations: (0..).zip(operations).collect() }
    });
    let command = prop_oneof![
        200 => batch.prop_map(move |batch| Command::Batch { at, batch }),
        15 => Just(Command::Expire { at }),
        30 => (topic(bucket), prop::collection::btree_set("[ab]", 0..3), sequence())
            .prop_map(|(topic, consumers, as_of)| Command::ConfigureTopic { topic, consumers, as_of }),
        1 => Just(Command::DropBucket { bucket }),
        1 => topic(bucket).prop_map(|topic| Command::DropTopic { topic: topic.id }),
    ];
    command.prop_map(move |command| if number < LOG_COMMANDS / 3 { command } else { crate::queue::current_form(command) })
}

#[test]
fn every_command_does_what_release_0_2_did() {
    check(include_str!("past/schema-15.hex"));
}

#[test]
fn every_command_does_what_release_0_3_did() {
    check(include_str!("past/schema-16.hex"));
}

#[test]
fn every_command_does_what_release_0_4_did() {
    check(include_str!("past/schema-17.hex"));
}

#[test]
fn every_command_does_what_release_0_5_did() {
    check(include_str!("past/schema-18.hex"));
}

#[test]
fn every_command_does_what_release_0_6_did() {
    assert_eq!(check(include_str!("past/schema-19.hex")).missing(), UNRELEASED);
}

fn check(log: &'static str) -> Coverage {
    let mut replay = Replay::default();
    for line in recorded_log::lines(log) {
        let command: Command = wire::decode(&line.command).expect("old commands stay readable");
        assert_eq!(wire::encode(&command), line.command, "line {}: {command:?}", line.number);
        assert_eq!(replay.apply(&command), line.result, "line {}: {command:?}", line.number);
        if line.number % SNAPSHOT_INTERVAL == 0 {
            let restored = Storage::restore(&mut replay.storage.records().map(Ok)).expect("the snapshot is valid");
            replay.storage = restored;
        }
    }
    replay.coverage
}

#[test]
fn the_log_for_the_next_release_has_every_command() {
    let mut replay = Replay::default();
    let mut runner = TestRunner::deterministic();
    let mut log = String::new();
    for number in 1..=LOG_COMMANDS {
        let command = command(&replay.storage, number).new_tree(&mut runner).expect("the strategy rejects nothing").current();
        log += &format!("{} {}\n", hex(&wire::encode(&command)), replay.apply(&command));
    }
    assert_eq!(replay.coverage.missing(), [""; 0], "`command` must generate these where they have an effect");
    recorded_log::save_on_request(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/storage/past"), &log);
}

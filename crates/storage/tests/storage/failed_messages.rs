//! The failed messages that a topic keeps. The fixture also passes each state through a snapshot.

use model::id::Timestamp;
use storage::{
    command::{Command, Operation, Outcome, Refusal, TopicSettings, Written},
    limits::{FAILED_EXPIRY_WARNING_MS, FAILED_NOTICE_MS, FAILED_RETENTION_MS},
    queue::{NewMessage, Settlement},
    wire,
};

use crate::queue::{Fixture, ORDERS, fail};

fn fail_in(fixture: &mut Fixture, topic: TopicSettings, consumer: &str, dead_letter: Option<TopicSettings>) -> Outcome {
    let id = fixture.ids(topic)[0];
    fixture.operate(Operation::SettleOrKeep { topic: topic.id, consumer: consumer.to_owned(), id, settlement: fail(), dead_letter })
}

fn failed_ids(fixture: &Fixture) -> Vec<u64> {
    fixture.storage.failed_messages(ORDERS.id, 0).map(|(id, _)| id).collect()
}

#[test]
fn a_retry_reaches_only_the_consumer_that_failed() {
    let mut fixture = Fixture::with_messages(&["a", "b"], 1);
    assert_eq!(fail_in(&mut fixture, ORDERS, "a", None), Outcome::Written(vec![Written::Published { id: 2, duplicate: false }]));
    fail_in(&mut fixture, ORDERS, "b", None);
    assert_eq!((fixture.ids(ORDERS), failed_ids(&fixture)), (vec![], vec![2, 3]));
    fixture.operate(Operation::Redrive { topic: ORDERS.id, ids: vec![3, 3] });
    let lags = fixture.storage.topic_stats(ORDERS.id, Timestamp(0)).consumers.into_values().map(|consumer| consumer.lag);
    assert_eq!((lags.collect::<Vec<_>>(), failed_ids(&fixture)), (vec![0, 1], vec![2]));
    let (id, message) = fixture.storage.messages(ORDERS.id, 0).next().expect("a message");
    assert_eq!(message.arrival(id).id, 1);
}

#[test]
fn a_retry_can_name_another_consumer_if_that_exists() {
    let mut fixture = Fixture::with_messages(&["a", "b"], 1);
    fail_in(&mut fixture, ORDERS, "a", None);
    for (consumer, expected) in [("c", (vec![0, 1], vec![2])), ("b", (vec![0, 2], vec![]))] {
        fixture.operate(Operation::RedriveTo { topic: ORDERS.id, ids: vec![2], consumer: consumer.to_owned() });
        let lags = fixture.storage.topic_stats(ORDERS.id, Timestamp(0)).consumers.into_values().map(|consumer| consumer.lag);
        assert_eq!((lags.collect::<Vec<_>>(), failed_ids(&fixture)), expected);
    }
}

/// Four of these messages fill the limit.
fn with_burst(messages: usize) -> Fixture {
    let mut fixture = Fixture::with_messages(&["a"], 0);
    for _ in 0..messages {
        publish_large(&mut fixture);
        fail_in(&mut fixture, ORDERS, "a", None);
    }
    fixture
}

fn try_publish_large(fixture: &mut Fixture) -> Outcome {
    let outcome = fixture.publish(NewMessage { body: vec![0; 250_000].into(), ..NewMessage::default() });
    assert!(fixture.storage.holdings()[0].bytes <= 2 * ORDERS.max_bytes);
    outcome
}

fn publish_large(fixture: &mut Fixture) {
    assert!(matches!(try_publish_large(fixture), Outcome::Written(_)));
}

fn dropped(fixture: &Fixture) -> u64 {
    fixture.storage.topic_stats(ORDERS.id, Timestamp(0)).counters.dropped
}

fn needs_warning(fixture: &Fixture) -> bool {
    fixture.storage.failed_stats(ORDERS.id).needs_warning(Timestamp(fixture.now))
}

fn warn(fixture: &mut Fixture) {
    fixture.operate(Operation::WarnFailed { topic: ORDERS.id });
}

/// Returns how many failed messages are left after `millis`.
fn left_after(fixture: &mut Fixture, millis: u64) -> usize {
    fixture.now += millis;
    fixture.apply(Command::Expire { at: Timestamp(fixture.now) });
    failed_ids(fixture).len()
}

#[test]
fn the_notice_period_for_a_burst_counts_from_its_warning() {
    let mut fixture = with_burst(6);
    assert_eq!((left_after(&mut fixture, 2 * FAILED_NOTICE_MS), needs_warning(&fixture)), (6, true));
    warn(&mut fixture);
    assert_eq!((left_after(&mut fixture, FAILED_NOTICE_MS - 1), needs_warning(&fixture)), (6, false));
    assert_eq!((left_after(&mut fixture, 1), failed_ids(&fixture), dropped(&fixture)), (4, vec![6, 8, 10, 12], 2));
}

#[test]
fn a_warning_does_not_cover_the_next_burst_or_a_lower_limit() {
    for max_bytes in [ORDERS.max_bytes, 300_000] {
        let mut fixture = with_burst(4);
        warn(&mut fixture);
        fixture.operate(Operation::Redrive { topic: ORDERS.id, ids: failed_ids(&fixture)[..2].to_vec() });
        fixture.ids(ORDERS).into_iter().for_each(|id| fixture.settle("a", id, Settlement::Done));
        fixture.apply(Command::ConfigureTopic {
            topic: TopicSettings { max_bytes, ..ORDERS },
            consumers: ["a".to_owned()].into(),
            as_of: 5,
        });
        while !fixture.storage.failed_stats(ORDERS.id).exceeds_limit() {
            publish_large(&mut fixture);
            fail_in(&mut fixture, ORDERS, "a", None);
        }
        assert_eq!((fixture.storage.next_expiry(), needs_warning(&fixture)), (None, true), "{max_bytes}");
    }
}

#[test]
fn a_topic_without_memory_deletes_nothing_before_its_warning_and_refuses_nothing_after_it() {
    let mut fixture = with_burst(8);
    fixture.now += FAILED_NOTICE_MS;
    assert!(matches!(try_publish_large(&mut fixture), Outcome::Refused(Refusal::TopicFull { .. })));
    assert_eq!(dropped(&fixture), 0);
    warn(&mut fixture);
    for _ in 0..20 {
        publish_large(&mut fixture);
        fail_in(&mut fixture, ORDERS, "a", None);
    }
    (0..4).for_each(|_| publish_large(&mut fixture));
    assert_eq!((failed_ids(&fixture).len(), fixture.ids(ORDERS).len(), dropped(&fixture)), (4, 4, 24));
}

/// Each consumer adds its own failed message, so these can fill the memory without a publisher.
#[test]
fn a_failure_without_room_stays_in_its_topic() {
    let names = ["a", "b", "c", "d", "e", "f", "g", "h", "i"];
    let mut fixture = Fixture::with_messages(&names, 0);
    publish_large(&mut fixture);
    let last = names.map(|name| fail_in(&mut fixture, ORDERS, name, None))[8].clone();
    assert_eq!(last, Outcome::Written(vec![Written::Messages { count: 1 }, Written::Messages { count: 0 }]));
    assert_eq!((failed_ids(&fixture).len(), fixture.ids(ORDERS).len(), dropped(&fixture)), (8, 1, 0));
    warn(&mut fixture);
    fail_in(&mut fixture, ORDERS, "i", None);
    assert_eq!((failed_ids(&fixture).len(), fixture.ids(ORDERS).len(), dropped(&fixture)), (8, 0, 1));
}

#[test]
fn a_retry_displaces_no_failed_message() {
    let mut fixture = with_burst(8);
    fixture.operate(Operation::Redrive { topic: ORDERS.id, ids: failed_ids(&fixture).into_iter().rev().collect() });
    assert_eq!((failed_ids(&fixture).len(), fixture.ids(ORDERS).len(), dropped(&fixture)), (4, 4, 0));
}

#[test]
fn a_failed_message_expires_after_14_days_and_its_warning() {
    // The second cluster was down at the time of the warning.
    for (warned_after_ms, left_ms) in
        [(FAILED_RETENTION_MS - FAILED_EXPIRY_WARNING_MS, FAILED_EXPIRY_WARNING_MS), (2 * FAILED_RETENTION_MS, FAILED_NOTICE_MS)]
    {
        let mut fixture = Fixture::with_messages(&["a"], 1);
        fail_in(&mut fixture, ORDERS, "a", None);
        assert!(!needs_warning(&fixture));
        // This is too early to cover it.
        warn(&mut fixture);
        assert_eq!((left_after(&mut fixture, warned_after_ms), needs_warning(&fixture)), (1, true));
        warn(&mut fixture);
        assert_eq!([left_ms - 1, 1].map(|millis| left_after(&mut fixture, millis)), [1, 0]);
        assert_eq!(fixture.storage.topic_stats(ORDERS.id, Timestamp(0)).counters.expired, 1);
    }
}

#[test]
fn a_ring_ends_among_the_failed_messages() {
    let again = TopicSettings { id: 2, ..ORDERS };
    let mut fixture = Fixture::with_messages(&["a"], 1);
    fixture.apply(Command::ConfigureTopic { topic: again, consumers: ["a".to_owned()].into(), as_of: 5 });
    for (from, to) in [(ORDERS, again), (again, ORDERS), (ORDERS, again)] {
        fail_in(&mut fixture, from, "a", Some(to));
    }
    assert_eq!([fixture.ids(ORDERS).len(), fixture.ids(again).len(), failed_ids(&fixture).len()], [0, 0, 1]);
}

#[test]
fn a_purge_deletes_what_it_names() {
    for (purge, count, left) in [(Operation::PurgeFailed { topic: ORDERS.id }, 1, 2), (Operation::Purge { topic: ORDERS.id }, 3, 0)] {
        let mut fixture = Fixture::with_messages(&["a"], 3);
        fail_in(&mut fixture, ORDERS, "a", None);
        assert_eq!(fixture.storage.holdings()[0].items, 3);
        assert_eq!(fixture.operate(purge), Outcome::Written(vec![Written::Messages { count }]));
        assert_eq!((fixture.ids(ORDERS).len(), failed_ids(&fixture)), (left, vec![]));
    }
}

#[test]
fn the_operations_and_the_record_keep_their_bytes() {
    let mut fixture = Fixture::with_messages(&["a"], 1);
    fail_in(&mut fixture, ORDERS, "a", None);
    let record = fixture.storage.records().find(|record| record[0] == 13).expect("a failed message");
    let trail = b"\x01\x12ce-deadlettertrail\x051:1-0";
    assert_eq!(record, [&b"\x0d\x02\x00\x00"[..], trail, b"\x00\x01\x01\x01\x01a\x03\x0astatus 400"].concat());
    assert!(wire::encode(fixture.log.last().expect("a command")).ends_with(b"\x05\x01\x01a\x01\x02\x03\x0astatus 400\x00"));
    assert_eq!(wire::encode(&Operation::PurgeFailed { topic: 1 }), b"\x06\x01"[..]);
    warn(&mut fixture);
    assert!(wire::encode(fixture.log.last().expect("a command")).ends_with(b"\x08\x01"));
    assert!(fixture.storage.records().any(|record| record == b"\x0e\x00"));
}

//! The failed messages that a topic keeps. The fixture also passes each state through a snapshot.

use model::id::Timestamp;
use storage::{
    command::{Command, Operation, Outcome, TopicSettings, Written},
    limits::{FAILED_NOTICE_MS, FAILED_RETENTION_MS},
    queue::NewMessage,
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

fn publish_large(fixture: &mut Fixture) {
    let published = fixture.publish(NewMessage { body: vec![0; 250_000].into(), ..NewMessage::default() });
    assert!(matches!(published, Outcome::Written(_)));
    assert!(fixture.storage.holdings()[0].bytes <= 2 * ORDERS.max_bytes);
}

fn dropped(fixture: &Fixture) -> u64 {
    fixture.storage.topic_stats(ORDERS.id, Timestamp(0)).counters.dropped
}

#[test]
fn a_burst_above_the_limit_is_kept_for_the_notice_period() {
    let mut fixture = with_burst(6);
    let due = fixture.now + FAILED_NOTICE_MS;
    assert_eq!(fixture.storage.next_expiry(), Some(Timestamp(due)));
    fixture.apply(Command::Expire { at: Timestamp(due - 1) });
    assert_eq!((failed_ids(&fixture).len(), dropped(&fixture)), (6, 0));
    fixture.apply(Command::Expire { at: Timestamp(due) });
    assert_eq!((failed_ids(&fixture), dropped(&fixture)), (vec![6, 8, 10, 12], 2));
}

#[test]
fn a_topic_stays_within_its_reserve_and_refuses_no_publisher() {
    let mut fixture = with_burst(10);
    assert_eq!((failed_ids(&fixture).len(), dropped(&fixture)), (8, 2));
    (0..4).for_each(|_| publish_large(&mut fixture));
    assert_eq!((failed_ids(&fixture), fixture.ids(ORDERS).len()), (vec![14, 16, 18, 20], 4));
}

#[test]
fn a_retry_displaces_no_failed_message() {
    let mut fixture = with_burst(8);
    fixture.operate(Operation::Redrive { topic: ORDERS.id, ids: failed_ids(&fixture).into_iter().rev().collect() });
    assert_eq!((failed_ids(&fixture).len(), fixture.ids(ORDERS).len(), dropped(&fixture)), (4, 4, 0));
}

#[test]
fn a_failed_message_expires_after_14_days() {
    let mut fixture = Fixture::with_messages(&["a"], 1);
    fixture.now = 7;
    fail_in(&mut fixture, ORDERS, "a", None);
    assert_eq!(fixture.storage.next_expiry(), Some(Timestamp(7 + 14 * 24 * 3_600_000)));
    for (after_ms, left) in [(FAILED_RETENTION_MS - 1, 1), (FAILED_RETENTION_MS, 0)] {
        fixture.apply(Command::Expire { at: Timestamp(7 + after_ms) });
        assert_eq!(failed_ids(&fixture).len(), left);
    }
    assert_eq!(fixture.storage.topic_stats(ORDERS.id, Timestamp(0)).counters.expired, 1);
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
}

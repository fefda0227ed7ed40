//! What commands do to topics, who gets which message, and what an answer means.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use http::StatusCode;
use model::{id::Timestamp, queue::MessageTrigger};
use proptest::{prelude::*, test_runner::RngSeed};
use storage::{
    Storage,
    command::{Batch, Command, Operation, Outcome, Refusal, Session, TopicSettings, Write, Written},
    limits::{FREED_APART_ENTRIES_MIN, FREED_PER_STEP},
    queue::{
        BulkCounters, Delivery, Leases, Message, NewMessage, Pull, Settlement,
        delivery::{self, Answer, settlement},
    },
};

use crate::support::BUCKET;

pub const ORDERS: TopicSettings = TopicSettings { id: 1, retention_ms: None, max_bytes: 1 << 20 };
pub const DEAD: TopicSettings = TopicSettings { id: 2, retention_ms: Some(1_000_000), max_bytes: 500 };

/// Records its commands, and restores its state from a snapshot after each.
#[derive(Default)]
pub struct Fixture {
    pub log: Vec<Command>,
    pub storage: Storage,
    /// Whether commands have their first form, as in old logs.
    pub is_old_log: bool,
    leases: Leases,
    pub now: u64,
}

/// The form of `command` that servers write.
pub fn current_form(command: Command) -> Command {
    match command {
        Command::Batch { at, batch } => Command::BatchV2 { at, batch },
        Command::ConfigureTopic { topic, consumers, as_of } => Command::ConfigureTopicV2 { topic, consumers, as_of },
        other => other,
    }
}

impl Fixture {
    pub fn apply(&mut self, command: Command) -> Option<Outcome> {
        let command = if self.is_old_log { command } else { current_form(command) };
        let outcome = self.storage.apply(&command).pop().map(|(_, outcome)| outcome);
        self.log.push(command);
        let restored = Storage::restore(&mut self.storage.records().map(Ok)).expect("a snapshot opens");
        assert!(restored.records().eq(self.storage.records()));
        self.storage = restored;
        outcome
    }

    pub fn operate(&mut self, operation: Operation) -> Outcome {
        let batch = Batch { session: Session { id: [9; 16], sequence: self.log.len() as u64 + 1 }, operations: vec![(0, operation)] };
        self.apply(Command::Batch { at: Timestamp(self.now), batch }).expect("an outcome")
    }

    pub fn consumers(&mut self, names: &[&str], as_of: u64) {
        self.apply(Command::ConfigureTopic { topic: ORDERS, consumers: names.iter().map(ToString::to_string).collect(), as_of });
    }

    pub fn publish(&mut self, message: NewMessage) -> Outcome {
        self.operate(Operation::Publish { topic: ORDERS, message })
    }

    pub fn settle(&mut self, consumer: &str, id: u64, settlement: Settlement) {
        self.operate(Operation::Settle { topic: ORDERS.id, consumer: consumer.to_owned(), id, settlement, dead_letter: Some(DEAD) });
    }

    /// The ids and attempts that the worker `puller` gets.
    fn pull(&mut self, consumer: &str, puller: u8, holding: &[u64], free: u32) -> Vec<(u64, u32)> {
        let pull = Pull { puller: [puller; 16], holding: holding.iter().copied().collect(), free };
        self.leases.take(&self.storage, (ORDERS.id, consumer), &pull, Timestamp(self.now)).iter().map(|one| (one.id, one.attempt)).collect()
    }

    pub fn ids(&self, topic: TopicSettings) -> Vec<u64> {
        self.storage.messages(topic.id, 0).map(|(id, _)| id).collect()
    }

    pub fn with_messages(consumers: &[&str], count: usize) -> Self {
        let mut fixture = Self::default();
        fixture.consumers(consumers, 5);
        (0..count).for_each(|_| drop(fixture.publish(NewMessage::default())));
        fixture
    }
}

pub fn fail() -> Settlement {
    Settlement::Fail { attempt: 3, reason: "status 400".to_owned() }
}

#[test]
fn a_message_is_leased_to_one_worker_until_that_stops_pulling() {
    let mut topic = Fixture::with_messages(&["a"], 3);
    assert_eq!(topic.pull("a", 1, &[], 2), [(1, 1), (2, 1)]);
    assert_eq!(topic.pull("a", 2, &[], 5), [(3, 1)]);
    assert_eq!(topic.pull("a", 2, &[], 5), [(3, 1)], "the answer was lost");
    topic.now = 3_000;
    assert_eq!(topic.pull("a", 1, &[1, 2], 0), []);
    topic.now = 6_000;
    assert_eq!(topic.pull("a", 3, &[], 5), [(3, 1)]);
}

#[test]
fn a_message_stays_until_every_consumer_is_done() {
    let mut topic = Fixture::with_messages(&["a", "b"], 2);
    topic.settle("a", 1, Settlement::Done);
    topic.settle("a", 2, Settlement::Done);
    topic.settle("b", 1, Settlement::Done);
    assert_eq!((topic.ids(ORDERS), topic.pull("a", 1, &[], 5), topic.pull("b", 1, &[], 5)), (vec![2], vec![], vec![(2, 1)]));
    topic.consumers(&["a"], 4);
    assert_eq!(topic.ids(ORDERS), [2], "a lagging leader removes no consumer");
    topic.consumers(&["a"], 6);
    assert!(topic.ids(ORDERS).is_empty());
    topic.publish(NewMessage::default());
    topic.consumers(&[], 7);
    topic.consumers(&["c"], 8);
    assert_eq!(topic.pull("c", 1, &[], 5), [(3, 1)], "the messages of the last consumer stay");
}

#[test]
fn what_operators_delete_or_repeat_is_counted_except_in_old_logs() {
    for (is_old_log, expected) in [(true, [0, 0, 0, 0]), (false, [3, 5, 1, 4])] {
        let mut topic = Fixture::with_messages(&[], 4);
        topic.is_old_log = is_old_log;
        topic.consumers(&["a", "b"], 6);
        topic.settle("a", 1, fail());
        topic.consumers(&["a", "b", "c"], 7);
        topic.consumers(&["b", "c"], 8);
        topic.consumers(&[], 9);
        topic.operate(Operation::Redrive { topic: DEAD.id, ids: vec![1] });
        topic.operate(Operation::Purge { topic: ORDERS.id });
        let BulkCounters { purged, redriven, replayed } = topic.storage.bulk_counters(ORDERS.id);
        assert_eq!([topic.storage.topic_stats(ORDERS.id, Timestamp(0)).counters.dropped, purged, redriven, replayed], expected);
    }
}

#[test]
fn only_large_removals_leave_garbage() {
    let mut storage = Fixture::with_messages(&["a", "b"], 0).storage;
    let batch =
        |sequence, operations| Command::Batch { at: Timestamp(0), batch: Batch { session: Session { id: [1; 16], sequence }, operations } };
    let configure =
        |names: &[&str]| Command::ConfigureTopic { topic: ORDERS, consumers: names.iter().map(ToString::to_string).collect(), as_of: 6 };
    let removals = [
        batch(3, vec![(0, Operation::Purge { topic: ORDERS.id })]),
        current_form(batch(3, vec![(0, Operation::Write { bucket: BUCKET, writes: vec![Write::Clear] })])),
        Command::DropTopic { topic: ORDERS.id },
        Command::DropBucket { bucket: BUCKET.id },
        configure(&["a"]),
    ];
    assert!(removals.iter().all(|command| storage.garbage_of(command).is_none()));
    let publish = Operation::Publish { topic: TopicSettings { max_bytes: 1 << 30, ..ORDERS }, message: NewMessage::default() };
    storage.apply(&batch(1, vec![(0, publish); FREED_APART_ENTRIES_MIN as usize]));
    let writes = (0..FREED_APART_ENTRIES_MIN).map(|key| Write::set(key.to_string(), "")).collect();
    storage.apply(&batch(2, vec![(0, Operation::Write { bucket: BUCKET, writes })]));
    assert!(storage.garbage_of(&configure(&["a", "b", "c"])).is_none());
    let hash = storage.hash();
    for command in &removals {
        let mut garbage = storage.garbage_of(command).expect("a large removal");
        assert_eq!(std::iter::from_fn(|| garbage.free_some().then_some(())).count(), FREED_APART_ENTRIES_MIN as usize / FREED_PER_STEP);
    }
    assert_eq!(storage.hash(), hash);
}

#[test]
fn delays_and_retries_come_at_their_time_and_before_a_backlog() {
    let mut topic = Fixture::with_messages(&["a"], 2);
    topic.publish(NewMessage { delay_ms: 500, ..NewMessage::default() });
    topic.settle("a", 2, Settlement::Retry { attempt: 1, delay_ms: 1_000 });
    assert_eq!(topic.pull("a", 1, &[], 5), [(1, 1)]);
    topic.now = 1_000;
    assert_eq!(topic.pull("a", 1, &[], 5), [(3, 1), (2, 2), (1, 1)]);
}

#[test]
fn a_repeated_key_is_dropped_for_two_minutes() {
    let mut topic = Fixture::with_messages(&["a"], 0);
    let message = NewMessage { key: Some([1; 16]), ..NewMessage::default() };
    for (now, id, duplicate) in [(0, 1, false), (119_999, 1, true), (120_000, 2, false), (120_001, 2, true)] {
        topic.now = now;
        assert_eq!(topic.publish(message.clone()), Outcome::Written(vec![Written::Published { id, duplicate }]));
        topic.settle("a", id, Settlement::Done);
    }
    topic.apply(Command::Expire { at: Timestamp(240_000) });
    assert_eq!(topic.storage.next_expiry(), None);
}

#[test]
fn a_dead_letter_goes_back_to_its_own_consumer_and_waits_for_room() {
    let mut topic = Fixture::with_messages(&["a", "b"], 2);
    topic.settle("b", 1, Settlement::Done);
    topic.settle("b", 2, Settlement::Done);
    topic.settle("a", 1, fail());
    topic.settle("a", 1, fail());
    topic.settle("a", 2, fail());
    assert_eq!((topic.ids(ORDERS), topic.ids(DEAD)), (vec![2], vec![1]), "the dead-letter topic has room for one");
    assert_eq!(
        topic.operate(Operation::Redrive { topic: DEAD.id, ids: vec![1, 7] }),
        Outcome::Written(vec![Written::Messages { count: 1 }])
    );
    topic.now = 60_000;
    assert_eq!((topic.pull("a", 1, &[], 5), topic.pull("b", 1, &[], 5), topic.ids(DEAD)), (vec![(2, 4), (3, 1)], vec![], vec![]));
}

#[test]
fn a_dropped_topic_takes_no_message() {
    let mut topic = Fixture::with_messages(&[], 1);
    topic.apply(Command::DropTopic { topic: ORDERS.id });
    assert_eq!(topic.publish(NewMessage::default()), Outcome::Refused(Refusal::Deleted));
}

#[test]
fn the_status_decides_about_a_message() {
    let trigger: MessageTrigger =
        serde_json::from_str(r#"{"from": "q", "topic": "t", "path": "/", "maxInFlight": 1, "retries": 20}"#).unwrap();
    let message = Message { at: Timestamp(0), due: None, headers: Vec::new(), body: Default::default(), dead_letter: None };
    let decide = |attempt, answer| settlement(&trigger, &Delivery { id: 7, attempt, message: message.clone() }, &answer);
    let response =
        |status, retry_after| Answer::Response { status: StatusCode::from_u16(status).unwrap(), retry_after, text: "no\r\n way".into() };
    assert_eq!(decide(1, response(204, None)), Settlement::Done);
    assert_eq!(decide(1, response(302, None)), Settlement::Fail { attempt: 1, reason: "status 302: no way".into() });
    assert_eq!(decide(21, response(500, None)), Settlement::Fail { attempt: 21, reason: "status 500: no way".into() });
    assert_eq!(decide(2, response(429, Some(Duration::from_secs(7)))), Settlement::Retry { attempt: 2, delay_ms: 7_000 });
    assert!(matches!(decide(21, Answer::NotDelivered), Settlement::Retry { attempt: 20, .. }));
    for (attempt, seconds) in [(1, 1), (2, 2), (5, 16), (20, 300)] {
        let Settlement::Retry { delay_ms, .. } = decide(attempt, Answer::Interrupted) else { panic!("attempt {attempt} is retried") };
        assert!((800 * seconds..=1_200 * seconds).contains(&delay_ms), "{delay_ms} ms after attempt {attempt}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn each_consumer_gets_exactly_what_it_has_not_finished(steps in prop::collection::vec((0..4_u8, 0..2_usize, 1..8_u64), 0..40)) {
        let mut topic = Fixture::with_messages(&["a", "b"], 0);
        let mut open = [BTreeSet::new(), BTreeSet::new()];
        let mut last = 0;
        for (step, consumer, id) in steps {
            match step {
                0 | 1 => {
                    last += 1;
                    topic.publish(NewMessage { delay_ms: step.into(), ..NewMessage::default() });
                    open.iter_mut().for_each(|ids| ids.extend([last]));
                }
                2 => topic.settle(["a", "b"][consumer], id, Settlement::Retry { attempt: 1, delay_ms: id }),
                _ => {
                    topic.settle(["a", "b"][consumer], id, Settlement::Done);
                    open[consumer].remove(&id);
                }
            }
        }
        topic.now = 100;
        prop_assert_eq!(topic.ids(ORDERS), open[0].union(&open[1]).copied().collect::<Vec<_>>());
        for (name, ids) in ["a", "b"].into_iter().zip(open) {
            prop_assert_eq!(topic.pull(name, 1, &[], 100).into_iter().map(|(id, _)| id).collect::<BTreeSet<_>>(), ids);
        }
    }

    #[test]
    fn consumers_come_and_go_with_the_right_messages(steps in prop::collection::vec((0..7_u8, 0..8_usize, 1..8_u64), 0..50)) {
        const NAMES: [&str; 3] = ["a", "b", "c"];
        let mut topic = Fixture::with_messages(&[], 0);
        // The failed attempts by consumer and id.
        let mut open: BTreeMap<&str, BTreeMap<u64, u32>> = BTreeMap::new();
        let mut held = BTreeSet::new();
        let mut last = 0;
        for (step, pick, id) in steps {
            let name = NAMES[pick % 3];
            match step {
                0 | 1 => {
                    last += 1;
                    topic.publish(NewMessage { delay_ms: step.into(), ..NewMessage::default() });
                    held.insert(last);
                    open.values_mut().for_each(|ids| ids.extend([(last, 0)]));
                }
                2 => {
                    topic.settle(name, id, Settlement::Retry { attempt: 1, delay_ms: id });
                    open.get_mut(name).and_then(|ids| ids.get_mut(&id)).into_iter().for_each(|failed| *failed = 1);
                }
                3 => {
                    let names: Vec<&str> = (0..3).filter(|bit| pick >> bit & 1 == 1).map(|bit| NAMES[bit]).collect();
                    topic.consumers(&names, 5);
                    open = names.into_iter().map(|name| (name, open.remove(name).unwrap_or_else(|| held.iter().map(|id| (*id, 0)).collect()))).collect();
                }
                _ => {
                    topic.settle(name, id, Settlement::Done);
                    open.get_mut(name).and_then(|ids| ids.remove(&id));
                }
            }
            held.retain(|id| open.is_empty() || open.values().any(|ids| ids.contains_key(id)));
            prop_assert_eq!(topic.ids(ORDERS), held.iter().copied().collect::<Vec<_>>());
        }
        topic.now = 100;
        for (name, ids) in open {
            prop_assert_eq!(topic.pull(name, 1, &[], 100).into_iter().map(|(id, attempt)| (id, attempt - 1)).collect::<BTreeMap<_, _>>(), ids);
        }
        let mut replayed = Storage::default();
        topic.log.iter().for_each(|command| drop(replayed.apply(command)));
        prop_assert!(replayed.records().eq(topic.storage.records()), "a server that restored no snapshot has the same state");
    }
}

#[test]
fn a_stored_header_is_delivered_also_if_it_is_not_ascii() {
    let trigger = serde_json::from_str(r#"{"from": "shop", "topic": "orders", "path": "/", "maxInFlight": 1, "retries": 1}"#).unwrap();
    let headers = vec![("ce-subject".to_owned(), "Zoë".to_owned())];
    let message = Message { at: Timestamp(1), due: None, headers, body: Default::default(), dead_letter: None };
    let request = delivery::request(&trigger, "mailer.internal", &Delivery { id: 1, attempt: 1, message }, "now").unwrap();
    assert_eq!(request.headers()["ce-subject"].as_bytes(), "Zoë".as_bytes());
}

#[test]
fn event_ids_differ_between_topics_of_one_name() {
    let trigger: MessageTrigger =
        serde_json::from_str(r#"{"from": "shop", "topic": "orders", "path": "/", "maxInFlight": 1, "retries": 1}"#).unwrap();
    let event_id = |at: u64, attempt: u32| {
        let message = Message { at: Timestamp(at), due: None, headers: Vec::new(), body: Default::default(), dead_letter: None };
        delivery::request(&trigger, "mailer.internal", &Delivery { id: 1, attempt, message }, "now").unwrap().headers()["ce-id"].clone()
    };
    assert_eq!([event_id(5_000, 1), event_id(5_000, 2), event_id(9_000, 1)], ["1-5000", "1-5000", "1-9000"]);
}

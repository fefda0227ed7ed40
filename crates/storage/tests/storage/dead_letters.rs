//! The identity of a message on its way to a consumer, to dead-letter topics and back.

use std::{
    pin::pin,
    sync::Mutex,
    task::{Context, Poll, Waker},
};

use http::{HeaderMap, HeaderName, Method};
use model::{id::Name, queue::MessageTrigger};
use storage::{
    StoreFuture,
    command::{Command, Operation, Outcome, TopicSettings},
    http::{DataRequest, topic::serve},
    queue::{Delivery, NewMessage, TopicStats, Topics, delivery},
    wire::Change,
};

use crate::queue::{Fixture, ORDERS, fail};

const AGAIN: TopicSettings = TopicSettings { id: 2, ..ORDERS };
const GRAVE: TopicSettings = TopicSettings { id: 3, ..ORDERS };

/// Records what is published.
#[derive(Default)]
struct Published(Mutex<Option<NewMessage>>);

impl Topics for Published {
    fn publish(&self, _: Name, message: NewMessage) -> StoreFuture<'_, (u64, bool)> {
        let checked = Change::Publish(message.clone()).check();
        *self.0.lock().unwrap() = Some(message);
        Box::pin(std::future::ready(checked.map(|()| (1, false))))
    }

    fn stats(&self, _: Name) -> StoreFuture<'_, TopicStats> {
        Box::pin(std::future::ready(Ok(TopicStats::default())))
    }
}

/// The message of a `POST` over a link.
fn posted(headers: &[(&'static str, &str)]) -> NewMessage {
    let headers: HeaderMap = headers.iter().map(|(name, value)| (HeaderName::from_static(name), value.parse().unwrap())).collect();
    let topics = Published::default();
    let request = DataRequest { method: &Method::POST, path: "orders", query: "", headers: &headers, body: Default::default() };
    let answered = pin!(serve(&topics, request)).poll(&mut Context::from_waker(Waker::noop()));
    assert!(matches!(answered, Poll::Ready(response) if response.status() == 202));
    topics.0.lock().unwrap().take().expect("a message")
}

/// `ORDERS` and `AGAIN` with the consumer `a`, and one message that arrived at 5.
fn with_message(message: NewMessage) -> Fixture {
    let mut fixture = Fixture::with_messages(&["a"], 0);
    fixture.apply(Command::ConfigureTopic { topic: AGAIN, consumers: ["a".to_owned()].into(), as_of: 5 });
    fixture.now = 5;
    fixture.publish(message);
    fixture
}

/// Fails the only message of `from`, and returns whether a ring ended it.
fn fail_in(fixture: &mut Fixture, from: TopicSettings, to: TopicSettings) -> bool {
    fixture.now += 10;
    let id = fixture.ids(from)[0];
    let settle = Operation::Settle { topic: from.id, consumer: "a".to_owned(), id, settlement: fail(), dead_letter: Some(to) };
    matches!(fixture.operate(settle), Outcome::Written(written) if written.len() > 1)
}

fn retry(fixture: &mut Fixture, topic: TopicSettings) {
    fixture.now += 10;
    fixture.operate(Operation::Redrive { topic: topic.id, ids: fixture.ids(topic) });
}

/// The CloudEvents attributes with which the only message of `topic` is delivered, but for those that all have.
fn attributes(fixture: &Fixture, topic: TopicSettings) -> String {
    let trigger: MessageTrigger =
        serde_json::from_str(r#"{"from": "q", "topic": "t", "path": "/", "maxInFlight": 1, "retries": 1}"#).unwrap();
    let (id, message) = fixture.storage.messages(topic.id, 0).next().expect("a message");
    let time = message.arrival(id).at.0.to_string();
    let request = delivery::request(&trigger, "a.internal", &Delivery { id, attempt: 1, message: message.clone() }, &time).unwrap();
    assert_eq!(request.headers().get_all("ce-specversion").iter().collect::<Vec<_>>(), ["1.0"]);
    let named = request.headers().iter().filter_map(|(name, value)| Some((name.as_str().strip_prefix("ce-")?, value.to_str().unwrap())));
    let mut shown: Vec<String> =
        named.filter(|(name, _)| !["specversion", "type"].contains(name)).map(|(name, value)| format!("{name}={value}")).collect();
    shown.sort();
    shown.join(" ")
}

#[test]
fn the_identity_of_a_publisher_reaches_the_consumer() {
    let of_queue = "shoalid=1-5 shoalsource=/queues/q/t shoaltime=5";
    let check =
        |headers: &[(&'static str, &str)], expected: String| assert_eq!(attributes(&with_message(posted(headers)), ORDERS), expected);
    check(&[], format!("id=1-5 {of_queue} source=/queues/q/t time=5"));
    check(
        &[("ce-id", "order-7"), ("ce-source", "/checkout"), ("ce-time", "noon"), ("ce-specversion", "1.0")],
        format!("id=order-7 {of_queue} source=/checkout time=noon"),
    );
    // What a consumer that forwards its headers sends.
    check(&[("ce-id", ""), ("ce-shoalid", "9-9"), ("ce-deadletterretryof", "9-9")], format!("id=1-5 {of_queue} source=/queues/q/t time=5"));
}

#[test]
fn a_retried_dead_letter_keeps_its_identity() {
    for headers in [&[][..], &[("ce-id", "order-7")]] {
        let mut fixture = with_message(posted(headers));
        let first = attributes(&fixture, ORDERS);
        for _ in 0..3 {
            assert!(!fail_in(&mut fixture, ORDERS, AGAIN), "a retry is no ring");
            retry(&mut fixture, AGAIN);
            assert_eq!(attributes(&fixture, ORDERS), first);
        }
        fail_in(&mut fixture, ORDERS, AGAIN);
        let dead = attributes(&fixture, AGAIN);
        fail_in(&mut fixture, AGAIN, GRAVE);
        retry(&mut fixture, GRAVE);
        assert_eq!(format!("deadletterconsumer=a deadletterreason=status%20400 {}", attributes(&fixture, AGAIN)), dead);
    }
}

#[test]
fn a_message_ends_at_its_second_turn_of_a_ring() {
    // Whether the log is old, where it goes after one turn, and the topics that hold it then.
    for (is_old_log, next, expected) in [(false, AGAIN, [0, 0, 0]), (false, GRAVE, [0, 0, 1]), (true, AGAIN, [0, 1, 0])] {
        let mut fixture = with_message(NewMessage::default());
        fixture.is_old_log = is_old_log;
        assert!(!fail_in(&mut fixture, ORDERS, AGAIN) && !fail_in(&mut fixture, AGAIN, ORDERS));
        let has_ended = fail_in(&mut fixture, ORDERS, next);
        assert_eq!([ORDERS, AGAIN, GRAVE].map(|topic| fixture.ids(topic).len()), expected);
        assert_eq!(has_ended, expected == [0, 0, 0]);
        assert_eq!(fixture.storage.topic_stats(ORDERS.id, Default::default()).counters.dropped, u64::from(has_ended));
    }
}

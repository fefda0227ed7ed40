//! Queues: topics of messages, the links that publish to them, and the triggers that consume them.

use std::{collections::BTreeMap, fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::{
    cron::{CRON, CronTrigger},
    id::{InvalidId, Name, ObjectId},
    kinds::{
        common::Metadata,
        shape::{Shape, record, record_of},
    },
    limits::{MESSAGE_RETRIES_MAX, MESSAGES_IN_FLIGHT_MAX},
    provider::{PROVIDER, Provider},
    quantity::{Bytes, Millis},
};

/// Topics that outlive the apps using them.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Queue {
    /// Name, namespace, labels and the like.
    pub metadata: Metadata,
    /// The topics.
    pub spec: QueueSpec,
}

impl Queue {
    /// The Queue's id.
    pub fn id(&self) -> ObjectId {
        ObjectId { namespace: self.metadata.namespace.clone(), name: self.metadata.name.clone() }
    }
}

record! {
    /// Topics.
    pub QUEUE_SPEC "QueueSpec" as QueueSpec {
        /// The topics by name.
        "topics": Shape::Names(&Shape::Record(&TOPIC)); required() => topics: BTreeMap<Name, Topic>,
        /// Keep the messages in PostgreSQL. If omitted, the servers hold them in memory.
        "provider": record_of!(PROVIDER) => optional provider: Option<Provider>,
    }
}

record! {
    /// A topic.
    pub TOPIC "Topic" as Topic {
        /// Age at which a message is deleted, handled or not. If omitted, it stays until every consumer has handled it.
        "retention": Shape::Duration => optional retention: Option<Millis>,
        /// The size limit, including an overhead per message. Failed messages have a separate limit of the same size. Without a `provider`, both count against `storage.maxBytes` of the Cluster.
        "maxBytes": Shape::Size; default("64Mi") => max_bytes: Bytes,
    }
}

record! {
    /// Topics of a Queue.
    pub QUEUE_LINK "QueueLink" as QueueLink {
        /// The Queue, in the same namespace.
        "to": Shape::Name; required() => to: Name,
        /// The topics that the guest may publish to.
        "topics": Shape::List(&Shape::Name); required() => topics: Vec<Name>,
    }
}

record! {
    /// Messages and schedules that invoke a component.
    pub TRIGGERS "Triggers" as Triggers {
        /// Messages of a topic, each as a `POST` in the binary mode of CloudEvents.
        "messages": record_of!(MESSAGES) => optional messages: Option<MessageTrigger>,
        /// Times at which one instance gets a `POST`; one schedule, or a list.
        "cron": Shape::OneOrList(&Shape::Record(&CRON)) => optional cron: Vec<CronTrigger>,
    }
}

record! {
    /// Messages of a topic. Each is delivered at least once, and is done when the component answers with a 2xx status.
    pub MESSAGES "Messages" as MessageTrigger {
        /// The Queue, in the same namespace.
        "from": Shape::Name; required() => from: Name,
        /// The topic.
        "topic": Shape::Name; required() => topic: Name,
        /// The path of the request.
        "path": Shape::Text; default("/") => path: String,
        /// Messages that one instance handles at once.
        "maxInFlight": Shape::Integer { min: 1, max: MESSAGES_IN_FLIGHT_MAX as u64 }; default("16") => max_in_flight: u32,
        /// How many times a failed message is retried. The delay starts at 1 s and doubles up to 5 minutes.
        "retries": Shape::Integer { min: 0, max: MESSAGE_RETRIES_MAX as u64 }; default("5") => retries: u32,
        /// The topic of the same Queue for messages that have failed, or `none` to drop them. If omitted, their own topic keeps them for 14 days.
        "deadLetter": Shape::Name => optional dead_letter: Option<Name>,
    }
}

impl MessageTrigger {
    /// Whether it says `deadLetter: none`.
    pub fn drops_failed(&self) -> bool {
        self.dead_letter.as_ref().is_some_and(|topic| topic.as_str() == "none")
    }

    /// The topic that `deadLetter` names.
    pub fn dead_letter_topic(&self) -> Option<&Name> {
        self.dead_letter.as_ref().filter(|_| !self.drops_failed())
    }
}

/// A topic of a Queue.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TopicId {
    /// The Queue.
    pub queue: ObjectId,
    /// The topic.
    pub topic: Name,
}

impl TopicId {
    /// The topic `topic` of the Queue `queue`.
    pub fn new(namespace: &Name, queue: &Name, topic: &Name) -> Self {
        Self { queue: ObjectId { namespace: namespace.clone(), name: queue.clone() }, topic: topic.clone() }
    }

    /// Parses `QUEUE/TOPIC`.
    ///
    /// # Errors
    /// The text has another form.
    pub fn parse(text: &str, namespace: &Name) -> Result<Self, InvalidId> {
        let wrong = || InvalidId { text: text.chars().take(80).collect(), what: "topic", rule: "write QUEUE/TOPIC" };
        let (queue, topic) = text.split_once('/').ok_or_else(wrong)?;
        let name = |text| Name::from_str(text).map_err(|_| wrong());
        Ok(Self::new(namespace, &name(queue)?, &name(topic)?))
    }
}

/// `QUEUE/TOPIC`, as it is named within its namespace.
impl fmt::Display for TopicId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}/{}", self.queue.name, self.topic)
    }
}

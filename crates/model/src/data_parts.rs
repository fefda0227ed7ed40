//! Buckets of Stores, topics of Queues and Volumes as one notion, what components use of them, and the warnings that need no cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use crate::{
    Code,
    app::{App, Component},
    id::{Name, ObjectId},
    kinds::Kind,
    manifest::{Document, near},
    problem::Problem,
    quantity::Bytes,
    queue::TopicId,
    volume,
};

/// The kinds that hold data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DataKind {
    /// It consists of buckets.
    Store,
    /// It consists of topics.
    Queue,
    /// It is one hidden bucket.
    Volume,
}

/// Ends the stored name of a Volume. No bucket or topic can have this name.
pub const VOLUME_SUFFIX: &str = "/@volume";

/// The label of an E0433 that a script must confirm too.
pub const LOSES_DATA: &str = "loses data";

/// A bucket of a Store, a topic of a Queue, or a Volume.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Part {
    /// The kind of its object.
    pub kind: DataKind,
    /// The Store, the Queue or the Volume.
    pub object: ObjectId,
    /// Its name in there.
    pub name: Name,
}

impl DataKind {
    /// The kind, what it consists of, and what that holds.
    pub fn words(self) -> [&'static str; 3] {
        match self {
            Self::Store => [Kind::Store.name(), "bucket", "keys"],
            Self::Queue => [Kind::Queue.name(), "topic", "messages"],
            Self::Volume => [Kind::Volume.name(), "Volume", "files"],
        }
    }

    /// The name under which a database keeps the part `name` of `object`.
    pub fn stored_name(self, object: &ObjectId, name: &Name) -> String {
        if self == Self::Volume { format!("{object}{VOLUME_SUFFIX}") } else { format!("{object}/{name}") }
    }
}

impl Part {
    /// The hidden bucket of the Volume `object`.
    pub fn of_volume(object: ObjectId) -> Self {
        Self { kind: DataKind::Volume, object, name: volume::part_name() }
    }

    /// The field of the manifest that lists it.
    pub fn list_path(&self) -> String {
        if self.kind == DataKind::Volume { "spec".to_owned() } else { format!("spec.{}s", self.kind.words()[1]) }
    }
}

/// ``bucket `STORE/BUCKET` ``
impl fmt::Display for Part {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            DataKind::Volume => write!(out, "Volume `{}`", self.object.name),
            kind => write!(out, "{} `{}/{}`", kind.words()[1], self.object.name, self.name),
        }
    }
}

/// The Store, Queue or Volume that `document` is, and its parts with their `maxBytes`.
pub fn declared(document: &Document) -> Option<(DataKind, ObjectId, BTreeMap<Name, Bytes>)> {
    match document {
        Document::Store(store) => {
            Some((DataKind::Store, store.id(), store.spec.buckets.iter().map(|(name, one)| (name.clone(), one.max_bytes)).collect()))
        }
        Document::Queue(queue) => {
            Some((DataKind::Queue, queue.id(), queue.spec.topics.iter().map(|(name, one)| (name.clone(), one.max_bytes)).collect()))
        }
        Document::Volume(one) => Some((DataKind::Volume, one.id(), [(volume::part_name(), one.spec.max_bytes)].into())),
        _ => None,
    }
}

/// What `component` uses, each with the fields that name the object and the part.
pub fn used_parts(component: &Component, namespace: &Name) -> Vec<(Part, [String; 2])> {
    let mut used = Vec::new();
    let mut add = |kind, object: &Name, name: &Name, at: &str, fields: [&str; 2]| {
        let part = Part { kind, object: ObjectId { namespace: namespace.clone(), name: object.clone() }, name: name.clone() };
        used.push((part, fields.map(|field| format!("{at}.{field}"))));
    };
    for (name, link) in &component.links.store {
        add(DataKind::Store, &link.to, &link.bucket, &format!("links.store.{name}"), ["to", "bucket"]);
    }
    for (name, link) in &component.links.queue {
        link.topics.iter().for_each(|topic| add(DataKind::Queue, &link.to, topic, &format!("links.queue.{name}"), ["to", "topics"]));
    }
    if let Some(trigger) = component.message_trigger() {
        add(DataKind::Queue, &trigger.from, &trigger.topic, "triggers.messages", ["from", "topic"]);
        trigger
            .dead_letter_topic()
            .into_iter()
            .for_each(|topic| add(DataKind::Queue, &trigger.from, topic, "triggers.messages", ["from", "deadLetter"]));
    }
    if let Some(mount) = &component.volume {
        add(DataKind::Volume, &mount.to, &volume::part_name(), "volume", ["to", "to"]);
    }
    used
}

/// For a check without a server: the links and triggers of `app` to a part that an object among `documents` lacks, or to a name close to
/// that of such an object. Any other name may exist in the cluster.
pub fn mistyped_links<'a>(app: &App, documents: impl Iterator<Item = &'a Document>) -> Vec<Problem> {
    let objects: Vec<_> = documents.filter_map(declared).filter(|(_, id, _)| id.namespace == app.metadata.namespace).collect();
    let mut problems = Vec::new();
    for (name, component) in &app.spec.components {
        // One mistyped name stands for all parts that the component uses of it.
        let mut mistyped = BTreeSet::new();
        for (part, _) in used_parts(component, &app.metadata.namespace) {
            let of_kind = || objects.iter().filter(|(kind, ..)| *kind == part.kind);
            let [kind, ..] = part.kind.words();
            let help = match of_kind().find(|(_, id, _)| *id == part.object) {
                Some((.., parts)) if parts.contains_key(&part.name) => continue,
                Some((.., parts)) => {
                    format!("the {kind} `{}` has: {}", part.object.name, parts.keys().map(Name::as_str).collect::<Vec<_>>().join(", "))
                }
                None => match near(part.object.name.as_str(), of_kind().map(|(_, id, _)| id.name.as_str())) {
                    Some(near) if mistyped.insert((part.kind, part.object.clone())) => {
                        format!("did you mean the {kind} `{near}`? Otherwise `{}` must exist in the cluster", part.object.name)
                    }
                    _ => continue,
                },
            };
            problems.push(
                Problem::new(Code::E0402, format!("component `{name}` uses the {part}, which these files do not declare")).help(help),
            );
        }
    }
    problems
}

/// E0433 for a consumer that leaves `count` messages, while the topic keeps other consumers.
pub fn dropped_backlog(topic: &TopicId, consumer: &str, count: Option<u64>) -> Problem {
    let message =
        format!("removing the consumer `{consumer}` drops {} of the topic `{topic}` that it has not handled", counted(count, "message"));
    let help = format!(
        "a rollback does not restore them; to keep them, wait until its lag is 0:   shoal queue ls{}",
        topic.queue.namespace.within()
    );
    Problem::new(Code::E0433, message).label(LOSES_DATA).at("spec.components").help(help)
}

/// `1 message`, `5 messages`, or `an unknown number of messages`.
pub fn counted(count: Option<u64>, noun: &str) -> String {
    match count {
        Some(1) => format!("1 {noun}"),
        Some(count) => format!("{count} {noun}s"),
        None => format!("an unknown number of {noun}s"),
    }
}

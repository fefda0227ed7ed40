//! The rules for Stores and Queues, and for the links and triggers that use them.

use super::{
    field_path::{component_path, join},
    finding::{Check, Finding, clip},
    operation::is_request_target,
};
use crate::{
    Code,
    app::Component,
    id::Name,
    kinds::Kind,
    limits::{BUCKET_BYTES_MIN, BUCKETS_MAX, MESSAGE_RETRIES_MAX, MESSAGES_IN_FLIGHT_MAX, PROVIDED_BYTES_MAX, STORAGE_BYTES_MAX},
    links::Links,
    problem::Problem,
    provider::{DatabaseUrl, Provider},
    quantity::{Bytes, Millis},
    queue::{MessageTrigger, Queue},
    store::Store,
};

/// The words in which Stores and Queues differ.
struct Words {
    kind: Kind,
    part: &'static str,
    lifetime: &'static str,
    without_lifetime: &'static str,
}

/// What is wrong with `store`.
pub(super) fn store(store: &Store) -> Vec<Finding> {
    let words = Words { kind: Kind::Store, part: "bucket", lifetime: "ttl", without_lifetime: "keys until they are deleted" };
    let mut check = Check::default();
    check.metadata(&store.metadata);
    check.parts(
        &words,
        (&store.metadata.name, store.spec.provider.as_ref()),
        store.spec.buckets.iter().map(|(name, bucket)| (name, bucket.ttl, bucket.max_bytes)),
    );
    check.findings
}

/// What is wrong with `queue`.
pub(super) fn queue(queue: &Queue) -> Vec<Finding> {
    let words = Words { kind: Kind::Queue, part: "topic", lifetime: "retention", without_lifetime: "messages until they are handled" };
    let mut check = Check::default();
    check.metadata(&queue.metadata);
    check.parts(
        &words,
        (&queue.metadata.name, queue.spec.provider.as_ref()),
        queue.spec.topics.iter().map(|(name, topic)| (name, topic.retention, topic.max_bytes)),
    );
    check.findings
}

impl Check {
    pub(super) fn provider(&mut self, kind: Kind, name: &Name, provider: Option<&Provider>) {
        if let Some(Err(help)) = provider.map(|provider| provider.url.parse::<DatabaseUrl>()) {
            let problem = Problem::new(Code::E0106, format!("`provider.url` of the {kind} `{name}` is not the URL of a database"));
            self.add(problem.label("invalid").help(help), "spec.provider.url".to_owned());
        }
    }

    /// The provider and the buckets or topics of the object `name`.
    fn parts<'a>(
        &mut self,
        words: &Words,
        (name, provider): (&Name, Option<&Provider>),
        parts: impl ExactSizeIterator<Item = (&'a Name, Option<Millis>, Bytes)>,
    ) {
        let Words { kind, part, lifetime, without_lifetime } = words;
        self.provider(*kind, name, provider);
        let most = if provider.is_some() { PROVIDED_BYTES_MAX } else { STORAGE_BYTES_MAX };
        if !(1..=BUCKETS_MAX).contains(&parts.len()) {
            let problem = Problem::new(Code::E0106, format!("the {kind} `{name}` has {} {part}s", parts.len()));
            self.add(problem.help(format!("declare 1 to {BUCKETS_MAX}:   {part}s: {{NAME: {{}}}}")), format!("spec.{part}s"));
        }
        for (own, kept_for, max_bytes) in parts {
            if !(BUCKET_BYTES_MIN..=most).contains(&max_bytes) {
                let problem = Problem::new(Code::E0106, format!("`maxBytes` of the {part} `{name}/{own}` is {max_bytes}"));
                let more = if provider.is_none() && max_bytes > most { "; a larger size requires a `provider`" } else { "" };
                let help = format!("write {BUCKET_BYTES_MIN} to {most}{more}");
                self.add(problem.label("out of range").help(help), format!("spec.{part}s.{own}.maxBytes"));
            }
            if kept_for == Some(Millis(0)) {
                let problem =
                    Problem::new(Code::E0106, format!("`{lifetime}` of the {part} `{name}/{own}` is 0, so it would keep nothing"));
                self.add(problem.help(format!("remove `{lifetime}` to keep {without_lifetime}")), format!("spec.{part}s.{own}.{lifetime}"));
            }
        }
    }

    /// All kinds of links share one set of names.
    pub(super) fn link_names(&mut self, name: &str, links: &Links) {
        let stores = links.store.keys().map(|link| ("store", link));
        for (kind, link) in stores.chain(links.queue.keys().map(|link| ("queue", link))) {
            let other = match () {
                () if links.http.contains_key(link) => "http",
                () if kind == "queue" && links.store.contains_key(link) => "store",
                () => continue,
            };
            let problem = Problem::new(Code::E0104, format!("component `{name}` has two links called `{link}`"));
            let problem = problem.label(format!("also under `{other}`")).help(format!("rename one: both would be http://{link}.internal/"));
            self.add_key(problem, component_path(name, &format!("links.{kind}.{link}")));
        }
    }

    pub(super) fn queues(&mut self, name: &str, component: &Component) {
        for (link, _) in component.links.queue.iter().filter(|(_, link)| link.topics.is_empty()) {
            let problem = Problem::new(Code::E0106, format!("the link `{link}` of component `{name}` has no topics"));
            self.add(problem.help("list the topics that it publishes to"), component_path(name, &format!("links.queue.{link}.topics")));
        }
        let Some(MessageTrigger { topic, path, max_in_flight, retries, dead_letter, .. }) = component.message_trigger() else { return };
        let at = component_path(name, "triggers.messages");
        if !is_request_target(path) {
            let problem = Problem::new(Code::E0106, format!("`{}` is not a path for the messages of component `{name}`", clip(path)));
            self.add(
                problem.label("invalid").help("write a path like /messages, in visible ASCII; encode other characters as %XX"),
                join(&at, "path"),
            );
        }
        if dead_letter.as_ref() == Some(topic) {
            let message = format!(
                "`deadLetter` of component `{name}` is the topic that it consumes, so a failed message would be redelivered forever"
            );
            self.add(Problem::new(Code::E0106, message).help("name another topic of the Queue"), join(&at, "deadLetter"));
        }
        let is_allowed = (1..=MESSAGES_IN_FLIGHT_MAX).contains(max_in_flight);
        self.outside(join(&at, "maxInFlight"), max_in_flight.to_string(), is_allowed, format!("1 to {MESSAGES_IN_FLIGHT_MAX}"));
        self.outside(join(&at, "retries"), retries.to_string(), *retries <= MESSAGE_RETRIES_MAX, format!("0 to {MESSAGE_RETRIES_MAX}"));
    }
}

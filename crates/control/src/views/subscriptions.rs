//! Which components consume which topics.

use std::collections::{BTreeMap, BTreeSet};

use model::{
    id::{ComponentId, Name, RevisionNumber},
    queue::TopicId,
};
use state::{AppFeature, AppRecord, Rollout, State, TopicRecord};
use storage::{DeclaredAt, command::TopicSettings};

use crate::admission::parse_revision::ParseRevision;

/// A topic with its consumers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subscriptions {
    pub settings: TopicSettings,
    /// Each with the messages that one of its instances handles at once.
    pub consumers: BTreeMap<ComponentId, u32>,
    /// For a consumer, the time of its oldest revision that consumes.
    pub declared_at: DeclaredAt,
}

impl Subscriptions {
    /// The consumers as the storage group knows them.
    pub fn names(&self) -> BTreeSet<String> {
        self.consumers.keys().map(consumer_name).collect()
    }
}

/// `APP/COMPONENT`. Part of the format of the storage group.
pub fn consumer_name(component: &ComponentId) -> String {
    format!("{}/{}", component.app.name, component.component)
}

pub fn settings_of(topic: &TopicRecord) -> TopicSettings {
    TopicSettings { id: topic.id, retention_ms: topic.limits.retention_ms, max_bytes: topic.limits.max_bytes }
}

/// All topics.
pub fn of_all_topics(state: &State, parsed: ParseRevision<'_>) -> Vec<Subscriptions> {
    let namespaces: BTreeSet<&Name> = state.queues().map(|queue| &queue.id.namespace).collect();
    if namespaces.is_empty() {
        return Vec::new();
    }
    let mut topics = BTreeMap::new();
    for queue in state.queues() {
        for topic in queue.topics.values() {
            let declared_at = DeclaredAt { retention: queue.changed_at, ..DeclaredAt::default() };
            topics.insert(topic.id, Subscriptions { settings: settings_of(topic), consumers: BTreeMap::new(), declared_at });
        }
    }
    let apps = state.apps_with(AppFeature::MessageTrigger).filter(|app| !app.is_deleting && namespaces.contains(&app.id.namespace));
    let revisions = apps.flat_map(|app| consuming_revisions(app).into_iter().filter_map(|number| state.revision(&app.id, number?)));
    // Most apps have no triggers. Skips parsing them.
    for revision in revisions.filter(|revision| revision.frozen.has_triggers()) {
        let Some(app) = parsed(revision) else { continue };
        for (name, component) in &app.spec.components {
            let Some(trigger) = component.message_trigger() else { continue };
            let topic = state.topic(&TopicId::new(&app.metadata.namespace, &trigger.from, &trigger.topic));
            if let Some(topic) = topic.and_then(|topic| topics.get_mut(&topic.id)) {
                let id = app.id().component(name.clone());
                let oldest = topic.declared_at.consumers.entry(consumer_name(&id)).or_insert(revision.at);
                *oldest = revision.at.min(*oldest);
                topic.consumers.insert(id, trigger.max_in_flight.min(component.resources.max_in_flight));
            }
        }
    }
    topics.into_values().collect()
}

/// The consumers of `queue` that a running release removes. Their backlog is dropped when it ends.
pub fn leaving_consumers(state: &State, queue: &model::id::ObjectId, parsed: ParseRevision<'_>) -> BTreeSet<String> {
    let mut leaving = BTreeSet::new();
    for record in state.apps_with(AppFeature::MessageTrigger).filter(|app| app.id.namespace == queue.namespace) {
        let consumers = |number: RevisionNumber| -> BTreeSet<(String, Name)> {
            let Some(app) = state.revision(&record.id, number).and_then(parsed) else { return BTreeSet::new() };
            let triggers = app.spec.components.iter().filter_map(|(name, one)| Some((name, one.message_trigger()?)));
            let own = triggers.filter(|(_, trigger)| trigger.from == queue.name);
            own.map(|(name, trigger)| (consumer_name(&record.id.component(name.clone())), trigger.topic.clone())).collect()
        };
        if let Some(old) = record.standby().or(record.serving.filter(|_| record.is_switching())) {
            leaving.extend(consumers(old).difference(&consumers(record.wanted)).map(|(consumer, _)| consumer.clone()));
        }
    }
    leaving
}

/// A component consumes from the moment its revision is wanted, so it misses nothing that is published during its rollout. If that fails beside a
/// serving revision, it stops: it would never handle a message, and keep all of them until the topic is full. The standby keeps its backlog for a
/// rollback.
pub(crate) fn consuming_revisions(app: &AppRecord) -> [Option<RevisionNumber>; 3] {
    let is_abandoned = matches!(app.rollout, Rollout::Failed { .. }) && app.serving.is_some();
    [(!is_abandoned).then_some(app.wanted), app.serving, app.standby()]
}

/// The revision that consumes once the rollout has ended.
pub(crate) fn lasting_revision(app: &AppRecord) -> Option<RevisionNumber> {
    consuming_revisions(app).into_iter().flatten().next()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::views::fixture::{deploy, state_view};

    #[test]
    fn a_failed_revision_consumes_only_while_no_other_serves() {
        let app = state_view(&[deploy("shop", "env: {}")]).state.apps().next().expect("an app").clone();
        let [first, second] = [1, 2].map(|number| Some(RevisionNumber(number)));
        let failed = Rollout::Failed { code: String::new(), message: String::new() };
        for (rollout, serving, expected) in
            [(Rollout::Progressing, first, [second, first]), (failed.clone(), first, [None, first]), (failed, None, [second, None])]
        {
            assert_eq!(consuming_revisions(&AppRecord { rollout, serving, wanted: RevisionNumber(2), ..app.clone() })[..2], expected);
        }
    }
}

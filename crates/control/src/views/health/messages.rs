//! The messages that a consumer has failed for good.

use api::v1::{HealthLevel, HealthReason, HealthSubject};
use model::{
    app::App,
    id::{Name, Timestamp},
    queue::{MessageTrigger, TopicId},
};
use state::State;
use storage::Contents;

use super::reason;

/// The messages of the topic with an id, as far as this server knows them without asking.
pub type TopicLookup = dyn Fn(&State, u64) -> Option<TopicCounts> + Send + Sync;

#[derive(Debug, Clone, Copy)]
pub struct TopicCounts {
    pub messages: u64,
    /// Failed messages that the topic keeps.
    pub failed: u64,
}

pub(crate) struct FailedMessages {
    pub(crate) text: String,
    pub(crate) help: String,
}

impl TopicCounts {
    pub fn of(contents: &dyn Contents, topic: u64) -> Self {
        Self { messages: contents.topic_stats(topic, Timestamp::default()).messages, failed: contents.failed_stats(topic).messages }
    }
}

pub(crate) fn reasons(state: &State, app: &App, lookup: &TopicLookup) -> Vec<HealthReason> {
    let triggers = app.spec.components.iter().filter_map(|(name, component)| Some((name, component.message_trigger()?)));
    let of = |(name, trigger)| {
        let found = failed_messages(state, &app.metadata.namespace, trigger, |topic| lookup(state, topic));
        found.into_iter().map(move |one| reason(HealthSubject::Messages, HealthLevel::Warning, name, one.text))
    };
    triggers.flat_map(of).collect()
}

/// The dead letters of `trigger`, and the failed messages that its topic keeps.
pub(crate) fn failed_messages(
    state: &State,
    namespace: &Name,
    trigger: &MessageTrigger,
    counts: impl Fn(u64) -> Option<TopicCounts>,
) -> Vec<FailedMessages> {
    let counts_of = |topic| counts(state.topic(&TopicId::new(namespace, &trigger.from, topic))?.id);
    let within = namespace.within();
    let dead = trigger.dead_letter.as_ref().and_then(|dead| {
        let count = Some(counts_of(dead)?.messages).filter(|count| *count > 0)?;
        let dead = format!("{}/{dead}", trigger.from);
        let help = format!("`shoal queue peek {dead}{within}` shows why they failed");
        Some(FailedMessages { text: format!("the dead-letter topic {dead} holds {}", counted(count)), help })
    });
    let kept = counts_of(&trigger.topic).map(|own| own.failed).filter(|count| *count > 0).map(|count| {
        let topic = format!("{}/{}", trigger.from, trigger.topic);
        let help =
            format!("`shoal queue peek {topic} --failed{within}` shows why; to deliver them again:   shoal queue retry {topic}{within}");
        FailedMessages { text: format!("the topic {topic} keeps {} that failed", counted(count)), help }
    });
    dead.into_iter().chain(kept).collect()
}

pub(crate) fn counted(messages: u64) -> String {
    format!("{messages} {}", if messages == 1 { "message" } else { "messages" })
}

//! When a topic has a new consumer. Until then its other consumers can finish a message, which deletes it.

use std::time::Duration;

use control::views::subscriptions::consumer_name;
use model::{id::AppId, queue::TopicId};
use state::State;
use tokio::time::{Instant, sleep, timeout_at};

use super::{databases::Surveyed, member::StorageMember};
use crate::limits::CONSUMER_SCAN_PAUSE_FACTOR;

/// Whether every message published from now on is kept for the consumers of the serving revision of `app`. What this server has applied is committed, so
/// its own replica is proof enough.
pub(crate) fn is_subscribed(member: &StorageMember, state: &State, app: &AppId) -> bool {
    let serving = state.app(app).and_then(|record| state.revision(app, record.routed_revision()?));
    // Before the storage group exists no message does, and topics begin with all their consumers.
    let Some(parsed) = serving.filter(|_| member.is_established()).and_then(|revision| member.apps.get(revision)) else { return true };
    let stored = member.consensus().ok().map(|consensus| consensus.state());
    parsed.spec.components.iter().all(|(name, component)| {
        let topic =
            component.message_trigger().and_then(|trigger| state.topic(&TopicId::new(&app.namespace, &trigger.from, &trigger.topic)));
        topic.is_none_or(|topic| {
            let consumer = consumer_name(&app.component(name.clone()));
            let surveyed = member.databases.surveyed(state, topic.id, |surveyed| match surveyed {
                Surveyed::Found(summary) => summary.0.get(&topic.id).is_some_and(|part| part.stats.consumers.contains_key(&consumer)),
                Surveyed::Unknown => false,
                // Nothing can be published, and a deploy must not wait for the database.
                Surveyed::Failed => true,
            });
            surveyed.unwrap_or_else(|| stored.as_ref().is_some_and(|stored| stored.0.has_consumer(topic.id, &consumer)))
        })
    })
}

/// Runs `step`, and waits for the pause that it returns or for a change of the control plane. Returns the rest of the pause: none.
pub(super) async fn again_on_change(member: &StorageMember, step: impl Future<Output = Duration>) -> Duration {
    let mut applied = member.replica.consensus.applied_index();
    let begin = Instant::now();
    let pause = step.await;
    let until = Instant::now() + pause;
    sleep((begin.elapsed() * CONSUMER_SCAN_PAUSE_FACTOR).min(pause)).await;
    match timeout_at(until, applied.changed()).await {
        // The control plane stops.
        Ok(Err(_)) => pause,
        _ => Duration::ZERO,
    }
}

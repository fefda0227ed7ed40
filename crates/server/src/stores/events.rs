//! Writes events about databases that fail, unknown data and failed messages, on the leader of the control plane.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use api::v1::DataOwner;
use control::data::{failed_messages::Notice, unknown};
use model::{id::Timestamp, queue::TopicId};
use state::{
    Command, EventKind, State,
    command::{CommandV1, DataEvent, DataEventKind},
};
use storage::{
    command::{FAILED_MESSAGES_SCHEMA, Operation, Session},
    queue::FailedStats,
};
use tokio::time::{Instant, sleep, timeout};

use super::{member::StorageMember, service::StoreService};
use crate::{
    clock,
    leading::while_deciding,
    limits::{
        DATABASE_EVENT_AFTER, DATABASE_SURVEY_EVERY, FAILED_MESSAGES_EVENT_EVERY, FAILED_WARNING_EVENT_AGE_MAX, HANDLER_MAX,
        UNKNOWN_DATA_EVERY,
    },
};

/// Runs until the process stops.
pub(crate) async fn run(stores: Arc<StoreService>) {
    let member = &stores.member;
    let lead = || async {
        tokio::join!(report_outages(member), report_unknown_data(member), report_failed_messages(&stores));
    };
    while_deciding(&member.replica, lead).await;
}

async fn report_outages(member: &StorageMember) {
    // By Store or Queue: whether it was reported as down, and when that was last true.
    let mut reported: BTreeMap<String, (bool, Instant)> = BTreeMap::new();
    loop {
        sleep(DATABASE_SURVEY_EVERY).await;
        let state = until(member, |state| state.provided().next().is_some() && !state.is_drill()).await;
        let mut earlier = std::mem::take(&mut reported);
        for provided in state.provided().collect::<Vec<_>>() {
            let object = format!("{}/{}", provided.kind.words()[0].to_lowercase(), provided.id);
            let (mut is_down, mut agreed_at) = earlier.remove(&object).unwrap_or_else(|| (was_down(&state, &object), Instant::now()));
            let failure = provided.parts.iter().find_map(|(_, part)| member.databases.failure(&state, *part));
            if failure.is_some() == is_down {
                agreed_at = Instant::now();
            } else if agreed_at.elapsed() >= DATABASE_EVENT_AFTER {
                (is_down, agreed_at) = (!is_down, Instant::now());
                match failure {
                    Some(error) => write(member, DataEventKind::DatabaseDown, object.clone(), error.to_string()).await,
                    None => write(member, DataEventKind::DatabaseUp, object.clone(), "its database can be used again".to_owned()).await,
                };
            }
            reported.insert(object, (is_down, agreed_at));
        }
    }
}

/// What an earlier leader has said.
fn was_down(state: &State, object: &str) -> bool {
    let kinds = state.events_after(0).filter(|event| event.object == object).map(|event| event.kind);
    kinds.filter(|kind| matches!(kind, EventKind::DatabaseDown | EventKind::DatabaseUp)).last() == Some(EventKind::DatabaseDown)
}

async fn report_unknown_data(member: &StorageMember) {
    let (mut seen, mut reported) = (BTreeSet::new(), BTreeSet::new());
    loop {
        let state = until(member, |state| state.storage_group().is_some()).await;
        let inventories = member.inventories(&state, |_| true).await;
        let declared = member.declared();
        let mut all = unknown::list(&declared.state, &declared.claims, &inventories.found);
        all.retain(|found| found.view.owner != DataOwner::Other);
        // One look may fall between the inventory and a deletion.
        let before = std::mem::replace(&mut seen, all.iter().map(|found| found.claim.clone()).collect());
        reported.retain(|claim| seen.contains(claim) || !inventories.failed.is_empty());
        all.retain(|found| before.contains(&found.claim) && reported.insert(found.claim.clone()));
        if let Some((first, others)) = all.split_first() {
            let more = if others.is_empty() { String::new() } else { format!(", and {} more", others.len()) };
            let message = format!("kept, although nothing declares it: {}{more}; see `shoal store unknown`", first.view);
            write(member, DataEventKind::UnknownData, "cluster".to_owned(), message).await;
        }
        drop((state, declared));
        sleep(UNKNOWN_DATA_EVERY).await;
    }
}

async fn report_failed_messages(stores: &StoreService) {
    let member = &stores.member;
    // By topic: what was said last, with the order of magnitude of its count, and when.
    let mut reported: BTreeMap<u64, ((Notice, Option<u32>), Instant)> = BTreeMap::new();
    // By topic: its count of dropped messages before its failed messages began to be displaced.
    let mut baselines: BTreeMap<u64, u64> = BTreeMap::new();
    loop {
        sleep(DATABASE_SURVEY_EVERY).await;
        let state = until(member, |state| state.has_schema(FAILED_MESSAGES_SCHEMA) && state.queues().next().is_some()).await;
        reported.retain(|_, (_, at)| at.elapsed() < FAILED_MESSAGES_EVENT_EVERY);
        baselines.retain(|id, _| state.queues().any(|queue| queue.topics.values().any(|topic| topic.id == *id)));
        for queue in state.queues().collect::<Vec<_>>() {
            for (name, topic) in &queue.topics {
                let Some((failed, total)) = failed_stats(member, &state, topic.id) else { continue };
                let dropped = total.saturating_sub(*baselines.entry(topic.id).or_insert(total));
                let now = clock::now();
                let notice = Notice::of(failed, dropped, now);
                if notice != Some(Notice::Dropping) {
                    baselines.insert(topic.id, total);
                }
                let Some(notice) = notice else {
                    reported.remove(&topic.id);
                    continue;
                };
                let said = (notice, dropped.checked_ilog2().filter(|_| notice == Notice::Dropping));
                let needs_warning = failed.needs_warning(now);
                let is_recent = |at: &Instant| !needs_warning || at.elapsed() < FAILED_WARNING_EVENT_AGE_MAX;
                if !reported.get(&topic.id).is_some_and(|(known, at)| *known == said && is_recent(at)) {
                    let message = notice.message(&TopicId { queue: queue.id.clone(), topic: name.clone() }, failed, dropped);
                    if !write(member, DataEventKind::FailedMessages, format!("queue/{}", queue.id), message).await {
                        continue;
                    }
                    reported.insert(topic.id, (said, Instant::now()));
                }
                if needs_warning {
                    record_warning(stores, topic.id).await;
                }
            }
        }
    }
}

/// Starts the time after which `topic` deletes failed messages. After a failure the topic still needs the warning, so the next round repeats it.
async fn record_warning(stores: &StoreService, topic: u64) {
    let session = Session { id: transport::random(), sequence: 1 };
    let recorded = timeout(HANDLER_MAX, stores.apply(session, vec![(0, Operation::WarnFailed { topic })])).await;
    tracing::debug!(topic, ?recorded, "tried to record a warning about failed messages");
}

/// With the count of the topic's dropped messages. None while this server does not know them.
fn failed_stats(member: &StorageMember, state: &State, topic: u64) -> Option<(FailedStats, u64)> {
    member.read_known(state, topic, |contents| {
        (contents.failed_stats(topic), contents.topic_stats(topic, Timestamp::default()).counters.dropped)
    })
}

/// The first state for which `condition` holds.
async fn until(member: &StorageMember, condition: impl Fn(&State) -> bool) -> State {
    member.wait_until(condition).await;
    member.replica.consensus.state().0.clone()
}

/// Returns whether the event is in the log.
async fn write(member: &StorageMember, kind: DataEventKind, object: String, message: String) -> bool {
    let event = DataEvent { at: clock::now(), kind, object, message };
    let proposed = member.replica.consensus.propose(Command::V1(CommandV1::DataEvent(event))).await;
    proposed.inspect_err(|error| tracing::debug!(%error, "cannot write an event about stored data")).is_ok()
}

//! Keeps the databases of providers open and surveyed. The leader of the storage group also gives their topics consumers, and removes old data.

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
};

use control::membership::storage_group::is_deleted;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use providers::{Part, Survey};
use storage::StoreError;
use tokio::time::{Instant, sleep, timeout};

use super::{
    databases::{Login, OpenDatabase, parts_of},
    member::StorageMember,
};
use crate::limits::{DATABASE_CLEANUP_MAX, DATABASE_SURVEY_EVERY, DATABASE_SURVEY_PAUSE};

/// Runs until the process stops. A slow database delays no other.
pub(crate) async fn run(member: Arc<StorageMember>) {
    let mut tending = FuturesUnordered::new();
    let mut tended = BTreeSet::new();
    let mut applied = member.replica.consensus.applied_index();
    loop {
        applied.mark_unchanged();
        {
            let state = member.replica.consensus.state();
            // A call gets the same error.
            state.0.provided().for_each(|provided| drop(member.databases.locate(&state.0, &provided)));
        }
        for open in member.databases.all() {
            if tended.insert(open.login.clone()) {
                tending.push(tend(&member, open));
            }
        }
        let changed = async {
            sleep(DATABASE_SURVEY_PAUSE).await;
            if applied.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            Some(login) = tending.next() => {
                member.databases.close(&login);
                tended.remove(&login);
            }
            () = changed => {}
        }
    }
}

/// Returns when no provider names the database any more, and the data of deleted Stores and Queues is gone or out of reach.
async fn tend(member: &StorageMember, open: Arc<OpenDatabase>) -> Login {
    let mut applied = member.replica.consensus.applied_index();
    let mut needed_at = Instant::now();
    loop {
        applied.mark_unchanged();
        let begin = Instant::now();
        let (parts, has_successor) = held_by(member, &open.login);
        let leads = member.consensus().is_ok_and(|log| log.leadership().borrow().is_leading());
        let mut worked = survey(member, &open, &parts, leads).await;
        if leads && worked.is_ok() {
            worked = remove_data(member, &open).await.map(|has_more| has_more || worked == Ok(true));
        }
        let has_more = worked.inspect_err(|error| tracing::debug!(%error, "cannot look after a database yet"));
        if !parts.is_empty() || has_more == Ok(true) {
            needed_at = Instant::now();
        } else if has_successor || !leads || has_more.is_ok() || needed_at.elapsed() >= DATABASE_CLEANUP_MAX {
            return open.login.clone();
        }
        // Leaves the locks to the writers for at least half of the time.
        sleep(begin.elapsed().clamp(DATABASE_SURVEY_PAUSE, DATABASE_SURVEY_EVERY)).await;
        if has_more != Ok(true) {
            let _ = timeout(DATABASE_SURVEY_EVERY, applied.changed()).await;
        }
    }
}

/// The buckets and topics behind `login`, and whether another login is in use for its URL.
fn held_by(member: &StorageMember, login: &Login) -> (Vec<Part>, bool) {
    let state = member.replica.consensus.state();
    let same_url = state.0.provided().filter(|provided| provided.provider.url == login.url);
    let (own, others): (Vec<_>, Vec<_>) = same_url.partition(|provided| Login::of(&state.0, provided) == *login);
    (own.iter().flat_map(parts_of).collect(), !others.is_empty())
}

/// Publishes what the database holds. Returns whether the leader has changed something since.
async fn survey(member: &StorageMember, open: &OpenDatabase, parts: &[Part], leads: bool) -> Result<bool, StoreError> {
    let named: Vec<&Part> = parts.iter().collect();
    let survey = Arc::new(open.database.survey(&named).await);
    open.survey.store(Some(survey.clone()));
    match &*survey {
        Ok(survey) if leads => {
            let missing: Vec<&Part> = parts.iter().filter(|part| !survey.has(part)).collect();
            for part in &missing {
                open.database.claim(part).await?;
            }
            Ok(configure_topics(member, open, parts, survey).await? || !missing.is_empty())
        }
        Ok(_) => Ok(false),
        Err(error) => Err(error.clone()),
    }
}

async fn configure_topics(member: &StorageMember, open: &OpenDatabase, parts: &[Part], survey: &Survey) -> Result<bool, StoreError> {
    let (index, topics) = member.subscriptions();
    let mut has_changed = false;
    for topic in topics.iter() {
        let Some(part) = parts.iter().find(|part| part.id == topic.settings.id) else { continue };
        let consumers = topic.names();
        if !survey.needs_configuration(topic.settings, &consumers, index.0) {
            continue;
        }
        open.database.configure(part, topic.settings, &consumers, index.0).await?;
        has_changed = true;
        let before = survey.summary.0.get(&part.id).into_iter().flat_map(|known| &known.stats.consumers);
        for (consumer, stats) in before.filter(|(name, _)| !consumers.is_empty() && !consumers.contains(*name)) {
            if let messages @ 1.. = stats.lag + stats.delayed {
                tracing::warn!(consumer, messages, "a consumer was removed from a topic before it had handled its messages");
            }
        }
    }
    Ok(has_changed)
}

/// Removes deleted buckets and topics, and some of what has expired. Returns whether more may be left.
async fn remove_data(member: &StorageMember, open: &OpenDatabase) -> Result<bool, StoreError> {
    let chores = open.database.chores().await?;
    let mut has_more = chores.has_garbage;
    for (part, has_expired) in &chores.parts {
        if is_deleted(&member.replica.state(), part.id) {
            if let messages @ 1.. = open.database.remove(part).await? {
                member.deleted_messages.fetch_add(messages, Ordering::Relaxed);
                tracing::warn!(messages, "a topic was deleted with its messages");
            }
            has_more = true;
        } else if *has_expired {
            open.database.expire(part).await?;
            has_more = true;
        }
    }
    if chores.has_garbage {
        open.database.collect_garbage().await?;
    }
    Ok(has_more)
}

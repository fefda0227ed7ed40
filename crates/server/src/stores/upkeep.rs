//! Keeps the databases of providers open and surveyed. The leader of the storage group also gives their topics consumers, and removes old data.

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use model::problem::chain;
use providers::{Part, Survey};
use state::command::Claim;
use storage::StoreError;
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout},
};

use super::{
    databases::{Login, OpenDatabase, parts_of},
    member::StorageMember,
};
use crate::limits::{DATABASE_CLEANUP_MAX, DATABASE_SURVEY_EVERY, DATABASE_SURVEY_PAUSE, STORAGE_BARRIER_MAX};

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
    let (surveyed, changed) = (Notify::new(), Notify::new());
    // Apart from the chores, which may wait for a commit as long as the database is sick.
    let keep_surveying = async {
        let mut applied = member.replica.consensus.applied_index();
        loop {
            applied.mark_unchanged();
            let (parts, _) = held_by(member, &open.login);
            let named: Vec<&Part> = parts.iter().collect();
            open.survey.store(Some(Arc::new(open.database.survey(&named).await)));
            surveyed.notify_one();
            sleep(DATABASE_SURVEY_PAUSE).await;
            tokio::select! {
                _ = timeout(DATABASE_SURVEY_EVERY, applied.changed()) => {}
                () = changed.notified() => {}
            }
        }
    };
    let keep_working = async {
        let mut needed_at = Instant::now();
        loop {
            surveyed.notified().await;
            let begin = Instant::now();
            let (parts, has_successor) = held_by(member, &open.login);
            let has_deletions = member.declared().claims.places_with_deletions().contains(&Some(open.login.url.clone()));
            let has_more =
                do_chores(member, &open, &parts).await.inspect_err(|error| tracing::debug!(%error, "cannot run database maintenance yet"));
            if !parts.is_empty() || has_more == Ok(true) {
                needed_at = Instant::now();
            } else if has_successor || !has_deletions || needed_at.elapsed() >= DATABASE_CLEANUP_MAX {
                return;
            }
            // Leaves the locks to the writers for at least half of the time.
            sleep(begin.elapsed().min(DATABASE_SURVEY_EVERY)).await;
            if has_more == Ok(true) {
                changed.notify_one();
            }
        }
    };
    tokio::select! {
        () = keep_surveying => {}
        () = keep_working => {}
    }
    open.login.clone()
}

/// The buckets and topics behind `login`, and whether another login is in use for its URL.
fn held_by(member: &StorageMember, login: &Login) -> (Vec<Part>, bool) {
    let state = member.replica.consensus.state();
    let same_url = state.0.provided().filter(|provided| provided.provider.url == login.url);
    let (own, others): (Vec<_>, Vec<_>) = same_url.partition(|provided| Login::of(&state.0, provided) == *login);
    (own.iter().flat_map(parts_of).collect(), !others.is_empty())
}

/// The work of the leader after a survey. Returns whether it has changed something.
async fn do_chores(member: &StorageMember, open: &OpenDatabase, parts: &[Part]) -> Result<bool, StoreError> {
    let leads = member.consensus().is_ok_and(|log| log.leadership().borrow().is_leading());
    let Some(survey) = open.survey.load_full().filter(|_| leads) else { return Ok(false) };
    let survey = (*survey).as_ref().map_err(StoreError::clone)?;
    let missing: Vec<&Part> = parts.iter().filter(|part| !survey.has(part)).collect();
    for part in &missing {
        open.database.claim(part).await?;
    }
    let has_configured = configure_topics(member, open, parts, survey).await?;
    Ok(remove_data(member, open, survey).await? || has_configured || !missing.is_empty())
}

async fn configure_topics(member: &StorageMember, open: &OpenDatabase, parts: &[Part], survey: &Survey) -> Result<bool, StoreError> {
    let change = |part: &Part, survey: &Survey| {
        let declared = member.declared();
        // A topic that the survey lacks may have unknown consumers.
        let wanted = declared.claims.configuration(part.id, Some(survey.holdings.get(&part.id)?))?;
        survey.needs_configuration(&wanted).then_some((wanted, declared.state.index()))
    };
    let mut has_changed = false;
    for part in parts {
        if survey.stalled.contains_key(&part.id) || change(part, survey).is_none() {
            continue;
        }
        let survey = open.database.survey(&[part]).await?;
        let stored_as_of = survey.configured_as_of(part.id);
        if stored_as_of > member.declared().state.index().0 {
            // Either this server lags, or the whole cluster went back to an older state.
            member.replica.consensus.read_barrier(STORAGE_BARRIER_MAX).await.map_err(|error| StoreError::Unavailable(chain(&error)))?;
        }
        let Some((wanted, index)) = change(part, &survey) else { continue };
        open.database.configure(part, &wanted, index.0.max(stored_as_of)).await?;
        has_changed = true;
        let before = survey.summary.0.get(&part.id).into_iter().flat_map(|known| &known.stats.consumers);
        for (consumer, stats) in before.filter(|(name, _)| !wanted.consumers.is_empty() && !wanted.consumers.contains(*name)) {
            if let messages @ 1.. = stats.lag + stats.delayed {
                tracing::warn!(consumer, messages, "a consumer was removed from a topic before it had handled its messages");
            }
        }
    }
    Ok(has_changed)
}

/// Removes deleted buckets and topics, and some of what has expired. Returns whether more may be left.
async fn remove_data(member: &StorageMember, open: &OpenDatabase, survey: &Survey) -> Result<bool, StoreError> {
    let chores = open.database.chores().await?;
    let mut has_more = chores.has_garbage;
    for (part, has_expired) in &chores.parts {
        if member.declared().claims.is_deleted(&Claim::Part { origin: part.origin, id: part.id }, &Some(open.login.url.clone())) {
            if let messages @ 1.. = open.database.remove(part).await? {
                member.deleted_messages.fetch_add(messages, Ordering::Relaxed);
                tracing::warn!(messages, "a topic was deleted with its messages");
            }
            has_more = true;
        } else if *has_expired && !survey.stalled.contains_key(&part.id) {
            open.database.expire(part).await?;
            has_more = true;
        }
    }
    if chores.has_garbage {
        open.database.collect_garbage().await?;
    }
    Ok(has_more)
}

//! The duties of the storage leader: members, the consumers of topics, and expired or deleted data.

use std::{collections::BTreeSet, sync::atomic::Ordering, time::Duration};

use api::peer::{STORAGE_REMOVE_PATH, STORAGE_TRANSFER_PATH};
use consensus::{MembershipError, TransferError};
use control::data::claims::part_claim;
use control::membership::{storage_group::next_step, voters::MemberGroup};
use model::{Code, id::NodeId, problem::chain};
use storage::{TopicConfiguration, command::Command};
use tokio::time::{Instant, sleep};

use super::{
    member::{StorageConsensus, StorageMember},
    subscribing::again_on_change,
};
use crate::{
    api_error::{ApiError, NO_LEADER},
    clock,
    limits::{READ_BARRIER_MAX, STORAGE_FOUNDING_CHECK_EVERY, STORAGE_MAINTENANCE_EVERY, STORAGE_REOPEN_PAUSE, TRANSFER_MAX},
};

/// Never returns.
pub(super) async fn run(member: &StorageMember, consensus: &StorageConsensus) {
    // Apart, so that a long backlog of expired keys does not delay a new member.
    tokio::join!(
        while_leading(consensus, || reconcile_members(member, consensus)),
        while_leading(consensus, || remove_data(member, consensus)),
        while_leading(consensus, || again_on_change(member, configure_topics(member, consensus)))
    );
}

/// Repeats `step` while this server leads; it returns the pause until its next run.
async fn while_leading<F: Future<Output = Duration>>(consensus: &StorageConsensus, step: impl Fn() -> F) {
    let mut leadership = consensus.leadership();
    while leadership.wait_for(|leadership| leadership.is_leading()).await.is_ok() {
        sleep(step().await).await;
    }
    std::future::pending().await
}

async fn reconcile_members(member: &StorageMember, consensus: &StorageConsensus) -> Duration {
    let idle = if member.is_established() { STORAGE_MAINTENANCE_EVERY } else { STORAGE_FOUNDING_CHECK_EVERY };
    let view = member.group_view(consensus);
    let (group, state) = view.replication(
        || member.leaving(),
        |status| {
            let state = member.replica.state();
            (MemberGroup::of(&state, status, &BTreeSet::new()), state)
        },
    );
    // The id of a node is the index of its join: this server's state may be older than a member.
    if group.voters.iter().chain(group.learners.iter().map(|(id, _)| id)).any(|id| id.0 > state.index().0) {
        return idle;
    }
    let Some(step) = next_step(&group, &member.control_voters()) else { return idle };
    match view.apply(&state, step).await {
        Ok(()) => tracing::info!(?step, "changed the members of the storage group"),
        Err(error) => {
            tracing::warn!(?step, error = %chain(&error), "cannot change the members of the storage group yet");
            return STORAGE_MAINTENANCE_EVERY;
        }
    }
    STORAGE_FOUNDING_CHECK_EVERY
}

/// Gives the topics the limits and consumers that the control plane has for them.
async fn configure_topics(member: &StorageMember, consensus: &StorageConsensus) -> Duration {
    member.leases.lock().remove_expired(clock::now());
    let (declared, holdings) = (member.declared(), consensus.state().0.holdings());
    let index = declared.state.index();
    for topic in declared.topics.iter().filter(|_| member.is_established()) {
        let stored = holdings.iter().find(|stored| stored.id == topic.settings.id);
        let Some(TopicConfiguration { settings, consumers, .. }) = declared.claims.configuration(topic.settings.id, stored) else {
            continue;
        };
        let needs_it = consensus.state().0.needs_configuration(settings, &consumers, index.0);
        if !needs_it || declared.state.provider_of(topic.settings.id).is_some() {
            continue;
        }
        let before = consensus.state().0.topic_stats(topic.settings.id, clock::now()).consumers;
        let command = Command::ConfigureTopicV2 { topic: settings, consumers: consumers.clone(), as_of: index.0 };
        if let Err(error) = consensus.propose(command).await {
            tracing::debug!(error = %chain(&error), "cannot change the consumers of a topic yet");
            return STORAGE_REOPEN_PAUSE;
        }
        for (consumer, stats) in before.iter().filter(|(name, _)| !consumers.is_empty() && !consumers.contains(*name)) {
            if let messages @ 1.. = stats.lag + stats.delayed {
                tracing::warn!(consumer, messages, "a consumer was removed from a topic before it had handled its messages");
            }
        }
    }
    STORAGE_MAINTENANCE_EVERY
}

/// Removes a deleted bucket or topic, or what has expired.
async fn remove_data(member: &StorageMember, consensus: &StorageConsensus) -> Duration {
    let now = clock::now();
    let command = {
        let stored = consensus.state();
        let declared = member.declared();
        let deleted = stored.0.holdings().into_iter().find(|holding| declared.claims.is_deleted(&part_claim(holding), &None));
        let deleted =
            deleted.map(|part| if part.is_topic { Command::DropTopic { topic: part.id } } else { Command::DropBucket { bucket: part.id } });
        deleted.or_else(|| stored.0.next_expiry().filter(|at| *at <= now).map(|_| Command::Expire { at: now }))
    };
    let Some(command) = command else { return STORAGE_MAINTENANCE_EVERY };
    let messages = if let Command::DropTopic { topic } = command {
        let stored = consensus.state();
        stored.0.topic_stats(topic, now).messages + stored.0.failed_stats(topic).messages
    } else {
        0
    };
    let proposed = consensus.propose(command).await;
    if proposed.is_ok() && messages > 0 {
        member.deleted_messages.fetch_add(messages, Ordering::Relaxed);
        tracing::warn!(messages, "a topic was deleted with its messages");
    }
    match proposed {
        Ok(_) if consensus.state().0.next_expiry().is_some_and(|at| at <= now) => Duration::ZERO,
        Ok(_) => STORAGE_MAINTENANCE_EVERY,
        Err(error) => {
            tracing::debug!(error = %chain(&error), "cannot remove expired or deleted data yet");
            STORAGE_REOPEN_PAUSE
        }
    }
}

/// Takes `node` out of the storage group before the control plane removes it: afterwards no server talks to it, and its vote or the only copy of a write
/// could be missing.
pub(crate) async fn remove_server(member: &StorageMember, node: NodeId) -> Result<(), ApiError> {
    at_leader(member, (STORAGE_REMOVE_PATH, node), || remove_as_leader(member, node)).await
}

/// Also true while there is no storage group.
pub(crate) fn is_led_by(member: &StorageMember, node: NodeId) -> bool {
    !member.is_established() || member.consensus().is_ok_and(|consensus| member.leader(&consensus) == Some(node.0))
}

pub(crate) async fn transfer_leadership(member: &StorageMember, to: NodeId) -> Result<(), ApiError> {
    if is_led_by(member, to) {
        return Ok(());
    }
    at_leader(member, (STORAGE_TRANSFER_PATH, to), || transfer_as_leader(member, to)).await
}

pub(crate) async fn transfer_as_leader(member: &StorageMember, to: NodeId) -> Result<(), ApiError> {
    if is_led_by(member, to) {
        return Ok(());
    }
    let (name, consensus) = (member.peers.name(to.0), member.consensus()?);
    let reason = match consensus.transfer_leadership(Some(to.0), TRANSFER_MAX).await {
        Ok(()) if member.leader(&consensus).is_none_or(|leader| leader == to.0) => return Ok(()),
        Ok(()) => "another server was elected".to_owned(),
        Err(TransferError::InvalidTarget { .. }) => format!("{name} is not a voter of the storage group yet"),
        Err(error) => chain(&error),
    };
    Err(ApiError::new(Code::E0407, reason, "try again in a moment"))
}

/// Runs `here` if this server leads, or else posts `node` to `path` at the leader. Tries again while that may help.
async fn at_leader<F>(member: &StorageMember, (path, node): (&str, NodeId), here: impl Fn() -> F) -> Result<(), ApiError>
where
    F: Future<Output = Result<(), ApiError>>,
{
    if !member.is_established() {
        return Ok(());
    }
    let until = Instant::now() + READ_BARRIER_MAX;
    loop {
        let outcome = match member.consensus().ok().and_then(|consensus| member.leader(&consensus)) {
            Some(leader) if leader == member.replica.node.0 => here().await,
            Some(leader) => member.peers.post_json(leader, path, &node).await,
            None => Err(ApiError::no_leader("no server leads the stores")),
        };
        match outcome {
            Err(error) if matches!(Code::parse(error.code()), Some(NO_LEADER | Code::E0407)) && Instant::now() < until => {
                sleep(STORAGE_MAINTENANCE_EVERY).await
            }
            ended => return ended,
        }
    }
}

pub(crate) async fn remove_as_leader(member: &StorageMember, node: NodeId) -> Result<(), ApiError> {
    let consensus = member.consensus()?;
    member.mark_leaving(node);
    match consensus.remove(node.0).await {
        Ok(()) | Err(MembershipError::UnknownMember { .. }) => Ok(()),
        Err(error @ MembershipError::NotLeader { .. }) => Err(ApiError::no_leader(&chain(&error))),
        Err(error) => {
            let message = format!("{} cannot leave the servers that hold the data of Stores: {}", member.peers.name(node.0), chain(&error));
            Err(match error {
                MembershipError::LastVoter { .. } => {
                    ApiError::new(Code::E0413, message, "wait until another server votes: `shoal store ls -o wide`")
                }
                _ => ApiError::new(
                    Code::E0407,
                    message,
                    "start the other servers first, or free their disks; `shoal member list` shows them",
                ),
            })
        }
    }
}

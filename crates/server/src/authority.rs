//! Follows the certificate authorities of the cluster: updates the identity of this server from the state and confirms the steps of a
//! rotation. `control::rotation` decides what is confirmed.

use std::sync::Arc;

use api::{
    node::HeldAuthorities,
    peer::{MEMBER_PATH, MemberRequest, RotationPhase as WirePhase},
};
use consensus::Leadership;
use control::rotation::{
    authority_set,
    progress::{RotationProgress, has_completed},
    view::{phase_from_api, phase_to_api},
};
use model::{
    id::{Index, NodeId, Timestamp},
    problem::chain,
};
use state::{
    Applied, Command,
    command::{CommandV1, ConfirmAuthority, NodeRole},
};
use tokio::time::{Instant, MissedTickBehavior, interval};
use transport::AuthorityDigest;

use crate::{
    api_error::ApiError,
    clock,
    context::ServerContext,
    limits::{MEMBERSHIP_CHECK_PAUSE, TICK},
    raft::replica::Replica,
};

/// The authority digest that tokens contain and clients pin.
pub(crate) fn pinned_digest(context: &ServerContext) -> AuthorityDigest {
    authority_set::pinned(&context.state()).unwrap_or_else(|| context.identity.current().authority().digest())
}

/// Runs until the process stops: after each entry, and periodically.
pub(crate) async fn run(context: Arc<ServerContext>) {
    let mut applied = context.replica.consensus.applied_index();
    let mut reported = context.live.changes();
    let mut leadership = context.replica.consensus.leadership();
    let mut renewed = context.identity.changes();
    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut leading = None;
    let mut refused = 0;
    loop {
        let ended = tokio::select! {
            () = context.replica.stop.cancelled() => return,
            changed = applied.changed() => changed.is_err(),
            changed = reported.changed() => changed.is_err(),
            changed = leadership.changed() => changed.is_err(),
            changed = renewed.changed() => changed.is_err(),
            _ = ticks.tick() => false,
        };
        if ended {
            return;
        }
        adopt_authorities(&context, &mut refused);
        let leader = leadership.borrow_and_update().clone();
        leading = if leader.is_leading() { leading.or_else(|| Some(Instant::now())) } else { None };
        if context.state().pending_confirmation().is_none() {
            continue;
        }
        if let Err(error) = confirm_progress(&context, &leader, leading).await {
            tracing::debug!(error = error.message(), "cannot confirm the CA rotation yet");
        }
        // Groups entries and reports, most of which do not concern the authority.
        tokio::time::sleep(MEMBERSHIP_CHECK_PAUSE).await;
    }
}

/// Updates the identity of this server from the state. `refused` is the version that failed and is not tried again.
fn adopt_authorities(context: &ServerContext, refused: &mut u64) {
    let state = context.state();
    let version = state.authorities().version.0;
    if version <= context.identity.current().authorities().version() || version == *refused {
        return;
    }
    let learned = authority_set::list(&state).map_err(|error| chain(&error)).and_then(|list| match list {
        Some(list) => context.identity.update_authorities(&list, &context.settings.identity_directory()).map_err(|error| chain(&error)),
        None => Ok(false),
    });
    match learned {
        Ok(true) => tracing::info!(authorities.version = version, "certificate authorities updated"),
        Ok(false) => {}
        Err(error) => {
            *refused = version;
            tracing::error!(error, authorities.version = version, "cannot use the certificate authorities of the cluster");
        }
    }
}

/// Confirms the current rotation step for this server; the leader confirms it for all nodes.
async fn confirm_progress(context: &Arc<ServerContext>, leader: &Leadership, leading: Option<Instant>) -> Result<(), ApiError> {
    let state = context.state();
    match (leader, leading) {
        (Leadership::Leading { .. }, Some(since)) => match rotation_progress(context, since).confirmation(&state) {
            Some(confirm) => propose(&context.replica, confirm).await,
            None => Ok(()),
        },
        (Leadership::Following { leader, .. }, _) => {
            let (Some(awaited), Some(signing)) = (state.pending_confirmation(), authority_set::signing(&state)) else { return Ok(()) };
            if !state.unconfirmed_holders().contains(&(context.replica.node, NodeRole::Server))
                || !has_completed(&held_authorities(context), signing, awaited)
            {
                return Ok(());
            }
            let request = MemberRequest::Confirm { node: context.replica.node, rotation: awaited.0, phase: phase_to_api(awaited.1) };
            context.peers.post_json::<serde_json::Value>(leader.id, MEMBER_PATH, &request).await.map(drop)
        }
        _ => Ok(()),
    }
}

fn held_authorities(context: &ServerContext) -> HeldAuthorities {
    let current = context.identity.current();
    HeldAuthorities { version: current.authorities().version(), shows: current.authority().digest() }
}

/// The rotation progress of all nodes; this server leads since `since`.
fn rotation_progress(context: &ServerContext, since: Instant) -> RotationProgress {
    let seen = context.live.reports().last;
    let progress = context.replica.consensus.progress();
    let (leading_for, now) = (since.elapsed(), clock::now());
    RotationProgress {
        own: (context.replica.node, held_authorities(context)),
        workers: seen.iter().map(|(node, seen)| (*node, (seen.at, seen.authorities.clone()))).collect(),
        servers: progress.iter().map(|known| (NodeId(known.id), known.last_response_age)).collect(),
        leading_for,
        leading_since: Timestamp(now.0.saturating_sub(leading_for.as_millis() as u64)),
        now,
    }
}

/// Records that server `node` has finished the phase.
pub(crate) async fn confirm_server(replica: &Replica, node: NodeId, rotation: Index, phase: WirePhase) -> Result<(), ApiError> {
    let state = replica.state();
    let phase = phase_from_api(phase);
    let confirmed = vec![(node, NodeRole::Server)];
    if state.pending_confirmation() != Some((rotation, phase)) || !state.unconfirmed_holders().contains(&(node, NodeRole::Server)) {
        // A lagging server repeats its confirmation.
        return Ok(());
    }
    propose(replica, ConfirmAuthority { at: clock::now(), rotation, phase, confirmed, unreachable: Vec::new() }).await
}

async fn propose(replica: &Replica, confirm: ConfirmAuthority) -> Result<(), ApiError> {
    let phase = confirm.phase;
    let proposed = replica.consensus.propose(Command::V1(CommandV1::ConfirmAuthority(confirm))).await?;
    if let Ok(Applied::AuthorityConfirmed { advanced: true, .. }) = proposed.1 {
        tracing::info!(phase = phase.word(), "the CA rotation advanced");
    }
    Ok(())
}

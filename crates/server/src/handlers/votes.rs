//! Who votes and who leads: promote, demote, spread the votes, transfer leadership.

use std::sync::Arc;

use api::{
    client::escape,
    v1::{MemberAnswer, TransferRequest},
};
use axum::{
    Extension,
    extract::{Path, State},
    http::Method,
};
use consensus::{MembershipError, TransferError};
use control::{
    admission::caller::Caller,
    membership::{
        vote_spread::{Reach, Seat, better_voters, needs_successor, next_move, successor},
        voters::VoterChange,
    },
};
use model::{Code, id::NodeId, problem::chain};
use state::command::ExternalAction;
use tokio::time::{Instant, sleep};

use super::members::{find_server, membership_error};
use crate::{
    api_error::ApiError,
    audit,
    context::ServerContext,
    extract::{Json, JsonResponse},
    forward,
    limits::{HANDLER_MAX, MEMBERS_HEARD_WAIT, TRANSFER_MAX},
    stores,
};

const WHO_COULD_LEAD: &str = "`shoal member list` shows which servers can become the leader";

pub(crate) async fn promote(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
) -> Result<JsonResponse<MemberAnswer>, ApiError> {
    let node = find_server(&context.state(), &name)?;
    let (is_voter, voters) = {
        let membership = context.replica.consensus.membership().borrow().clone();
        (membership.is_voter(node.id.0), membership.voters.len())
    };
    if !is_voter {
        give_vote(&context, &caller, node.id).await?;
    }
    // Also for a voter, so that an interrupted command can be repeated.
    record_choice(&context, VoterChange::Promoted, voters + usize::from(!is_voter)).await?;
    let message = if is_voter { format!("{name} is already a voter") } else { format!("{name} votes") };
    Ok(JsonResponse(MemberAnswer { message, node: name }))
}

pub(crate) async fn demote(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
) -> Result<JsonResponse<MemberAnswer>, ApiError> {
    let node = find_server(&context.state(), &name)?.id;
    if !context.replica.consensus.membership().borrow().is_voter(node.0) {
        return Ok(JsonResponse(MemberAnswer { message: format!("{name} is already a non-voter"), node: name }));
    }
    let seats = heard_seats(&context).await;
    let no_successor = || {
        let message = format!("{name} cannot give up its vote: no other server is ready to take it");
        ApiError::new(Code::E0413, message, "join another server first, and wait until `shoal member list` shows it")
    };
    let heir = needs_successor(&seats).then(|| successor(&seats, node).ok_or_else(no_successor)).transpose()?;
    if node == context.replica.node {
        // It transfers leadership, and the next leader takes its vote.
        return match context.replica.consensus.demote(node.0).await {
            Err(MembershipError::NotLeader { leader: Some(next) }) => {
                let request = forward::request_on_behalf_of(&caller, Method::POST, &format!("/v1/members/{}/demote", escape(&name)))?;
                context.peers.request_change(next.id, request, HANDLER_MAX).await.map(JsonResponse)
            }
            Err(error) => Err(membership_error(&name, "demoted", &error)),
            Ok(()) => Ok(JsonResponse(MemberAnswer { message: format!("{name} has no vote"), node: name })),
        };
    }
    if let Some(heir) = heir {
        give_vote(&context, &caller, heir).await?;
    } else {
        // First, or the leader would give the vote away again.
        record_choice(&context, VoterChange::Demoted, seats.iter().filter(|seat| seat.votes && seat.id != node).count()).await?;
    }
    take_vote(&context, &caller, node).await?;
    let instead = heir.map(|heir| format!("; {} votes instead", context.peers.name(heir.0))).unwrap_or_default();
    Ok(JsonResponse(MemberAnswer { message: format!("{name} has no vote{instead}"), node: name }))
}

/// After an interruption it can be repeated.
pub(crate) async fn spread(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
) -> Result<JsonResponse<MemberAnswer>, ApiError> {
    let node = context.peers.name(context.replica.node.0);
    let mut seats = heard_seats(&context).await;
    let Some((wanted, reach)) = better_voters(&seats, context.membership.reach).or_else(|| better_voters(&seats, Reach::Regions)) else {
        let message = "no vote has moved: no other choice among the reachable servers tolerates more failures".to_owned();
        return Ok(JsonResponse(MemberAnswer { message, node }));
    };
    if reach == Reach::Regions && context.membership.reach == Reach::Zones {
        let help = "restart the servers with   --profile wan   first; if the regions are close, use `shoal member promote` and `demote`";
        return Err(ApiError::new(Code::E0407, "votes in other regions would cause elections with the timeouts of `--profile lan`", help));
    }
    while let Some((id, votes)) = next_move(&seats, &wanted).map(|seat| (seat.id, !seat.votes)) {
        if votes {
            give_vote(&context, &caller, id).await?
        } else {
            take_vote(&context, &caller, id).await?
        }
        seats.iter_mut().filter(|seat| seat.id == id).for_each(|seat| seat.votes = votes);
    }
    let voters: Vec<String> = wanted.iter().map(|id| context.peers.name(id.0)).collect();
    let cost = if reach == Reach::Regions { "; every write now waits for a second region" } else { "" };
    Ok(JsonResponse(MemberAnswer { message: format!("the voters are {}{cost}", voters.join(", ")), node }))
}

/// A new leader has not yet heard from all members, and must not take them for unreachable.
async fn heard_seats(context: &ServerContext) -> Vec<Seat> {
    let end = Instant::now() + MEMBERS_HEARD_WAIT;
    loop {
        let seats = context.membership.seats(&context.state());
        if seats.iter().all(|seat| seat.is_ready) || Instant::now() >= end {
            return seats;
        }
        sleep(MEMBERS_HEARD_WAIT / 50).await;
    }
}

async fn record_choice(context: &ServerContext, change: VoterChange, voters: usize) -> Result<(), ApiError> {
    context.membership.record_choice(change, voters).await.map_err(|error| {
        ApiError::new(Code::E0407, format!("the number of voters was not recorded: {}", chain(&error)), "run the command again")
    })
}

async fn give_vote(context: &ServerContext, caller: &Caller, node: NodeId) -> Result<(), ApiError> {
    let name = context.peers.name(node.0);
    audit::record_intent(&context.write_queue, caller, ExternalAction::Promote, format!("member/{name}")).await?;
    context.replica.consensus.promote(node.0).await.map_err(|error| membership_error(&name, "promoted", &error))
}

async fn take_vote(context: &ServerContext, caller: &Caller, node: NodeId) -> Result<(), ApiError> {
    let name = context.peers.name(node.0);
    audit::record_intent(&context.write_queue, caller, ExternalAction::Demote, format!("member/{name}")).await?;
    context.replica.consensus.demote(node.0).await.map_err(|error| membership_error(&name, "demoted", &error))
}

/// Moves the leader of the control plane, and then that of the Stores and Queues to the same server.
pub(crate) async fn transfer(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Json(request): Json<TransferRequest>,
) -> Result<JsonResponse<MemberAnswer>, ApiError> {
    let to = request.to.as_deref().map(|name| find_server(&context.state(), name)).transpose()?.map(|node| node.id);
    let leads = to == Some(context.replica.node);
    if !leads || to.is_some_and(|to| !stores::maintenance::is_led_by(&context.stores.member, to)) {
        let object = request.to.as_ref().map_or_else(|| "leadership".to_owned(), |name| format!("member/{name}"));
        audit::record_intent_or_log(&context.write_queue, &caller, ExternalAction::Transfer, object).await?;
    }
    let leader = if leads { to } else { transfer_control(&context, to).await? };
    let name = leader.map_or_else(|| "another server".to_owned(), |id| context.peers.name(id.0));
    let mut message = format!("{name} leads{}", if leads { " already" } else { "" });
    if let Some(leader) = leader
        && let Err(error) = stores::maintenance::transfer_leadership(&context.stores.member, leader).await
    {
        message.push_str(&format!(", but not the Stores, Queues and Volumes: {}", error.message()));
    }
    Ok(JsonResponse(MemberAnswer { message, node: name }))
}

/// Returns the new leader, if it is known.
async fn transfer_control(context: &ServerContext, to: Option<NodeId>) -> Result<Option<NodeId>, ApiError> {
    let target = to.map_or_else(|| "the server".to_owned(), |id| context.peers.name(id.0));
    let outcome = context.replica.consensus.transfer_leadership(to.map(|id| id.0), TRANSFER_MAX).await;
    outcome.map_err(|error| match error {
        TransferError::NotLeader { .. } | TransferError::Failed { .. } => ApiError::no_leader(&chain(&error)),
        TransferError::Timeout { .. } => ApiError::in_doubt(&format!("{}; the reachable servers elect a leader", chain(&error))),
        TransferError::NoCandidate => not_transferred(&chain(&error)),
        TransferError::InvalidTarget { .. } => not_transferred(&format!("{target} has no vote")),
        TransferError::Unresponsive { .. } => not_transferred(&format!("{target} does not respond")),
    })?;
    match context.membership.overview(&context.state()).leader.filter(|leader| *leader != context.replica.node) {
        Some(other) if to.is_some_and(|to| to != other) => {
            let message = format!("{target} did not take over; {} was elected instead", context.peers.name(other.0));
            Err(ApiError::new(Code::E0407, message, WHO_COULD_LEAD))
        }
        leader => Ok(leader.or(to)),
    }
}

fn not_transferred(reason: &str) -> ApiError {
    ApiError::new(Code::E0407, format!("leadership was not transferred: {reason}"), WHO_COULD_LEAD)
}

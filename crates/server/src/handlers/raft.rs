//! Receives the consensus messages of both Raft groups.

use std::sync::Arc;

use axum::{
    Extension,
    body::Bytes,
    extract::{Request, State},
};
use bootstrap::founding::storage_group;
use model::{Code, id::NodeId};

use super::peer::PeerCaller;
use crate::{api_error::ApiError, context::ServerContext, limits::CONSENSUS_BYTES_MAX, raft::consensus_network::PROCESS_HEADER};

pub(crate) async fn control(
    State(context): State<Arc<ServerContext>>,
    Extension(from): Extension<PeerCaller>,
    request: Request,
) -> Result<Bytes, ApiError> {
    let (sender, message) = receive(&context, from, request).await?;
    context.replica.consensus.handle_message(sender.0, message).await.map_err(|error| rejected(sender, &error))
}

pub(crate) async fn storage(
    State(context): State<Arc<ServerContext>>,
    Extension(from): Extension<PeerCaller>,
    request: Request,
) -> Result<Bytes, ApiError> {
    let (sender, message) = receive(&context, from, request).await?;
    let Some(log) = context.stores.member.open_log() else {
        let reply = context.watermark.latest().storage.and_then(|saved| {
            let identity = storage_group::identity(context.settings.group, saved.generation, context.replica.node);
            consensus::reply_without_log(&message, identity, saved.acknowledgments)
        });
        return reply.ok_or_else(|| ApiError::new(Code::E0407, "the log of the stores is not open yet", ""));
    };
    log.handle_message(sender.0, message).await.map_err(|error| rejected(sender, &error))
}

async fn receive(context: &ServerContext, from: PeerCaller, request: Request) -> Result<(NodeId, Bytes), ApiError> {
    let sender = from.server()?.node;
    let process = request.headers().get(PROCESS_HEADER).and_then(|value| value.to_str().ok()?.parse().ok());
    let message = axum::body::to_bytes(request.into_body(), CONSENSUS_BYTES_MAX).await;
    let message = message.map_err(|error| ApiError::new(Code::E0408, format!("a consensus message was interrupted: {error}"), ""))?;
    if let Some(process) = process {
        context.senders.check(&context.peers, sender, process, &message).await?;
    }
    Ok((sender, message))
}

fn rejected(sender: NodeId, error: &std::io::Error) -> ApiError {
    ApiError::new(Code::E0408, format!("a consensus message of {sender} was rejected: {error}"), "")
}

//! Tracks whether the cluster key has been exported. An export is never undone, so servers copy the record from each other
//! without consensus.

use std::{sync::Arc, time::Duration};

use api::key_export::{KeyStatus, PEER_PATH};
use axum::{Extension, extract::State};
use bootstrap::backup::key_export;
use control::admission::caller::Caller;
use futures_util::future::join_all;
use model::Code;
use state::command::ExternalAction;

use crate::{api_error::ApiError, audit, context::ServerContext, extract::Json, handlers::peer::PeerCaller};

/// A server that is down delays `shoal doctor` and a backup by at most this long.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) async fn status(State(context): State<Arc<ServerContext>>) -> axum::Json<KeyStatus> {
    axum::Json(synchronize(&context).await)
}

/// Runs on the leader, after the client has written its copy.
pub(crate) async fn record(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
) -> Result<axum::Json<()>, ApiError> {
    audit::record_intent_or_log(&context.write_queue, &caller, ExternalAction::GiveKey, "cluster/key".to_owned()).await?;
    write_record(&context).await?;
    synchronize(&context).await;
    Ok(axum::Json(()))
}

pub(crate) async fn merge(
    State(context): State<Arc<ServerContext>>,
    Extension(from): Extension<PeerCaller>,
    Json(other): Json<KeyStatus>,
) -> Result<axum::Json<KeyStatus>, ApiError> {
    from.server()?;
    Ok(axum::Json(merge_all(&context, &[other]).await))
}

/// Exchanges the status with every server that responds.
async fn synchronize(context: &ServerContext) -> KeyStatus {
    let own = local_status(context);
    let servers: Vec<u64> = context.state().servers().map(|server| server.id.0).filter(|id| *id != context.replica.node.0).collect();
    let mut calls = Vec::new();
    for server in servers {
        calls.push(tokio::time::timeout(PEER_TIMEOUT, context.peers.post_json::<KeyStatus>(server, PEER_PATH, &own)));
    }
    let others: Vec<KeyStatus> = join_all(calls).await.into_iter().flatten().flatten().collect();
    merge_all(context, &others).await
}

async fn merge_all(context: &ServerContext, others: &[KeyStatus]) -> KeyStatus {
    let mut own = local_status(context);
    if !own.exported && others.iter().any(|other| other.exported && other.key_id == own.key_id) {
        own.exported = true;
        // A full disk must not prevent a backup. The next exchange writes the record again.
        let _ = write_record(context).await;
    }
    own
}

fn local_status(context: &ServerContext) -> KeyStatus {
    let key = context.cluster_key.id();
    KeyStatus { key_id: key.to_string(), exported: key_export::is_recorded(&context.settings.data, key) }
}

async fn write_record(context: &ServerContext) -> Result<(), ApiError> {
    let (data, key) = (context.settings.data.clone(), context.cluster_key.id());
    let written = tokio::task::spawn_blocking(move || key_export::record(&data, key)).await.unwrap_or_else(|error| Err(error.into()));
    written
        .map_err(|error| ApiError::new(Code::E0406, format!("cannot write {}: {error}", key_export::FILE), "free disk space on the leader"))
}

//! Streams a snapshot of the cluster. `bootstrap::backup` defines the file format.

pub(crate) mod key_export;

use std::{
    fs::File,
    io::{self, BufWriter, Write},
    sync::Arc,
    time::Duration,
};

use api::v1::SnapshotQuery;
use axum::{
    Extension,
    body::Body,
    extract::State,
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use bootstrap::backup::{BackupInfo, BackupWriter, PartKind};
use bootstrap::founding::{replicated_state::ReplicatedState, storage_group::ReplicatedStorage};
use bytes::Bytes;
use control::admission::caller::Caller;
use futures_util::stream;
use model::{Code, id::Digest};
use tokio::{
    runtime::Handle,
    sync::{
        Semaphore,
        mpsc::{self, error::SendTimeoutError},
    },
};

use crate::{
    api_error::{ApiError, NO_LEADER},
    artifact_replication::Search,
    clock,
    context::ServerContext,
    current_state,
    extract::Query,
    handlers::peer,
    limits::{READ_BARRIER_MAX, SNAPSHOT_MISSING_MAX, SNAPSHOT_PIECE_BYTES, SNAPSHOT_PIECES_MAX, SNAPSHOT_STALL_MAX, SNAPSHOTS_SENT_MAX},
    listener::request_source::RequestSource,
};

/// Below the data directory: when a snapshot was saved last, in milliseconds since 1970.
const SAVED_FILE: &str = "control/backed-up";

/// Limits concurrent snapshots: a slow reader blocks a thread.
static SENDING: Semaphore = Semaphore::const_new(SNAPSHOTS_SENT_MAX);

pub(crate) async fn save(
    State(context): State<Arc<ServerContext>>,
    (Extension(caller), Extension(source)): (Extension<Caller>, Extension<RequestSource>),
    Query(query): Query<SnapshotQuery>,
) -> Result<Response, ApiError> {
    if query.keys && (caller.by_token || source != RequestSource::Socket) {
        let help = "run the command on a server, as the user of the server, with   --data-dir DIR   or save without --with-keys";
        let refused =
            ApiError::new(Code::E0421, "the cluster key is only sent to the owner of a server's data directory, over its socket", help);
        return Err(refused.status(StatusCode::FORBIDDEN));
    }
    if query.keys {
        peer::record_key_export(&context).await?;
    }
    if context.state().has_stores_or_queues() {
        // Also if the caller accepts a stale state, which could lack a bucket that holds data.
        current_state::wait(&context.replica, Some(&caller)).await.map_err(|error| {
            let help = "a snapshot with Stores, Queues or Volumes needs a majority of the servers; without one, stop a server and \
                        copy its data directory";
            ApiError::new(NO_LEADER, error.message(), help).status(StatusCode::SERVICE_UNAVAILABLE)
        })?;
    } else if *context.replica.consensus.health().borrow() != consensus::Health::Working {
        // This server falls behind while the cluster continues, so its state must not replace a backup.
        current_state::wait(&context.replica, Some(&caller)).await?;
    }
    let permit =
        SENDING.try_acquire().map_err(|_| ApiError::new(Code::E0407, "other snapshots are being sent", "try again in a moment"))?;
    let export =
        context.replica.consensus.export_state().ok_or_else(|| ApiError::new(Code::E0407, "the log is empty", "try again in a moment"))?;
    // A backup without the data of its Stores would look complete, so it is refused.
    let has_data = export.machine().0.has_stores_or_queues();
    let stored = if has_data { context.stores.member.current_within(READ_BARRIER_MAX).await?.export_state() } else { None };
    let artifacts = if query.artifacts { collect_artifacts(&context, &export).await? } else { SnapshotArtifacts::default() };
    let (pieces, sent) = mpsc::channel(SNAPSHOT_PIECES_MAX);
    let runtime = Handle::current();
    tokio::task::spawn_blocking(move || {
        let _permit = permit;
        let errors = pieces.clone();
        if let Err(error) = write_snapshot(
            &context,
            &export,
            stored.as_ref(),
            &query,
            &artifacts,
            PieceSender { pieces, runtime, send_timeout: SNAPSHOT_STALL_MAX },
        ) {
            tracing::warn!(error = %error, "a snapshot was aborted");
            // The reader detects the truncated file by this error or by the missing end.
            let _ = errors.try_send(Err(error));
        }
    });
    let body = Body::from_stream(stream::unfold(sent, async |mut sent: mpsc::Receiver<io::Result<Bytes>>| {
        sent.recv().await.map(|piece| (piece, sent))
    }));
    Ok(([(header::CONTENT_TYPE, "application/octet-stream")], body).into_response())
}

/// Only the client knows whether its file is complete.
pub(crate) async fn note_saved(State(context): State<Arc<ServerContext>>) -> Result<axum::Json<()>, ApiError> {
    let failed = |error| ApiError::new(Code::E0406, format!("cannot write {SAVED_FILE}: {error}"), "free some space on this server");
    tokio::fs::write(context.settings.data.join(SAVED_FILE), clock::now().0.to_string()).await.map(axum::Json).map_err(failed)
}

/// Since the last [`note_saved`] on this server, or else since the cluster began.
pub(super) fn age_seconds(context: &ServerContext) -> u64 {
    let saved_at = std::fs::read_to_string(context.settings.data.join(SAVED_FILE)).ok().and_then(|text| text.parse().ok());
    let since = saved_at.map(model::id::Timestamp).or_else(|| Some(context.state().cluster()?.created_at));
    since.map_or(0, |since| clock::now().millis_since(since) / 1_000)
}

/// The artifacts of all kept revisions.
#[derive(Debug, Default)]
struct SnapshotArtifacts {
    stored: Vec<Digest>,
    /// Needed by a running app, and not available on any server. The snapshot is written without them.
    missing: Vec<Digest>,
}

async fn collect_artifacts(
    context: &Arc<ServerContext>,
    export: &consensus::StateExport<ReplicatedState>,
) -> Result<SnapshotArtifacts, ApiError> {
    let mut found = SnapshotArtifacts::default();
    let state = export.machine().0.clone();
    // In a blocking task: this reads every kept revision.
    let (named, active) = tokio::task::spawn_blocking(move || (state.artifacts(), state.active_artifacts())).await.unwrap_or_default();
    for digest in named {
        let search = context.artifacts.fetch(&digest).await.map_err(|error| context.artifacts.api_error(error))?;
        if search == Search::Stored {
            found.stored.push(digest);
        } else if active.contains(&digest) {
            found.missing.push(digest);
        }
    }
    if !found.missing.is_empty() {
        tracing::warn!(artifacts.missing = found.missing.len(), "a snapshot is missing artifacts that no server has");
    }
    Ok(found)
}

fn write_snapshot(
    context: &ServerContext,
    export: &consensus::StateExport<ReplicatedState>,
    stored: Option<&consensus::StateExport<ReplicatedStorage>>,
    query: &SnapshotQuery,
    artifacts: &SnapshotArtifacts,
    out: PieceSender,
) -> io::Result<()> {
    let info = BackupInfo {
        format: if stored.is_some() { bootstrap::backup::FORMAT_WITH_STORES } else { bootstrap::backup::FORMAT },
        cluster: context.settings.cluster.to_string(),
        index: export.index(),
        state_hash: Digest(export.machine().0.hash()),
        saved_at: clock::now().0,
        release: env!("CARGO_PKG_VERSION").to_owned(),
        artifacts: query.artifacts.then_some(artifacts.stored.len() as u64),
        missing: artifacts.missing.iter().copied().take(SNAPSHOT_MISSING_MAX).collect(),
        with_keys: query.keys,
    };
    let mut writer = BackupWriter::begin(BufWriter::with_capacity(SNAPSHOT_PIECE_BYTES, out), &info)?;
    if query.keys {
        writer.part(&PartKind::Key, context.cluster_key.to_bytes().as_slice())?;
    }
    writer.stream(&PartKind::State, |part| export.write(part))?;
    if let Some(stored) = stored {
        writer.stream(&PartKind::Storage, |part| stored.write(part))?;
    }
    for digest in &artifacts.stored {
        writer.part(&PartKind::Artifact(*digest), File::open(context.artifacts.local.path(digest))?)?;
    }
    writer.finish().map(drop)
}

/// Sends the snapshot to the response body.
struct PieceSender {
    pieces: mpsc::Sender<io::Result<Bytes>>,
    runtime: Handle,
    /// Longest wait for the client to read.
    send_timeout: Duration,
}

impl Write for PieceSender {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let piece = self.pieces.send_timeout(Ok(Bytes::copy_from_slice(bytes)), self.send_timeout);
        self.runtime.block_on(piece).map_err(|error| match error {
            SendTimeoutError::Timeout(_) => io::Error::new(io::ErrorKind::TimedOut, "the client stopped reading"),
            SendTimeoutError::Closed(_) => io::ErrorKind::BrokenPipe.into(),
        })?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: a client that stops reading frees the thread and gets a truncated file.
    #[tokio::test(flavor = "multi_thread")]
    async fn stalled_reader_frees_the_thread() {
        let (pieces, mut sent) = mpsc::channel(1);
        let outward = |pieces| PieceSender { pieces, runtime: Handle::current(), send_timeout: Duration::from_millis(1) };
        let mut slow = outward(pieces);
        let result = tokio::task::spawn_blocking(move || (slow.write(b"first"), slow.write(b"second"))).await.expect("it ends");
        assert_eq!((result.0.ok(), result.1.map_err(|error| error.kind())), (Some(5), Err(io::ErrorKind::TimedOut)));
        assert_eq!(sent.recv().await.and_then(Result::ok).as_deref(), Some(b"first".as_slice()));
        assert!(sent.recv().await.is_none(), "the stream ends");

        let (pieces, sent) = mpsc::channel(1);
        let mut gone = outward(pieces);
        drop(sent);
        let result = tokio::task::spawn_blocking(move || gone.write(b"first")).await.expect("it ends");
        assert_eq!(result.map_err(|error| error.kind()), Err(io::ErrorKind::BrokenPipe));
    }
}

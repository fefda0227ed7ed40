//! Receives one upload into a temporary file and verifies its digest.

use std::{fs, io, path::PathBuf};

use api::limits::ARTIFACT_BYTES_MAX;
use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use model::{Code, id::Digest};
use sha2::Digest as _;
use tokio::{io::AsyncWriteExt, runtime::Handle, task::JoinHandle, time::timeout};

use crate::artifacts::limits::{BODY_IDLE_MAX, DISK_OPERATION_MAX, FLUSH_EVERY_BYTES, UPLOADS_MAX};

/// The remedy for a write that a disk has refused.
pub const DISK_HELP: &str = "free space under the data directory of that server, or repair its disk; nothing was changed";

/// An upload that failed. Nothing of it is stored.
#[derive(Debug, thiserror::Error)]
pub enum UploadError {
    #[error("the upload exceeds the limit of {ARTIFACT_BYTES_MAX} bytes")]
    TooLarge,
    /// The content does not match the digest.
    #[error("the upload for {wanted} has the digest {found}")]
    Mismatch {
        /// The digest of the request.
        wanted: Digest,
        /// The digest of the content.
        found: Digest,
    },
    /// The client stopped sending.
    #[error("the upload was interrupted: {message}")]
    Interrupted { message: String },
    #[error("cannot store the artifact")]
    Storage(#[from] io::Error),
    /// The store is full of referenced artifacts.
    #[error("the artifact store is full: kept revisions need all {count} artifacts with {bytes} bytes")]
    Full { count: usize, bytes: u64 },
    /// All upload slots are taken.
    #[error("too many concurrent uploads: this token has reached its limit, or all {UPLOADS_MAX} slots are taken")]
    Busy,
}

impl UploadError {
    /// Whether the storage of this server is at fault, so that another server may succeed.
    pub fn is_storage_fault(&self) -> bool {
        matches!(self, Self::Storage(_) | Self::Full { .. })
    }

    pub fn code(&self) -> Code {
        match self {
            Self::TooLarge => Code::E0409,
            Self::Mismatch { .. } => Code::E0209,
            Self::Interrupted { .. } => Code::E0408,
            Self::Storage(_) => Code::E0406,
            Self::Full { .. } => Code::E0405,
            Self::Busy => Code::E0407,
        }
    }

    /// How the user can fix it.
    pub fn help(&self) -> &'static str {
        match self {
            Self::TooLarge => "strip debug information: `wasm-tools strip x.wasm -o y.wasm`",
            Self::Mismatch { .. } => "the file changed during the upload: upload it again",
            Self::Interrupted { .. } => "upload it again",
            Self::Storage(_) => DISK_HELP,
            Self::Full { .. } => "delete apps that are not needed any more, or start the server with a larger `--artifact-bytes`",
            Self::Busy => "try again in a moment",
        }
    }
}

/// Deleted when dropped, unless it was renamed.
pub(crate) struct TemporaryFile(pub(crate) PathBuf);

impl TemporaryFile {
    /// In a blocking task, because the disk may be stalled.
    pub(crate) fn remove(&self) -> JoinHandle<()> {
        let path = self.0.clone();
        tokio::task::spawn_blocking(move || {
            // It may have been renamed, or never created.
            if let Err(error) = fs::remove_file(&path)
                && error.kind() != io::ErrorKind::NotFound
            {
                tracing::warn!(path = %path.display(), error = %error, "cannot delete a partial upload");
            }
        })
    }
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        // Without a runtime the process is ending, and the next start deletes the file.
        if Handle::try_current().is_ok() {
            drop(self.remove());
        }
    }
}

/// Writes the upload into `sink`, verifies `digest` and returns the size.
pub(crate) async fn receive<E: std::fmt::Display>(
    pieces: impl Stream<Item = Result<Bytes, E>>,
    digest: &Digest,
    sink: &mut tokio::fs::File,
) -> Result<u64, UploadError> {
    let mut pieces = std::pin::pin!(pieces);
    let mut size = 0u64;
    let mut unflushed = 0;
    let mut hash = sha2::Sha256::new();
    let silent = |_| UploadError::Interrupted { message: format!("no data for {} s", BODY_IDLE_MAX.as_secs()) };
    while let Some(piece) = timeout(BODY_IDLE_MAX, pieces.next()).await.map_err(silent)? {
        let piece = piece.map_err(|error| UploadError::Interrupted { message: error.to_string() })?;
        size += piece.len() as u64;
        if size > ARTIFACT_BYTES_MAX {
            return Err(UploadError::TooLarge);
        }
        hash.update(&piece);
        unless_stalled(sink.write_all(&piece)).await?;
        unflushed += piece.len();
        if unflushed >= FLUSH_EVERY_BYTES {
            unless_stalled(sink.sync_data()).await?;
            unflushed = 0;
        }
    }
    unless_stalled(sink.flush()).await?;
    let found = Digest(hash.finalize().into());
    if found == *digest { Ok(size) } else { Err(UploadError::Mismatch { wanted: *digest, found }) }
}

/// Limits the time of one disk operation.
pub(crate) async fn unless_stalled<T>(operation: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let stalled =
        |_| io::Error::new(io::ErrorKind::TimedOut, format!("a write or fsync has not returned for {} s", DISK_OPERATION_MAX.as_secs()));
    timeout(DISK_OPERATION_MAX, operation).await.map_err(stalled)?
}

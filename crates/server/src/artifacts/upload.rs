//! Receives one upload into a temporary file and verifies its digest.

use std::{fs, io, path::PathBuf};

use api::limits::ARTIFACT_BYTES_MAX;
use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use model::{Code, id::Digest};
use sha2::Digest as _;
use tokio::{
    io::{AsyncWrite, AsyncWriteExt},
    time::timeout,
};

use crate::artifacts::limits::{BODY_IDLE_MAX, UPLOADS_MAX};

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
    #[error("too many concurrent uploads: of this token, or all {UPLOADS_MAX} slots are taken")]
    Busy,
}

impl UploadError {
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
            Self::Storage(_) => "free disk space under the data directory; nothing was changed",
            Self::Full { .. } => "delete apps that are not needed any more, or start the server with a larger `--artifact-bytes`",
            Self::Busy => "try again in a moment",
        }
    }
}

/// Deleted when dropped, unless it was renamed.
pub(crate) struct TemporaryFile(pub(crate) PathBuf);

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        // An upload that is cancelled while its file is created or renamed leaves none.
        if let Err(error) = fs::remove_file(&self.0)
            && error.kind() != std::io::ErrorKind::NotFound
        {
            tracing::warn!(path = %self.0.display(), error = %error, "cannot delete a partial upload");
        }
    }
}

/// Writes the upload into `sink`, verifies `digest` and returns the size.
pub(crate) async fn receive<E: std::fmt::Display>(
    pieces: impl Stream<Item = Result<Bytes, E>>,
    digest: &Digest,
    sink: &mut (impl AsyncWrite + Unpin),
) -> Result<u64, UploadError> {
    let mut pieces = std::pin::pin!(pieces);
    let mut size = 0u64;
    let mut hash = sha2::Sha256::new();
    let silent = |_| UploadError::Interrupted { message: format!("no data for {} s", BODY_IDLE_MAX.as_secs()) };
    while let Some(piece) = timeout(BODY_IDLE_MAX, pieces.next()).await.map_err(silent)? {
        let piece = piece.map_err(|error| UploadError::Interrupted { message: error.to_string() })?;
        size += piece.len() as u64;
        if size > ARTIFACT_BYTES_MAX {
            return Err(UploadError::TooLarge);
        }
        hash.update(&piece);
        sink.write_all(&piece).await?;
    }
    sink.flush().await?;
    let found = Digest(hash.finalize().into());
    if found == *digest { Ok(size) } else { Err(UploadError::Mismatch { wanted: *digest, found }) }
}

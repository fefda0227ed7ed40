//! The error that ends the control plane.

use std::io;

use bootstrap::founding::{first_entry::FirstEntryError, membership_check::MembershipProblem};
use model::Code;
use tokio::task::JoinError;

use crate::artifacts::is_disk_full;

/// The control plane cannot start or must stop.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The log cannot be opened.
    #[error("cannot open the log of the control plane")]
    Log(#[from] consensus::OpenError),
    /// The log failed while running; a restart reads what was stored.
    #[error("the log of the control plane has failed: {message}")]
    LogFailed {
        /// The reason.
        message: String,
    },
    /// The state of this server differs from that of the majority.
    #[error("{message}")]
    Diverged {
        /// The difference, and what to do.
        message: String,
    },
    /// This server must not continue under its ID.
    #[error(transparent)]
    Barred(MembershipProblem),
    /// A background task ended unexpectedly; a restart starts all of them again.
    #[error("a task of the control plane ended unexpectedly: {message}")]
    TaskEnded {
        /// The reason, if known.
        message: String,
    },
    /// A file or socket cannot be used.
    #[error("cannot {attempt}")]
    Io {
        /// The attempted action.
        attempt: String,
        /// The reason.
        source: io::Error,
    },
    /// The certificate or the key of this server cannot be used.
    #[error("cannot use the identity of this server: {message}")]
    Identity {
        /// The reason.
        message: String,
    },
    /// The node cannot be written into the state.
    #[error("cannot join node `{node}`: {message}")]
    Join {
        /// The node's name.
        node: String,
        /// The reason.
        message: String,
    },
}

impl From<FirstEntryError> for RunError {
    fn from(error: FirstEntryError) -> Self {
        match error {
            FirstEntryError::Join { node, message } => Self::Join { node, message },
            FirstEntryError::Io { attempt, source } => Self::Io { attempt: attempt.to_owned(), source },
        }
    }
}

impl RunError {
    pub(crate) fn task_ended(ended: Result<(), JoinError>) -> Self {
        Self::TaskEnded { message: ended.map_or_else(|error| error.to_string(), |()| "it returned".to_owned()) }
    }

    /// How the user can fix it.
    pub fn help(&self) -> &'static str {
        match self {
            Self::Log(consensus::OpenError::Version { .. }) => "start the version of shoal that wrote it",
            Self::Log(_) if self.code() == Code::E0607 => "free some space",
            Self::Log(_) => {
                "start the latest version of shoal that ran on this data directory; if that is this version, keep a copy of the \
                 directory; then, if other servers remain, start this server with   --join HOST --token-file FILE --replace NAME   on \
                 an empty directory, or restore a single server from a snapshot:   shoal snapshot restore FILE --data-dir DIR"
            }
            _ => "see the log of the node",
        }
    }

    /// The error code, such as `E0406`.
    pub fn code(&self) -> Code {
        match self {
            Self::Log(consensus::OpenError::Log { source, .. }) if is_disk_full(source) => Code::E0607,
            Self::Log(consensus::OpenError::Entry { .. } | consensus::OpenError::Gap { .. } | consensus::OpenError::Version { .. }) => {
                Code::E0603
            }
            Self::Io { source, .. } if is_disk_full(source) => Code::E0607,
            Self::Identity { .. } => Code::E0609,
            Self::Barred(_) => Code::E0611,
            Self::Diverged { .. } => Code::E0618,
            Self::Log(_) | Self::LogFailed { .. } | Self::TaskEnded { .. } | Self::Io { .. } | Self::Join { .. } => Code::E0406,
        }
    }
}

//! Why a worker does not start or ends.

use std::io;

use crate::limits::CERTIFICATES_WAIT_MAX;

/// The worker cannot start, or has failed.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// A trusted proxy is not a network.
    #[error("`{text}` is not a network")]
    Network {
        /// What was given.
        text: String,
    },
    /// A file or socket cannot be used.
    #[error("cannot {attempt}")]
    Io {
        /// What was tried.
        attempt: &'static str,
        /// Why.
        source: io::Error,
    },
    /// The worker's key or certificate cannot be used.
    #[error("cannot use the identity of this worker: {message}")]
    Identity {
        /// Why.
        message: String,
    },
    /// The engine does not start.
    #[error("cannot start the engine")]
    Engine(#[from] runtime::StartError),
    /// A task of the worker ended while the others ran.
    #[error("a task of the worker ended: {words}")]
    TaskEnded {
        /// How.
        words: String,
    },
    /// The supervisor passed an HTTPS socket but no certificates.
    #[error("the supervisor sent no certificates within {} s", CERTIFICATES_WAIT_MAX.as_secs())]
    Certificates,
    /// The next worker starts without the saved assignment.
    #[error("the cluster has lost log entries that this worker had already acted on")]
    HistoryLost,
    /// The gateway does not start.
    #[error("cannot start the gateway")]
    Gateway(#[from] gateway::BindError),
}

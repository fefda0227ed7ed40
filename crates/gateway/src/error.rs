//! Why a request to an instance failed. Must never build a response: `refusal.rs` maps these errors to status and code.

use model::Code;

/// Any error.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Why the backend service has no response. The kind determines the response, the code goes to the access log, the
/// message to the debug log only.
#[derive(Debug, thiserror::Error)]
#[error("{code}: {message}")]
pub struct CallError {
    /// Determines the response.
    pub kind: CallErrorKind,
    /// `E03xx`.
    pub code: Code,
    /// One sentence.
    pub message: String,
    /// Whether the request may be retried.
    pub retry: Retry,
}

impl CallError {
    /// The error of a request whose instance was stopped before it answered.
    pub(crate) fn instance_stopped() -> Self {
        let message = "the instance was stopped before it responded".to_owned();
        Self { kind: CallErrorKind::Timeout, code: Code::E0512, message, retry: Retry::No }
    }
}

/// Whether a failed request may be retried.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retry {
    /// The component may have processed it: only idempotent requests without a body are retried.
    Broken,
    /// It was not read: any method may be retried on another node.
    Unread,
    /// It must not be retried.
    No,
}

/// The kind of failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallErrorKind {
    /// The component trapped, ran out of memory or sent no response: a 500 without text of the guest.
    Failed,
    /// It took too long: 504.
    Timeout,
    /// The instance or the node has no room for another request: 503, with the code.
    Overloaded,
    /// The request has waited in the queue of another node, which gives it back so that it can try the others.
    Returned,
    /// The instance stopped before it accepted the request: 503.
    Gone,
    /// The other node is unreachable, or the connection to it broke: 502. Several failures in a row eject the node.
    Unreachable,
    /// An upstream has no response of a target: 502, 504 or 508, with the code. It never counts against a node.
    BadGateway,
}

impl CallErrorKind {
    /// The message for the client.
    pub(crate) fn message(self) -> &'static str {
        match self {
            Self::Failed => "the component failed",
            Self::Timeout => "the component did not answer in time",
            Self::Overloaded | Self::Returned => "the node is overloaded",
            Self::Gone => "the instance went away",
            Self::Unreachable => "the node of the instance cannot be reached",
            Self::BadGateway => "the upstream failed",
        }
    }
}

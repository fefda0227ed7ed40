//! Errors of API calls: not reachable, rejected, or invalid response.

use std::{io, path::PathBuf, time::Duration};

use http::StatusCode;
use model::Code;
use transport::DialError;

use super::server_address::Server;
use crate::v1::{ErrorBody, ErrorDetail};

/// The server does not know whether the write took effect.
pub(super) const IN_DOUBT: Code = Code::E0431;

/// Longer lines are HTML pages.
const ERROR_LINE_BYTES_MAX: usize = 200;

/// A failed API call.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// No server listens there. Nothing was sent: safe to retry.
    #[error("cannot reach the server at {server}")]
    Unreachable {
        /// The server.
        server: Server,
        /// The cause.
        source: io::Error,
    },
    /// None of the servers is reachable. Nothing was sent: safe to retry.
    #[error("cannot reach any server: {}", list_unreachable(.tried))]
    NoneReachable {
        /// One `Unreachable` per server.
        tried: Vec<ClientError>,
    },
    /// The server has no certificate of the pinned cluster. Nothing was sent.
    #[error("{server} is not a server of the cluster that was pinned")]
    Untrusted {
        /// The server.
        server: Server,
        /// What is wrong with the certificate.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The connection ended before the complete response. The call may have taken effect.
    #[error("the server at {server} closed the connection")]
    Broken {
        /// The server.
        server: Server,
        /// The cause.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// No response in time. The call may have taken effect.
    #[error("the server at {server} gave no answer within {}", seconds(*.after))]
    Deadline {
        /// The server.
        server: Server,
        /// The timeout.
        after: Duration,
    },
    /// A write may have taken effect: a try was interrupted, and no later one showed the result.
    #[error("it is not known whether the change was applied")]
    InDoubt {
        /// The last error with an unknown outcome.
        source: Box<ClientError>,
    },
    /// The server rejected the call.
    #[error("{}", .error.message)]
    Refused {
        /// The HTTP status.
        status: StatusCode,
        /// The error in the response.
        error: Box<ErrorDetail>,
    },
    /// The response is invalid.
    #[error("the server at {server} sent an invalid response")]
    Unreadable {
        /// The server.
        server: Server,
        /// The cause.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// A local file cannot be read.
    #[error("cannot read {}", .path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// A local file exceeds the size limit.
    #[error("{} is {size} bytes; an artifact may have {max}", .path.display())]
    TooLarge {
        /// The file.
        path: PathBuf,
        /// Its size in bytes.
        size: u64,
        /// The limit in bytes.
        max: u64,
    },
    /// The address is invalid.
    #[error("`{text}` is not a server: write https://HOST:PORT, http://HOST:PORT or unix:PATH")]
    Address {
        /// The address.
        text: String,
    },
}

impl ClientError {
    /// The error code: from the server, or for the connection error.
    pub fn code(&self) -> &str {
        let code = match self {
            Self::Unreachable { .. } | Self::NoneReachable { .. } | Self::Broken { .. } | Self::Deadline { .. } => Code::E0605,
            Self::InDoubt { .. } => IN_DOUBT,
            Self::Untrusted { .. } => Code::E0610,
            Self::Refused { error, .. } => return &error.code,
            Self::Unreadable { .. } | Self::Address { .. } => Code::E0408,
            Self::File { .. } => Code::E0207,
            Self::TooLarge { .. } => Code::E0208,
        };
        code.as_str()
    }

    /// Whether the call may have taken effect without a response.
    pub(super) fn may_have_taken_effect(&self) -> bool {
        matches!(self, Self::Broken { .. } | Self::Deadline { .. })
    }

    /// Whether a retry or another server may succeed.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Unreachable { .. } | Self::NoneReachable { .. } | Self::Broken { .. } | Self::Deadline { .. } => true,
            Self::Refused { status, .. } => *status == StatusCode::SERVICE_UNAVAILABLE,
            Self::InDoubt { .. }
            | Self::Untrusted { .. }
            | Self::Unreadable { .. }
            | Self::File { .. }
            | Self::TooLarge { .. }
            | Self::Address { .. } => false,
        }
    }

    /// Maps dial errors. `Unreachable` allows a try with the next server, `Untrusted` does not.
    pub(super) fn from_dial(server: &Server, error: DialError) -> Self {
        let unreachable = |source| Self::Unreachable { server: server.clone(), source };
        match error {
            DialError::Resolve { source, .. } | DialError::Connect { source, .. } | DialError::Disconnected { source, .. } => {
                unreachable(source)
            }
            DialError::Timeout { .. } => unreachable(io::ErrorKind::TimedOut.into()),
            other => Self::Untrusted { server: server.clone(), source: Box::new(other) },
        }
    }

    pub(super) fn refused(server: &Server, status: StatusCode, body: &[u8]) -> Self {
        match serde_json::from_slice::<ErrorBody>(body) {
            Ok(body) => Self::Refused { status, error: Box::new(body.error) },
            Err(_) => Self::Unreadable { server: server.clone(), source: format!("status {status}{}", first_line(body)).into() },
        }
    }
}

fn seconds(span: Duration) -> String {
    format!("{} s", span.as_secs())
}

/// The first line of a plain text body, for example from a proxy.
fn first_line(body: &[u8]) -> String {
    let line = std::str::from_utf8(body).ok().and_then(|text| text.lines().next()).map(str::trim);
    let line = line.filter(|line| !line.is_empty() && line.len() <= ERROR_LINE_BYTES_MAX && !line.contains(char::is_control));
    line.map_or_else(|| " without an error body".to_owned(), |line| format!(": {line}"))
}

/// All servers with the cause, in one line.
fn list_unreachable(tried: &[ClientError]) -> String {
    let one = |error: &ClientError| match error {
        ClientError::Unreachable { server, source } => format!("{server} ({source})"),
        other => other.to_string(),
    };
    tried.iter().map(one).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_first_line_of_plain_text_errors() {
        let check = |body: &[u8], expected: &str| assert_eq!(first_line(body), expected);
        check(b"this port speaks TLS: use https:// in place of http://\n", ": this port speaks TLS: use https:// in place of http://");
        check(b"", " without an error body");
        check(b"\x1b[2J", " without an error body");
        check(&[b'x'; 201], " without an error body");
    }
}

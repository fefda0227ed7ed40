//! Why a peer's certificate was rejected: a message for operators and a TLS alert for the peer.

use model::id::Timestamp;

use crate::{
    clock::rfc3339,
    identity::{ClusterId, NodeIdentity},
};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CertificateRefusal {
    #[error("its certificate cannot be read: {0}")]
    Malformed(String),
    /// The certificate is for another cluster.
    #[error("its certificate is for cluster {theirs}, and this is cluster {ours}")]
    WrongCluster {
        /// Not verified.
        theirs: ClusterId,
        ours: ClusterId,
    },
    #[error("its certificate was not signed by the CA of cluster {ours}")]
    UnknownIssuer { ours: ClusterId },
    /// The certificate has another purpose.
    #[error("its certificate has another purpose: {0}")]
    Purpose(String),
    /// The certificate names no node, or several.
    #[error("its certificate does not identify exactly one node")]
    NoIdentity,
    /// Expired, and the member list does not contain the node.
    #[error(
        "the certificate of {identity} expired at {}, and this machine's clock shows {}; one of the two clocks is wrong, or the node was offline too long",
        rfc3339(*not_after), rfc3339(*now)
    )]
    Expired { identity: NodeIdentity, not_after: Timestamp, now: Timestamp },
    /// Not valid yet, and the member list does not contain the node.
    #[error(
        "the certificate of {identity} is valid from {} on, and this machine's clock shows {}; correct the wrong clock",
        rfc3339(*not_before), rfc3339(*now)
    )]
    NotYetValid { identity: NodeIdentity, not_before: Timestamp, now: Timestamp },
    /// Signed by a replaced authority, and the member list does not contain the node.
    #[error(
        "the certificate of {identity} was signed by a CA that this cluster has replaced; create a new join token and let the node join again"
    )]
    RetiredAuthority { identity: NodeIdentity },
    /// The node was removed from the cluster.
    #[error("{identity} was removed from the cluster; to return, it must join again with an empty data directory")]
    Removed { identity: NodeIdentity },
    /// The member list has another key for the node.
    #[error("the key of {identity} does not match the key registered in the cluster")]
    KeyMismatch {
        /// Not verified.
        identity: NodeIdentity,
    },
    /// Another node answered.
    #[error("{found} answered instead of {expected}")]
    UnexpectedPeer { expected: String, found: NodeIdentity },
    /// The chain does not contain the pinned authority.
    #[error("its CA does not match the pinned CA")]
    NotPinned,
    #[error("it presents no certificate")]
    NoCertificate,
}

impl CertificateRefusal {
    /// The TLS alert is all the peer learns.
    pub(crate) fn to_tls(&self) -> rustls::Error {
        use rustls::CertificateError as Tls;
        rustls::Error::InvalidCertificate(match self {
            Self::Malformed(_) => Tls::BadEncoding,
            Self::WrongCluster { .. } | Self::UnknownIssuer { .. } | Self::NotPinned | Self::RetiredAuthority { .. } => Tls::UnknownIssuer,
            Self::Purpose(_) => Tls::InvalidPurpose,
            Self::NoIdentity | Self::UnexpectedPeer { .. } => Tls::NotValidForName,
            Self::Expired { .. } => Tls::Expired,
            Self::NotYetValid { .. } => Tls::NotValidYet,
            Self::Removed { .. } => Tls::Revoked,
            Self::KeyMismatch { .. } | Self::NoCertificate => Tls::ApplicationVerificationFailure,
        })
    }
}

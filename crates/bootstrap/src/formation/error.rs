//! Errors of cluster formation with their codes and remedies.

use std::{io, path::PathBuf};

use model::Code;
use transport::{AuthorityDigest, TokenError};

#[derive(Debug, thiserror::Error)]
pub enum FormationError {
    #[error("cannot form a cluster: {0}")]
    Token(#[from] TokenError),
    #[error("cannot form a cluster: it takes a formation token, the same on every machine")]
    NoToken,
    #[error(
        "cannot form a cluster: this data directory is bound, by another formation token, to the cluster with the authority {authority}"
    )]
    OtherBinding { authority: AuthorityDigest },
    #[error("cannot form a cluster: {0}")]
    Refused(#[from] FormationRefusal),
    #[error("cannot {attempt} {}", path.display())]
    File {
        /// `read`, `write`, `remove`.
        attempt: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    #[error("cannot listen while the cluster is being formed")]
    Listen(#[source] io::Error),
    /// The temporary certificate cannot be created.
    #[error("cannot create the certificate of this machine: {why}")]
    Credentials { why: String },
}

impl FormationError {
    /// None for errors of the system.
    pub fn code(&self) -> Option<Code> {
        match self {
            Self::Token(_) | Self::NoToken | Self::OtherBinding { .. } => Some(Code::E0619),
            Self::Refused(refusal) => Some(refusal.code()),
            Self::File { .. } | Self::Listen(_) | Self::Credentials { .. } => None,
        }
    }

    /// The remedy; empty if there is none.
    pub fn help(&self) -> String {
        match self {
            Self::Token(_) | Self::NoToken => {
                "make one with   shoal formation-token create --out FILE   give every machine the same file, and name it with --token-file"
                    .to_owned()
            }
            Self::OtherBinding { .. } => {
                "start it with the token it was started with first, or give it an empty directory with   --data-dir DIR".to_owned()
            }
            Self::Refused(refusal) => refusal.help(),
            Self::File { .. } | Self::Listen(_) | Self::Credentials { .. } => String::new(),
        }
    }
}

/// An error that no change on the other machines can resolve.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FormationRefusal {
    /// All addresses answered, and none is this machine.
    #[error("none of the addresses in --peers ({}) leads to this machine: each answered, and each is another", .peers.join(", "))]
    NotListed { peers: Vec<String> },
    #[error("{one} and {other} of --peers both lead to this machine")]
    DuplicateAddress { one: String, other: String },
    #[error("{peer} belongs to a cluster already, and this machine, whose data directory is empty, does not found a second one")]
    PeerInCluster { peer: String },
}

impl FormationRefusal {
    pub fn code(&self) -> Code {
        match self {
            Self::NotListed { .. } | Self::DuplicateAddress { .. } => Code::E0620,
            Self::PeerInCluster { .. } => Code::E0621,
        }
    }

    pub fn help(&self) -> String {
        match self {
            Self::NotListed { .. } => {
                "put the address by which the others reach this machine into --peers, on every machine; behind translation name it also with --advertise-peer"
                    .to_owned()
            }
            Self::DuplicateAddress { .. } => "name each machine once, in the same way on every machine".to_owned(),
            Self::PeerInCluster { peer } => format!(
                "join it: make a token on one of its servers with   shoal join-token create server   and start this one with   --join {peer} --token-file FILE   in place of --expect and --peers (and with --replace NAME when it takes its own place again)"
            ),
        }
    }
}

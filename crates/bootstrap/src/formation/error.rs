//! Errors of cluster formation with their codes and remedies.

use std::{io, path::PathBuf};

use model::Code;
use transport::{AuthorityDigest, TokenError};

#[derive(Debug, thiserror::Error)]
pub enum FormationError {
    #[error("cannot form a cluster: {0}")]
    Token(#[from] TokenError),
    #[error("cannot form a cluster: every machine needs the same formation token")]
    NoToken,
    #[error("cannot form a cluster: this data directory is bound, by another formation token, to the cluster with the CA {authority}")]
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
                "create a token with   shoal formation-token create --out FILE   give every machine the same file, and pass it with --token-file"
                    .to_owned()
            }
            Self::OtherBinding { .. } => {
                "start it with its original token, or give it an empty directory with   --data-dir DIR".to_owned()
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
    #[error("none of the addresses in --peers ({}) belongs to this machine: a different machine answered at each address", .peers.join(", "))]
    NotListed { peers: Vec<String> },
    #[error("{one} and {other} in --peers are both addresses of this machine")]
    DuplicateAddress { one: String, other: String },
    #[error("{peer} already belongs to a cluster, and this machine, whose data directory is empty, will not create a second cluster")]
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
                "put the address by which the others reach this machine into --peers, on every machine; behind NAT, also set it with --advertise-peer"
                    .to_owned()
            }
            Self::DuplicateAddress { .. } => "name each machine once, in the same way on every machine".to_owned(),
            Self::PeerInCluster { peer } => format!(
                "join it: create a token on one of its servers with   shoal join-token create server   and start this server with   --join {peer} --token-file FILE   in place of --expect and --peers (and with --replace NAME if it was a member before)"
            ),
        }
    }
}

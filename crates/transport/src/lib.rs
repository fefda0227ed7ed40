//! Node identity and secure transport: certificates, the cluster's CA, mutual TLS that tolerates wrong clocks, join tokens, sealed
//! secrets.
//!
//! Only this crate uses rustls between nodes. It authenticates callers; the crates that use it handle authorization. It does not depend
//! on Raft or HTTP routes.
//!
//! Start with [`NodeIdentity`], [`Authority`] and [`MemberList`], then [`Acceptor`] and [`Dialer`].

mod accept;
mod authorities;
mod authority;
mod certificate;
mod channel;
mod clock;
mod credentials;
mod dial;
mod digest;
mod files;
#[cfg(test)]
mod fixture;
mod formation;
mod identity;
mod key;
mod limits;
mod members;
mod pinned;
mod refusal;
mod request;
#[cfg(test)]
mod rotation_tests;
mod seal;
mod tcp;
#[cfg(test)]
mod tests;
mod text;
mod tls;
mod token;
mod verify;

pub use accept::{AcceptError, Accepted, Acceptor, AcceptorConfig, ClientAuth};
pub use authorities::{Authorities, AuthoritiesError, AuthorityList, AuthorityParts};
pub use authority::{Authority, AuthorityError, IssueParams};
pub use certificate::{AuthorityCertificate, CertificateError, Validity};
pub use channel::{Body, Channel, ChannelConfig, ChannelError, Delivery, FlowControl, body, empty_body};
pub use clock::{Clock, SystemClock};
pub use credentials::{Credentials, CredentialsError, LiveCredentials};
pub use dial::{DialError, Dialer, ExpectedPeer};
pub use digest::{AuthorityDigest, KeyDigest};
pub use files::FileError;
pub use formation::{FormationToken, Proof, nonce};
pub use identity::{ClusterId, NodeIdentity, Role};
pub use key::{KeyError, KeyPair, PublicKey};
pub use limits::{AUTHORITY_LIFETIME, BACKDATE, HANDSHAKE_TIMEOUT, NODE_LIFETIME, PING_INTERVAL, PING_TIMEOUT, RETIRED_MAX};
pub use members::{MemberList, MemberStatus, MembersError, SharedMemberList};
pub use pinned::{AuthorityPin, PinnedConnection, dial_pinned, dial_unverified, fetch_authority};
pub use refusal::CertificateRefusal;
pub use request::RequestError;
pub use seal::{ClusterKey, KeyId, SealContext, SealError, Sealed};
pub use tcp::connect_tcp;
pub use text::{InvalidText, random};
pub use tls::{Caller, Protocol, Stream, VerifiedPeer};
pub use token::{ApiToken, JoinToken, TokenError, TokenHash, TokenId};

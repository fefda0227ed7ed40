//! Connections of clients without a certificate, which know the digest of the cluster's authority from a join token or
//! a saved context. Nothing is sent before the server's certificate is verified.

use std::{sync::Arc, time::Duration};

use rustls::pki_types::CertificateDer;
use tokio::time::timeout;

use crate::{
    authorities::Authorities,
    certificate::{AuthorityCertificate, TlsSide},
    clock::Clock,
    dial::{ClientSettings, DialError, ExpectedPeer, client_handshake, connect},
    digest::AuthorityDigest,
    identity::DOMAIN,
    members::MemberList,
    refusal::CertificateRefusal,
    tls::{Protocol, Stream, VerifiedPeer, Verifier},
    verify::{self, PresentedChain},
};

#[derive(Debug, Clone)]
pub struct AuthorityPin {
    /// SHA-256 of the authority's certificate.
    pub authority: AuthorityDigest,
    pub clock: Arc<dyn Clock>,
    pub protocol: Protocol,
    /// Time for connecting and handshake together; at most [`crate::HANDSHAKE_TIMEOUT`].
    pub connect_max: Duration,
}

/// A verified connection to a server of the pinned cluster, safe for secrets.
#[derive(Debug)]
pub struct PinnedConnection {
    pub stream: Stream,
    /// The authority that signed the server's certificate: the pinned one or a successor.
    pub authority: AuthorityCertificate,
    pub server: VerifiedPeer,
}

/// Connects to `to` (`host:port`) and verifies that a server of the pinned cluster answers. Sends only the handshake
/// before.
pub async fn dial_pinned(to: &str, pin: &AuthorityPin) -> Result<PinnedConnection, DialError> {
    let digest = pin.authority;
    let (stream, (authority, server)) = dial(to, pin.protocol, pin.clock.clone(), pin.connect_max, move |others| {
        let authority = others.iter().find(|other| AuthorityDigest::of(other) == digest).ok_or(CertificateRefusal::NotPinned)?;
        AuthorityCertificate::from_der(authority).map_err(|error| CertificateRefusal::Malformed(error.to_string()))
    })
    .await?;
    Ok(PinnedConnection { stream, authority, server })
}

/// Connects to `to` (`host:port`) and accepts a server of any cluster. Its certificate matches the authority it
/// presents, but that authority is not verified. The caller must verify it over the connection, as
/// [`crate::FormationToken`] does, before it trusts any response.
pub async fn dial_unverified(to: &str, clock: Arc<dyn Clock>, connect_max: Duration) -> Result<PinnedConnection, DialError> {
    let (stream, (authority, server)) = dial(to, Protocol::Http1, clock, connect_max, first_shown).await?;
    Ok(PinnedConnection { stream, authority, server })
}

/// The authority that the server at `to` (`host:port`) presents, for an operator to compare before pinning it. Not
/// verified, so no connection is returned.
pub async fn fetch_authority(to: &str, clock: Arc<dyn Clock>, connect_max: Duration) -> Result<AuthorityCertificate, DialError> {
    let (_, (authority, _)) = dial(to, Protocol::Http1, clock, connect_max, first_shown).await?;
    Ok(authority)
}

fn first_shown(others: &[CertificateDer<'_>]) -> Result<AuthorityCertificate, CertificateRefusal> {
    let shown = others.iter().find_map(|other| AuthorityCertificate::from_der(other).ok());
    shown.ok_or_else(|| CertificateRefusal::Malformed("it does not present a cluster CA certificate".to_owned()))
}

/// Connects and verifies the server's certificate against the authority that `choose` selects from the presented chain,
/// or a successor of it.
async fn dial(
    to: &str,
    protocol: Protocol,
    clock: Arc<dyn Clock>,
    within: Duration,
    choose: impl Fn(&[CertificateDer<'_>]) -> Result<AuthorityCertificate, CertificateRefusal> + Send + Sync + 'static,
) -> Result<(Stream, (AuthorityCertificate, VerifiedPeer)), DialError> {
    let verifier = Verifier::new(clock.clone(), move |certificate, intermediates, now| {
        let trusted = Authorities::from(choose(intermediates)?);
        // A client outside the cluster has no member list, so the validity dates must hold.
        let verified =
            verify::verify_peer(&trusted, &MemberList::default(), PresentedChain { certificate, intermediates }, TlsSide::Server, now)?;
        Ok((verified.authority, ExpectedPeer::AnyServer.check(verified.peer)?))
    });
    let dialed = async {
        let stream = connect(to, within).await?;
        client_handshake(stream, to, DOMAIN, ClientSettings { protocol, clock, credentials: None }, verifier).await
    };
    timeout(within, dialed).await.map_err(|_| DialError::Timeout { to: to.to_owned(), within })?
}

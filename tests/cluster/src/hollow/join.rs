//! The join of a hollow node, with a key of its own. Must never write a file.

use std::sync::Arc;

use anyhow::{Context, Result};
use api::peer::{CertificateRequest, Introduction, JoinRequest, NodeRole, ServerAddress};
use transport::{
    Authorities, AuthorityPin, Credentials, HANDSHAKE_TIMEOUT, JoinToken, KeyPair, LiveCredentials, Protocol, SystemClock, dial_pinned,
};

use super::backoff::Backoff;

/// Failed attempts after which the reason is printed.
const QUIET_ATTEMPTS: usize = 5;

/// A node that has joined.
#[derive(Debug)]
pub struct Member {
    pub credentials: LiveCredentials,
    pub introduction: Introduction,
    pub servers: Vec<ServerAddress>,
}

/// Joins at the peer port `address`, and retries until it is dropped.
pub async fn join(address: String, token: String, introduction: Introduction) -> Member {
    let key = KeyPair::generate();
    let requests = vec![CertificateRequest { role: NodeRole::Worker, request: key.request() }];
    let request = JoinRequest { token, node: introduction, requests, replaces: None, source: None };
    let mut backoff = Backoff::default();
    let mut failures = 0;
    loop {
        match attempt(&address, &request, &key).await {
            Ok(member) => return member,
            Err(error) if failures == QUIET_ATTEMPTS => eprintln!("{} cannot join yet: {error:#}", request.node.name),
            Err(_) => {}
        }
        failures += 1;
        backoff.wait().await;
    }
}

async fn attempt(address: &str, request: &JoinRequest, key: &KeyPair) -> Result<Member> {
    let authority = request.token.parse::<JoinToken>()?.authority;
    let pin = AuthorityPin { authority, clock: Arc::new(SystemClock), protocol: Protocol::Http1, connect_max: HANDSHAKE_TIMEOUT };
    let pinned = dial_pinned(address, &pin).await?;
    let answer = api::client::join(pinned.stream, address, request).await?;
    let authorities = match &answer.authorities {
        Some(list) => Authorities::from_list(list)?,
        None => pinned.authority.into(),
    };
    let certified = answer.certificates.first().context("the answer has no certificate")?;
    let credentials = LiveCredentials::new(Credentials::new(key.clone(), &certified.certificate, authorities)?);
    Ok(Member { credentials, introduction: request.node.clone(), servers: answer.servers })
}

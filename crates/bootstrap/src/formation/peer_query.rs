//! Sends an authenticated formation request to a peer. Unauthenticated answers can only stop this machine from
//! founding.

use std::net::IpAddr;

use api::{
    client::{ClientError, ProvenMessage},
    peer::{FormAnswer, FormRequest},
};
use model::{Code, problem::chain};
use tokio::net::TcpStream;
use transport::{AuthorityDigest, DialError};

use crate::formation::{
    forming_node::{FormingNode, parse_peer_status},
    limits::CONNECT_MAX,
    next_step::ProbeResult,
};

/// Probes the machine at `to`, and asks it to bind itself to the cluster `bind`, if there is one.
pub(crate) async fn query_peer(machine: &FormingNode, to: &str, bind: Option<AuthorityDigest>) -> ProbeResult {
    let pinned = match transport::dial_unverified(to, machine.clock.clone(), CONNECT_MAX).await {
        Ok(pinned) => pinned,
        Err(error) => return ProbeResult::Unreachable(dial_error_text(&error)),
    };
    let shown = pinned.authority.digest();
    let source = source_address(pinned.stream.get_ref().0);
    let question = FormRequest { nonce: transport::nonce(), bind: bind.map(|bind| bind.to_string()), own: machine.form_answer() };
    let body = serde_json::to_vec(&question).expect("a question holds text only");
    let proof = machine.token.request_proof(shown, &body).to_string();
    match api::client::query_formation(pinned.stream, to, ProvenMessage { body: body.clone(), proof }).await {
        Ok(answer) if machine.token.response_proof(shown, &body, &answer.body).matches(&answer.proof) => {
            source.into_iter().for_each(|source| machine.set_source(source));
            parse_answer(&answer.body)
        }
        Ok(_) => ProbeResult::Unreachable("it does not prove that it has the token".to_owned()),
        Err(error) => refusal_status(&error),
    }
}

/// The local address of a connection to another machine.
fn source_address(stream: &TcpStream) -> Option<IpAddr> {
    let local = stream.local_addr().ok()?.ip().to_canonical();
    let other = stream.peer_addr().ok()?.ip().to_canonical();
    (local != other && !other.is_loopback()).then_some(local)
}

fn parse_answer(answer: &[u8]) -> ProbeResult {
    let answer: Result<FormAnswer, _> = serde_json::from_slice(answer);
    match answer.ok().as_ref().and_then(parse_peer_status) {
        Some(seen) => ProbeResult::Forming(seen),
        None => ProbeResult::Unreachable("its answer is invalid; is it the same version of shoal?".to_owned()),
    }
}

/// Servers of a cluster reject the request with their own codes. A forming machine rejects a wrong token.
fn refusal_status(error: &ClientError) -> ProbeResult {
    match error {
        ClientError::Refused { error, .. } if error.code == Code::E0619 => ProbeResult::OtherToken,
        ClientError::Refused { error, .. } if matches!(Code::parse(&error.code), Some(Code::E0621 | Code::E0422)) => ProbeResult::InCluster,
        other => ProbeResult::Unreachable(chain(other)),
    }
}

/// Without the address, which is always shown next to it.
fn dial_error_text(error: &DialError) -> String {
    match error {
        DialError::Resolve { .. } => "its name has no address".to_owned(),
        DialError::Connect { source, .. } | DialError::Disconnected { source, .. } => source.to_string(),
        DialError::Timeout { .. } => "it does not answer".to_owned(),
        other => chain(other),
    }
}

//! Decides who may reuse a connection. NTLM and Negotiate authenticate the connection, so a connection that has carried such
//! credentials never returns to the shared pool.

use gateway::{CLIENT_CONNECTION_HEADER, authenticates_connection};
use http::{
    HeaderMap, HeaderName, HeaderValue, Response, StatusCode,
    header::{AUTHORIZATION, WWW_AUTHENTICATE},
};

/// The three messages of an NTLM handshake start with `NTLMSSP\0` and their number, in base64.
const NTLM_NEGOTIATE: &[u8] = b"TlRMTVNTUAAB";
const NTLM_CHALLENGE: &[u8] = b"TlRMTVNTUAAC";
const NTLM_AUTHENTICATE: &[u8] = b"TlRMTVNTUAAD";

/// Which requests may use a connection after its response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reuse {
    Shared,
    /// The requests of the client connection with this ID.
    Client(HeaderValue),
    /// The answer to an NTLM challenge, with this `X-Forwarded-For`. The connection is not authenticated yet. This lets a client
    /// without a connection ID authenticate one request at a time: behind a proxy, over a link, or through a gateway of 0.4.
    Handshake(Option<HeaderValue>),
    Never,
}

/// What a request means for the reuse of connections.
pub struct ReusePolicy {
    /// The reservation that the request may use.
    pub claim: Option<Reuse>,
    /// For a connection that it has taken from the shared pool, or opened.
    pub unreserved: Reuse,
}

impl ReusePolicy {
    /// Removes the ID of the client connection, which is not meant for the target.
    pub fn take_from(request: &mut HeaderMap) -> Self {
        let client = request.remove(CLIENT_CONNECTION_HEADER).map(Reuse::Client);
        if !authenticates_connection(request) {
            return Self { claim: client, unreserved: Reuse::Shared };
        }
        let reservation = |message| {
            let handshake = || Reuse::Handshake(request.get("x-forwarded-for").cloned());
            client.clone().or_else(|| has_message(request, AUTHORIZATION, message).then(handshake))
        };
        Self { claim: reservation(NTLM_AUTHENTICATE), unreserved: reservation(NTLM_NEGOTIATE).unwrap_or(Reuse::Never) }
    }

    /// Who may use a connection that was available to `before`, and has now carried the request and `response`.
    pub fn after<B>(&self, before: &Reuse, response: &Response<B>) -> Reuse {
        let is_challenge =
            response.status() == StatusCode::UNAUTHORIZED && has_message(response.headers(), WWW_AUTHENTICATE, NTLM_CHALLENGE);
        match (before, &self.unreserved) {
            (Reuse::Shared, Reuse::Handshake(_)) if !is_challenge => Reuse::Never,
            (Reuse::Shared, next) => next.clone(),
            (Reuse::Client(_), _) => before.clone(),
            (Reuse::Handshake(_) | Reuse::Never, _) => Reuse::Never,
        }
    }
}

fn has_message(headers: &HeaderMap, name: HeaderName, message: &[u8]) -> bool {
    headers.get_all(name).iter().any(|value| value.as_bytes().splitn(2, |byte| *byte == b' ').any(|part| part.starts_with(message)))
}

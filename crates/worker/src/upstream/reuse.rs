//! Decides who may reuse a connection. NTLM and Negotiate authenticate the connection, so a connection that has carried such
//! credentials is kept only until its handshake is complete. Even one client connection may carry the requests of several users.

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
    /// The next step of a handshake, from the client connection with this ID.
    Client(HeaderValue),
    /// The answer to an NTLM challenge, with this `X-Forwarded-For`. The connection is not authenticated yet. This is for a client
    /// without a connection ID: behind a proxy, or over a link.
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
            return Self { claim: None, unreserved: Reuse::Shared };
        }
        let reservation = |message| {
            let handshake = || Reuse::Handshake(request.get("x-forwarded-for").cloned());
            client.clone().or_else(|| has_message(request, AUTHORIZATION, message).then(handshake))
        };
        Self { claim: reservation(NTLM_AUTHENTICATE), unreserved: reservation(NTLM_NEGOTIATE).unwrap_or(Reuse::Never) }
    }

    /// Ends the connection after the response, if it would be reserved for a handshake.
    pub fn refuse_handshake(&mut self) {
        if self.unreserved != Reuse::Shared {
            self.unreserved = Reuse::Never;
        }
    }

    /// Who may use a connection that was available to `before`, and has now carried the request and `response`.
    pub fn after<B>(&self, before: &Reuse, response: &Response<B>) -> Reuse {
        let continues = match &self.unreserved {
            Reuse::Shared => return Reuse::Shared,
            Reuse::Client(_) => handshake_tokens(response).any(|token| !token.is_empty()),
            Reuse::Handshake(_) => *before == Reuse::Shared && has_message(response.headers(), WWW_AUTHENTICATE, NTLM_CHALLENGE),
            Reuse::Never => false,
        };
        if continues && response.status() == StatusCode::UNAUTHORIZED { self.unreserved.clone() } else { Reuse::Never }
    }
}

/// Whether `response` asks for a scheme with a handshake.
pub fn offers_handshake<B>(response: &Response<B>) -> bool {
    response.status() == StatusCode::UNAUTHORIZED && handshake_tokens(response).next().is_some()
}

/// The token of each challenge whose scheme has a handshake. A scheme without a token starts a new handshake.
fn handshake_tokens<B>(response: &Response<B>) -> impl Iterator<Item = &str> {
    let challenges = response.headers().get_all(WWW_AUTHENTICATE).iter().flat_map(|value| value.to_str().unwrap_or_default().split(','));
    let parts = challenges.map(|one| one.trim().split_once(' ').unwrap_or((one.trim(), "")));
    parts.filter(|(scheme, _)| ["NTLM", "Negotiate", "Nego2"].iter().any(|name| scheme.eq_ignore_ascii_case(name))).map(|(_, token)| token)
}

fn has_message(headers: &HeaderMap, name: HeaderName, message: &[u8]) -> bool {
    headers.get_all(name).iter().any(|value| value.as_bytes().splitn(2, |byte| *byte == b' ').any(|part| part.starts_with(message)))
}

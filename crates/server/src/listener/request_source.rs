//! The source of a request.

use std::{fmt, net::SocketAddr};

use axum::http::HeaderMap;

/// Headers by which a proxy shows that it asks for someone else.
const FORWARDING_HEADERS: [&str; 6] = ["forwarded", "via", "x-forwarded-for", "x-forwarded-host", "x-forwarded-proto", "x-real-ip"];

/// The source of a request, set by the listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestSource {
    /// The API socket, used by the owner.
    Socket,
    /// Plain TCP on loopback, used by the owner.
    Loopback,
    /// Another user of this machine, or an unknown one.
    OtherUser(Option<u32>),
    /// A proxy that the owner runs, for a client of its own.
    Proxy,
    /// TLS from this address.
    Tls(SocketAddr),
    /// Forwarded by another server, which authenticated the caller.
    Server,
}

impl RequestSource {
    /// The source of one request on a connection from `self`: the clients of the owner's proxy are not the owner.
    pub fn of_request(self, headers: &HeaderMap) -> Self {
        let is_owner = matches!(self, Self::Socket | Self::Loopback);
        if is_owner && FORWARDING_HEADERS.iter().any(|name| headers.contains_key(*name)) { Self::Proxy } else { self }
    }
}

/// For log lines.
impl fmt::Display for RequestSource {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tls(address) => write!(out, "{address}"),
            Self::Socket => out.write_str("the socket"),
            Self::Loopback => out.write_str("loopback"),
            Self::OtherUser(Some(user)) => write!(out, "user {user} of this machine"),
            Self::OtherUser(None) => out.write_str("an unknown user of this machine"),
            Self::Proxy => out.write_str("a proxy on this machine"),
            Self::Server => out.write_str("another server"),
        }
    }
}

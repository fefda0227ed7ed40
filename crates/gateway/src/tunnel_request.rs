//! The mark of a WebSocket handshake. Imports nothing, because balancing reads it too.

/// Marks a request as the WebSocket handshake for an upstream or a program with `listen`. An extension of the request. The backend service
/// adds `Upgrade` and `Connection`. For an upstream, it returns a 101 with the extensions `hyper::upgrade::OnUpgrade` and
/// [`crate::TunnelTarget`], and all other extensions of that response are kept until the tunnel ends. For a program, it returns a 101 with a
/// [`crate::TunnelInput`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TunnelRequest;

//! WebSockets. The gateway holds each socket and turns what happens on it into requests, so an idle one needs no sandbox and
//! outlives instances and revisions. `handshake.rs` is the layer that accepts them, `session.rs` runs one, `reply.rs` reads the
//! responses of the component, and `channels.rs` delivers broadcasts.
//!
//! A socket to an upstream is a tunnel instead: `tunnel.rs` is its layer, `relay.rs` runs it, and `pipe.rs` copies its bytes.

pub(crate) mod channels;
pub(crate) mod handshake;
mod intake;
pub(crate) mod outbox;
mod pipe;
pub(crate) mod relay;
mod reply;
pub(crate) mod session;
pub(crate) mod tunnel;
pub(crate) mod tunnel_counts;
mod wire;

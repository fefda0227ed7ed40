//! WebSockets. The gateway holds each socket and turns what happens on it into requests, so an idle one needs no sandbox and
//! outlives instances and revisions. `handshake.rs` is the layer that accepts them, `session.rs` runs one, `reply.rs` reads the
//! responses of the component, and `channels.rs` delivers broadcasts.

pub(crate) mod channels;
pub(crate) mod handshake;
mod intake;
pub(crate) mod outbox;
mod reply;
pub(crate) mod session;
mod wire;

//! Programs with `listen`: commands that serve HTTP on a port that exists only in memory. See docs/design/listening.md.
//!
//! The guest accepts connections from its [`port`], each of which is two [`pipe`]s. The host is the only client: [`connections`] sends the
//! requests. `reuse/process.rs` drives both sides, and `capabilities/sockets/memory.rs` has the guest's side.

pub(crate) mod call;
pub(crate) mod connections;
pub(crate) mod grpc;
pub(crate) mod head_timer;
mod joined_body;
pub(crate) mod limits;
pub(crate) mod pipe;
pub(crate) mod port;
pub(crate) mod request_head;
mod uploads;
pub(crate) mod wakers;
pub(crate) mod websocket;

/// Why the body of a guest's response has broken off.
pub(crate) fn body_error(error: hyper::Error) -> wasmtime_wasi_http::Error {
    wasmtime_wasi_http::Error::InternalError(Some(model::problem::chain(&error)))
}

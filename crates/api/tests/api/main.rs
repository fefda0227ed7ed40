//! The client over real sockets, and the debug output of wire types.

mod client;
mod released;
mod secret_redaction;
mod store_wire;

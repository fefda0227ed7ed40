//! The listeners of the control plane: accept, TLS, connection limits, client identification, host checks and error responses.
//!
//! Knows no routes and no permissions; it passes the source of a request on to the handlers. Start with [`deferred_router`], then [`local`]
//! and [`tls_listener`].

pub mod allowed_hosts;
pub mod connection_slots;
pub mod deferred_router;
pub mod error_response;
pub mod limits;
pub mod local;
pub mod local_client;
mod priority;
pub mod request_source;
pub mod tls_listener;
pub mod token_slots;

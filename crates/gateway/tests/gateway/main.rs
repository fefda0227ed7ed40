//! The gateway with a stub instead of sandboxes. Covers what needs connections; pure rules are tested next to their
//! code. Tests over loopback sockets wait for events, with a deadline. Timeouts are tested in virtual time (`memory`).

mod admission;
mod caching;
mod drain;
mod forwarding;
mod framing;
mod healthy_releases;
mod https_redirect;
mod limits;
mod lone_releases;
mod lost_nodes;
mod memory;
mod policies;
mod protocols;
mod queue_wait;
mod queueing;
mod regions;
mod releases;
mod responses;
mod retries;
mod room;
mod script;
mod streams;
mod support;
mod timeouts;
mod tls;
mod tokens;
mod trailers;
mod unattended;
mod upgrades;
mod withdrawn_keys;

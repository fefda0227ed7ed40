//! Timeouts of a starting server.

use std::time::Duration;

/// Delays every start. Unreachable servers do not answer at all.
pub const SERVER_QUERY_MAX: Duration = Duration::from_secs(2);

/// A single member needs no votes from others.
pub const LEADERSHIP_WAIT_MAX: Duration = Duration::from_secs(30);

/// As long as any other call.
pub const KEY_WAIT_MAX: Duration = Duration::from_secs(25);

/// A cluster has few servers, each with an old and a new address. Bounds the connections that a malicious list can
/// cause.
pub const DISCOVERY_ADDRESSES_MAX: usize = 32;

/// Hundreds of addresses.
pub const DISCOVERY_BYTES_MAX: usize = 64 << 10;

//! How gateways share rate limits: each reports what its clients have spent, and the leader answers with the totals.

use serde::{Deserialize, Serialize};

/// `POST`, JSON of [`RateReport`]; answers [`RateLevels`].
pub const RATE_PATH: &str = "/node/v1/rate";

/// The same from a server to the leader.
pub const PEER_RATE_PATH: &str = "/peer/v1/rate";

/// What the clients of one gateway have spent since its last report.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RateReport {
    /// The hash of route and client, and the nanoseconds that its admitted requests take at the allowed rate.
    pub spent: Vec<(u64, u64)>,
}

/// The answer to a [`RateReport`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RateLevels {
    /// For each key in the same order, the nanoseconds until all requests of all gateways are paid for.
    pub levels: Vec<u64>,
}

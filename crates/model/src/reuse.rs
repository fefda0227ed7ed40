//! `reuse`: how many requests one sandbox answers. Must never start a sandbox.

use serde::{Deserialize, Serialize};

use crate::{
    kinds::shape::{Shape, record},
    quantity::Millis,
};

record! {
    /// How sandboxes are reused.
    pub REUSE "Reuse" as Reuse {
        /// A fresh sandbox per request, one request after the other, or several at once (WASI 0.3 or `listen`). Concurrent requests in a sandbox all fail when one of them traps or exceeds a budget.
        /// With `fresh` the other fields have no effect.
        "mode": Shape::Word(&["fresh", "serial", "concurrent"]) => optional mode: Option<ReuseMode>,
        /// How many sandboxes an instance keeps; by default, as many as its requests need.
        "sandboxes": Shape::AT_LEAST_ONE => optional sandboxes: Option<u32>,
        /// The maximum number of concurrent requests in one sandbox.
        "maxConcurrent": Shape::AT_LEAST_ONE; default("16") => max_concurrent: u32,
        /// The number of requests after which a sandbox is replaced; 0 means unlimited.
        "maxRequests": Shape::COUNT; default("128") => max_requests: u32,
        /// Age at which a sandbox is replaced.
        "maxAge": Shape::Duration => optional max_age: Option<Millis>,
        /// Each instance of the serving revision keeps its sandbox, whose timers and goroutines also run between requests.
        /// Requires `sandboxes: 1`, `maxRequests: 0`, a `scale` without `min: 0`, no canary, and either `listen` or a component
        /// built by `shoal componentize`.
        "keepRunning": Shape::Boolean => optional keep_running: Option<bool>,
    }
}

impl Reuse {
    /// Whether `keepRunning` is on.
    pub fn keeps_running(&self) -> bool {
        self.keep_running == Some(true)
    }
}

/// How many requests one sandbox answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ReuseMode {
    /// One.
    Fresh,
    /// Several, one after the other.
    Serial,
    /// Several at once.
    Concurrent,
}

impl ReuseMode {
    /// As a manifest writes it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Fresh => "fresh",
            Self::Serial => "serial",
            Self::Concurrent => "concurrent",
        }
    }
}

//! A span, and the counts of sent and dropped ones.

use std::{
    borrow::Cow,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::{Duration, SystemTime},
};

use model::id::ComponentId;

/// Counts of sent and dropped spans.
#[derive(Debug, Default)]
pub struct SpanCounts {
    pub(super) sent: AtomicU64,
    pub(super) dropped: AtomicU64,
}

/// One timed operation of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) trace_id: [u8; 16],
    pub(super) id: [u8; 8],
    pub(super) parent_id: Option<[u8; 8]>,
    /// Decides the service. None for a request without a route.
    pub(super) component: Option<ComponentId>,
    pub(super) name: Cow<'static, str>,
    pub(super) kind: Kind,
    pub(super) started_at: SystemTime,
    pub(super) took: Duration,
    pub(super) attributes: Vec<(&'static str, Value)>,
    /// The code of the error, if it failed.
    pub(super) error: Option<&'static str>,
}

/// With its number in OTLP.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Internal = 1,
    Server = 2,
    Client = 3,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Value {
    Text(String),
    Number(u64),
}

impl SpanCounts {
    /// Spans that the collector accepted.
    pub fn sent(&self) -> u64 {
        self.sent.load(Relaxed)
    }

    /// Spans that found the queue full, or that the collector did not accept.
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Relaxed)
    }
}

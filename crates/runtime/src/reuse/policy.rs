//! The reuse settings of one program.

use std::time::Duration;

use model::{
    app::{Reuse, ReuseMode},
    listen::Listen,
    upstream::Protocol,
};
use tokio::time::Instant;

use super::machine::Limits;
use crate::{
    handler::Handler, limits::VOLUME_HANDOVER_MIN, listen::limits::REQUESTS_OF_SANDBOX_MAX, program_config::ProgramConfig,
    room::InstanceLimits,
};

/// How many requests a sandbox handles.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SandboxMode {
    /// One.
    Fresh,
    /// Several, one after the other.
    Serial,
    /// Several at once.
    Concurrent,
}

#[derive(Debug, Clone)]
pub(crate) struct ReusePolicy {
    pub(crate) mode: SandboxMode,
    /// Maximum number of sandboxes per instance.
    pub(crate) sandboxes_max: u32,
    /// The sandboxes that fit into the memory of an instance if each reaches its limit.
    pub(crate) sandboxes_fitting: usize,
    /// Maximum number of concurrent requests per sandbox.
    pub(crate) concurrent_max: u32,
    /// Requests until a sandbox is replaced; 0 means no limit.
    requests_max: u32,
    age_max: Option<Duration>,
    /// `reuse.keepRunning`.
    pub(crate) keeps_running: bool,
    pub(crate) listen: Option<Listen>,
    /// With `listen`, the program has no port, and its handler takes connections as calls.
    pub(crate) takes_streams: bool,
    /// Maximum number of queued requests per instance.
    queue_max: usize,
    /// Longest time in the queue.
    pub(crate) queue_timeout: Duration,
    pub(crate) instance: InstanceLimits,
}

impl ReusePolicy {
    /// Reads the settings. A WASI 0.2 handler cannot run requests concurrently and gets them serially instead.
    pub(crate) fn from_config(config: &ProgramConfig, handler: &Handler) -> Self {
        let Reuse { mode, sandboxes, max_concurrent, max_requests, max_age, keep_running } = config.reuse.clone().unwrap_or_default();
        let mode = match (handler, mode) {
            _ if config.listen.is_some() => SandboxMode::Concurrent,
            (Handler::Command02(_) | Handler::Command03(_), _) | (_, Some(ReuseMode::Fresh)) | (Handler::Wasi02(_), None) => {
                SandboxMode::Fresh
            }
            (_, Some(ReuseMode::Serial)) | (Handler::Wasi02(_), Some(ReuseMode::Concurrent)) => SandboxMode::Serial,
            (Handler::Wasi03(_), Some(ReuseMode::Concurrent) | None) => SandboxMode::Concurrent,
        };
        // A Volume allows one sandbox at a time, so fresh sandboxes also take turns in the pool.
        let (mode, sandboxes, max_requests) = match mode {
            _ if config.volume.is_none() || config.is_task => (mode, sandboxes, max_requests),
            SandboxMode::Fresh => (SandboxMode::Serial, Some(1), 1),
            SandboxMode::Serial | SandboxMode::Concurrent => (mode, Some(1), max_requests),
        };
        let in_flight = config.max_in_flight.max(1);
        let max_concurrent = if config.listen.is_some() { max_concurrent.min(REQUESTS_OF_SANDBOX_MAX) } else { max_concurrent };
        let (sandboxes_max, concurrent_max) = (sandboxes.unwrap_or(in_flight).clamp(1, in_flight), max_concurrent.max(1));
        let (sandboxes, requests_per_sandbox) = match mode {
            SandboxMode::Fresh => (u32::MAX, 1),
            SandboxMode::Serial => (sandboxes_max, 1),
            SandboxMode::Concurrent => (sandboxes_max, concurrent_max),
        };
        let (memory_bytes, max_in_flight) = (config.instance_memory_bytes, config.max_in_flight);
        Self {
            mode,
            sandboxes_max,
            sandboxes_fitting: (config.instance_memory_bytes / config.memory_bytes.max(1)) as usize,
            concurrent_max,
            requests_max: max_requests,
            age_max: max_age.map(|age| age.duration()),
            keeps_running: keep_running == Some(true),
            listen: config.listen.clone(),
            takes_streams: config.listen.is_some() && matches!(handler, Handler::Wasi03(_)),
            queue_max: in_flight as usize,
            queue_timeout: config.queue_wait,
            instance: InstanceLimits { memory_bytes, sandboxes, requests_per_sandbox, max_in_flight },
        }
    }

    pub(super) fn limits(&self, idle_timeout: Duration) -> Limits {
        let is_shared = self.mode == SandboxMode::Concurrent;
        Limits {
            sandboxes: self.sandboxes_max as usize,
            capacity: if is_shared { self.concurrent_max as usize } else { 1 },
            // A queued request holds a slot of the gateway or of a trigger, and `maxInFlight` bounds those slots.
            queue: if is_shared { self.queue_max } else { usize::MAX },
            queue_wait: self.queue_timeout,
            idle_timeout,
            lends: self.lends_sandboxes(),
        }
    }

    /// Whether its handler takes HTTP/2 connections as calls, each with many requests.
    pub(crate) fn shares_calls(&self) -> bool {
        self.takes_streams && self.listen.as_ref().is_some_and(|listen| listen.protocol == Protocol::Http2)
    }

    /// Whether a request may take an idle sandbox of another instance. A client cannot tell which of several serial
    /// sandboxes it gets, whereas with affinity it can rely on the state of a single or a shared sandbox.
    pub(crate) fn lends_sandboxes(&self) -> bool {
        self.mode == SandboxMode::Serial && self.sandboxes_max > 1
    }

    /// How long a request may keep a Volume from queued requests, if its sandbox is closed or waits for its client. A closed sandbox
    /// with `listen` keeps its place for as long.
    pub(crate) fn volume_grace(&self) -> Duration {
        (self.queue_timeout / 2).max(VOLUME_HANDOVER_MIN)
    }

    /// Whether a sandbox created at `born` with `requests` requests must be replaced.
    pub(crate) fn is_expired(&self, requests: u32, born: Instant) -> bool {
        (self.requests_max > 0 && requests >= self.requests_max) || self.age_max.is_some_and(|age| born.elapsed() >= age)
    }
}

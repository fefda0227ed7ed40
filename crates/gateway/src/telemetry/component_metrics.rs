//! The counters of one component. Owns its buckets and status codes; a request only updates atomics. Must never know
//! how they are exported.

use std::{
    sync::atomic::{AtomicI64, AtomicU64, Ordering},
    time::Duration,
};

use http::StatusCode;
use model::{
    id::{ComponentId, RevisionNumber},
    outcome::{Cause, Outcome},
};

use crate::{
    balance::endpoint::{EndpointState, LoadDelta},
    refusal::RefusalReason,
};

/// Status codes with their own series. Others count by class, so that a component cannot create series.
const CODES: [u16; 37] = [
    200, 201, 202, 204, 206, 301, 302, 303, 304, 307, 308, 400, 401, 403, 404, 405, 406, 408, 409, 410, 412, 413, 415, 416, 417, 422, 426,
    429, 431, 499, 500, 501, 502, 503, 504, 507, 511,
];

/// The classes of all other codes.
const CLASSES: [&str; 6] = ["other", "1xx", "2xx", "3xx", "4xx", "5xx"];

/// Upper bounds of the latency buckets in seconds: a request to a sandbox takes tens of microseconds, a slow one
/// seconds.
pub(crate) const BUCKETS_S: [f64; 15] =
    [0.000_05, 0.000_1, 0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.1, 0.25, 1.0, 5.0, 30.0, f64::INFINITY];

/// The counters of one component.
#[derive(Debug, Clone, PartialEq)]
pub struct ComponentStats {
    /// The component.
    pub component: ComponentId,
    /// Finished requests.
    pub requests: u64,
    /// Failed requests, in the order of [`Cause::ALL`].
    pub failures: [u64; Cause::ALL.len()],
    /// Requests whose client has left before the response.
    pub abandoned: u64,
    /// Requests that the gateway has refused, or their client has broken. They say nothing about the component.
    pub client_errors: u64,
    /// Upper bound of a bucket in seconds, and the number of requests in it, not cumulative. The last bound is
    /// infinite.
    pub durations: Vec<(f64, u64)>,
    /// The sum of all request durations.
    pub duration_sum: Duration,
    /// Requests in flight at local instances.
    pub in_flight: u64,
    /// Requests in the queue.
    pub waiting: u64,
}

impl ComponentStats {
    /// All failed requests.
    pub fn errors(&self) -> u64 {
        self.failures.iter().sum()
    }

    /// The requests that the program has failed, without those that found no instance or no room.
    pub fn program_errors(&self) -> u64 {
        Cause::ALL.into_iter().filter(|cause| cause.is_of_program()).map(|cause| self.failures[cause as usize]).sum()
    }
}

/// The load of one component on this node, from all gateways. The counters only grow, until the component is removed.
#[derive(Debug, Clone, PartialEq)]
pub struct LoadStats {
    /// The component.
    pub component: ComponentId,
    /// The sum of the time of all requests at local instances, including those under way. Its growth per second is the
    /// mean number of requests in flight.
    pub in_flight_seconds: f64,
    /// Requests that ended at local instances.
    pub finished: u64,
    /// Requests in the queue of this node.
    pub waiting: u32,
    /// Requests that entered at this gateway and have ended, wherever they were served. It starts at zero whenever the component returns
    /// to these statistics.
    pub entered: u64,
    /// Those that an instance has now.
    pub entered_open: u32,
    /// The local instances with requests in flight, also those that left the table, in order.
    pub instances: Vec<OpenRequests>,
}

/// The requests in flight at one instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct OpenRequests {
    /// The revision of the instance.
    pub revision: RevisionNumber,
    /// Its ordinal.
    pub ordinal: u32,
    /// The number of requests.
    pub count: u32,
}

#[derive(Debug)]
pub(crate) struct ComponentMetrics {
    codes: [AtomicU64; CODES.len()],
    classes: [AtomicU64; CLASSES.len()],
    pub(crate) buckets: [AtomicU64; BUCKETS_S.len()],
    pub(crate) duration_us: AtomicU64,
    pub(crate) bytes_in: AtomicU64,
    pub(crate) bytes_out: AtomicU64,
    refused: [AtomicU64; RefusalReason::ALL.len()],
    failures: [AtomicU64; Cause::ALL.len()],
    abandoned: AtomicU64,
    client_errors: AtomicU64,
    pub(crate) held_us: AtomicU64,
    /// Requests at local instances.
    pub(crate) in_flight: AtomicU64,
    /// Requests at other nodes, which count them as in flight there.
    at_other_nodes: AtomicU64,
    /// Attempts sent to another node.
    pub(crate) forwarded: AtomicU64,
    /// Those of them that left this region.
    pub(crate) left_region: AtomicU64,
    /// The part of `in_flight` that entered at other gateways.
    pub(crate) from_other_nodes: AtomicU64,
    /// Retries.
    pub(crate) sent_again: AtomicU64,
    /// Requests that the old revision got, because the new one failed them or was late.
    pub(crate) fallbacks: AtomicU64,
    load: Load,
    /// Requests that were queued.
    pub(crate) held: AtomicU64,
}

/// The load of all local instances, including those that were removed.
#[derive(Debug, Default)]
struct Load {
    request_micros: AtomicI64,
    finished: AtomicU64,
    /// The requests that had ended when it last left the statistics.
    entered_before: AtomicU64,
}

impl ComponentMetrics {
    pub(crate) fn new() -> Self {
        Self {
            codes: std::array::from_fn(|_| AtomicU64::new(0)),
            classes: Default::default(),
            buckets: Default::default(),
            duration_us: AtomicU64::new(0),
            bytes_in: AtomicU64::new(0),
            bytes_out: AtomicU64::new(0),
            refused: Default::default(),
            failures: Default::default(),
            abandoned: AtomicU64::new(0),
            client_errors: AtomicU64::new(0),
            held_us: AtomicU64::new(0),
            in_flight: AtomicU64::new(0),
            at_other_nodes: AtomicU64::new(0),
            forwarded: AtomicU64::new(0),
            left_region: AtomicU64::new(0),
            from_other_nodes: AtomicU64::new(0),
            sent_again: AtomicU64::new(0),
            fallbacks: AtomicU64::new(0),
            load: Load::default(),
            held: AtomicU64::new(0),
        }
    }

    /// Counts one finished request.
    pub(crate) fn record_request(&self, status: StatusCode, elapsed: Duration, bytes_in: u64, bytes_out: u64) {
        let counter = match CODES.binary_search(&status.as_u16()) {
            Ok(at) => &self.codes[at],
            Err(_) => self.classes.get(usize::from(status.as_u16() / 100)).unwrap_or(&self.classes[0]),
        };
        counter.fetch_add(1, Ordering::Relaxed);
        let seconds = elapsed.as_secs_f64();
        let bucket = BUCKETS_S.partition_point(|bound| *bound < seconds).min(BUCKETS_S.len() - 1);
        self.buckets[bucket].fetch_add(1, Ordering::Relaxed);
        self.duration_us.fetch_add(u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
        if bytes_in > 0 {
            self.bytes_in.fetch_add(bytes_in, Ordering::Relaxed);
        }
        self.bytes_out.fetch_add(bytes_out, Ordering::Relaxed);
    }

    pub(crate) fn record_outcome(&self, outcome: Outcome) {
        let counter = match outcome {
            Outcome::Answered => return,
            Outcome::ClientError => &self.client_errors,
            Outcome::Abandoned => &self.abandoned,
            Outcome::Failed(cause) => &self.failures[cause as usize],
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn failed(&self, cause: Cause) -> u64 {
        self.failures[cause as usize].load(Ordering::Relaxed)
    }

    /// The counters of `component`, which has `waiting` requests in its queue.
    pub(crate) fn stats(&self, component: &ComponentId, waiting: usize) -> ComponentStats {
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let buckets = self.buckets.each_ref().map(load);
        ComponentStats {
            component: component.clone(),
            requests: buckets.iter().sum(),
            failures: self.failures.each_ref().map(load),
            abandoned: load(&self.abandoned),
            client_errors: load(&self.client_errors),
            durations: BUCKETS_S.into_iter().zip(buckets).collect(),
            duration_sum: Duration::from_micros(load(&self.duration_us)),
            in_flight: load(&self.in_flight),
            waiting: waiting as u64,
        }
    }

    /// Whether there was ever a request.
    pub(crate) fn is_used(&self) -> bool {
        let any = |counter: &AtomicU64| counter.load(Ordering::Relaxed) > 0;
        any(&self.in_flight) || any(&self.forwarded) || any(&self.held) || self.buckets.iter().any(any)
    }

    pub(crate) fn count_attempt(&self, endpoint: &EndpointState) {
        if !endpoint.is_local() {
            self.forwarded.fetch_add(1, Ordering::Relaxed);
        }
        if endpoint.region().is_some() {
            self.left_region.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Counts one request that the component did not answer.
    pub(crate) fn count_refusal(&self, reason: RefusalReason) {
        self.refused[reason as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn refused(&self, reason: RefusalReason) -> u64 {
        self.refused[reason as usize].load(Ordering::Relaxed)
    }

    /// Adds the queue time of one request.
    pub(crate) fn record_wait(&self, waited: Duration) {
        self.held_us.fetch_add(u64::try_from(waited.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// The counter for requests at `endpoint`: the node of the instance counts them as in flight.
    pub(crate) fn in_flight_at(&self, endpoint: &EndpointState) -> &AtomicU64 {
        if endpoint.is_local() { &self.in_flight } else { &self.at_other_nodes }
    }

    /// At local instances and at other nodes.
    pub(crate) fn open_requests(&self) -> u64 {
        self.in_flight.load(Ordering::Relaxed) + self.at_other_nodes.load(Ordering::Relaxed)
    }

    /// Adds the load of one instance since the last call.
    pub(crate) fn add_load(&self, new: LoadDelta) {
        self.load.request_micros.fetch_add(new.request_micros, Ordering::Relaxed);
        self.load.finished.fetch_add(new.finished, Ordering::Relaxed);
    }

    /// The load of `component`, which has `waiting` requests in its queue.
    pub(crate) fn read_load(&self, component: &ComponentId, waiting: usize, mut instances: Vec<OpenRequests>) -> LoadStats {
        instances.sort_unstable();
        let entered_open = self.open_requests().saturating_sub(self.from_other_nodes.load(Ordering::Relaxed));
        LoadStats {
            component: component.clone(),
            in_flight_seconds: self.load.request_micros.load(Ordering::Relaxed).max(0) as f64 / 1e6,
            finished: self.load.finished.load(Ordering::Relaxed),
            waiting: u32::try_from(waiting).unwrap_or(u32::MAX),
            entered: self.ended().saturating_sub(self.load.entered_before.load(Ordering::Relaxed)),
            entered_open: u32::try_from(entered_open).unwrap_or(u32::MAX),
            instances,
        }
    }

    pub(crate) fn restart_entered(&self) {
        self.load.entered_before.store(self.ended(), Ordering::Relaxed);
    }

    fn ended(&self) -> u64 {
        self.buckets.iter().map(|bucket| bucket.load(Ordering::Relaxed)).sum()
    }

    /// The number of requests by status code or class.
    pub(crate) fn by_code(&self) -> impl Iterator<Item = (String, u64)> {
        let codes = CODES.iter().map(u16::to_string).zip(&self.codes);
        let classes = CLASSES.iter().map(|class| (*class).to_owned()).zip(&self.classes);
        codes.chain(classes).map(|(code, counter)| (code, counter.load(Ordering::Relaxed))).filter(|(_, count)| *count > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_every_status_once() {
        assert!(CODES.is_sorted());
        let metrics = ComponentMetrics::new();
        for status in 100..1000 {
            metrics.record_request(StatusCode::from_u16(status).expect("a status"), Duration::ZERO, 0, 0);
        }
        assert_eq!(metrics.by_code().map(|(_, count)| count).sum::<u64>(), 900);
    }
}

//! The autoscaler: computes how many instances a component needs for its load.
//!
//! A pure function of the load, the time and a [`LoadHistory`] that the leader keeps in memory. Start with
//! [`recommend_size`].

use std::{cmp::Ordering, collections::VecDeque, fmt};

use model::{id::Timestamp, quantity::Millis};

/// Headroom above the average concurrency, in standard deviations (the square root, as requests arrive independently).
/// With 1 there are a tenth fewer instances, and more requests wait.
const HEADROOM_DEVIATIONS: f64 = 1.5;

/// Seconds in which the waiting requests are assumed to have arrived; load is reported four times a second. With 0.5
/// twice as many requests wait after a sudden rise; with 0.1 a tenth more instances are started than needed.
const QUEUE_SECONDS: f64 = 0.2;

/// Seconds in which the lag of a topic is to be worked off. Nobody waits for a message as for a response.
const LAG_SECONDS: f64 = 5.0;

/// Share of a trigger's `maxInFlight` that is planned for, so that a saturated consumer grows.
const TARGET_MESSAGE_SHARE: f64 = 0.8;

/// Share of the requests that the sandboxes and the memory of an instance allow, which is planned for.
const TARGET_CAPACITY_SHARE: f64 = 0.7;

/// Share of a node's processors that a component may use before it gets another node, and of its booked processor time
/// or the cores of its sandboxes before it gets another instance. Above it, requests delay each other noticeably.
const TARGET_CPU_SHARE: f64 = 0.7;

/// CPU pressure from which a node has no CPU left for another instance.
const SATURATED_PRESSURE: f64 = 0.9;

/// Cores below which a component is taken to wait mostly, however busy other programs keep its node.
const CPU_BOUND_CORES_MIN: f64 = 0.5;

/// How often the stabilization window doubles after a scale-down that was too early: up to 8 times `stabilize.down`.
const RELAPSES_MAX: u32 = 3;

/// Average concurrency up to which an idle component stays idle: its instance answers without booked memory.
const IDLE_IN_FLIGHT: f64 = 0.05;

/// Requests per second up to which an idle component stays idle, so that a health monitor books no memory.
const IDLE_REQUESTS_PER_SECOND: f64 = 2.0;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AutoscalerConfig {
    /// With 0 a component without requests is idle.
    pub min: u32,
    pub max: u32,
    /// Target concurrency of one instance.
    pub slots: u32,
    /// Stabilization window: how long the load must be lower before instances are removed.
    pub down_millis: u64,
    /// Processor time that one instance books; 0 for none.
    pub booked_cpu_millis: u32,
}

impl AutoscalerConfig {
    fn clamp(&self, instances: u32) -> u32 {
        instances.min(self.max).max(self.min)
    }
}

/// Load of one component, summed over all nodes.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct LoadTotals {
    /// Requests in flight, averaged over the last second.
    pub in_flight_1s: f64,
    /// Requests in flight, averaged over ten seconds.
    pub in_flight_10s: f64,
    /// Requests that wait for an instance, a sandbox or instance memory.
    pub waiting: f64,
    /// Requests finished per second, over the last second.
    pub finished: f64,
    /// CPU pressure: 1 for each node whose processors this component could fill.
    pub pressure: f64,
    /// Cores in use, over the last second.
    pub cpu: f64,
    /// Messages that are due for it, also those in flight.
    pub lag: f64,
    /// Messages that one instance handles at once.
    pub message_slots: u32,
    /// Requests that the sandboxes and the memory of one instance allow at once, if that is less than `maxInFlight`.
    pub capacity: Option<u32>,
    /// Cores that the sandboxes of one instance can use, if its node has more.
    pub instance_cores: Option<u32>,
    /// The report of a node with an instance is missing, so the load may be higher.
    pub is_incomplete: bool,
    /// It [fills the CPUs](fills_cpus) of every node on which it has requests.
    pub is_cpu_bound: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Resize {
    pub instances: u32,
    pub reason: ResizeReason,
}

/// Displayed as a sentence in events and `shoal why`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResizeReason {
    /// Concurrency is above the target.
    Concurrency { in_flight: u32 },
    /// Concurrency is above what the sandboxes or the memory of the instances allow.
    Capacity { in_flight: u32, capacity: u32 },
    /// Requests wait for an instance.
    Queue { waiting: u32 },
    /// Messages wait in a topic.
    Lag { messages: u32 },
    /// The processors of the nodes with instances are busy.
    Processors { percent: u32 },
    /// The instances use most of the processor time that they have booked, or more.
    Booking { used_millis: u32, booked_millis: u32 },
    /// The sandboxes of the instances compute most of the time, and each can use only one core.
    Cores { used_millis: u32, instance_cores: u32 },
    /// The load was lower for the whole stabilization window.
    LessLoad {
        in_flight: u32,
        /// The stabilization window.
        held: Millis,
    },
    /// There are no requests.
    Idle { idle: Millis },
    /// The size was outside of `scale`.
    Limits { min: u32, max: u32 },
    /// The runs of a Job need this many.
    Tasks,
    /// Each region that asks for it gets its share.
    Regions,
}

impl fmt::Display for ResizeReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let requests = |count| if count == 1 { "request" } else { "requests" };
        match self {
            Self::Concurrency { in_flight } => write!(f, "{in_flight} {} in flight", requests(*in_flight)),
            Self::Capacity { in_flight, capacity } => {
                write!(f, "{in_flight} {} in flight; the sandboxes or the memory of an instance allow {capacity}", requests(*in_flight))
            }
            Self::Queue { waiting } => write!(f, "{waiting} {} waiting for an instance", requests(*waiting)),
            Self::Lag { messages } => write!(f, "{messages} {} to handle", if *messages == 1 { "message" } else { "messages" }),
            Self::Processors { percent } => write!(f, "processors {percent} % busy"),
            Self::Booking { used_millis, booked_millis } => {
                write!(f, "{used_millis}m of processor time in use, {booked_millis}m booked per instance")
            }
            Self::Cores { used_millis, instance_cores } => {
                write!(f, "{:.1} cores in use; the sandboxes of an instance can use {instance_cores}", f64::from(*used_millis) / 1_000.0)
            }
            Self::LessLoad { in_flight, held } => write!(f, "less load for {held}, {in_flight} {} in flight now", requests(*in_flight)),
            Self::Idle { idle } => write!(f, "no requests for {idle}"),
            Self::Tasks => write!(f, "its runs have that many tasks at once"),
            Self::Regions => write!(f, "its regions need that many between them"),
            Self::Limits { min, max } => write!(f, "`scale` asks for {min} to {max} instances"),
        }
    }
}

/// History of one component between decisions. With an empty history the current size counts as needed until now.
#[derive(Debug, Clone, Default)]
pub struct LoadHistory {
    last_size: u32,
    /// Maximum sizes within the window, each with the last time it was needed. Sizes decrease, so the first entry is
    /// the maximum.
    demand: VecDeque<(Timestamp, u32)>,
    /// Time of the last scale-down that no scale-up followed.
    lowered_at: Option<Timestamp>,
    /// Scale-downs in a row after which CPU pressure soon needed the instances again.
    relapses: u32,
}

impl LoadHistory {
    fn window_millis(&self, scale: &AutoscalerConfig) -> u64 {
        scale.down_millis.saturating_mul(1 << self.relapses)
    }

    fn record_size(&mut self, now: Timestamp, size: u32) {
        match size.cmp(&self.last_size) {
            Ordering::Greater => self.record_demand(now, size),
            Ordering::Less => self.lowered_at = Some(now),
            Ordering::Equal => {}
        }
        self.last_size = size;
    }

    fn record_demand(&mut self, now: Timestamp, needed: u32) {
        if let Some((until, _)) = self.demand.back_mut() {
            *until = now;
        }
        while self.demand.back().is_some_and(|&(_, lower)| lower <= needed) {
            self.demand.pop_back();
        }
        self.demand.push_back((now, needed));
    }

    /// The highest demand within the window, and within its last five sixths: the tail of a load that ended is no size
    /// to stop at.
    fn peak_demand(&mut self, now: Timestamp, scale: &AutoscalerConfig) -> (u32, u32) {
        let window_millis = self.window_millis(scale);
        for (until, _) in &mut self.demand {
            *until = now.min(*until); // the clock was set back
        }
        while self.demand.len() > 1 && now.millis_since(self.demand[0].0) >= window_millis {
            self.demand.pop_front();
        }
        let recent = self.demand.iter().find(|(until, _)| now.millis_since(*until) < window_millis - window_millis / 6);
        let needed = |need: Option<&(Timestamp, u32)>| need.map_or(0, |(_, needed)| *needed);
        (needed(self.demand.front()), needed(recent.or(self.demand.back())))
    }

    /// Time without demand, in whole seconds.
    fn idle_duration(&self, now: Timestamp, scale: &AutoscalerConfig) -> Millis {
        let busy = self.demand.iter().rfind(|(_, needed)| *needed > 0);
        let millis = busy.map_or(self.window_millis(scale), |(until, _)| now.millis_since(*until));
        Millis(millis / 1_000 * 1_000)
    }

    /// CPU time of other components adds to the pressure. A component can seem small enough for one node, fill it, and
    /// need two again.
    fn record_raise(&mut self, now: Timestamp, scale: &AutoscalerConfig, reason: ResizeReason) {
        let Some(lowered) = self.lowered_at.take() else { return };
        if now.millis_since(lowered) >= self.window_millis(scale) {
            self.relapses = 0;
        } else if matches!(reason, ResizeReason::Processors { .. }) {
            self.relapses = (self.relapses + 1).min(RELAPSES_MAX);
        }
    }
}

/// Returns a new size if the component needs one. Scales up at once; scales down after the stabilization window, by at
/// least a fifth, and only on complete reports. Must also be called while there is no load, or an idle component keeps its instances.
pub fn recommend_size(
    scale: &AutoscalerConfig,
    now_size: u32,
    workers: u32,
    load: &LoadTotals,
    history: &mut LoadHistory,
    now: Timestamp,
) -> Option<Resize> {
    history.record_size(now, now_size);
    let (needed, reason) = required_instances(scale, now_size, workers, load);
    history.record_demand(now, if load.is_incomplete { needed.max(now_size) } else { needed });
    let allowed = scale.clamp(now_size);
    if allowed != now_size {
        let reason = ResizeReason::Limits { min: scale.clamp(0), max: scale.clamp(u32::MAX) };
        return Some(Resize { instances: allowed.max(needed), reason });
    }
    let in_flight = load.in_flight_1s.max(load.in_flight_10s);
    let is_hardly_used =
        in_flight <= IDLE_IN_FLIGHT && load.finished <= IDLE_REQUESTS_PER_SECOND && load.waiting <= 0.0 && load.pressure <= 0.0;
    if now_size == 0 && needed <= 1 && is_hardly_used {
        return None;
    }
    if needed > now_size {
        history.record_raise(now, scale, reason);
        return Some(Resize { instances: needed, reason });
    }
    let (maximum, recent) = history.peak_demand(now, scale);
    let instances = scale.clamp(recent);
    if instances >= now_size || u64::from(maximum) * 5 > u64::from(now_size) * 4 {
        return None;
    }
    let reason = if recent == 0 {
        ResizeReason::Idle { idle: history.idle_duration(now, scale) }
    } else {
        ResizeReason::LessLoad { in_flight: round_up(load.in_flight_1s), held: Millis(history.window_millis(scale)) }
    };
    Some(Resize { instances, reason })
}

/// Instances for this load, at most `max`, and the deciding figure.
pub fn required_instances(scale: &AutoscalerConfig, now_size: u32, workers: u32, load: &LoadTotals) -> (u32, ResizeReason) {
    let planned = |capacity: u32| TARGET_CAPACITY_SHARE * f64::from(capacity.max(1));
    let capacity = load.capacity.filter(|capacity| planned(*capacity) < f64::from(scale.slots));
    let slots = capacity.map_or(f64::from(scale.slots), planned).max(1.0);
    // A longer window already includes what the longer average would add.
    let in_flight = if scale.down_millis < 10_000 { load.in_flight_1s.max(load.in_flight_10s) } else { load.in_flight_1s };
    let steady = in_flight + HEADROOM_DEVIATIONS * in_flight.sqrt();
    let service_seconds = load.in_flight_1s / load.finished; // Little's law; without figures each waiting request counts whole
    let backlog = load.waiting * (service_seconds / QUEUE_SECONDS).min(1.0);
    // Requests pile up for lack of CPU time, which only another node adds.
    let useful = if load.is_cpu_bound { now_size.max(workers) } else { u32::MAX };
    let by_slots = round_up((steady + backlog) / slots).min(useful);
    let by_processors = round_up(load.pressure / TARGET_CPU_SHARE).min(workers);
    let nodes = now_size.min(workers).max(1);
    let by_lag = instances_for_lag(load).min(useful);
    // Not limited by the nodes: instances that find no processor time are pending, and that asks for another node.
    let (used_millis, booked_millis) = (load.cpu * 1_000.0, scale.booked_cpu_millis);
    let by_booking = if booked_millis > 0 { round_up(used_millis / (TARGET_CPU_SHARE * f64::from(booked_millis))) } else { 0 };
    let by_cores = instances_for_cores(load).min(useful);
    let by_others = by_slots.max(by_processors).max(by_lag).max(by_booking);
    let reason = if let Some(instance_cores) = load.instance_cores.filter(|_| by_cores > by_others) {
        ResizeReason::Cores { used_millis: round_up(used_millis), instance_cores }
    } else if by_lag > by_slots.max(by_processors).max(by_booking) {
        ResizeReason::Lag { messages: round_up(load.lag) }
    } else if by_booking > by_slots.max(by_processors) {
        ResizeReason::Booking { used_millis: round_up(used_millis), booked_millis }
    } else if by_processors > by_slots {
        ResizeReason::Processors { percent: round_up(100.0 * load.pressure / f64::from(nodes)).min(100) }
    } else if backlog > steady {
        ResizeReason::Queue { waiting: round_up(load.waiting) }
    } else if let Some(capacity) = capacity {
        ResizeReason::Capacity { in_flight: round_up(in_flight), capacity }
    } else {
        ResizeReason::Concurrency { in_flight: round_up(in_flight) }
    };
    (by_others.max(by_cores).min(scale.max), reason)
}

/// Whether a component with this `pressure` on a node fills its CPUs. It uses `cores` of the `all_cores` that components use there.
pub fn fills_cpus(pressure: f64, cores: f64, all_cores: f64) -> bool {
    pressure >= SATURATED_PRESSURE && cores >= CPU_BOUND_CORES_MIN.max(all_cores / 2.0)
}

/// Instances whose sandboxes have CPU time to spare. More instances than requests would not be used.
fn instances_for_cores(load: &LoadTotals) -> u32 {
    let Some(cores) = load.instance_cores else { return 0 };
    round_up(load.cpu / (TARGET_CPU_SHARE * f64::from(cores.max(1)))).min((load.in_flight_1s + load.waiting).round() as u32)
}

/// Instances that hold the messages in flight and work off the rest in time.
fn instances_for_lag(load: &LoadTotals) -> u32 {
    if load.lag <= 0.0 {
        return 0;
    }
    // Little's law. While nothing has finished, a message is taken to need a second.
    let service_seconds = if load.finished > 0.0 { load.in_flight_1s / load.finished } else { load.in_flight_1s.min(1.0) };
    let in_flight = load.in_flight_1s.min(load.lag);
    let backlog = (load.lag - in_flight) * (service_seconds / LAG_SECONDS).min(1.0);
    let slots = load.message_slots.min(load.capacity.unwrap_or(u32::MAX)).max(1);
    round_up((in_flight + backlog) / (TARGET_MESSAGE_SHARE * f64::from(slots))).max(1)
}

/// NaN becomes 0.
fn round_up(figure: f64) -> u32 {
    figure.ceil() as u32
}

#[cfg(test)]
mod tests;

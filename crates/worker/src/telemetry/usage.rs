//! Resource usage of this worker, collected from the gateway, the engine and the logs. Rates are computed by the
//! caller.

use std::{collections::BTreeMap, sync::Arc};

use antidote::Mutex;
use api::{
    mesh::{FiguresQuery, WorkerFigures},
    time::Time,
    v1::{ComponentCounts, ComponentUsage, InstanceUsage, LatencyBucket, ProcessUsage, WorkerUsage},
};
use logs::LogStore;
use model::id::{ComponentId, InstanceId};
use tokio::{sync::watch, task::JoinSet};

use crate::{
    assignment::state::{AgentStatus, AssignmentState},
    clock::now,
    programs::{Programs, engine::Engine},
    telemetry::{
        recent_counts::{SAMPLE_INTERVAL, Samples},
        traffic_history::latency_buckets,
    },
};

/// Where the counters are.
pub struct UsageSources<E: Engine> {
    pub node: String,
    pub since: Time,
    pub traffic: gateway::Metrics,
    pub gateway: gateway::Handle,
    pub engine: Arc<E>,
    pub programs: Arc<Programs<E>>,
    pub logs: Arc<LogStore>,
    samples: Mutex<Samples>,
}

/// Reads the usage that a query asks for, limited to what the assignment names.
pub type UsageReader = Arc<dyn Fn(&FiguresQuery, &AssignmentState) -> WorkerFigures + Send + Sync>;

impl<E: Engine> UsageSources<E> {
    pub fn new(
        node: &str,
        (traffic, gateway): (gateway::Metrics, gateway::Handle),
        engine: Arc<E>,
        programs: Arc<Programs<E>>,
        logs: Arc<LogStore>,
    ) -> Self {
        let since = Time(now());
        Self { node: node.to_owned(), since, traffic, gateway, engine, programs, logs, samples: Mutex::new(Samples::new(since)) }
    }

    /// Starts to sample the counters.
    pub fn start(self, status: watch::Receiver<AgentStatus>, tasks: &mut JoinSet<()>) -> UsageReader {
        let sources = Arc::new(self);
        tasks.spawn(sources.clone().sample(status));
        Arc::new(move |query, state| sources.read(query, state))
    }

    async fn sample(self: Arc<Self>, status: watch::Receiver<AgentStatus>) {
        loop {
            tokio::time::sleep(SAMPLE_INTERVAL).await;
            let state = status.borrow().assignment.clone();
            let totals = self.components(&FiguresQuery::default(), &state, self.traffic.stats());
            self.samples.lock().push(Time(now()), totals.into_iter().map(|usage| (usage.component, usage.counts)).collect());
        }
    }

    fn read(&self, query: &FiguresQuery, state: &AssignmentState) -> WorkerFigures {
        let traffic = self.traffic.stats();
        let worker = self.worker(&traffic);
        let components = if query.components { self.components(query, state, traffic) } else { Vec::new() };
        let instances = if query.instances { self.instances(query, state) } else { Vec::new() };
        WorkerFigures { at: Time(now()), worker, process: process(), components, instances }
    }

    fn worker(&self, traffic: &gateway::GatewayStats) -> WorkerUsage {
        let sum = |field: fn(&gateway::ComponentStats) -> u64| traffic.components.iter().map(field).sum();
        let (sandboxes, sandbox_slots) = self.engine.sandboxes();
        WorkerUsage {
            since: self.since,
            sandboxes,
            sandbox_slots,
            programs_loaded: self.programs.loaded() as u64,
            connections: traffic.connections_open,
            requests: sum(|component| component.requests),
            in_flight: sum(|component| component.in_flight),
            waiting: sum(|component| component.waiting),
            log_lines_dropped: self.logs.dropped(),
            access_lines_dropped: self.logs.access_dropped(),
        }
    }

    /// Every assigned component, also without requests, and those whose requests this gateway forwards.
    fn components(&self, query: &FiguresQuery, state: &AssignmentState, traffic: gateway::GatewayStats) -> Vec<ComponentUsage> {
        let assigned = state.apps().values().flat_map(|part| &part.programs).map(|program| &program.component);
        let mut found: BTreeMap<ComponentId, (ComponentCounts, Vec<LatencyBucket>)> =
            assigned.filter(|id| matches_query(query, id)).map(|id| (id.clone(), Default::default())).collect();
        for reading in traffic.components {
            let is_passed_on = reading.requests + reading.waiting > 0 && matches_query(query, &reading.component);
            if is_passed_on || found.contains_key(&reading.component) {
                let (counts, latency) = found.entry(reading.component.clone()).or_default();
                add_traffic(counts, &reading);
                *latency = latency_buckets(&reading.durations);
            }
        }
        for (component, reading) in self.engine.counters() {
            if let Some((counts, _)) = found.get_mut(&component) {
                add_guests(counts, &reading);
            }
        }
        for (component, (counts, _)) in &mut found {
            counts.log_lines_dropped = self.logs.dropped_of(component);
        }
        let samples = self.samples.lock();
        let usage = |(component, (counts, latency))| {
            let recent = Some(samples.recent(&component, counts));
            ComponentUsage { component, node: self.node.clone(), since: self.since, counts, latency, recent }
        };
        found.into_iter().map(usage).collect()
    }

    fn instances(&self, query: &FiguresQuery, state: &AssignmentState) -> Vec<InstanceUsage> {
        let placements = state.placements().values().filter(|local| matches_query(query, &local.key.component));
        let mut instances: Vec<_> = placements
            .filter_map(|local| {
                let reading = self.gateway.endpoint_stats(&local.target())?;
                let program = state.program(&local.key);
                let limit_bytes = program.map(|program| program.resources.instance_memory.0);
                let assigned = program.and_then(|program| program.placements.iter().rfind(|one| one.ordinal == local.ordinal));
                Some(InstanceUsage {
                    instance: InstanceId { component: local.key.component.clone(), ordinal: local.ordinal },
                    revision: local.key.revision,
                    node: self.node.clone(),
                    since: self.since,
                    requests: reading.requests,
                    in_flight: reading.in_flight,
                    capacity: reading.capacity,
                    memory_bytes: self.programs.held_bytes(&local.key, local.ordinal),
                    booked_bytes: assigned.and_then(|assigned| assigned.booked.or(limit_bytes)),
                    limit_bytes,
                })
            })
            .collect();
        instances.sort_by(|one, other| (&one.instance, one.revision).cmp(&(&other.instance, other.revision)));
        instances
    }
}

fn matches_query(query: &FiguresQuery, component: &ComponentId) -> bool {
    query.namespace.as_ref().is_none_or(|namespace| component.app.namespace == *namespace)
}

fn add_traffic(counts: &mut ComponentCounts, reading: &gateway::ComponentStats) {
    counts.requests = reading.requests;
    counts.errors = reading.errors();
    counts.abandoned = reading.abandoned;
    counts.duration_micros = u64::try_from(reading.duration_sum.as_micros()).unwrap_or(u64::MAX);
    counts.in_flight = reading.in_flight;
    counts.waiting = reading.waiting;
}

fn add_guests(counts: &mut ComponentCounts, reading: &runtime::ComponentMetricsSnapshot) {
    counts.cpu_micros = reading.cpu_nanos / 1_000;
    counts.memory_peak_bytes = reading.memory_peak_bytes;
    counts.memory_held_bytes = reading.memory_held_bytes;
    counts.instantiations = reading.instantiations;
    counts.traps = reading.traps;
    counts.timeouts = reading.timeouts;
    counts.cpu_exhausted = reading.cpu_exhausted;
    counts.memory_denials = reading.memory_denials;
    counts.slow_lane = reading.moved_to_background;
    counts.recycled = reading.recycled;
    counts.egress_calls = reading.egress_calls;
    counts.egress_denials = reading.egress_denials;
}

/// Resource usage of this process, from procfs.
fn process() -> Option<ProcessUsage> {
    let pid = std::process::id();
    let usage = procfs::process_usage(pid)?;
    // Hundredths of a second that fit into 64 bits for 500,000 years.
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
    let cpu_micros = (usage.cpu_seconds * 1e6) as u64;
    Some(ProcessUsage { pid, cpu_micros, resident_bytes: usage.resident_bytes, anonymous_bytes: usage.anonymous_bytes })
}

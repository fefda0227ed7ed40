//! The load of the components on this node for the autoscaler: averages, and when they are sent. The autoscaler decides
//! the number of instances.

use std::{
    collections::BTreeMap,
    sync::Arc,
    thread::available_parallelism,
    time::{Duration, Instant},
};

use api::{
    load::{ComponentLoad, InstanceLoad, LoadReport},
    pace::Pace,
};
use bytes::Bytes;
use model::id::{ComponentId, NodeId};
use runtime::SandboxUsage;
use tokio::{sync::watch, time::sleep};

use crate::{
    assignment::state::ProgramKey,
    clock::now,
    control_plane::{ControlPlaneClient, heartbeat},
    limits::{LOAD_INTERVAL_MIN, LOAD_LONG, LOAD_SHORT, PRESSURE_SHARE_MIN},
    mesh::region_probes::FarRegions,
    programs::{Programs, engine::Engine},
    telemetry::{counter_window::CounterWindow, entered::EnteredAverages, sandbox_load::CapacityMeter},
};

/// The counters of one component on this node.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct ComponentTotals {
    /// The sum of the time that requests spent at its instances, since the worker started.
    pub in_flight_seconds: f64,
    /// Finished requests since then.
    pub finished: u64,
    /// CPU time of its guests since then.
    pub cpu_seconds: f64,
    /// Requests that wait in the queue of the gateway now.
    pub waiting: u32,
    /// Its instances with open requests now.
    pub instances: Vec<InstanceLoad>,
    /// Its sandboxes now; none without a program on this node.
    pub sandboxes: Option<SandboxUsage>,
    /// The most memory for each of its instances since the last reading.
    pub memory_bytes: u64,
}

/// Averages over the last seconds, computed from growing counters. Pure: the caller passes the time.
#[derive(Debug)]
pub struct LoadAverages {
    processors: f64,
    idle: CounterWindow,
    components: BTreeMap<ComponentId, ComponentMeter>,
}

#[derive(Debug, Default)]
struct ComponentMeter {
    in_flight: CounterWindow,
    finished: CounterWindow,
    cpu: CounterWindow,
    /// The part of `in_flight` that requests waited inside of instances.
    stalled: CounterWindow,
    waiting: u32,
    instances: Vec<InstanceLoad>,
    capacity_meter: CapacityMeter,
    capacity: Option<u32>,
    instance_cores: Option<u32>,
    /// A peak with its time. It stays for some reports, as the leader reads only the newest.
    memory: (u64, Duration),
}

impl LoadAverages {
    pub fn new(processors: usize) -> Self {
        let processors = u32::try_from(processors).map_or(f64::MAX, f64::from);
        Self { processors, idle: CounterWindow::default(), components: BTreeMap::new() }
    }

    /// Takes the counters at `at`, and returns the load of every busy component.
    pub fn update(
        &mut self,
        at: Duration,
        idle_seconds: Option<f64>,
        counted: BTreeMap<ComponentId, ComponentTotals>,
    ) -> Vec<ComponentLoad> {
        if let Some(total) = idle_seconds {
            self.idle.push(at, total);
        }
        self.components.retain(|component, _| counted.contains_key(component));
        for (component, counted) in counted {
            let meter = self.components.entry(component).or_default();
            meter.in_flight.push(at, counted.in_flight_seconds);
            meter.finished.push(at, counted.finished as f64);
            meter.cpu.push(at, counted.cpu_seconds);
            let stalled = counted.sandboxes.map_or(0, |usage| usage.waiting);
            meter.stalled.add_rate(at, f64::from(stalled));
            meter.waiting = counted.waiting.saturating_add(stalled);
            meter.instances = counted.instances;
            if counted.memory_bytes >= meter.memory.0 || at >= meter.memory.1 + LOAD_LONG {
                meter.memory = (counted.memory_bytes, at);
            }
            meter.capacity = counted.sandboxes.and_then(|usage| meter.capacity_meter.update(at, &usage));
            meter.instance_cores = counted.sandboxes.map(|usage| meter.capacity_meter.cores(&usage));
        }
        self.components.iter().filter(|(_, meter)| meter.is_busy()).map(|(component, meter)| self.load(component, meter)).collect()
    }

    fn load(&self, component: &ComponentId, meter: &ComponentMeter) -> ComponentLoad {
        ComponentLoad {
            component: component.clone(),
            in_flight_1s: meter.working(LOAD_SHORT),
            in_flight_10s: meter.working(LOAD_LONG),
            waiting: meter.waiting,
            finished: meter.finished.per_second(LOAD_SHORT),
            pressure: self.pressure(meter.cpu.per_second(LOAD_SHORT)),
            cpu: meter.cpu.per_second(LOAD_SHORT),
            capacity: meter.capacity,
            instance_cores: meter.instance_cores.filter(|cores| f64::from(*cores) < self.processors),
            memory: Some(meter.memory.0).filter(|bytes| *bytes > 0),
            instances: meter.instances.clone(),
        }
    }

    fn kept_memory(&self) -> Vec<(ComponentId, u64)> {
        let kept = self.components.iter().filter(|(_, meter)| meter.memory.0 > model::booking::BOOKING_BYTES_MIN && !meter.is_busy());
        kept.map(|(component, meter)| (component.clone(), meter.memory.0)).collect()
    }

    /// The pressure of all components together, if there is any.
    fn node_pressure(&self) -> Option<f64> {
        let used = self.components.values().map(|meter| meter.cpu.per_second(LOAD_SHORT)).sum();
        Some(self.pressure(used)).filter(|pressure| *pressure > 0.0)
    }

    /// The share of a component that uses `used` processors, relative to its own use plus the idle time.
    fn pressure(&self, used: f64) -> f64 {
        // Without idle time there is no CPU pressure.
        if self.idle.is_empty() || used < self.processors * PRESSURE_SHARE_MIN {
            return 0.0;
        }
        used / (used + self.idle.per_second(LOAD_SHORT))
    }
}

impl ComponentMeter {
    fn is_busy(&self) -> bool {
        self.waiting > 0 || !self.instances.is_empty() || self.in_flight.is_growing() || self.finished.is_growing()
    }

    /// The mean number of requests that instances worked on during the last `window`.
    fn working(&self, window: Duration) -> f64 {
        (self.in_flight.per_second(window) - self.stalled.per_second(window)).max(0.0)
    }
}

/// Sends load reports.
pub struct LoadReporter<E: Engine> {
    pub node: NodeId,
    pub health: watch::Receiver<api::load::NodeHealth>,
    pub regions: watch::Receiver<FarRegions>,
    pub gateway: gateway::Handle,
    pub engine: Arc<E>,
    pub programs: Arc<Programs<E>>,
}

impl<E: Engine> LoadReporter<E> {
    /// Sends a report every [`Pace::heartbeat_every`], also as a heartbeat, and at once when a queue forms or a release has news; runs until the worker
    /// ends.
    pub async fn run(self, control: ControlPlaneClient) {
        let (reports, newest) = watch::channel(Bytes::new());
        tokio::join!(self.sample(reports, control.pace()), heartbeat::deliver(&control, newest));
    }

    async fn sample(&self, reports: watch::Sender<Bytes>, pace: watch::Receiver<Pace>) {
        let started_at = Instant::now();
        let mut averages = LoadAverages::new(available_parallelism().map_or(1, usize::from));
        let mut idle = procfs::IdleMeter::for_this_process();
        let mut entering = EnteredAverages::default();
        let mut queues = self.gateway.watch_queues();
        let mut releases = self.gateway.watch_releases();
        // Above the numbers of earlier workers.
        let mut sequence = now().0;
        loop {
            let (at, counted) = (started_at.elapsed(), self.gateway.load_stats());
            let entered = if self.regions.borrow().is_empty() {
                entering = EnteredAverages::default();
                Vec::new()
            } else {
                entering.update(at, &counted)
            };
            let components = averages.update(at, idle.read(at), self.read_totals(counted));
            let pressure = averages.node_pressure();
            sequence += 1;
            let pace = *pace.borrow();
            let report = LoadReport {
                node: self.node,
                sequence,
                components,
                entered,
                releases: self
                    .gateway
                    .release_reports(|id, revision| self.programs.crashes(&ProgramKey { component: id.clone(), revision })),
                pressure,
                memory: self.engine.used_memory(),
                kept: averages.kept_memory(),
                health: self.health.borrow().clone(),
                pace,
            };
            reports.send_replace(serde_json::to_vec(&report).expect("a load report has string keys only").into());
            let sampled_at = Instant::now();
            tokio::select! {
                () = sleep(pace.heartbeat_every()) => continue,
                Ok(()) = queues.changed() => {}
                Ok(()) = releases.changed() => {}
            }
            // At full load queues form and empty all the time.
            sleep(LOAD_INTERVAL_MIN.saturating_sub(sampled_at.elapsed())).await;
        }
    }

    fn read_totals(&self, readings: Vec<gateway::LoadStats>) -> BTreeMap<ComponentId, ComponentTotals> {
        let mut counted: BTreeMap<ComponentId, ComponentTotals> = BTreeMap::new();
        for reading in readings {
            let gateway::LoadStats { component, in_flight_seconds, finished, waiting, instances, .. } = reading;
            let open = |open: gateway::OpenRequests| InstanceLoad { revision: open.revision, ordinal: open.ordinal, open: open.count };
            let instances: Vec<_> = instances.into_iter().map(open).collect();
            let is_used = finished > 0 || waiting > 0 || !instances.is_empty();
            let sandboxes = is_used.then(|| self.engine.sandbox_usage(&component)).flatten();
            let memory_bytes = if is_used { self.engine.take_memory_demand(&component) } else { 0 };
            counted.insert(
                component,
                ComponentTotals { in_flight_seconds, finished, waiting, cpu_seconds: 0.0, instances, sandboxes, memory_bytes },
            );
        }
        for (component, reading) in self.engine.counters() {
            if let Some(counted) = counted.get_mut(&component) {
                counted.cpu_seconds = Duration::from_nanos(reading.cpu_nanos).as_secs_f64();
            }
        }
        counted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn web() -> ComponentId {
        "hello/web".parse().unwrap()
    }

    /// One sample: milliseconds since the start, and the counters at that time.
    type Sample = (u64, ComponentTotals);

    fn counted(in_flight_seconds: f64, finished: u64, cpu_seconds: f64, waiting: u32) -> ComponentTotals {
        ComponentTotals { in_flight_seconds, finished, cpu_seconds, waiting, ..ComponentTotals::default() }
    }

    /// The load after all of `samples`, on a node with four processors of which `idle` are idle.
    fn load_after(samples: &[Sample], idle: f64) -> Option<ComponentLoad> {
        let mut averages = LoadAverages::new(4);
        let update = |(millis, counted): &Sample| {
            let at = Duration::from_millis(*millis);
            averages.update(at, Some(idle * at.as_secs_f64()), [(web(), counted.clone())].into())
        };
        samples.iter().map(update).last().unwrap().pop()
    }

    fn check(samples: &[Sample], expected: Option<[f64; 3]>) {
        let load = load_after(samples, 4.0).map(|load| [load.in_flight_1s, load.in_flight_10s, load.finished]);
        let is_close = |(found, expected): (&f64, &f64)| (found - expected).abs() < 1e-9;
        let fits = match (&load, &expected) {
            (Some(load), Some(expected)) => load.iter().zip(expected).all(is_close),
            (load, expected) => load.is_none() && expected.is_none(),
        };
        assert!(fits, "{samples:?}: {load:?} in place of {expected:?}");
    }

    #[test]
    fn averages_requests_in_flight_over_both_windows() {
        let idle = || (0, counted(0.0, 0, 0.0, 0));
        check(&[idle()], None);
        check(&[idle(), (250, counted(0.0, 0, 0.0, 0))], None);
        // Two requests for the last quarter of a second.
        check(&[idle(), (1_000, counted(0.0, 0, 0.0, 0)), (1_250, counted(0.5, 0, 0.0, 0))], Some([0.5, 0.05, 0.0]));
        // Four all the time.
        let steady: Vec<Sample> = (0..=50).map(|sample| (sample * 250, counted(sample as f64, sample * 25, 0.0, 0))).collect();
        check(&steady, Some([4.0, 4.0, 100.0]));
        // A late sample: three quarters of the last second belong to the longer interval.
        check(&[idle(), (3_000, counted(6.0, 0, 0.0, 0)), (3_250, counted(6.0, 0, 0.0, 0))], Some([1.5, 0.6, 0.0]));
        // Ten seconds after its last request the component is idle.
        check(&[idle(), (250, counted(1.0, 1, 0.0, 0)), (10_240, counted(1.0, 1, 0.0, 0))], Some([0.0, 0.004, 0.0]));
        check(&[idle(), (250, counted(1.0, 1, 0.0, 0)), (10_250, counted(1.0, 1, 0.0, 0))], None);
    }

    #[test]
    fn queued_requests_are_load_and_counter_reset_starts_at_zero() {
        let waiting = load_after(&[(0, counted(0.0, 0, 0.0, 7))], 4.0).map(|load| (load.waiting, load.in_flight_1s));
        assert_eq!(waiting, Some((7, 0.0)));
        check(&[(0, counted(9.0, 9, 0.0, 0)), (250, counted(0.0, 0, 0.0, 0)), (500, counted(0.5, 1, 0.0, 0))], Some([0.5, 0.05, 1.0]));
    }

    #[test]
    fn requests_that_wait_inside_an_instance_are_not_in_flight() {
        let limits = runtime::InstanceLimits { memory_bytes: 256 << 20, sandboxes: 2, requests_per_sandbox: 1, max_in_flight: 100 };
        let sandboxes = Some(SandboxUsage { limits, sandboxes: 2, held_bytes: 2 << 20, estimate_bytes: 0, waiting: 3 });
        let sample = |number: u64| (number * 250, ComponentTotals { sandboxes, ..counted(1.25 * number as f64, 0, 0.0, 4) });
        let load = load_after(&(0..=4).map(sample).collect::<Vec<_>>(), 4.0).unwrap();
        assert_eq!((load.waiting, load.in_flight_1s, load.capacity), (7, 2.0, Some(2)));
    }

    #[test]
    fn reports_the_cores_of_an_instance_that_cannot_fill_the_node() {
        for (sandboxes, sandbox_mib, expected) in [(2, 1, Some(2)), (4, 1, None), (u32::MAX, 1, None), (100, 80, Some(3))] {
            let limits = runtime::InstanceLimits { memory_bytes: 256 << 20, sandboxes, requests_per_sandbox: 50, max_in_flight: 100 };
            let usage = SandboxUsage { limits, sandboxes: 1, held_bytes: sandbox_mib << 20, estimate_bytes: 0, waiting: 0 };
            let load = load_after(&[(0, ComponentTotals { sandboxes: Some(usage), ..counted(0.0, 0, 0.0, 1) })], 4.0).unwrap();
            assert_eq!(load.instance_cores, expected, "{usage:?}");
        }
    }

    #[test]
    fn an_open_request_is_reported_from_the_first_sample() {
        let instances = vec![InstanceLoad { revision: model::id::RevisionNumber(1), ordinal: 2, open: 1 }];
        let load = load_after(&[(0, ComponentTotals { instances: instances.clone(), ..ComponentTotals::default() })], 4.0);
        assert_eq!(load.map(|load| load.instances), Some(instances));
    }

    #[test]
    fn small_components_add_up_to_the_pressure_of_the_node() {
        let mut averages = LoadAverages::new(4);
        for second in [0, 1] {
            let component = |number| (format!("app{number}/web").parse().expect("an id"), counted(0.0, 0, 0.25 * f64::from(second), 0));
            assert_eq!(averages.node_pressure(), None);
            averages.update(Duration::from_secs(second as u64), Some(f64::from(second)), (0..12).map(component).collect());
        }
        assert_eq!(averages.node_pressure(), Some(0.75));
    }

    #[test]
    fn pressure_is_used_share_of_available_cpu() {
        let check = |cpu: f64, idle: f64, expected: f64| {
            let samples: Vec<Sample> =
                (0..=4).map(|sample| (sample * 250, counted(sample as f64, 0, cpu * sample as f64 / 4.0, 0))).collect();
            let pressure = load_after(&samples, idle).unwrap().pressure;
            assert!((pressure - expected).abs() < 1e-9, "{cpu} used, {idle} idle: {pressure}");
        };
        check(3.0, 1.0, 0.75);
        check(1.0, 0.0, 1.0);
        check(0.4, 3.6, 0.1);
        // Below a tenth of the node the pressure is 0, even when other components are busy.
        check(0.3, 0.0, 0.0);
    }

    #[test]
    fn forgets_removed_component() {
        let mut averages = LoadAverages::new(4);
        averages.update(Duration::ZERO, None, [(web(), counted(0.0, 0, 0.0, 1))].into());
        assert!(averages.update(Duration::from_millis(250), None, BTreeMap::new()).is_empty());
        assert!(averages.components.is_empty());
    }
}

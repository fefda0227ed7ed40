//! The load of components, summed over the last report of each node.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use antidote::Mutex;
use api::load::LoadReport;
use model::{
    gate::{self, Evidence, Verdict},
    id::{AppId, ComponentId, Name, NodeId, PlacementId, Timestamp},
};
use scheduler::{
    ObservedState, RegionDemand,
    autoscaler::{LoadTotals, fills_cpus},
};
use state::{State, command::ClockStep};
use tokio::sync::watch;

/// Eight reports are missing: the counted requests have ended or moved. That of a slow node counts until the node is quiet.
const LOAD_REPORT_AGE_MAX: Duration = Duration::from_secs(2);

/// Requests a second above which a region asks for an instance, so that a health monitor brings none there.
const REGION_REQUESTS_MIN: f64 = 2.0;

/// The last load report of each node. Not replicated: servers forward them to each other.
#[derive(Debug, Default)]
pub struct LoadReports {
    nodes: Mutex<BTreeMap<NodeId, Received>>,
    changes: watch::Sender<u64>,
    verdicts: watch::Sender<()>,
}

#[derive(Debug)]
struct Received {
    at: Timestamp,
    report: Arc<LoadReport>,
}

/// The load of the cluster at one moment.
#[derive(Debug, Default)]
pub struct ClusterLoad {
    /// Busy components only.
    pub totals: BTreeMap<ComponentId, LoadTotals>,
    /// The most memory that one of their instances has needed lately, in bytes.
    pub memory_peaks: BTreeMap<ComponentId, u64>,
    /// The nodes whose load is part of it.
    pub reporting: BTreeSet<NodeId>,
    reports: Vec<Arc<LoadReport>>,
}

/// The requests of one component that enter in one region.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct EnteredTotals {
    pub per_second: f64,
    pub open: u32,
}

impl ClusterLoad {
    /// Adds what the scheduler reads of the load.
    pub fn add_to(&self, state: &State, observed: &mut ObservedState) {
        observed.overloaded = self.totals.iter().filter(|(_, load)| load.waiting > 0.0).map(|(component, _)| component.clone()).collect();
        observed.open_requests = self.open_requests(state);
        observed.releases.busy = self.totals.keys().cloned().collect();
        observed.regions = Arc::new(self.region_demands(state));
    }

    /// By component and region. Empty in a cluster with one region.
    pub fn entered<'a>(&'a self, state: &'a State) -> BTreeMap<&'a ComponentId, BTreeMap<&'a str, EnteredTotals>> {
        let mut entered: BTreeMap<_, BTreeMap<_, EnteredTotals>> = BTreeMap::new();
        for report in self.reports.iter().take_while(|_| state.has_regions()) {
            let Some(node) = state.node(report.node) else { continue };
            for load in &report.entered {
                let total = entered.entry(&load.component).or_default().entry(node.locality.region.as_str()).or_default();
                *total = EnteredTotals { per_second: total.per_second + load.per_second, open: total.open.saturating_add(load.open) };
            }
        }
        entered
    }

    /// The regions that ask for each component at this moment. One that has an instance does so with any request, and so does
    /// every other while no such one asks.
    fn region_demands(&self, state: &State) -> BTreeMap<ComponentId, RegionDemand> {
        let of_component = |(id, regions): (&ComponentId, BTreeMap<&str, EnteredTotals>)| {
            let has_instance = |region: &str| regions_of(state, id).any(|own| own == region);
            let is_astray = !regions.keys().any(|region| has_instance(region));
            let is_busy = |load: &EnteredTotals| load.per_second > REGION_REQUESTS_MIN || load.open > 0;
            let asking = regions.into_iter().filter(|(region, load)| is_astray || is_busy(load) || has_instance(region));
            let rate = |load: EnteredTotals| (load.per_second.ceil() as u32).saturating_add(load.open).max(1);
            (id.clone(), asking.map(|(region, load)| (region.to_owned(), rate(load))).collect::<RegionDemand>())
        };
        self.entered(state).into_iter().map(of_component).filter(|(_, demand)| !demand.is_empty()).collect()
    }

    /// The busy share of each node's processors. A worker that reports no sum counts with its busiest component.
    pub fn node_pressure(&self) -> BTreeMap<NodeId, f64> {
        let busiest = |report: &LoadReport| report.components.iter().map(|load| load.pressure).fold(0.0, f64::max);
        self.reports.iter().map(|report| (report.node, report.pressure.unwrap_or_else(|| busiest(report)).clamp(0.0, 1.0))).collect()
    }

    /// The last report of each node.
    pub fn reports(&self) -> impl Iterator<Item = &LoadReport> {
        self.reports.iter().map(AsRef::as_ref)
    }

    /// Open requests of the running instances that have any.
    fn open_requests(&self, state: &State) -> BTreeMap<PlacementId, u32> {
        let mut open = BTreeMap::new();
        for (node, load) in self.reports.iter().flat_map(|report| report.components.iter().map(|load| (report.node, load))) {
            for instance in load.instances.iter().filter(|_| self.totals.contains_key(&load.component)) {
                let placement = state.running_placement(&load.component, instance.ordinal, instance.revision);
                open.extend(placement.filter(|placement| placement.node == node).map(|placement| (placement.id, instance.open)));
            }
        }
        open
    }

    /// The evidence of the releases under way, summed over the gateways.
    pub fn release_evidence(&self, state: &State) -> BTreeMap<AppId, BTreeMap<Name, Evidence>> {
        let mut gateways: BTreeMap<&AppId, Vec<(&Name, &Evidence)>> = BTreeMap::new();
        for report in self.reports.iter().flat_map(|report| &report.releases) {
            let release = state.app(&report.app).and_then(|app| app.release.as_ref());
            if release.is_some_and(|release| release.id == report.id && release.is_gated()) {
                gateways.entry(&report.app).or_default().extend(&report.components);
            }
        }
        let sum = |(app, gateways): (&AppId, Vec<_>)| {
            let wanted = state.revision(app, state.app(app)?.wanted)?;
            Some((app.clone(), gate::combine(&wanted.frozen.rollout().gate, &gateways)))
        };
        gateways.into_iter().filter_map(sum).collect()
    }
}

/// The region of each instance of `id` in the serving revision.
pub(crate) fn regions_of<'a>(state: &'a State, id: &'a ComponentId) -> impl Iterator<Item = &'a str> {
    let serving = state.app(&id.app).and_then(|app| app.serving);
    let running =
        state.placements_of(&id.app).filter(move |one| one.should_run() && Some(one.revision) == serving && one.instance.component == *id);
    running.filter_map(|one| state.node(one.node)).map(|node| node.locality.region.as_str())
}

/// Marks the components that fill the CPUs of every node that works on their requests.
fn mark_cpu_bound(totals: &mut BTreeMap<ComponentId, LoadTotals>, reports: &[Arc<LoadReport>]) {
    for total in totals.values_mut() {
        total.is_cpu_bound = total.cpu > 0.0;
    }
    for report in reports {
        let all_cores: f64 = report.components.iter().map(|load| load.cpu).sum();
        for load in report.components.iter().filter(|load| load.in_flight_1s > 0.0 || load.cpu > 0.0) {
            if let Some(total) = totals.get_mut(&load.component) {
                total.is_cpu_bound &= fills_cpus(load.pressure, load.cpu, all_cores);
            }
        }
    }
}

/// The components that the gateway of `report` has condemned.
fn bad_verdicts(report: &LoadReport) -> usize {
    report.releases.iter().flat_map(|release| release.components.values()).filter(|one| one.verdict == Verdict::Bad).count()
}

impl Received {
    fn counts(&self, now: Timestamp) -> bool {
        u128::from(now.millis_since(self.at)) <= LOAD_REPORT_AGE_MAX.max(self.report.pace.quiet_after()).as_millis()
    }
}

impl LoadReports {
    /// Keeps the age of the reports across a step of the clock.
    pub fn follow_clock(&self, step: &ClockStep) {
        let mut nodes = self.nodes.lock();
        nodes.values_mut().for_each(|received| received.at = step.correct(received.at));
    }

    /// Takes a report, unless a newer one of the same node has arrived.
    pub fn report(&self, report: LoadReport, now: Timestamp) {
        let mut nodes = self.nodes.lock();
        let known = nodes.get(&report.node).filter(|known| known.counts(now));
        // If no newer report arrives, a lower sequence means that the node's clock went back.
        if known.is_some_and(|known| known.report.sequence >= report.sequence) {
            return;
        }
        let is_idle =
            report.components.is_empty() && report.entered.is_empty() && known.is_none_or(|known| known.report.components.is_empty());
        let has_counted = known.map_or(&[][..], |known| &known.report.releases) != report.releases;
        let has_verdict = bad_verdicts(&report) > known.map_or(0, |known| bad_verdicts(&known.report));
        nodes.insert(report.node, Received { at: now, report: Arc::new(report) });
        drop(nodes);
        if !is_idle || has_counted {
            self.changes.send_modify(|version| *version += 1);
        }
        if has_verdict {
            self.verdicts.send_replace(());
        }
    }

    pub fn current(&self, now: Timestamp) -> ClusterLoad {
        self.current_of(|_| true, now)
    }

    /// The load of some apps only.
    pub fn current_of(&self, is_wanted: impl Fn(&AppId) -> bool, now: Timestamp) -> ClusterLoad {
        let mut nodes = self.nodes.lock();
        nodes.retain(|_, received| received.counts(now));
        let reports: Vec<Arc<LoadReport>> = nodes.values().map(|received| received.report.clone()).collect();
        drop(nodes);
        let mut totals: BTreeMap<ComponentId, LoadTotals> = BTreeMap::new();
        let mut memory_peaks: BTreeMap<ComponentId, u64> = BTreeMap::new();
        for load in reports.iter().flat_map(|report| &report.components).filter(|load| is_wanted(&load.component.app)) {
            let total = totals.entry(load.component.clone()).or_default();
            total.in_flight_1s += load.in_flight_1s;
            total.in_flight_10s += load.in_flight_10s;
            total.waiting += f64::from(load.waiting);
            total.finished += load.finished;
            total.pressure += load.pressure;
            total.cpu += load.cpu;
            total.capacity = total.capacity.into_iter().chain(load.capacity).min();
            total.instance_cores = total.instance_cores.into_iter().chain(load.instance_cores).min();
            if let Some(bytes) = load.memory {
                memory_peaks.entry(load.component.clone()).and_modify(|peak| *peak = bytes.max(*peak)).or_insert(bytes);
            }
        }
        mark_cpu_bound(&mut totals, &reports);
        for (component, bytes) in reports.iter().flat_map(|report| &report.kept).filter(|(component, _)| is_wanted(&component.app)) {
            memory_peaks.entry(component.clone()).and_modify(|peak| *peak = (*bytes).max(*peak)).or_insert(*bytes);
        }
        ClusterLoad { totals, memory_peaks, reporting: reports.iter().map(|report| report.node).collect(), reports }
    }

    /// What the sandboxes of each node hold, in bytes.
    pub fn used_memory(&self, now: Timestamp) -> BTreeMap<NodeId, u64> {
        let nodes = self.nodes.lock();
        nodes
            .iter()
            .filter(|(_, received)| received.counts(now))
            .filter_map(|(node, received)| Some((*node, received.report.memory?)))
            .collect()
    }

    /// Increases with every report that is not idle.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Changes when a gateway has condemned a release.
    pub fn verdicts(&self) -> watch::Receiver<()> {
        self.verdicts.subscribe()
    }

    /// See [`ClusterLoad::release_evidence`]. Cheap while there is none.
    pub fn release_evidence(&self, state: &State, now: Timestamp) -> BTreeMap<AppId, BTreeMap<Name, Evidence>> {
        let nodes = self.nodes.lock();
        let counting = nodes.values().filter(|received| !received.report.releases.is_empty() && received.counts(now));
        let reports = counting.map(|received| received.report.clone()).collect();
        drop(nodes);
        ClusterLoad { reports, ..ClusterLoad::default() }.release_evidence(state)
    }
}

#[cfg(test)]
mod tests {
    use api::load::ComponentLoad;

    use super::*;

    #[test]
    fn sums_newest_load_report_per_node() {
        let loads = LoadReports::default();
        let changes = loads.changes();
        let report = |node: u64, sequence: u64, in_flight: &[f64], now: u64| {
            let load = |in_flight: &f64| ComponentLoad {
                component: "hello/web".parse().expect("an id"),
                memory: None,
                in_flight_1s: *in_flight,
                in_flight_10s: 1.0,
                waiting: 3,
                finished: 10.0,
                pressure: 0.5,
                cpu: 0.0,
                capacity: Some(10 * node as u32),
                instance_cores: None,
                instances: Vec::new(),
            };
            let report = LoadReport {
                kept: Vec::new(),
                entered: Vec::new(),
                health: Default::default(),
                pace: Default::default(),
                memory: None,
                node: NodeId(node),
                sequence,
                components: in_flight.iter().map(load).collect(),
                releases: Vec::new(),
                pressure: None,
            };
            loads.report(report, Timestamp(now));
        };
        let total = |now: u64| {
            let totals = loads.current(Timestamp(now)).totals;
            totals.get(&"hello/web".parse().expect("an id")).map(|load| (load.in_flight_1s, load.waiting, load.pressure))
        };
        report(1, 5, &[], 0);
        assert_eq!((total(0), *changes.borrow()), (None, 0), "an idle node changes nothing");
        report(1, 10, &[2.0], 100);
        report(2, 1, &[4.0], 200);
        assert_eq!(total(200), Some((6.0, 6.0, 1.0)));
        assert_eq!(loads.current(Timestamp(200)).totals.values().next().and_then(|load| load.capacity), Some(10), "the smallest counts");
        report(1, 9, &[50.0], 300);
        assert_eq!((total(300), *changes.borrow()), (Some((6.0, 6.0, 1.0)), 2), "a newer report arrived first");
        report(2, 2, &[], 400);
        assert_eq!((total(400), *changes.borrow()), (Some((2.0, 3.0, 0.5)), 3), "the other node is idle");
        assert_eq!(total(2_101), None, "node 1 is silent");
        report(1, 3, &[1.0], 2_200);
        assert_eq!(total(2_200), Some((1.0, 3.0, 0.5)), "its clock went back");
        assert_eq!(loads.current(Timestamp(2_401)).reporting, [NodeId(1)].into());
    }
}

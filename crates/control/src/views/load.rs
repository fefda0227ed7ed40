//! The load of components, summed over the last report of each node.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, PoisonError},
    time::Duration,
};

use api::load::LoadReport;
use model::id::{ComponentId, NodeId, Timestamp};
use scheduler::autoscaler::LoadTotals;
use tokio::sync::watch;

use crate::views::limits::{QUIET_AFTER, SILENT_AFTER};

/// Eight reports are missing: the counted requests have ended or moved.
const LOAD_REPORT_AGE_MAX: Duration = Duration::from_secs(2);

/// The last load report of each node. Not replicated: a new leader has all of them after one report interval.
#[derive(Debug, Default)]
pub struct LoadReports {
    nodes: Mutex<BTreeMap<NodeId, Received>>,
    /// Idle nodes report too.
    heard: Mutex<BTreeMap<NodeId, Timestamp>>,
    /// The nodes that the leader found quiet, and when this server learned it.
    known_quiet: Mutex<(Timestamp, BTreeSet<NodeId>)>,
    changes: watch::Sender<u64>,
}

#[derive(Debug)]
struct Received {
    at: Timestamp,
    report: LoadReport,
}

impl Received {
    fn counts(&self, now: Timestamp) -> bool {
        u128::from(now.millis_since(self.at)) <= LOAD_REPORT_AGE_MAX.as_millis()
    }
}

impl LoadReports {
    /// Takes a report, unless a newer one of the same node has arrived.
    pub fn report(&self, report: LoadReport, now: Timestamp) {
        self.heard.lock().unwrap_or_else(PoisonError::into_inner).insert(report.node, now);
        let mut nodes = self.nodes.lock().unwrap_or_else(PoisonError::into_inner);
        let known = nodes.get(&report.node).filter(|known| known.counts(now));
        // If no newer report arrives, a lower sequence means that the node's clock went back.
        if known.is_some_and(|known| known.report.sequence >= report.sequence) {
            return;
        }
        let is_idle = report.components.is_empty() && known.is_none_or(|known| known.report.components.is_empty());
        nodes.insert(report.node, Received { at: now, report });
        drop(nodes);
        if !is_idle {
            self.changes.send_modify(|version| *version += 1);
        }
    }

    pub fn totals(&self, now: Timestamp) -> BTreeMap<ComponentId, LoadTotals> {
        let mut nodes = self.nodes.lock().unwrap_or_else(PoisonError::into_inner);
        nodes.retain(|_, received| received.counts(now));
        let mut totals: BTreeMap<ComponentId, LoadTotals> = BTreeMap::new();
        for load in nodes.values().flat_map(|received| &received.report.components) {
            let total = totals.entry(load.component.clone()).or_default();
            total.in_flight_1s += load.in_flight_1s;
            total.in_flight_10s += load.in_flight_10s;
            total.waiting += f64::from(load.waiting);
            total.finished += load.finished;
            total.pressure += load.pressure;
        }
        totals
    }

    /// Sets the contact time of `nodes`: another server heard them until `now`.
    pub fn mark_heard(&self, nodes: impl IntoIterator<Item = NodeId>, now: Timestamp) {
        self.heard.lock().unwrap_or_else(PoisonError::into_inner).extend(nodes.into_iter().map(|node| (node, now)));
    }

    /// Nodes that reported before and are quiet at `now`, for a server that has listened since `since`.
    pub fn quiet_nodes(&self, since: Timestamp, now: Timestamp) -> BTreeSet<NodeId> {
        let mut heard = self.heard.lock().unwrap_or_else(PoisonError::into_inner);
        let missing = |at: Timestamp| u128::from(now.millis_since(at));
        // Older ones count as silent.
        heard.retain(|_, at| missing(*at) <= 2 * SILENT_AFTER.as_millis());
        heard.iter().filter(|(_, at)| missing((**at).max(since)) > QUIET_AFTER.as_millis()).map(|(node, _)| *node).collect()
    }

    /// Takes the nodes that the leader finds quiet: only it receives all reports.
    pub fn set_known_quiet(&self, nodes: BTreeSet<NodeId>, now: Timestamp) {
        *self.known_quiet.lock().unwrap_or_else(PoisonError::into_inner) = (now, nodes);
    }

    /// The nodes that the leader found quiet; none if it has not said so lately.
    pub fn known_quiet(&self, now: Timestamp) -> BTreeSet<NodeId> {
        let (at, nodes) = &*self.known_quiet.lock().unwrap_or_else(PoisonError::into_inner);
        if u128::from(now.millis_since(*at)) <= LOAD_REPORT_AGE_MAX.as_millis() { nodes.clone() } else { BTreeSet::new() }
    }

    /// Increases with every report that is not idle.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use api::load::ComponentLoad;

    use super::*;

    #[test]
    fn forgets_quiet_nodes_without_word_from_the_leader() {
        let loads = LoadReports::default();
        loads.set_known_quiet([NodeId(2)].into(), Timestamp(5_000));
        assert_eq!(loads.known_quiet(Timestamp(7_000)), [NodeId(2)].into());
        assert_eq!(loads.known_quiet(Timestamp(7_001)), [].into());
    }

    #[test]
    fn sums_newest_load_report_per_node() {
        let loads = LoadReports::default();
        let changes = loads.changes();
        let report = |node: u64, sequence: u64, in_flight: &[f64], now: u64| {
            let load = |in_flight: &f64| ComponentLoad {
                component: "hello/web".parse().expect("an id"),
                in_flight_1s: *in_flight,
                in_flight_10s: 1.0,
                waiting: 3,
                finished: 10.0,
                pressure: 0.5,
                capacity: None,
                instances: Vec::new(),
            };
            let report = LoadReport { node: NodeId(node), sequence, components: in_flight.iter().map(load).collect() };
            loads.report(report, Timestamp(now));
        };
        let total = |now: u64| {
            let totals = loads.totals(Timestamp(now));
            totals.get(&"hello/web".parse().expect("an id")).map(|load| (load.in_flight_1s, load.waiting, load.pressure))
        };
        report(1, 5, &[], 0);
        assert_eq!((total(0), *changes.borrow()), (None, 0), "an idle node changes nothing");
        report(1, 10, &[2.0], 100);
        report(2, 1, &[4.0], 200);
        assert_eq!(total(200), Some((6.0, 6.0, 1.0)));
        report(1, 9, &[50.0], 300);
        assert_eq!((total(300), *changes.borrow()), (Some((6.0, 6.0, 1.0)), 2), "a newer report arrived first");
        report(2, 2, &[], 400);
        assert_eq!((total(400), *changes.borrow()), (Some((2.0, 3.0, 0.5)), 3), "the other node is idle");
        assert_eq!(total(2_101), None, "node 1 is silent");
        report(1, 3, &[1.0], 2_200);
        assert_eq!(total(2_200), Some((1.0, 3.0, 0.5)), "its clock went back");
        let quiet =
            |since: u64, now: u64| loads.quiet_nodes(Timestamp(since), Timestamp(now)).into_iter().map(|node| node.0).collect::<Vec<_>>();
        assert_eq!((quiet(0, 1_400), quiet(0, 1_401), quiet(0, 3_201)), (vec![], vec![2], vec![1, 2]));
        assert_eq!(quiet(2_500, 3_201), Vec::<u64>::new(), "this server did not listen");
        assert_eq!(quiet(0, 30_000), Vec::<u64>::new(), "they are silent");
        loads.mark_heard([NodeId(7)], Timestamp(30_000));
        assert_eq!((quiet(30_000, 31_000), quiet(30_000, 31_001)), (vec![], vec![7]), "it was lost with the server that heard it");
    }
}

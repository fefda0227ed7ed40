//! What is true in a simulated cluster at one moment. `world` changes it, and the guarantees are checked against it.

use std::{collections::BTreeMap, sync::Arc};

use api::load::EnteredLoad;
use control::views::{app_cache::AppCache, assignment_table::AssignmentTable};
use model::id::{ComponentId, NodeId, Timestamp};
use state::State;

use crate::scheduling::{
    control_plane::{ControlPlane, Process},
    traffic::{REQUESTS_PER_SLOT, Traffic},
    worker::Worker,
};

const START: Timestamp = Timestamp(1_000_000);

pub(super) struct Cluster {
    pub(super) now: Timestamp,
    pub(super) state: State,
    pub(super) apps: Arc<AppCache>,
    pub(super) assignments: AssignmentTable,
    pub(super) workers: BTreeMap<NodeId, Worker>,
    pub(super) servers: BTreeMap<NodeId, ControlPlane>,
    pub(super) leader: Option<NodeId>,
    /// Requests or messages at once.
    pub(super) demand: BTreeMap<ComponentId, u32>,
    /// The regions at whose gateways the requests of a component enter. Without an entry, all.
    pub(super) users: BTreeMap<ComponentId, Vec<&'static str>>,
    pub(super) traffic: Traffic,
}

impl Cluster {
    pub(super) fn new() -> Self {
        let (apps, assignments, workers, servers, demand, users, traffic) = Default::default();
        Self { now: START, state: State::empty(), apps, assignments, workers, servers, leader: None, demand, users, traffic }
    }

    /// Divides the requests of each component evenly among the gateways that its users reach.
    pub(super) fn add_entered_load(&mut self) {
        for (id, demand) in self.demand.iter().filter(|(id, demand)| **demand > 0 && !self.traffic.lag.contains_key(*id)) {
            let has_users = |region: &str| self.users.get(id).is_none_or(|regions| regions.contains(&region));
            let is_reached = |one: &&Worker| self.state.node(one.node).is_some_and(|node| has_users(&node.locality.region));
            let gateways: Vec<&Worker> = self.workers.values().filter(|one| one.is_running()).filter(is_reached).collect();
            let per_second = f64::from(*demand) * REQUESTS_PER_SLOT / gateways.len() as f64;
            for gateway in gateways {
                self.traffic.entered.entry(gateway.node).or_default().push(EnteredLoad { component: id.clone(), per_second, open: 0 });
            }
        }
    }

    pub(super) fn elapsed_ms(&self) -> u64 {
        self.now.millis_since(START)
    }

    pub(super) fn name(&self, node: NodeId) -> String {
        self.state.node(node).map_or_else(|| node.to_string(), |node| node.name.clone())
    }

    pub(super) fn has_impaired_server(&self) -> bool {
        self.servers.keys().any(|server| !self.is_reachable(*server))
    }

    pub(super) fn is_reachable(&self, server: NodeId) -> bool {
        self.servers[&server].process == Process::Running && self.workers[&server].outage.is_none()
    }

    /// The leader, unless it is paused, killed or cut off.
    pub(super) fn working_leader(&self) -> Option<NodeId> {
        self.leader.filter(|leader| self.is_reachable(*leader))
    }
}

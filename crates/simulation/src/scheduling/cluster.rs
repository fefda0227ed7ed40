//! What is true in a simulated cluster at one moment. `world` changes it, and the guarantees are checked against it.

use std::{collections::BTreeMap, sync::Arc};

use control::views::{app_cache::AppCache, assignment_table::AssignmentTable};
use model::id::{ComponentId, NodeId, Timestamp};
use state::State;

use crate::scheduling::{
    control_plane::{ControlPlane, Process},
    traffic::Traffic,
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
    pub(super) traffic: Traffic,
}

impl Cluster {
    pub(super) fn new() -> Self {
        let (apps, assignments, workers, servers, demand, traffic) = Default::default();
        Self { now: START, state: State::empty(), apps, assignments, workers, servers, leader: None, demand, traffic }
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

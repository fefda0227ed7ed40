//! Modelled traffic: spreads the requests of each component over its ready instances, and derives the load reports.

use std::collections::{BTreeMap, BTreeSet};

use api::{
    load::{ComponentLoad, EnteredLoad, InstanceLoad},
    node::Phase,
};
use control::views::app_cache::AppCache;
use model::{
    app::Component,
    id::{ComponentId, NodeId},
};
use state::State;

use crate::scheduling::{manifests::computing_artifact, worker::Worker};

/// What one sandbox of every modelled guest holds.
const SANDBOX_BYTES: u64 = 8 << 20;

/// Requests that one slot finishes in a second.
pub(super) const REQUESTS_PER_SLOT: f64 = 10.0;

/// Processor time that one open request uses.
const CORES_PER_REQUEST: f64 = 0.02;

/// The CPUs of every modelled node.
const NODE_CORES: f64 = 4.0;

/// The load of one moment.
#[derive(Debug, Default)]
pub(super) struct Traffic {
    pub(super) by_node: BTreeMap<NodeId, Vec<ComponentLoad>>,
    /// By the node of the gateway.
    pub(super) entered: BTreeMap<NodeId, Vec<EnteredLoad>>,
    /// Due messages and the slots of one instance, by consumer.
    pub(super) lag: BTreeMap<ComponentId, (u32, u32)>,
    /// Components that have ready instances, and more requests than these take.
    pub(super) refused: BTreeSet<ComponentId>,
}

impl Traffic {
    /// `demand` is the number of requests or messages at once. With `hides_waiting`, requests wait in their instance
    /// unseen.
    pub(super) fn of(
        state: &State,
        apps: &AppCache,
        workers: &BTreeMap<NodeId, Worker>,
        demand: &BTreeMap<ComponentId, u32>,
        hides_waiting: bool,
    ) -> Self {
        let mut traffic = Self::default();
        for (id, demand) in demand.iter().filter(|(_, demand)| **demand > 0) {
            let Some(revision) = state.app(&id.app).and_then(|app| state.revision(&id.app, app.routed_revision()?)) else { continue };
            let app = apps.get(revision).expect("this version wrote it");
            let Some(component) = app.spec.components.get(&id.component) else { continue };
            let instances = workers.values().filter(|worker| worker.is_running()).flat_map(|worker| {
                let serves = worker.instances.values().filter(|one| one.phase == Phase::Ready && one.revision == revision.number);
                serves
                    .filter(|one| one.component == *id)
                    .map(|one| (worker.node, InstanceLoad { revision: one.revision, ordinal: one.ordinal, open: 0 }))
            });
            traffic.spread(id, component, *demand, instances.collect(), hides_waiting);
        }
        traffic
    }

    fn spread(&mut self, id: &ComponentId, component: &Component, demand: u32, ready: Vec<(NodeId, InstanceLoad)>, hides_waiting: bool) {
        let trigger_slots = component.message_trigger().map(|trigger| trigger.max_in_flight);
        self.lag.extend(trigger_slots.map(|slots| (id.clone(), (demand, slots))));
        let computes = component.source.digest() == Some(computing_artifact());
        let count = ready.len() as u32;
        let slots = trigger_slots.unwrap_or(component.resources.max_in_flight);
        let capacity = capacity(component).min(slots);
        if count > 0 && demand > count * capacity && trigger_slots.is_none() {
            self.refused.insert(id.clone());
        }
        let seen_capacity = if hides_waiting { slots } else { capacity };
        for (number, (node, instance)) in (0..).zip(ready) {
            let share = demand / count + u32::from(number < demand % count);
            let open = share.min(seen_capacity);
            let loads = self.by_node.entry(node).or_default();
            if loads.last().is_none_or(|load| load.component != *id) {
                loads.push(idle_load(id, Some(seen_capacity).filter(|capacity| *capacity < slots)));
            }
            let load = loads.last_mut().expect("it was just added");
            load.memory = load.memory.max(Some((u64::from(open) * SANDBOX_BYTES).min(component.resources.instance_memory.0)));
            load.in_flight_1s += f64::from(open);
            load.in_flight_10s += f64::from(open);
            load.cpu += f64::from(open) * CORES_PER_REQUEST;
            if computes {
                load.cpu = load.in_flight_1s.min(NODE_CORES);
                load.pressure = load.cpu / NODE_CORES;
            }
            load.finished += f64::from(open) * REQUESTS_PER_SLOT;
            load.waiting += share.min(if trigger_slots.is_some() { slots } else { u32::MAX }) - open;
            load.instances.extend((open > 0).then_some(InstanceLoad { open, ..instance }));
        }
    }
}

/// Requests that the sandboxes and the memory of one instance allow at once.
fn capacity(component: &Component) -> u32 {
    let by_memory = u32::try_from(component.resources.instance_memory.0 / SANDBOX_BYTES).unwrap_or(u32::MAX);
    let Some(reuse) = &component.reuse else { return by_memory };
    let per_sandbox = if reuse.mode == Some(model::reuse::ReuseMode::Concurrent) { reuse.max_concurrent } else { 1 };
    by_memory.min(reuse.sandboxes.unwrap_or(u32::MAX)) * per_sandbox
}

fn idle_load(component: &ComponentId, capacity: Option<u32>) -> ComponentLoad {
    let component = component.clone();
    ComponentLoad {
        component,
        memory: None,
        in_flight_1s: 0.0,
        in_flight_10s: 0.0,
        waiting: 0,
        finished: 0.0,
        pressure: 0.0,
        cpu: 0.0,
        capacity,
        instance_cores: None,
        instances: Vec::new(),
    }
}

//! The demand for nodes as the API shows it. `scheduler::node_demand` computes it.

use api::v1::{CapacityNode, CapacityView, Cure, NodeAvailability, ShortageView};
use model::quantity::Bytes;
use scheduler::{
    ObservedState,
    node_demand::{self, NodeDemand, Shortage},
};
use state::{NodeRecord, State, command::Availability};

use crate::views::{limits::SHORTAGES_SHOWN_MAX, load::ClusterLoad};

/// Without the address for joins.
pub fn capacity_view(state: &State, mut observed: ObservedState, load: &ClusterLoad) -> CapacityView {
    load.add_to(state, &mut observed);
    let demand = node_demand::node_demand(state, &observed, &load.node_pressure());
    let mut shortages: Vec<ShortageView> = demand.shortages.iter().map(shortage_view).collect();
    shortages.sort_by_key(|shortage| shortage.cure);
    shortages.truncate(SHORTAGES_SHOWN_MAX);
    CapacityView {
        memory: Bytes(demand.offered.memory_bytes),
        memory_booked: Bytes(demand.booked.memory_bytes),
        cpu: demand.offered.cpu_millis,
        cpu_booked: demand.booked.cpu_millis,
        nodes_wanted: demand.nodes_wanted,
        shortages,
        nodes: state.nodes().filter(|node| node.is_worker()).map(|node| node_view(state, &observed, &demand, node)).collect(),
        mass_silence: observed.mass_silence,
        join: String::new(),
    }
}

fn shortage_view(shortage: &Shortage) -> ShortageView {
    let Shortage { component, revision, instances, reason, cure, region } = shortage.clone();
    let (cure, lack) = match cure {
        node_demand::Cure::Yes => (Cure::Yes, String::new()),
        node_demand::Cure::Unknown => (Cure::Unknown, String::new()),
        node_demand::Cure::Unfit(lack) => (Cure::Unfit, lack),
        node_demand::Cure::No => (Cure::No, String::new()),
    };
    ShortageView { component, revision, instances, reason, cure, lack, region }
}

fn node_view(state: &State, observed: &ObservedState, demand: &NodeDemand, node: &NodeRecord) -> CapacityNode {
    let (id, running) = (&node.id, state.running_count(node.id));
    let silent = observed.silent.contains(id);
    let stops = observed.leaving.contains(id) && !observed.drained.contains(id);
    CapacityNode {
        name: node.name.clone(),
        availability: match node.availability {
            Availability::Active => NodeAvailability::Active,
            Availability::Cordoned => NodeAvailability::Cordoned,
            Availability::Drained => NodeAvailability::Drained,
        },
        silent,
        unsure: !silent && (stops || observed.quiet.contains(id) || observed.unheard.contains(id)),
        running: running as u32,
        stopping: state.placement_count(node.id).saturating_sub(running) as u32,
        autoscaled: demand.autoscaled.contains_key(id),
        needed: demand.autoscaled.get(id).and_then(|needed| Some(needed.as_ref()?.to_string())),
    }
}

//! Nodes that have less memory or CPU time than their instances have booked, because the machine or its limit has shrunk.
//!
//! The instances that no longer fit are replaced on other nodes, and serve until then.

use std::cmp::Reverse;

use model::id::{NodeId, PlacementId};
use state::{NodeRecord, Placement, State};

use crate::workload::{Amount, Workload};

/// The highest keeps its place first; fields are compared in order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct KeepRank {
    /// It runs on every node, or its app is in a rollout.
    cannot_move: bool,
    is_task: bool,
    selects_nodes: bool,
    priority: u32,
    /// A small instance finds another node more easily.
    booked: Amount,
    oldest: Reverse<PlacementId>,
}

pub fn is_overbooked(state: &State, node: NodeId) -> bool {
    let booked = Amount { memory_bytes: state.booked_memory(node), cpu_millis: state.booked_cpu_millis(node) };
    state.node(node).is_some_and(|node| !size(node).covers(booked))
}

/// The placements that have to leave `node` so that the others fit. The departure of one of them does not change the choice.
pub fn excess(state: &State, node: &NodeRecord) -> Vec<PlacementId> {
    if !is_overbooked(state, node.id) {
        return Vec::new();
    }
    let mut running: Vec<&Placement> = state.placements_on(node.id).filter(|placement| placement.should_run()).collect();
    running.sort_by_cached_key(|placement| Reverse(keep_rank(state, placement)));
    let (mut free, mut excess) = (size(node), Vec::new());
    for placement in running {
        let booked = Amount::booked_by(state, placement);
        if free.covers(booked) {
            free -= booked;
        } else {
            excess.push(placement.id);
        }
    }
    excess
}

/// Includes the memory of Stores and Queues: instances stay when a Store grows.
fn size(node: &NodeRecord) -> Amount {
    Amount { memory_bytes: node.memory_bytes, cpu_millis: node.cpu_millis.into() }
}

fn keep_rank(state: &State, placement: &Placement) -> Option<KeepRank> {
    let workload = Workload::of(state, placement)?;
    let app = state.app(&placement.instance.component.app)?;
    Some(KeepRank {
        cannot_move: !app.scale.contains_key(&workload.spec.name) || app.settled_revision() != Some(placement.revision),
        is_task: workload.is_task(),
        selects_nodes: !workload.rules().node_selector.is_empty(),
        priority: workload.rules().priority,
        booked: Amount::booked_by(state, placement),
        oldest: Reverse(placement.id),
    })
}

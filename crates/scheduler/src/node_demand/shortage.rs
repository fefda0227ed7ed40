//! What waits, whether a new node would end the wait, and how many it would take.

use model::{
    id::{ComponentId, RevisionNumber},
    quantity::CpuMillis,
};
use state::{AppRecord, NodeRecord, State};

use super::room::{Need, Pool, Room};
use crate::{
    limits::{BUSY_NODE_MIN, NODES_WANTED_MAX},
    observed_state::ObservedState,
    pending::{DisplayBytes, PendingCause, PendingReason},
    rollout,
};

/// A component that lacks something.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shortage {
    pub component: ComponentId,
    pub revision: RevisionNumber,
    /// Its pending instances; 0 if it lacks only processor time.
    pub instances: u32,
    /// Begins with `waits for`.
    pub reason: String,
    pub cure: Cure,
}

/// Whether a new node would end a wait.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cure {
    Yes,
    /// No node shows what a new one is like.
    Unknown,
    /// Another kind of node would. The text says what a new one lacks.
    Unfit(String),
    /// The wait is not for one more node.
    No,
}

/// The shortages, and the new nodes that would end them. `blank` is what a new node is like.
pub(super) fn find<'a>(
    state: &'a State,
    observed: &ObservedState,
    rooms: &[Room<'a>],
    blank: Option<&'a NodeRecord>,
    pools: &[Pool<'a>],
) -> (Vec<Shortage>, u32) {
    let mut waits: Vec<Wait<'a>> =
        state.apps().filter(|app| !app.pending.is_empty()).flat_map(|app| waits_of(state, observed, app)).collect();
    // Large instances first, so that small ones fill the gaps.
    waits.sort_by_key(|wait| std::cmp::Reverse(wait.need.size));
    let mut packing = Packing { existing: rooms.to_vec(), blank: blank.map(|node| Room::new_node(state, node)), new: Vec::new() };
    let mut shortages: Vec<Shortage> = waits.into_iter().map(|wait| packing.pack(wait)).collect();
    shortages.extend(pools.iter().filter_map(|pool| packing.relieve(state, pool)));
    let wants_one = shortages.iter().any(|shortage| matches!(shortage.cure, Cure::Yes | Cure::Unknown));
    (shortages, (packing.new.len() as u32).max(u32::from(wants_one)))
}

struct Wait<'a> {
    need: Need<'a>,
    instances: u32,
    reason: String,
    is_for_room: bool,
}

fn waits_of<'a>(state: &'a State, observed: &ObservedState, app: &'a AppRecord) -> Vec<Wait<'a>> {
    let current = rollout::unplaced_instances(state, observed, app);
    let newest = app.target_revision();
    let mut waits: Vec<Wait<'a>> = Vec::new();
    for (instance, reason) in &app.pending {
        let id = &instance.component;
        let Some(need) = Need::of(state, id, newest).or_else(|| Need::of(state, id, app.serving?)) else { continue };
        let (instances, is_for_room) = match current.get(instance) {
            Some(PendingReason::Instances { missing, cause, .. }) => (*missing, !matches!(cause, PendingCause::Report { .. })),
            Some(PendingReason::Node | PendingReason::AllCordoned | PendingReason::Labels { .. } | PendingReason::Rule(_)) => (1, true),
            // A quota, or the instance of one particular node.
            _ => (1, false),
        };
        match waits.last_mut().filter(|last| last.need.id == *id && !last.is_for_room && !is_for_room) {
            Some(last) => last.instances += instances,
            None => waits.push(Wait { need, instances, reason: reason.clone(), is_for_room }),
        }
    }
    waits
}

struct Packing<'a> {
    existing: Vec<Room<'a>>,
    blank: Option<Room<'a>>,
    new: Vec<Room<'a>>,
}

impl<'a> Packing<'a> {
    fn pack(&mut self, wait: Wait<'a>) -> Shortage {
        let Wait { need, instances, reason, is_for_room } = wait;
        // A node that has just joined has room that the next plan uses.
        let take = |rooms: &mut [Room<'a>], count: u32| rooms.iter_mut().fold(count, |left, room| left - room.take(&need, left));
        let mut left = if is_for_room { take(&mut self.existing, instances) } else { 0 };
        let cure = if left == 0 { Cure::No } else { self.cure(&need) };
        if let Some(blank) = self.blank.as_ref().filter(|_| cure == Cure::Yes && !need.is_per_node()) {
            left = take(&mut self.new, left);
            while left > 0 && self.new.len() < NODES_WANTED_MAX {
                let mut room = blank.clone();
                left -= room.take(&need, left);
                self.new.push(room);
            }
        }
        Shortage { component: need.id, revision: need.revision.number, instances, reason, cure }
    }

    /// The shortage of `pool`, if all its nodes are busy.
    fn relieve(&self, state: &State, pool: &Pool<'a>) -> Option<Shortage> {
        if pool.nodes.iter().any(|(_, share)| *share <= BUSY_NODE_MIN) {
            return None;
        }
        let may_move = pool.nodes.iter().any(|(node, _)| state.running_count(node.id) > 1);
        let cure = |need: &Need<'a>| if need.can_grow() || may_move && !need.is_pinned() { self.cure(need) } else { Cure::No };
        let cures = pool.components.iter().map(|need| (need, cure(need)));
        let (need, cure) = cures.min_by_key(|(_, cure)| (*cure == Cure::No, matches!(cure, Cure::Unfit(_))))?;
        let reason = format!("waits for processors: every node that may run it is more than {:.0} % busy", BUSY_NODE_MIN * 100.0);
        Some(Shortage { component: need.id.clone(), revision: need.revision.number, instances: 0, reason, cure })
    }

    fn cure(&self, need: &Need<'_>) -> Cure {
        let selector = need.revision.frozen.node_selector(&need.id.component);
        let Some(blank) = &self.blank else {
            let names_node = selector.is_some_and(|selector| selector.node_selector.contains_key("node"));
            return if names_node { Cure::No } else { Cure::Unknown };
        };
        let free_memory = blank.offered.memory_bytes.saturating_sub(blank.booked.memory_bytes);
        let free_cpu = blank.offered.cpu_millis.saturating_sub(blank.booked.cpu_millis);
        Cure::Unfit(match () {
            () if selector.is_some_and(|selector| !blank.node.matches_constraints(selector)) => "it lacks the labels".to_owned(),
            () if !need.is_allowed_on(blank.node) => "it has a taint that is not tolerated".to_owned(),
            () if !blank.would_keep(need) => "`antiAffinity` keeps it from an instance that every node has".to_owned(),
            // The instance of a component that runs on every node may be booked on it already.
            () if blank.fits(need) > 0 || need.is_per_node() && blank.offered.covers(need.size) => return Cure::Yes,
            () if need.size.memory_bytes > free_memory => format!("it has only {} for instances", DisplayBytes(free_memory)),
            () if need.size.cpu_millis > free_cpu => format!("it has only {} CPU for instances", CpuMillis(free_cpu as u32)),
            () => "the instances that every node has leave no place for it".to_owned(),
        })
    }
}

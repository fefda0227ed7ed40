//! What waits, whether a new node would end the wait, and how many it would take.

use model::{
    id::{ComponentId, RevisionNumber},
    placement::RegionName,
    quantity::CpuMillis,
};
use state::{AppRecord, NodeRecord, State, command::Locality};

use super::room::{Need, Pool, Room};
use crate::{
    limits::{BUSY_NODE_MIN, NODES_WANTED_MAX},
    observed_state::ObservedState,
    pending::{DisplayBytes, PendingCause, PendingReason},
    rollout,
    workload::Workload,
};

/// A component that lacks something.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shortage {
    pub component: ComponentId,
    pub revision: RevisionNumber,
    /// Its pending instances; 0 if it lacks only processor time, or room in one region.
    pub instances: u32,
    /// Begins with `waits for`.
    pub reason: String,
    pub cure: Cure,
    /// The region in which a new node would end the wait, if not every region would do.
    pub region: Option<String>,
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
    let mut shortages: Vec<Shortage> = waits.into_iter().map(|wait| packing.pack(state, wait)).collect();
    shortages.extend(pools.iter().filter_map(|pool| packing.relieve(state, pool)));
    let calm = state.apps().take_while(|_| state.has_regions()).filter(|app| app.pending.is_empty());
    let serving = calm.filter_map(|app| state.revision(&app.id, app.settled_revision()?)).flat_map(Workload::all);
    let needs = serving.filter_map(|one| Need::of(state, &one.id(), one.revision.number));
    shortages.extend(needs.filter_map(|need| packing.full_region(state, observed, &need)));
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
    for (instance, pending) in &app.pending {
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
            None => waits.push(Wait { need, instances, reason: pending.reason.clone(), is_for_room }),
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
    fn pack(&mut self, state: &State, wait: Wait<'a>) -> Shortage {
        let Wait { need, instances, reason, is_for_room } = wait;
        // A node that has just joined has room that the next plan uses.
        let take = |rooms: &mut [Room<'a>], count: u32| rooms.iter_mut().fold(count, |left, room| left - room.take(&need, left));
        let mut left = if is_for_room { take(&mut self.existing, instances) } else { 0 };
        let cure = if left == 0 { Cure::No } else { cure(self.blank.as_ref(), &need) };
        let selected = need.revision.frozen.node_selector(&need.id.component).and_then(|rules| rules.node_selector.get("region"));
        let region = selected.filter(|_| left > 0).and_then(|region| self.shortage_in(state, region, &need, String::new()).region);
        if let Some(blank) = self.blank.as_ref().filter(|_| cure == Cure::Yes && !need.is_per_node()) {
            left = take(&mut self.new, left);
            while left > 0 && self.new.len() < NODES_WANTED_MAX {
                let mut room = blank.clone();
                left -= room.take(&need, left);
                self.new.push(room);
            }
        }
        Shortage { component: need.id, revision: need.revision.number, instances, reason, cure, region }
    }

    /// The shortage of `need`, if it would move to a region whose nodes have no room.
    fn full_region(&self, state: &State, observed: &ObservedState, need: &Need<'a>) -> Option<Shortage> {
        let is_full = |region: &&str| {
            let rooms = self.existing.iter().filter(|room| room.node.locality.region == *region && need.is_allowed_on(room.node));
            rooms.map(|room| room.fits(&need.booked())).max() == Some(0)
        };
        let region = need.regions(observed).filter(|_| !need.is_pinned())?.wanted().into_iter().find(is_full)?;
        let reason = format!("waits for room in region {}", RegionName(region));
        Some(self.shortage_in(state, region, &need.booked(), reason))
    }

    /// A new node is taken to be in the region of the last one.
    fn shortage_in(&self, state: &State, region: &str, need: &Need<'_>, reason: String) -> Shortage {
        let locality = |node: &NodeRecord| Locality { region: region.to_owned(), ..node.locality.clone() };
        let moved = self.blank.as_ref().map(|blank| NodeRecord { locality: locality(blank.node), ..blank.node.clone() });
        let there = cure(moved.as_ref().map(|node| Room::new_node(state, node)).as_ref(), need);
        let would_help = matches!(there, Cure::Yes | Cure::Unknown);
        let is_elsewhere = self.blank.as_ref().is_some_and(|blank| blank.node.locality.region != region);
        let cure =
            if would_help && is_elsewhere { Cure::Unfit(format!("it would have to be in region {}", RegionName(region))) } else { there };
        let region = would_help.then(|| region.to_owned());
        Shortage { component: need.id.clone(), revision: need.revision.number, instances: 0, reason, cure, region }
    }

    /// The shortage of `pool`, if all its nodes are busy.
    fn relieve(&self, state: &State, pool: &Pool<'a>) -> Option<Shortage> {
        if pool.nodes.iter().any(|(_, share)| *share <= BUSY_NODE_MIN) {
            return None;
        }
        let may_move = pool.nodes.iter().any(|(node, _)| state.running_count(node.id) > 1);
        let gains = |need: &Need<'a>| need.can_grow() || may_move && !need.is_pinned();
        let cures = pool.components.iter().map(|need| (need, if gains(need) { cure(self.blank.as_ref(), need) } else { Cure::No }));
        let (need, cure) = cures.min_by_key(|(_, cure)| (*cure == Cure::No, matches!(cure, Cure::Unfit(_))))?;
        let within = pool.region.map(|region| format!(" in region {}", RegionName(region))).unwrap_or_default();
        let reason = format!("waits for processors: every node{within} that may run it is more than {:.0} % busy", BUSY_NODE_MIN * 100.0);
        Some(match pool.region.filter(|_| cure != Cure::No) {
            Some(region) => self.shortage_in(state, region, need, reason),
            None => Shortage { component: need.id.clone(), revision: need.revision.number, instances: 0, reason, cure, region: None },
        })
    }
}

/// Whether a new node like `blank` would take `need`.
fn cure(blank: Option<&Room<'_>>, need: &Need<'_>) -> Cure {
    let selector = need.revision.frozen.node_selector(&need.id.component);
    let Some(blank) = blank else {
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

//! How many nodes the cluster lacks, and which ones it could do without. `shoal node autoscale` acts on it.
//!
//! Describes one moment; the caller decides how long a demand must last. A new node is taken to be like the newest one
//! that was added automatically. Start with [`node_demand`]; `room` packs instances onto real and imagined nodes.

mod room;
mod shortage;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use model::{
    id::{ComponentId, NodeId},
    machine_name,
};
use state::{NodeRecord, State, command::Availability};

use self::room::{Need, Pool, Room};
pub use self::shortage::{Cure, Shortage};
use crate::{
    limits::{BOOKED_AFTER_REMOVAL_PERCENT_MAX, BUSY_AFTER_REMOVAL_MAX},
    observed_state::ObservedState,
    workload::Amount,
};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeDemand {
    /// By the nodes that take instances.
    pub offered: Amount,
    /// On those nodes.
    pub booked: Amount,
    pub shortages: Vec<Shortage>,
    /// New nodes that would end the shortages. At most 1 while no node shows what a new one is like.
    pub nodes_wanted: u32,
    /// The workers that were added automatically, each with the reason why it must stay, if there is one.
    pub autoscaled: BTreeMap<NodeId, Option<Needed>>,
}

/// Why a node must stay.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Needed {
    Cordoned,
    /// Instances lack room even with it.
    Shortage,
    /// An instance on it has `rebalance: false`.
    Pinned(ComponentId),
    /// Tasks of a Job run on it.
    Tasks(ComponentId),
    /// No other node could take an instance on it.
    NoRoom(ComponentId),
    /// The other nodes would have too little left for growth.
    Reserve {
        resource: &'static str,
    },
    /// The processors of the other nodes would be too busy.
    Busy,
}

impl fmt::Display for Needed {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cordoned => write!(out, "it is cordoned"),
            Self::Shortage => write!(out, "instances wait for room"),
            Self::Pinned(component) => write!(out, "{component} has `rebalance: false`"),
            Self::Tasks(component) => write!(out, "it runs tasks of job {}", component.app),
            Self::NoRoom(component) => write!(out, "no other node has room for {component}"),
            Self::Reserve { resource } => {
                write!(out, "more than {BOOKED_AFTER_REMOVAL_PERCENT_MAX} % of the {resource} of the other nodes would be booked")
            }
            Self::Busy => write!(out, "the processors of the other nodes would be more than {:.0} % busy", BUSY_AFTER_REMOVAL_MAX * 100.0),
        }
    }
}

/// `busy` has the share of its processors, from 0 to 1, that the guests of each node use.
pub fn node_demand(state: &State, observed: &ObservedState, busy: &BTreeMap<NodeId, f64>) -> NodeDemand {
    let open = state.nodes().filter(|node| node.is_worker() && node.availability == Availability::Active);
    // A quiet node counts until it is silent: a stall of a second is no reason for a machine.
    let open = open.filter(|node| !observed.silent.contains(&node.id) && !observed.leaving.contains(&node.id));
    let open = open.filter(|node| !observed.faults.contains_key(&node.id));
    let rooms: Vec<Room<'_>> = open.map(|node| Room::of(state, node)).collect();
    let autoscaled = || state.nodes().filter(|node| node.is_worker() && !node.is_server() && machine_name::is_autoscaled(&node.name));
    let blank = autoscaled().max_by_key(|node| node.id).map(blank_copy);
    let pools = Pool::all(state, observed, &rooms, busy);
    let (shortages, nodes_wanted) = shortage::find(state, observed, &rooms, blank.as_ref(), &pools);
    let waiting = shortages.iter().filter(|shortage| shortage.instances > 0).map(|shortage| &shortage.component).collect();
    let cluster = Cluster { state, observed, rooms: &rooms, pools: &pools, waiting, is_short: nodes_wanted > 0 };
    let autoscaled = autoscaled().map(|node| (node.id, cluster.why_needed(node))).collect();
    let (offered, booked) = (rooms.iter().map(|room| room.offered).sum(), rooms.iter().map(|room| room.booked).sum());
    NodeDemand { offered, booked, shortages, nodes_wanted, autoscaled }
}

/// A node like `node` that has not joined.
fn blank_copy(node: &NodeRecord) -> NodeRecord {
    NodeRecord { id: NodeId(u64::MAX), name: String::new(), availability: Availability::Active, ..node.clone() }
}

struct Cluster<'a> {
    state: &'a State,
    observed: &'a ObservedState,
    rooms: &'a [Room<'a>],
    pools: &'a [Pool<'a>],
    /// Components with pending instances.
    waiting: BTreeSet<&'a ComponentId>,
    is_short: bool,
}

impl<'a> Cluster<'a> {
    fn why_needed(&self, node: &NodeRecord) -> Option<Needed> {
        let running = self.state.placements_on(node.id).filter(|placement| placement.should_run() && !self.state.is_standby(placement));
        let needs: Vec<Need<'a>> =
            running.filter_map(|placement| Need::of(self.state, &placement.instance.component, placement.revision)).collect();
        match node.availability {
            Availability::Cordoned => Some(Needed::Cordoned),
            _ if self.is_short => Some(Needed::Shortage),
            // Their replacements are placed or pending already.
            Availability::Drained => needs.iter().find(|need| self.waiting.contains(&need.id)).map(|need| Needed::NoRoom(need.id.clone())),
            Availability::Active => self.why_instances_stay(node, needs).or_else(|| self.why_processors_stay(node)),
        }
    }

    fn why_instances_stay(&self, node: &NodeRecord, mut needs: Vec<Need<'a>>) -> Option<Needed> {
        if let Some(pinned) = needs.iter().find(|need| need.is_pinned()) {
            let needed = if self.state.job(&pinned.id.app).is_some() { Needed::Tasks } else { Needed::Pinned };
            return Some(needed(pinned.id.clone()));
        }
        let mut others: Vec<Room<'_>> = self.rooms.iter().filter(|room| room.node.id != node.id).cloned().collect();
        needs.sort_by_key(|need| std::cmp::Reverse(need.size));
        for need in &needs {
            let region = &node.locality.region;
            let may_leave = need.regions(self.observed).is_none_or(|regions| !regions.belongs_in(region));
            let has_place = match need.is_per_node() {
                true => others.iter().any(|room| need.is_allowed_on(room.node) && room.would_keep(need)),
                false => {
                    others.iter_mut().filter(|room| may_leave || room.node.locality.region == *region).any(|room| room.take(need, 1) == 1)
                }
            };
            if !has_place {
                return Some(Needed::NoRoom(need.id.clone()));
            }
        }
        let moved: Amount = needs.iter().filter(|need| !need.is_per_node()).map(|need| need.size).sum();
        let offered: Amount = others.iter().map(|room| room.offered).sum();
        let booked: Amount = others.iter().map(|room| room.booked).sum();
        // A node from which nothing moves is no reserve that anything uses, however full the others are.
        let reserve = |resource, amount: fn(Amount) -> u64| {
            let percent = amount(booked).saturating_mul(100).div_ceil(amount(offered).max(1));
            (amount(moved) > 0 && percent > BOOKED_AFTER_REMOVAL_PERCENT_MAX).then_some(Needed::Reserve { resource })
        };
        reserve("memory", |resources| resources.memory_bytes).or_else(|| reserve("CPU", |resources| resources.cpu_millis))
    }

    fn why_processors_stay(&self, node: &NodeRecord) -> Option<Needed> {
        let share = self.pools.iter().filter_map(|pool| pool.busy_without(node)).fold(0.0, f64::max);
        (share > BUSY_AFTER_REMOVAL_MAX).then_some(Needed::Busy)
    }
}

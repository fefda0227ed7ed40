//! Priorities: who gets room that is short, and which instances stop for it.
//!
//! A plan in which instances find no room is made again after [`claim`] has held room for those that come first: room that
//! is free, then room of instances that stop anyway, then room of victims. Every plan claims anew, and counts the victims of
//! earlier plans among those that stop anyway, so that nothing is stopped twice for one instance.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use model::{
    frozen::ScaleV1,
    id::{ComponentId, Name, NodeId, PlacementId, Timestamp},
};
use state::{
    AppFeature, AppRecord, NodeRecord, Placement, State,
    command::{Availability, PlacementPhase, PlanStep, StopCause},
    limits::PLACEMENTS_PER_NODE_MAX,
};

use crate::{
    capacity::{FreeCapacity, Shortage, booked, offered},
    limits::{CLAIMS_PER_PLAN_MAX, PREEMPT_AFTER_MILLIS, STEPS_PER_PLAN_MAX},
    observed_state::ObservedState,
    rules::{NodeFilter, opponent},
    spread::{Crowding, Spread},
    workload::{Amount, Workload},
};

/// What decides whom a pending instance may stop.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Standing {
    /// First, so that the order is that of the claims.
    priority: Reverse<u32>,
    /// Of equal priorities, services come first.
    is_job: bool,
    namespace: Name,
}

/// The terms on which a component gives up instances.
#[derive(Debug, Clone, Copy)]
struct Yielding {
    /// Instances that it keeps.
    keep: u32,
    /// The lowest stop first.
    order: StopOrder,
}

/// Lower stops first; fields are compared in order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct StopOrder {
    /// It runs a task that must not start twice, so its room comes only when that task has ended.
    is_never_cut: bool,
    priority: u32,
    is_service: bool,
}

/// Whether instances of `other`, a component of `app`, may be victims of a pending instance with `claimant`, and in which
/// order. No two components may yield to each other, also not through others, or they would stop each other for ever.
fn yields_to(claimant: &Standing, app: &AppRecord, other: &Workload<'_>) -> Option<Yielding> {
    let Some(ScaleV1::Auto { min, .. }) = app.scale.get(&other.spec.name) else { return None };
    let (priority, job) = (other.rules().priority, other.revision.frozen.job());
    let is_outranked = priority < claimant.priority.0 && app.id.namespace == claimant.namespace;
    let gives_way = job.is_some() && !claimant.is_job && priority <= claimant.priority.0;
    let order = StopOrder { is_never_cut: job.is_some_and(|job| job.retries == 0), priority, is_service: job.is_none() };
    (is_outranked || gives_way).then_some(Yielding { keep: if job.is_some() { 0 } else { (*min).max(1) }, order })
}

impl Standing {
    fn of(workload: &Workload<'_>) -> Self {
        Self {
            priority: Reverse(workload.rules().priority),
            is_job: workload.revision.frozen.job().is_some(),
            namespace: workload.revision.app.namespace.clone(),
        }
    }
}

/// Since when components have pending instances, in the memory of the leader.
#[derive(Debug, Default)]
pub struct PendingClock(BTreeMap<ComponentId, Timestamp>);

impl PendingClock {
    /// Returns the components that have waited long enough to preempt, for [`ObservedState::overdue`].
    pub fn update(&mut self, state: &State, now: Timestamp) -> BTreeSet<ComponentId> {
        let pending = state.apps_with(AppFeature::Pending).flat_map(|app| app.pending.keys()).map(|instance| &instance.component);
        // The clock may have been set back.
        self.0 = pending.map(|component| (component.clone(), self.0.get(component).map_or(now, |since| now.min(*since)))).collect();
        self.0.iter().filter(|(_, since)| now.millis_since(**since) >= PREEMPT_AFTER_MILLIS).map(|(id, _)| id.clone()).collect()
    }
}

/// Holds room for the shortages of a first plan, which has left `tried`. Returns the capacity for the second plan and the
/// steps that it begins with, or `None` if priorities change nothing.
pub(crate) fn claim(state: &State, observed: &ObservedState, tried: &FreeCapacity) -> Option<(FreeCapacity, Vec<PlanStep>)> {
    let with_workload = |shortage: &Shortage| Workload::named(state, &shortage.component, shortage.revision);
    let mut by_standing: BTreeMap<Standing, Vec<(&Shortage, Workload<'_>)>> = BTreeMap::new();
    for (shortage, workload) in tried.shortages.iter().filter_map(|shortage| Some((shortage, with_workload(shortage)?))) {
        by_standing.entry(Standing::of(&workload)).or_default().push((shortage, workload));
    }
    if by_standing.is_empty() {
        return None;
    }
    let busy = state.apps().filter(|app| !app.is_deleting && app.desired_scaled() > 0);
    let revisions = busy.flat_map(|app| app.active_revisions().filter_map(move |number| Some((app, state.revision(&app.id, number)?))));
    let others: Vec<_> = revisions.flat_map(|(app, revision)| Workload::all(revision).map(move |other| (app, other))).collect();
    let mut claims = None;
    for (standing, shortages) in by_standing {
        let yielding: Vec<_> = others.iter().filter_map(|(app, other)| Some((*other, yields_to(&standing, app, other)?))).collect();
        if standing.priority.0 > 0 || !yielding.is_empty() {
            let claims = claims.get_or_insert_with(|| Claims::new(state, observed, tried));
            let mut victims = Victims::new(claims, &yielding);
            shortages.into_iter().for_each(|(shortage, workload)| claims.claim(shortage, &workload, &mut victims));
        }
    }
    claims.filter(|claims| claims.capacity.has_holds()).map(|claims| (claims.capacity, claims.steps))
}

struct Claims<'a> {
    state: &'a State,
    observed: &'a ObservedState,
    capacity: FreeCapacity,
    rooms: BTreeMap<NodeId, Room<'a>>,
    /// The victims so far, also those that are spared until their claimant is overdue.
    taken: BTreeSet<PlacementId>,
    count: usize,
    steps: Vec<PlanStep>,
}

struct Room<'a> {
    node: &'a NodeRecord,
    total: Amount,
    /// Booked or claimed.
    used: Amount,
    /// The part of `used` whose instances stop.
    leaving: Amount,
}

/// One way to find room for an instance. Lower is better; fields are compared in order.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Offer {
    victims: usize,
    must_wait: bool,
    highest_order: StopOrder,
    crowding: Crowding,
    node: NodeId,
    /// Indexes into the victims of the node.
    chosen: Vec<usize>,
}

/// The instances that yield to one standing.
struct Victims<'a> {
    /// In the order in which they stop.
    on_node: BTreeMap<NodeId, Vec<Victim<'a>>>,
    /// By component and revision.
    spare: Vec<Spare>,
}

struct Victim<'a> {
    placement: &'a Placement,
    workload: Workload<'a>,
    amount: Amount,
    order: StopOrder,
    is_ready: bool,
    /// Index into [`Victims::spare`].
    group: usize,
}

/// How many instances a component can still lose, and how many ready ones.
#[derive(Debug, Clone, Copy)]
struct Spare {
    all: usize,
    ready: usize,
}

impl Spare {
    fn without(self, victim: &Victim<'_>) -> Option<Self> {
        Some(Self { all: self.all.checked_sub(1)?, ready: self.ready.checked_sub(usize::from(victim.is_ready))? })
    }
}

impl<'a> Claims<'a> {
    fn new(state: &'a State, observed: &'a ObservedState, tried: &FreeCapacity) -> Self {
        let room = |node: &'a NodeRecord| {
            let has_stopping = state.placement_count(node.id) > state.running_count(node.id);
            // An instance that has moved may keep its streams for ever.
            let ends = |placement: &&Placement| placement.stop_cause().is_some_and(|cause| cause != StopCause::Moved);
            let stopping = state.placements_on(node.id).take_while(|_| has_stopping).filter(ends);
            let leaving = stopping.map(|placement| Amount::booked_by(state, placement)).sum();
            (node.id, Room { node, total: offered(state, node), used: booked(state, node.id), leaving })
        };
        let open = state
            .nodes()
            .filter(|node| node.is_worker() && observed.takes_scaled(state, node.id) && !observed.faults.contains_key(&node.id));
        let mut rooms: BTreeMap<_, _> = open.filter(|node| state.placement_count(node.id) < PLACEMENTS_PER_NODE_MAX).map(room).collect();
        for (node, amount) in &tried.pledged {
            rooms.entry(*node).and_modify(|room| room.used += *amount);
        }
        Self { state, observed, capacity: FreeCapacity::of(state, observed), rooms, taken: BTreeSet::new(), count: 0, steps: Vec::new() }
    }

    fn claim(&mut self, shortage: &Shortage, workload: &Workload<'a>, victims: &mut Victims<'a>) {
        let state = self.state;
        let mut filter = NodeFilter::new(state, workload, &self.capacity.planned).without_runs();
        let own = self.capacity.planned.instances(state, &shortage.component).filter(|(revision, _)| *revision == shortage.revision);
        let mut spread = Spread::new(workload, own.filter_map(|(_, node)| state.node(node)));
        for _ in 0..shortage.instances {
            if self.count >= CLAIMS_PER_PLAN_MAX || self.steps.len() >= STEPS_PER_PLAN_MAX / 2 {
                return;
            }
            let is_allowed = |room: &&Room<'_>| match shortage.node {
                Some(node) => room.node.id == node,
                None => room.node.availability == Availability::Active && filter.allows(room.node),
            };
            let offers =
                self.rooms.values().filter(is_allowed).filter_map(|room| victims.offer(room, workload, spread.crowding(room.node)));
            let Some(offer) = offers.min() else { return };
            let stopped = victims.take(&offer);
            let Some(room) = self.rooms.get_mut(&offer.node) else { return };
            room.used += workload.need;
            room.leaving += stopped.iter().map(|victim| victim.amount).sum();
            filter.add(offer.node);
            spread.add(room.node, 1);
            self.capacity.hold(offer.node, workload, !offer.must_wait);
            self.count += 1;
            stopped.iter().for_each(|victim| self.stop(victim.placement, workload));
        }
    }

    fn stop(&mut self, victim: &Placement, claimant: &Workload<'_>) {
        self.taken.insert(victim.id);
        let id = claimant.id();
        if !self.observed.overdue.contains(&id) {
            return;
        }
        let is_neighbor = id.app.namespace == victim.instance.component.app.namespace;
        let who = if is_neighbor { id.to_string() } else { "a component of another namespace".to_owned() };
        let priority = claimant.rules().priority;
        let is_outranked = Workload::of(self.state, victim).is_some_and(|own| own.rules().priority < priority);
        let right = if is_outranked { format!("has priority {priority}") } else { "is a service".to_owned() };
        self.capacity.planned.stopped.insert(victim.id);
        self.steps.push(PlanStep::StopFor {
            placement: victim.id,
            cause: StopCause::Preempted,
            why: format!("preempted by {who}, which {right}"),
        });
    }
}

impl<'a> Victims<'a> {
    fn new(claims: &Claims<'a>, yielding: &[(Workload<'a>, Yielding)]) -> Self {
        let (state, observed) = (claims.state, claims.observed);
        let mut victims = Self { on_node: BTreeMap::new(), spare: Vec::new() };
        for (group, (other, Yielding { keep, order })) in yielding.iter().enumerate() {
            let is_of_it = |one: &&Placement| one.revision == other.revision.number && other.is(&one.instance.component);
            let stays = |one: &&Placement| {
                one.should_run()
                    && observed.keeps_scaled(one.node)
                    && crate::faults::affecting(observed, one).is_none()
                    && !claims.taken.contains(&one.id)
            };
            // A move stops its old instance, and must find it.
            let moves = observed.moves.get(&other.revision.app).map_or(&[][..], Vec::as_slice);
            let is_settled = |one: &&Placement| moves.iter().all(|next| next.placement != one.id && next.to != one.node);
            let (mut all, mut ready) = (0_usize, 0_usize);
            for placement in state.placements_of(&other.revision.app).filter(is_of_it).filter(stays).filter(is_settled) {
                let is_ready = *observed.phase(placement) == PlacementPhase::Ready;
                (all, ready) = (all + 1, ready + usize::from(is_ready));
                let victim =
                    Victim { placement, workload: *other, amount: Amount::booked_by(state, placement), order: *order, is_ready, group };
                victims.on_node.entry(placement.node).or_default().push(victim);
            }
            victims.spare.push(Spare { all: all.saturating_sub(*keep as usize), ready: ready.saturating_sub(*keep as usize) });
        }
        let open_requests = |victim: &Victim<'_>| observed.open_requests.get(&victim.placement.id).copied().unwrap_or_default();
        for on_node in victims.on_node.values_mut() {
            on_node.sort_by_key(|victim| (victim.order, victim.is_ready, open_requests(victim), Reverse(victim.placement.id)));
        }
        victims
    }

    /// The victims after which `room` has enough for `workload`, if there are enough.
    fn offer(&self, room: &Room<'_>, workload: &Workload<'_>, crowding: Crowding) -> Option<Offer> {
        let lack = |freed: Amount| workload.need - (room.total - (room.used - freed));
        let victims = self.on_node.get(&room.node.id).map_or(&[][..], Vec::as_slice);
        let (mut freed, mut chosen, mut spare) = (room.leaving, Vec::new(), BTreeMap::new());
        // `antiAffinity` keeps it off the node until these have left, whatever room there is.
        let must_leave = |victim: &Victim<'_>| victim.workload.gives_way_to(workload) && opponent(workload, &[victim.workload]).is_some();
        for (index, victim) in victims.iter().enumerate() {
            let helps = lack(freed).at_most(victim.amount) != Amount::ZERO && !workload.is(&victim.placement.instance.component);
            if let Some(rest) =
                spare.get(&victim.group).unwrap_or(&self.spare[victim.group]).without(victim).filter(|_| helps || must_leave(victim))
            {
                spare.insert(victim.group, rest);
                freed += victim.amount;
                chosen.push(index);
            }
        }
        if lack(freed) != Amount::ZERO {
            return None;
        }
        // A large victim may have made earlier ones needless.
        for at in (0..chosen.len()).rev() {
            if lack(freed - victims[chosen[at]].amount) == Amount::ZERO && !must_leave(&victims[chosen[at]]) {
                freed -= victims[chosen.remove(at)].amount;
            }
        }
        let highest_order = chosen.last().map_or_else(StopOrder::default, |index| victims[*index].order);
        Some(Offer {
            victims: chosen.len(),
            must_wait: lack(Amount::ZERO) != Amount::ZERO || !chosen.is_empty(),
            highest_order,
            crowding,
            node: room.node.id,
            chosen,
        })
    }

    fn take(&mut self, offer: &Offer) -> Vec<Victim<'a>> {
        let on_node = self.on_node.entry(offer.node).or_default();
        let taken: Vec<_> = offer.chosen.iter().rev().map(|index| on_node.remove(*index)).collect();
        for victim in &taken {
            self.spare[victim.group] = self.spare[victim.group].without(victim).expect("the offer has counted it");
        }
        taken
    }
}

//! Finds moves between steady nodes.
//!
//! A move must lower one of these measures and raise none before it: how badly the regions of its component fit its
//! requests, how unevenly it is spread over each domain of its `spread`, and how unevenly all instances are spread over nodes.
//! So moves end and never swing back. The order is that of `placement`, so a new instance is not moved at once. Components that
//! are packed, or tied by `affinity`, do not move for the last measure. Only the first, or a `spread` over regions, takes an
//! instance out of its region.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use model::{
    id::{AppId, ComponentId, NodeId, Timestamp},
    placement::Domain,
};
use state::{
    AppRecord, NodeRecord, Placement, State,
    command::{Availability, PlacementPhase},
    limits::PLACEMENTS_PER_NODE_MAX,
};

use super::survey::{Survey, serving_placements};
use crate::{
    capacity::FreeCapacity,
    convergence::{desired_instances, is_settled},
    faults::Usable,
    limits::{MOVES_MAX, MOVES_PER_NODE_MAX},
    moves::{Move, tolerance},
    observed_state::ObservedState,
    regions::RegionShares,
    rules::NodeFilter,
    spread::{Difference, Neighbors, Spread},
    workload::{Planned, Workload},
};

/// A component whose instances may move, after the moves found so far.
struct Movable<'a> {
    id: ComponentId,
    workload: Workload<'a>,
    filter: NodeFilter<'a>,
    /// Instances that are not chosen yet, on nodes that they may leave.
    instances: Vec<&'a Placement>,
    regions: Option<RegionShares<'a>>,
    spread: Spread<'a>,
    /// Nodes that it moves to.
    targets: BTreeSet<NodeId>,
}

struct Search<'a> {
    state: &'a State,
    observed: &'a ObservedState,
    failed: &'a BTreeMap<(ComponentId, NodeId), Timestamp>,
    now: Timestamp,
    capacity: FreeCapacity,
    /// Steady nodes that take instances.
    nodes: BTreeMap<NodeId, &'a NodeRecord>,
    /// One of them for each zone.
    zones: Vec<&'a NodeRecord>,
    /// Instances of serving revisions, once all moves are done.
    totals: BTreeMap<NodeId, usize>,
    /// Moves under way, by their target.
    incoming: BTreeMap<NodeId, usize>,
    found: Vec<(AppId, Move)>,
}

/// The moves to begin beside those `under_way`.
pub(super) fn find_moves(
    state: &State,
    observed: &ObservedState,
    under_way: &BTreeMap<AppId, Vec<Move>>,
    failed: &BTreeMap<(ComponentId, NodeId), Timestamp>,
    survey: &mut Survey,
    now: Timestamp,
) -> Vec<(AppId, Move)> {
    let takes = |node: &&NodeRecord| {
        node.availability == Availability::Active && !node.addresses.mesh.is_empty() && observed.takes_scaled(state, node.id)
    };
    let nodes: BTreeMap<_, _> =
        observed.steady.iter().filter_map(|node| state.node(*node)).filter(takes).map(|node| (node.id, node)).collect();
    let capacity = FreeCapacity::of(state, observed);
    let zones: BTreeMap<_, _> = nodes.values().map(|node| ((&node.locality.zone, &node.locality.region), *node)).collect();
    let zones: Vec<_> = zones.into_values().collect();
    let candidates = survey.update(state, observed, nodes.keys().copied().collect(), &zones);
    let totals = nodes.keys().map(|node| (*node, survey.total(*node))).collect();
    let mut search = Search { state, observed, failed, now, capacity, nodes, zones, totals, incoming: BTreeMap::new(), found: Vec::new() };
    for (app, moves) in under_way.iter().filter_map(|(app, moves)| Some((state.app(app)?, moves))) {
        let serving = serving_placements(state, app);
        moves.iter().for_each(|one| search.count_under_way(one, &serving));
    }
    let may_move = |app: &&AppRecord| !under_way.contains_key(&app.id) && is_settled(observed, app);
    let apps = candidates.iter().filter_map(|app| state.app(app));
    let mut components: Vec<_> = apps.filter(may_move).flat_map(|app| search.movable_components(app)).collect();
    components.iter_mut().for_each(|component| while search.follow(component) {});
    components.retain(|component| !component.workload.rules().packs());
    components.iter_mut().for_each(|component| while search.spread(component) {});
    if state.regions().any(|region| search.is_uneven(region)) {
        let others = state.apps().filter(|app| !candidates.contains(&app.id));
        components.extend(others.filter(may_move).flat_map(|app| search.movable_components(app)));
        let tied = tied_components(state);
        components.retain(|component| !component.workload.rules().packs() && !tied.contains(&component.id));
        state.regions().for_each(|region| search.level(&mut components, region));
    }
    search.found
}

/// The components that have an `affinity`, or are named in one.
fn tied_components(state: &State) -> BTreeSet<ComponentId> {
    let wanted = state.apps().filter_map(|app| state.revision(&app.id, app.target_revision())).flat_map(Workload::all);
    let pairs = wanted.flat_map(|one| one.rules().affinity.iter().map(move |target| [one.id(), target.of(&one.revision.app)]));
    pairs.flatten().collect()
}

impl<'a> Search<'a> {
    fn add_to_total(&mut self, node: NodeId, change: isize) {
        self.totals.entry(node).and_modify(|total| *total = total.saturating_add_signed(change));
    }

    fn count_under_way(&mut self, one: &Move, serving: &[&Placement]) {
        let Some(old) = self.state.placement(one.placement) else { return };
        self.add_to_total(old.node, -1);
        self.add_to_total(one.to, isize::from(!serving.iter().any(|new| one.has_placed(old, new))));
        *self.incoming.entry(one.to).or_default() += 1;
    }

    /// The components of `app` that have a scale, allow moves, and have all their instances ready.
    fn movable_components(&self, app: &'a AppRecord) -> Vec<Movable<'a>> {
        let serving = serving_placements(self.state, app);
        let Some(revision) = self.state.revision(&app.id, app.target_revision()) else { return Vec::new() };
        let movable = |workload: Workload<'a>| {
            let spec = workload.spec;
            let mut instances: Vec<&Placement> =
                serving.iter().copied().filter(|one| one.instance.component.component == spec.name).collect();
            let is_ready = |one: &&Placement| {
                self.observed.keeps_scaled(one.node)
                    && crate::faults::evicting(self.state, self.observed, one).is_none()
                    && *self.observed.phase(one) == PlacementPhase::Ready
            };
            if !instances.iter().all(is_ready) || instances.len() != desired_instances(self.state, self.observed, app, revision, &spec.name)
            {
                return None;
            }
            let spread = Spread::new(&workload, instances.iter().filter_map(|placement| self.state.node(placement.node)));
            let regions = RegionShares::of(self.state, self.observed, workload, instances.len() as u32, instances.iter().copied());
            instances.retain(|placement| self.nodes.contains_key(&placement.node));
            let filter = NodeFilter::new(self.state, &workload, &Planned::default());
            Some(Movable { id: workload.id(), workload, filter, instances, regions, spread, targets: BTreeSet::new() })
        };
        let is_suspect = |one: &Workload<'_>| matches!(Usable::of(self.state, self.observed, one), Usable::Only(_));
        let is_packed = |one: &Workload<'_>| one.rules().packs() && !self.state.has_regions();
        let allows_moves = |one: &Workload<'_>| revision.frozen.rebalances(&one.spec.name) && !is_packed(one) && !is_suspect(one);
        Workload::all(revision).filter(|one| app.scale.contains_key(&one.spec.name)).filter(allows_moves).filter_map(movable).collect()
    }

    fn is_uneven(&self, region: &str) -> bool {
        let totals: Vec<usize> = self.state.workers_in(region).filter_map(|node| self.totals.get(&node.id).copied()).collect();
        totals.iter().min().zip(totals.iter().max()).is_some_and(|(least, most)| least + tolerance(&totals) < *most)
    }

    fn is_full(&self) -> bool {
        self.incoming.values().sum::<usize>() >= MOVES_MAX
    }

    fn is_busy(&self, node: NodeId) -> bool {
        self.incoming.get(&node).is_some_and(|moves| *moves >= MOVES_PER_NODE_MAX)
    }

    fn fits(&self, component: &Movable<'_>, to: &NodeRecord) -> bool {
        self.capacity.free_for(to.id, &component.workload).covers(component.workload.need)
            && self.state.placement_count(to.id) < PLACEMENTS_PER_NODE_MAX
            && component.filter.allows(to)
            && (self.failed.is_empty() || !self.failed.contains_key(&(component.id.clone(), to.id)))
    }

    fn open_requests(&self, placement: &Placement) -> u32 {
        self.observed.open_requests.get(&placement.id).copied().unwrap_or_default()
    }

    /// Begins the move of the least useful instance of `component` to the best region with room. Returns whether there was one.
    fn follow(&mut self, component: &mut Movable<'a>) -> bool {
        let Some(regions) = component.regions.as_ref().filter(|_| !self.is_full()) else { return false };
        let (state, observed, spread) = (self.state, self.observed, &component.spread);
        let sources = component.instances.iter().map(|placement| (*placement, self.nodes[&placement.node]));
        let least_useful = sources.min_by_key(|(one, node)| {
            (regions.loss(&node.locality.region), Reverse(spread.crowding(node)), self.open_requests(one), Reverse(one.id))
        });
        let Some((placement, from)) = least_useful else { return false };
        let best = regions.better_than(&from.locality.region).into_iter().find_map(|region| {
            let steady = state.workers_in(region).filter(|node| self.nodes.contains_key(&node.id));
            steady.filter(|node| self.fits(component, node)).min_by_key(|node| (spread.crowding(node), self.totals[&node.id]))
        });
        let Some(to) = best.filter(|to| !self.is_busy(to.id) && !component.targets.contains(&to.id)) else { return false };
        // A gateway that has just stopped reporting may have most of the requests.
        let is_missed = |node: &NodeRecord| observed.may_be_lost(state, node.id) && !observed.silent.contains(&node.id);
        if state.workers_in(&from.locality.region).any(is_missed) {
            return false;
        }
        let why = regions.describe_move(&from.locality.region, &to.locality.region);
        self.begin(component, placement, to, &why);
        true
    }

    /// Begins the move that spreads `component` best. Returns whether there was one.
    fn spread(&mut self, component: &mut Movable<'a>) -> bool {
        let spread = &component.spread;
        let is_crowded = |(_, node): &(&Placement, &NodeRecord)| spread.crowding(node).iter().any(|count| *count > 1);
        let mut sources: Vec<_> =
            component.instances.iter().map(|placement| (*placement, self.nodes[&placement.node])).filter(is_crowded).collect();
        if sources.is_empty() || self.is_full() {
            return false;
        }
        let neighbors = Neighbors::new(self.state, &component.workload, &Planned::default());
        let rank = |node: &NodeRecord| (spread.crowding(node), Reverse(neighbors.on(node.id)));
        sources.sort_by_cached_key(|(one, node)| Reverse((rank(node), self.open_requests(one) == 0, self.totals[&node.id], one.id)));
        // Where the most crowded node of a zone has no move, no other there has one.
        let mut localities = BTreeSet::new();
        sources.retain(|(_, node)| localities.insert((&node.locality.zone, &node.locality.region)));
        sources.retain(|(_, node)| spread.may_gain(node, &self.zones));
        let crosses_regions = component.workload.rules().domains().contains(&Domain::Region);
        let best = sources.into_iter().find_map(|(placement, from)| {
            let gain = |to: &'a NodeRecord| Some((to, spread.differences(from, to).next().filter(|first| first.is_gain())?));
            let may_enter = |to: &&NodeRecord| crosses_regions || to.locality.region == from.locality.region;
            let targets = self.nodes.values().copied().filter(may_enter).filter_map(gain).filter(|(to, _)| self.fits(component, to));
            Some((placement, from, targets.min_by_key(|(to, _)| (rank(to), self.totals[&to.id]))?))
        });
        let Some((placement, from, (to, Difference { domain, here, there }))) = best else { return false };
        // The best node gets the instance in a later search; another one would have to pass it on.
        if self.is_busy(to.id) || component.targets.contains(&to.id) {
            return false;
        }
        let (name, from) = (&component.id.component, &from.name);
        let why = match domain {
            Domain::Node => format!("{from} had {here} instances of `{name}`, {} had {there}", to.name),
            Domain::Zone => format!("the zone of {from} had {here} instances of `{name}`, that of {} had {there}", to.name),
            Domain::Region => format!("the region of {from} had {here} instances of `{name}`, that of {} had {there}", to.name),
        };
        self.begin(component, placement, to, &why);
        true
    }

    /// Moves instances from the nodes of `region` with the most to those with the fewest.
    fn level(&mut self, components: &mut [Movable<'a>], region: &str) {
        let totals = self.state.workers_in(region).filter_map(|node| Some((*self.totals.get(&node.id)?, Reverse(node.id))));
        let mut by_total: BTreeSet<_> = totals.collect();
        let tolerance = tolerance(&by_total.iter().map(|(total, _)| *total).collect::<Vec<_>>());
        let mut on_node: BTreeMap<NodeId, BTreeSet<usize>> = BTreeMap::new();
        for (number, component) in components.iter().enumerate() {
            for placement in &component.instances {
                on_node.entry(placement.node).or_default().insert(number);
            }
        }
        while !self.is_full() {
            let mut sources = by_total.iter().rev().filter(|(_, Reverse(node))| on_node.contains_key(node));
            let Some((here, from)) = sources.next().map(|(total, Reverse(node))| (*total, self.nodes[node])) else { return };
            let mut targets: Vec<(usize, NodeId)> =
                by_total.iter().take_while(|(total, _)| total + tolerance < here).map(|(total, Reverse(node))| (*total, *node)).collect();
            if targets.is_empty() {
                return;
            }
            targets.sort_unstable();
            let best = |to: &'a NodeRecord| Some((to, self.best_to_move(components, &on_node[&from.id], from, to)?));
            match targets.iter().map(|(_, node)| self.nodes[node]).find_map(best) {
                Some((to, (number, placement))) if !self.is_busy(to.id) => {
                    let why = format!("{} had {here} instances, {} had {}", from.name, to.name, self.totals[&to.id]);
                    let entries = |search: &Self| [from.id, to.id].map(|node| (search.totals[&node], Reverse(node)));
                    entries(self).iter().for_each(|entry| _ = by_total.remove(entry));
                    self.begin(&mut components[number], placement, to, &why);
                    by_total.extend(entries(self));
                }
                _ => drop(on_node.remove(&from.id)),
            }
        }
    }

    /// The instance of the components `numbers` that moves most easily: without open requests, and to its code.
    fn best_to_move(
        &self,
        components: &[Movable<'a>],
        numbers: &BTreeSet<usize>,
        from: &NodeRecord,
        to: &NodeRecord,
    ) -> Option<(usize, &'a Placement)> {
        let may_move = |(_, component): &(usize, &Movable<'a>)| {
            component.spread.differences(from, to).all(Difference::is_gain)
                && !component.targets.contains(&to.id)
                && self.fits(component, to)
                && !self.capacity.is_tight(to.id, component.workload.need.memory_bytes)
        };
        let movable = numbers.iter().map(|number| (*number, &components[*number])).filter(may_move);
        let instances = movable.flat_map(|(number, component)| component.instances.iter().map(move |placement| (number, *placement)));
        let lacks_code = |number: usize| !self.state.runs_artifact(to.id, components[number].workload.spec.digest);
        let on_node = instances.filter(|(_, placement)| placement.node == from.id);
        on_node.min_by_key(|(number, placement)| (self.open_requests(placement), lacks_code(*number), Reverse(placement.id)))
    }

    fn begin(&mut self, component: &mut Movable<'a>, placement: &Placement, to: &'a NodeRecord, why: &str) {
        let from = self.nodes[&placement.node];
        component.instances.retain(|other| other.id != placement.id);
        component.targets.insert(to.id);
        for (node, change) in [(from, -1_i8), (to, 1)] {
            component.spread.add(node, change.into());
            component.regions.iter_mut().for_each(|regions| regions.add(node, change.into()));
            self.add_to_total(node.id, change.into());
        }
        self.capacity.book(to.id, &component.workload, component.workload.need);
        *self.incoming.entry(to.id).or_default() += 1;
        let reason = format!("moved to {}: {why}", to.name);
        let one = Move { placement: placement.id, to: to.id, reason, based_on: self.state.index(), at: self.now };
        self.found.push((component.id.app.clone(), one));
    }
}

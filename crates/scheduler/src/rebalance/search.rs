//! Finds moves between steady nodes.
//!
//! A move must lower one of three measures and raise none before it: how unevenly its component is spread over nodes,
//! how unevenly over zones, and how unevenly all instances are spread over nodes. So moves end and never swing back. The
//! order is that of `placement`, so a new instance is not moved at once.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use model::{
    frozen::ComponentSpecV1,
    id::{AppId, ComponentId, NodeId, Timestamp},
    placement::Constraints,
};
use state::{
    AppRecord, NodeRecord, Placement, State,
    command::{Availability, PlacementPhase, REBALANCE_SCHEMA},
    limits::PLACEMENTS_PER_NODE_MAX,
};

use crate::{
    capacity::FreeCapacity,
    convergence::{desired_instances, is_settled},
    limits::{MOVES_MAX, MOVES_PER_NODE_MAX},
    moves::{MOVED, Move, tolerance},
    observed_state::ObservedState,
};

/// A component whose instances may move, after the moves found so far.
struct Movable<'a> {
    id: ComponentId,
    spec: &'a ComponentSpecV1,
    constraints: Option<&'a Constraints>,
    /// Instances that are not chosen yet, on nodes that they may leave.
    instances: Vec<&'a Placement>,
    on_node: BTreeMap<NodeId, usize>,
    in_zone: BTreeMap<&'a str, usize>,
    /// Nodes that it moves to.
    targets: BTreeSet<NodeId>,
}

impl Movable<'_> {
    fn count_on(&self, node: &NodeRecord) -> usize {
        self.on_node.get(&node.id).copied().unwrap_or_default()
    }

    fn count_in_zone(&self, node: &NodeRecord) -> usize {
        self.in_zone.get(node.locality.zone.as_str()).copied().unwrap_or_default()
    }

    /// Whether a move leaves its spread over nodes and zones at least as good.
    fn keeps_spread(&self, from: &NodeRecord, to: &NodeRecord) -> bool {
        self.count_on(from) > self.count_on(to)
            && (from.locality.zone == to.locality.zone || self.count_in_zone(from) > self.count_in_zone(to))
    }
}

struct Search<'a> {
    state: &'a State,
    observed: &'a ObservedState,
    failed: &'a BTreeMap<(ComponentId, NodeId), Timestamp>,
    now: Timestamp,
    capacity: FreeCapacity,
    /// Steady nodes that take instances.
    nodes: BTreeMap<NodeId, &'a NodeRecord>,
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
    now: Timestamp,
) -> Vec<(AppId, Move)> {
    let takes = |node: &&NodeRecord| {
        node.availability == Availability::Active && !node.addresses.mesh.is_empty() && observed.takes_scaled(state, node.id)
    };
    let nodes: BTreeMap<_, _> =
        observed.steady.iter().filter_map(|node| state.node(*node)).filter(takes).map(|node| (node.id, node)).collect();
    let totals = nodes.keys().map(|node| (*node, 0)).collect();
    let capacity = FreeCapacity::of(state, observed);
    let mut search = Search { state, observed, failed, now, capacity, nodes, totals, incoming: BTreeMap::new(), found: Vec::new() };
    let mut components = Vec::new();
    for app in state.apps() {
        let serving: Vec<&Placement> =
            state.placements_of(&app.id).filter(|one| one.should_run() && Some(one.revision) == app.serving).collect();
        serving.iter().for_each(|placement| search.add_to_total(placement.node, 1));
        match under_way.get(&app.id) {
            Some(moves) => moves.iter().for_each(|one| search.count_under_way(one, &serving)),
            None if is_settled(observed, app) => components.extend(search.movable_components(app, &serving)),
            None => {}
        }
    }
    components.iter_mut().for_each(|component| while search.spread(component) {});
    search.level(&mut components);
    search.found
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
    fn movable_components(&self, app: &'a AppRecord, serving: &[&'a Placement]) -> Vec<Movable<'a>> {
        let Some(revision) = self.state.revision(&app.id, app.wanted) else { return Vec::new() };
        let movable = |spec: &'a ComponentSpecV1| {
            let mut instances: Vec<&Placement> =
                serving.iter().copied().filter(|one| one.instance.component.component == spec.name).collect();
            let is_ready = |one: &&Placement| self.observed.keeps_scaled(one.node) && *self.observed.phase(one) == PlacementPhase::Ready;
            if !instances.iter().all(is_ready) || instances.len() != desired_instances(self.state, self.observed, app, revision, &spec.name)
            {
                return None;
            }
            let (mut on_node, mut in_zone) = (BTreeMap::new(), BTreeMap::new());
            for node in instances.iter().filter_map(|placement| self.state.node(placement.node)) {
                *on_node.entry(node.id).or_default() += 1;
                *in_zone.entry(node.locality.zone.as_str()).or_default() += 1;
            }
            // An older worker would cut the streams of a moved instance.
            instances.retain(|placement| self.nodes.get(&placement.node).is_some_and(|node| node.schema >= REBALANCE_SCHEMA));
            let (id, constraints) = (app.id.component(spec.name.clone()), revision.frozen.node_selector(&spec.name));
            Some(Movable { id, spec, constraints, instances, on_node, in_zone, targets: BTreeSet::new() })
        };
        let components = revision.frozen.spec.components.iter();
        components.filter(|spec| app.scale.contains_key(&spec.name) && revision.frozen.rebalances(&spec.name)).filter_map(movable).collect()
    }

    fn is_full(&self) -> bool {
        self.incoming.values().sum::<usize>() >= MOVES_MAX
    }

    fn is_busy(&self, node: NodeId) -> bool {
        self.incoming.get(&node).is_some_and(|moves| *moves >= MOVES_PER_NODE_MAX)
    }

    fn fits(&self, component: &Movable<'_>, to: &NodeRecord) -> bool {
        self.capacity.free_memory(to.id) >= component.spec.instance_memory_bytes
            && self.state.placement_count(to.id) < PLACEMENTS_PER_NODE_MAX
            && component.constraints.is_none_or(|constraints| to.matches_constraints(constraints))
            && (self.failed.is_empty() || !self.failed.contains_key(&(component.id.clone(), to.id)))
    }

    fn open_requests(&self, placement: &Placement) -> u32 {
        self.observed.open_requests.get(&placement.id).copied().unwrap_or_default()
    }

    /// Begins the move that spreads `component` best. Returns whether there was one.
    fn spread(&mut self, component: &mut Movable<'a>) -> bool {
        let rank = |node: &NodeRecord| (component.count_on(node), component.count_in_zone(node));
        let sources = component.instances.iter().map(|placement| (*placement, self.nodes[&placement.node]));
        let source =
            sources.max_by_key(|(placement, node)| (rank(node), self.open_requests(placement) == 0, self.totals[&node.id], placement.id));
        let Some((placement, from)) = source.filter(|(_, node)| component.count_in_zone(node) > 1 && !self.is_full()) else { return false };
        let targets =
            self.nodes.values().copied().filter(|node| component.count_on(node) < component.count_on(from) && self.fits(component, node));
        let Some(to) = targets.min_by_key(|node| (rank(node), self.totals[&node.id])) else { return false };
        let name = &component.spec.name;
        let why = match (rank(from), rank(to)) {
            // The best node gets the instance in a later search; another one would have to pass it on.
            _ if self.is_busy(to.id) || component.targets.contains(&to.id) => return false,
            ((here, _), (there, _)) if here >= there + 2 => {
                format!("{} had {here} instances of `{name}`, {} had {there}", from.name, to.name)
            }
            ((_, here), (_, there)) if here >= there + 2 => {
                format!("the zone of {} had {here} instances of `{name}`, that of {} had {there}", from.name, to.name)
            }
            _ => return false,
        };
        self.begin(component, placement, to, &why);
        true
    }

    /// Moves instances from the nodes with the most to those with the fewest.
    fn level(&mut self, components: &mut [Movable<'a>]) {
        let tolerance = tolerance(&self.totals.values().copied().collect::<Vec<_>>());
        let mut on_node: BTreeMap<NodeId, BTreeSet<usize>> = BTreeMap::new();
        for (number, component) in components.iter().enumerate() {
            for placement in &component.instances {
                on_node.entry(placement.node).or_default().insert(number);
            }
        }
        while !self.is_full() {
            let from = on_node.keys().map(|node| self.nodes[node]).max_by_key(|node| (self.totals[&node.id], Reverse(node.id)));
            let Some(from) = from else { return };
            let here = self.totals[&from.id];
            let mut targets: Vec<&NodeRecord> =
                self.nodes.values().copied().filter(|node| self.totals[&node.id] + tolerance < here).collect();
            targets.sort_by_key(|node| self.totals[&node.id]);
            let best = |to: &'a NodeRecord| Some((to, self.best_to_move(components, &on_node[&from.id], from, to)?));
            match targets.into_iter().find_map(best) {
                Some((to, (number, placement))) if !self.is_busy(to.id) => {
                    let why = format!("{} had {here} instances, {} had {}", from.name, to.name, self.totals[&to.id]);
                    self.begin(&mut components[number], placement, to, &why);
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
            component.keeps_spread(from, to)
                && !component.targets.contains(&to.id)
                && self.fits(component, to)
                && !self.capacity.is_tight(to.id, component.spec.instance_memory_bytes)
        };
        let movable = numbers.iter().map(|number| (*number, &components[*number])).filter(may_move);
        let instances = movable.flat_map(|(number, component)| component.instances.iter().map(move |placement| (number, *placement)));
        let lacks_code = |number: usize| !self.state.runs_artifact(to.id, components[number].spec.digest);
        let on_node = instances.filter(|(_, placement)| placement.node == from.id);
        on_node.min_by_key(|(number, placement)| (self.open_requests(placement), lacks_code(*number), Reverse(placement.id)))
    }

    fn begin(&mut self, component: &mut Movable<'a>, placement: &Placement, to: &'a NodeRecord, why: &str) {
        let from = self.nodes[&placement.node];
        component.instances.retain(|other| other.id != placement.id);
        component.targets.insert(to.id);
        for (node, change) in [(from, -1), (to, 1)] {
            let on_node = component.on_node.entry(node.id).or_default();
            *on_node = on_node.saturating_add_signed(change);
            let in_zone = component.in_zone.entry(node.locality.zone.as_str()).or_default();
            *in_zone = in_zone.saturating_add_signed(change);
            self.add_to_total(node.id, change);
        }
        self.capacity.reserve_memory(to.id, component.spec.instance_memory_bytes);
        *self.incoming.entry(to.id).or_default() += 1;
        let reason = format!("{MOVED}{}: {why}", to.name);
        let one = Move { placement: placement.id, to: to.id, reason, based_on: self.state.index(), at: self.now };
        self.found.push((component.id.app.clone(), one));
    }
}

//! The endpoint table: which nodes have ready instances of which component, and its changes.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use api::endpoints::{ComponentEndpoints, EndpointUpdate, MeshNode, TableChecksum, TableHalf};
use model::id::{AppId, ComponentId, Digest, Index, Name, NodeId, RevisionNumber};
use scheduler::ObservedState;
use state::{AppRecord, NodeRecord, Placement, State, command::PlacementPhase, watch_cache::ObjectKey};

use crate::views::{
    app_cache::AppCache,
    limits::ENDPOINT_CHANGES_KEPT,
    scope::{Audience, Listeners, Recipients},
};

/// Endpoints by component. Updates cost as much as the change, not as the table.
#[derive(Debug, Default)]
pub struct EndpointTable {
    pub(super) state: State,
    nodes: BTreeMap<NodeId, MeshNode>,
    /// In order of component and revision. An entry is replaced only when it changes.
    pub(super) apps: BTreeMap<AppId, Arc<[ComponentEndpoints]>>,
    pub(super) listeners: Listeners,
    observed: ObservedState,
    checksum: TableChecksum,
    pub(super) nodes_checksum: TableChecksum,
    /// What has changed, and at which index; oldest first.
    changes: VecDeque<(Index, EntryKey)>,
    /// The changes up to this index are incomplete.
    incomplete_to: Index,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum EntryKey {
    Node(NodeId),
    Component(ComponentId, RevisionNumber),
}

struct Dirty {
    nodes: bool,
    apps: BTreeSet<AppId>,
}

impl EndpointTable {
    pub fn index(&self) -> Index {
        self.state.index()
    }

    /// The number of nodes and apps.
    pub fn entries(&self) -> usize {
        self.nodes.len() + self.apps.len()
    }

    pub fn lists(&self, node: NodeId) -> bool {
        self.nodes.contains_key(&node)
    }

    /// The first line of a stream.
    pub fn whole(&self) -> EndpointUpdate {
        EndpointUpdate {
            index: self.index(),
            whole: true,
            nodes: self.nodes.values().cloned().collect(),
            components: self.apps.values().flat_map(|endpoints| endpoints.iter()).cloned().collect(),
            ..EndpointUpdate::default()
        }
    }

    /// The first line for a worker without ingress: all nodes, or those that have changed `since` an index.
    pub fn nodes_since(&self, since: Option<Index>) -> EndpointUpdate {
        match since {
            Some(index) => self.changed_since(index, |key| matches!(key, EntryKey::Node(_))),
            None => {
                let nodes = self.nodes.values().cloned().collect();
                EndpointUpdate { index: self.index(), replaces: Some(TableHalf::Nodes), nodes, ..EndpointUpdate::default() }
            }
        }
    }

    /// Whether [`Self::since`] knows all that has changed.
    pub fn has_changes_since(&self, index: Index) -> bool {
        index > self.incomplete_to && index <= self.index()
    }

    /// The first line for a worker with the table of `index` from any server. Reports change a table within one index, so the changes at
    /// `index` are included.
    pub fn since(&self, index: Index) -> EndpointUpdate {
        EndpointUpdate { checksum: Some(self.checksum), ..self.changed_since(index, |_| true) }
    }

    fn changed_since(&self, index: Index, is_wanted: impl Fn(&&EntryKey) -> bool) -> EndpointUpdate {
        let changed: BTreeSet<&EntryKey> =
            self.changes.iter().rev().take_while(|(at, _)| *at >= index).map(|(_, key)| key).filter(is_wanted).collect();
        let mut update = EndpointUpdate { index: self.index(), ..EndpointUpdate::default() };
        for key in changed {
            match key {
                EntryKey::Node(id) => match self.nodes.get(id) {
                    Some(node) => update.nodes.push(node.clone()),
                    None => update.removed_nodes.push(*id),
                },
                EntryKey::Component(id, revision) => {
                    match self
                        .apps
                        .get(&id.app)
                        .into_iter()
                        .flat_map(|all| all.iter())
                        .find(|one| (&one.component, one.revision) == (id, *revision))
                    {
                        Some(endpoints) => update.components.push(endpoints.clone()),
                        None => update.removed_components.push((id.clone(), *revision)),
                    }
                }
            }
        }
        update
    }

    /// Updates the table to `state` and `observed`, which must not be older than in the last call. Returns the changes, and
    /// the streams that have news.
    pub fn update(&mut self, state: &State, observed: ObservedState, apps: &AppCache) -> (Option<EndpointUpdate>, Audience) {
        let dirty = self.dirty(state, &observed);
        let mut update = EndpointUpdate { index: state.index(), ..EndpointUpdate::default() };
        if dirty.nodes || observed.silent != self.observed.silent || observed.faults != self.observed.faults {
            self.update_nodes(state, &observed, &mut update);
        }
        let (mut concerned, mut changed) = (BTreeSet::new(), Vec::new());
        for app in dirty.apps {
            let now = state.app(&app).map(|record| endpoints(state, &observed, record, apps)).unwrap_or_default();
            concerned.extend(self.listeners.update(state, &app, &|revision: &_| apps.get(revision)));
            if self.apps.get(&app).map_or(&[][..], |before| before) != now {
                self.replace_app(&app, now.into(), &mut update);
                changed.push(app);
            }
        }
        concerned.extend(changed.iter().flat_map(|app| self.listeners.running(app).chain(self.listeners.calling(app))));
        self.remember(&update);
        (self.state, self.observed) = (state.clone(), observed);
        let has_other_nodes = !update.nodes.is_empty() || !update.removed_nodes.is_empty();
        let has_news = has_other_nodes || !changed.is_empty();
        let audience =
            Audience { cluster: Recipients::all_or(has_news, BTreeSet::new()), own: Recipients::all_or(has_other_nodes, concerned) };
        (has_news.then_some(update), audience)
    }

    fn replace_app(&mut self, app: &AppId, now: Arc<[ComponentEndpoints]>, update: &mut EndpointUpdate) {
        let before = if now.is_empty() { self.apps.remove(app) } else { self.apps.insert(app.clone(), now.clone()) }.unwrap_or_default();
        before.iter().filter(|old| !now.contains(old)).for_each(|old| self.checksum.remove(old));
        now.iter().filter(|new| !before.contains(new)).for_each(|new| self.checksum.add(new));
        add_difference(&before, &now, update);
    }

    fn update_nodes(&mut self, state: &State, observed: &ObservedState, update: &mut EndpointUpdate) {
        let has_regions = state.has_regions();
        let nodes: BTreeMap<_, _> = state.nodes().map(|node| (node.id, mesh_node(node, observed, has_regions))).collect();
        update.nodes.extend(nodes.values().filter(|node| self.nodes.get(&node.node) != Some(node)).cloned());
        update.removed_nodes.extend(self.nodes.keys().filter(|node| !nodes.contains_key(node)));
        let replaced = update.nodes.iter().map(|node| &node.node).chain(&update.removed_nodes).filter_map(|node| self.nodes.get(node));
        for checksum in [&mut self.checksum, &mut self.nodes_checksum] {
            replaced.clone().for_each(|old| checksum.remove(old));
            update.nodes.iter().for_each(|new| checksum.add(new));
        }
        self.nodes = nodes;
    }

    fn remember(&mut self, update: &EndpointUpdate) {
        if self.index() == Index(0) {
            self.incomplete_to = update.index;
            return;
        }
        let nodes = update.nodes.iter().map(|node| node.node).chain(update.removed_nodes.iter().copied()).map(EntryKey::Node);
        let components = update.components.iter().map(|one| (one.component.clone(), one.revision)).chain(update.removed_components.clone());
        let components = components.map(|(component, revision)| EntryKey::Component(component, revision));
        self.changes.extend(nodes.chain(components).map(|key| (update.index, key)));
        let surplus = self.changes.len().saturating_sub(ENDPOINT_CHANGES_KEPT);
        self.incomplete_to = self.changes.drain(..surplus).next_back().map_or(self.incomplete_to, |(index, _)| index);
    }

    fn dirty(&self, state: &State, observed: &ObservedState) -> Dirty {
        let Ok(changes) = state.changes_after(self.index()) else {
            return Dirty { nodes: true, apps: state.apps().map(|app| app.id.clone()).chain(self.apps.keys().cloned()).collect() };
        };
        let mut dirty = Dirty { nodes: false, apps: BTreeSet::new() };
        for change in changes {
            match &change.object {
                ObjectKey::Node(..) => dirty.nodes = true,
                ObjectKey::App(app) | ObjectKey::Revision(app, _) => drop(dirty.apps.insert(app.clone())),
                ObjectKey::Placement(_, instance) => drop(dirty.apps.insert(instance.component.app.clone())),
                _ => {}
            }
        }
        let reported = observed.changed_phases(&self.observed).filter_map(|id| state.placement(id));
        dirty.apps.extend(reported.map(|placement| placement.instance.component.app.clone()));
        dirty
    }
}

/// Adds to `update` what turns the endpoints of an app from `before` into `now`.
pub(super) fn add_difference(before: &[ComponentEndpoints], now: &[ComponentEndpoints], update: &mut EndpointUpdate) {
    let is_gone = |old: &&ComponentEndpoints| !now.iter().any(|new| (&new.component, new.revision) == (&old.component, old.revision));
    update.removed_components.extend(before.iter().filter(is_gone).map(|old| (old.component.clone(), old.revision)));
    update.components.extend(now.iter().filter(|new| !before.contains(new)).cloned());
}

fn mesh_node(node: &NodeRecord, observed: &ObservedState, has_regions: bool) -> MeshNode {
    MeshNode {
        node: node.id,
        mesh: if node.is_worker() { node.addresses.mesh.clone() } else { String::new() },
        zone: node.locality.zone.clone(),
        region: if has_regions { node.locality.region.clone() } else { String::new() },
        worker_key: node.keys.worker.map(Digest),
        server_key: node.keys.server.map(Digest),
        silent: observed.silent.contains(&node.id) || observed.faults.get(&node.id).is_some_and(|fault| fault.kind.disables_instances()),
    }
}

/// The endpoints of the serving and the desired revision, of the standby, and of removed components that still run, in order of component
/// and revision.
fn endpoints(state: &State, observed: &ObservedState, app: &AppRecord, apps: &AppCache) -> Vec<ComponentEndpoints> {
    let is_ready = |placement: &&Placement| placement.should_run() && *observed.phase(placement) == PlacementPhase::Ready;
    let mut ready: BTreeMap<(Name, RevisionNumber), BTreeMap<NodeId, u32>> = BTreeMap::new();
    for placement in state.placements_of(&app.id).filter(is_ready) {
        let component = (placement.instance.component.component.clone(), placement.revision);
        *ready.entry(component).or_default().entry(placement.node).or_default() += 1;
    }
    let mut endpoints = Vec::new();
    let linkable = state.placements_of(&app.id).filter(|placement| state.serves_links(app, placement));
    let linkable: BTreeSet<_> = linkable.map(|placement| (&placement.instance.component.component, placement.revision)).collect();
    let numbers: BTreeSet<_> = app.reachable_revisions().chain(linkable.iter().map(|(_, number)| *number)).collect();
    for revision in numbers.into_iter().filter_map(|number| state.revision(&app.id, number)) {
        // A revision of a newer release cannot be parsed here and is skipped.
        let Some(parsed) = apps.get(revision) else { continue };
        let is_reachable = app.reachable_revisions().any(|number| number == revision.number);
        let listed = parsed.spec.components.iter().filter(|(name, _)| is_reachable || linkable.contains(&(*name, revision.number)));
        endpoints.extend(listed.map(|(name, component)| ComponentEndpoints {
            component: app.id.component(name.clone()),
            revision: revision.number,
            max_in_flight: component.resources.max_in_flight,
            // Requests for a component that is scaled to 0 are refused at once.
            queue_length: if app.scaled_replicas(name.as_str()) == Some(0) && !app.is_idle(name) {
                0
            } else {
                component.resources.queue_length
            },
            queue_wait: component.effective_queue_wait(),
            ready: ready.remove(&(name.clone(), revision.number)).unwrap_or_default().into_iter().collect(),
        }));
    }
    if app.is_deleting {
        // Calls to a component that has stopped for good are refused at once.
        let stopped = endpoints.iter_mut().filter(|one| !linkable.contains(&(&one.component.component, one.revision)));
        stopped.for_each(|one| one.queue_length = 0);
    }
    endpoints.sort_by(|one, other| (&one.component, one.revision).cmp(&(&other.component, other.revision)));
    endpoints
}

#[cfg(test)]
mod tests {
    use model::id::Timestamp;
    use state::command::{Change, CommandV1, DeleteApp, Plan, PlanStep, RemoveNode, UpdateStatus};

    use super::*;
    use crate::views::fixture;

    /// Two workers, their reports, and the table.
    struct Fixture {
        state: State,
        observed: ObservedState,
        apps: AppCache,
        table: EndpointTable,
    }

    impl Fixture {
        fn new() -> Self {
            let mut state = fixture::founded();
            fixture::join(&mut state, fixture::worker("two", 3, state::command::SCHEMA));
            Self { state, observed: ObservedState::default(), apps: AppCache::default(), table: EndpointTable::default() }
        }

        fn apply(&mut self, command: CommandV1) {
            fixture::apply(&mut self.state, command);
            fixture::apply_plan(&mut self.state);
        }

        fn change(&mut self, change: Change) {
            self.apply(fixture::user_command(change));
        }

        /// Reports `phase` for every placement on `node`, before the log has it.
        fn report(&mut self, node: NodeId, phase: PlacementPhase) {
            let phases = self.state.placements_on(node).map(|placement| (placement.id, phase.clone())).collect();
            self.observed.phases.insert(node, std::sync::Arc::new(phases));
        }

        /// Updates the table and compares it with a new one.
        fn follow(&mut self) -> String {
            let before = self.table.index();
            let (update, _) = self.table.update(&self.state, self.observed.clone(), &self.apps);
            let mut fresh = EndpointTable::default();
            fresh.update(&self.state, self.observed.clone(), &self.apps);
            assert_eq!((self.table.whole(), self.table.checksum), (fresh.whole(), fresh.checksum));
            if let Some(update) = update.as_ref().filter(|_| self.table.has_changes_since(before)) {
                let resumed = shown(&self.table.since(before));
                assert!(shown(update).split(", ").all(|change| resumed.contains(change)), "{resumed}");
            }
            update.map(|update| shown(&update)).unwrap_or_default()
        }
    }

    fn shown(update: &EndpointUpdate) -> String {
        let node = |node: &MeshNode| format!("{}={}{}", node.node.0, node.mesh, if node.silent { " silent" } else { "" });
        let component = |one: &ComponentEndpoints| {
            let ready: Vec<_> = one.ready.iter().map(|(node, count)| format!("{}x{count}", node.0)).collect();
            format!("{} {}[{}]", one.component, one.revision, ready.join(" "))
        };
        let nodes = update.nodes.iter().map(node).chain(update.removed_nodes.iter().map(|node| format!("-{}", node.0)));
        let components = update.components.iter().map(component);
        let removed = update.removed_components.iter().map(|(component, revision)| format!("-{component} {revision}"));
        nodes.chain(components).chain(removed).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn updates_table_from_state_and_reports() {
        let mut world = Fixture::new();
        let two = world.state.node_named("two").expect("it joined").id;
        let plan = |state: &State, steps| CommandV1::ApplyPlan(Plan { at: Timestamp(1), based_on: state.index(), steps });
        assert_eq!(world.follow(), format!("1=, {}=two:7072", two.0), "the founder has no mesh address");
        assert_eq!(world.follow(), "", "nothing changed");

        world.apply(fixture::deploy("hello", "resources: {maxInFlight: 7}"));
        assert_eq!(world.follow(), "hello/web r1[]", "gateways may queue for it");
        assert_eq!(world.table.whole().components[0].max_in_flight, 7);
        world.report(two, PlacementPhase::Ready);
        assert_eq!(world.follow(), format!("hello/web r1[{}x1]", two.0), "a report counts before the log has it");
        let placement = world.state.placements_on(NodeId(1)).next().expect("one on every worker").id;
        world.apply(CommandV1::UpdateStatus(UpdateStatus {
            at: Timestamp(1),
            node: NodeId(1),
            phases: vec![(placement, PlacementPhase::Ready)],
        }));
        assert_eq!(world.follow(), format!("hello/web r1[1x1 {}x1]", two.0), "without a report the log counts");
        world.report(NodeId(1), PlacementPhase::Preparing);
        assert_eq!(world.follow(), format!("hello/web r1[{}x1]", two.0), "the report is newer than the log");
        world.observed.phases.remove(&NodeId(1));
        assert_eq!(world.follow(), format!("hello/web r1[1x1 {}x1]", two.0));

        world.observed.silent.insert(two);
        assert_eq!(world.follow(), format!("{}=two:7072 silent", two.0), "its endpoints stay");
        world.observed.silent.clear();
        assert_eq!(world.follow(), format!("{}=two:7072", two.0));

        world.apply(fixture::deploy("hello", "env: {A: \"2\"}"));
        assert_eq!(world.follow(), "hello/web r2[]", "it is wanted, and r1 serves");
        let serve = PlanStep::Serve { app: "hello".parse().expect("an id"), revision: RevisionNumber(2) };
        let serve = plan(&world.state, vec![serve]);
        world.apply(serve);
        assert_eq!(world.follow(), "-hello/web r1");
        world.change(Change::RemoveNode(RemoveNode { node: two, lost: true }));
        assert_eq!(world.follow(), format!("-{}", two.0));
        world.change(Change::DeleteApp(DeleteApp { app: "hello".parse().expect("an id") }));
        assert_eq!(world.follow(), "hello/web r2[]", "its calls no longer wait");
        assert_eq!(world.table.whole().components[0].queue_length, 0);
    }
}

//! The invariants of the state. A violation is a bug and must crash the process.

mod nodes;

use std::collections::{BTreeMap, BTreeSet};

use model::{
    frozen::RouteKeyV1,
    id::{ComponentId, InstanceId, RevisionNumber},
};

use crate::{
    command::Stage,
    limits::{APPS_MAX, AUDIT_MAX, EVENTS_MAX, REVISIONS_PER_APP_MAX},
    record::AppRecord,
    routes,
    state::State,
};

impl State {
    /// Checks every invariant and returns the first violation, in time proportional to the state. Runs after every
    /// command in tests and simulation, and after a restore. The numbers of nodes and instances are not checked,
    /// because a recovery may exceed them.
    pub fn check(&self) -> Result<(), String> {
        self.apps.values().try_for_each(|app| self.check_app(app))?;
        self.check_revisions()?;
        self.check_placements()?;
        self.check_volumes()?;
        self.check_cluster()?;
        self.check_nodes()?;
        self.check_tokens()?;
        self.check_events()?;
        self.check_routes()?;
        ensure(self.apps.size() <= APPS_MAX, || format!("{} apps", self.apps.size()))?;
        self.check_derived()?;
        self.check_values()?;
        self.check_references()
    }

    /// The indexes match the records.
    fn check_derived(&self) -> Result<(), String> {
        let anew = self.build_indexes();
        let found = &self.indexes;
        let expected = &anew;
        ensure(found.desired_per_worker == expected.desired_per_worker, || {
            format!("{} desired instances are counted as {}", expected.desired_per_worker, found.desired_per_worker)
        })?;
        ensure(found.usage_by_node == expected.usage_by_node, || {
            format!("{:?} is booked, and indexed as {:?}", expected.usage_by_node, found.usage_by_node)
        })?;
        ensure(found.routes == expected.routes, || "the route index does not match the kept revisions".to_owned())?;
        ensure(found == expected, || "an index does not match the records".to_owned())
    }

    fn check_app(&self, app: &AppRecord) -> Result<(), String> {
        let id = &app.id;
        for number in app.active_revisions().chain(app.standby()) {
            ensure(self.revision(id, number).is_some(), || format!("{id} needs {number}, which is not kept"))?;
            ensure(number <= app.newest, || format!("{id} needs {number}, newer than its newest {}", app.newest))?;
        }
        ensure(app.version <= app.status_version && app.status_version <= self.index, || format!("{id} has a version above the index"))?;
        ensure(!app.is_deleting || self.placements_of(id).next().is_some(), || {
            format!("{id} is being deleted, has no placement, and still exists")
        })?;
        let has_stage = match app.stage() {
            None | Some(Stage::Ended(_)) => true,
            Some(Stage::Watch { standby }) => app.serving == Some(app.wanted) && *standby != app.wanted && !app.is_deleting,
            Some(_) => app.is_switching(),
        };
        ensure(has_stage, || format!("{id} is in the stage {:?}, which its rollout does not have", app.stage()))?;
        let unsized_component = app.scale.keys().find(|name| !app.replicas.contains_key(*name));
        ensure(unsized_component.is_none(), || format!("{id} has a scale for {unsized_component:?}, which has no replicas"))?;
        for instance in app.pending.keys() {
            ensure(instance.component.app == *id, || format!("{id} contains the pending {instance}"))?;
            ensure(!app.is_deleting, || format!("{instance} is pending in an app that is being deleted"))?;
        }
        Ok(())
    }

    fn check_revisions(&self) -> Result<(), String> {
        let mut kept: BTreeMap<_, Vec<RevisionNumber>> = BTreeMap::new();
        for ((app, number), revision) in self.revisions.iter() {
            ensure(revision.app == *app && revision.number == *number, || format!("{app} {number} is stored under another key"))?;
            let are_known = revision.started.iter().all(|name| revision.component(name.as_str()).is_some());
            ensure(are_known, || format!("{app} {number} records the start of a component that it does not have"))?;
            kept.entry(app).or_default().push(*number);
        }
        for (app, numbers) in kept {
            let record = self.apps.get(app).ok_or_else(|| format!("revisions of {app}, which does not exist"))?;
            let running: BTreeSet<_> = self
                .placements_of(app)
                .map(|placement| placement.revision)
                .chain(record.active_revisions())
                .chain(record.standby())
                .collect();
            let surplus = numbers.len().saturating_sub(REVISIONS_PER_APP_MAX);
            let loose = numbers[..surplus].iter().find(|number| !running.contains(number));
            ensure(loose.is_none(), || format!("{app} keeps {loose:?} past the limit"))?;
        }
        Ok(())
    }

    fn check_placements(&self) -> Result<(), String> {
        let mut running: BTreeSet<(&InstanceId, RevisionNumber)> = BTreeSet::new();
        for (id, placement) in self.placements.iter() {
            let instance = &placement.instance;
            let node = placement.node;
            let component = &instance.component;
            ensure(*id == placement.id && *id < self.next_placement, || format!("{id} was never assigned"))?;
            ensure(self.apps.get(&component.app).is_some(), || format!("{id} is of {instance}, whose app does not exist"))?;
            ensure(self.nodes.get(&node).is_some(), || format!("{id} is on unknown {node}"))?;
            let revision = self.revision(&component.app, placement.revision);
            let known = revision.is_some_and(|revision| revision.component(component.component.as_str()).is_some());
            ensure(known, || format!("{id} is of {instance} at {}, which has no such component", placement.revision))?;
            let alone = !placement.should_run() || running.insert((instance, placement.revision));
            ensure(alone, || format!("{instance} runs twice at {}", placement.revision))?;
        }
        Ok(())
    }

    fn check_events(&self) -> Result<(), String> {
        let numbered =
            self.events_after(0).zip(self.newest_event().saturating_sub(EVENTS_MAX) + 1..).all(|(event, number)| event.sequence == number);
        ensure(self.events.is_consistent() && numbered, || "the event buffer has a gap".to_owned())?;
        let oldest = self.newest_audit().saturating_sub(AUDIT_MAX) + 1;
        let numbered = self.audit_after(0).zip(oldest..).all(|(entry, number)| entry.sequence == number);
        ensure(self.audit.is_consistent() && numbered, || "the audit log has a gap".to_owned())?;
        ensure(self.idempotency.is_consistent(), || "the idempotent answers do not match their index".to_owned())?;
        self.check_reported_hashes()
    }

    /// No two components have colliding routes: within a revision, among the wanted revisions, and among the serving
    /// ones. A wanted and a serving revision of two apps may collide while the route moves.
    fn check_routes(&self) -> Result<(), String> {
        self.check_routes_of(|app| Some(app.wanted))?;
        self.check_routes_of(AppRecord::routed_revision)
    }

    fn check_routes_of(&self, number_of: fn(&AppRecord) -> Option<RevisionNumber>) -> Result<(), String> {
        let mut owned: BTreeMap<&str, Vec<(ComponentId, RevisionNumber, &RouteKeyV1)>> = BTreeMap::new();
        for app in self.apps.values().filter(|app| !app.is_deleting) {
            for revision in number_of(app).into_iter().filter_map(|number| self.revision(&app.id, number)) {
                for (component, _, route) in routes::routes_of(revision) {
                    let others = owned.entry(&route.host).or_default();
                    let clash = others.iter().find(|(other, number, theirs)| {
                        let comparable = other.app != component.app || (*number == revision.number && *other != component);
                        comparable && routes::collide(route, theirs)
                    });
                    ensure(clash.is_none(), || {
                        format!("a route of {component} collides with one of {:?}", clash.map(|(other, ..)| other))
                    })?;
                    others.push((component, revision.number, route));
                }
            }
        }
        Ok(())
    }
}

fn ensure(holds: bool, broken: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(broken()) }
}

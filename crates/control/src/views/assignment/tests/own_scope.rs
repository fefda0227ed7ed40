//! A worker without ingress has exactly its own apps and the targets of their links, and is woken for every change of them.

use api::endpoints::ComponentEndpoints;
use scheduler::ObservedState;

use super::*;
use crate::views::{app_cache::AppCache, endpoints::EndpointTable, sent_endpoints::SentEndpoints};

struct Worker {
    node: NodeId,
    assignments: SentAssignment,
    assignment: Follower,
    endpoints: SentEndpoints,
    components: BTreeMap<(ComponentId, RevisionNumber), ComponentEndpoints>,
}

impl Worker {
    fn new(node: NodeId) -> Self {
        let assignments = SentAssignment::new(node, AssignmentPosition::default(), Scope::Own);
        Self { node, assignments, assignment: Follower::default(), endpoints: SentEndpoints::default(), components: BTreeMap::new() }
    }

    fn follow_endpoints(&mut self, table: &EndpointTable) {
        let Some(update) = self.endpoints.next_update(table, self.node) else { return };
        self.components.retain(|key, _| !update.removed_components.contains(key));
        self.components.extend(update.components.into_iter().map(|one| ((one.component.clone(), one.revision), one)));
    }

    /// Compares both tables with the tables of a worker with ingress.
    fn check(&self, assignments: &AssignmentTable, endpoints: &EndpointTable) {
        let mut full = Follower::default();
        full.follow(&mut new_stream(self.node), assignments);
        let programs: Vec<AssignedProgram> = full.apps.values().flat_map(|app| app.programs.clone()).collect();
        let is_used =
            |app: &AppId| programs.iter().any(|program| program.links.values().chain([&program.component]).any(|one| one.app == *app));
        full.apps.retain(|id, app| is_used(id) || !app.prepare.is_empty());
        for app in full.apps.values_mut() {
            // The only Secret is a certificate.
            (app.routes, app.secrets) = Default::default();
            app.release.iter_mut().for_each(|release| release.routes.clear());
        }
        assert_eq!(self.assignment.apps, full.apps);
        let expected: Vec<_> = endpoints.whole().components.into_iter().filter(|one| is_used(&one.component.app)).collect();
        assert_eq!(self.components.values().cloned().collect::<Vec<_>>(), expected);
    }
}

proptest::proptest! {
    #![proptest_config(proptest::test_runner::Config { cases: 24, rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..Default::default() })]

    #[test]
    fn tables_are_those_of_a_worker_with_ingress_without_other_apps(steps in proptest::collection::vec((0_u8..9, 0_u8..255, 0_u8..3), 1..50)) {
        let mut world = scaled_cluster(11);
        world.put_secret("web", SecretKind::Tls, &[TLS_CERTIFICATE, TLS_KEY], "first");
        let (mut assignments, mut endpoints) = (AssignmentTable::default(), EndpointTable::default());
        let mut workers: Vec<_> = world.state.nodes().map(|node| Worker::new(node.id)).collect();
        for (kind, number, then) in steps {
            world.change_somehow(kind, number);
            // An app that is not scaled runs on every node.
            if kind < 2 {
                world.change_somehow(3, number % 4 + if number % 4 == 0 { 16 } else { 0 });
            }
            if then == 0 {
                continue;
            }
            let of_assignments = assignments.update(&world.state, &Plain).own;
            let of_endpoints = endpoints.update(&world.state, ObservedState::default(), &AppCache::default()).1.own;
            for worker in &mut workers {
                if worker.assignments.has_more_parts() || of_assignments.includes(worker.node) {
                    worker.assignment.follow(&mut worker.assignments, &assignments);
                }
                if of_endpoints.includes(worker.node) {
                    worker.follow_endpoints(&endpoints);
                }
                worker.check(&assignments, &endpoints);
            }
        }
    }
}

#[test]
fn another_app_wakes_no_stream() {
    let mut world = scaled_cluster(11);
    let (mut assignments, mut endpoints) = (AssignmentTable::default(), EndpointTable::default());
    let mut woken = |state: &State| {
        [assignments.update(state, &Plain), endpoints.update(state, ObservedState::default(), &AppCache::default()).1]
            .map(|Audience { cluster, own }| [cluster, own].map(|streams| state.nodes().filter(|node| streams.includes(node.id)).count()))
    };
    woken(&world.state);
    world.change(Change::DeleteApp(DeleteApp { app: "hello".parse().expect("an id") }));
    // Its node and its two spares get the assignment, and only its node gets the endpoints.
    assert_eq!(woken(&world.state), [[12, 3], [12, 1]]);
}

//! Random user requests and worker reports: planning converges, a rollout removes no ready instance of the serving
//! revision, and no node is overbooked. Fixed examples are in tests/scripts.

use std::collections::BTreeMap;

use model::{
    frozen::{RouteKeyV1, ScaleV1},
    id::{AppId, ComponentId, Name, Timestamp},
};
use proptest::prelude::*;
use state::{
    AppRecord, Placement, Rollout, State,
    command::{Change, PlacementPhase, SetScale},
};

use crate::support::{TestCluster, TestComponent};

#[derive(Debug, Clone)]
enum Action {
    Deploy {
        app: usize,
        version: u8,
        db: bool,
        memory: u64,
        /// The number of the host that `web` has a route for.
        host: Option<u8>,
    },
    Scale {
        app: usize,
        scale: ScaleV1,
    },
    Resize {
        app: usize,
        instances: Option<u32>,
    },
    Undo {
        app: usize,
    },
    Delete {
        app: usize,
    },
    Join {
        node: usize,
    },
    Remove {
        node: usize,
    },
    Silence {
        node: usize,
        silent: bool,
    },
    Plan,
    /// Workers carry out their assignments, except that revisions of `broken` fail.
    RunWorkers {
        broken: Option<u8>,
    },
    FailInstance {
        pick: usize,
    },
    AdvanceTime {
        seconds: u64,
    },
}

const APPS: [&str; 3] = ["hello", "drones", "team/hello"];
const NODES: [&str; 3] = ["a", "b", "c"];

fn action() -> impl Strategy<Value = Action> {
    let deploy = (0..3usize, 0..4u8, any::<bool>(), prop_oneof![Just(64u64 << 20), Just(300 << 20)], prop::option::of(0..2u8));
    prop_oneof![
        4 => deploy.prop_map(|(app, version, db, memory, host)| Action::Deploy { app, version, db, memory, host }),
        2 => (0..3usize, scale()).prop_map(|(app, scale)| Action::Scale { app, scale }),
        1 => (0..3usize, prop::option::of(1..8u32)).prop_map(|(app, instances)| Action::Resize { app, instances }),
        1 => (0..3usize).prop_map(|app| Action::Undo { app }),
        1 => (0..3usize).prop_map(|app| Action::Delete { app }),
        1 => (0..3usize).prop_map(|node| Action::Join { node }),
        1 => (0..3usize).prop_map(|node| Action::Remove { node }),
        1 => (0..3usize, any::<bool>()).prop_map(|(node, silent)| Action::Silence { node, silent }),
        6 => Just(Action::Plan),
        4 => prop::option::weighted(0.3, 0..4u8).prop_map(|broken| Action::RunWorkers { broken }),
        1 => (0..10usize).prop_map(|pick| Action::FailInstance { pick }),
        1 => (0..40u64).prop_map(|seconds| Action::AdvanceTime { seconds }),
    ]
}

fn scale() -> impl Strategy<Value = ScaleV1> {
    let auto = |(min, max)| ScaleV1::Auto { min, max, slots: 70, down_millis: 60_000, idle_millis: 60_000 };
    prop_oneof![Just(ScaleV1::PerNode), (0..6u32).prop_map(|instances| ScaleV1::Fixed { instances }), (0..3u32, 3..7u32).prop_map(auto),]
}

fn route(host: u8) -> RouteKeyV1 {
    RouteKeyV1 { host: format!("h{host}.test"), path: "/".to_owned(), exact: false, methods: vec![], headers: vec![] }
}

fn app(number: usize) -> AppId {
    APPS[number].parse().expect("an app")
}

/// Refused requests are valid here.
fn perform(cluster: &mut TestCluster, action: &Action) {
    match action {
        Action::Deploy { app: number, version, db, memory, host } => {
            let component = |name: &str, routes| TestComponent {
                name: name.to_owned(),
                replicas: 1,
                memory: *memory,
                routes,
                label: None,
                rebalance: true,
            };
            let web = component("web", host.iter().map(|host| route(*host)).collect());
            let components: Vec<_> = std::iter::once(web).chain(db.then(|| component("db", vec![]))).collect();
            let _ = cluster.deploy(&app(*number), *version, &components);
        }
        Action::Scale { app: number, scale } => {
            let scale = BTreeMap::from([("web".parse().expect("a name"), *scale)]);
            let _ = cluster.request(Change::SetScale(SetScale { app: app(*number), scale }));
        }
        Action::Resize { app: number, instances } => {
            cluster.resize(&app(*number).component("web".parse().expect("a name")), *instances);
        }
        Action::Undo { app: number } => drop(cluster.undo(&app(*number), None)),
        Action::Delete { app: number } => drop(cluster.delete(&app(*number))),
        Action::Join { node } => cluster.join(NODES[*node], 1 << 30),
        Action::Remove { node } => drop(cluster.remove(NODES[*node])),
        Action::Silence { node, silent } => {
            let known = cluster.state.node_named(NODES[*node]).map(|node| node.id);
            match known {
                Some(id) if *silent => drop(cluster.observed.silent.insert(id)),
                Some(id) => drop(cluster.observed.silent.remove(&id)),
                None => {}
            }
        }
        Action::Plan => apply_fresh_plan(cluster),
        Action::RunWorkers { broken } => {
            let state = cluster.state.clone();
            cluster.run_workers(|placement| version_of(&state, placement) == *broken);
        }
        Action::FailInstance { pick } => {
            let running: Vec<_> = cluster.state.placements().filter(|placement| placement.should_run()).cloned().collect();
            if let Some(placement) = running.get(*pick) {
                cluster.report(placement, PlacementPhase::Failed { code: "E0302".to_owned(), message: "gone".to_owned() });
            }
        }
        Action::AdvanceTime { seconds } => cluster.now = Timestamp(cluster.now.0 + seconds * 1_000),
    }
}

fn version_of(state: &State, placement: &Placement) -> Option<u8> {
    let revision = state.revision(&placement.instance.component.app, placement.revision)?;
    revision.frozen.spec.components.first().map(|component| component.digest.0[0])
}

/// Applies a fresh plan: no step is stale, and no ready instance of a serving revision is removed during a rollout.
fn apply_fresh_plan(cluster: &mut TestCluster) {
    let before = ready_and_serving(cluster);
    let plan = cluster.plan();
    let text: Vec<_> = plan.steps.iter().map(|step| cluster.describe_step(step)).collect();
    assert_eq!(cluster.apply_plan(plan), 0, "a fresh plan had stale steps: {text:#?}");
    for (component, ready) in before {
        let now = ready_and_serving(cluster).remove(&component).unwrap_or_default();
        let record = cluster.state.app(&component.app);
        let rolling = |record: &AppRecord| record.serving != Some(record.wanted) && !record.is_deleting;
        // Scaling down may reduce them.
        let desired = record.map_or(0, |record| desired(cluster, record, &component.component));
        let enough = !record.is_some_and(rolling) || now >= ready.min(desired);
        assert!(enough, "{component} had {ready} ready instances, and has {now}: {text:#?}");
    }
    for node in cluster.state.nodes() {
        assert!(cluster.state.booked_memory(node.id) <= node.memory_bytes, "{} is overbooked: {text:#?}", node.name);
    }
}

fn desired(cluster: &TestCluster, record: &AppRecord, component: &Name) -> usize {
    record.scaled_replicas(component.as_str()).map_or(cluster.state.worker_count(), |size| size as usize)
}

fn ready_and_serving(cluster: &TestCluster) -> BTreeMap<ComponentId, usize> {
    let mut ready = BTreeMap::new();
    for placement in cluster.state.placements().filter(|placement| placement.should_run()) {
        let component = placement.instance.component.clone();
        let Some(app) = cluster.state.app(&component.app) else { continue };
        // A component that had a scale and now runs on every node stops instances with the ordinal of another node.
        let is_numbered = cluster.state.node(placement.node).is_some_and(|node| node.ordinal == placement.instance.ordinal);
        let serves = app.serving == Some(placement.revision) && (app.scale.contains_key(&component.component) || is_numbered);
        *ready.entry(component).or_default() += usize::from(serves && *cluster.observed.phase(placement) == PlacementPhase::Ready);
    }
    ready
}

/// All nodes report, workers work and time passes: planning must converge.
fn run_until_converged(cluster: &mut TestCluster) {
    cluster.observed.silent.clear();
    cluster.observed.sizes.clear();
    for _ in 0..200 {
        cluster.run_workers(|_| false);
        if cluster.plan().is_empty() {
            match scheduler::next_retry_at(&cluster.state, &cluster.observed) {
                Some(at) => cluster.now = cluster.now.max(at),
                None => return,
            }
        }
        apply_fresh_plan(cluster);
    }
    panic!("not converged after 200 plans: {:#?}", cluster.plan());
}

/// Every app without pending instances has its wanted revision and the desired instances.
fn check_converged(cluster: &TestCluster) {
    for app in cluster.state.apps() {
        assert!(!app.is_deleting, "{} is being deleted and still exists", app.id);
        // An app that takes a route waits with the app that releases it.
        let together = cluster.state.apps_switching_with(&app.id);
        let is_pending = together.iter().filter_map(|id| cluster.state.app(id)).any(|app| !app.pending.is_empty());
        if matches!(app.rollout, Rollout::Failed { .. }) || is_pending {
            continue;
        }
        assert_eq!(app.serving, Some(app.wanted), "{} does not serve its wanted revision", app.id);
        assert_eq!(app.rollout, Rollout::Done, "the rollout of {} is not complete", app.id);
        let placed: Vec<_> = cluster.state.placements_of(&app.id).collect();
        let wanted = cluster.state.revision(&app.id, app.wanted).expect("the wanted revision is kept");
        let desired: usize = wanted.frozen.spec.components.iter().map(|component| desired(cluster, app, &component.name)).sum();
        assert_eq!(placed.len(), desired, "{}: {placed:#?}", app.id);
        assert!(placed.iter().all(|placement| placement.should_run() && placement.revision == app.wanted));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn planning_converges_to_the_desired_state(actions in prop::collection::vec(action(), 1..60)) {
        let mut cluster = TestCluster::new();
        cluster.join("a", 1 << 30);
        for action in &actions {
            perform(&mut cluster, action);
        }
        run_until_converged(&mut cluster);
        check_converged(&cluster);
    }
}

//! Assignments for tests.

use api::node::{
    AssignedApp, AssignedCluster, AssignedPlacement, AssignedProgram, AssignedRelease, AssignedRoute, Assignment, AssignmentPart, Wanted,
};
use model::{
    app::{Https, Resources},
    id::{Digest, Generation, Index, NodeId, PlacementId, RevisionNumber},
    quantity::{Bytes, CpuMillis, Millis},
    release::ReleaseRule,
    rollout::{RolloutSpec, Split},
};
use proptest::{collection::vec, option, prelude::*, sample::select};

use crate::assignment::{next_step::PlacementState, state::AssignmentState};

/// The apps of a [`history`]. Each has the placements from ten times its position.
const APPS: [&str; 4] = ["a", "b", "c", "team/a"];

/// An assignment, and what then happens on the node.
#[derive(Debug, Clone)]
pub struct Step {
    apps: Vec<AssignedApp>,
    is_whole: bool,
    gone: Option<&'static str>,
    thumbprint: Option<&'static str>,
    /// Whether each of these placements becomes ready, or stops.
    placements: Vec<(u64, bool)>,
    /// A reader looks at the state after it.
    pub is_seen: bool,
}

impl Step {
    pub fn apply(&self, state: &mut AssignmentState) {
        let cluster = |print: &str| AssignedCluster { acme_thumbprint: Some(print.to_owned()), ..AssignedCluster::default() };
        let part = AssignmentPart {
            since: (state.is_assigned() && !self.is_whole).then(|| state.generation()),
            apps: self.apps.clone(),
            gone: self.gone.iter().map(|app| app.parse().expect("an app")).collect(),
            cluster: self.thumbprint.map(cluster),
            ..assignment(state.generation().0 + 1, Vec::new()).into()
        };
        state.accept(part).expect("it follows the one before");
        for (placement, is_ready) in &self.placements {
            state.set_state(PlacementId(*placement), if *is_ready { PlacementState::Ready } else { PlacementState::Stopped });
        }
    }
}

/// Changes of a few apps that share hosts and paths, link to each other, and have releases.
pub fn history() -> impl Strategy<Value = Vec<Step>> {
    let placement = (0..APPS.len() as u64, 1..=2_u64, any::<bool>()).prop_map(|(app, revision, is_ready)| (10 * app + revision, is_ready));
    let apps = vec((0..APPS.len()).prop_flat_map(any_app), 0..3);
    let others = (prop::bool::weighted(0.1), option::of(select(&APPS[..])), option::of(select(&["one", "two"][..])));
    let step = (apps, others, vec(placement, 0..4), any::<bool>());
    let step = step.prop_map(|(apps, (is_whole, gone, thumbprint), placements, is_seen)| Step {
        apps,
        is_whole,
        gone,
        thumbprint,
        placements,
        is_seen,
    });
    vec(step, 1..12)
}

fn any_app(number: usize) -> impl Strategy<Value = AssignedApp> {
    let routes = move |revision| vec(any_route(APPS[number], revision), 0..3);
    let program = move |revision: u64| {
        option::of((option::of(select(&APPS[..])), any::<bool>()).prop_map(move |(callee, has_cron)| {
            let links = callee.iter().map(|app| ("link".parse().expect("a name"), format!("{app}/web").parse().expect("an id"))).collect();
            AssignedProgram {
                links,
                has_cron,
                ..place(&format!("{}/web", APPS[number]), revision, 10 * number as u64 + revision, Wanted::Run)
            }
        }))
    };
    let release = (select(&[Split::Trial, Split::Watch][..]), routes(2)).prop_map(move |(split, routes)| {
        let (old, new, gate) = (RevisionNumber(1), RevisionNumber(2), RolloutSpec::usual().gate);
        let preview = Some(format!("token-{number}"));
        AssignedRelease {
            rule: ReleaseRule {
                id: Index(1),
                new,
                old,
                split,
                gate,
                falls_back: true,
                serves_alone: false,
                preview,
                same_triggers: Vec::new(),
                same_volumes: Vec::new(),
            },
            routes,
        }
    });
    ([program(1), program(2)], routes(1), option::of(release)).prop_map(move |(programs, routes, release)| AssignedApp {
        programs: programs.into_iter().flatten().collect(),
        routes,
        release,
        serving: Some(RevisionNumber(1)),
        ..AssignedApp::empty(APPS[number].parse().expect("an app"))
    })
}

fn any_route(app: &'static str, revision: u64) -> impl Strategy<Value = AssignedRoute> {
    let path = select(&["/", "/x", "/x/", "/x/y", "/:id", "/x/:id", "/y/:name"][..]);
    (select(&["*", "*.test", "a.test"][..]), path, any::<bool>(), any::<bool>()).prop_map(move |(host, path, exact, acme)| AssignedRoute {
        path: path.to_owned(),
        parameters: path.contains(':'),
        exact,
        acme,
        ..route(host, &format!("{app}/web"), revision)
    })
}

/// An assignment of node 1.
pub fn assignment(generation: u64, programs: Vec<AssignedProgram>) -> Assignment {
    Assignment { generation: Generation(generation), node: NodeId(1), programs, routes: Vec::new() }
}

/// `component` at `revision` with one placement; its ordinal is the placement's number.
pub fn place(component: &str, revision: u64, placement: u64, wanted: Wanted) -> AssignedProgram {
    AssignedProgram {
        component: component.parse().expect("a component"),
        revision: RevisionNumber(revision),
        digest: Digest::of(component.as_bytes()),
        has_next: false,
        env: Default::default(),
        config: Default::default(),
        args: Vec::new(),
        resources: Resources {
            memory: Bytes(64 << 20),
            instance_memory: Bytes(256 << 20),
            reserve: None,
            cpu: CpuMillis(100),
            max_in_flight: 100,
            queue_length: 1024,
            queue_wait: Millis(5_000),
            timeout: Millis(30_000),
            cpu_time: Millis(5_000),
        },
        reuse: None,
        egress: Default::default(),
        links: Default::default(),
        stores: Vec::new(),
        local_stores: Vec::new(),
        queues: Vec::new(),
        trigger: None,
        has_cron: false,
        reserve: None,
        provided: None,
        is_task: false,
        spin: None,
        listen: None,
        upstream: None,
        has_known_targets: false,
        checks_start: false,
        start_retries: None,
        keeps_running: false,
        files: Vec::new(),
        secrets: Vec::new(),
        health: None,
        idle_health: None,
        health_host: None,
        client_host: None,
        earlier: Vec::new(),
        volume: None,
        placements: vec![AssignedPlacement {
            placement: PlacementId(placement),
            ordinal: placement as u32,
            wanted,
            moved: false,
            booked: None,
            grant: None,
        }],
    }
}

/// A route of `host` to `component` at `revision`.
pub fn route(host: &str, component: &str, revision: u64) -> AssignedRoute {
    AssignedRoute {
        component: component.parse().expect("a component"),
        revision: RevisionNumber(revision),
        host: host.to_owned(),
        behind: None,
        path: "/".to_owned(),
        exact: false,
        parameters: false,
        methods: Vec::new(),
        headers: Default::default(),
        rewrite: None,
        timeout: Millis(30_000),
        idle_timeout: Millis(300_000),
        max_body: Bytes(10 << 20),
        certificate: None,
        https: Https::Both,
        privacy: Default::default(),
        acme: false,
        policy: Default::default(),
        api_keys: None,
        site: None,
        upstream: false,
        listens: false,
        targets: Vec::new(),
    }
}

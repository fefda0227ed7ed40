//! What a hollow node knows: its placements, and on a witness the whole tables. Must never do I/O.

use std::{
    collections::BTreeMap,
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicU64},
    },
    time::Instant,
};

use api::{
    endpoints::EndpointUpdate,
    load::ComponentLoad,
    node::{AssignedApp, AssignmentPart, AssignmentPosition, Phase, ReportedPlacement, Wanted},
    pace::Pace,
};
use model::id::{ComponentId, Digest, Index, NodeId, PlacementId, RevisionNumber};

use super::tables::Tables;

/// One instance in so many has requests.
const BUSY_EVERY: u64 = 10;

/// Each figure of the load differs from its mean by up to this fraction, as a count of 50 random arrivals usually does.
const LOAD_VARIATION: f64 = 0.15;

/// The instances of one revision of a component on one node.
pub type Endpoint = (ComponentId, RevisionNumber, NodeId);

/// Counts over all hollow nodes.
#[derive(Debug, Default)]
pub struct Counters {
    /// Bytes of assignment and endpoint streams.
    pub stream_bytes: AtomicU64,
    /// The highest placement id that a node was given. Ids are consecutive, so it counts placements.
    pub last_placement: AtomicU64,
    /// Times that a node left its server after a failure.
    pub reconnects: AtomicU64,
    /// Heartbeats that were accepted so late that their node may have looked dead.
    pub late_heartbeats: AtomicU64,
    /// Resumed endpoint streams that did not fit the table of a witness. Other nodes cannot tell, and go on.
    pub checksum_mismatches: AtomicU64,
    /// Entries of a witness that differed from a new stream only because they changed during the comparison.
    pub changed_during_comparison: AtomicU64,
    pub(super) is_timing: AtomicBool,
    pub(super) ready_at: Mutex<BTreeMap<Endpoint, Instant>>,
}

/// The state of one node.
#[derive(Debug, Default)]
pub struct NodeState {
    pub position: AssignmentPosition,
    pub timeline: Option<model::history::TimelineId>,
    /// None until it has a table that a stream can go on from.
    pub endpoint_index: Option<Index>,
    pub pace: Pace,
    pub connection: Connection,
    /// By the name of the app as it is written in a line.
    apps: BTreeMap<Vec<u8>, Vec<Placement>>,
    /// Of a witness.
    pub tables: Option<Tables>,
    /// When a witness first saw an endpoint, while times are taken.
    pub known_at: BTreeMap<Endpoint, Instant>,
}

/// What has worked at the current server.
#[derive(Debug, Default)]
pub struct Connection {
    /// Its peer address.
    pub server: String,
    pub has_assignments: bool,
    pub has_endpoints: bool,
    pub has_reported: bool,
}

/// An instance that does not run.
#[derive(Debug)]
pub struct Placement {
    pub id: PlacementId,
    pub component: ComponentId,
    pub revision: RevisionNumber,
    pub digest: Digest,
    wanted: Wanted,
    phase: Phase,
}

impl NodeState {
    /// The peer address of the server, once everything has worked there.
    pub fn followed(&self) -> Option<&str> {
        let Connection { server, has_assignments, has_endpoints, has_reported } = &self.connection;
        (*has_assignments && *has_endpoints && *has_reported).then_some(server)
    }

    pub fn holds(&self, app: &[u8]) -> bool {
        self.apps.contains_key(app)
    }

    pub fn placements(&self) -> impl Iterator<Item = &Placement> {
        self.apps.values().flatten()
    }

    /// The number of placements that should run.
    pub fn running(&self) -> usize {
        self.placements().filter(|placement| placement.wanted == Wanted::Run).count()
    }

    /// Applies a whole assignment or a change. Returns whether it concerns an app with programs on this node.
    pub fn assign(&mut self, part: AssignmentPart) -> bool {
        let before = self.reported();
        let phases: BTreeMap<_, _> = before.iter().map(|reported| (reported.placement, &reported.phase)).collect();
        if part.since.is_none() {
            self.apps.clear();
        }
        for app in &part.gone {
            self.apps.remove(app.to_string().as_bytes());
        }
        for app in &part.apps {
            let name = app.app.to_string().into_bytes();
            let placements = placements_of(app, &phases);
            if placements.is_empty() {
                self.apps.remove(&name);
            } else {
                self.apps.insert(name, placements);
            }
        }
        let has_programs = part.apps.iter().any(|app| !app.programs.is_empty());
        if let Some(tables) = &mut self.tables {
            tables.assign(part);
        }
        has_programs || before != self.reported()
    }

    pub fn is_starting(&self) -> bool {
        self.placements().any(|placement| placement.phase == Phase::Starting)
    }

    /// The placements that start or drain, with their artifacts.
    pub fn unsettled(&self) -> BTreeMap<PlacementId, Digest> {
        let unsettled = self.placements().filter(|placement| matches!(placement.phase, Phase::Starting | Phase::Draining));
        unsettled.map(|placement| (placement.id, placement.digest)).collect()
    }

    /// Ends the start or the drain of `due`, and calls `on_ready` for each that has started.
    pub fn settle(&mut self, due: &BTreeMap<PlacementId, Digest>, mut on_ready: impl FnMut(&Placement)) {
        for placement in self.apps.values_mut().flatten().filter(|placement| due.contains_key(&placement.id)) {
            if placement.wanted == Wanted::Run {
                placement.phase = Phase::Ready;
                on_ready(placement);
            } else {
                placement.phase = Phase::Stopped;
            }
        }
    }

    pub fn reported(&self) -> Vec<ReportedPlacement> {
        self.placements().map(|placement| ReportedPlacement { placement: placement.id, phase: placement.phase.clone() }).collect()
    }

    /// A light load on some instances. `noise` returns a number from 0 to 1.
    pub fn load(&self, noise: impl Fn() -> f64) -> Vec<ComponentLoad> {
        let busy = self.placements().filter(|placement| placement.id.0 % BUSY_EVERY == 0 && placement.phase == Phase::Ready);
        let varied = |mean: f64| mean * (1.0 + LOAD_VARIATION * (2.0 * noise() - 1.0));
        let load = |placement: &Placement| ComponentLoad {
            component: placement.component.clone(),
            memory: None,
            in_flight_1s: varied(0.5),
            in_flight_10s: varied(0.5),
            waiting: 0,
            finished: varied(50.0),
            pressure: 0.0,
            cpu: varied(0.01),
            capacity: None,
            instance_cores: None,
            instances: Vec::new(),
        };
        let mut loads: Vec<_> = busy.map(load).collect();
        loads.dedup_by(|one, other| one.component == other.component);
        loads
    }

    /// Notes the time of the endpoints in `update` that are new.
    pub fn note_endpoints(&mut self, update: &EndpointUpdate, now: Instant) {
        for endpoints in &update.components {
            for (node, _) in &endpoints.ready {
                self.known_at.entry((endpoints.component.clone(), endpoints.revision, *node)).or_insert(now);
            }
        }
    }
}

fn placements_of(app: &AssignedApp, phases: &BTreeMap<PlacementId, &Phase>) -> Vec<Placement> {
    let assigned = app.programs.iter().flat_map(|program| program.placements.iter().map(move |assigned| (program, assigned)));
    let placements = assigned.map(|(program, assigned)| Placement {
        id: assigned.placement,
        component: program.component.clone(),
        revision: program.revision,
        digest: program.digest,
        wanted: assigned.wanted,
        phase: match (assigned.wanted, phases.get(&assigned.placement)) {
            (Wanted::Run, Some(Phase::Ready)) => Phase::Ready,
            (Wanted::Run, _) => Phase::Starting,
            (Wanted::Stop, None | Some(Phase::Stopped)) => Phase::Stopped,
            (Wanted::Stop, Some(_)) => Phase::Draining,
        },
    });
    placements.collect()
}

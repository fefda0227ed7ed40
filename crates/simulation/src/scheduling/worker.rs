//! A modelled worker: follows its real assignment, takes time to compile, start and drain, and reports.

use std::{collections::BTreeMap, sync::Arc};

use api::{
    load::NodeHealth,
    node::{AssignedApp, AssignmentPosition, Phase, Report, ReportedPlacement, Scope, SecretText, Wanted},
};
use control::views::{
    app_cache::AppCache,
    assignment::AssignmentSources,
    assignment_table::Snapshot,
    sent_assignment::{SentAssignment, decoded},
};
use model::{
    app::App,
    id::{AppId, ComponentId, Digest, Generation, Index, Name, NodeId, PlacementId, RevisionNumber, Timestamp},
    node_fault::FaultKind,
};
use state::{Revision, SecretRecord};

use crate::{
    random::Random,
    scheduling::{
        gateway::Gateway,
        manifests::{broken_artifact, unstartable_artifact},
    },
};

const REPORT_EVERY_MS: u64 = 3_000;

#[derive(Debug, Clone)]
pub(super) struct Instance {
    pub(super) component: ComponentId,
    pub(super) revision: RevisionNumber,
    pub(super) ordinal: u32,
    pub(super) phase: Phase,
    pub(super) volume: Option<Name>,
    pub(super) grant: Option<u64>,
    /// When the phase ends by itself.
    until: Timestamp,
    digest: Digest,
}

/// Why the control plane hears nothing of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Outage {
    pub(super) since: Timestamp,
    /// `None` for ever.
    pub(super) until: Option<Timestamp>,
    /// The machine is off. Otherwise it is cut off from the servers, and serves on.
    pub(super) is_down: bool,
}

#[derive(Debug)]
pub(super) struct Worker {
    pub(super) node: NodeId,
    /// The server that it follows.
    pub(super) server: NodeId,
    /// When it has found another server, while its own does not answer.
    pub(super) switches_at: Option<Timestamp>,
    pub(super) outage: Option<Outage>,
    /// With the time of its begin.
    pub(super) fault: Option<(FaultKind, Timestamp)>,
    /// The last time that it had an outage, or had not joined.
    pub(super) absent_at: Timestamp,
    pub(super) instances: BTreeMap<PlacementId, Instance>,
    pub(super) gateway: Gateway,
    /// When each artifact is compiled.
    code: BTreeMap<Digest, Timestamp>,
    sent: SentAssignment,
    followed: Index,
    pub(super) pid: u32,
    sequence: u64,
    reported: Option<(Timestamp, Vec<ReportedPlacement>)>,
}

pub(super) struct Sources<'a>(pub(super) &'a AppCache);

impl AssignmentSources for Sources<'_> {
    fn app(&self, revision: &Revision) -> Option<Arc<App>> {
        self.0.get(revision)
    }

    fn values(&self, _: &SecretRecord, _: u64) -> BTreeMap<String, SecretText> {
        BTreeMap::new()
    }
}

impl Worker {
    pub(super) fn new(node: NodeId, server: NodeId, now: Timestamp) -> Self {
        let (instances, code, followed) = Default::default();
        Self {
            node,
            server,
            switches_at: None,
            outage: None,
            fault: None,
            absent_at: now,
            instances,
            gateway: Gateway::default(),
            code,
            sent: SentAssignment::new(node, AssignmentPosition::default(), Scope::Cluster),
            followed,
            pid: 1,
            sequence: 0,
            reported: None,
        }
    }

    pub(super) fn is_running(&self) -> bool {
        self.outage.is_none_or(|outage| !outage.is_down)
    }

    /// A new process on the same disk.
    pub(super) fn restart(&mut self) {
        (self.instances, self.gateway, self.followed, self.reported) = Default::default();
        self.sent = SentAssignment::new(self.node, AssignmentPosition::default(), Scope::Cluster);
        self.pid += 1;
    }

    pub(super) fn next_sequence(&mut self) -> u64 {
        self.sequence += 1;
        self.sequence
    }

    pub(super) fn follow(&mut self, table: &Snapshot, apps: &AppCache, now: Timestamp, random: &mut Random) {
        if std::mem::replace(&mut self.followed, table.index()) == table.index() {
            return;
        }
        while let Some(part) = self.sent.next_part(table, &Sources(apps)).as_ref().map(decoded) {
            part.gone.iter().for_each(|app| self.remove_unassigned(app, |_| false));
            part.apps.iter().for_each(|app| self.accept(app, now, random));
        }
    }

    fn remove_unassigned(&mut self, app: &AppId, is_assigned: impl Fn(PlacementId) -> bool) {
        self.instances.retain(|id, instance| instance.component.app != *app || is_assigned(*id));
    }

    fn accept(&mut self, app: &AssignedApp, now: Timestamp, random: &mut Random) {
        self.gateway.accept(&app.app, app.release.as_ref().map(|release| &release.rule));
        let after = |millis| Timestamp(now.0 + millis);
        self.remove_unassigned(&app.app, |id| app.programs.iter().flat_map(|program| &program.placements).any(|one| one.placement == id));
        for digest in app.programs.iter().map(|program| program.digest).chain(app.prepare.iter().copied()) {
            self.code.entry(digest).or_insert_with(|| after(random.between(200, 4_000)));
        }
        for (program, placement) in app.programs.iter().flat_map(|program| program.placements.iter().map(move |one| (program, one))) {
            let start_ms = if program.health.is_some() { 600 } else { 0 };
            let instance = self.instances.entry(placement.placement).or_insert_with(|| Instance {
                component: program.component.clone(),
                revision: program.revision,
                ordinal: placement.ordinal,
                phase: Phase::Starting,
                volume: program.volume.as_ref().map(|volume| volume.name.clone()),
                grant: None,
                until: Timestamp(self.code[&program.digest].max(now).0 + start_ms),
                digest: program.digest,
            });
            let grant = placement.grant.map(|grant| grant.number);
            assert!(instance.grant.is_none() || instance.grant == grant, "a placement has one grant in its life");
            instance.grant = grant;
            match (placement.wanted, &instance.phase) {
                (Wanted::Run, _) | (Wanted::Stop, Phase::Draining) => {}
                (Wanted::Stop, Phase::Ready) => {
                    // Some have a stream.
                    (instance.phase, instance.until) = (Phase::Draining, after(if random.chance(150) { 12_000 } else { 300 }));
                }
                (Wanted::Stop, _) => instance.phase = Phase::Stopped,
            }
        }
    }

    pub(super) fn work(&mut self, now: Timestamp) {
        let blocked = self.blocked();
        for (_, instance) in self.instances.iter_mut().filter(|(id, instance)| instance.until <= now && !blocked.contains(id)) {
            match instance.phase {
                Phase::Starting if instance.digest == broken_artifact() => {
                    instance.phase = Phase::Failed { code: model::Code::E0301.into(), message: "does not compile".to_owned() };
                }
                Phase::Starting | Phase::AwaitingGrant if instance.volume.is_some() && instance.grant.is_none() => {
                    instance.phase = Phase::AwaitingGrant
                }
                Phase::Starting | Phase::AwaitingGrant if instance.digest == unstartable_artifact() => {
                    instance.phase = Phase::Failed { code: model::Code::E0303.into(), message: "its migration fails".to_owned() };
                }
                Phase::Starting | Phase::AwaitingGrant => instance.phase = Phase::Ready,
                Phase::Draining => instance.phase = Phase::Stopped,
                _ => {}
            }
        }
    }

    /// The instances whose code was not on the disk before it filled up.
    pub(super) fn blocked(&self) -> Vec<PlacementId> {
        let Some((FaultKind::DiskFull, since)) = self.fault else { return Vec::new() };
        self.instances.iter().filter(|(_, one)| one.phase == Phase::Starting && self.code[&one.digest] > since).map(|(id, _)| *id).collect()
    }

    pub(super) fn has_fault(&self, kind: FaultKind) -> bool {
        self.fault.is_some_and(|(own, _)| own == kind)
    }

    pub(super) fn health(&self, unreachable: &[NodeId]) -> NodeHealth {
        let found = |kind| self.has_fault(kind).then(|| kind.word().to_owned());
        NodeHealth {
            unreached: unreachable.iter().filter(|node| **node != self.node).map(|node| (*node, "no answer".to_owned())).collect(),
            disk_fault: found(FaultKind::DiskFull),
            blocked: self.blocked(),
            crash_loop: found(FaultKind::Crashing),
            ..NodeHealth::default()
        }
    }

    /// A report, after a change and as a heartbeat.
    pub(super) fn due_report(&mut self, now: Timestamp) -> Option<Report> {
        let placements = self.instances.iter().map(|(id, instance)| ReportedPlacement { placement: *id, phase: instance.phase.clone() });
        let placements: Vec<_> = placements.collect();
        if self.reported.as_ref().is_some_and(|(at, known)| now.millis_since(*at) < REPORT_EVERY_MS && *known == placements) {
            return None;
        }
        self.reported = Some((now, placements.clone()));
        Some(Report {
            node: self.node,
            generation: Generation(self.followed.0),
            pid: self.pid,
            sequence: self.next_sequence(),
            placements,
            events: Vec::new(),
            authorities: None,
            introduction: None,
            pace: Default::default(),
            leaving: false,
            precompiling: self.code.values().any(|compiled_at| *compiled_at > now),
            failing: Default::default(),
            requests: Default::default(),
            failed_targets: Vec::new(),
            not_preloaded: Default::default(),
        })
    }

    /// The next report goes out at once, as after a new connection.
    pub(super) fn reconnect(&mut self, server: NodeId) {
        (self.server, self.switches_at, self.reported) = (server, None, None);
    }
}

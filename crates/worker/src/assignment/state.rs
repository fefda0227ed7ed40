//! The assignment of this node and the state of its placements: a value whose clones share their data. Rejects older
//! assignments. Does no I/O.

use std::{collections::BTreeSet, sync::Arc};

use api::node::{
    AssignedApp, AssignedCluster, AssignedPlacement, AssignedProgram, AssignedRelease, AssignedRoute, AssignmentPart, Phase, Report,
    ReportedPlacement, Wanted,
};
use model::{
    history::LogPosition,
    id::{AppId, ComponentId, Digest, Generation, Index, NodeId, PlacementId, RevisionNumber},
};
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};

use crate::assignment::{
    change_log::ChangeLog,
    counts::Counts,
    next_step::{PlacementState, PlacementStep, StartObstacle, next_step},
};

/// A component at a revision: the unit that shares code, configuration and counters on a node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProgramKey {
    /// The component.
    pub component: ComponentId,
    /// The revision of its app.
    pub revision: RevisionNumber,
}

/// Why an assignment is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AssignmentError {
    #[error("assignment {offered} is older than {current}")]
    Older { offered: Generation, current: Generation },
    /// It changes another assignment than the current one.
    #[error("the assignment changes {since}, but {current} is current")]
    Gap { since: Generation, current: Generation },
    #[error("the assignment is for {offered}, this is {current}")]
    WrongNode { offered: NodeId, current: NodeId },
}

/// A placement on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalPlacement {
    pub key: ProgramKey,
    /// The artifact of the program.
    pub digest: Digest,
    /// The ordinal of the instance.
    pub ordinal: u32,
    /// The state that the scheduler wants.
    pub wanted: Wanted,
    /// It stops because it has moved to another node: its requests are not cut.
    pub is_moved: bool,
    /// The current state.
    pub state: PlacementState,
    /// Why its start is being retried.
    pub start_obstacle: Option<StartObstacle>,
}

/// The part of an assignment for one app.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct AppAssignment {
    /// Its programs on this node.
    pub programs: Vec<Arc<AssignedProgram>>,
    /// Its routes.
    pub routes: Vec<AssignedRoute>,
    /// Artifacts to precompile, of which no instance runs here yet.
    pub prepare: Vec<Digest>,
    /// The revision that has the traffic.
    pub serving: Option<RevisionNumber>,
    pub release: Option<AssignedRelease>,
    /// The components that are upstreams, by revision.
    pub upstreams: Vec<(model::id::Name, RevisionNumber)>,
    pub pinned_links: Vec<api::node::PinnedLink>,
    pub middleware: model::release::MiddlewareChanges,
    /// See [`AssignedApp::targets`]. Only drains read them, so they are not saved.
    pub targets: Vec<String>,
}

impl AppAssignment {
    /// The routes of the serving revision, and of the second one of a release.
    pub fn all_routes(&self) -> impl Iterator<Item = &AssignedRoute> {
        self.routes.iter().chain(self.release.iter().flat_map(|release| &release.routes))
    }

    fn artifacts(&self) -> impl Iterator<Item = Digest> {
        self.programs.iter().map(|program| program.digest).chain(self.prepare.iter().copied())
    }
}

/// The current assignment and the state of its placements, and of removed ones that are still being stopped.
#[derive(Debug, Clone, Default)]
pub struct AssignmentState {
    node: Option<NodeId>,
    generation: Generation,
    /// The last one that has changed an app with programs on this node.
    own_generation: Generation,
    apps: RedBlackTreeMapSync<AppId, Arc<AppAssignment>>,
    cluster: Arc<AssignedCluster>,
    placements: RedBlackTreeMapSync<PlacementId, LocalPlacement>,
    by_program: RedBlackTreeMapSync<(ProgramKey, PlacementId), ()>,
    by_digest: RedBlackTreeMapSync<(Digest, PlacementId), ()>,
    /// The artifacts of programs, of placements, and to precompile.
    needed: Counts<Digest>,
    precompiled: Counts<Digest>,
    /// Apps that an assignment has named, or whose ready instances have changed.
    changed_apps: ChangeLog<AppId>,
    /// Placements that the assignment does not name any more.
    unassigned: RedBlackTreeSetSync<PlacementId>,
    /// Wanted placements that are still being prepared.
    unsettled: usize,
    /// Placements that may have a next step.
    changed: Vec<PlacementId>,
    /// Programs whose configuration or secrets have changed.
    changed_programs: Vec<ProgramKey>,
    /// Programs with other earlier artifacts, which matter only to a site.
    changed_sites: Vec<ProgramKey>,
    version: u64,
}

/// The agent's state, as other tasks see it.
#[derive(Debug, Clone, Default)]
pub struct AgentStatus {
    pub assignment: AssignmentState,
    /// No wanted instance is still being prepared.
    pub settled: bool,
    /// Since its start, the worker has once had the Secrets of all its programs and routes.
    pub has_secrets: bool,
    /// Artifacts wait for their precompilation.
    pub precompiling: bool,
}

impl AssignmentState {
    /// Whether there has been an assignment.
    pub fn is_assigned(&self) -> bool {
        self.node.is_some()
    }

    /// The node of the assignment; none before the first.
    pub fn node(&self) -> Option<NodeId> {
        self.node
    }

    /// The current generation; 0 before the first assignment.
    pub fn generation(&self) -> Generation {
        self.generation
    }

    /// The log entry that the assignment was derived from.
    pub fn position(&self) -> LogPosition {
        LogPosition { timeline: self.cluster.timeline, index: Index(self.generation.0) }
    }

    /// The last generation that has changed an app with programs on this node.
    pub fn own_generation(&self) -> Generation {
        self.own_generation
    }

    /// The assigned apps.
    pub fn apps(&self) -> &RedBlackTreeMapSync<AppId, Arc<AppAssignment>> {
        &self.apps
    }

    pub fn cluster(&self) -> &AssignedCluster {
        &self.cluster
    }

    pub fn placements(&self) -> &RedBlackTreeMapSync<PlacementId, LocalPlacement> {
        &self.placements
    }

    /// Increases with every change.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The apps whose assignment, secrets or ready instances may differ from those in `earlier`, a clone of this state.
    pub fn apps_changed_since(&self, earlier: &Self) -> BTreeSet<AppId> {
        self.logged_changes(earlier).unwrap_or_else(|| self.apps.keys().chain(earlier.apps.keys()).cloned().collect())
    }

    /// The same; none if any may.
    pub fn logged_changes(&self, earlier: &Self) -> Option<BTreeSet<AppId>> {
        self.changed_apps.since(&earlier.changed_apps)
    }

    /// Applies a complete assignment, or a change of the current one. Placements that it no longer names are stopped;
    /// stopped ones are removed.
    pub fn accept(&mut self, offered: AssignmentPart) -> Result<(), AssignmentError> {
        self.reject_stale(offered.node, offered.generation)?;
        if let Some(since) = offered.since.filter(|since| self.node.is_none() || *since != self.generation) {
            return Err(AssignmentError::Gap { since, current: self.generation });
        }
        self.node = Some(offered.node);
        self.generation = offered.generation;
        if offered.cluster.is_some() || offered.since.is_none() {
            self.cluster = Arc::new(offered.cluster.unwrap_or_default());
        }
        let mut gone = offered.gone;
        if offered.since.is_none() {
            let named: BTreeSet<&AppId> = offered.apps.iter().map(|app| &app.app).collect();
            gone = self.apps.keys().filter(|app| !named.contains(app)).cloned().collect();
        }
        gone.into_iter().for_each(|app| self.replace_app(&app, AppAssignment::default()));
        for assigned in offered.apps {
            let AssignedApp { app, programs, routes, prepare, serving, release, upstreams, pinned_links, middleware, targets, .. } =
                assigned;
            let programs = programs.into_iter().map(Arc::new).collect();
            self.replace_app(
                &app,
                AppAssignment { programs, routes, prepare, serving, release, upstreams, pinned_links, middleware, targets },
            );
        }
        self.forget_stopped();
        self.version += 1;
        Ok(())
    }

    fn reject_stale(&self, node: NodeId, generation: Generation) -> Result<(), AssignmentError> {
        match self.node {
            Some(current) if current != node => Err(AssignmentError::WrongNode { offered: node, current }),
            Some(_) if generation < self.generation => Err(AssignmentError::Older { offered: generation, current: self.generation }),
            _ => Ok(()),
        }
    }

    pub fn take_changed_sites(&mut self) -> Vec<ProgramKey> {
        std::mem::take(&mut self.changed_sites)
    }

    /// Replaces the part of the assignment for `app`.
    fn replace_app(&mut self, app: &AppId, part: AppAssignment) {
        self.changed_apps.push(app.clone());
        let before = self.apps.get(app).cloned().unwrap_or_default();
        if part == *before {
            return;
        }
        let after = Arc::new(part);
        self.needed.replace(before.artifacts(), after.artifacts());
        self.precompiled.replace(before.prepare.iter().copied(), after.prepare.iter().copied());
        if !before.programs.is_empty() || !after.programs.is_empty() {
            self.own_generation = self.generation;
        }
        for program in &after.programs {
            let key = ProgramKey::of(program);
            let known = before.programs.iter().find(|known| ProgramKey::of(known) == key);
            if known.is_some_and(|known| !is_same_program(known, program)) {
                self.changed_programs.push(key);
            } else if known.is_some_and(|known| known.earlier != program.earlier) {
                self.changed_sites.push(key);
            }
        }
        let named: BTreeSet<_> = placements_of(&after).map(|(_, placement)| placement.placement).collect();
        for (_, gone) in placements_of(&before).filter(|(_, placement)| !named.contains(&placement.placement)) {
            self.unassigned.insert_mut(gone.placement);
            self.update(gone.placement, |local| (local.wanted, local.is_moved) = (Wanted::Stop, false));
        }
        for (program, placement) in placements_of(&after) {
            self.unassigned.remove_mut(&placement.placement);
            if self.placements.contains_key(&placement.placement) {
                self.update(placement.placement, |local| (local.wanted, local.is_moved) = (placement.wanted, placement.moved));
            } else {
                self.add(program, placement);
            }
        }
        if *after == AppAssignment::default() {
            self.apps.remove_mut(app);
        } else {
            self.apps.insert_mut(app.clone(), after);
        }
    }

    fn add(&mut self, program: &AssignedProgram, placement: &AssignedPlacement) {
        let id = placement.placement;
        let key = ProgramKey::of(program);
        let ordinal = placement.ordinal;
        let wanted = placement.wanted;
        self.by_program.insert_mut((key.clone(), id), ());
        self.by_digest.insert_mut((program.digest, id), ());
        self.needed.replace([], [program.digest]);
        let local = LocalPlacement {
            key,
            digest: program.digest,
            ordinal,
            wanted,
            is_moved: placement.moved,
            state: PlacementState::Absent,
            start_obstacle: None,
        };
        self.unsettled += usize::from(!local.is_settled());
        self.placements.insert_mut(id, local);
        self.changed.push(id);
    }

    /// Removes placements that are not assigned any more and have stopped.
    fn forget_stopped(&mut self) {
        let stopped = |id: &&PlacementId| self.placements.get(id).is_none_or(|local| local.state == PlacementState::Stopped);
        let forgotten: Vec<_> = self.unassigned.iter().filter(stopped).copied().collect();
        for id in forgotten {
            self.unassigned.remove_mut(&id);
            if let Some(local) = self.placements.get(&id).cloned() {
                self.placements.remove_mut(&id);
                self.by_digest.remove_mut(&(local.digest, id));
                self.needed.replace([local.digest], []);
                self.by_program.remove_mut(&(local.key, id));
            }
        }
    }

    /// The next steps of the placements that changed since the last call, at most one for each.
    pub fn next_steps(&mut self) -> Vec<(PlacementId, PlacementStep)> {
        let mut changed = std::mem::take(&mut self.changed);
        changed.sort_unstable();
        changed.dedup();
        let step = |id| self.placements.get(&id).and_then(|local| Some((id, next_step(local.wanted, &local.state)?)));
        changed.into_iter().filter_map(step).collect()
    }

    /// The programs whose configuration has changed since the last call.
    pub fn take_changed_programs(&mut self) -> Vec<ProgramKey> {
        std::mem::take(&mut self.changed_programs)
    }

    /// Moves placements that wait for secrets back, so that they are started again.
    pub fn retry_waiting_for_secrets(&mut self) {
        let withheld: Vec<_> = self
            .placements
            .iter()
            .filter(|(_, local)| matches!(local.state, PlacementState::WaitingForSecrets { .. }))
            .map(|(id, _)| *id)
            .collect();
        withheld.into_iter().for_each(|id| self.set_state(id, PlacementState::Compiled));
    }

    pub fn set_state(&mut self, placement: PlacementId, state: PlacementState) {
        self.update(placement, |local| local.state = state);
    }

    /// Reports `placements` as waiting for as long as they are starting.
    pub fn set_start_obstacle(&mut self, placements: &[PlacementId], obstacle: &StartObstacle) {
        for id in placements {
            self.update(*id, |local| local.start_obstacle = Some(obstacle.clone()));
        }
    }

    /// The ordinals of the wanted instances of `key`, if its revision is the serving revision.
    pub fn serving_ordinals(&self, key: &ProgramKey) -> BTreeSet<u32> {
        let is_serving = self.apps.get(&key.component.app).is_some_and(|app| app.serving == Some(key.revision));
        let placements = self.program(key).filter(|_| is_serving).into_iter().flat_map(|program| &program.placements);
        placements.filter(|placement| placement.wanted == Wanted::Run).map(|placement| placement.ordinal).collect()
    }

    /// Moves those of `placements` that are in the state `from` to `to`; returns whether there was one.
    pub fn advance(&mut self, placements: &[PlacementId], from: &PlacementState, to: &PlacementState) -> bool {
        let mut moved = false;
        for id in placements {
            if self.placements.get(id).is_some_and(|local| local.state == *from) {
                self.set_state(*id, to.clone());
                moved = true;
            }
        }
        moved
    }

    fn update(&mut self, placement: PlacementId, change: impl FnOnce(&mut LocalPlacement)) {
        let Some(local) = self.placements.get_mut(&placement) else { return };
        let before = local.is_settled();
        let was_ready = local.state == PlacementState::Ready;
        change(local);
        if was_ready != (local.state == PlacementState::Ready) {
            self.changed_apps.push(local.key.component.app.clone());
        }
        let after = local.is_settled();
        self.unsettled = self.unsettled + usize::from(!after) - usize::from(!before);
        self.changed.push(placement);
        self.version += 1;
    }

    pub fn placements_of_program(&self, key: &ProgramKey) -> Vec<PlacementId> {
        let bounds = (key.clone(), PlacementId(0))..=(key.clone(), PlacementId(u64::MAX));
        self.by_program.range(bounds).map(|((_, id), ())| *id).collect()
    }

    pub fn placements_of_digest(&self, digest: Digest) -> Vec<PlacementId> {
        self.by_digest.range((digest, PlacementId(0))..=(digest, PlacementId(u64::MAX))).map(|((_, id), ())| *id).collect()
    }

    pub fn program(&self, key: &ProgramKey) -> Option<&Arc<AssignedProgram>> {
        let part = self.apps.get(&key.component.app)?;
        part.programs.iter().find(|program| program.component == key.component && program.revision == key.revision)
    }

    /// Whether `digest` is to be compiled for later instances.
    pub fn precompiles(&self, digest: Digest) -> bool {
        self.precompiled.contains(&digest)
    }

    /// All that is assigned, and all that still drains.
    pub fn needed_artifacts(&self) -> &Counts<Digest> {
        &self.needed
    }

    /// Whether a placement needs the program `key` in memory.
    pub fn needs_program(&self, key: &ProgramKey) -> bool {
        let holds = |state: &PlacementState| {
            matches!(
                state,
                PlacementState::Started
                    | PlacementState::Unhealthy { .. }
                    | PlacementState::Ready
                    | PlacementState::Draining
                    | PlacementState::Drained
            )
        };
        let placements = self.placements_of_program(key);
        placements.iter().filter_map(|id| self.placements.get(id)).any(|local| holds(&local.state) || local.wanted == Wanted::Run)
    }

    /// Whether no wanted placement is still being prepared.
    pub fn is_settled(&self) -> bool {
        self.unsettled == 0
    }

    /// The report for the control plane; none before the first assignment, which names the node.
    pub fn report(&self, pid: u32) -> Option<Report> {
        let placements = self.placements.iter().map(|(id, local)| ReportedPlacement { placement: *id, phase: local.phase() }).collect();
        Some(Report {
            node: self.node?,
            generation: self.generation,
            pid,
            sequence: 0,
            placements,
            events: Vec::new(),
            authorities: None,
            introduction: None,
            pace: Default::default(),
            leaving: false,
            precompiling: false,
            failed_targets: Vec::new(),
            not_preloaded: Default::default(),
            failing: Default::default(),
            requests: Default::default(),
        })
    }
}

fn placements_of(part: &AppAssignment) -> impl Iterator<Item = (&Arc<AssignedProgram>, &AssignedPlacement)> {
    part.programs.iter().flat_map(|program| program.placements.iter().map(move |placement| (program, placement)))
}

/// Whether two programs differ only in their placements, health checks, earlier artifacts and the places of their data.
pub fn is_same_program(one: &AssignedProgram, other: &AssignedProgram) -> bool {
    // Placements change without a new program, and the clone is small.
    let own = |program: &AssignedProgram| AssignedProgram {
        placements: Vec::new(),
        health: None,
        idle_health: None,
        has_known_targets: false,
        has_next: false,
        checks_start: false,
        start_retries: None,
        earlier: Vec::new(),
        provided: None,
        // It is fixed for a revision, but servers before 0.6 omit it.
        client_host: None,
        ..program.clone()
    };
    own(one) == own(other)
}

impl LocalPlacement {
    fn phase(&self) -> Phase {
        match (&self.state, &self.start_obstacle) {
            (PlacementState::Starting, Some(obstacle)) => Phase::Waiting { message: obstacle.message.clone() },
            (state, _) => state.phase(),
        }
    }

    fn is_settled(&self) -> bool {
        self.wanted == Wanted::Stop
            || self.start_obstacle.is_some()
            || matches!(
                self.state,
                PlacementState::Ready
                    | PlacementState::AwaitingGrant
                    | PlacementState::Attaching { obstacle: Some(_) }
                    | PlacementState::WaitingForSecrets { .. }
                    | PlacementState::Unhealthy { .. }
                    | PlacementState::Failed { .. }
            )
    }

    /// The target by which the gateway names the instance.
    pub fn target(&self) -> gateway::Target {
        let at = gateway::EndpointLocation::Local { ordinal: self.ordinal };
        gateway::Target { component: self.key.component.clone(), revision: self.key.revision, location: at }
    }
}

impl ProgramKey {
    /// No key of `app` is lower.
    pub fn first_of(app: &AppId) -> Self {
        Self { component: app.component("0".parse().expect("a digit is a name")), revision: RevisionNumber(0) }
    }

    pub fn of(program: &AssignedProgram) -> Self {
        Self { component: program.component.clone(), revision: program.revision }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{assignment, place};

    #[test]
    fn rejects_assignment_that_is_older_or_for_another_node() {
        let mut state = AssignmentState::default();
        state.accept(assignment(5, vec![]).into()).unwrap();
        state.accept(assignment(5, vec![]).into()).unwrap();
        let older = state.accept(assignment(4, vec![]).into()).unwrap_err();
        assert_eq!(older, AssignmentError::Older { offered: Generation(4), current: Generation(5) });
        let foreign = AssignmentPart { node: NodeId(9), ..assignment(6, vec![]).into() };
        assert!(matches!(state.accept(foreign), Err(AssignmentError::WrongNode { .. })));
        assert_eq!(state.generation(), Generation(5));
    }

    #[test]
    fn stops_then_forgets_unassigned_placement() {
        let mut state = AssignmentState::default();
        state.accept(assignment(1, vec![place("hello/web", 1, 7, Wanted::Run)]).into()).unwrap();
        assert_eq!(state.next_steps(), [(PlacementId(7), PlacementStep::Fetch)]);
        state.set_state(PlacementId(7), PlacementState::Ready);
        state.accept(assignment(2, vec![]).into()).unwrap();
        assert_eq!(state.next_steps(), [(PlacementId(7), PlacementStep::Withdraw)]);
        state.set_state(PlacementId(7), PlacementState::Stopped);
        state.accept(assignment(3, vec![]).into()).unwrap();
        assert!(state.placements().is_empty() && state.placements_of_digest(Digest::of(b"hello/web")).is_empty());
    }

    #[test]
    fn needs_code_of_assigned_and_draining_placements() {
        let mut state = AssignmentState::default();
        state.accept(assignment(1, vec![place("hello/web", 1, 1, Wanted::Run), place("other/web", 1, 2, Wanted::Stop)]).into()).unwrap();
        let version = state.needed_artifacts().version();
        state.accept(assignment(2, vec![]).into()).unwrap();
        assert_eq!(
            (state.needed_artifacts().keys().count(), state.needed_artifacts().version()),
            (2, version),
            "they have not stopped yet"
        );
        [1, 2].into_iter().for_each(|id| state.set_state(PlacementId(id), PlacementState::Stopped));
        state.accept(assignment(3, vec![]).into()).unwrap();
        assert!(state.needed_artifacts().keys().next().is_none() && state.needed_artifacts().version() > version);
    }

    #[test]
    fn program_is_needed_until_last_placement_stops() {
        let mut state = AssignmentState::default();
        let key = ProgramKey { component: "hello/web".parse().unwrap(), revision: RevisionNumber(1) };
        state.accept(assignment(1, vec![place("hello/web", 1, 7, Wanted::Stop), place("hello/web", 1, 8, Wanted::Stop)]).into()).unwrap();
        state.set_state(PlacementId(7), PlacementState::Draining);
        state.set_state(PlacementId(8), PlacementState::Stopped);
        assert!(state.needs_program(&key));
        state.set_state(PlacementId(7), PlacementState::Stopped);
        assert!(!state.needs_program(&key));
    }

    #[test]
    fn incremental_assignment_changes_named_apps_and_rejects_gap() {
        let mut state = AssignmentState::default();
        let early = AssignmentPart { since: Some(Generation(0)), ..assignment(1, vec![]).into() };
        assert_eq!(state.accept(early), Err(AssignmentError::Gap { since: Generation(0), current: Generation(0) }));
        let programs = ["hello/web", "other/web", "third/web"].into_iter().zip(1..).map(|(name, id)| place(name, 1, id, Wanted::Run));
        state.accept(assignment(1, programs.collect()).into()).unwrap();
        let fresh = place("hello/web", 2, 4, Wanted::Run);
        let change = |since| AssignmentPart {
            checked: None,
            since: Some(Generation(since)),
            gone: vec!["other".parse().unwrap()],
            ..assignment(3, vec![fresh.clone()]).into()
        };
        assert_eq!(state.accept(change(2)), Err(AssignmentError::Gap { since: Generation(2), current: Generation(1) }));
        assert_eq!(state.apps().size(), 3, "a rejected assignment changes nothing");
        state.accept(change(1)).unwrap();
        let wanted: Vec<_> = state.placements().values().map(|local| local.wanted).collect();
        assert_eq!(wanted, [Wanted::Stop, Wanted::Stop, Wanted::Run, Wanted::Run]);
        assert_eq!((state.apps().size(), state.generation(), state.is_settled()), (2, Generation(3), false));
    }
}

//! Applies plans. Every step is checked against the current state, because a plan may be stale; a stale step is
//! skipped.

use model::{
    frozen::ScaleV1,
    id::{AppId, ComponentId, InstanceId, NodeId, PlacementId, RevisionNumber, Timestamp},
};

use crate::{
    applied::Applied,
    command::{PendingKind, PlacementPhase, Plan, PlanStep, StopCause},
    event::EventKind,
    limits::{PLACEMENTS_PER_NODE_MAX, truncated},
    record::{PendingRecord, Placement, Rollout},
    route_ownership,
    state::State,
};

/// Whether a new placement books its memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Booking {
    Booked,
    Parked,
}

impl State {
    pub(super) fn apply_plan(&mut self, plan: &Plan) -> Applied {
        let mut done = 0;
        let mut stale = 0;
        for step in &plan.steps {
            if self.apply_step(plan.at, step) { done += 1 } else { stale += 1 }
        }
        Applied::PlanApplied { done, stale }
    }

    /// Applies one step. Returns false if it is stale.
    fn apply_step(&mut self, at: Timestamp, step: &PlanStep) -> bool {
        match step {
            PlanStep::Place { instance, revision, node } => self.place_instance(at, instance, *revision, *node, Booking::Booked),
            PlanStep::PlaceParked { instance, revision, node } => self.place_instance(at, instance, *revision, *node, Booking::Parked),
            PlanStep::Stop { placement, why } => self.stop_placement(at, *placement, None, why),
            PlanStep::StopFor { placement, cause, why } => self.stop_placement(at, *placement, Some(*cause), why),
            PlanStep::Serve { app, revision } => self.serve_revisions(at, &[(app.clone(), *revision)]),
            PlanStep::FailRollout { app, revision, code, message } => self.fail_rollout(at, app, *revision, code, message),
            PlanStep::Forget { placement } => self.forget_placement(at, *placement),
            PlanStep::MarkPending { instance, reason } => self.mark_pending(at, instance, None, reason),
            PlanStep::MarkPendingFor { instance, kind, reason } => self.mark_pending(at, instance, Some(*kind), reason),
            PlanStep::ClearPending { instance } => self.clear_pending(instance),
            PlanStep::CompleteRollout { app, revision } => self.complete_rollout(at, app, *revision),
            PlanStep::Resize { component, instances, why } => self.resize(at, component, *instances, why),
            PlanStep::ServeTogether { revisions } => self.serve_revisions(at, revisions),
            PlanStep::Park { placement } => self.park(*placement),
            PlanStep::Book { placement } => self.book(*placement),
            PlanStep::Unbook { placement } => self.unbook(*placement),
            PlanStep::Release { app, revision, expected, step } => self.advance_release(at, app, *revision, *expected, step),
            PlanStep::ParkStandby { placement } => self.park_standby(*placement),
            PlanStep::Rebook { component, revision, bytes } => self.rebook(component, *revision, *bytes),
            PlanStep::TopUp { placement } => self.top_up(*placement),
            PlanStep::Volume { volume, step } => self.advance_volume(at, volume, *step),
        }
    }

    fn place_instance(&mut self, at: Timestamp, instance: &InstanceId, revision: RevisionNumber, node: NodeId, booking: Booking) -> bool {
        let app = &instance.component.app;
        let Some(node_name) = self.node(node).map(|node| node.name.clone()) else { return false };
        let Some(memory_bytes) = self.memory_to_book(instance, revision, node, booking) else { return false };
        let Some(component) = self.shared_component_id(&instance.component, revision) else { return false };
        let id = self.next_placement;
        let placement = Placement {
            id,
            instance: InstanceId { component, ordinal: instance.ordinal },
            revision,
            node,
            decided_at_index: self.index,
            memory_bytes,
            at,
            stopping: None,
            recorded_cause: None,
            grant: None,
            phase: PlacementPhase::Preparing,
            since: at,
        };
        if !self.is_desired(&placement) {
            return false;
        }
        self.next_placement = id.next();
        self.indexes.add_placement(&placement, self.footprint_of(&placement));
        self.placements.insert(placement);
        self.update_app(app, |record| {
            record.pending.remove(instance);
        });
        self.record_event(at, EventKind::InstancePlaced, Some(app), instance.to_string(), format!("{revision} on {node_name}"));
        true
    }

    /// An equal id that shares its names with the revision. Each id in a decoded command has three allocations of its own.
    fn shared_component_id(&self, id: &ComponentId, revision: RevisionNumber) -> Option<ComponentId> {
        let revision = self.revision(&id.app, revision)?;
        Some(ComponentId { app: revision.app.clone(), component: revision.component(id.component.as_str())?.name.clone() })
    }

    /// The memory to book for `instance` if it can run on `node`: the revision is wanted or serving, the instance does
    /// not run yet, and the node has capacity.
    fn memory_to_book(&self, instance: &InstanceId, revision: RevisionNumber, node: NodeId, booking: Booking) -> Option<u64> {
        let app = &instance.component.app;
        let record = self.apps.get(app)?;
        let failed = matches!(record.rollout, Rollout::Failed { .. }) && record.wanted == revision && record.serving != Some(revision);
        let component = self.revision(app, revision)?.component(instance.component.component.as_str())?;
        let need = if booking == Booking::Parked { 0 } else { self.revision(app, revision)?.booking(component) };
        let held = record.active_revisions().any(|held| held == revision);
        let twice = self.indexes.running_placements.get(&(instance.clone(), revision)).is_some();
        let fits = booking == Booking::Parked || self.booked_memory(node).checked_add(need)? <= self.node(node)?.memory_bytes;
        // No revision from before schema 14 books CPU time, so older entries keep their meaning.
        let fits = fits && (booking == Booking::Parked || self.has_free_cpu(node, component.booked_cpu_millis()));
        let crowded = self.placement_count(node) >= PLACEMENTS_PER_NODE_MAX;
        (held && !failed && !twice && fits && !crowded).then_some(need)
    }

    fn stop_placement(&mut self, at: Timestamp, id: PlacementId, cause: Option<StopCause>, why: &str) -> bool {
        if !self.placements.get(&id).is_some_and(Placement::should_run) {
            return false;
        }
        let Some(placement) = self.placements.get_mut(&id) else { return false };
        placement.stopping = Some(truncated(why));
        placement.recorded_cause = cause;
        let instance = placement.instance.clone();
        self.indexes.stop_placement(placement);
        let app = &instance.component.app;
        self.update_app(app, |_| {});
        self.record_event(at, EventKind::InstanceStopping, Some(app), instance.to_string(), truncated(why));
        true
    }

    /// Switches traffic to all of `revisions` or to none.
    fn serve_revisions(&mut self, at: Timestamp, revisions: &[(AppId, RevisionNumber)]) -> bool {
        if !self.may_serve(revisions) {
            return false;
        }
        for (app, revision) in revisions {
            self.update_app(app, |record| record.release = None);
            self.switch_traffic(at, app, *revision);
        }
        true
    }

    pub(super) fn may_serve(&self, revisions: &[(AppId, RevisionNumber)]) -> bool {
        let is_switching = |(app, revision): &(AppId, RevisionNumber)| {
            self.apps.get(app).is_some_and(|record| record.wanted == *revision && record.is_switching())
        };
        !revisions.is_empty() && revisions.iter().all(is_switching) && !route_ownership::are_served_by_others(self, revisions)
    }

    pub(super) fn switch_traffic(&mut self, at: Timestamp, app: &AppId, revision: RevisionNumber) {
        let serving = self.apps.get(app).and_then(|record| record.serving);
        let message = match serving {
            Some(before) => format!("{revision} has the traffic, {before} had it"),
            // No instance is ready yet, so requests wait.
            None => format!("traffic is switching to {revision}"),
        };
        let index = self.index;
        self.update_app(app, |record| {
            record.serving = Some(revision);
            record.serving_since = index;
        });
        self.prune_revisions(app);
        self.record_event(at, EventKind::RevisionServing, Some(app), app.to_string(), message);
        self.complete_rollout_if_ready(at, app);
    }

    pub(super) fn fail_rollout(&mut self, at: Timestamp, app: &AppId, revision: RevisionNumber, code: &str, message: &str) -> bool {
        let Some(record) = self.apps.get(app) else { return false };
        if record.wanted != revision || record.is_deleting || record.rollout != Rollout::Progressing || record.standby().is_some() {
            return false;
        }
        let kept = record.serving.filter(|serving| *serving != revision);
        let code = truncated(code);
        let message = truncated(message);
        let mut text = format!("{revision} failed: {code} {message}");
        if let Some(kept) = kept {
            text.push_str(&format!("; {kept} keeps the traffic"));
        }
        self.update_app(app, |record| {
            record.rollout = Rollout::Failed { code, message };
            record.pending.clear();
            record.release = None;
        });
        self.record_event(at, EventKind::RolloutFailed, Some(app), app.to_string(), truncated(&text));
        true
    }

    fn forget_placement(&mut self, at: Timestamp, id: PlacementId) -> bool {
        let Some(placement) = self.placements.get(&id).filter(|placement| !placement.should_run()).cloned() else { return false };
        let message = format!("{} is gone", placement.revision);
        self.remove_placement(at, &placement, EventKind::InstanceStopped, message);
        true
    }

    /// Removes a placement, and its app if that is being deleted and has no others.
    pub(super) fn remove_placement(&mut self, at: Timestamp, placement: &Placement, kind: EventKind, message: String) {
        let app = &placement.instance.component.app;
        self.placements.remove(&placement.id);
        self.indexes.remove_placement(placement, self.footprint_of(placement));
        self.update_app(app, |_| {});
        self.prune_revisions(app);
        self.record_event(at, kind, Some(app), placement.instance.to_string(), message);
        self.remove_if_empty(at, app);
    }

    /// Whether a worker has this ordinal. Without workers, 1 stands for the first one to join.
    fn is_worker_ordinal(&self, ordinal: u32) -> bool {
        let taken = self.nodes.values().any(|node| node.is_worker() && node.ordinal == ordinal);
        taken || (ordinal == 1 && self.indexes.workers == 0)
    }

    /// Completes a rollout whose unready instances are on silent nodes, which only the scheduler knows.
    fn complete_rollout(&mut self, at: Timestamp, app: &AppId, revision: RevisionNumber) -> bool {
        let Some(record) = self.apps.get(app) else { return false };
        if record.rollout != Rollout::Progressing || record.wanted != revision || record.serving != Some(revision) || record.is_deleting {
            return false;
        }
        self.update_app(app, |record| record.rollout = Rollout::Done);
        let message = format!("{revision} serves, its instances on every node that reports are ready");
        self.record_event(at, EventKind::RolloutDone, Some(app), app.to_string(), message);
        true
    }

    fn mark_pending(&mut self, at: Timestamp, instance: &InstanceId, recorded_kind: Option<PendingKind>, reason: &str) -> bool {
        let app = &instance.component.app;
        let reason = truncated(reason);
        let Some(record) = self.apps.get(app).filter(|record| !record.is_deleting) else { return false };
        let mut held = record.active_revisions().filter_map(|number| self.revision(app, number));
        let known = held.any(|revision| revision.component(instance.component.component.as_str()).is_some());
        let is_scaled = record.scaled_replicas(instance.component.component.as_str()).is_some();
        let numbered = is_scaled || self.is_worker_ordinal(instance.ordinal);
        let pending = PendingRecord { reason: reason.clone(), recorded_kind };
        if !(known && numbered) || record.pending.get(instance) == Some(&pending) {
            return false;
        }
        self.update_app(app, |record| {
            record.pending.insert(instance.clone(), pending);
        });
        self.record_event(at, EventKind::InstanceWaiting, Some(app), instance.to_string(), reason);
        true
    }

    /// Applies a size of the autoscaler within the scale of the component and the limits of namespace and cluster.
    fn resize(&mut self, at: Timestamp, component: &ComponentId, instances: u32, why: &str) -> bool {
        let ComponentId { app, component: name } = component;
        let Some(record) = self.apps.get(app).filter(|record| !record.is_deleting) else { return false };
        let Some(ScaleV1::Auto { min, max, .. }) = record.scale.get(name) else { return false };
        let before = record.replicas.get(name).copied().unwrap_or_default();
        if before == instances || !(*min..=*max).contains(&instances) {
            return false;
        }
        if instances > before && !self.may_resize(component, instances) {
            return false;
        }
        self.update_app(app, |record| {
            record.replicas.insert(name.clone(), instances);
        });
        self.record_event(
            at,
            EventKind::AppScaled,
            Some(app),
            component.to_string(),
            truncated(&format!("{before} to {instances}: {why}")),
        );
        true
    }

    fn clear_pending(&mut self, instance: &InstanceId) -> bool {
        let app = &instance.component.app;
        let waits = self.apps.get(app).is_some_and(|record| record.pending.contains_key(instance));
        if waits {
            self.update_app(app, |record| {
                record.pending.remove(instance);
            });
        }
        waits
    }
}

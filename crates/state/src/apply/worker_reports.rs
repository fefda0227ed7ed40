//! Records reports of workers: phases of placements, and events.

use model::id::{ComponentId, NodeId, PlacementId, Timestamp};

use crate::{
    applied::Applied,
    command::{NodeEventKind, PlacementPhase, RecordEvents, UpdateStatus},
    event::{Event, EventKind},
    limits::truncated,
    state::State,
};

impl State {
    pub(super) fn update_status(&mut self, updates: &[UpdateStatus]) -> Applied {
        let mut changed = 0;
        let mut stale = 0;
        for UpdateStatus { at, node, phases } in updates {
            for (placement, phase) in phases {
                match self.update_phase(*at, *node, *placement, phase) {
                    PhaseUpdate::Changed => changed += 1,
                    PhaseUpdate::Unchanged => {}
                    PhaseUpdate::Stale => stale += 1,
                }
            }
        }
        Applied::StatusUpdated { changed, stale }
    }

    /// Records events of a worker for itself and for components placed on it. Known events are skipped, because a new
    /// leader may report them again.
    pub(super) fn record_events(&mut self, note: &RecordEvents) -> Applied {
        let mut events = 0;
        let Some(node_name) = self.node(note.node).map(|node| node.name.clone()) else { return Applied::EventsRecorded { events } };
        for event in &note.events {
            if event.component.as_ref().is_some_and(|component| !self.has_placement_on(note.node, component)) {
                continue;
            }
            let app = event.component.as_ref().map(|component| component.app.clone());
            let kind = match event.kind {
                NodeEventKind::WorkerStarted => EventKind::WorkerStarted,
                NodeEventKind::CodeCompiled => EventKind::CodeCompiled,
                NodeEventKind::GuestsTrapped => EventKind::GuestsTrapped,
                NodeEventKind::NodeSilent => EventKind::NodeSilent,
                NodeEventKind::NodeBack => EventKind::NodeBack,
                NodeEventKind::NodeFault => EventKind::NodeFault,
                NodeEventKind::NodeRecovered => EventKind::NodeRecovered,
            };
            let object = event.component.as_ref().map_or_else(|| node_name.clone(), ToString::to_string);
            let message = truncated(&event.message);
            let same = |known: &Event| known.at == event.at && known.kind == kind && known.object == object && known.message == message;
            if self.events_after(0).any(same) {
                continue;
            }
            self.record_event(event.at, kind, app.as_ref(), object, message);
            events += 1;
        }
        Applied::EventsRecorded { events }
    }

    fn has_placement_on(&self, node: NodeId, component: &ComponentId) -> bool {
        self.placements_of(&component.app).any(|placement| placement.node == node && placement.instance.component == *component)
    }

    fn update_phase(&mut self, at: Timestamp, node: NodeId, id: PlacementId, phase: &PlacementPhase) -> PhaseUpdate {
        let phase = match phase {
            PlacementPhase::Failed { code, message } => PlacementPhase::Failed { code: truncated(code), message: truncated(message) },
            other => other.clone(),
        };
        let Some(known) = self.placements.get(&id).filter(|placement| placement.node == node) else { return PhaseUpdate::Stale };
        if known.phase == phase {
            return PhaseUpdate::Unchanged;
        }
        let instance = known.instance.clone();
        let revision = known.revision;
        let has_grant = known.grant.is_some();
        let app = &instance.component.app;
        if let Some(placement) = self.placements.get_mut(&id) {
            placement.phase = phase.clone();
            placement.since = at;
        }
        self.update_app(app, |_| {});
        let node_name = self.node(node).map(|node| node.name.clone()).unwrap_or_default();
        match phase {
            PlacementPhase::Ready => {
                if has_grant {
                    self.follow_ready_holder(id);
                }
                self.clear_unserved(app, revision);
                self.follow_ready_instance(&instance.component, revision);
                self.record_event(at, EventKind::InstanceReady, Some(app), instance.to_string(), format!("takes requests on {node_name}"));
            }
            PlacementPhase::Failed { code, message } => {
                self.record_event(
                    at,
                    EventKind::InstanceFailed,
                    Some(app),
                    instance.to_string(),
                    format!("{code} on {node_name}: {message}"),
                );
            }
            PlacementPhase::AwaitingGrant if !has_grant => {
                let message = format!("{revision} is prepared on {node_name}, and waits for its Volume");
                self.record_event(at, EventKind::InstanceWaiting, Some(app), instance.to_string(), message);
            }
            PlacementPhase::Preparing | PlacementPhase::AwaitingGrant | PlacementPhase::Draining | PlacementPhase::Stopped => {}
        }
        self.complete_rollout_if_ready(at, app);
        PhaseUpdate::Changed
    }
}

enum PhaseUpdate {
    Changed,
    Unchanged,
    Stale,
}

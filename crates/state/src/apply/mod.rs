//! Applies commands. Must be deterministic, so that all servers reach the same state.

mod apps;
mod authority;
mod bookings;
mod clock;
mod cluster;
mod cron;
mod exemptions;
mod jobs;
mod ledger;
mod logins;
mod node_removal;
mod nodes;
mod objects;
mod plan;
mod recovery;
mod release;
mod scale;
mod starts;
mod stores;
mod timelines;
mod tokens;
mod user_command;
mod volumes;
mod worker_reports;

pub use self::recovery::recovery_start_index;

use model::id::{AppId, Index, Timestamp};

use crate::{
    applied::Applied,
    command::{Command, CommandV1, NamedCommand, PlacementPhase, ReportStateHash},
    event::{Event, EventKind},
    limits::CHECKPOINT_EVERY,
    named::Named,
    record::{AppRecord, NodeRecord, Placement, Rollout},
    refused::Refused,
    state::State,
    watch_cache::ObjectKey,
};

impl State {
    /// Applies the entry at `index`. A refused command changes only the index, the timeline and, for a user request, the audit log.
    ///
    /// # Panics
    /// If `index` does not grow: the log was replayed wrongly, and this server would diverge from the others.
    pub fn apply(&mut self, index: Index, command: &Command) -> Result<Applied, Refused> {
        assert!(index > self.index, "entry {index} comes after entry {}", self.index);
        let previous = std::mem::replace(&mut self.index, index);
        let Command::V1(command) = command;
        let applied = self.apply_command(previous, command);
        self.publish_changes();
        applied
    }

    /// `previous` is the index of the command before this one.
    fn apply_command(&mut self, previous: Index, command: &CommandV1) -> Result<Applied, Refused> {
        match command {
            CommandV1::OnTimeline(timeline, command) => {
                self.begin_timeline(*timeline, previous);
                self.apply_command(previous, command)
            }
            CommandV1::FoundCluster(found) => self.found_cluster(found),
            CommandV1::Join(join) => {
                let applied = self.join(join);
                self.audit_join(join, "join", &applied);
                applied
            }
            CommandV1::Replace(join) => {
                let applied = self.replace(join);
                self.audit_join(join, "replace", &applied);
                applied
            }
            CommandV1::UpdateNode(update) => self.update_node(update),
            CommandV1::User(user) => self.apply_user_command(user),
            CommandV1::ApplyPlan(plan) => Ok(self.apply_plan(plan)),
            CommandV1::UpdateStatus(observe) => Ok(self.update_status(std::slice::from_ref(observe))),
            CommandV1::UpdateStatuses(updates) => Ok(self.update_status(updates)),
            CommandV1::RecordEvents(note) => Ok(self.record_events(note)),
            CommandV1::ReportStateHash(attest) => Ok(self.report_state_hash(attest)),
            CommandV1::Recover(recover) => {
                let applied = self.recover_group(recover);
                self.audit_recovery(recover, "recover", &applied);
                applied
            }
            CommandV1::Restore(restore) => self.apply_restore(restore, None),
            CommandV1::Named(Named(NamedCommand::RestoreAndRevoke { restore, revocation })) => {
                self.apply_restore(restore, Some(revocation))
            }
            CommandV1::Named(Named(NamedCommand::ChooseVoters { count })) => {
                self.chosen_voters = Some(*count);
                Ok(Applied::VotersChosen)
            }
            CommandV1::ConfirmAuthority(confirm) => Ok(self.confirm_authority(confirm)),
            CommandV1::AdvanceTimer(advance) => Ok(self.advance_timer(advance)),
            CommandV1::AdvanceJobs(advance) => Ok(self.advance_jobs(advance)),
            CommandV1::UpdateLedger(update) => Ok(self.update_ledger(update)),
            CommandV1::DataEvent(event) => Ok(self.record_data_event(event)),
            CommandV1::ClockStep(step) => Ok(self.follow_clock(step)),
            CommandV1::Acme(step) => Ok(self.record_acme(step)),
            CommandV1::StorageGroup(step) => Ok(self.advance_storage_group(*step)),
        }
    }

    /// Keeps the state hash of a server at a past checkpoint.
    fn report_state_hash(&mut self, attest: &ReportStateHash) -> Applied {
        let ReportStateHash { node, index, hash } = *attest;
        let known = self.node(node).is_some_and(NodeRecord::is_server);
        let reached = index.0 % CHECKPOINT_EVERY == 0 && index <= self.index;
        Applied::StateHashReported { kept: known && reached && self.reported_hashes.insert(index, node, hash) }
    }

    /// Appends the changed objects of this entry to the watch cache, and indexes the features of its apps.
    fn publish_changes(&mut self) {
        let apps: Vec<_> = self.apps.take_changes().chain(self.revisions.take_changes()).collect();
        for (object, _) in &apps {
            if let ObjectKey::App(app) | ObjectKey::Revision(app, _) = object {
                let mut features = self.indexes.features.clone();
                features.update(self, app);
                self.indexes.features = features;
            }
        }
        let changed = (self.cluster.take_changes())
            .chain(self.nodes.take_changes())
            .chain(self.join_tokens.take_changes())
            .chain(self.api_tokens.take_changes())
            .chain(apps)
            .chain(self.placements.take_changes())
            .chain(self.configs.take_changes())
            .chain(self.secrets.take_changes())
            .chain(self.namespaces.take_changes())
            .chain(self.stores.take_changes())
            .chain(self.queues.take_changes())
            .chain(self.volumes.take_changes());
        if !self.is_dry_run {
            self.watch_cache.extend(self.index, changed);
        }
    }

    fn record_event(&mut self, at: Timestamp, kind: EventKind, app: Option<&AppId>, object: String, message: String) {
        // Every run of a Job places and stops instances, which would push all other events out.
        let is_routine =
            matches!(kind, EventKind::InstancePlaced | EventKind::InstanceStopping | EventKind::InstanceStopped | EventKind::AppScaled);
        if self.is_dry_run || is_routine && app.is_some_and(|app| self.jobs.contains_key(app)) {
            return;
        }
        self.events.push(|sequence| Event { sequence, at, kind, app: app.cloned(), object, message });
    }

    /// Completes the rollout of `app` when its wanted revision serves and all desired instances are ready.
    fn complete_rollout_if_ready(&mut self, at: Timestamp, app: &AppId) {
        let Some(record) = self.apps.get(app) else { return };
        // Only the leader knows how many instances of a component with a scale are ready. It completes the rollout with
        // `PlanStep::CompleteRollout`.
        if !record.scale.is_empty() {
            return;
        }
        let settled = record.rollout == Rollout::Progressing && record.serving == Some(record.wanted) && !record.is_deleting;
        if !settled || !self.all_instances_ready(app) {
            return;
        }
        let wanted = record.wanted;
        self.update_app(app, |record| record.rollout = Rollout::Done);
        self.record_event(at, EventKind::RolloutDone, Some(app), app.to_string(), format!("{wanted} serves, all its instances are ready"));
    }

    fn all_instances_ready(&self, app: &AppId) -> bool {
        let Some(record) = self.apps.get(app) else { return false };
        let Some(revision) = self.revision(app, record.wanted) else { return false };
        let ready = self
            .placements_of(app)
            .filter(|placement| placement.should_run() && placement.revision == record.wanted && placement.phase == PlacementPhase::Ready);
        // `check` ensures that no instance runs twice under one revision.
        let desired = revision.frozen.spec.components.len() * self.indexes.workers;
        desired > 0 && ready.filter(|placement| self.is_desired(placement)).count() == desired
    }

    /// Whether the placement is desired under its revision. A component without a scale runs once on every worker under
    /// the ordinal of the worker; the scheduler places the others.
    fn is_desired(&self, placement: &Placement) -> bool {
        let instance = &placement.instance;
        let Some(record) = self.apps.get(&instance.component.app) else { return false };
        let Some(revision) = self.revision(&record.id, placement.revision) else { return false };
        let known = revision.component(instance.component.component.as_str()).is_some();
        let is_scaled = record.scaled_replicas(instance.component.component.as_str()).is_some();
        let numbered = self.node(placement.node).is_some_and(|node| node.is_worker() && (is_scaled || node.ordinal == instance.ordinal));
        !record.is_deleting && known && numbered
    }

    /// Changes the record of `app`, if it exists, and its status version.
    fn update_app(&mut self, app: &AppId, change: impl FnOnce(&mut AppRecord)) {
        let index = self.index;
        if let Some(record) = self.apps.get_mut(app) {
            let before = starts::RolloutPoint::of(record);
            self.indexes.remove_app(record);
            change(record);
            record.status_version = index;
            self.indexes.add_app(record);
            self.follow_rollout(app, before);
        }
    }
}

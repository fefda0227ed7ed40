//! Deploying, undoing and deleting apps, and the history of revisions.

use std::{collections::BTreeSet, fmt::Display, sync::Arc};

use model::id::{AppId, Index, Name, RevisionNumber, Timestamp};

use crate::{
    app_scale::{AppScale, ComponentScales},
    applied::{Applied, DeployOutcome},
    command::{DeleteApp, Deploy, PlacementPhase, Stage, Undo, UserCommand},
    event::EventKind,
    limits::{APPS_MAX, CANONICAL_BYTES_MAX, COMPONENTS_PER_APP_MAX, REVISIONS_PER_APP_MAX, ROUTES_PER_APP_MAX, truncated},
    record::{AppRecord, Placement, Revision, Rollout, Unserved},
    refused::Refused,
    replay::Rule,
    route_ownership,
    state::State,
};

impl State {
    /// Deploys an app and sets the scale of the components in `scale`.
    pub(super) fn deploy(&mut self, user: &UserCommand, deploy: &Deploy, scale: &ComponentScales) -> Result<Applied, Refused> {
        self.refuse_conflict(&deploy.app, deploy.expected_version)?;
        self.refuse_deleting(&deploy.app)?;
        let after = self.rescaled(&deploy.app, deploy.frozen.spec.components.iter().map(|component| &component.name), scale);
        self.refuse_over_limits(deploy, &after)?;
        self.refuse_missing_references(&deploy.app, &deploy.frozen.spec)?;
        self.refuse_policy_violation(&deploy.app, &deploy.frozen.spec, &after)?;
        let Some(record) = self.apps.get(&deploy.app) else { return self.create_app(user, deploy, after) };
        let same_revision = self.revision(&record.id, record.wanted).is_some_and(|wanted| wanted.identity == deploy.identity);
        if same_revision { Ok(self.redeploy_same_revision(user, deploy, after)) } else { self.add_changed_revision(user, deploy, after) }
    }

    fn create_app(&mut self, user: &UserCommand, deploy: &Deploy, after: AppScale) -> Result<Applied, Refused> {
        let revision = self.new_revision(user, deploy, RevisionNumber(1));
        route_ownership::refuse_collisions(self, &revision)?;
        let record = AppRecord {
            id: deploy.app.clone(),
            version: self.index,
            status_version: self.index,
            created_at: user.at,
            changed_at: user.at,
            wanted: revision.number,
            serving: None,
            serving_since: Index(0),
            newest: revision.number,
            replicas: after.replicas,
            protected: deploy.protected,
            is_deleting: false,
            rollout: Rollout::Progressing,
            pending: Default::default(),
            scale: after.scale,
            release: None,
        };
        self.indexes.add_app(&record);
        self.apps.insert(record);
        Ok(self.add_revision(user, deploy, revision, DeployOutcome::Created))
    }

    fn add_changed_revision(&mut self, user: &UserCommand, deploy: &Deploy, after: AppScale) -> Result<Applied, Refused> {
        let newest = self.apps.get(&deploy.app).map_or(RevisionNumber(0), |record| record.newest);
        let revision = self.new_revision(user, deploy, newest.next());
        route_ownership::refuse_collisions(self, &revision)?;
        self.update_app(&deploy.app, |record| {
            after.write_to(record);
            record.protected = deploy.protected;
        });
        Ok(self.add_revision(user, deploy, revision, DeployOutcome::Revised))
    }

    fn add_revision(&mut self, user: &UserCommand, deploy: &Deploy, revision: Revision, outcome: DeployOutcome) -> Applied {
        let number = revision.number;
        self.set_wanted_revision(user.at, revision);
        let message = format!("{number} by {}", truncated(&user.by));
        self.record_event(user.at, EventKind::AppDeployed, Some(&deploy.app), deploy.app.to_string(), message);
        Applied::Deployed { app: deploy.app.clone(), revision: number, version: self.index, outcome }
    }

    /// Updates scale and protection of an unchanged revision, and retries a failed rollout.
    fn redeploy_same_revision(&mut self, user: &UserCommand, deploy: &Deploy, after: AppScale) -> Applied {
        let app = &deploy.app;
        let record = self.apps.get(app).expect("`deploy` checked that the app exists");
        let failed = matches!(record.rollout, Rollout::Failed { .. });
        let rescaled = after.differs_from(record);
        let wanted = record.wanted;
        let protection = record.protected != deploy.protected;
        let version = record.version;
        let was_exempt = self.end_exemption(app, wanted);
        let outcome = match () {
            () if failed => DeployOutcome::Retried,
            () if rescaled || protection => DeployOutcome::Adjusted,
            () if was_exempt => DeployOutcome::Readmitted,
            () => return Applied::Deployed { app: app.clone(), revision: wanted, version, outcome: DeployOutcome::Unchanged },
        };
        self.update_app_spec(user.at, app, |record| {
            after.clone().write_to(record);
            record.protected = deploy.protected;
            if rescaled || failed {
                record.rollout = Rollout::Progressing;
            }
            if failed {
                record.release = None;
            }
        });
        self.prune_revisions(app);
        if failed {
            self.record_event(user.at, EventKind::AppRetried, Some(app), app.to_string(), format!("{wanted} is retried"));
        }
        if rescaled {
            self.record_event(user.at, EventKind::AppScaled, Some(app), app.to_string(), after.describe());
            self.complete_rollout_if_ready(user.at, app);
        }
        Applied::Deployed { app: app.clone(), revision: wanted, version: self.index, outcome }
    }

    /// `scale` is for the components that the app no longer has.
    pub(super) fn undo(&mut self, user: &UserCommand, undo: &Undo, scale: &ComponentScales) -> Result<Applied, Refused> {
        let app = &undo.app;
        self.refuse_deleting(app)?;
        let record = self.apps.get(app).ok_or_else(|| Refused::UnknownApp { app: app.clone() })?;
        let target = self.undo_target(record, undo.to)?;
        let number = record.newest.next();
        let restored = target.number;
        let note = format!("undo of {}, back to {restored}", record.wanted);
        // An undo does not reopen what an apply has closed.
        let is_exempt = target.is_exempt && self.revision(app, record.wanted).is_some_and(|wanted| wanted.is_exempt);
        let revision =
            Revision { number, at: user.at, by: truncated(&user.by), note: note.clone(), unserved: None, is_exempt, ..target.clone() };
        route_ownership::refuse_collisions(self, &revision)?;
        let returning = scale.iter().filter(|(name, _)| !record.replicas.contains_key(*name)).map(|(name, scale)| (name.clone(), *scale));
        let after = self.rescaled(app, revision.frozen.spec.components.iter().map(|component| &component.name), &returning.collect());
        self.refuse_missing_references(app, &revision.frozen.spec)?;
        self.refuse_policy_violation(app, &revision.frozen.spec, &after)?;
        self.refuse_too_many_instances(format!("restoring {restored} of app `{app}`"), app, &after)?;
        self.update_app(app, |record| after.write_to(record));
        self.set_wanted_revision(user.at, revision);
        if self.follows(Rule::UngatedUndo) {
            self.set_stage(user.at, app, Stage::Ungated);
        }
        self.record_event(
            user.at,
            EventKind::AppUndone,
            Some(app),
            app.to_string(),
            format!("{number} by {}: {note}", truncated(&user.by)),
        );
        Ok(Applied::Undone { app: app.clone(), revision: number, restored, version: self.index })
    }

    /// The revision that an undo restores.
    pub fn undo_target(&self, record: &AppRecord, to: Option<RevisionNumber>) -> Result<&Revision, Refused> {
        let app = record.id.clone();
        let Some(revision) = to else {
            // The serving revision is the last one that served, even if older entries do not record which revisions
            // never served.
            let serving = record.serving.filter(|serving| *serving != record.wanted).and_then(|serving| self.revision(&app, serving));
            let now = self.revision(&app, record.wanted).filter(|_| self.follows(Rule::UndoSkipsIdentical));
            let is_other = |revision: &Revision| now.is_none_or(|now| now.identity != revision.identity);
            let served = |revision: &&Revision| revision.unserved.is_none() && is_other(revision);
            let earlier = serving.filter(served).or_else(|| self.revisions_before(&app, record.wanted).rfind(served));
            return earlier.ok_or(Refused::NoEarlierRevision { app, revision: record.wanted });
        };
        if revision == record.wanted {
            return Err(Refused::AlreadyWanted { app, revision });
        }
        let oldest = self.revisions(&app).next().map_or(record.newest, |revision| revision.number);
        let found = self.revision(&app, revision);
        found.ok_or(Refused::UnknownRevision { app, revision, oldest, newest: record.newest })
    }

    pub(super) fn delete(&mut self, user: &UserCommand, delete: &DeleteApp) -> Result<Applied, Refused> {
        let app = &delete.app;
        let record = self.apps.get(app).ok_or_else(|| Refused::UnknownApp { app: app.clone() })?;
        if record.protected {
            return Err(Refused::Protected { app: app.clone() });
        }
        if !record.is_deleting {
            let had_standby = record.standby().is_some();
            self.update_app_spec(user.at, app, |record| {
                record.is_deleting = true;
                record.pending.clear();
                record.release = None;
            });
            if had_standby {
                self.prune_revisions(app);
            }
            let message = format!("by {}", truncated(&user.by));
            self.record_event(user.at, EventKind::AppDeleting, Some(app), app.to_string(), message);
        }
        let gone = self.remove_if_empty(user.at, app);
        Ok(Applied::Deleted { app: app.clone(), gone })
    }

    /// Removes an app that is being deleted once it has no placements. Returns whether it did.
    pub(super) fn remove_if_empty(&mut self, at: Timestamp, app: &AppId) -> bool {
        let deleted = self.apps.get(app).is_some_and(|record| record.is_deleting);
        if !deleted || self.placements_of(app).next().is_some() {
            return false;
        }
        let numbers: Vec<_> = self.revisions(app).map(|revision| revision.number).collect();
        for number in numbers {
            self.forget_revision(app, number);
        }
        if let Some(record) = self.apps.get(app) {
            self.indexes.remove_app(record);
        }
        self.apps.remove(app);
        self.jobs.remove_mut(app);
        self.record_event(at, EventKind::AppDeleted, Some(app), app.to_string(), "gone".to_owned());
        true
    }

    /// Makes `revision` the wanted one and prunes the history.
    fn set_wanted_revision(&mut self, at: Timestamp, mut revision: Revision) {
        revision.bookings = self.first_bookings(&revision);
        let app = revision.app.clone();
        let number = revision.number;
        self.mark_unserved(&app);
        self.record_end_of_watch(at, &app, |watched| format!("{watched} is no longer watched, because {number} was deployed"));
        self.indexes.add_revision(&revision);
        self.revisions.insert(revision);
        self.update_app_spec(at, &app, |record| {
            record.wanted = number;
            record.newest = number;
            record.rollout = Rollout::Progressing;
            record.pending.clear();
            record.release = None;
        });
        self.prune_revisions(&app);
    }

    /// Marks the revision that was wanted until now as unserved, if it never served.
    fn mark_unserved(&mut self, app: &AppId) {
        let written = self.follows(Rule::UnservedRevisions);
        let Some(record) = self.apps.get(app).filter(|_| written) else { return };
        let Some(unserved) = self.unserved_reason(record) else { return };
        if let Some(revision) = self.revisions.get_mut(&(app.clone(), record.wanted)) {
            revision.unserved = Some(unserved);
        }
    }

    /// Clears the mark of a revision that has the traffic and becomes ready while another one is wanted.
    pub(super) fn clear_unserved(&mut self, app: &AppId, revision: RevisionNumber) {
        let serves = self.apps.get(app).is_some_and(|record| record.serving == Some(revision));
        let is_unserved = self.revision(app, revision).is_some_and(|revision| revision.unserved.is_some());
        if serves
            && is_unserved
            && !self.has_unstarted_component(app, revision)
            && let Some(revision) = self.revisions.get_mut(&(app.clone(), revision))
        {
            revision.unserved = None;
        }
    }

    /// Why the wanted revision has not served. `None` once it has the traffic and an instance was ready, unless a component cannot start.
    pub fn unserved_reason(&self, record: &AppRecord) -> Option<Unserved> {
        let ready = |placement: &Placement| placement.revision == record.wanted && placement.phase == PlacementPhase::Ready;
        let has_started = || self.placements_of(&record.id).any(ready) && !self.has_unstarted_component(&record.id, record.wanted);
        let served = record.serving == Some(record.wanted) && (record.rollout == Rollout::Done || has_started());
        let why = if matches!(record.rollout, Rollout::Failed { .. }) { Unserved::Failed } else { Unserved::Unready };
        (!served).then_some(why)
    }

    /// Whether a component of `revision` has an instance that cannot start, and no ready instance. The start check of a later revision
    /// must not trust such a component.
    fn has_unstarted_component(&self, app: &AppId, revision: RevisionNumber) -> bool {
        let placements = || self.placements_of(app).filter(move |placement| placement.revision == revision && placement.should_run());
        let has_ready_peer = |failed: &Placement| {
            placements().any(|other| other.instance.component == failed.instance.component && other.phase == PlacementPhase::Ready)
        };
        self.follows(Rule::StartFailures) && placements().any(|placement| placement.phase.is_start_failure() && !has_ready_peer(placement))
    }

    /// Changes the desired state of `app` and sets its version to this index.
    pub(super) fn update_app_spec(&mut self, at: Timestamp, app: &AppId, change: impl FnOnce(&mut AppRecord)) {
        let index = self.index;
        self.update_app(app, |record| {
            change(record);
            record.version = index;
            record.changed_at = at;
        });
    }

    /// Removes old revisions that neither serve nor run, and the scale of components that no active revision has.
    pub(super) fn prune_revisions(&mut self, app: &AppId) {
        let Some(record) = self.apps.get(app) else { return };
        let mut needed: BTreeSet<_> = record.active_revisions().chain(record.standby()).collect();
        needed.extend(self.placements_of(app).map(|placement| placement.revision));
        let kept = self.revisions(app).count();
        let surplus = kept.saturating_sub(REVISIONS_PER_APP_MAX);
        let oldest = self.revisions(app).map(|revision| revision.number).take(surplus);
        let surplus_revisions: Vec<_> = oldest.filter(|number| !needed.contains(number)).collect();
        let names: BTreeSet<Name> = needed
            .iter()
            .filter_map(|number| self.revision(app, *number))
            .flat_map(|revision| revision.frozen.spec.components.iter().map(|component| component.name.clone()))
            .collect();
        for number in surplus_revisions {
            self.forget_revision(app, number);
        }
        let Some(record) = self.apps.get(app) else { return };
        if record.replicas.keys().all(|name| names.contains(name)) {
            return;
        }
        if let Some(record) = self.apps.get_mut(app) {
            self.indexes.remove_app(record);
            record.replicas.retain(|name, _| names.contains(name));
            record.scale.retain(|name, _| names.contains(name));
            self.indexes.add_app(record);
        }
    }

    fn forget_revision(&mut self, app: &AppId, number: RevisionNumber) {
        let Some(revision) = self.revision(app, number).cloned() else { return };
        self.revisions.remove(&(app.clone(), number));
        self.indexes.remove_references(&revision);
        let mut routes = self.indexes.routes.clone();
        let kept: Vec<_> = self.revisions(app).collect();
        routes.remove(&revision, kept.iter().copied());
        self.indexes.routes = routes;
    }

    fn new_revision(&self, user: &UserCommand, deploy: &Deploy, number: RevisionNumber) -> Revision {
        Revision {
            app: deploy.app.clone(),
            number,
            at: user.at,
            by: truncated(&user.by),
            frozen: Arc::new(deploy.frozen.clone()),
            identity: deploy.identity,
            note: String::new(),
            unserved: None,
            bookings: Default::default(),
            started: Default::default(),
            is_exempt: false,
        }
    }

    fn refuse_conflict(&self, app: &AppId, expected_version: Option<Index>) -> Result<(), Refused> {
        let found = self.apps.get(app).map_or(Index(0), |record| record.version);
        match expected_version {
            Some(expected) if expected != found => Err(Refused::Conflict { app: app.clone(), expected, found }),
            _ => Ok(()),
        }
    }

    pub(super) fn refuse_deleting(&self, app: &AppId) -> Result<(), Refused> {
        match self.apps.get(app) {
            Some(record) if record.is_deleting => Err(Refused::Deleting { app: app.clone() }),
            _ => Ok(()),
        }
    }

    fn refuse_over_limits(&self, deploy: &Deploy, after: &AppScale) -> Result<(), Refused> {
        let what = || format!("deploying `{}`", deploy.app);
        let components = &deploy.frozen.spec.components;
        let routes: usize = components.iter().map(|component| component.routes.len()).sum();
        if self.apps.get(&deploy.app).is_none() {
            refuse_above(what(), "apps", self.apps.size() as u64 + 1, APPS_MAX as u64)?;
        }
        refuse_above(what(), "components", components.len() as u64, COMPONENTS_PER_APP_MAX as u64)?;
        refuse_above(what(), "routes", routes as u64, ROUTES_PER_APP_MAX as u64)?;
        refuse_above(what(), "bytes of manifest", deploy.frozen.canonical.len() as u64, CANONICAL_BYTES_MAX as u64)?;
        self.refuse_too_many_instances(what(), &deploy.app, after)?;
        match components.iter().find(|component| component.replicas != 1) {
            Some(other) => {
                Err(Refused::UnsupportedReplicas { component: deploy.app.component(other.name.clone()), replicas: other.replicas })
            }
            None => Ok(()),
        }
    }
}

pub(super) fn refuse_above(what: impl Display, unit: &'static str, found: u64, limit: u64) -> Result<(), Refused> {
    if found <= limit { Ok(()) } else { Err(Refused::LimitReached { what: what.to_string(), unit, found, limit }) }
}

//! Changes the scale of components and checks the limits for every new size.

use model::id::{AppId, ComponentId, Name};

use super::apps::refuse_above;
use crate::{
    app_scale::{AppScale, ComponentScales},
    applied::{Applied, DeployOutcome},
    command::{SetScale, UserCommand},
    event::EventKind,
    record::{AppRecord, Rollout},
    refused::Refused,
    state::State,
};

impl State {
    /// Creates no revision.
    pub(super) fn set_scale(&mut self, user: &UserCommand, set: &SetScale) -> Result<Applied, Refused> {
        let app = &set.app;
        let record = self.apps.get(app).ok_or_else(|| Refused::UnknownApp { app: app.clone() })?;
        self.refuse_deleting(app)?;
        if let Some(unknown) = set.scale.keys().find(|name| !record.replicas.contains_key(*name)) {
            let known = record.replicas.keys().cloned().collect();
            return Err(Refused::UnknownComponent { component: app.component(unknown.clone()), known });
        }
        let after = self.rescaled(app, set.scale.keys(), &set.scale);
        let revision = record.wanted;
        let version = record.version;
        if !after.differs_from(record) {
            return Ok(Applied::Deployed { app: app.clone(), revision, version, outcome: DeployOutcome::Unchanged });
        }
        self.refuse_too_many_instances(format!("scaling `{app}`"), app, &after)?;
        if let Some(wanted) = self.revision(app, revision) {
            self.refuse_policy_violation(app, &wanted.frozen.spec, &after)?;
        }
        let words = after.describe();
        self.update_app_spec(user.at, app, |record| {
            after.write_to(record);
            // A failed revision stays failed; the serving one is scaled.
            if record.rollout == Rollout::Done {
                record.rollout = Rollout::Progressing;
            }
        });
        self.record_event(user.at, EventKind::AppScaled, Some(app), app.to_string(), words);
        self.complete_rollout_if_ready(user.at, app);
        Ok(Applied::Deployed { app: app.clone(), revision, version: self.index, outcome: DeployOutcome::Adjusted })
    }

    /// The scale of `app` with the components `names` and the requested scales.
    pub(super) fn rescaled<'a>(&self, app: &AppId, names: impl Iterator<Item = &'a Name>, scale: &ComponentScales) -> AppScale {
        let mut after = AppScale::of(self.apps.get(app));
        after.apply_scales(names, scale);
        after
    }

    /// Checks the instances of the whole cluster with `after` as the scale of `app`. A component without a scale counts
    /// once per worker, at least once.
    pub(super) fn refuse_too_many_instances(&self, what: String, app: &AppId, after: &AppScale) -> Result<(), Refused> {
        refuse_above(what, "instances in the cluster", self.instances_with(app, after), self.instances_max())
    }

    fn instances_with(&self, app: &AppId, after: &AppScale) -> u64 {
        let workers = self.indexes.workers.max(1) as u64;
        let all = self.indexes.desired_per_worker.saturating_mul(workers).saturating_add(self.indexes.desired_scaled);
        let before = AppScale::of(self.apps.get(app)).total_instances(workers);
        all.saturating_sub(before).saturating_add(after.total_instances(workers))
    }

    /// Whether the limits of cluster and namespace allow `instances` of `component`.
    pub fn may_resize(&self, component: &ComponentId, instances: u32) -> bool {
        let Some(mut after) = self.apps.get(&component.app).cloned() else { return false };
        after.replicas.insert(component.component.clone(), instances);
        self.is_within_limits(&after)
    }

    /// Whether `after` can replace the current record within the limits of cluster and namespace.
    pub(super) fn is_within_limits(&self, after: &AppRecord) -> bool {
        let sizes = AppScale::of(Some(after));
        let fits = |spec| self.refuse_policy_violation(&after.id, spec, &sizes).is_ok();
        self.instances_with(&after.id, &sizes) <= self.instances_max()
            && self.revision(&after.id, after.wanted).is_none_or(|revision| fits(&revision.frozen.spec))
    }
}

//! Which apps have a feature that few have, so that what runs after every entry reads no other app. No result of `apply` depends on it: it is
//! brought up to date after an entry.

use model::{id::AppId, job::TASK_COMPONENT};

use crate::{
    indexes::{AppFeature, AppFeatures},
    record::AppRecord,
    state::State,
};

impl AppFeatures {
    pub(crate) fn update(&mut self, state: &State, id: &AppId) {
        let present = state.app(id).map(|app| features_of(state, app)).unwrap_or_default();
        for (feature, is_present) in AppFeature::ALL.into_iter().zip(present) {
            let apps = self.0.get(&feature);
            if is_present == apps.is_some_and(|apps| apps.contains(id)) {
                continue;
            }
            let apps = apps.cloned().unwrap_or_default();
            match if is_present { apps.insert(id.clone()) } else { apps.remove(id) } {
                apps if apps.is_empty() => _ = self.0.remove_mut(&feature),
                apps => self.0.insert_mut(feature, apps),
            }
        }
    }
}

fn features_of(state: &State, app: &AppRecord) -> [bool; AppFeature::ALL.len()] {
    let revisions = app.active_revisions().chain(app.standby()).filter_map(|number| state.revision(&app.id, number));
    let revisions: Vec<_> = revisions.map(|revision| &revision.frozen).collect();
    AppFeature::ALL.map(|feature| match feature {
        AppFeature::Pending => !app.pending.is_empty(),
        AppFeature::GatedRelease => app.release.as_ref().is_some_and(|release| release.is_gated()),
        AppFeature::Job => app.scale.contains_key(TASK_COMPONENT) && state.is_job(app),
        AppFeature::Cron => revisions.iter().any(|frozen| !frozen.cron().is_empty()),
        AppFeature::MessageTrigger => revisions.iter().any(|frozen| frozen.has_triggers()),
        AppFeature::AcmeHost => revisions.iter().any(|frozen| !frozen.acme_hosts().is_empty()),
        AppFeature::Auth => revisions.iter().any(|frozen| frozen.has_auth()),
        AppFeature::Volume => revisions.iter().any(|frozen| !frozen.volumes().is_empty()),
        AppFeature::Deleting => app.is_deleting,
    })
}

impl State {
    /// The apps with `feature`, ordered by id.
    pub fn apps_with(&self, feature: AppFeature) -> impl Iterator<Item = &AppRecord> {
        self.indexes.features.0.get(&feature).into_iter().flatten().filter_map(|id| self.app(id))
    }
}

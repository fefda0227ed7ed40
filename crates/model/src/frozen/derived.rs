//! What decisions read from the canonical JSON of a revision.

use std::collections::{BTreeMap, BTreeSet};

use super::outline::{Outline, OutlineComponent};
use crate::{
    app::{App, Component, composition_of},
    cron::CronTrigger,
    dependency::Composition,
    id::{Digest, Name},
    job::JobSpec,
    links::LinkTarget,
    placement::Constraints,
    policy::{KeySource, Url},
    rollout::RolloutSpec,
};

/// What decisions read beyond the frozen spec. Parsed from the canonical JSON on first use, and never stored.
#[derive(Debug, Clone, Default)]
pub(super) struct Derived {
    pub(super) has_links: bool,
    /// Each component with the target of each of its HTTP links.
    pub(super) http_links: Vec<(Name, LinkTarget)>,
    pub(super) listens: bool,
    pub(super) has_middleware: bool,
    /// By their digests.
    pub(super) compositions: BTreeMap<Digest, Composition>,
    pub(super) has_files_in_volume: bool,
    pub(super) has_triggers: bool,
    pub(super) cron: Vec<(Name, CronTrigger)>,
    pub(super) has_auth: bool,
    pub(super) reserves: BTreeMap<Name, Option<u64>>,
    pub(super) redirect_hosts: BTreeSet<String>,
    pub(super) issuers: BTreeSet<KeySource>,
    pub(super) job: Option<JobSpec>,
    pub(super) work: Option<Digest>,
    pub(super) acme_hosts: BTreeSet<String>,
    pub(super) api_keys: BTreeSet<Name>,
    pub(super) placements: BTreeMap<Name, Constraints>,
    pub(super) with_data: BTreeSet<Name>,
    pub(super) with_hash_by: BTreeSet<Name>,
    pub(super) kept_running: BTreeSet<Name>,
    /// The Volume of each component that has one.
    pub(super) volumes: BTreeMap<Name, Name>,
    /// The Store of each link that may write, by component and link.
    pub(super) written_stores: BTreeMap<(Name, Name), Name>,
    /// None for the usual one.
    pub(super) rollout: Option<RolloutSpec>,
}

impl Derived {
    pub(super) fn of(outline: Option<Outline>, app: Option<App>) -> Self {
        let mut derived = Self::default();
        if let Some(Outline { spec }) = outline {
            (derived.job, derived.rollout) = (spec.job, spec.rollout);
            spec.components.into_iter().for_each(|(name, component)| derived.add_outlined(name, component));
        }
        if let Some(app) = app {
            derived.add_whole(&app);
        }
        derived
    }

    fn add_outlined(&mut self, name: Name, component: OutlineComponent) {
        self.compositions.extend(composition_of(&component.source, &component.uses).map(|one| (one.digest(), one)));
        for auth in component.routes.into_iter().filter_map(|route| route.auth) {
            self.has_auth = true;
            self.issuers.extend(auth.jwt.map(|jwt| jwt.key_source()));
            self.api_keys.extend(auth.api_keys.map(|keys| keys.secret));
        }
        if let Some(triggers) = component.triggers {
            self.has_triggers |= triggers.messages.is_some();
            self.cron.extend(triggers.cron.into_iter().map(|trigger| (name.clone(), trigger)));
        }
        let written = component.links.store.into_iter().filter(|(_, link)| link.access == "write");
        self.written_stores.extend(written.map(|(link_name, link)| ((name.clone(), link_name), link.to)));
        self.reserves.extend(component.resources.map(|resources| (name.clone(), resources.reserve)));
        self.volumes.extend(component.volume.map(|volume| (name.clone(), volume.to)));
        if component.reuse.is_some_and(|reuse| reuse.keep_running == Some(true)) {
            self.kept_running.insert(name.clone());
        }
        if !component.placement.is_empty() {
            self.placements.insert(name, component.placement);
        }
    }

    /// Only the leader and the views read these. `apply` must not.
    fn add_whole(&mut self, app: &App) {
        self.work = work_of(app);
        self.listens = app.spec.components.values().any(|component| component.listen.is_some());
        self.has_files_in_volume = app.spec.components.values().any(|component| {
            let mut mounts = component.volume.iter().flat_map(|mount| mount.paths.values());
            mounts.any(|path| component.files.iter().any(|file| std::path::Path::new(&file.to).starts_with(path)))
        });
        self.with_data = components_with_data(app);
        self.has_middleware = app.spec.components.values().any(|component| component.next.is_some());
        self.has_links = self.has_middleware || app.spec.components.values().any(|component| !component.links.is_empty());
        for (name, component) in &app.spec.components {
            self.http_links.extend(component.http_links().map(|(_, to)| (name.clone(), to)));
        }
        for (name, _, route) in app.routes() {
            self.redirect_hosts.extend(route.redirect.as_deref().and_then(Url::parse).map(|url| url.host.to_lowercase()));
            self.acme_hosts.extend(route.orders_certificate().then(|| route.host.clone()));
            self.with_hash_by.extend(route.hash_by.as_ref().map(|_| name.clone()));
        }
    }
}

pub(super) fn components_with_data(app: &App) -> BTreeSet<Name> {
    let (components, mut found) = (&app.spec.components, BTreeSet::new());
    loop {
        let stays = |to: &LinkTarget| {
            let is_own = to.app.as_ref().is_none_or(|name| *name == app.metadata.name);
            is_own && found.contains(&to.component) && components.get(&to.component).is_some_and(|one| one.placement.regions.is_none())
        };
        let has_data = |one: &Component| {
            let has_own = !one.links.store.is_empty() || !one.links.queue.is_empty() || one.message_trigger().is_some();
            has_own || one.volume.is_some() || !one.effective_egress().allow.is_empty() || one.http_links().any(|(_, to)| stays(&to))
        };
        let next: BTreeSet<Name> = components.iter().filter(|(_, one)| has_data(one)).map(|(name, _)| name.clone()).collect();
        if next == found {
            return found;
        }
        found = next;
    }
}

/// The program of a Job and its inputs: not when, where and within which limits it runs, nor what it is called. Never stored, so that a release
/// with more defaults sees no change.
fn work_of(app: &App) -> Option<Digest> {
    let (job, task) = (app.spec.job.as_ref()?, app.spec.components.values().next()?);
    let files: BTreeMap<_, _> = task.files.iter().map(|file| (&file.to, file.source.digest())).collect();
    let work = (task.digest(), &task.args, &task.env, &task.config, &task.config_from, &task.secrets, files, &task.links, job.completions);
    serde_json::to_vec(&(work, &task.volume)).ok().map(|bytes| Digest::of(&bytes))
}

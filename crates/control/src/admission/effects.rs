//! What a change does beyond its fields: runs, pauses, hosts, certificates, logins and values of Secrets. `plan`, `apply` and `rollout undo` all
//! read it from the states before and after their dry run.

use std::collections::{BTreeMap, BTreeSet};

use api::v1::{Effect, SecretKey};
use model::{
    frozen::{self, ScaleV1},
    id::{AppId, ObjectId, RevisionNumber},
    manifest::Document,
    object::ValueSource,
};
use scheduler::job_work::{self, Work};
use state::State;
use transport::ClusterKey;

use crate::{
    acme,
    admission::{documents::ValidatedRequest, protections, secret_values, volumes},
    jobs,
};

pub fn of_request(key: &ClusterKey, before: &State, after: &State, request: &ValidatedRequest) -> Vec<Effect> {
    let mut effects = Vec::from_iter(of_issuer(before, after));
    effects.extend(of_logins(before, after));
    effects.extend(protections::of_objects(before, request));
    effects.extend(protections::of_routes(before, after, &request.apps.iter().map(|one| one.app.id()).collect::<Vec<_>>()));
    for (_, document) in &request.values {
        if let Document::Secret(secret) = document {
            effects.extend(of_secret(key, before, after, &secret.id()));
        }
    }
    for app in request.apps.iter().map(|one| &one.app) {
        effects.extend(of_app(before, after, &app.id()));
        let written = frozen::scales(app);
        let is_stopped =
            |name: &&_| after.app(&app.id()).is_some_and(|record| record.scale.get(*name) == Some(&ScaleV1::Fixed { instances: 0 }));
        let stopped = app.spec.components.keys().filter(|name| !written.contains_key(*name)).filter(is_stopped);
        effects.extend(stopped.map(|name| Effect::StaysStopped { component: app.id().component(name.clone()) }));
    }
    effects
}

pub fn of_undo(before: &State, after: &State, id: &AppId) -> Vec<Effect> {
    [of_app(before, after, id), protections::of_routes(before, after, std::slice::from_ref(id))].concat()
}

pub fn of_app(before: &State, after: &State, id: &AppId) -> Vec<Effect> {
    let Some(app) = after.app(id) else { return Vec::new() };
    if let Some(job) = jobs::spec(after, id, app.wanted) {
        let runs = job.runs_on_apply() && !after.is_drill() && matches!(Work::of(after, app), Work::Open(_));
        let effect =
            if job_work::is_undecided(after, app) { Effect::RunStarts { job: id.clone() } } else { Effect::RunRepeats { job: id.clone() } };
        return runs.then_some(effect).into_iter().chain(volumes::effects(before, after, app)).collect();
    }
    let earlier =
        before.app(id).filter(|earlier| earlier.version != app.version).into_iter().flat_map(|earlier| earlier.active_revisions());
    let mut gone: BTreeSet<&str> = earlier.flat_map(|revision| hosts(before, id, revision)).collect();
    // The app itself comes first, and mostly has them all.
    for other in [app].into_iter().chain(after.apps()).filter(|other| !other.is_deleting) {
        if gone.is_empty() {
            break;
        }
        hosts(after, &other.id, other.wanted).for_each(|host| _ = gone.remove(host));
    }
    gone.into_iter()
        .map(|host| Effect::HostGoes { app: id.clone(), host: host.to_owned() })
        .chain(volumes::effects(before, after, app))
        .collect()
}

fn of_issuer(before: &State, after: &State) -> Option<Effect> {
    let issuer =
        Some(after.cluster_spec().acme_directory().to_owned()).filter(|issuer| issuer != before.cluster_spec().acme_directory())?;
    let is_of_another = |id: &ObjectId| after.secret(id).and_then(acme::issuer_of).is_some_and(|own| own != issuer);
    let hosts: BTreeSet<String> =
        acme::wanted(after).into_iter().filter(|(id, _)| is_of_another(id)).map(|(_, wanted)| wanted.host).collect();
    (!hosts.is_empty()).then(|| Effect::CertificatesReplaced { hosts: hosts.into_iter().collect(), issuer })
}

fn of_logins(before: &State, after: &State) -> Vec<Effect> {
    let Some(settings) = after.settings().filter(|settings| Some(*settings) != before.settings()) else { return Vec::new() };
    let mut counts = BTreeMap::<&str, u64>::new();
    for token in before.api_tokens().filter(|token| !token.is_expired(settings.changed_at) && after.api_token(&token.id).is_none()) {
        // The name of a login starts with the name of its rule.
        *counts.entry(token.name.split(':').next().unwrap_or_default()).or_default() += 1;
    }
    counts.into_iter().map(|(rule, tokens)| Effect::LoginsRevoked { rule: rule.to_owned(), tokens }).collect()
}

fn hosts<'a>(state: &'a State, app: &AppId, revision: RevisionNumber) -> impl Iterator<Item = &'a str> + use<'a> {
    let components = state.revision(app, revision).into_iter().flat_map(|revision| &revision.frozen.spec.components);
    components.flat_map(|component| &component.routes).map(|route| route.host.as_str())
}

fn of_secret(key: &ClusterKey, before: &State, after: &State, id: &ObjectId) -> Vec<Effect> {
    let newest = |state: &State| state.secret(id).and_then(|record| secret_values::open(key, record, record.versions.last()?.number));
    let (Some(old), Some(new)) = (newest(before), newest(after)) else { return Vec::new() };
    let effect = |(key, value): (&String, &String)| {
        let named = SecretKey { secret: id.clone(), key: key.clone(), from: None };
        match new.0.get(key) {
            None => Some(Effect::SecretRemoved(named)),
            Some(other) => (other != value).then_some(Effect::SecretReplaced(named)),
        }
    };
    old.0.iter().filter_map(effect).collect()
}

/// Puts the stored values in place of the `defaults` of `request`. The write then expects the version of `state`.
pub fn keep_stored(key: &ClusterKey, state: &State, request: &mut ValidatedRequest, defaults: &[SecretKey]) -> Vec<Effect> {
    let mut effects = Vec::new();
    for (_, document) in &mut request.values {
        let Document::Secret(secret) = document else { continue };
        let Some(record) = state.secret(&secret.id()).filter(|record| defaults.iter().any(|default| default.secret == record.id)) else {
            continue;
        };
        let stored = record.versions.last().map(|newest| secret_values::text_values(key, record, newest.number)).unwrap_or_default();
        for default in defaults.iter().filter(|default| default.secret == record.id) {
            if let Some((given, stored)) = secret.spec.data.get_mut(&default.key).zip(stored.get(&default.key))
                && given.text() != Some(stored.reveal())
            {
                *given = ValueSource::Text(stored.reveal().to_owned());
                effects.push(Effect::SecretKept(default.clone()));
            }
        }
    }
    effects
}

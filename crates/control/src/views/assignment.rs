//! What one worker needs of one app, derived from the state.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    path::Path,
    sync::Arc,
};

use api::node::{
    API_KEY_PREFIX, AssignedApp, AssignedFile, AssignedPlacement, AssignedProgram, AssignedRelease, AssignedRoute, AssignedSecret,
    AssignedVolume, ProvidedData, Scope, SecretText, SecretUse, SecretVersionUse, VolumeGrant, Wanted,
};
use inspect::sites;
use model::{
    app::{App, Component, Https, Resources, Route, RouteTls},
    id::{AppId, ComponentId, Digest, Index, Name, NodeId, ObjectId, RevisionNumber},
    object::{TLS_CERTIFICATE, TLS_KEY},
    release::ReleaseRule,
    reuse::Reuse,
    rollout::Split,
    routing::{privacy::Privacy, route::SiteFacts},
};
use scheduler::{spares::Spares, start_retries};
use state::{
    AppRecord, Placement, Revision, Rollout, SecretRecord, State,
    command::{Availability, SecretKind, Stage, StopCause},
    record::Unserved,
};

use crate::{
    acme,
    views::{failed_auth::FailedAuth, limits::EARLIER_SITES_MAX, start_checks},
};

/// Parsed apps and opened Secrets.
pub trait AssignmentSources {
    /// `None` skips the revision.
    fn app(&self, revision: &Revision) -> Option<Arc<App>>;

    /// The text values of the version `number`, by key.
    fn values(&self, secret: &SecretRecord, number: u64) -> BTreeMap<String, SecretText>;

    /// Whether the artifact is a packed site. With `None`, gateways apply the rules for sites and for programs.
    fn is_site(&self, _artifact: &Digest) -> Option<bool> {
        None
    }
}

/// Versions of referenced Configs, Secrets and Volumes, which change independently of the app.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct ReferencedVersions {
    configs: Vec<(ObjectId, Option<Index>)>,
    secrets: Vec<(ObjectId, Option<Index>)>,
    volumes: Vec<(ObjectId, Option<(Index, bool)>)>,
}

/// The version of a Volume's manifest, and whether it is initialized.
fn volume_version(state: &State, id: &ObjectId) -> Option<(Index, bool)> {
    state.volume(id).map(|volume| (volume.version, volume.is_initialized))
}

impl ReferencedVersions {
    pub(super) fn changed(&self, state: &State) -> bool {
        self.configs.iter().any(|(id, version)| state.config(id).map(|record| record.version) != *version)
            || self.secrets.iter().any(|(id, version)| state.secret(id).map(|record| record.version) != *version)
            || self.volumes.iter().any(|(id, version)| volume_version(state, id) != *version)
    }

    pub(super) fn of<'a>(state: &State, id: &AppId, revisions: impl Iterator<Item = &'a Revision>) -> Self {
        let object = |name: &Name| ObjectId { namespace: id.namespace.clone(), name: name.clone() };
        let mut configs = BTreeMap::new();
        let mut secrets = BTreeMap::new();
        let revisions: Vec<&Revision> = revisions.collect();
        for frozen in revisions.iter().map(|revision| &revision.frozen) {
            let ordered = frozen.acme_hosts().iter().flat_map(|host| acme::candidates(state, id, host));
            for id in ordered.chain(frozen.api_keys().iter().map(object)) {
                secrets.insert(id.clone(), state.secret(&id).map(|record| record.version));
            }
        }
        for component in revisions.iter().flat_map(|revision| &revision.frozen.spec.components) {
            for id in component.config.iter().map(object) {
                configs.insert(id.clone(), state.config(&id).map(|record| record.version));
            }
            let certificates = component.certificates.iter().map(|wanted| &wanted.secret);
            for id in component.secrets.iter().map(|wanted| &wanted.secret).chain(certificates).map(object) {
                secrets.insert(id.clone(), state.secret(&id).map(|record| record.version));
            }
        }
        let mounted: BTreeSet<&Name> = revisions.iter().flat_map(|revision| revision.frozen.volumes().values()).collect();
        let volumes = mounted.into_iter().map(|name| (object(name), volume_version(state, &object(name)))).collect();
        Self { configs: configs.into_iter().collect(), secrets: secrets.into_iter().collect(), volumes }
    }
}

/// What a worker needs of an app, of which it has `placements` and is a spare for `precompiled`; `None` if nothing.
pub(super) fn assigned(
    state: &State,
    record: &AppRecord,
    placements: &[&Placement],
    precompiled: &[Digest],
    scope: Scope,
    sources: &impl AssignmentSources,
) -> Option<AssignedApp> {
    let programs = programs(state, placements, record, sources);
    // Every gateway with ingress terminates TLS for every route, so it needs all certificates.
    let mut routes = record.routed_revision().map(|number| routes_of(state, record, number, sources)).unwrap_or_default();
    let prepare: Vec<_> = precompiled.iter().copied().filter(|digest| programs.iter().all(|program| program.digest != *digest)).collect();
    // Links outlast the routes of a deleted app.
    let serving = record.serving;
    if programs.is_empty() && prepare.is_empty() && serving.is_none() {
        return None;
    }
    let mut release = release(state, record, &routes, sources);
    let mut targets = Vec::new();
    if scope == Scope::Own {
        let dropped = routes.drain(..).chain(release.iter_mut().flat_map(|release| release.routes.drain(..)));
        targets.extend(dropped.flat_map(|route| route.targets).collect::<BTreeSet<_>>());
    }
    let all_routes = routes.iter().chain(release.iter().flat_map(|release| &release.routes));
    let secrets = secrets(state, &record.id, &programs, all_routes, sources);
    let mut in_use: BTreeSet<_> = release.iter().flat_map(|release| [release.rule.old, release.rule.new]).chain(serving).collect();
    let pinned_links = super::pinned_links::of(state, record, programs.iter().filter(|program| !in_use.contains(&program.revision)));
    in_use.extend(pinned_links.iter().map(|link| link.revision));
    let upstreams = upstreams(state, &record.id, &in_use);
    let (app, middleware) = (record.id.clone(), super::middleware_changes::of(state, record, |revision| sources.app(revision)));
    Some(AssignedApp {
        app,
        programs,
        routes,
        secrets,
        prepare,
        serving,
        release,
        upstreams,
        pinned_links,
        middleware,
        targets,
        guarded: None,
    })
}

fn upstreams(state: &State, app: &AppId, numbers: &BTreeSet<RevisionNumber>) -> Vec<(Name, RevisionNumber)> {
    let revisions = numbers.iter().filter_map(|number| state.revision(app, *number));
    let components = revisions.flat_map(|revision| revision.frozen.spec.components.iter().map(|component| (component, revision.number)));
    components.filter(|(component, _)| component.is_upstream()).map(|(component, number)| (component.name.clone(), number)).collect()
}

fn release(state: &State, record: &AppRecord, serving: &[AssignedRoute], sources: &impl AssignmentSources) -> Option<AssignedRelease> {
    let (release, old) = match FailedAuth::of(state, record, |revision| sources.app(revision)) {
        // The open requests of a release keep the links of its revision.
        _ if record.is_deleting => (None, record.serving.filter(|serving| *serving != record.wanted)?),
        // Gateways then treat the failed revision like one that is not ready yet.
        Some(FailedAuth::Holds) => (None, record.serving?),
        Some(FailedAuth::Lifted) | None => (record.release.as_deref(), record.fallback()?),
    };
    let new = state.revision(&record.id, record.wanted)?;
    let spec = new.frozen.rollout();
    // An ordinary apply has no release until its revision is ready.
    let (split, second) = match *release.map_or(&Stage::Preparing, |release| &release.stage) {
        Stage::Trial => (Split::Trial, new.number),
        Stage::Step(number) => (Split::Weight(spec.effective_steps().get(number as usize)?.weight), new.number),
        Stage::Watch { standby } => (Split::Watch, standby),
        Stage::Preparing | Stage::Ungated if record.is_deleting || is_needed_early(new, state.revision(&record.id, old)?, sources) => {
            (Split::Weight(0), new.number)
        }
        Stage::Preparing | Stage::Ungated | Stage::Ended(_) => return None,
    };
    let (new_app, old_app) = (sources.app(new)?, sources.app(state.revision(&record.id, old)?)?);
    let messages = |component: &Component| component.message_trigger().map(|one| (one.from.clone(), one.topic.clone(), one.path.clone()));
    let is_same = |(name, new): &(&Name, &Component)| {
        new.message_trigger().is_some() && messages(new) == old_app.spec.components.get(*name).and_then(messages)
    };
    let has_same_volume = |(name, volume): &(&Name, &Name)| {
        old_app.spec.components.get(*name).and_then(|old| old.volume.as_ref()).is_some_and(|mount| mount.to == **volume)
    };
    let old_serves_alone = state.revision(&record.id, old)?.frozen.serves_alone();
    // After the switch, the old revision is no way around a new middleware.
    let is_old_open = split == Split::Watch && new.frozen.loses_middleware_in(&state.revision(&record.id, old)?.frozen);
    let rule = ReleaseRule {
        id: release.map_or(record.version, |release| release.id),
        new: new.number,
        old,
        split,
        gate: spec.gate,
        falls_back: new.frozen.falls_back() && !old_serves_alone && !is_old_open,
        serves_alone: new.frozen.serves_alone() || old_serves_alone || is_old_open,
        preview: release.map(|release| release.preview.clone()).filter(|token| !token.is_empty() && split != Split::Watch),
        same_triggers: new_app.spec.components.iter().filter(is_same).map(|(name, _)| name.clone()).collect(),
        same_volumes: new.frozen.volumes().iter().filter(has_same_volume).map(|(name, _)| name.clone()).collect(),
    };
    // The serving revision decides the certificate of a host if it has one. Otherwise the new revision redirects clients, and needs its own.
    let is_decided = |host: &str| serving.iter().any(|known| known.host == host && known.certificate.is_some());
    let mut routes = if record.is_deleting { Vec::new() } else { routes_of(state, record, second, sources) };
    for route in routes.iter_mut().filter(|route| split == Split::Watch || is_decided(&route.host)) {
        route.certificate = None;
    }
    Some(AssignedRelease { rule, routes })
}

/// Whether gateways must know `new` before it is ready: its `auth` holds from the start, and its health checks may call its own components.
/// If a route moves, the switch also waits for the health checks of another app, which may call the new holder of a Volume.
fn is_needed_early(new: &Revision, old: &Revision, sources: &impl AssignmentSources) -> bool {
    let checks_over_link = |component: &Component| component.health.is_some() && component.http_links().next().is_some();
    let routes = |revision: &Revision| revision.frozen.spec.components.iter().flat_map(|one| one.routes.clone()).collect::<BTreeSet<_>>();
    new.frozen.loses_auth_in(&old.frozen)
        || !new.frozen.volumes().is_empty() && routes(new) != routes(old)
        || new.frozen.has_links() && sources.app(new).is_some_and(|app| app.spec.components.values().any(checks_over_link))
}

/// Whether `node` is a spare for a component that needs the artifact `digest`.
pub fn is_precompiled(state: &State, node: NodeId, digest: &Digest) -> bool {
    let compositions = state.all_revisions().flat_map(|revision| revision.frozen.compositions());
    let composed = compositions.filter(|(_, one)| one.parts().any(|part| part == *digest)).map(|(code, _)| code);
    [digest].into_iter().chain(composed).any(|code| is_spare_for(state, node, code))
}

fn is_spare_for(state: &State, node: NodeId, digest: &Digest) -> bool {
    state.revisions_running(digest).filter_map(|revision| Some((state.app(&revision.app)?, revision))).any(|(record, revision)| {
        let mut components = revision.frozen.spec.components.iter();
        components.any(|component| component.digest == *digest && Spares::of(state, record, revision, component).contains(node))
    })
}

/// The first exact host of an upstream whose targets receive the `Host` of clients.
fn health_host(component: &Component) -> Option<String> {
    component.upstream.as_ref().filter(|upstream| upstream.host_header == model::upstream::HostHeader::Client)?;
    component.routes.iter().find(|route| !route.host.contains('*') && route.policy().redirect.is_none()).map(|route| route.host.clone())
}

/// A host whose clients reach the component `name`, directly or through links of its app. A `localhost` host is the last choice.
pub fn client_host(app: &App, name: &Name) -> Option<String> {
    let (mut callers, mut known, mut local) = (vec![name], BTreeSet::from([name]), None);
    while let Some(callee) = callers.pop() {
        for route in app.spec.components.get(callee)?.routes.iter().filter(|route| route.redirect.is_none()) {
            if !route.is_local() {
                return Some(route.host.clone());
            }
            local.get_or_insert(&route.host);
        }
        // A component that links to it may pass its responses on.
        let id = app.id().component(callee.clone());
        let linking = app.spec.components.iter().filter(|(_, one)| one.http_links().any(|(_, to)| to.of(&id.app) == id));
        callers.extend(linking.map(|(caller, _)| caller).filter(|caller| known.insert(*caller)));
    }
    local.cloned()
}

/// Whether `placement` stops only because it has moved, so that nothing waits for its end.
fn may_finish_streams(state: &State, record: &AppRecord, placement: &Placement) -> bool {
    let component = &placement.instance.component.component;
    placement.stop_cause() == Some(StopCause::Moved)
        && record.routed_revision() == Some(placement.revision)
        && (record.scaled_replicas(component.as_str()) != Some(0) || record.is_idle(component))
        && state.node(placement.node).is_some_and(|node| node.availability != Availability::Drained)
}

/// Only the values that running programs and routes reference.
fn secrets<'a>(
    state: &State,
    app: &AppId,
    programs: &'a [AssignedProgram],
    routes: impl Iterator<Item = &'a AssignedRoute>,
    sources: &impl AssignmentSources,
) -> Vec<AssignedSecret> {
    let mut needed: BTreeMap<(&Name, u64), BTreeSet<&str>> = BTreeMap::new();
    let running = programs.iter().filter(|program| program.placements.iter().any(|one| one.wanted == Wanted::Run));
    for wanted in running.flat_map(|program| &program.secrets) {
        needed.entry((&wanted.secret, wanted.version)).or_default().insert(&wanted.key);
    }
    for route in routes {
        for (used, keys) in [(&route.certificate, &[TLS_CERTIFICATE, TLS_KEY][..]), (&route.api_keys, &[API_KEY_PREFIX])] {
            used.iter().for_each(|used| needed.entry((&used.secret, used.version)).or_default().extend(keys));
        }
    }
    let values = needed.into_iter().filter_map(|((name, version), keys)| {
        let record = state.secret(&ObjectId { namespace: app.namespace.clone(), name: name.clone() })?;
        let mut values = sources.values(record, version);
        let digests = if keys.contains(API_KEY_PREFIX) { api_key_digests(&values) } else { Vec::new() };
        values.retain(|key, _| keys.contains(key.as_str()));
        values.extend(digests);
        Some(AssignedSecret { secret: name.clone(), version, values })
    });
    values.collect()
}

/// Gateways can check a key and cannot use it. A file ends with a line break that no header has.
fn api_key_digests(values: &BTreeMap<String, SecretText>) -> Vec<(String, SecretText)> {
    let keys = values.iter().map(|(name, key)| (name, key.reveal().trim())).filter(|(_, key)| !key.is_empty());
    keys.map(|(name, key)| (format!("{API_KEY_PREFIX}{name}"), SecretText::new(Digest::of(key.as_bytes()).to_string()))).collect()
}

fn programs(state: &State, placements: &[&Placement], record: &AppRecord, sources: &impl AssignmentSources) -> Vec<AssignedProgram> {
    let app = &record.id;
    let mut programs: BTreeMap<(ComponentId, RevisionNumber), AssignedProgram> = BTreeMap::new();
    for placement in placements {
        let component = &placement.instance.component;
        let program = match programs.entry((component.clone(), placement.revision)) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let revision = state.revision(app, placement.revision);
                match revision.and_then(|revision| program(state, component, revision, sources)) {
                    Some(program) => entry.insert(program),
                    None => continue,
                }
            }
        };
        let wanted = if placement.should_run() { Wanted::Run } else { Wanted::Stop };
        let moved = may_finish_streams(state, record, placement);
        let booked = Some(placement.memory_bytes).filter(|bytes| *bytes != program.resources.instance_memory.0);
        let (ordinal, grant) = (placement.instance.ordinal, grant(state, placement));
        program.placements.push(AssignedPlacement { placement: placement.id, ordinal, wanted, moved, booked, grant });
    }
    for program in programs.values_mut().filter(|_| record.is_deleting) {
        program.trigger = None;
    }
    // An idle component books no memory for health checks, but a new revision must pass them. The checks of an upstream need no sandbox.
    let has_load = |program: &AssignedProgram| {
        let placements = program.placements.iter().filter_map(|one| state.placement(one.placement));
        let is_new = record.rollout == Rollout::Progressing && record.serving != Some(program.revision);
        let is_idle = record.is_idle(&program.component.component) && !is_new;
        placements.filter(|placement| placement.should_run()).any(|placement| !placement.is_parked() || !is_idle)
    };
    for program in programs.values_mut().filter(|program| program.health.is_some() && program.upstream.is_none()) {
        if !has_load(program) {
            program.idle_health = program.health.take().filter(|_| program.trigger.is_some());
        }
    }
    for program in programs.values_mut().filter(|program| program.upstream.is_some()) {
        program.has_known_targets = record.serving.is_some_and(|serving| has_known_targets(state, record, program, serving, sources));
    }
    for program in programs.values_mut().filter(|program| program.upstream.is_none() && !program.is_task) {
        let revision = state.revision(app, program.revision).expect("the program was made from it");
        let name = &program.component.component;
        program.checks_start = start_checks::is_required(state, revision, name, |revision| sources.app(revision));
        program.start_retries = program.checks_start.then(|| start_retries::on_worker(record, revision, name, placements));
    }
    programs.into_values().collect()
}

fn grant(state: &State, placement: &Placement) -> Option<VolumeGrant> {
    let (number, volume) = (placement.grant?, state.volume_of(placement)?);
    Some(VolumeGrant { number, max_bytes: volume.max_bytes, is_initialized: volume.is_initialized })
}

fn assigned_volume(state: &State, namespace: &Name, spec: &Component) -> Option<AssignedVolume> {
    let mount = spec.volume.as_ref()?;
    let is_provided = state.volume_in(namespace, &mount.to).is_some_and(|volume| volume.provider.is_some());
    Some(AssignedVolume { name: mount.to.clone(), paths: mount.paths.clone(), is_provided, placements: Vec::new() })
}

/// A service with a Volume has one sandbox, because guests cannot lock files against each other.
fn reuse(app: &App, spec: &Component) -> Option<Reuse> {
    let written = spec.reuse.clone().map(|reuse| Reuse { keep_running: None, ..reuse });
    if spec.volume.is_none() || app.spec.job.is_some() {
        written
    } else {
        Some(Reuse { sandboxes: Some(1), ..written.unwrap_or_default() })
    }
}

/// An upstream waits for a target only if it reaches its targets differently than `serving`, or moves. An outage of the targets then
/// blocks neither a restart nor a change of another component.
fn has_known_targets(
    state: &State,
    record: &AppRecord,
    program: &AssignedProgram,
    serving: RevisionNumber,
    sources: &impl AssignmentSources,
) -> bool {
    let name = &program.component.component;
    let settings = |revision: RevisionNumber| {
        let app = sources.app(state.revision(&record.id, revision)?)?;
        let spec = app.spec.components.get(name)?;
        // A health check carries the host of a route.
        let hosts: Vec<String> = spec.routes.iter().filter(|_| spec.health.is_some()).map(|route| route.host.clone()).collect();
        Some((spec.upstream.clone(), spec.health.clone(), spec.placement.clone(), hosts))
    };
    let running = state.placements_of(&record.id).filter(|placement| placement.should_run() && placement.revision == program.revision);
    let instances = running.filter(|placement| placement.instance.component == program.component).count();
    let is_moving = record.scaled_replicas(name.as_str()).is_some_and(|size| instances > size.max(1) as usize);
    // The first revision of an app serves before it has been ready.
    let was_ready = (serving != record.wanted || record.rollout == Rollout::Done)
        && state.revision(&record.id, serving).is_some_and(|revision| revision.unserved.is_none());
    was_ready && !is_moving && settings(serving) == settings(program.revision)
}

fn program(state: &State, component: &ComponentId, revision: &Revision, sources: &impl AssignmentSources) -> Option<AssignedProgram> {
    let app = sources.app(revision)?;
    let spec = app.spec.components.get(&component.component)?;
    let files = spec.files.iter().map(|file| Some(AssignedFile { digest: file.source.digest()?, to: file.to.clone() }));
    Some(AssignedProgram {
        component: component.clone(),
        revision: revision.number,
        digest: spec.digest()?,
        env: spec.env.clone(),
        config: config(state, &component.app, spec),
        args: spec.args.clone(),
        resources: match &app.spec.job {
            Some(job) => Resources { timeout: job.timeout, cpu_time: job.cpu_time.unwrap_or(job.timeout), ..spec.resources.clone() },
            // Workers get the booking with each placement, and older ones refuse `reserve`.
            None => Resources {
                timeout: app.effective_timeout(spec),
                queue_wait: spec.effective_queue_wait(),
                reserve: None,
                ..spec.resources.clone()
            },
        },
        reuse: reuse(&app, spec),
        keeps_running: spec.reuse.as_ref().is_some_and(Reuse::keeps_running),
        egress: if state.is_drill() { Default::default() } else { spec.effective_egress().into_owned() },
        links: spec.http_links().map(|(name, to)| (name, to.of(&component.app))).collect(),
        has_next: spec.next.is_some(),
        stores: spec.links.store.keys().cloned().collect(),
        local_stores: spec.links.store.iter().filter(|(_, link)| link.local_age_max().is_some()).map(|(name, _)| name.clone()).collect(),
        queues: spec.links.queue.keys().cloned().collect(),
        provided: provided_data(state, &component.app.namespace, spec),
        volume: assigned_volume(state, &component.app.namespace, spec),
        trigger: spec.message_trigger().cloned(),
        reserve: spec.resources.reserve,
        has_cron: !spec.cron_triggers().is_empty(),
        is_task: app.spec.job.is_some(),
        spin: spec.spin.clone(),
        listen: spec.listen.clone(),
        upstream: spec.upstream.clone(),
        has_known_targets: false,
        checks_start: false,
        start_retries: None,
        files: files.collect::<Option<_>>()?,
        secrets: secret_uses(state, &component.app, spec),
        health: spec.health.clone(),
        idle_health: None,
        health_host: health_host(spec),
        client_host: client_host(&app, &component.component),
        earlier: earlier_artifacts(state, revision, &component.component),
        placements: Vec::new(),
    })
}

fn provided_data(state: &State, namespace: &Name, spec: &Component) -> Option<ProvidedData> {
    let id = |name: &Name| ObjectId { namespace: namespace.clone(), name: name.clone() };
    let store = |name: &Name| state.store(&id(name))?.provider.as_ref().map(|_| name.clone());
    let queue = |name: &Name| state.queue(&id(name))?.provider.as_ref().map(|_| name.clone());
    let provided = ProvidedData {
        stores: spec.links.store.iter().filter_map(|(name, link)| Some((name.clone(), store(&link.to)?))).collect(),
        queues: spec.links.queue.iter().filter_map(|(name, link)| Some((name.clone(), queue(&link.to)?))).collect(),
        trigger: spec.message_trigger().and_then(|trigger| queue(&trigger.from)),
    };
    (provided != ProvidedData::default()).then_some(provided)
}

/// The other artifacts of `component` whose files open tabs may ask `revision` for: those of the last revisions that served before it, newest
/// first, and that of a release which may be or was rolled back. What needed `auth` does not become public through a revision without it.
fn earlier_artifacts(state: &State, revision: &Revision, component: &Name) -> Vec<Digest> {
    let digest =
        |revision: &Revision| revision.component(component.as_str()).filter(|found| !found.is_upstream()).map(|found| found.digest);
    if digest(revision).is_none() {
        return Vec::new();
    }
    let served = state.revisions(&revision.app).rev().filter(|earlier| earlier.number < revision.number && earlier.unserved.is_none());
    let unproven = unproven_revision(state, revision).and_then(|other| Some((other, digest(other)?)));
    let mut seen = BTreeSet::from_iter(digest(revision));
    let others = served.filter_map(|earlier| Some((earlier, digest(earlier).filter(|digest| seen.insert(*digest))?)));
    others
        .take(EARLIER_SITES_MAX)
        .chain(unproven.filter(|(_, other)| Some(*other) != digest(revision)))
        .filter(|(earlier, _)| earlier.frozen.may_lend_files(&revision.frozen, component))
        .map(|(_, digest)| digest)
        .collect()
}

/// The newest revision beside `revision` that visitors may have seen during its release. A preview does not count.
fn unproven_revision<'a>(state: &'a State, revision: &Revision) -> Option<&'a Revision> {
    let app = state.app(&revision.app)?;
    let was_public = |other: &&Revision| {
        let steps = other.frozen.rollout().effective_steps();
        let has_public_stage = steps.is_empty() || steps.iter().any(|step| step.weight > 0);
        match (&app.rollout, app.release.as_ref().map(|release| &release.stage)) {
            _ if other.number != app.wanted => other.unserved == Some(Unserved::Failed) && has_public_stage,
            (Rollout::Failed { .. }, _) => has_public_stage || app.serving_since > app.version,
            (_, Some(Stage::Step(number))) => steps.get(*number as usize).is_some_and(|step| step.weight > 0),
            (_, stage) => matches!(stage, Some(Stage::Trial | Stage::Watch { .. })),
        }
    };
    let recent = state.revisions(&app.id).rev().take_while(|other| other.number >= revision.number || other.unserved.is_some());
    recent.filter(|other| other.number != revision.number).find(was_public)
}

/// Whether `digest` is an earlier artifact of a program on `node`.
pub fn is_earlier_artifact(state: &State, node: NodeId, digest: &Digest) -> bool {
    state.placements_on(node).any(|Placement { instance, revision, .. }| {
        let revision = state.revision(&instance.component.app, *revision);
        revision.is_some_and(|revision| earlier_artifacts(state, revision, &instance.component.component).contains(digest))
    })
}

/// `wasi:config/store`: from the component, or from the referenced Config.
fn config(state: &State, app: &AppId, spec: &Component) -> BTreeMap<String, String> {
    let named = spec.config_from.as_ref().map(|name| ObjectId { namespace: app.namespace.clone(), name: name.clone() });
    named.map_or_else(|| spec.config.clone(), |id| state.config(&id).map(|record| record.data.clone()).unwrap_or_default())
}

/// The secrets of a component with their current versions.
fn secret_uses(state: &State, app: &AppId, spec: &Component) -> Vec<SecretUse> {
    let version = |secret: &Name, fixed: Option<u64>| {
        let record = state.secret(&ObjectId { namespace: app.namespace.clone(), name: secret.clone() });
        // Without a version the worker waits for the Secret.
        record.and_then(|record| record.version_of(fixed)).map_or(fixed.unwrap_or(0), |version| version.number)
    };
    let uses = spec.secrets.iter().map(|(name, wanted)| SecretUse {
        name: name.clone(),
        secret: wanted.secret.clone(),
        version: version(&wanted.secret, wanted.version),
        key: wanted.key.clone(),
    });
    uses.collect()
}

fn routes_of(state: &State, record: &AppRecord, number: RevisionNumber, sources: &impl AssignmentSources) -> Vec<AssignedRoute> {
    let Some(revision) = state.revision(&record.id, number) else { return Vec::new() };
    let Some(app) = sources.app(revision) else { return Vec::new() };
    let newest = |secret: &Name, kind: SecretKind| {
        let found = state.secret(&ObjectId { namespace: record.id.namespace.clone(), name: secret.clone() });
        Some(SecretVersionUse { version: found.filter(|found| found.kind == kind)?.version_of(None)?.number, secret: secret.clone() })
    };
    let certificate = |route: &Route| match route.tls.as_ref()? {
        RouteTls::Auto => newest(&acme::serving_secret(state, &record.id, &route.host)?.name, SecretKind::Tls),
        RouteTls::Secret(tls) => newest(&tls.secret, SecretKind::Tls),
    };
    // The guards of a release apply to the other revision too.
    let mut revisions = [Some(number), Some(record.wanted), record.serving, record.fallback()].into_iter().flatten();
    let has_auth = revisions.any(|number| state.revision(&record.id, number).is_some_and(|revision| revision.frozen.has_auth()));
    let app = &*app;
    let routes = app.spec.components.iter().flat_map(|(name, component)| {
        let id = record.id.component(name.clone());
        let program = app.behind(component);
        let site = (has_auth || revision.frozen.has_middleware()).then(|| site_facts(state, &record.id, program, sources)).flatten();
        // A middleware may read a path in more ways than its site does.
        let site = site.map(|facts| SiteFacts { is_packed: facts.is_packed && component.next.is_none(), ..facts });
        component.routes.iter().map(move |from| AssignedRoute {
            site: site.clone(),
            upstream: component.upstream.is_some(),
            listens: component.listen.is_some(),
            behind: app.name_behind(component).cloned(),
            targets: program.upstream.iter().flat_map(|upstream| &upstream.targets).map(ToString::to_string).collect(),
            certificate: certificate(from),
            https: if acme::serves_plain(state, &record.id, from) { Https::Both } else { from.https() },
            api_keys: from.api_keys().and_then(|secret| newest(secret, SecretKind::ApiKeys)),
            timeout: component.effective_route_timeout(from),
            privacy: if state.is_exempt(revision) { Privacy::default() } else { Privacy::of(app, component, from) },
            ..AssignedRoute::of(&id, revision.number, from)
        })
    });
    routes.collect()
}

/// A site that runs as a guest has the digest of the file server, and its content in `files`.
fn site_facts(state: &State, app: &AppId, component: &Component, sources: &impl AssignmentSources) -> Option<SiteFacts> {
    let has_web_root = component.files.iter().any(|file| file.to.starts_with("/www/"));
    let source = component.source.digest()?;
    let is_site = sources.is_site(&source);
    if is_site == Some(false) && !has_web_root {
        return None;
    }
    let files = component.files.iter().filter_map(|file| file.source.digest());
    let content: Vec<u8> = [source].into_iter().chain(files).flat_map(|digest| digest.0).collect();
    let secret = sites::is_legacy_file_server(source).then(|| secret_fallback(state, app, component, sources)).flatten();
    let fallback = secret.or_else(|| component.env.get(sites::FALLBACK).cloned());
    Some(SiteFacts { digest: Digest::of(&content), is_packed: is_site == Some(true), fallback })
}

/// The fallback page that a Secret names, which gateways must know to apply its `auth`. They get a path of `files`, never the Secret's text.
fn secret_fallback(state: &State, app: &AppId, component: &Component, sources: &impl AssignmentSources) -> Option<String> {
    let wanted = component.secrets.get(sites::FALLBACK)?;
    let record = state.secret(&ObjectId { namespace: app.namespace.clone(), name: wanted.secret.clone() })?;
    let values = sources.values(record, record.version_of(wanted.version)?.number);
    let named = format!("{}{}", sites::WEB_ROOT, values.get(&wanted.key)?.reveal());
    let page = component.files.iter().find(|file| Path::new(&file.to) == Path::new(&named))?;
    page.to.strip_prefix(sites::WEB_ROOT).map(str::to_owned)
}

#[cfg(test)]
mod tests;

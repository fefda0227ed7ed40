//! What of an app enters the replicated log: the canonical JSON, opaque to `apply`, and a frozen spec with only what `apply` and the scheduler read.
//! Owns the frozen shapes, which are bincode-encoded and so only ever grow new versions; must never parse text inside `apply`.

mod derived;
mod known_fields;
mod outline;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::OnceLock,
};

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use self::{derived::Derived, known_fields::KnownFields, outline::Outline};
use crate::{
    app::{App, Component, Resources, Route},
    booking::BookingRange,
    cron::CronTrigger,
    dependency::Composition,
    egress::EgressRule,
    id::{Digest, Name},
    job::JobSpec,
    kinds::SecretReference,
    limits::CPU_UNBOOKED_MAX,
    links::LinkTarget,
    placement::Constraints,
    quantity::Millis,
    rollout::RolloutSpec,
    scale::{AutoScale, Concurrency, Scale},
    upstream::UPSTREAM_DIGEST,
};

/// An app as the log holds it. Both halves are made by [`freeze`].
#[derive(Clone, Serialize, Deserialize)]
pub struct Frozen {
    /// Canonical JSON with every default filled in.
    pub canonical: String,
    /// What decisions read.
    pub spec: AppSpecV1,
    #[serde(skip)]
    derived: OnceLock<Box<Derived>>,
}

/// A link that may write, and that leads to another Store than before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MovedLink<'a> {
    /// The component that has it.
    pub component: &'a Name,
    /// Its name.
    pub link: &'a Name,
    /// The earlier Store.
    pub from: &'a Name,
    /// The later Store.
    pub to: &'a Name,
}

impl Frozen {
    /// From its halves.
    pub fn new(canonical: String, spec: AppSpecV1) -> Self {
        Self { canonical, spec, derived: OnceLock::new() }
    }

    /// The artifacts it names: the sources of components and of files. Other texts that look like a digest, in a variable for example, are not artifacts.
    pub fn artifacts(&self) -> BTreeSet<Digest> {
        let components = self.read::<Outline>().into_iter().flat_map(|outline| outline.spec.components.into_values());
        let sources = components.flat_map(|one| std::iter::once(one.source).chain(one.files.into_iter().map(|file| file.source)));
        self.programs().chain(sources.filter_map(|source| source.digest())).collect()
    }

    /// The artifacts that run: the sources of components and of their dependencies.
    pub fn programs(&self) -> impl Iterator<Item = Digest> {
        // The spec is readable also when the JSON is of a newer release.
        let plain = self.spec.components.iter().filter(|one| !one.is_upstream() && !self.compositions().contains_key(&one.digest));
        plain.map(|component| component.digest).chain(self.compositions().values().flat_map(Composition::parts))
    }

    /// The code of the components with `uses`, by the digest that the spec has for them.
    pub fn compositions(&self) -> &BTreeMap<Digest, Composition> {
        &self.derived().compositions
    }

    /// Whether a component has `next`.
    pub fn has_middleware(&self) -> bool {
        self.derived().has_middleware
    }

    /// The constraints of `component`, if it selects nodes.
    pub fn node_selector(&self, component: &Name) -> Option<&Constraints> {
        self.derived().placements.get(component).filter(|placement| !placement.node_selector.is_empty())
    }

    /// The placement rules of `component`.
    pub fn placement(&self, component: &Name) -> &Constraints {
        self.derived().placements.get(component).unwrap_or_else(|| Constraints::none())
    }

    /// What `antiAffinity` of any component names. For an index that no result of `apply` depends on: only an app with this field is parsed.
    pub fn avoided(&self) -> impl Iterator<Item = &LinkTarget> {
        let placements = self.canonical.contains("\"antiAffinity\"").then(|| self.derived().placements.values());
        placements.into_iter().flatten().flat_map(|placement| &placement.anti_affinity)
    }

    /// Whether instances of `component` may move to even out the nodes. By default, a program that keeps running does not move, because
    /// it would lose its memory. Neither does a component with a Volume, because it would pause.
    pub fn rebalances(&self, component: &Name) -> bool {
        let written = self.placement(component).rebalance;
        self.job().is_none() && written.unwrap_or_else(|| !self.keeps_running(component) && self.volume(component).is_none())
    }

    /// The Volume that `component` mounts.
    pub fn volume(&self, component: &Name) -> Option<&Name> {
        self.derived().volumes.get(component)
    }

    /// The components that mount a Volume, each with that Volume.
    pub fn volumes(&self) -> &BTreeMap<Name, Name> {
        &self.derived().volumes
    }

    /// Whether `component` has `reuse.keepRunning`.
    pub fn keeps_running(&self, component: &Name) -> bool {
        self.derived().kept_running.contains(component)
    }

    /// Whether a component has `listen`.
    pub fn listens(&self) -> bool {
        self.derived().listens
    }

    /// Whether a component has `files` below a mount of its Volume.
    pub fn has_files_in_volume(&self) -> bool {
        self.derived().has_files_in_volume
    }

    /// Whether no other revision may get requests beside this one, because a component keeps its state and its timers in one process.
    pub fn serves_alone(&self) -> bool {
        !self.derived().kept_running.is_empty()
    }

    /// Whether the old revision gets the requests that this one fails during its release.
    pub fn falls_back(&self) -> bool {
        self.rollout().auto_rollback && !self.serves_alone()
    }

    /// Whether `component` calls a Store, a Queue or another host, which may be far from a region that it would move to; also through
    /// a component of its app that stays with those.
    pub fn has_data(&self, component: &Name) -> bool {
        self.derived().with_data.contains(component)
    }

    /// Whether a route of `component` has `hashBy`.
    pub fn has_hash_by(&self, component: &Name) -> bool {
        self.derived().with_hash_by.contains(component)
    }

    /// How this revision takes over from the one before.
    pub fn rollout(&self) -> &RolloutSpec {
        self.derived().rollout.as_ref().unwrap_or_else(|| RolloutSpec::usual())
    }

    /// Whether both are Jobs whose runs do the same.
    pub fn has_work_of(&self, other: &Self) -> bool {
        self.derived().work.is_some() && self.derived().work == other.derived().work
    }

    /// Whether a component has a link.
    pub fn has_links(&self) -> bool {
        self.derived().has_links
    }

    /// Each component with the target of each of its HTTP links, including `next`.
    pub fn http_links(&self) -> &[(Name, LinkTarget)] {
        &self.derived().http_links
    }

    /// Whether a component has a trigger.
    pub fn has_triggers(&self) -> bool {
        self.derived().has_triggers
    }

    /// The hosts for which the cluster orders certificates.
    pub fn acme_hosts(&self) -> &BTreeSet<String> {
        &self.derived().acme_hosts
    }

    /// The Secrets with the API keys of its routes.
    pub fn api_keys(&self) -> &BTreeSet<Name> {
        &self.derived().api_keys
    }

    /// Whether going from this revision to `other` would serve requests without the `auth` that they need now.
    pub fn loses_auth_in(&self, other: &Self) -> bool {
        let both = || self.app().zip(other.app());
        self.has_auth() && both().is_none_or(|(own, other)| other.routes_opened_since(&own).next().is_some())
    }

    /// Whether going from this revision to `other` would serve requests without a middleware that they pass now.
    pub fn loses_middleware_in(&self, other: &Self) -> bool {
        let both = || self.app().zip(other.app());
        self.has_middleware() && both().is_none_or(|(own, other)| other.routes_bypassing_since(&own).next().is_some())
    }

    /// Whether the revision `other` may serve the files that `component` has in this one: none of them is easier to get there.
    pub fn may_lend_files(&self, other: &Self, component: &Name) -> bool {
        if !self.has_auth() && !self.has_middleware() {
            return true;
        }
        let entrances = |frozen: &Self| {
            let app = frozen.app().filter(|app| app.spec.components.contains_key(component))?;
            let leads_there = |name: &Name| app.name_behind(&app.spec.components[name]).unwrap_or(name) == component;
            let routes = app.routes().filter(|(name, _, route)| leads_there(name) && route.redirect.is_none());
            let access = |(name, _, route): (&Name, usize, &Route)| {
                let Route { host, path, exact, parameters, methods, headers, rewrite, .. } = route.clone();
                let middleware: Vec<Name> = app.middleware(name).map(|(name, _)| name.clone()).collect();
                (route.auth().cloned(), middleware, (host, path, exact, parameters, methods, headers, rewrite))
            };
            Some(routes.map(access).collect::<Vec<_>>())
        };
        let Some((own, others)) = entrances(self).zip(entrances(other)) else { return false };
        let is_open = own.iter().all(|(auth, middleware, _)| auth.is_none() && middleware.is_empty());
        !self.loses_auth_in(other) && (is_open || others.iter().all(|entrance| own.contains(entrance)))
    }

    /// The `resources` of `component`.
    pub fn resources(&self, component: &Name) -> Option<Resources> {
        Some(self.parsed_component(component)?.resources)
    }

    fn parsed_component(&self, name: &Name) -> Option<Component> {
        self.app()?.spec.components.remove(name)
    }

    /// Whether one of its routes has `auth`.
    pub fn has_auth(&self) -> bool {
        self.derived().has_auth
    }

    /// The hosts with `tls: auto` to which it redirects, and `earlier` does not.
    pub fn new_redirect_hosts<'a>(&'a self, earlier: &'a Self) -> impl Iterator<Item = &'a String> {
        self.derived().redirect_hosts.difference(&earlier.derived().redirect_hosts).filter(|host| self.acme_hosts().contains(*host))
    }

    /// Whether it needs the keys of an issuer that `earlier` does not.
    pub fn has_new_issuer_since(&self, earlier: &Self) -> bool {
        !self.derived().issuers.is_subset(&earlier.derived().issuers)
    }

    /// The links that write to another Store than in `earlier`.
    pub fn links_moved_since<'a>(&'a self, earlier: &'a Self) -> impl Iterator<Item = MovedLink<'a>> {
        self.derived().written_stores.iter().filter_map(|(key, to)| {
            let from = earlier.derived().written_stores.get(key).filter(|from| *from != to)?;
            Some(MovedLink { component: &key.0, link: &key.1, from, to })
        })
    }

    /// The cron triggers, each with its component.
    pub fn cron(&self) -> &[(Name, CronTrigger)] {
        &self.derived().cron
    }

    /// What an instance of `component` may book. A task books its limit.
    pub fn booking_range(&self, component: &ComponentSpecV1) -> BookingRange {
        let limit = component.instance_memory_bytes;
        BookingRange::new(limit, *self.derived().reserves.get(&component.name).filter(|_| self.job().is_none()).unwrap_or(&Some(limit)))
    }

    /// What makes it a Job.
    pub fn job(&self) -> Option<&JobSpec> {
        self.derived().job.as_ref()
    }

    fn derived(&self) -> &Derived {
        self.derived.get_or_init(|| Box::new(Derived::of(self.read(), self.read())))
    }

    /// The app, without the fields that this release does not know.
    pub fn app(&self) -> Option<App> {
        self.read()
    }

    /// The canonical JSON without the fields that this release does not know. A server reports a revision that it cannot read whole.
    fn read<T: DeserializeOwned>(&self) -> Option<T> {
        T::deserialize(KnownFields(&serde_json::from_str(&self.canonical).ok()?)).ok()
    }
}

impl PartialEq for Frozen {
    fn eq(&self, other: &Self) -> bool {
        self.canonical == other.canonical && self.spec == other.spec
    }
}

impl Eq for Frozen {}

impl fmt::Debug for Frozen {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Frozen").field("canonical", &self.canonical).field("spec", &self.spec).finish()
    }
}

/// The first frozen app shape. Fields are never added, removed or reordered: a change is a `V2`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppSpecV1 {
    /// In order of name.
    pub components: Vec<ComponentSpecV1>,
}

/// What decisions read of a component.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComponentSpecV1 {
    /// The component's name.
    pub name: Name,
    /// Its artifact, or [`UPSTREAM_DIGEST`].
    pub digest: Digest,
    /// Always 1: how many instances run is no part of a revision. Stored logs have it.
    pub replicas: u32,
    /// Bytes booked per instance.
    pub instance_memory_bytes: u64,
    /// `resources.cpu` in thousandths of a core.
    pub cpu_millis: u32,
    /// What its routes match on.
    pub routes: Vec<RouteKeyV1>,
    /// The Config it reads.
    pub config: Option<Name>,
    /// The secret values it gets, in order of the name the guest knows.
    pub secrets: Vec<SecretUseV1>,
    /// The Secrets with the certificates of its routes' hosts, sorted and once each.
    pub certificates: Vec<CertificateUseV1>,
    /// What it may reach outside.
    pub egress: Vec<EgressRule>,
    /// The interfaces it imports beside those every component may, as found in its bytes; sorted and once each.
    pub imports: Vec<String>,
}

impl ComponentSpecV1 {
    /// Whether it is an upstream, whose targets are then in `egress`.
    pub fn is_upstream(&self) -> bool {
        self.digest == UPSTREAM_DIGEST
    }

    /// Thousandths of a core booked per instance.
    pub fn booked_cpu_millis(&self) -> u32 {
        if self.cpu_millis > CPU_UNBOOKED_MAX.0 { self.cpu_millis } else { 0 }
    }
}

/// One secret value of a component.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretUseV1 {
    /// The name the guest knows.
    pub name: String,
    /// The Secret.
    pub secret: Name,
    /// The key inside.
    pub key: String,
    /// A fixed version; the newest when absent.
    pub version: Option<u64>,
}

/// Which Secret has the certificate of a host.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CertificateUseV1 {
    /// The host of a route: exact or `*.suffix`, lower case.
    pub host: String,
    /// The Secret.
    pub secret: Name,
}

/// What a route matches on; two equal keys collide.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RouteKeyV1 {
    /// Exact host or `*.suffix`, lower case.
    pub host: String,
    /// Path or path prefix.
    pub path: String,
    /// Whole path only.
    pub exact: bool,
    /// Sorted; empty means every method.
    pub methods: Vec<String>,
    /// Sorted by name.
    pub headers: Vec<(String, String)>,
}

/// How many instances of a component run, as the log holds it. It stands beside revisions. Variants are appended and never changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScaleV1 {
    /// One on every node.
    PerNode,
    /// A fixed number.
    Fixed {
        /// How many.
        instances: u32,
    },
    /// The autoscaler chooses.
    Auto {
        /// Fewest instances.
        min: u32,
        /// Most instances.
        max: u32,
        /// Requests at once per instance that it aims at.
        slots: u32,
        /// How long fewer instances must do before some are stopped.
        down_millis: u64,
        /// How long without a request until the last instance is idle.
        idle_millis: u64,
    },
}

impl ScaleV1 {
    /// Whether it never asks for more than one instance, as a Volume requires.
    pub fn is_single(&self) -> bool {
        matches!(self, Self::Fixed { instances: 0 | 1 } | Self::Auto { max: 0 | 1, .. })
    }

    /// How many instances run from now on where `now` did.
    pub fn size(&self, now: u32) -> u32 {
        match *self {
            Self::PerNode => 1,
            Self::Fixed { instances } => instances,
            Self::Auto { min, max, .. } => now.clamp(min.max(1).min(max), max),
        }
    }
}

impl ScaleV1 {
    /// The scale as a manifest has it, for a component whose instances take `max_in_flight` requests.
    pub fn shown(&self, max_in_flight: u32) -> Scale {
        match *self {
            Self::PerNode => Scale::PerNode,
            Self::Fixed { instances } => Scale::Fixed { instances },
            Self::Auto { min, max, slots, down_millis, .. } => {
                let usual = Concurrency::default();
                let concurrency = if usual.of(max_in_flight) == slots { usual } else { Concurrency::Requests(slots) };
                Scale::Auto(AutoScale { min, max, concurrency, down_after: Millis(down_millis) })
            }
        }
    }
}

/// Milliseconds without a request until an instance counts as idle.
const IDLE_MILLIS: u64 = 60_000;

/// The scale of each component of `app` that sets one.
pub fn scales(app: &App) -> BTreeMap<Name, ScaleV1> {
    let of_job = app.spec.job.as_ref().map(|_| JobSpec::scale());
    let scale = |component: &Component| match *of_job.as_ref().unwrap_or(&component.scale) {
        Scale::Unset => None,
        Scale::PerNode => Some(ScaleV1::PerNode),
        Scale::Fixed { instances } => Some(ScaleV1::Fixed { instances }),
        Scale::Auto(auto) => Some(auto_scale(auto, component)),
    };
    app.spec.components.iter().filter_map(|(name, component)| Some((name.clone(), scale(component)?))).collect()
}

/// The scale of a new `component` that sets none.
pub fn default_scale(component: &Component) -> ScaleV1 {
    if component.volume.is_some() {
        return ScaleV1::Fixed { instances: 1 };
    }
    auto_scale(if component.upstream.is_some() { AutoScale::for_upstream() } else { AutoScale::default() }, component)
}

fn auto_scale(auto: AutoScale, component: &Component) -> ScaleV1 {
    let AutoScale { min, max, concurrency, down_after } = auto;
    let slots = concurrency.of(component.resources.max_in_flight);
    ScaleV1::Auto { min, max, slots, down_millis: down_after.0, idle_millis: IDLE_MILLIS }
}

/// Freezes `app`. What belongs to one write and not to the spec is left out: the version that write expects, the path that a digest was read from on
/// a client's machine, and the scale, which [`scales`] has. So equal specs freeze to equal bytes.
///
/// # Errors
/// The first component whose source is not resolved to a digest yet.
pub fn freeze(app: &App) -> Result<Frozen, Name> {
    let mut app = app.clone();
    app.metadata.resource_version = None;
    for component in app.spec.components.values_mut() {
        component.scale = Scale::Unset;
        component.forget_written_sources();
    }
    let components = app
        .spec
        .components
        .iter()
        .map(|(name, component)| {
            Ok(ComponentSpecV1 {
                name: name.clone(),
                digest: component.digest().ok_or_else(|| name.clone())?,
                replicas: 1,
                instance_memory_bytes: component.resources.instance_memory.0,
                cpu_millis: component.resources.cpu.0,
                routes: component.routes.iter().map(RouteKeyV1::of).collect(),
                config: component.config_from.clone(),
                secrets: component.secrets.iter().map(|(name, reference)| SecretUseV1::of(name, reference)).collect(),
                certificates: certificates(component),
                egress: component.effective_egress().into_owned().allow,
                imports: Vec::new(),
            })
        })
        .collect::<Result<_, Name>>()?;
    let canonical = serde_json::to_string(&app).expect("an app's canonical form has string keys only");
    Ok(Frozen::new(canonical, AppSpecV1 { components }))
}

fn certificates(component: &Component) -> Vec<CertificateUseV1> {
    let routes = component.routes.iter();
    let named = routes.filter_map(|route| Some(CertificateUseV1 { host: route.host.clone(), secret: route.tls_secret()?.clone() }));
    named.collect::<BTreeSet<_>>().into_iter().collect()
}

impl SecretUseV1 {
    fn of(name: &str, reference: &SecretReference) -> Self {
        let SecretReference { secret, key, version } = reference.clone();
        Self { name: name.to_owned(), secret, key, version }
    }
}

impl RouteKeyV1 {
    /// The key of `route`.
    pub fn of(route: &crate::routing::route::Route) -> Self {
        Self {
            host: route.host.clone(),
            path: if route.parameters { crate::routing::path_pattern::shape(&route.path) } else { route.path.clone() },
            exact: route.exact,
            methods: route.methods.clone(),
            headers: route.headers.iter().map(|(name, value)| (name.clone(), value.clone())).collect(),
        }
    }
}

#[cfg(test)]
mod tests;

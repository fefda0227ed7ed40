//! An app after parsing: every default filled in, nothing left to check. Owns the canonical form (its serde shape is the canonical JSON);
//! must never hold what a user may leave out or get wrong: that is the raw form's.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

use serde::{Deserialize, Serialize};

use crate::{
    cron::CronTrigger,
    dependency::{Composition, Group, Wiring},
    egress::Egress,
    health::Health,
    id::{AppId, Digest, Name},
    job::JobSpec,
    kinds::Kind,
    limits::{TIMEOUT_DEFAULT, TIMEOUT_MAX, VOLUME_QUEUE_WAIT_DEFAULT},
    links::{LinkTarget, Links, NEXT_LINK},
    listen::Listen,
    placement::Constraints,
    quantity::{Bytes, CpuMillis, Millis},
    queue::{MessageTrigger, Triggers},
    rollout::RolloutSpec,
    routing::{protection::Protection, route_overlap},
    scale::Scale,
    upstream::{UPSTREAM_DIGEST, Upstream},
    volume::VolumeMount,
};
pub use crate::{
    kinds::{Build, Metadata, SecretReference},
    reuse::{Reuse, ReuseMode},
    routing::route::{Https, Route, RouteAuth, RouteTls},
};

/// An app: a named set of components, the unit of plan, rollout and rollback.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct App {
    /// Name, namespace, labels and the like.
    pub metadata: Metadata,
    /// The desired state.
    pub spec: AppSpec,
}

impl App {
    /// The artifacts it names: the sources of components and of files, as far as they are digests.
    pub fn artifacts(&self) -> BTreeSet<Digest> {
        let components = self.spec.components.values();
        let sources = components.flat_map(|one| one.parts().map(|part| part.source).chain(one.files.iter().map(|file| &file.source)));
        sources.filter_map(Source::digest).collect()
    }

    /// `component`, and then each component that its requests pass through `next`. It also ends for a cycle.
    pub fn chain<'a>(&'a self, component: &'a Component) -> impl Iterator<Item = &'a Component> + Clone {
        let components = &self.spec.components;
        std::iter::successors(Some(component), |one| components.get(one.next.as_ref()?)).take(components.len().max(1))
    }

    /// The end of the [`Self::chain`] of `component`.
    pub fn behind<'a>(&'a self, component: &'a Component) -> &'a Component {
        self.chain(component).last().unwrap_or(component)
    }

    /// The name of the component [`Self::behind`] a middleware; none for any other `component`.
    pub fn name_behind<'a>(&'a self, component: &'a Component) -> Option<&'a Name> {
        self.chain(component).filter_map(|one| one.next.as_ref()).last()
    }

    /// [`Component::effective_timeout`], which at its default also follows the middleware in front of `component`. A middleware in front of
    /// an upstream may wait for a long upload: the upstream has a timeout that follows its progress, and the route limits other requests.
    pub fn effective_timeout(&self, component: &Component) -> Millis {
        let follows = component.resources.timeout == TIMEOUT_DEFAULT;
        if follows && component.next.is_some() && self.behind(component).upstream.is_some() {
            return TIMEOUT_MAX;
        }
        let fronts = self.spec.components.values().filter(|front| follows && self.chain(front).any(|one| std::ptr::eq(one, component)));
        fronts.map(Component::effective_timeout).fold(component.effective_timeout(), Millis::max)
    }

    /// The routes of all components, each with its component and its index there.
    pub fn routes(&self) -> impl Iterator<Item = (&Name, usize, &Route)> + Clone {
        self.spec.components.iter().flat_map(|(name, one)| one.routes.iter().enumerate().map(move |(index, route)| (name, index, route)))
    }

    /// The route that answers `probe`.
    pub fn route_for(&self, probe: &Route) -> Option<&Route> {
        route_overlap::answering(self.routes().map(|(.., route)| route), probe)
    }

    /// Whether its `route` gets requests that `earlier` gets in `other`, another revision.
    pub fn takes_over(&self, route: &Route, other: &Self, earlier: &Route) -> bool {
        let shared = route_overlap::shared_requests(route, earlier);
        shared.iter().any(|probe| self.route_for(probe) == Some(route) && other.route_for(probe) == Some(earlier))
    }

    /// The routes without `auth` that get requests which need it in `other`, another revision.
    pub fn routes_opened_since<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = (&'a Name, usize, &'a Route)> {
        let [before, after] = [other, self].map(|app| app.routes().map(|(.., route)| route).collect::<Vec<_>>());
        let opened: Vec<&Route> = crate::routing::protection::lost_among(Protection::Auth, &before, &after).collect();
        self.routes().filter(move |(.., route)| opened.contains(route))
    }

    /// The routes that get requests which pass another middleware in `other`, another revision. Any middleware may be a login.
    pub fn routes_bypassing_since<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a Route> {
        let is_bypassing = move |(name, _, route): &(&Name, usize, &Route)| {
            let earlier =
                other.routes().filter(|(own, _, earlier)| self.lacks_middleware_of(name, other, own) && earlier.redirect.is_none());
            let is_moved = |own: &Name, earlier: &Route| {
                other.name_behind(&other.spec.components[own]) == Some(self.name_behind(&self.spec.components[*name]).unwrap_or(name))
                    && self.routes().all(|(.., kept)| kept.host != earlier.host)
                    && other.routes().all(|(.., known)| known != *route)
            };
            route.redirect.is_none()
                && earlier.into_iter().any(|(own, _, earlier)| self.takes_over(route, other, earlier) || is_moved(own, earlier))
        };
        self.routes().filter(is_bypassing).map(|(.., route)| route)
    }

    /// Whether a request to its component `name` misses a middleware that a request to the component `own` of `other` passes.
    pub fn lacks_middleware_of(&self, name: &Name, other: &Self, own: &Name) -> bool {
        let is_same_app = self.id() == other.id();
        other.middleware(own).any(|(old_name, old)| {
            // One program may be several logins.
            let is_renamed = |new_name: &Name, new: &Component| {
                let is_same_code = new.source.written() == old.source.written() || new.digest().is_some() && new.digest() == old.digest();
                let has_same_settings = (&new.env, &new.config, &new.config_from, &new.secrets, &new.args)
                    == (&old.env, &old.config, &old.config_from, &old.secrets, &old.args);
                is_same_code && has_same_settings && !(is_same_app && other.spec.components.contains_key(new_name))
            };
            self.middleware(name).all(|(new_name, new)| !(is_same_app && new_name == old_name) && !is_renamed(new_name, new))
        })
    }

    /// The middleware that a request to the component `name` passes.
    pub fn middleware<'a>(&'a self, name: &Name) -> impl Iterator<Item = (&'a Name, &'a Component)> + use<'a> {
        let components = &self.spec.components;
        let chain = std::iter::successors(components.get_key_value(name), |(_, one)| components.get_key_value(one.next.as_ref()?));
        chain.take(components.len()).filter(|(_, one)| one.next.is_some())
    }

    /// `App` or `Job`.
    pub fn kind(&self) -> Kind {
        if self.spec.job.is_some() { Kind::Job } else { Kind::App }
    }

    /// The app's id.
    pub fn id(&self) -> AppId {
        AppId { namespace: self.metadata.namespace.clone(), name: self.metadata.name.clone() }
    }
}

/// The desired state, with `vars` substituted and `defaults` merged.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AppSpec {
    /// The components by name; at least one.
    pub components: BTreeMap<Name, Component>,
    /// How a new revision takes over.
    #[serde(default, skip_serializing_if = "RolloutSpec::is_usual")]
    pub rollout: RolloutSpec,
    /// Makes it a Job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<JobSpec>,
}

/// One named component of an app.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Component {
    /// Where its bytes come from.
    #[serde(default, skip_serializing_if = "crate::kinds::shape::is_empty")]
    pub source: Source,
    /// The servers that answer its requests, if it has no source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upstream: Option<Upstream>,
    /// The port of a program that is its own server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listen: Option<Listen>,
    /// How the bytes are made on the developer's machine; the cluster never runs it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub build: Option<Build>,
    /// Environment variables of the guest.
    #[serde(default)]
    pub env: BTreeMap<String, String>,
    /// Values for `wasi:config/store`.
    #[serde(default)]
    pub config: BTreeMap<String, String>,
    /// Arguments of the guest.
    #[serde(default)]
    pub args: Vec<String>,
    /// Files the guest may read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub files: Vec<FileMount>,
    /// Which requests it answers.
    #[serde(default)]
    pub routes: Vec<Route>,
    /// How many instances.
    pub scale: Scale,
    /// What one instance may use.
    pub resources: Resources,
    /// How sandboxes are used again. Left out, the WASI version decides: a fresh one per request for 0.2, [`Reuse::default`] with several requests at once
    /// for 0.3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reuse: Option<Reuse>,
    /// What the guest may reach outside; nothing, unless it stands here.
    #[serde(default, skip_serializing_if = "Egress::is_empty")]
    pub egress: Egress,
    /// The Config of its namespace that holds the values for `wasi:config/store`, in the place of `config`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config_from: Option<Name>,
    /// Secret values for `wasi:config/store` and the environment, by the name the guest knows.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub secrets: BTreeMap<String, SecretReference>,
    /// What the guest may reach inside the cluster.
    #[serde(default, skip_serializing_if = "Links::is_empty")]
    pub links: Links,
    /// How instances are checked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<Health>,
    /// Where instances may run.
    #[serde(default, skip_serializing_if = "Constraints::is_empty")]
    pub placement: Constraints,
    /// What starts it beside requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub triggers: Option<Triggers>,
    /// What a component of Spin expects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spin: Option<crate::spin::Spin>,
    /// The persistent files of the guest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume: Option<VolumeMount>,
    /// The component of its app to which it passes requests, as a middleware.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<Name>,
    /// The libraries that satisfy its imports, by package, interface or label.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub uses: BTreeMap<String, Dependency>,
}

/// An entry of `uses`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Dependency {
    /// Where its bytes come from.
    pub source: Source,
    /// How the bytes are made on the developer's machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub build: Option<Build>,
    /// The exported interface, if its name differs from the name of the import.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub export: Option<String>,
    /// What it may use of the component's access.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub inherit: BTreeSet<Group>,
}

/// The program of a component, or one of its dependencies.
#[derive(Debug, Clone, Copy)]
pub struct Part<'a> {
    /// The key in `uses`; none for the program.
    pub key: Option<&'a str>,
    /// Where its bytes come from.
    pub source: &'a Source,
    /// How they are made.
    pub build: Option<&'a Build>,
}

/// `web`, or `web.uses.acme:geo` for the dependency `key`: its path below `spec.components`.
pub fn part_name(component: impl std::fmt::Display, key: Option<&str>) -> String {
    key.map_or_else(|| component.to_string(), |key| format!("{component}.uses.{key}"))
}

/// A part as the subject of a sentence.
pub fn part_title(component: &Name, key: Option<&str>) -> String {
    key.map_or_else(|| format!("component `{component}`"), |key| format!("the dependency `{key}` of component `{component}`"))
}

/// The path of the `source` of a part.
pub fn source_path(component: &Name, key: Option<&str>) -> String {
    format!("spec.components.{}.source", part_name(component, key))
}

/// `None` without dependencies, or until all sources are resolved.
pub(crate) fn composition_of(main: &Source, uses: &BTreeMap<String, Dependency>) -> Option<Composition> {
    let wiring = |(key, one): (&String, &Dependency)| {
        Some((key.clone(), Wiring { digest: one.source.digest()?, export: one.export.clone(), inherit: one.inherit.clone() }))
    };
    Some(Composition { main: main.digest().filter(|_| !uses.is_empty())?, uses: uses.iter().map(wiring).collect::<Option<_>>()? })
}

impl Component {
    /// The digest that revisions and assignments have for it, once the sources are resolved.
    pub fn digest(&self) -> Option<Digest> {
        match &self.upstream {
            Some(_) => Some(UPSTREAM_DIGEST),
            None if self.uses.is_empty() => self.source.digest(),
            None => self.composition().as_ref().map(Composition::digest),
        }
    }

    /// `None` without dependencies, or until all sources are resolved.
    pub fn composition(&self) -> Option<Composition> {
        composition_of(&self.source, &self.uses)
    }

    /// Its program, and then its dependencies.
    pub fn parts(&self) -> impl Iterator<Item = Part<'_>> {
        let dependencies = self.uses.iter().map(|(key, one)| Part { key: Some(key), source: &one.source, build: one.build.as_ref() });
        [Part { key: None, source: &self.source, build: self.build.as_ref() }].into_iter().chain(dependencies)
    }

    /// The key and the source of each of its [`Self::parts`].
    pub fn part_sources_mut(&mut self) -> impl Iterator<Item = (Option<&str>, &mut Source)> {
        [(None, &mut self.source)].into_iter().chain(self.uses.iter_mut().map(|(key, one)| (Some(key.as_str()), &mut one.source)))
    }

    /// Replaces the text that each resolved source was read from by its digest, so that equal content compares equal.
    pub fn forget_written_sources(&mut self) {
        let files = self.files.iter_mut().map(|file| &mut file.source);
        for source in files.chain(self.uses.values_mut().map(|one| &mut one.source)).chain([&mut self.source]) {
            if let Source::Digest { digest, from } = source {
                *from = digest.to_string();
            }
        }
    }

    /// The components that it calls, by the name of the link: `links.http` and `next`.
    pub fn http_links(&self) -> impl Iterator<Item = (Name, LinkTarget)> {
        let link = |component| (NEXT_LINK.parse().expect("it is a name"), LinkTarget { app: None, component });
        self.links.http.iter().map(|(name, link)| (name.clone(), link.to.clone())).chain(self.next.clone().map(link))
    }

    /// What it may reach outside: its targets, or `egress`. Permissions, ceilings and workers all use these rules.
    pub fn effective_egress(&self) -> Cow<'_, Egress> {
        self.upstream.as_ref().map_or(Cow::Borrowed(&self.egress), |upstream| Cow::Owned(upstream.egress()))
    }

    /// The field that [`Self::effective_egress`] comes from.
    pub fn egress_field(&self) -> &'static str {
        if self.upstream.is_some() { "upstream.targets" } else { "egress.allow" }
    }

    /// The messages that it consumes.
    pub fn message_trigger(&self) -> Option<&MessageTrigger> {
        self.triggers.as_ref()?.messages.as_ref()
    }

    /// The times at which it is called.
    pub fn cron_triggers(&self) -> &[CronTrigger] {
        self.triggers.as_ref().map_or(&[], |triggers| &triggers.cron)
    }

    /// `resources.timeout` as it is enforced: at its default it follows the longest route. The canonical form does not
    /// record whether a default was written, so the value decides.
    pub fn effective_timeout(&self) -> Millis {
        match self.resources.timeout {
            TIMEOUT_DEFAULT => self.routes.iter().map(|route| route.timeout).fold(TIMEOUT_DEFAULT, Millis::max),
            own => own,
        }
    }

    /// `resources.queue.wait` as it is enforced: at its default, it is long enough for the handover of a Volume.
    pub fn effective_queue_wait(&self) -> Millis {
        let own = self.resources.queue_wait;
        if self.volume.is_some() && own == Resources::default().queue_wait { VOLUME_QUEUE_WAIT_DEFAULT } else { own }
    }

    /// `timeout` of `route` as it is enforced: at its default it follows a longer `resources.timeout`, unless the
    /// component gives the longer time to other routes.
    pub fn effective_route_timeout(&self, route: &Route) -> Millis {
        let follows = route.timeout == TIMEOUT_DEFAULT && self.routes.iter().all(|other| other.timeout <= TIMEOUT_DEFAULT);
        if follows { self.resources.timeout.max(TIMEOUT_DEFAULT) } else { route.timeout }
    }
}

/// Where a component's bytes come from.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Source {
    /// A file beside the manifest. The CLI reads and uploads it; a server only ever sees `Digest`.
    File(String),
    /// A [`crate::remote::Remote`] as it is written. The CLI fetches and uploads it.
    Remote(String),
    /// An artifact by digest; `from` is the text the user wrote, kept for display.
    Digest {
        /// The artifact.
        digest: Digest,
        /// The text in the manifest: a path, or the digest itself.
        from: String,
    },
    /// An upstream has no source. The canonical form omits the field.
    #[default]
    #[serde(skip)]
    Absent,
}

impl Source {
    /// The text in the manifest.
    pub fn written(&self) -> &str {
        match self {
            Self::File(text) | Self::Remote(text) | Self::Digest { from: text, .. } => text,
            Self::Absent => "",
        }
    }

    /// The digest, once the source is resolved.
    pub fn digest(&self) -> Option<Digest> {
        match self {
            Self::File(_) | Self::Remote(_) | Self::Absent => None,
            Self::Digest { digest, .. } => Some(*digest),
        }
    }
}

/// One read-only file of a guest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct FileMount {
    /// Where its bytes come from. In a manifest it may also be a directory, which the CLI writes out as one entry per file.
    pub source: Source,
    /// Where the guest finds it: starts with `/`, without `//`, `.` and `..`.
    pub to: String,
}

impl FileMount {
    /// The end of a `to` that stands for an empty directory. The guest sees the directory, and not this file.
    pub const EMPTY_DIRECTORY: &str = "/.shoal-directory";

    /// `to` as people read it: an empty directory ends with a slash.
    pub fn shown_path(to: &str) -> &str {
        to.strip_suffix(Self::EMPTY_DIRECTORY).map_or(to, |directory| &to[..=directory.len()])
    }
}

/// What one instance may use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Resources {
    /// Hard cap of one sandbox, all its memories and tables together [64Mi].
    pub memory: Bytes,
    /// Hard sum over one instance's sandboxes [256Mi].
    pub instance_memory: Bytes,
    /// What an instance books at least.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reserve: Option<Bytes>,
    /// Its share of a busy node; above the default also booked by the scheduler [100m].
    pub cpu: CpuMillis,
    /// Requests one instance answers at once [100].
    pub max_in_flight: u32,
    /// Requests that may wait for a turn [1024].
    pub queue_length: u32,
    /// How long one may wait [5s].
    pub queue_wait: Millis,
    /// Until the response headers [30s].
    pub timeout: Millis,
    /// Processor time of one request; refills while a response streams [5s].
    #[serde(default = "default_cpu_time")]
    pub cpu_time: Millis,
}

impl Resources {
    /// Whether an instance may have to turn away requests that it would answer with `other`.
    pub fn has_less_room_than(&self, other: &Self) -> bool {
        self.instance_memory < other.instance_memory
            || self.reserve < other.reserve
            || self.cpu < other.cpu
            || self.max_in_flight < other.max_in_flight
            || self.queue_length < other.queue_length
            || self.queue_wait < other.queue_wait
    }
}

/// What an app that was written down before the field existed has.
fn default_cpu_time() -> Millis {
    Resources::default().cpu_time
}

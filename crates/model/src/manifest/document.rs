//! One document: its kind, then everything below. Owns the order in which a document is read; must never know how an app is built or checked.

use std::collections::{BTreeMap, HashMap, HashSet};

use serde_json::Value as Json;

use super::{
    build, check,
    finding::{Finding, Mark},
    job::for_job,
    objects,
    places::Places,
    resources, secret_keys, upstream, vars,
    walk::{Walk, merge_key},
    wording::near,
};
use crate::{
    Code,
    app::App,
    cluster::Cluster,
    id::AppId,
    kinds::{self, KUBERNETES, Kind, Metadata, Record, shape::Shape},
    limits,
    object::{Config, Namespace, Secret},
    problem::{Problem, Span},
    queue::Queue,
    store::Store,
    syntax::{
        text::{FALSE_SPACE_HELP, false_space},
        tree::{self, Node, Value},
    },
    volume::Volume,
};

/// One object a manifest asks for.
#[derive(Debug, Clone, PartialEq)]
pub enum Document {
    /// An App or a Job.
    App(App),
    /// Values several apps share.
    Config(Config),
    /// Values that are sealed.
    Secret(Secret),
    /// Quota and ceilings.
    Namespace(Namespace),
    /// Key-value buckets.
    Store(Store),
    /// Topics of messages.
    Queue(Queue),
    /// Replicated files.
    Volume(Volume),
    /// What holds on every node.
    Cluster(Cluster),
}

impl Document {
    /// Its kind.
    pub fn kind(&self) -> Kind {
        match self {
            Self::App(app) => app.kind(),
            Self::Config(_) => Kind::Config,
            Self::Secret(_) => Kind::Secret,
            Self::Namespace(_) => Kind::Namespace,
            Self::Store(_) => Kind::Store,
            Self::Queue(_) => Kind::Queue,
            Self::Volume(_) => Kind::Volume,
            Self::Cluster(_) => Kind::Cluster,
        }
    }

    /// Its metadata.
    pub fn metadata(&self) -> &Metadata {
        match self {
            Self::App(app) => &app.metadata,
            Self::Config(config) => &config.metadata,
            Self::Secret(secret) => &secret.metadata,
            Self::Namespace(namespace) => &namespace.metadata,
            Self::Store(store) => &store.metadata,
            Self::Queue(queue) => &queue.metadata,
            Self::Volume(volume) => &volume.metadata,
            Self::Cluster(cluster) => &cluster.metadata,
        }
    }

    /// The same, to fill in what a manifest leaves to its reader.
    pub fn metadata_mut(&mut self) -> &mut Metadata {
        match self {
            Self::App(app) => &mut app.metadata,
            Self::Config(config) => &mut config.metadata,
            Self::Secret(secret) => &mut secret.metadata,
            Self::Namespace(namespace) => &mut namespace.metadata,
            Self::Store(store) => &mut store.metadata,
            Self::Queue(queue) => &mut queue.metadata,
            Self::Volume(volume) => &mut volume.metadata,
            Self::Cluster(cluster) => &mut cluster.metadata,
        }
    }

    /// Its canonical JSON, as a server takes it.
    pub fn to_canonical(&self) -> serde_json::Value {
        let form = match self {
            Self::App(app) => serde_json::to_value(app),
            Self::Config(config) => serde_json::to_value(config),
            Self::Secret(secret) => serde_json::to_value(secret),
            Self::Namespace(namespace) => serde_json::to_value(namespace),
            Self::Store(store) => serde_json::to_value(store),
            Self::Queue(queue) => serde_json::to_value(queue),
            Self::Volume(volume) => serde_json::to_value(volume),
            Self::Cluster(cluster) => serde_json::to_value(cluster),
        };
        let mut value = form.expect("a canonical form has string keys only");
        match self {
            Self::Namespace(namespace) => namespace.omitted.write_removals(&mut value["spec"]),
            Self::Cluster(cluster) => cluster.omitted.write_removals(&mut value["spec"]),
            _ => {}
        }
        if self.kind() != Kind::App {
            value["kind"] = self.kind().name().into();
        }
        value
    }

    /// The kinds with which it shares names.
    pub fn name_scope(&self) -> Kind {
        if matches!(self, Self::App(_)) { Kind::App } else { self.kind() }
    }

    /// Unique within [`Self::name_scope`].
    pub(super) fn id(&self) -> AppId {
        let Metadata { namespace, name, .. } = self.metadata();
        AppId { namespace: namespace.clone(), name: name.clone() }
    }
}

/// What a document turned out to be.
#[derive(Default)]
pub(super) struct Outcome {
    /// What it asks for, when nothing is wrong with it.
    pub asked: Option<Document>,
    /// The variables it declares.
    pub vars: Vec<String>,
}

/// Reads `document`, with variables put in and defaults merged, and adds what is wrong to `problems`.
pub(super) fn read(document: &mut Node, given: &BTreeMap<String, String>, problems: &mut Vec<Problem>) -> Outcome {
    let kind = match kind(document) {
        Ok(kind) => kind,
        Err(problem) => {
            problems.push(*problem);
            return Outcome::default();
        }
    };
    let Some(spec) = kind.spec() else {
        problems.push(refuse_kind(kind, document));
        return Outcome::default();
    };
    let mut found = Vec::new();
    let substituted = vars::substitute(document, given, &mut found);
    let about_vars = found.len();
    if kind == Kind::App {
        merge_defaults(document, &mut found);
    }
    let values = walk(document, kind, spec, &mut found);
    let asked = Some(build_object(kind, document, &values, &mut found));
    tidy(&mut found, about_vars, &substituted.failed);
    if kind == Kind::Secret {
        found.iter_mut().for_each(|problem| secret_keys::conceal(problem, document, ""));
    }
    let asked = asked.filter(|_| found.is_empty());
    problems.append(&mut found);
    Outcome { asked, vars: substituted.declared }
}

/// What is right in `document`, as an App. Overlays may still complete it.
pub(super) fn draft_app(document: &mut Node, given: &BTreeMap<String, String>) -> App {
    let mut ignored = Vec::new();
    vars::substitute(document, given, &mut ignored);
    merge_defaults(document, &mut ignored);
    build::app(&walk(document, Kind::App, Kind::App.spec().expect("an App is writable"), &mut ignored))
}

fn kind(document: &Node) -> Result<Kind, Box<Problem>> {
    let words = document.entries().iter().map(|entry| (entry.key.as_str(), &entry.key_place));
    let mut words = words.chain(document.text().map(|text| (text, &document.place)));
    if let Some((name, place)) = words.find_map(|(word, place)| Some((false_space(word)?.1, place))) {
        let problem = Problem::new(Code::E0101, format!("{name} is used where YAML needs a space")).label("not an ordinary space");
        return Err(problem.help(FALSE_SPACE_HELP).span(Some(place.span())).into());
    }
    let Value::Map(_) = &document.value else {
        let problem = Problem::new(Code::E0103, format!("the document must be a map, and this is {}", super::wording::found(document)));
        return Err(problem.help("a manifest starts with   apiVersion: shoal.dev/v1").span(Some(document.place.span())).into());
    };
    let text = |field: &str| document.get(field).and_then(Node::text).unwrap_or_default();
    let (version, name) = (text("apiVersion"), text("kind"));
    let at = |field: &str| Some(document.entry(field).map_or(&document.place, |entry| &entry.node.place).span());
    let example = "apiVersion: shoal.dev/v1";
    if let Some(problem) = kubernetes(version, name) {
        return Err(problem.at("kind").label("a Kubernetes kind").span(at("kind")).into());
    }
    for (field, line) in [("apiVersion", example), ("kind", "kind: App")] {
        if document.get(field).is_none_or(Node::is_null) {
            let problem = Problem::new(Code::E0105, format!("the document has no `{field}`")).label(format!("`{field}` is missing here"));
            return Err(problem.at(field).help(format!("add   {line}")).span(at(field)).into());
        }
    }
    if version != kinds::API_VERSION {
        let problem = Problem::new(Code::E0110, format!("`{version}` is not an apiVersion of shoal")).label("unknown");
        return Err(problem.at("apiVersion").help(format!("write {example}")).span(at("apiVersion")).into());
    }
    kinds::find(name).filter(|kind| kind.name() == name).ok_or_else(|| {
        let meant = kinds::find(name).or_else(|| near(name, kinds::documents().map(Kind::name)).and_then(kinds::find));
        let help = match meant {
            Some(meant) => format!("did you mean `{meant}`?"),
            None => format!("the kinds are {}", kinds::writable_names()),
        };
        Problem::new(Code::E0110, format!("`{name}` is not a kind of shoal")).at("kind").label("unknown").help(help).span(at("kind")).into()
    })
}

/// The sentence for a document that is meant for Kubernetes.
fn kubernetes(version: &str, kind: &str) -> Option<Problem> {
    let foreign = KUBERNETES.iter().find(|(name, _)| *name == kind);
    let group = version.split('/').next().unwrap_or_default();
    let theirs = matches!(group, "v1" | "apps" | "batch" | "autoscaling" | "policy" | "extensions") || group.ends_with(".k8s.io");
    // Kubernetes has these kinds too. An App of `v1` has only a wrong apiVersion.
    let is_shared = |kind: Kind| matches!(kind, Kind::Job | Kind::Secret | Kind::Namespace | Kind::Node | Kind::Event);
    if kinds::find(kind).is_some_and(|kind| !is_shared(kind)) || !theirs && foreign.is_none() {
        return None;
    }
    let named = if version.is_empty() || !theirs { format!("`{kind}`") } else { format!("`{kind}` of `{version}`") };
    let help = match (foreign, kinds::find(kind)) {
        (Some((_, ours)), _) => format!("the equivalent in shoal is {ours}; documents start with   apiVersion: {}", kinds::API_VERSION),
        (None, Some(kind)) => format!("shoal has its own {}: apiVersion: {}", kind.name(), kinds::API_VERSION),
        (None, None) => format!("shoal runs WebAssembly components, declared as   kind: App, apiVersion: {}", kinds::API_VERSION),
    };
    Some(Problem::new(Code::E0109, format!("{named} is a Kubernetes kind, and shoal has its own")).help(help))
}

fn refuse_kind(kind: Kind, document: &Node) -> Problem {
    let span = document.entry("kind").map(|entry| entry.node.place.span());
    let problem = Problem::new(Code::E0106, format!("a {} is written by the cluster only", kind.name()))
        .label("read-only")
        .help(format!("remove the document; `shoal get {}s` shows them", kind.singular()));
    problem.at("kind").span(span)
}

/// Lays each component on a copy of `spec.defaults`.
fn merge_defaults(document: &mut Node, problems: &mut Vec<Problem>) {
    let Some(spec) = document.get_mut("spec") else { return };
    let Some(defaults) = spec.get("defaults").filter(|defaults| !defaults.entries().is_empty()).cloned() else { return };
    let Some(Node { value: Value::Map(components), .. }) = spec.get_mut("components") else { return };
    let copies = defaults.count().saturating_mul(components.len());
    if copies > limits::MANIFEST_NODES_MAX {
        let message = format!("`spec.defaults` expanded for {} components has {copies} values", components.len());
        let problem =
            Problem::new(Code::E0108, message).help(format!("the limit is {}; set fewer values in `defaults`", limits::MANIFEST_NODES_MAX));
        problems.push(problem.at("spec.defaults").span(Some(defaults.place.span())));
        return;
    }
    for component in components {
        let own = std::mem::replace(&mut component.node, defaults.clone());
        if own.get("upstream").is_some_and(|upstream| !upstream.is_null()) {
            upstream::remove_guest_defaults(&mut component.node);
        }
        if own.is_null() || matches!(own.value, Value::Map(_)) {
            tree::merge(&mut component.node, own);
        } else {
            component.node = own;
        }
    }
}

/// Validates every field against the tables. `status` was written by the cluster and is ignored.
fn walk(document: &Node, kind: Kind, spec: &'static Record, problems: &mut Vec<Problem>) -> Json {
    let mut walk = Walk { is_secret: kind == Kind::Secret, ..Walk::default() };
    let mut values = serde_json::Map::new();
    for entry in document.entries() {
        let shape = match entry.key.as_str() {
            "apiVersion" | "kind" | "status" => continue,
            "metadata" => Shape::Record(&kinds::METADATA),
            "spec" => Shape::Record(spec),
            "<<" => {
                let problem = Problem::new(Code::E0102, "unknown field `<<` in the document");
                walk.report(merge_key(problem, ""), &entry.key, &entry.key_place);
                continue;
            }
            key => {
                let help = match near(key, ["apiVersion", "kind", "metadata", "spec"].into_iter()) {
                    Some(near) => format!("did you mean `{near}`?"),
                    None if spec.field(key).is_some() => format!("write spec: {{{key}: …}}"),
                    None => "a document has apiVersion, kind, metadata and spec".to_owned(),
                };
                walk.report(Problem::new(Code::E0102, format!("unknown field `{key}` in the document")).help(help), key, &entry.key_place);
                continue;
            }
        };
        if let Some(value) = walk.entry(shape, entry, &entry.key) {
            values.insert(entry.key.clone(), value);
        }
    }
    let is_needed = |field: &str| field == "metadata" || spec.fields.iter().any(|field| field.required);
    for field in ["metadata", "spec"].into_iter().filter(|field| document.get(field).is_none() && is_needed(field)) {
        let problem =
            Problem::new(Code::E0105, format!("the {} has no `{field}`", kind.name())).label(format!("`{field}` is missing here"));
        walk.report(problem.help(format!("add   {field}: {{…}}")), field, &document.place);
    }
    problems.append(&mut walk.problems);
    Json::Object(values)
}

/// Builds the object from what is right, and checks it. Findings at, below or above a field that has a problem already are dropped.
fn build_object(kind: Kind, document: &Node, values: &Json, problems: &mut Vec<Problem>) -> Document {
    let places = Places::of(document);
    let (asked, findings) = build_and_check(kind, values, &places);
    let reported: Vec<String> = problems.iter().map(|problem| problem.path.clone()).collect();
    let below = |path: &str, other: &str| path == other || path.strip_prefix(other).is_some_and(|rest| rest.starts_with(['.', '[']));
    let known = |path: &str| reported.iter().any(|reported| below(path, reported) || below(reported, path));
    let fresh = findings.into_iter().filter(|finding| !known(&finding.problem.path));
    problems.extend(fresh.map(|Finding { problem, mark }| match mark {
        Mark::Value => places.locate(problem),
        Mark::Key => {
            let span = places.key(&problem.path);
            problem.span(span)
        }
    }));
    asked
}

fn build_and_check(kind: Kind, values: &Json, places: &Places) -> (Document, Vec<Finding>) {
    match kind {
        Kind::Config => {
            let config = build::config(values);
            let findings = objects::config(&config);
            (Document::Config(config), findings)
        }
        Kind::Secret => {
            let secret = build::secret(values);
            let findings = objects::secret(&secret);
            (Document::Secret(secret), findings)
        }
        Kind::Namespace => {
            let namespace = build::namespace(values);
            let findings = objects::namespace(&namespace);
            (Document::Namespace(namespace), findings)
        }
        Kind::Cluster => {
            let cluster = build::cluster(values);
            let findings = objects::cluster(&cluster);
            (Document::Cluster(cluster), findings)
        }
        Kind::Store => {
            let store = build::store(values);
            let findings = super::data::store(&store);
            (Document::Store(store), findings)
        }
        Kind::Queue => {
            let queue = build::queue(values);
            let findings = super::data::queue(&queue);
            (Document::Queue(queue), findings)
        }
        Kind::Volume => {
            let volume = build::volume(values);
            let findings = super::volumes::volume(&volume);
            (Document::Volume(volume), findings)
        }
        Kind::Job => {
            let app = build::job(values);
            let findings = check::app(&app).into_iter().map(|finding| Finding { problem: for_job(finding.problem), ..finding }).collect();
            (Document::App(app), findings)
        }
        Kind::Node | Kind::Member | Kind::Instance | Kind::Revision | Kind::Event | Kind::Component | Kind::Route => {
            unreachable!("a {kind} has no `spec`, and was refused")
        }
        Kind::App => {
            let app = build::app(values);
            let findings = check::app(&app)
                .into_iter()
                .chain(check::doubled_headers(values))
                .chain(resources::explicit_conflicts(&app, places))
                .chain(upstream::written_guest_fields(&app, places))
                .collect();
            (Document::App(app), findings)
        }
    }
}

/// Drops problems that follow from a variable that could not be substituted (reported among the first `about_vars`), and duplicates: what stands once in
/// `defaults` is walked once per component.
fn tidy(problems: &mut Vec<Problem>, about_vars: usize, failed: &HashSet<Span>) {
    let (mut owners, mut index) = (HashMap::new(), 0);
    problems.retain(|problem| {
        index += 1;
        let Some(span) = &problem.span else { return true };
        let follows = index > about_vars && failed.contains(span);
        let field = problem.path.rsplit('.').next().unwrap_or_default().to_owned();
        let owner = owner(&problem.path);
        !follows && *owners.entry((problem.code.clone(), field, span.clone())).or_insert_with(|| owner.clone()) == owner
    });
}

/// The component a path leads into, or the field at that depth.
fn owner(path: &str) -> String {
    path.split('.').take(3).collect::<Vec<_>>().join(".")
}

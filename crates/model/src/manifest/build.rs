//! Objects from the values the walk found. Fills in defaults and normalizes hosts, methods and rules. Must never report a problem: the walk has reported what is
//! missing or wrong, and it holds its default here.

use std::collections::{BTreeMap, BTreeSet};

use serde::de::DeserializeOwned;
use serde_json::{Map, Value as Json, json};

use super::{
    host,
    job::task_resources,
    policies::normal_origin,
    upstream,
    walk::{default_of, entries},
};
use crate::{
    app::{App, AppSpec, Component, Dependency, FileMount, Resources, Source},
    cluster::{CLUSTER, Cluster},
    egress::EgressRule,
    id::Digest,
    job::{JOB, task_component},
    kinds::{
        BUILD, COMPONENT, METADATA, Metadata, QUOTA, RESOURCES, SECRET,
        shape::{Record, Shape},
    },
    object::{Config, ConfigSpec, Limits, Namespace, NamespaceSpec, Secret, SecretSpec, ValueSource},
    omitted::Omitted,
    quantity::Millis,
    queue::{QUEUE_SPEC, Queue},
    reuse::{REUSE, Reuse},
    rollout::{ROLLOUT, RolloutSpec, Strategy},
    routing::route::{Route, RouteAuth},
    scale::{AutoScale, Concurrency, Scale},
    store::{STORE, Store},
    volume::{VOLUME, Volume},
};

/// The app whose document holds `values`.
pub(super) fn app(values: &Json) -> App {
    let components = entries(&values["spec"]["components"]);
    let components: BTreeMap<_, _> =
        components.filter_map(|(name, component)| Some((name.parse().ok()?, self::component(component)))).collect();
    let written = &values["spec"]["rollout"];
    let mut rollout = rollout(written);
    if written.get("autoRollback").is_none() && components.values().any(|component| component.volume.is_some()) {
        rollout.auto_rollback = false;
    }
    let mut app = App { metadata: metadata(values), spec: AppSpec { components, rollout, job: None } };
    upstream::fill_in_max_body(&mut app, &values["spec"]["components"]);
    super::plain_http::fill_in(&mut app, &values["spec"]["components"]);
    app
}

/// The app that stores the Job whose document holds `values`.
pub(super) fn job(values: &Json) -> App {
    let spec = &values["spec"];
    let mut task = component(spec);
    task.resources = task_resources(&task.resources);
    let mut own = complete(&JOB, spec);
    own.retain(|name, _| name != "vars" && COMPONENT.field(name).is_none());
    own.extend(spec["resources"].get("cpuTime").map(|time| ("cpuTime".to_owned(), time.clone())));
    let components = BTreeMap::from([(task_component(), task)]);
    App { metadata: metadata(values), spec: AppSpec { components, rollout: RolloutSpec::default(), job: Some(parse(own)) } }
}

fn rollout(values: &Json) -> RolloutSpec {
    let mut rollout: RolloutSpec = read(&ROLLOUT, values);
    if !rollout.steps.is_empty() && values.get("strategy").is_none() {
        rollout.strategy = Strategy::Canary;
    }
    rollout
}

fn metadata(values: &Json) -> Metadata {
    read(&METADATA, &values["metadata"])
}

fn component(values: &Json) -> Component {
    let mut fields = complete(&COMPONENT, values);
    // These have another form in a manifest.
    let files: Vec<FileMount> = values["files"].as_array().into_iter().flatten().map(file).collect();
    let config_from = fields.get("config").filter(|config| config.is_string()).cloned();
    fields.remove("source");
    fields.insert("files".into(), json!(files));
    fields.insert("uses".into(), entries(&values["uses"]).map(|(key, one)| (key.clone(), json!(dependency(one)))).collect());
    fields.insert("scale".into(), json!(scale(&values["scale"])));
    fields.insert("resources".into(), json!(resources(&values["resources"])));
    if let Some(name) = config_from {
        fields.remove("config");
        fields.insert("configFrom".into(), name);
    }
    let mut component: Component = parse(fields);
    if component.upstream.is_some() {
        component.resources = upstream::limits(&limits(&values["resources"])).resources();
    } else {
        component.source = values["source"].as_str().map(source).unwrap_or_default();
    }
    if let (Scale::Auto(auto), Some(_), None) = (&mut component.scale, &component.volume, values["scale"].get("max")) {
        auto.max = auto.min.max(1);
    }
    for (index, route) in component.routes.iter_mut().enumerate() {
        normalize(route);
        if values["routes"][index]["auth"] == "none" {
            route.auth = RouteAuth::Public;
        }
    }
    component.egress.allow = rules(component.egress.allow);
    component.reuse = match component.listen {
        Some(_) if component.upstream.is_none() => Some(listening_reuse(&values["reuse"], component.resources.max_in_flight)),
        _ => component.reuse.filter(|reuse| *reuse != Reuse::default()),
    };
    component
}

/// `reuse` with the fields that the manifest has `written`, and otherwise as in a container: one process that lasts and takes all requests.
fn listening_reuse(written: &Json, max_in_flight: u32) -> Reuse {
    let mut values = json!({"mode": "concurrent", "sandboxes": 1, "maxConcurrent": max_in_flight.max(1), "maxRequests": 0});
    entries(written).for_each(|(name, value)| values[name] = value.clone());
    read(&REUSE, &values)
}

/// Brings a route into the form that gateways compare.
fn normalize(route: &mut Route) {
    route.host = host::normal(&route.host);
    route.methods.iter_mut().for_each(|method| method.make_ascii_uppercase());
    route.methods.sort();
    route.methods.dedup();
    route.headers = lower_case_names(std::mem::take(&mut route.headers));
    route.response_headers = lower_case_names(std::mem::take(&mut route.response_headers));
    route.allow_headers.iter_mut().for_each(|name| name.make_ascii_lowercase());
    route.https = route.https.filter(|_| !route.has_needless_https());
    route.cors.iter_mut().flat_map(|cors| &mut cors.origins).for_each(|origin| *origin = normal_origin(origin));
}

fn lower_case_names(headers: BTreeMap<String, String>) -> BTreeMap<String, String> {
    headers.into_iter().map(|(name, value)| (name.to_ascii_lowercase(), value)).collect()
}

/// In order and once each: the order has no meaning.
fn rules(mut rules: Vec<EgressRule>) -> Vec<EgressRule> {
    rules.sort();
    rules.dedup();
    rules
}

fn source(text: &str) -> Source {
    match text.parse::<Digest>() {
        Ok(digest) => Source::Digest { digest, from: text.to_owned() },
        Err(_) if crate::remote::is_remote(text) => Source::Remote(text.to_owned()),
        Err(_) => Source::File(text.to_owned()),
    }
}

fn dependency(values: &Json) -> Dependency {
    Dependency {
        source: source(values["source"].as_str().unwrap_or_default()),
        build: values.get("build").map(|build| read(&BUILD, build)),
        export: values["export"].as_str().map(str::to_owned),
        inherit: serde_json::from_value(values["inherit"].clone()).unwrap_or_default(),
    }
}

fn file(values: &Json) -> FileMount {
    let text = |name: &str| values[name].as_str().unwrap_or_default();
    FileMount { source: source(text("from")), to: text("to").to_owned() }
}

fn scale(values: &Json) -> Scale {
    let number = |value: &Json| value.as_u64().map(|number| u32::try_from(number).unwrap_or(u32::MAX));
    if let Some(instances) = number(&values["replicas"]) {
        return Scale::Fixed { instances };
    }
    if ["min", "max", "target", "stabilize"].iter().any(|name| values.get(name).is_some()) {
        let default = AutoScale::default();
        let concurrency = match &values["target"]["concurrency"] {
            Json::String(share) => Concurrency::Percent(share.trim_end_matches('%').parse().unwrap_or(u32::MAX)),
            count => number(count).map_or(default.concurrency, Concurrency::Requests),
        };
        return Scale::Auto(AutoScale {
            min: number(&values["min"]).unwrap_or(default.min),
            max: number(&values["max"]).unwrap_or(default.max),
            concurrency,
            down_after: values["stabilize"]["down"].as_u64().map_or(default.down_after, Millis),
        });
    }
    if values["perNode"] == true { Scale::PerNode } else { Scale::Unset }
}

/// What an instance may use: the fields that `values` sets, and the defaults of the rest.
fn resources(values: &Json) -> Resources {
    limits(values).resources()
}

/// The fields of `resources` that `values` sets.
fn limits(values: &Json) -> Limits {
    parse(flat(values))
}

impl Default for Resources {
    fn default() -> Self {
        let mut values = Map::new();
        for field in RESOURCES.fields {
            let inner = field.shape.record().map(|record| Json::Object(complete(record, &Json::Null)));
            values.extend(inner.or_else(|| default_of(field).cloned()).map(|value| (field.name.to_owned(), value)));
        }
        parse(flat(&Json::Object(values)))
    }
}

impl Default for RolloutSpec {
    fn default() -> Self {
        rollout(&Json::Null)
    }
}

impl Default for Reuse {
    fn default() -> Self {
        read(&REUSE, &Json::Null)
    }
}

/// `resources` of a manifest without the level of `queue`.
pub(super) fn flat(values: &Json) -> Map<String, Json> {
    let mut flat: Map<String, Json> = entries(values).map(|(name, value)| (name.clone(), value.clone())).collect();
    if let Some(queue) = flat.remove("queue") {
        flat.extend(
            [("queueLength", "length"), ("queueWait", "wait")]
                .iter()
                .filter_map(|(flat, name)| queue.get(name).map(|value| ((*flat).to_owned(), value.clone()))),
        );
    }
    flat
}

/// The Config whose document holds `values`.
pub(super) fn config(values: &Json) -> Config {
    Config { metadata: metadata(values), spec: ConfigSpec { data: given(&values["spec"]["data"]).collect() } }
}

/// The Secret whose document holds `values`.
pub(super) fn secret(values: &Json) -> Secret {
    let mut fields = complete(&SECRET, &values["spec"]);
    let kind = fields.remove("type").and_then(|kind| serde_json::from_value(kind).ok()).unwrap_or_default();
    Secret { metadata: metadata(values), spec: SecretSpec { kind, data: given(&values["spec"]["data"]).collect() } }
}

/// The Store whose document holds `values`.
pub(super) fn store(values: &Json) -> Store {
    Store { metadata: metadata(values), spec: read(&STORE, &values["spec"]) }
}

/// The Queue whose document holds `values`.
pub(super) fn queue(values: &Json) -> Queue {
    Queue { metadata: metadata(values), spec: read(&QUEUE_SPEC, &values["spec"]) }
}

/// The Volume whose document holds `values`.
pub(super) fn volume(values: &Json) -> Volume {
    Volume { metadata: metadata(values), spec: read(&VOLUME, &values["spec"]) }
}

/// The Cluster whose document holds `values`.
pub(super) fn cluster(values: &Json) -> Cluster {
    Cluster { metadata: metadata(values), spec: read(&CLUSTER, &values["spec"]), omitted: Omitted::of_cluster(&values["spec"]) }
}

/// The Namespace whose document holds `values`.
pub(super) fn namespace(values: &Json) -> Namespace {
    let spec = &values["spec"];
    let texts = |list: &Json| Some(list.as_array()?.iter().filter_map(Json::as_str).map(str::to_ascii_lowercase).collect::<BTreeSet<_>>());
    let hosts = spec["hosts"].as_array().map(|hosts| hosts.iter().filter_map(Json::as_str).map(host::normal).collect());
    let egress = texts(&spec["egress"]["allowed"]).map(|list| rules(list.iter().filter_map(|rule| rule.parse().ok()).collect()));
    let interfaces = texts(&spec["interfaces"]["allowed"]);
    let spec = NamespaceSpec { quota: read(&QUOTA, &spec["quota"]), limits: limits(&spec["limits"]), hosts, egress, interfaces };
    Namespace { metadata: metadata(values), spec, omitted: Omitted::of_namespace(&values["spec"]) }
}

fn given(values: &Json) -> impl Iterator<Item = (String, ValueSource)> {
    entries(values).map(|(key, value)| {
        let given = match value {
            Json::String(text) => ValueSource::Text(text.clone()),
            other => match (other["fromFile"].as_str(), other["fromEnv"].as_str()) {
                (Some(file), _) => ValueSource::File { from_file: file.to_owned() },
                (None, Some(variable)) => ValueSource::Env { from_env: variable.to_owned() },
                (None, None) => ValueSource::Missing {},
            },
        };
        (key.clone(), given)
    })
}

/// The struct that `record` declares, from `values` and its defaults.
pub(super) fn read<T: DeserializeOwned>(record: &'static Record, values: &Json) -> T {
    parse(complete(record, values))
}

pub(super) fn parse<T: DeserializeOwned>(fields: Map<String, Json>) -> T {
    serde_json::from_value(Json::Object(fields)).expect("the walk checked every field against the shape of its struct's member")
}

/// `values` in canonical form: defaults filled in, fields that are not in effect left out.
pub(super) fn complete(record: &'static Record, values: &Json) -> Map<String, Json> {
    let value = |field: &'static crate::kinds::shape::Field| match values.get(field.name).or_else(|| default_of(field)) {
        Some(value) if field.omit_default && Some(value) == default_of(field) => None,
        Some(value) => canonical(field.shape, value),
        None => field.required.then(|| placeholder(field.shape)),
    };
    record.fields.iter().filter_map(|field| Some((field.name.to_owned(), value(field)?))).collect()
}

/// The canonical form of a value; none for one that means the same as leaving it out.
pub(super) fn canonical(shape: Shape, value: &Json) -> Option<Json> {
    match (shape, value) {
        (Shape::Record(record), _) => Some(Json::Object(complete(record, value))),
        (Shape::WordOr(_, record), Json::Object(_)) => Some(complete(record, value)).filter(|fields| !fields.is_empty()).map(Json::Object),
        // The first word means none.
        (Shape::WordOr(words, _), _) => value.as_str().filter(|word| words.first() != Some(word)).map(Into::into),
        (Shape::List(inner) | Shape::OneOrList(inner), Json::Array(items)) => {
            Some(items.iter().filter_map(|item| canonical(*inner, item)).collect())
        }
        (Shape::Map(inner) | Shape::Names(inner), Json::Object(entries)) => {
            let values = entries.iter().filter_map(|(key, value)| Some((key.clone(), canonical(*inner, value)?)));
            Some(Json::Object(values.collect()))
        }
        _ => Some(value.clone()),
    }
}

/// Stands for a required value that is missing, so that the rest can be checked.
fn placeholder(shape: Shape) -> Json {
    match shape {
        Shape::Name | Shape::Link => json!(crate::id::DEFAULT_NAMESPACE),
        Shape::Record(record) => Json::Object(complete(record, &Json::Null)),
        Shape::Integer { min, .. } => json!(min),
        Shape::List(_) => json!([]),
        Shape::Map(_) | Shape::Names(_) | Shape::Settings => json!({}),
        _ => json!(""),
    }
}

//! An app as a manifest again. Owns the shortest form: what holds its default is left out, and what is printed parses to the same app.

use serde_json::{Map, Value as Json, json};

use super::{
    build::{canonical, parse},
    job::printed_spec,
    resources::fields,
    upstream, vars,
    walk::default_of,
};
use crate::{
    app::{App, Component, Dependency, FileMount, Source},
    cluster::{CLUSTER, Cluster},
    id::Name,
    job::{JOB, TASK_COMPONENT},
    kinds::{
        API_VERSION, COMPONENT, DEPENDENCY, Kind, METADATA, Metadata, QUEUE, QUOTA, RESOURCES,
        shape::{Field, Record, Shape},
    },
    object::{Config, Limits, Namespace, NamespaceSpec},
    quantity::{Bytes, CpuMillis, Millis},
    queue::{QUEUE_SPEC, Queue},
    rollout::ROLLOUT,
    scale::{AutoScale, Concurrency, Scale},
    store::{STORE, Store},
    syntax::yaml,
    volume::{VOLUME, Volume},
};

/// `app` as YAML that can be applied again. A source that is resolved stands as its digest.
pub fn to_yaml(app: &App) -> String {
    yaml::write(&to_value(app, &Limits::default()))
}

/// The same as [`to_yaml`], as JSON in the shape of a manifest that means this also in a namespace with `limits`.
pub fn to_value(app: &App, limits: &Limits) -> Json {
    let component = |(name, component): (&Name, &Component)| (name.to_string(), self::component(app, component, limits));
    let components: Map<String, Json> = app.spec.components.iter().map(component).collect();
    if let (Some(job), Some(Json::Object(task))) = (&app.spec.job, components.get(TASK_COMPONENT)) {
        return document(Kind::Job, &app.metadata, printed_spec(task.clone(), printed(&JOB, &json!(job)), job));
    }
    let mut spec = json!({"components": components});
    super::plain_http::write_exceptions(app, &mut spec["components"]);
    if !app.spec.rollout.is_usual() {
        spec["rollout"] = Json::Object(printed(&ROLLOUT, &json!(app.spec.rollout)));
    }
    document(Kind::App, &app.metadata, spec)
}

/// `scale` as a manifest has it; nothing where the manifest does not say.
fn scale(scale: &Scale) -> Option<Json> {
    match scale {
        Scale::Unset => None,
        Scale::PerNode => Some(json!({"perNode": true})),
        Scale::Fixed { instances } => Some(json!({"replicas": instances})),
        Scale::Auto(AutoScale { min, max, concurrency, down_after }) => {
            let (mut out, usual) = (json!({"min": min, "max": max}), AutoScale::default());
            if *concurrency != usual.concurrency {
                let concurrency = match concurrency {
                    Concurrency::Requests(requests) => json!(requests),
                    Concurrency::Percent(percent) => json!(format!("{percent}%")),
                };
                out["target"] = json!({"concurrency": concurrency});
            }
            if *down_after != usual.down_after {
                out["stabilize"] = json!({"down": down_after.to_string()});
            }
            Some(out)
        }
    }
}

/// `config` as YAML that can be applied again.
pub fn config_to_yaml(config: &Config) -> String {
    yaml::write(&config_to_value(config))
}

/// The same as [`config_to_yaml`], as JSON in the shape of a manifest.
pub fn config_to_value(config: &Config) -> Json {
    document(Kind::Config, &config.metadata, json!({"data": config.spec.data}))
}

/// `store` as JSON in the shape of a manifest.
pub fn store_to_value(store: &Store) -> Json {
    document(Kind::Store, &store.metadata, Json::Object(printed(&STORE, &json!(store.spec))))
}

/// `queue` as JSON in the shape of a manifest.
pub fn queue_to_value(queue: &Queue) -> Json {
    document(Kind::Queue, &queue.metadata, Json::Object(printed(&QUEUE_SPEC, &json!(queue.spec))))
}

/// `volume` as JSON in the shape of a manifest.
pub fn volume_to_value(volume: &Volume) -> Json {
    document(Kind::Volume, &volume.metadata, Json::Object(printed(&VOLUME, &json!(volume.spec))))
}

/// `cluster` as JSON in the shape of a manifest.
pub fn cluster_to_value(cluster: &Cluster) -> Json {
    document(Kind::Cluster, &cluster.metadata, Json::Object(printed(&CLUSTER, &json!(cluster.spec))))
}

/// `namespace` as YAML that can be applied again.
pub fn namespace_to_yaml(namespace: &Namespace) -> String {
    yaml::write(&namespace_to_value(namespace))
}

/// The same as [`namespace_to_yaml`], as JSON in the shape of a manifest.
pub fn namespace_to_value(namespace: &Namespace) -> Json {
    let NamespaceSpec { quota, limits, hosts, egress, interfaces } = &namespace.spec;
    let mut spec = Map::new();
    for (name, fields) in [("quota", printed(&QUOTA, &json!(quota))), ("limits", self::limits(limits))] {
        if !fields.is_empty() {
            spec.insert(name.into(), Json::Object(fields));
        }
    }
    spec.extend(hosts.as_ref().map(|hosts| ("hosts".to_owned(), json!(hosts))));
    spec.extend(egress.as_ref().map(|rules| ("egress".to_owned(), json!({"allowed": rules}))));
    spec.extend(interfaces.as_ref().map(|names| ("interfaces".to_owned(), json!({"allowed": names}))));
    document(Kind::Namespace, &namespace.metadata, Json::Object(spec))
}

fn document(kind: Kind, metadata: &Metadata, spec: Json) -> Json {
    let mut document = json!({"apiVersion": API_VERSION, "kind": kind.name(), "metadata": self::metadata(metadata), "spec": spec});
    escape(&mut document);
    document
}

fn metadata(metadata: &Metadata) -> Json {
    Json::Object(printed(&METADATA, &json!(metadata)))
}

fn component(app: &App, component: &Component, limits: &Limits) -> Json {
    let canonical = json!(component);
    let value = |field: &'static Field| match field.name {
        // These have another form in a manifest.
        "source" => component.upstream.is_none().then(|| source(&component.source).into()),
        // An upstream has its own default for `maxBody`, so a plan must show the value.
        "routes" if app.behind(component).upstream.is_some() => {
            let mut routes = printed_value(field, &canonical["routes"])?;
            for (index, route) in component.routes.iter().enumerate() {
                routes[index]["maxBody"] = route.max_body.to_string().into();
            }
            Some(routes)
        }
        // `listen` has its own defaults.
        "reuse" if component.listen.is_some() => {
            let mut reuse = printed_value(field, canonical.get("reuse")?)?;
            ["maxConcurrent", "maxRequests"].into_iter().for_each(|name| reuse[name] = canonical["reuse"][name].clone());
            Some(reuse)
        }
        "files" => {
            let file = |file: &FileMount| json!({"from": source(&file.source), "to": file.to});
            (!component.files.is_empty()).then(|| component.files.iter().map(file).collect())
        }
        "uses" => (!component.uses.is_empty()).then(|| component.uses.iter().map(|(key, one)| (key.clone(), dependency(one))).collect()),
        "config" if component.config_from.is_some() => Some(json!({"config": component.config_from})),
        "scale" => scale(&component.scale),
        "resources" => Some(self::limits(&set(component, limits))).filter(|fields| !fields.is_empty()).map(Json::Object),
        _ => printed_value(field, canonical.get(field.name)?),
    };
    Json::Object(COMPONENT.fields.iter().filter_map(|field| Some((field.name.to_owned(), value(field)?))).collect())
}

fn dependency(dependency: &Dependency) -> Json {
    let mut fields = Json::Object(printed(&DEPENDENCY, &json!(dependency)));
    fields["source"] = source(&dependency.source).into();
    fields
}

fn source(source: &Source) -> String {
    source.digest().map_or_else(|| source.written().to_owned(), |digest| digest.to_string())
}

/// The fields of `canonical` as a manifest writes them, without those that hold their defaults.
fn printed(record: &'static Record, canonical: &Json) -> Map<String, Json> {
    let value = |field: &'static Field| printed_value(field, canonical.get(field.name)?);
    record.fields.iter().filter_map(|field| Some((field.name.to_owned(), value(field)?))).collect()
}

fn printed_value(field: &'static Field, value: &Json) -> Option<Json> {
    let is_default = match default_of(field) {
        Some(default) => canonical(field.shape, default).as_ref() == Some(value),
        None => value.as_array().is_some_and(Vec::is_empty) || value.as_object().is_some_and(Map::is_empty),
    };
    (field.printed || !is_default).then(|| shown(field.shape, value))
}

/// A canonical value as a manifest writes it: `30s`, `64Mi`.
fn shown(shape: Shape, value: &Json) -> Json {
    match (shape, value) {
        (Shape::Record(record) | Shape::WordOr(_, record), Json::Object(_)) => Json::Object(printed(record, value)),
        (Shape::WordOr([none, ..], _), Json::Null) => json!(none),
        (Shape::List(inner) | Shape::OneOrList(inner), Json::Array(items)) => items.iter().map(|item| shown(*inner, item)).collect(),
        (Shape::Map(inner) | Shape::Names(inner), Json::Object(entries)) => {
            Json::Object(entries.iter().map(|(key, value)| (key.clone(), shown(*inner, value))).collect())
        }
        (Shape::Duration, Json::Number(millis)) => json!(Millis(millis.as_u64().unwrap_or_default()).to_string()),
        (Shape::Size, Json::Number(bytes)) => json!(Bytes(bytes.as_u64().unwrap_or_default()).to_string()),
        (Shape::Cpu, Json::Number(millis)) => {
            json!(CpuMillis(millis.as_u64().and_then(|millis| u32::try_from(millis).ok()).unwrap_or_default()).to_string())
        }
        _ => value.clone(),
    }
}

/// What a manifest in a namespace with `limits` has to set so that `component` gets its resources: what differs from the built-in defaults, so that it means the
/// same elsewhere, and what would be something else there.
fn set(component: &Component, limits: &Limits) -> Limits {
    let applicable = |limits: &Limits| if component.upstream.is_some() { upstream::limits(limits) } else { limits.clone() };
    let built_in = fields(&applicable(&Limits::default()).resources());
    let limits = fields(&applicable(limits));
    let is_set = |name: &String, value: &Json| built_in.get(name) != Some(value) || limits.get(name).is_some_and(|limit| limit != value);
    parse(fields(&component.resources).into_iter().filter(|(name, value)| is_set(name, value)).collect())
}

/// `limits` as a manifest writes them.
fn limits(limits: &Limits) -> Map<String, Json> {
    let flat = fields(limits);
    let value = |field: &'static Field, name: &str| Some((field.name.to_owned(), shown(field.shape, flat.get(name)?)));
    let queue = || -> Map<String, Json> {
        QUEUE.fields.iter().zip(["queueLength", "queueWait"]).filter_map(|(field, name)| value(field, name)).collect()
    };
    let field = |field: &'static Field| match field.name {
        "queue" => Some(queue()).filter(|queue| !queue.is_empty()).map(|queue| (field.name.to_owned(), Json::Object(queue))),
        name => value(field, name),
    };
    RESOURCES.fields.iter().filter_map(field).collect()
}

/// What looks like a variable was text: it is printed so that it stays text.
fn escape(value: &mut Json) {
    match value {
        Json::String(text) => *text = vars::escape(text),
        Json::Array(items) => items.iter_mut().for_each(escape),
        Json::Object(fields) => fields.values_mut().for_each(escape),
        _ => {}
    }
}

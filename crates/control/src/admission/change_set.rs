//! The changes of a request against the state. Namespaces, Configs, Secrets, Stores, Queues and Volumes come before apps, so that an app
//! can reference an object from the same request. Seals Secrets and skips unchanged ones.

use api::v1::{ApiRole, Change as Difference, ErrorDetail, Outcome, PlannedValue, Principal, ValueAnswer};
use inspect::Inspection;
use model::{
    app::Metadata,
    cluster::{CLUSTER_NAME, Cluster},
    difference,
    id::{Index, Name, ObjectId},
    kinds::Kind,
    manifest::{self, Document},
    object::{Config, ConfigSpec, Namespace, Secret, ValueSource},
    problem::Problem,
    queue::Queue,
    store::Store,
    volume::Volume,
};
use serde_json::{Value, json};
use state::{
    Applied, ConfigRecord, NamespaceRecord, PutOutcome, SecretRecord, State,
    command::{Change, Deploy, DeployScaled, ObjectMetadata, PutCluster, PutSecret, PutVolume, SecretKind},
};
use transport::ClusterKey;

use crate::admission::{
    documents::{ValidatedApp, ValidatedRequest},
    jobs, links, objects, principal, protections, providers, route_policies, scaling,
    secret_values::{self, SecretValues},
    stores,
};
use crate::version_gate;

#[derive(Debug)]
pub struct ChangeSet {
    /// Each with the index of its document: first the objects that apps reference, then the apps.
    pub changes: Vec<(usize, Change)>,
    /// The objects behind the changes that are no apps, in the same order.
    objects: Vec<ObjectDifference>,
    /// Secrets that need no write.
    unchanged: Vec<ObjectDifference>,
}

/// A Config, Secret or Namespace.
#[derive(Debug, Clone)]
struct ObjectDifference {
    kind: Kind,
    name: String,
    /// The version before; 0 for a new object.
    version: Index,
    changes: Vec<Difference>,
}

/// Whether `principal` may make `request`.
///
/// # Errors
/// E0421 with the missing permission.
pub fn authorize(principal: &Principal, request: &ValidatedRequest) -> Result<(), ErrorDetail> {
    request.apps.iter().try_for_each(|one| principal::check_namespace(principal, &one.app.metadata.namespace))?;
    request.values.iter().try_for_each(|(_, document)| match document {
        Document::Namespace(namespace) => {
            principal::authorize(principal, ApiRole::Admin, "change a Namespace")?;
            principal::check_namespace(principal, &namespace.metadata.name)
        }
        Document::Cluster(_) if principal.namespace.is_some() => {
            Err(principal::cluster_scope_denied(principal, "the Cluster", "use a token that is not bound to a namespace"))
        }
        Document::Cluster(_) => principal::authorize(principal, ApiRole::Admin, "change the Cluster"),
        // A plan shows whether a guessed value is right, so comparing needs the same role as writing.
        Document::Secret(secret) => {
            principal::authorize(principal, ApiRole::Deployer, "compare the values of a Secret")?;
            principal::check_namespace(principal, &secret.metadata.namespace)
        }
        other => principal::check_namespace(principal, &other.metadata().namespace),
    })
}

/// Compares `request` with `state`.
///
/// # Errors
/// Every Secret whose values do not fit its type, every link without a target, and every field that a node in the
/// cluster does not support.
pub fn build(key: &ClusterKey, state: &State, request: &ValidatedRequest) -> Result<ChangeSet, ErrorDetail> {
    let mut change_set = ChangeSet { changes: Vec::new(), objects: Vec::new(), unchanged: Vec::new() };
    let mut problems = Vec::new();
    let mut values: Vec<&(usize, Document)> = request.values.iter().collect();
    values.sort_by_key(|(_, document)| apply_order(document));
    for (number, document) in values {
        let (named, change) = match document {
            Document::Config(config) => put_config(state, config),
            Document::Namespace(namespace) => put_namespace(state, namespace),
            Document::Secret(secret) => match put_secret(key, state, secret) {
                Ok(put) => put,
                Err(problem) => {
                    problems.push((*number, *problem));
                    continue;
                }
            },
            Document::Store(store) => put_store(state, store),
            Document::Queue(queue) => put_queue(state, queue),
            Document::Volume(volume) => put_volume(state, volume),
            Document::Cluster(cluster) => put_cluster(state, cluster),
            Document::App(_) => continue,
        };
        match change {
            Some(change) => {
                change_set.changes.push((*number, change));
                change_set.objects.push(named);
            }
            None => change_set.unchanged.push(named),
        }
    }
    let unsupported = |one: &ValidatedApp| Some((one.document, version_gate::unsupported_app(state, || deploy(one).frozen)?));
    problems.extend(request.apps.iter().filter_map(unsupported));
    problems.extend(request.apps.iter().filter_map(|one| Some((one.document, jobs::other_kind(state, &one.app)?))));
    problems.extend(unresolved_links(state, request));
    problems.extend(providers::problems(state, request));
    problems.extend(route_policies::problems(state, request));
    problems.extend(protections::open_below_other_apps(state, request));
    problems.extend(protections::open_since_serving(state, request));
    change_set.changes.extend(deploy_changes(state, request));
    if problems.is_empty() { Ok(change_set) } else { Err(ErrorDetail::problems(problems)) }
}

/// The links and triggers in `request` that lead to nothing, each with the index of its document.
pub fn unresolved_links(state: &State, request: &ValidatedRequest) -> Vec<(usize, Problem)> {
    [links::unresolved_links(state, request), stores::unresolved_links(state, request)].concat()
}

/// The changes of the apps in `request`.
pub fn deploy_changes(state: &State, request: &ValidatedRequest) -> Vec<(usize, Change)> {
    let change = |one: &ValidatedApp| {
        let deploy = deploy(one);
        let scale = scaling::scale_on_apply(state, &one.app);
        if scale.is_empty() { Change::Deploy(deploy) } else { Change::DeployScaled(DeployScaled { deploy, scale }) }
    };
    request.apps.iter().map(|one| (one.document, change(one))).collect()
}

/// An object comes after those that limit it, and after those that it may refer to.
fn apply_order(document: &Document) -> u8 {
    match document {
        Document::Cluster(_) => 0,
        Document::Namespace(_) => 1,
        Document::Config(_) => 2,
        Document::Secret(_) => 3,
        Document::Store(_) => 4,
        Document::Queue(_) => 5,
        Document::Volume(_) => 6,
        Document::App(_) => 7,
    }
}

pub(crate) fn deploy(checked: &ValidatedApp) -> Deploy {
    let mut deploy = Deploy::of(&checked.app).expect("a checked app has a digest for every source");
    for component in &mut deploy.frozen.spec.components {
        let facts = checked.inspections.iter().find(|(name, _)| *name == component.name).and_then(|(_, facts)| facts.as_deref());
        component.imports = facts.and_then(|facts| facts.as_ref().ok()).map(Inspection::grantable_interfaces).unwrap_or_default();
    }
    deploy
}

fn put_config(state: &State, config: &Config) -> (ObjectDifference, Option<Change>) {
    let known = state.config(&config.id());
    let before = known.map_or(Value::Null, |known| manifest::config_to_value(&config_of(known)));
    let changes = differences(before, manifest::config_to_value(config));
    let named = ObjectDifference {
        kind: Kind::Config,
        name: config.id().to_string(),
        version: known.map(|known| known.version).unwrap_or_default(),
        changes,
    };
    (named, objects::put_config(config).map(Change::PutConfig))
}

fn put_store(state: &State, store: &Store) -> (ObjectDifference, Option<Change>) {
    let known = state.store(&store.id());
    let before = known.map(|known| Store { metadata: metadata(&known.id, &known.metadata, known.version), spec: known.spec() });
    let changes = differences(before.as_ref().map_or(Value::Null, manifest::store_to_value), manifest::store_to_value(store));
    let version = known.map(|known| known.version).unwrap_or_default();
    let change = match &store.spec.provider {
        Some(provider) => Change::PutProvidedStore(stores::put_store(store), providers::command(provider)),
        None => Change::PutStore(stores::put_store(store)),
    };
    (ObjectDifference { kind: Kind::Store, name: store.id().to_string(), version, changes }, Some(change))
}

fn put_queue(state: &State, queue: &Queue) -> (ObjectDifference, Option<Change>) {
    let known = state.queue(&queue.id());
    let before = known.map(|known| Queue { metadata: metadata(&known.id, &known.metadata, known.version), spec: known.spec() });
    let changes = differences(before.as_ref().map_or(Value::Null, manifest::queue_to_value), manifest::queue_to_value(queue));
    let version = known.map(|known| known.version).unwrap_or_default();
    let change = match &queue.spec.provider {
        Some(provider) => Change::PutProvidedQueue(stores::put_queue(queue), providers::command(provider)),
        None => Change::PutQueue(stores::put_queue(queue)),
    };
    (ObjectDifference { kind: Kind::Queue, name: queue.id().to_string(), version, changes }, Some(change))
}

fn put_volume(state: &State, volume: &Volume) -> (ObjectDifference, Option<Change>) {
    let known = state.volume(&volume.id());
    let before = known.map(|known| Volume { metadata: metadata(&known.id, &known.metadata, known.version), spec: known.spec() });
    let changes = differences(before.as_ref().map_or(Value::Null, manifest::volume_to_value), manifest::volume_to_value(volume));
    let version = known.map(|known| known.version).unwrap_or_default();
    let change = Change::PutVolume(PutVolume {
        id: volume.id(),
        metadata: objects::described(&volume.metadata),
        max_bytes: volume.spec.max_bytes.0,
        provider: volume.spec.provider.as_ref().map(providers::command),
        expected_version: volume.metadata.resource_version,
    });
    (ObjectDifference { kind: Kind::Volume, name: volume.id().to_string(), version, changes }, Some(change))
}

fn put_cluster(state: &State, cluster: &Cluster) -> (ObjectDifference, Option<Change>) {
    let known = state.settings();
    let before = known.map_or(Value::Null, |_| manifest::cluster_to_value(&cluster_of(state)));
    let changes = differences(before, manifest::cluster_to_value(cluster));
    let version = known.map(|known| known.version).unwrap_or_default();
    let Cluster { metadata, spec, .. } = cluster;
    let put = PutCluster { metadata: objects::described(metadata), spec: spec.to_text(), expected_version: metadata.resource_version };
    let rules = spec.logins.iter().map(|rule| rule.digest()).collect();
    let change = if spec.logins.is_empty() { Change::PutCluster(put) } else { Change::PutClusterWithLogins(put, rules) };
    (ObjectDifference { kind: Kind::Cluster, name: CLUSTER_NAME.to_owned(), version, changes }, Some(change))
}

/// The Cluster object; the default with version 0 until one is applied.
pub fn cluster_of(state: &State) -> Cluster {
    let id = ObjectId { namespace: Name::default_namespace(), name: CLUSTER_NAME.parse().expect("it is a name") };
    let (described, version) = state.settings().map(|known| (known.metadata.clone(), known.version)).unwrap_or_default();
    Cluster { metadata: metadata(&id, &described, version), spec: state.cluster_spec(), omitted: Default::default() }
}

fn put_namespace(state: &State, namespace: &Namespace) -> (ObjectDifference, Option<Change>) {
    let name = &namespace.metadata.name;
    let known = state.namespace(name);
    let before = known.map_or(Value::Null, |known| manifest::namespace_to_value(&namespace_of(known)));
    let changes = differences(before, manifest::namespace_to_value(namespace));
    let version = known.map(|known| known.version).unwrap_or_default();
    (ObjectDifference { kind: Kind::Namespace, name: name.to_string(), version, changes }, Some(objects::put_namespace(namespace)))
}

fn put_secret(key: &ClusterKey, state: &State, secret: &Secret) -> Result<(ObjectDifference, Option<Change>), Box<Problem>> {
    let id = secret.id();
    let kind = SecretKind::from(secret.spec.kind);
    let data = secret_values::encode(secret.spec.data.iter().filter_map(|(key, value)| Some((key, value.text()?))));
    if let Some(problem) = secret_values::type_problem(&id, kind, &data.0) {
        return Err(problem.into());
    }
    let known = state.secret(&id);
    let newest = known.and_then(|known| secret_values::open(key, known, known.versions.last()?.number));
    let described = objects::described(&secret.metadata);
    let version = known.map(|known| known.version).unwrap_or_default();
    let changes =
        differences(known.map_or(Value::Null, stored_secret_document), requested_secret_document(secret, newest.as_deref(), &data));
    let named = ObjectDifference { kind: Kind::Secret, name: id.to_string(), version, changes };
    let expected = secret.metadata.resource_version;
    let is_so = known.is_some_and(|known| (known.kind, &known.metadata) == (kind, &described)) && newest.as_deref() == Some(&*data);
    if is_so && expected.is_none_or(|expected| expected == version) {
        return Ok((named, None));
    }
    let change = PutSecret {
        sealed: secret_values::seal(key, &id, known, &data.0),
        id,
        metadata: Some(described),
        kind,
        keys: data.0.keys().cloned().collect(),
        // A value is sealed for one version and cannot be opened as another one. A concurrent write must therefore be a
        // conflict, even if the caller expects no version.
        expected_version: expected.or(Some(version)),
    };
    Ok((named, Some(Change::PutSecret(change))))
}

/// The idempotency key of `request`: the caller's key and a keyed hash of its Secrets. Sealing is randomized, so the
/// sealed values cannot show whether a retry has the same ones.
pub fn idempotency_key(key: &ClusterKey, asker: &str, request: &ValidatedRequest) -> String {
    let secrets = request.values.iter().filter_map(|(number, document)| match document {
        Document::Secret(secret) => Some((number, secret)),
        _ => None,
    });
    secrets.fold(asker.to_owned(), |asker, (number, secret)| {
        let data = secret_values::encode(secret.spec.data.iter().filter_map(|(key, value)| Some((key, value.text()?))));
        secret_values::idempotency_key(
            key,
            &asker,
            &(number, &data.0, SecretKind::from(secret.spec.kind).as_str(), metadata_value(&secret.metadata)),
        )
    })
}

/// A stored Secret as a manifest, with a placeholder for each value.
fn stored_secret_document(record: &SecretRecord) -> Value {
    let keys = record.versions.last().into_iter().flat_map(|newest| &newest.keys);
    let data: serde_json::Map<String, Value> = keys.map(|key| (key.clone(), json!("(its value)"))).collect();
    let metadata = metadata(&record.id, &record.metadata, record.version);
    json!({"metadata": metadata_value(&metadata), "spec": {"type": record.kind.as_str(), "data": data}})
}

/// A requested Secret as a manifest. Changed values have a different placeholder.
fn requested_secret_document(secret: &Secret, newest: Option<&SecretValues>, data: &SecretValues) -> Value {
    let word = |key: &String, value: &String| match newest.and_then(|newest| newest.0.get(key)) {
        Some(before) if before != value => json!("(another value)"),
        _ => json!("(its value)"),
    };
    let data: serde_json::Map<String, Value> = data.0.iter().map(|(key, value)| (key.clone(), word(key, value))).collect();
    json!({"metadata": metadata_value(&secret.metadata), "spec": {"type": secret.spec.kind.as_str(), "data": data}})
}

fn metadata_value(metadata: &Metadata) -> Value {
    let bare = Config { metadata: metadata.clone(), spec: ConfigSpec { data: Default::default() } };
    manifest::config_to_value(&bare)["metadata"].take()
}

fn differences(before: Value, after: Value) -> Vec<Difference> {
    difference::document_changes(before, after).into_iter().map(Difference::from).collect()
}

fn config_of(record: &ConfigRecord) -> Config {
    let data = record.data.iter().map(|(key, value)| (key.clone(), ValueSource::Text(value.clone()))).collect();
    Config { metadata: metadata(&record.id, &record.metadata, record.version), spec: ConfigSpec { data } }
}

fn namespace_of(record: &NamespaceRecord) -> Namespace {
    let id = ObjectId { namespace: Name::default_namespace(), name: record.name.clone() };
    Namespace { metadata: metadata(&id, &record.metadata, record.version), spec: record.spec(), omitted: Default::default() }
}

fn metadata(id: &ObjectId, described: &ObjectMetadata, version: Index) -> Metadata {
    let ObjectMetadata { labels, annotations, protected } = described.clone();
    Metadata { name: id.name.clone(), namespace: id.namespace.clone(), labels, annotations, protected, resource_version: Some(version) }
}

impl ChangeSet {
    /// The results for Configs, Secrets and Namespaces.
    pub fn value_answers(&self, applied: &[Applied]) -> Vec<ValueAnswer> {
        let done = self.outcomes(applied).map(|(named, outcome, version)| ValueAnswer {
            kind: named.kind.to_string(),
            name: named.name.clone(),
            outcome,
            version,
            warnings: Vec::new(),
        });
        done.collect()
    }

    /// The same for a plan.
    pub fn planned_values(&self, applied: &[Applied]) -> Vec<PlannedValue> {
        let planned = self.outcomes(applied).map(|(named, outcome, _)| PlannedValue {
            kind: named.kind.to_string(),
            name: named.name.clone(),
            outcome,
            version: named.version,
            changes: named.changes.clone(),
            warnings: Vec::new(),
        });
        planned.collect()
    }

    fn outcomes<'a>(&'a self, applied: &'a [Applied]) -> impl Iterator<Item = (&'a ObjectDifference, Outcome, Index)> {
        let put = self.objects.iter().zip(applied).filter_map(|(named, applied)| match applied {
            Applied::Put { version, outcome, .. } => Some((named, outcome_of(*outcome), *version)),
            _ => None,
        });
        put.chain(self.unchanged.iter().map(|named| (named, Outcome::Unchanged, named.version)))
    }
}

fn outcome_of(outcome: PutOutcome) -> Outcome {
    match outcome {
        PutOutcome::Created => Outcome::Created,
        PutOutcome::Changed => Outcome::Changed,
        PutOutcome::Unchanged => Outcome::Unchanged,
    }
}

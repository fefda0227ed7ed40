//! Admission of Stores, Queues and Volumes, and of the links, triggers and mounts that use them. What they name must exist, and is not
//! deleted while it is in use.

use std::collections::BTreeMap;

use model::{
    Code,
    app::{App, Component},
    data_parts::{DataKind, Part, declared, used_parts},
    id::{ComponentId, Name, ObjectId},
    manifest::near,
    problem::Problem,
    quantity::Bytes,
    queue::{Queue, Topic, TopicId},
    store::{BucketId, Store},
    volume,
};
use state::{
    State,
    command::{BucketLimits, PutQueue, PutStore, TopicLimits},
};
use storage::{Contents, command::FAILED_MESSAGES_SCHEMA};

use crate::admission::{
    documents::{ValidatedApp, ValidatedRequest},
    objects,
    parse_revision::ParseRevision,
    volumes,
};

/// The parts of the object `id` with their `maxBytes`, if it exists.
pub fn parts(kind: DataKind, state: &State, id: &ObjectId) -> Option<BTreeMap<Name, Bytes>> {
    match kind {
        DataKind::Store => Some(state.store(id)?.spec().buckets.into_iter().map(|(name, bucket)| (name, bucket.max_bytes)).collect()),
        DataKind::Queue => Some(state.queue(id)?.spec().topics.into_iter().map(|(name, topic)| (name, topic.max_bytes)).collect()),
        DataKind::Volume => Some([(volume::part_name(), Bytes(state.volume(id)?.max_bytes))].into()),
    }
}

/// The id of the data of `part`.
pub fn id_of(part: &Part, state: &State) -> Option<u64> {
    match part.kind {
        DataKind::Store => Some(state.store(&part.object)?.buckets.get(&part.name)?.id),
        DataKind::Queue => Some(state.queue(&part.object)?.topics.get(&part.name)?.id),
        DataKind::Volume => Some(state.volume(&part.object)?.bucket),
    }
}

/// The keys or messages of `part`, and their bytes. Failed messages count up to their own `maxBytes`, which they may exceed for a time.
pub fn usage(part: &Part, state: &State, storage: &dyn Contents) -> (u64, u64) {
    let usage = match part.kind {
        DataKind::Store => state.bucket(&BucketId { store: part.object.clone(), bucket: part.name.clone() }).map(|bucket| {
            let usage = storage.usage(bucket.id);
            (usage.keys, usage.bytes)
        }),
        DataKind::Queue => state.topic(&TopicId { queue: part.object.clone(), topic: part.name.clone() }).map(|topic| {
            let stats = storage.topic_stats(topic.id, Default::default());
            let failed = storage.failed_stats(topic.id);
            (stats.messages + failed.messages, stats.bytes.max(failed.bytes.min(topic.limits.max_bytes)))
        }),
        DataKind::Volume => state.volume(&part.object).map(|volume| {
            let usage = storage.usage(volume.bucket);
            (usage.keys, usage.bytes)
        }),
    };
    usage.unwrap_or_default()
}

pub fn put_store(store: &Store) -> PutStore {
    let buckets = store.spec.buckets.iter();
    let limits =
        buckets.map(|(name, bucket)| (name.clone(), BucketLimits { ttl_ms: bucket.ttl.map(|ttl| ttl.0), max_bytes: bucket.max_bytes.0 }));
    PutStore {
        id: store.id(),
        metadata: objects::described(&store.metadata),
        buckets: limits.collect(),
        expected_version: store.metadata.resource_version,
    }
}

pub fn put_queue(queue: &Queue) -> PutQueue {
    let limits = |topic: &Topic| TopicLimits { retention_ms: topic.retention.map(|retention| retention.0), max_bytes: topic.max_bytes.0 };
    PutQueue {
        id: queue.id(),
        metadata: objects::described(&queue.metadata),
        topics: queue.spec.topics.iter().map(|(name, topic)| (name.clone(), limits(topic))).collect(),
        expected_version: queue.metadata.resource_version,
    }
}

/// The Stores and Queues of `request`: the index of the document, the object, and its parts with their `maxBytes`.
fn requested(request: &ValidatedRequest) -> impl Iterator<Item = (usize, DataKind, ObjectId, BTreeMap<Name, Bytes>)> {
    request.values.iter().filter_map(|(number, document)| declared(document).map(|(kind, id, parts)| (*number, kind, id, parts)))
}

/// The index of the document of a Store or a Queue.
pub fn document_of(request: &ValidatedRequest, kind: DataKind, id: &ObjectId) -> Option<usize> {
    requested(request).find(|(_, of, object, _)| (*of, object) == (kind, id)).map(|(number, ..)| number)
}

/// The links and triggers in `request` without a bucket or topic, each with the index of its document.
pub fn unresolved_links(state: &State, request: &ValidatedRequest) -> Vec<(usize, Problem)> {
    let parts_of = |part: &Part| {
        let requested = requested(request).find(|(_, kind, id, _)| (*kind, id) == (part.kind, &part.object));
        requested.map(|(.., parts)| parts).or_else(|| parts(part.kind, state, &part.object))
    };
    let mut problems = Vec::new();
    for one in &request.apps {
        for (name, component) in &one.app.spec.components {
            problems.extend(unsupported_drop(state, &one.app, name, component).map(|problem| (one.document, problem)));
            for (part, [object_field, part_field]) in used_parts(component, &one.app.metadata.namespace) {
                let [kind, noun, _] = part.kind.words();
                let (field, missing, help) = match parts_of(&part) {
                    Some(known) if known.contains_key(&part.name) => continue,
                    Some(known) => {
                        let names: Vec<&str> = known.keys().map(Name::as_str).collect();
                        (part_field, noun, format!("the {kind} `{}` has: {}", part.object.name, names.join(", ")))
                    }
                    None => {
                        let spec = match part.kind {
                            DataKind::Volume => "maxBytes: 64Mi".to_owned(),
                            DataKind::Store | DataKind::Queue => format!("{noun}s: {{{}: {{}}}}", part.name),
                        };
                        let content = format!("metadata: {{name: {}}}, spec: {{{spec}}}", part.object.name);
                        let known = object_names(state, request, &part);
                        let near = near(part.object.name.as_str(), known.iter().map(Name::as_str));
                        let add = near.map_or_else(|| "add".to_owned(), |near| format!("did you mean `{near}`? Otherwise add"));
                        (object_field, kind, format!("{add} the document   {{apiVersion: shoal.dev/v1, kind: {kind}, {content}}}"))
                    }
                };
                let problem = Problem::new(Code::E0402, format!("component `{name}` uses the {part}, which does not exist"));
                let problem = problem.at(format!("spec.components.{name}.{field}")).label(format!("no such {missing}")).help(help);
                let is_volume_of_job = one.app.spec.job.is_some() && part.kind == DataKind::Volume;
                problems.push((one.document, if is_volume_of_job { model::manifest::for_job(problem) } else { problem }));
            }
        }
    }
    problems
}

/// E0414 for `deadLetter: none` while a server would look for a topic of that name, and give the consumer no messages.
fn unsupported_drop(state: &State, app: &App, name: &Name, component: &Component) -> Option<Problem> {
    let trigger = component.message_trigger().filter(|trigger| trigger.drops_failed() && !state.has_schema(FAILED_MESSAGES_SCHEMA))?;
    let topic = TopicId::new(&app.metadata.namespace, &trigger.from, trigger.dead_letter.as_ref()?);
    let problem = Problem::new(Code::E0414, format!("`deadLetter: none` of component `{name}` needs shoal 0.6 on every server"));
    let problem = problem.at(format!("spec.components.{name}.triggers.messages.deadLetter"));
    state
        .topic(&topic)
        .is_none()
        .then(|| problem.help("upgrade the servers first, or leave it out: until then, failed messages are dropped"))
}

/// E0402 if a bucket or topic of `earlier`, a revision that is to return, has been deleted since.
pub fn deleted_part_problem(state: &State, earlier: &App) -> Option<Problem> {
    earlier.spec.components.iter().find_map(|(name, component)| {
        let (part, _) = used_parts(component, &earlier.metadata.namespace).into_iter().find(|(part, _)| id_of(part, state).is_none())?;
        let message = format!("in that revision component `{name}` uses the {part}, which no longer exists");
        Some(Problem::new(Code::E0402, message).help("declare it again, or apply the earlier code with the current links"))
    })
}

/// The names of the objects of the kind and the namespace of `part`, stored or in `request`.
fn object_names(state: &State, request: &ValidatedRequest, part: &Part) -> Vec<Name> {
    let stored: Vec<ObjectId> = match part.kind {
        DataKind::Store => state.stores().map(|store| store.id.clone()).collect(),
        DataKind::Queue => state.queues().map(|queue| queue.id.clone()).collect(),
        DataKind::Volume => state.volumes().map(|volume| volume.id.clone()).collect(),
    };
    let requested = requested(request).filter(|(_, kind, ..)| *kind == part.kind).map(|(_, _, id, _)| id);
    requested.chain(stored).filter(|id| id.namespace == part.object.namespace).map(|id| id.name).collect()
}

/// The parts that `request` removes or makes smaller, each with the index of its document and its new `maxBytes`.
pub fn reduced_parts(state: &State, request: &ValidatedRequest) -> Vec<(usize, Part, Option<Bytes>)> {
    let mut reduced = Vec::new();
    for (number, kind, object, after) in requested(request) {
        for (name, before) in parts(kind, state, &object).unwrap_or_default() {
            let max_bytes = after.get(&name).copied();
            if max_bytes.is_none_or(|max_bytes| max_bytes < before) {
                reduced.push((number, Part { kind, object: object.clone(), name }, max_bytes));
            }
        }
    }
    reduced
}

/// E0417 if a component uses `part` in a revision that gets requests or may get them again. `applied` replaces those that never served.
pub fn use_problem(state: &State, parsed: ParseRevision<'_>, part: &Part, applied: &[ValidatedApp]) -> Option<Problem> {
    if part.kind == DataKind::Volume {
        return volumes::use_problem(state, &part.object);
    }
    let namespace = &part.object.namespace;
    let apps = state.apps().filter(|app| app.id.namespace == *namespace && !app.is_deleting);
    let apps = apps.filter(|app| app.serving.is_some() || applied.iter().all(|one| one.app.id() != app.id));
    let revisions = apps.flat_map(|app| app.reachable_revisions().filter_map(|number| state.revision(&app.id, number)));
    // Most apps have neither. Skips parsing them.
    let revisions = revisions.filter(|revision| revision.frozen.has_links() || revision.frozen.has_triggers());
    let component: ComponentId = revisions.filter_map(parsed).find_map(|app| {
        let mut components = app.spec.components.iter();
        let found = components.find(|(_, component)| used_parts(component, namespace).iter().any(|(used, _)| used == part));
        found.map(|(name, _)| app.id().component(name.clone()))
    })?;
    let problem = Problem::new(Code::E0417, format!("the {part} is still in use by component `{component}`"));
    Some(problem.at(part.list_path()).help(format!(
        "keep the {} until the app `{}` is applied without its link or trigger and that release has ended, or delete the app",
        part.kind.words()[1],
        component.app.name
    )))
}

/// E0417 if an apply would delete what `part` holds, or set a `max_bytes` below it: the memory stays taken, and must stay booked.
pub fn data_problem(part: &Part, (count, bytes): (u64, u64), max_bytes: Option<Bytes>) -> Option<Problem> {
    let [_, noun, content] = part.kind.words();
    let id = format!("{}/{}", part.object.name, part.name);
    let Some(max_bytes) = max_bytes else {
        let message = format!("the {part} is missing in the manifest, and removing it would delete its {content}: it holds {count}");
        let clear = if part.kind == DataKind::Store { format!("shoal store rm {id} --all") } else { format!("shoal queue purge {id}") };
        let help = format!("put the {noun} back, or empty it first:   {clear}{}", part.object.namespace.within());
        return (count > 0).then(|| Problem::new(Code::E0417, message).at(part.list_path()).help(help));
    };
    let problem = Problem::new(Code::E0417, format!("the {part} holds {bytes} bytes, more than its new `maxBytes` of {max_bytes}"));
    let at =
        if part.kind == DataKind::Volume { "spec.maxBytes".to_owned() } else { format!("{}.{}.maxBytes", part.list_path(), part.name) };
    (bytes > max_bytes.0).then(|| problem.at(at).help(format!("delete {content} first")))
}

//! Admission of Stores and of links to them: a link needs its bucket, and a bucket in use stays.

use model::{
    app::App,
    id::{AppId, ComponentId, ObjectId},
    manifest::Document,
    problem::Problem,
    store::{BucketId, Store},
};
use state::{
    State,
    command::{BucketLimits, PutStore},
};

use crate::admission::{
    documents::{ValidatedApp, ValidatedRequest},
    objects,
    parse_revision::ParseRevision,
};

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

fn requested_stores(request: &ValidatedRequest) -> impl Iterator<Item = (usize, &Store)> {
    request.values.iter().filter_map(|(number, document)| match document {
        Document::Store(store) => Some((*number, store)),
        _ => None,
    })
}

/// The links in `request` without a bucket, each with the index of its document.
pub fn unresolved_links(state: &State, request: &ValidatedRequest) -> Vec<(usize, Problem)> {
    let buckets_of = |id: &ObjectId| -> Option<Vec<String>> {
        match requested_stores(request).find(|(_, store)| store.id() == *id) {
            Some((_, store)) => Some(store.spec.buckets.keys().map(ToString::to_string).collect()),
            None => state.store(id).map(|store| store.buckets.keys().map(ToString::to_string).collect()),
        }
    };
    let mut problems = Vec::new();
    for one in &request.apps {
        for (name, component) in &one.app.spec.components {
            for (link, target) in &component.links.store {
                let bucket = target.bucket_in(&one.app.metadata.namespace);
                let (field, label, help) = match buckets_of(&bucket.store) {
                    Some(known) if known.iter().any(|known| known == target.bucket.as_str()) => continue,
                    Some(known) => ("bucket", "no such bucket", format!("the Store `{}` has: {}", target.to, known.join(", "))),
                    None => {
                        let metadata = format!("metadata: {{name: {}}}", target.to);
                        let spec = format!("spec: {{buckets: {{{}: {{}}}}}}", target.bucket);
                        ("to", "no such Store", format!("add the document   {{apiVersion: shoal.dev/v1, kind: Store, {metadata}, {spec}}}"))
                    }
                };
                let message = format!("the link `{link}` of component `{name}` leads to the bucket `{bucket}`, which does not exist");
                let problem = Problem::new("E0402", message).at(format!("spec.components.{name}.links.store.{link}.{field}"));
                problems.push((one.document, problem.label(label).help(help)));
            }
        }
    }
    problems
}

/// The buckets that the Stores in `request` no longer have, each with the index of its document.
pub fn removed_buckets(state: &State, request: &ValidatedRequest) -> Vec<(usize, BucketId)> {
    let of_store = |(number, store): (usize, &Store)| {
        let known = state.store(&store.id()).into_iter().flat_map(|known| known.buckets.keys());
        let removed = known.filter(|name| !store.spec.buckets.contains_key(*name));
        removed.map(|name| (number, BucketId { store: store.id(), bucket: name.clone() })).collect::<Vec<_>>()
    };
    requested_stores(request).flat_map(of_store).collect()
}

/// A component that links to `bucket` in its wanted or its serving revision. Skips the apps in `replaced`.
pub fn linking_component(state: &State, parsed: ParseRevision<'_>, bucket: &BucketId, replaced: &[ValidatedApp]) -> Option<ComponentId> {
    let is_replaced = |id: &AppId| replaced.iter().any(|one| one.app.id() == *id);
    let apps = state.apps().filter(|app| app.id.namespace == bucket.store.namespace && !app.is_deleting && !is_replaced(&app.id));
    let revisions = apps.flat_map(|app| [Some(app.wanted), app.serving].into_iter().filter_map(|number| state.revision(&app.id, number?)));
    // Most apps have no links. Skips parsing them.
    let mut linking = revisions.filter(|revision| revision.frozen.canonical.contains("\"links\"")).filter_map(parsed);
    linking.find_map(|app| component_with_link(&app, bucket))
}

fn component_with_link(app: &App, bucket: &BucketId) -> Option<ComponentId> {
    let mut components = app.spec.components.iter();
    let found =
        components.find(|(_, component)| component.links.store.values().any(|link| link.bucket_in(&app.metadata.namespace) == *bucket));
    found.map(|(name, _)| app.id().component(name.clone()))
}

/// E0417 for a bucket that would be deleted while `component` links to it.
pub fn linked_problem(bucket: &BucketId, component: &ComponentId) -> Problem {
    let problem = Problem::new("E0417", format!("the bucket `{bucket}` is still in use: component `{component}` links to it"));
    problem.at("spec.buckets").help(format!("apply the app `{}` without the link first, or delete it", component.app.name))
}

/// E0417 for a bucket that an apply would delete with its keys.
pub fn data_loss_problem(bucket: &BucketId, keys: u64) -> Problem {
    let message = format!("the bucket `{bucket}` is missing in the manifest, and removing it would delete its keys: it holds {keys}");
    let clear = format!("shoal store rm {bucket} --all{}", bucket.store.namespace.within());
    Problem::new("E0417", message).at("spec.buckets").help(format!("put the bucket back, or empty it first:   {clear}"))
}

//! Stores and their keys in the API. Nothing here deletes data unless the request asks for it.

use std::sync::Arc;

use api::v1::{DeleteStoreQuery, List, StoreView, WriteAnswer};
use axum::{
    Extension,
    body::Body,
    extract::{Path, Request, State},
    response::Response,
};
use control::{
    admission::{caller::Caller, documents::ValidatedRequest, principal, proposal::ChangeRequest, providers, stores},
    views::object_views::{self, Stored},
};
use futures_util::future::join_all;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use model::{
    Code,
    data_parts::{DataKind, Part},
    id::{Digest, ObjectId},
    problem::chain,
    store::BucketId,
};
use serde::Deserialize;
use state::{
    Provided, StoreRecord,
    command::{Change, DeleteObject},
};
use storage::{
    StoreError, Summary,
    http::{DataRequest, bucket::serve},
    limits::VALUE_BYTES_MAX,
    wire::Target,
};

use super::{apps::Selection, values::object_id};
use crate::{
    api_error::ApiError,
    clock,
    context::ServerContext,
    extract::{JsonResponse, Query},
    limits::{READ_BARRIER_MAX, STORAGE_BARRIER_MAX},
};

/// Segments of the path before the key.
const SEGMENTS_BEFORE_KEY: usize = 9;

#[derive(Deserialize)]
pub(crate) struct BucketPath {
    namespace: String,
    name: String,
    bucket: String,
}

pub(crate) async fn list(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Query(selection): Query<Selection>,
) -> Result<JsonResponse<List<StoreView>>, ApiError> {
    let namespace = principal::listed_namespace(&caller.principal, selection.namespace)?;
    let state = context.state();
    let records = state.stores().filter(|record| namespace.as_ref().is_none_or(|namespace| record.id.namespace == *namespace));
    Ok(JsonResponse(List { resource_version: state.index(), items: views(&context, records.collect()).await, next: None }))
}

pub(crate) async fn read(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Path(names): Path<(String, String)>,
) -> Result<JsonResponse<StoreView>, ApiError> {
    let id = object_id(&caller, names)?;
    let state = context.state();
    let view = views(&context, state.store(&id).into_iter().collect()).await.pop();
    view.map(JsonResponse).ok_or_else(|| ApiError::not_found(&format!("store `{id}`")))
}

async fn views(context: &ServerContext, records: Vec<&StoreRecord>) -> Vec<StoreView> {
    let provided = records.iter().map(|record| record.provided()).collect();
    views_of(context, provided, |position, stored| object_views::store(records[position], stored)).await
}

/// Calls `view` for each of some Stores, Queues or Volumes with its position and what is known of its data. `provided` has one item for each.
pub(super) async fn views_of<V>(
    context: &ServerContext,
    provided: Vec<Option<Provided<'_>>>,
    view: impl Fn(usize, Stored<'_>) -> V,
) -> Vec<V> {
    let (member, state) = (&context.stores.member, &context.state());
    let has_embedded = provided.iter().any(Option::is_none);
    let embedded = async {
        let consensus = if has_embedded { member.current_within(STORAGE_BARRIER_MAX).await.ok() } else { None };
        consensus.map(|consensus| (consensus.state(), member.status(&consensus)))
    };
    let mut summaries = Vec::new();
    for provided in &provided {
        summaries.push(async move { Some(member.databases.summary(state, provided.as_ref()?).await) });
    }
    let (embedded, summaries) = tokio::join!(embedded, join_all(summaries));
    let unknown = Stored { now: clock::now(), ..Stored::default() };
    let one = |(position, summary): (usize, &Option<Result<Summary, StoreError>>)| match (summary, &embedded) {
        (Some(Ok(summary)), _) => view(position, Stored { contents: Some(summary), ..unknown }),
        (Some(Err(error)), _) => view(position, Stored { error: Some(error), ..unknown }),
        (None, Some((stored, group))) => view(position, Stored { contents: Some(&stored.0), group: Some(group), ..unknown }),
        (None, None) => view(position, unknown),
    };
    summaries.iter().enumerate().map(one).collect()
}

pub(crate) async fn delete(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Path(names): Path<(String, String)>,
    Query(query): Query<DeleteStoreQuery>,
) -> Result<JsonResponse<WriteAnswer>, ApiError> {
    delete_object(&context, &caller, (DataKind::Store, object_id(&caller, names)?), query).await
}

/// Deletes a Store or a Queue that no component uses.
pub(super) async fn delete_object(
    context: &ServerContext,
    caller: &Caller,
    (kind, id): (DataKind, ObjectId),
    query: DeleteStoreQuery,
) -> Result<JsonResponse<WriteAnswer>, ApiError> {
    let state = context.state();
    for name in control::admission::stores::parts(kind, &state, &id).unwrap_or_default().into_keys() {
        let part = Part { kind, object: id.clone(), name };
        if let Some(problem) = stores::use_problem(&state, &|revision| context.apps.get(revision), &part, &[]) {
            return Err(ApiError::of_problem(problem));
        }
        if !query.with_data
            && let (count @ 1.., _) = usage(context, &state, &part).await?
        {
            let [kind, _, content] = kind.words();
            let message = format!("deleting the {kind} `{id}` would delete its {content}: the {part} holds {count}");
            let command = format!("shoal delete {} {} --with-data{}", kind.to_lowercase(), id.name, id.namespace.within());
            return Err(ApiError::new(Code::E0417, message, format!("to delete it with all data:   {command}")));
        }
    }
    let delete = DeleteObject { id, expected_version: query.expect };
    let change = if kind == DataKind::Store { Change::DeleteStore(delete) } else { Change::DeleteQueue(delete) };
    let written = context.write_queue.write(ChangeRequest::change(caller, "", clock::now(), change)).await?;
    Ok(JsonResponse(WriteAnswer { index: written.index, version: None }))
}

/// Refuses a request that removes a bucket or topic that holds data or that an app uses, or that makes one smaller than its data. Adding or
/// removing a provider removes them all.
pub(crate) async fn check_reduced_parts(context: &ServerContext, state: &state::State, request: &ValidatedRequest) -> Result<(), ApiError> {
    let mut problems = Vec::new();
    for (document, part, max_bytes) in stores::reduced_parts(state, request) {
        let in_use =
            stores::use_problem(state, &|revision| context.apps.get(revision), &part, &request.apps).filter(|_| max_bytes.is_none());
        let problem = match in_use {
            Some(problem) => Some(problem),
            None => stores::data_problem(&part, usage(context, state, &part).await?, max_bytes),
        };
        problems.extend(problem.map(|problem| (document, problem)));
    }
    for (document, part) in providers::moved_parts(state, request) {
        let obstacle = match usage(context, state, &part).await? {
            // What a component wrote after this look would be lost.
            (0, _) => stores::use_problem(state, &|revision| context.apps.get(revision), &part, &[]).map(|problem| problem.message),
            (_, bytes) if part.kind == DataKind::Volume => Some(format!("the {part} holds {bytes} bytes")),
            (count, _) => Some(format!("the {part} holds {count}")),
        };
        problems.extend(obstacle.map(|obstacle| (document, providers::move_problem(&part, &obstacle))));
    }
    if problems.is_empty() { Ok(()) } else { Err(ApiError::problems(problems)) }
}

async fn usage(context: &ServerContext, state: &state::State, part: &Part) -> Result<(u64, u64), StoreError> {
    let summary = context.stores.member.summary(state, stores::id_of(part, state).as_slice(), READ_BARRIER_MAX).await?;
    Ok(stores::usage(part, state, &summary))
}

/// Every server must derive the same session from a repeated request, also a server that has not yet applied the creation of the bucket.
/// It may still know an earlier bucket of that name. Stores work without a leader of the control plane, so a known bucket is then enough.
async fn bucket_number(context: &ServerContext, id: &BucketId) -> Result<Option<u64>, StoreError> {
    match (context.replica.consensus.read_barrier(STORAGE_BARRIER_MAX).await, context.state().bucket(id)) {
        (Err(error), None) => Err(StoreError::Unavailable(chain(&error))),
        (_, bucket) => Ok(bucket.map(|bucket| bucket.id)),
    }
}

/// The HTTP form of a bucket.
pub(crate) async fn keys(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Path(path): Path<BucketPath>,
    request: Request,
) -> Result<Response, ApiError> {
    let store = object_id(&caller, (path.namespace, path.name))?;
    let bucket = path.bucket.parse().map_err(|error: model::id::InvalidId| ApiError::new(Code::E0408, error.to_string(), ""))?;
    let (head, body) = request.into_parts();
    let body = Limited::new(body, VALUE_BYTES_MAX).collect().await.map_err(|error| match error.is::<LengthLimitError>() {
        true => StoreError::TooLarge(format!("a value has at most {VALUE_BYTES_MAX} bytes")),
        false => StoreError::Invalid(format!("the body was interrupted: {error}")),
    });
    let body = body?.to_bytes();
    let id = BucketId { store, bucket };
    let mut bucket = context.store_client.target(Target::Bucket(id.clone()));
    if let Some(key) = caller.idempotency_key.as_ref().filter(|_| !head.method.is_safe()) {
        // A bucket that was created again, or another condition, makes it another write.
        let number = bucket_number(&context, &id).await?;
        let conditions = ["if-match", "if-none-match"].map(|name| head.headers.get(name));
        let request =
            format!("{:?} {key:?} {} {} {} {number:?} {conditions:?}", caller.principal.name, head.method, head.uri, Digest::of(&body));
        bucket = bucket.idempotent(*Digest::of(request.as_bytes()).0.first_chunk().expect("a digest has 32 bytes"));
    }
    let key = head.uri.path().splitn(SEGMENTS_BEFORE_KEY + 1, '/').nth(SEGMENTS_BEFORE_KEY).unwrap_or_default();
    let request =
        DataRequest { method: &head.method, path: key, query: head.uri.query().unwrap_or_default(), headers: &head.headers, body };
    Ok(serve(&bucket, request).await.map(Body::from))
}

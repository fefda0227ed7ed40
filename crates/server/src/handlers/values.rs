//! Configs, secrets, namespaces, the Cluster and the audit log. Secrets are encrypted before they are written, and responses never contain a value.

use std::sync::Arc;

use api::v1::{
    AuditQuery, AuditView, ConfigRequest, ConfigView, List, NamespaceView, SecretPatch, SecretRequest, SecretView, SettingsView,
    WriteAnswer,
};
use axum::{
    Extension,
    extract::{Path, State},
};
use control::admission::{
    caller::Caller,
    change_set,
    conflict_retry::ConflictRetry,
    principal,
    proposal::{ChangeRequest, WriteOutcome},
    route_certificates::{CertificateChecker, certificate_view},
    route_policies, secret_values,
};
use data_encoding::BASE64;
use model::{
    Code,
    id::{Index, Name, ObjectId},
    object::SecretType,
};
use serde::{Deserialize, Serialize};
use state::{
    Applied, ConfigRecord, NamespaceRecord, SecretRecord,
    command::{Change, DeleteNamespace, DeleteObject, PutConfig, PutSecret, SecretKind},
};
use utoipa::ToSchema;

use super::apps::Selection;
use crate::{
    api_error::ApiError,
    clock,
    context::ServerContext,
    extract::{Json, JsonResponse, Query},
};

/// The version that is deleted.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Expectation {
    /// Refuse unless the object still has this version.
    #[serde(default)]
    #[schema(value_type = Option<u64>)]
    expect: Option<Index>,
}

pub(crate) async fn configs(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Query(selection): Query<Selection>,
) -> Result<JsonResponse<List<ConfigView>>, ApiError> {
    let namespace = principal::listed_namespace(&caller.principal, selection.namespace)?;
    let state = context.state();
    let within = |record: &&ConfigRecord| namespace.as_ref().is_none_or(|namespace| record.id.namespace == *namespace);
    let items = state.configs().filter(within).map(control::views::object_views::config).collect();
    Ok(JsonResponse(List { resource_version: state.index(), items, next: None }))
}

pub(crate) async fn config(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Path(names): Path<(String, String)>,
) -> Result<JsonResponse<ConfigView>, ApiError> {
    let id = object_id(&caller, names)?;
    context
        .state()
        .config(&id)
        .map(control::views::object_views::config)
        .map(JsonResponse)
        .ok_or_else(|| ApiError::not_found(&format!("config `{id}`")))
}

pub(crate) async fn put_config(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Path(names): Path<(String, String)>,
    Json(request): Json<ConfigRequest>,
) -> Result<JsonResponse<WriteAnswer>, ApiError> {
    let id = object_id(&caller, names)?;
    let change = Change::PutConfig(PutConfig { id, metadata: None, data: request.data, expected_version: request.expect });
    let written = context.write_queue.write(ChangeRequest::change(&caller, "", clock::now(), change)).await?;
    Ok(JsonResponse(write_answer(&written)))
}

pub(crate) async fn delete_config(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Path(names): Path<(String, String)>,
    Query(Expectation { expect }): Query<Expectation>,
) -> Result<JsonResponse<WriteAnswer>, ApiError> {
    let change = Change::DeleteConfig(DeleteObject { id: object_id(&caller, names)?, expected_version: expect });
    let written = context.write_queue.write(ChangeRequest::change(&caller, "", clock::now(), change)).await?;
    Ok(JsonResponse(WriteAnswer { index: written.index, version: None }))
}

pub(crate) async fn secrets(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Query(selection): Query<Selection>,
) -> Result<JsonResponse<List<SecretView>>, ApiError> {
    let namespace = principal::listed_namespace(&caller.principal, selection.namespace)?;
    let state = context.state();
    let within = |record: &&SecretRecord| namespace.as_ref().is_none_or(|namespace| record.id.namespace == *namespace);
    let items = state
        .secrets()
        .filter(within)
        .map(|record| control::views::object_views::secret(record, certificate_view(&context.cluster_key, record)))
        .collect();
    Ok(JsonResponse(List { resource_version: state.index(), items, next: None }))
}

pub(crate) async fn put_secret(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Path(names): Path<(String, String)>,
    Json(request): Json<SecretRequest>,
) -> Result<JsonResponse<WriteAnswer>, ApiError> {
    let id = object_id(&caller, names)?;
    let asked = (id.to_string(), &request.data, &request.kind, request.expect);
    let caller = bound_to_values(&context, caller, &asked);
    write_secret(&context, &caller, request.expect, |state| next_version(&context, state, &id, &request)).await
}

pub(crate) async fn patch_secret(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Path(names): Path<(String, String)>,
    Json(patch): Json<SecretPatch>,
) -> Result<JsonResponse<WriteAnswer>, ApiError> {
    let id = object_id(&caller, names)?;
    let caller = bound_to_values(&context, caller, &(id.to_string(), &patch));
    let merged = |state: &state::State| {
        let mut values = secret_values::patched(&context.cluster_key, &id, state.secret(&id), &patch)?;
        let mut request = SecretRequest { kind: patch.kind.clone(), data: std::mem::take(&mut values.0), expect: patch.expect };
        let version = next_version(&context, state, &id, &request);
        // Zeroizes the values that were decrypted.
        values.0 = std::mem::take(&mut request.data);
        version
    };
    write_secret(&context, &caller, patch.expect, merged).await
}

/// Makes the idempotency key of `caller` depend on `asked`, because the log cannot compare sealed values.
fn bound_to_values(context: &ServerContext, caller: Caller, asked: &impl Serialize) -> Caller {
    let key = caller.idempotency_key.as_ref().map(|key| secret_values::idempotency_key(&context.cluster_key, key, asked));
    Caller { idempotency_key: key, ..caller }
}

/// Writes the version that `build` makes from a state. Without `expect` it is built again after a concurrent write.
async fn write_secret(
    context: &ServerContext,
    caller: &Caller,
    expect: Option<Index>,
    build: impl Fn(&state::State) -> Result<PutSecret, ApiError>,
) -> Result<JsonResponse<WriteAnswer>, ApiError> {
    let mut tries = ConflictRetry::of(expect.is_none().then_some(0));
    loop {
        let change = Change::PutSecret(build(&context.state())?);
        match context.write_queue.write(ChangeRequest::change(caller, "", clock::now(), change)).await {
            Err(refused) if tries.should_retry(refused.detail()) => tries.count_retry(),
            ended => return ended.map(|written| JsonResponse(write_answer(&written))),
        }
    }
}

/// The version of a secret that follows its newest one in `state`.
fn next_version(context: &ServerContext, state: &state::State, id: &ObjectId, request: &SecretRequest) -> Result<PutSecret, ApiError> {
    let known = state.secret(id);
    let kind = match request.kind.as_deref() {
        None => known.map_or(SecretKind::Opaque, |known| known.kind),
        Some(text) => parse_secret_kind(text)?,
    };
    check_base64(request)?;
    if let Some(problem) = secret_values::type_problem(id, kind, &request.data) {
        return Err(ApiError::problems(vec![(0, problem)]));
    }
    let parsed = |revision: &_| context.apps.get(revision);
    CertificateChecker { state, parsed: &parsed, key: &context.cluster_key, now: clock::now() }.check_secret(id, kind, &request.data)?;
    Ok(PutSecret {
        id: id.clone(),
        metadata: None,
        kind,
        keys: request.data.keys().cloned().collect(),
        sealed: secret_values::seal(&context.cluster_key, id, known, &request.data),
        // The encryption binds the values to one version. A concurrent write is therefore a conflict even if the caller expects no version.
        expected_version: request.expect.or(Some(known.map_or(Index(0), |known| known.version))),
    })
}

pub(crate) async fn delete_secret(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Path(names): Path<(String, String)>,
    Query(Expectation { expect }): Query<Expectation>,
) -> Result<JsonResponse<WriteAnswer>, ApiError> {
    let id = object_id(&caller, names)?;
    route_policies::check_unused(&context.state(), &id)?;
    let change = Change::DeleteSecret(DeleteObject { id, expected_version: expect });
    let written = context.write_queue.write(ChangeRequest::change(&caller, "", clock::now(), change)).await?;
    Ok(JsonResponse(WriteAnswer { index: written.index, version: None }))
}

pub(crate) async fn settings(State(context): State<Arc<ServerContext>>) -> JsonResponse<SettingsView> {
    JsonResponse(SettingsView { cluster: change_set::cluster_of(&context.state()), serves_sites: true })
}

pub(crate) async fn namespaces(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
) -> Result<JsonResponse<List<NamespaceView>>, ApiError> {
    let only = principal::listed_namespace(&caller.principal, None)?;
    let state = context.state();
    let within = |record: &&NamespaceRecord| only.as_ref().is_none_or(|only| record.name == *only);
    let items = state.namespaces().filter(within).map(control::views::object_views::namespace).collect();
    Ok(JsonResponse(List { resource_version: state.index(), items, next: None }))
}

pub(crate) async fn namespace(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
) -> Result<JsonResponse<NamespaceView>, ApiError> {
    let name = namespace_name(&caller, &name)?;
    let found = context.state().namespace(&name).map(control::views::object_views::namespace);
    found.map(JsonResponse).ok_or_else(|| ApiError::not_found(&format!("namespace `{name}`")))
}

pub(crate) async fn delete_namespace(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    Query(Expectation { expect }): Query<Expectation>,
) -> Result<JsonResponse<WriteAnswer>, ApiError> {
    let change = Change::DeleteNamespace(DeleteNamespace { name: namespace_name(&caller, &name)?, expected_version: expect });
    let written = context.write_queue.write(ChangeRequest::change(&caller, "", clock::now(), change)).await?;
    Ok(JsonResponse(WriteAnswer { index: written.index, version: None }))
}

pub(crate) async fn audit(State(context): State<Arc<ServerContext>>, Query(query): Query<AuditQuery>) -> JsonResponse<List<AuditView>> {
    let state = context.state();
    let items = control::views::object_views::audit(&state, query.after.unwrap_or(0));
    JsonResponse(List { resource_version: state.index(), items, next: None })
}

/// The version of this write, not the current one: a client that compares with the version of a concurrent write would overwrite it.
fn write_answer(written: &WriteOutcome) -> WriteAnswer {
    let version = written.applied.iter().find_map(|applied| match applied {
        Applied::Put { version, .. } => Some(*version),
        _ => None,
    });
    WriteAnswer { index: written.index, version }
}

fn namespace_name(caller: &Caller, text: &str) -> Result<Name, ApiError> {
    let name: Name = text.parse().map_err(|error: model::id::InvalidId| ApiError::new(Code::E0408, error.to_string(), ""))?;
    principal::check_namespace(&caller.principal, &name)?;
    Ok(name)
}

pub(super) fn object_id(caller: &Caller, (namespace, name): (String, String)) -> Result<ObjectId, ApiError> {
    let wrong = |error: model::id::InvalidId| ApiError::new(Code::E0408, error.to_string(), "");
    let namespace: Name = namespace.parse().map_err(wrong)?;
    principal::check_namespace(&caller.principal, &namespace)?;
    Ok(ObjectId { namespace, name: name.parse().map_err(wrong)? })
}

/// Rejects values that are not base64. The message must not contain the value.
fn check_base64(request: &SecretRequest) -> Result<(), ApiError> {
    let wrong = |key: &str| ApiError::new(Code::E0408, format!("the value of `{key}` is not base64"), "`shoal secret set` encodes it");
    request.data.iter().try_for_each(|(key, value)| BASE64.decode(value.as_bytes()).map(drop).map_err(|_| wrong(key)))
}

fn parse_secret_kind(text: &str) -> Result<SecretKind, ApiError> {
    let known = SecretType::ALL.into_iter().find(|kind| kind.as_str() == text);
    known
        .map(SecretKind::from)
        .ok_or_else(|| ApiError::new(Code::E0408, format!("`{text}` is not a type of secret"), "one of opaque, tls, registry, apiKeys"))
}

//! Apply and plan: checks all documents, then writes them together.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use api::{
    limits::JSON_BYTES_MAX,
    v1::{ApplyAnswer, ApplyRequest, DataCheck, ObjectAnswer, Outcome, PermissionChange, PlanRequest, SecretKey},
};
use axum::{
    Extension,
    body::Bytes,
    extract::{Request, State},
    http::HeaderMap,
    response::{IntoResponse, Response},
};
use control::admission::{
    caller::Caller,
    change_set,
    conflict_retry::ConflictRetry,
    documents::{self, ArtifactSources, StoredArtifacts, ValidatedApp, ValidatedRequest},
    effects, permissions,
    plan_preview::{self, PlanContext},
    proposal::{self, ChangeRequest},
    protections, providers,
    route_certificates::CertificateChecker,
    signatures,
};
use control::views::state_view;
use model::{
    Code,
    id::{AppId, Digest, RevisionNumber},
    kinds::Kind,
    problem::chain,
};
use tokio::{runtime::Handle, sync::Semaphore, task::spawn_blocking};

use super::data_warnings::DataWarnings;
use crate::{
    api_error::ApiError,
    clock,
    context::ServerContext,
    extract::{self, Json, JsonResponse, Query},
    https_support,
    limits::{LARGE_PLANS_MAX, PLAN_BYTES_SMALL, READ_BARRIER_MAX},
    warnings,
};

/// Callers with read access may send plans, and a large one occupies a processor for a while. Runs outside the threads that serve requests.
pub(crate) static LARGE_PLANS: Semaphore = Semaphore::const_new(LARGE_PLANS_MAX);

pub(crate) async fn apply(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Query(check): Query<DataCheck>,
    headers: HeaderMap,
    Json(request): Json<ApplyRequest>,
) -> Result<JsonResponse<ApplyAnswer>, ApiError> {
    let ApplyRequest { documents, expect, by, accept_permissions, signatures, defaults } = request;
    let documents = documents::parse_documents(documents)?;
    context.artifacts.fetch_missing(&caller.principal, &documents).await?;
    let mut stored = load_artifacts(&context, &documents).await?;
    let mut validated = documents.validate(expect, ArtifactSources { stored: &stored, declared: None })?;
    change_set::authorize(&caller.principal, &validated)?;
    signatures::check(&context.state(), &validated, &signatures)?;
    super::previous_cli::check_sites(&context, &headers, &validated.apps).await?;
    let key = caller.idempotency_key.as_ref().map(|key| change_set::idempotency_key(&context.cluster_key, key, &validated));
    let caller = Caller { idempotency_key: key, ..caller };
    let mut retry = ConflictRetry::of(validated.unversioned_documents());
    loop {
        let revisions =
            if accept_permissions { None } else { Some(check_permissions(&context, &caller, &by, &validated, &mut stored).await?) };
        match write_documents(&context, &caller, &by, &mut validated, &defaults, revisions, check).await {
            // The retry checks everything again, including permissions: another write may have changed what is gained.
            Err(refused) if retry.should_retry(refused.detail()) => retry.count_retry(),
            ended => return ended.map(JsonResponse).map_err(|refusal| super::previous_cli::make_final(&headers, refusal)),
        }
    }
}

/// Writes the changes of `validated` compared with the current state. `revisions` are the revisions that the permissions were compared
/// with; they must still be the wanted ones.
async fn write_documents(
    context: &Arc<ServerContext>,
    caller: &Caller,
    by: &str,
    validated: &mut ValidatedRequest,
    defaults: &[SecretKey],
    revisions: Option<Vec<Option<RevisionNumber>>>,
    check: DataCheck,
) -> Result<ApplyAnswer, ApiError> {
    context.artifacts.replicate(&validated.apps).await?;
    if validated.has_secrets() || validated.values.iter().any(|(_, document)| matches!(document.kind(), Kind::Cluster | Kind::Namespace)) {
        // Unchanged secrets are not written, and omitted settings are kept. A replaced leader could compare with an outdated version.
        context.replica.consensus.read_barrier(READ_BARRIER_MAX).await.map_err(|error| ApiError::no_leader(&chain(&error)))?;
    }
    let state = context.state();
    let now = clock::now();
    let mut effects = effects::keep_stored(&context.cluster_key, &state, validated, defaults);
    effects.extend(protections::keep_omitted(&state, validated)?);
    let validated = &*validated;
    https_support::check(context, &state, validated).await?;
    providers::authorize(&caller.principal, &state, validated)?;
    let change_set = change_set::build(&context.cluster_key, &state, validated)?;
    super::stores::check_reduced_parts(context, &state, validated).await?;
    let change_request = ChangeRequest::from_documents(caller, by, now, change_set.changes.clone());
    let change_request = change_request.expecting_revisions(revisions).read_at(state.index());
    let parsed = |revision: &_| context.apps.get(revision);
    CertificateChecker { state: &state, parsed: &parsed, key: &context.cluster_key, now }
        .check(validated, &change_request.applied_documents(&state))?;
    let mut data = DataWarnings::default();
    // The write reports why a request is refused.
    if let Ok(after) = proposal::prepare(&state, &change_request) {
        effects.extend(effects::of_request(&context.cluster_key, &state, &after.state, validated));
        data = DataWarnings::between(context, &state, &after.state, &app_ids(validated)).await.with_providers(&state, validated);
    }
    data.refuse_if(check, Some(validated), effects.iter().filter(|effect| effect.is_loss()).cloned().collect())?;
    let written = context.write_queue.write(change_request).await?;
    let mut warnings = warnings::warnings_by_app(
        &context.worker_client,
        &context.apps,
        &context.artifacts.local,
        &validated.apps,
        &state,
        &context.state(),
    )
    .await;
    let state_view = context.state_view();
    let mut values = change_set.value_answers(&written.applied);
    values.iter_mut().for_each(|value| value.warnings = data.of_object(&value.kind, &value.name));
    for cluster in values.iter_mut().filter(|value| value.kind == Kind::Cluster.name()) {
        cluster.warnings.extend(signatures::unused_namespaces(&context.state()));
    }
    let mut objects = plan_preview::object_answers(&written.applied, &state_view.state, |app| state_view.urls_of(app));
    objects.iter_mut().for_each(|object| object.warnings = warnings.remove(&object.app).unwrap_or_default());
    objects.iter_mut().for_each(|object| object.warnings.extend(data.of_app(&object.app)));
    let permissions = initial_permissions(&validated.apps, &objects);
    Ok(ApplyAnswer { index: written.index, objects, values, permissions, effects })
}

fn app_ids(validated: &ValidatedRequest) -> Vec<AppId> {
    validated.apps.iter().map(|one| one.app.id()).collect()
}

/// The permissions of each app that this apply created.
fn initial_permissions(apps: &[ValidatedApp], objects: &[ObjectAnswer]) -> BTreeMap<AppId, Vec<PermissionChange>> {
    let is_new = |app: &&ValidatedApp| objects.iter().any(|object| object.outcome == Outcome::Created && object.app == app.app.id());
    let of = |app: &ValidatedApp| (app.app.id(), permissions::changes(&StoredArtifacts::default(), None, app));
    apps.iter().filter(is_new).map(of).filter(|(_, permissions)| !permissions.is_empty()).collect()
}

pub(crate) async fn plan(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    request: Request,
) -> Result<Response, ApiError> {
    let text = extract::read_json_body(request, JSON_BYTES_MAX).await?;
    if text.len() <= PLAN_BYTES_SMALL {
        return compute_plan(context, caller, text).await;
    }
    let permit = LARGE_PLANS.acquire().await;
    let runtime = Handle::current();
    // The plan finishes and keeps its permit even if the client disconnects.
    let large = spawn_blocking(move || (runtime.block_on(compute_plan(context, caller, text)), permit).0);
    large.await.map_err(|error| ApiError::new(Code::E0407, format!("the plan was aborted: {error}"), "try again"))?
}

async fn compute_plan(context: Arc<ServerContext>, caller: Caller, text: Bytes) -> Result<Response, ApiError> {
    let request: PlanRequest = extract::parse_json(&text)?;
    let documents = documents::parse_documents(request.documents)?;
    let mut stored = load_artifacts(&context, &documents).await?;
    let mut validated = documents.validate(request.expect, ArtifactSources { stored: &stored, declared: Some(&request.artifacts) })?;
    change_set::authorize(&caller.principal, &validated)?;
    let now = clock::now();
    let before = context.state();
    signatures::check(&before, &validated, &request.signatures)?;
    providers::authorize(&caller.principal, &before, &validated)?;
    let observed = context.observed();
    let mut kept = effects::keep_stored(&context.cluster_key, &before, &mut validated, &request.defaults);
    kept.extend(protections::keep_omitted(&before, &mut validated)?);
    https_support::check(&context, &before, &validated).await?;
    let change_set = change_set::build(&context.cluster_key, &before, &validated)?;
    super::stores::check_reduced_parts(&context, &before, &validated).await?;
    let parsed = |revision: &_| context.apps.get(revision);
    CertificateChecker { state: &before, parsed: &parsed, key: &context.cluster_key, now }.check(&validated, &BTreeSet::new())?;
    let change_request = ChangeRequest::from_documents(&caller, "", now, change_set.changes.clone());
    let decision = proposal::prepare(&before, &change_request).map_err(ApiError::problems)?;
    let plan = scheduler::plan(&decision.state, &observed, now);
    add_inspections(&context, &mut stored, permissions::replaced_artifacts(&before, &validated.apps)).await;
    let mut warnings = warnings::warnings_by_app(
        &context.worker_client,
        &context.apps,
        &context.artifacts.local,
        &validated.apps,
        &before,
        &decision.state,
    )
    .await;
    let data = DataWarnings::between(&context, &before, &decision.state, &app_ids(&validated)).await.with_providers(&before, &validated);
    let plan_context = PlanContext {
        before: &before,
        after: &decision.state,
        waiting: &state_view::waiting,
        observed: &observed,
        stored: &stored,
        parsed: &parsed,
    };
    let mut answer = plan_preview::plan_answer(plan_context, &validated.apps, &decision.applied, &plan);
    answer.effects = [kept, effects::of_request(&context.cluster_key, &before, &decision.state, &validated)].concat();
    answer.values = change_set.planned_values(&decision.applied);
    answer.objects.iter_mut().for_each(|object| object.warnings = warnings.remove(&object.app).unwrap_or_default());
    answer.objects.iter_mut().for_each(|object| object.warnings.extend(data.of_app(&object.app)));
    answer.values.iter_mut().for_each(|value| value.warnings = data.of_object(&value.kind, &value.name));
    for cluster in answer.values.iter_mut().filter(|value| value.kind == Kind::Cluster.name()) {
        cluster.warnings.extend(signatures::unused_namespaces(&decision.state));
    }
    Ok(JsonResponse(answer).into_response())
}

/// Compares the permissions of `validated` with the wanted revisions of its apps and returns these revisions. Skips changes that were
/// already done under the same idempotency key.
///
/// # Errors
/// E0211 for every new permission; E0402 before that for links that lead to nothing, since nobody should accept a typo.
async fn check_permissions(
    context: &ServerContext,
    caller: &Caller,
    by: &str,
    validated: &ValidatedRequest,
    stored: &mut StoredArtifacts,
) -> Result<Vec<Option<RevisionNumber>>, ApiError> {
    let parsed = |revision: &_| context.apps.get(revision);
    let state = context.state();
    add_inspections(context, stored, permissions::replaced_artifacts(&state, &validated.apps)).await;
    if let Ok(revisions) = permissions::check(stored, &state, &validated.apps, &parsed, &BTreeSet::new()) {
        return Ok(revisions);
    }
    // A new leader may not have applied the earlier write yet.
    context.replica.consensus.read_barrier(READ_BARRIER_MAX).await.map_err(|error| ApiError::no_leader(&chain(&error)))?;
    let state = context.state();
    let unresolved = change_set::unresolved_links(&state, validated);
    if !unresolved.is_empty() {
        return Err(ApiError::problems(unresolved));
    }
    let done =
        ChangeRequest::from_documents(caller, by, clock::now(), change_set::deploy_changes(&state, validated)).applied_documents(&state);
    add_inspections(context, stored, permissions::replaced_artifacts(&state, &validated.apps)).await;
    Ok(permissions::check(stored, &state, &validated.apps, &parsed, &done)?)
}

/// Reads what is known of the artifacts in `documents` and marks them as used.
///
/// # Errors
/// E0406 if a stored artifact cannot be read.
async fn load_artifacts(context: &ServerContext, documents: &documents::ParsedRequest) -> Result<StoredArtifacts, ApiError> {
    let mut stored = StoredArtifacts::default();
    for digest in documents.component_artifacts().collect::<BTreeSet<_>>() {
        let inspection = context.artifacts.local.inspection(&digest).await;
        let inspection = inspection.map_err(|error| ApiError::new(Code::E0406, format!("cannot read artifact {digest}: {error}"), ""))?;
        stored.inspections.extend(inspection.map(|inspection| (digest, inspection)));
        stored.sizes.extend(context.artifacts.local.size(&digest).map(|size| (digest, size)));
    }
    for digest in documents.file_artifacts().collect::<BTreeSet<_>>() {
        context.artifacts.local.touch(&digest).await;
        stored.sizes.extend(context.artifacts.local.size(&digest).map(|size| (digest, size)));
    }
    Ok(stored)
}

/// Adds the inspections of `digests`; skips unreadable ones.
async fn add_inspections(context: &ServerContext, stored: &mut StoredArtifacts, digests: BTreeSet<Digest>) {
    for digest in digests {
        if let Ok(Some(inspection)) = context.artifacts.local.inspection(&digest).await {
            stored.inspections.insert(digest, inspection);
        }
    }
}

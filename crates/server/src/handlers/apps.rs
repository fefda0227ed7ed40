//! Apps: list, read, watch, delete, revisions, scale, undo, steer.

use std::sync::Arc;

use api::limits::DELETED_APPS_MAX;
use api::v1::{
    AppView, DataCheck, DeleteAnswer, DeleteRequest, DeletionPlan, List, ObjectAnswer, RevisionView, RolloutAction, ScaleRequest,
    SteerRequest, Steered, UndoRequest, WatchEvent,
};
use axum::{Extension, extract::State, http::HeaderMap, response::Response};
use control::admission::{
    caller::Caller,
    links, plan_preview, principal,
    proposal::{self, ChangeRequest},
    route_certificates::CertificateChecker,
    scaling, stores,
};
use control::views::state_view::instances::summarize;
use model::{
    Code,
    id::{AppId, Name, Timestamp},
    selector::Selector,
};
use serde::Deserialize;
use state::{
    AppRecord, Applied,
    command::{Change, DeleteApp, SetScale, SteerAction, SteerRollout, Undo},
};
use utoipa::ToSchema;

use super::{data_warnings::DataWarnings, previous_cli, private_sites};
use crate::{
    api_error::ApiError,
    clock,
    context::ServerContext,
    extract::{AppPath, Json, JsonResponse, Query},
    limits::{APPS_PER_PAGE_MAX, PAGE_BYTES, PAGE_INSTANCES, SUMMARIES_PER_PAGE_MAX},
    stores::subscribing,
    streams::{self, NextLines},
};

/// Filter by namespace.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Selection {
    /// Only apps of this namespace.
    #[schema(value_type = Option<String>)]
    pub(crate) namespace: Option<Name>,
}

/// One page of apps.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Page {
    /// Only apps of this namespace.
    #[schema(value_type = Option<String>)]
    pub(crate) namespace: Option<Name>,
    /// Only apps after this one, in order of namespace and name: the `next` of the previous page.
    #[schema(value_type = Option<String>)]
    pub(crate) after: Option<AppId>,
    /// Leave out the instances that are ready and serve the desired revision; `status.omittedInstances` counts them.
    #[serde(default)]
    pub(crate) summary: bool,
    /// Only apps with these labels, written as for `shoal get apps -l`.
    pub(crate) selector: Option<String>,
}

/// The user of a change.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct By {
    /// The name in the history.
    #[serde(default)]
    pub(crate) by: String,
}

pub(crate) async fn list(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Query(page): Query<Page>,
) -> Result<JsonResponse<List<AppView>>, ApiError> {
    page_of(&context, &caller, page, false)
}

pub(crate) async fn list_jobs(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Query(page): Query<Page>,
) -> Result<JsonResponse<List<AppView>>, ApiError> {
    page_of(&context, &caller, page, true)
}

fn page_of(context: &ServerContext, caller: &Caller, page: Page, of_jobs: bool) -> Result<JsonResponse<List<AppView>>, ApiError> {
    let namespace = principal::listed_namespace(&caller.principal, page.namespace)?;
    let state_view = context.state_view();
    let mut items = Vec::new();
    let (mut bytes, mut instances) = (0, 0);
    let mut next = None;
    let mut last = None;
    let items_max = if page.summary { SUMMARIES_PER_PAGE_MAX } else { APPS_PER_PAGE_MAX };
    let view = state_view.app_viewer();
    let selector = page.selector.map(|text| text.parse::<Selector>()).transpose().map_err(|why| ApiError::new(Code::E0408, why, ""))?;
    let within = |record: &&AppRecord| {
        namespace.as_ref().is_none_or(|namespace| record.id.namespace == *namespace)
            && selector.as_ref().is_none_or(|selector| state_view.parsed(record).is_some_and(|app| selector.matches(&app.metadata.labels)))
    };
    for record in state_view.state.apps_after(page.after).filter(within).filter(|record| state_view.state.is_job(record) == of_jobs) {
        if items.len() >= items_max || bytes >= PAGE_BYTES || instances >= PAGE_INSTANCES {
            next = last;
            break;
        }
        if let Some(mut app) = view(record) {
            if page.summary {
                summarize(&mut app.status);
            }
            instances += app.status.instances.len();
            items.push(app);
        }
        bytes += state_view.state.revision(&record.id, record.wanted).map_or(0, |revision| revision.frozen.canonical.len());
        last = Some(record.id.clone());
    }
    Ok(JsonResponse(List { resource_version: state_view.state.index(), items, next }))
}

pub(crate) async fn read(State(context): State<Arc<ServerContext>>, AppPath(id): AppPath) -> Result<JsonResponse<AppView>, ApiError> {
    context.state_view().app(&id).map(JsonResponse).ok_or_else(|| unknown_app(&id))
}

pub(crate) async fn watch(State(context): State<Arc<ServerContext>>, AppPath(id): AppPath) -> Result<Response, ApiError> {
    if context.state().app(&id).is_none() {
        return Err(unknown_app(&id));
    }
    let mut last = None;
    Ok(streams::lines(context.replica.clone(), Some(context.live.changes()), move || {
        let state_view = context.state_view();
        let index = state_view.state.index();
        let Some(mut app) = state_view.app(&id) else { return NextLines::Last(WatchEvent::Deleted { index }) };
        // Messages are traffic too: whoever waits for this app must not publish before its topics know it.
        let awaits_topics = app.status.routed && !subscribing::is_subscribed(&context.stores.member, &state_view.state, &id);
        app.status.routed &= !awaits_topics;
        let mut lines = Vec::new();
        if last.as_ref() != Some(&app) {
            last = Some(app.clone());
            lines.push(WatchEvent::Status { index, app: Box::new(app) });
        }
        if awaits_topics { NextLines::Provisional(lines) } else { NextLines::Lines(lines) }
    }))
}

pub(crate) async fn delete(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    AppPath(app): AppPath,
    Query(By { by }): Query<By>,
) -> Result<JsonResponse<DeleteAnswer>, ApiError> {
    let answer = delete_all(&context, &caller, &by, std::slice::from_ref(&app)).await?.items.pop();
    Ok(JsonResponse(answer.ok_or_else(|| unknown_app(&app))?))
}

pub(crate) async fn delete_together(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Json(DeleteRequest { apps, by }): Json<DeleteRequest>,
) -> Result<JsonResponse<List<DeleteAnswer>>, ApiError> {
    apps.iter().try_for_each(|app| principal::check_namespace(&caller.principal, &app.namespace))?;
    if !(1..=DELETED_APPS_MAX).contains(&apps.len()) {
        return Err(ApiError::new(Code::E0408, format!("a deletion of {} apps: send 1 to {DELETED_APPS_MAX}", apps.len()), ""));
    }
    Ok(JsonResponse(delete_all(&context, &caller, &by, &apps).await?))
}

async fn delete_all(context: &ServerContext, caller: &Caller, by: &str, apps: &[AppId]) -> Result<List<DeleteAnswer>, ApiError> {
    let changes = apps.iter().map(|app| Change::DeleteApp(DeleteApp { app: app.clone() })).collect();
    let change_request = ChangeRequest::changes(caller, by, clock::now(), changes);
    let warnings = DataWarnings::of_request(context, &change_request, apps).await;
    let index = context.write_queue.write(change_request).await?.index;
    let state = context.state();
    let answer = |app: &AppId| DeleteAnswer {
        index,
        app: app.clone(),
        instances: state.placements_of(app).count(),
        linked_from: links::incoming_links(&state, &|revision| context.apps.get(revision), app).into_keys().collect(),
        warnings: warnings.of_app(app),
    };
    Ok(List { resource_version: index, items: apps.iter().map(answer).collect(), next: None })
}

pub(crate) async fn plan_deletion(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    Json(DeleteRequest { apps, .. }): Json<DeleteRequest>,
) -> Result<JsonResponse<DeletionPlan>, ApiError> {
    apps.iter().try_for_each(|app| principal::check_namespace(&caller.principal, &app.namespace))?;
    Ok(JsonResponse(control::admission::deletion::plan(&context.state(), apps)))
}

pub(crate) async fn revisions(
    State(context): State<Arc<ServerContext>>,
    AppPath(id): AppPath,
) -> Result<JsonResponse<List<RevisionView>>, ApiError> {
    let state = context.state();
    let items = control::views::revisions::views(&state, &context.apps, state.app(&id).ok_or_else(|| unknown_app(&id))?);
    Ok(JsonResponse(List { resource_version: state.index(), items, next: None }))
}

pub(crate) async fn undo(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    AppPath(app): AppPath,
    Query(check): Query<DataCheck>,
    headers: HeaderMap,
    Json(request): Json<UndoRequest>,
) -> Result<JsonResponse<ObjectAnswer>, ApiError> {
    let now = clock::now();
    let undo = scaling::undo(&context.state(), &|revision| context.apps.get(revision), Undo { app: app.clone(), to: request.to });
    let change_request = ChangeRequest::change(&caller, &request.by, now, undo);
    check_references_for_undo(&context, &app, &change_request, now)?;
    let data = DataWarnings::of_request(&context, &change_request, std::slice::from_ref(&app)).await;
    let before = context.state();
    let mut effects = Vec::new();
    if let Ok(after) = proposal::prepare(&before, &change_request) {
        effects = control::admission::effects::of_undo(&before, &after.state, &app);
        effects.extend(private_sites::of_undo(&context, &before, &after.state, &app).await);
    }
    data.refuse_if(check, None, effects).map_err(|refusal| previous_cli::make_final(&headers, refusal))?;
    let written = context.write_queue.write(change_request).await?;
    let state_view = context.state_view();
    let mut answer = plan_preview::object_answers(&written.applied, &state_view.state, |app| state_view.urls_of(app))
        .pop()
        .ok_or_else(|| unknown_app(&app))?;
    answer.warnings = data.of_app(&app);
    if let Some(restored) = state_view.state.revision(&app, answer.revision).and_then(|revision| context.apps.get(revision)) {
        answer.warnings.extend(crate::warnings::changed_auth(&context.apps, &before, &restored));
    }
    Ok(JsonResponse(answer))
}

pub(crate) async fn steer(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    AppPath(app): AppPath,
    Query(check): Query<DataCheck>,
    Json(SteerRequest { action, revision }): Json<SteerRequest>,
) -> Result<JsonResponse<Steered>, ApiError> {
    let state = context.state();
    // The write refuses another revision.
    if action == RolloutAction::Abort && state.app(&app).is_some_and(|record| revision.is_none_or(|number| number == record.wanted)) {
        DataWarnings::default().refuse_if(check, None, control::admission::protections::of_abort(&state, &app))?;
    }
    let action = match action {
        RolloutAction::Promote => SteerAction::Promote,
        RolloutAction::PromoteFull => SteerAction::PromoteFully,
        RolloutAction::Pause => SteerAction::Pause,
        RolloutAction::Resume => SteerAction::Resume,
        RolloutAction::Abort => SteerAction::Abort,
    };
    let change = Change::SteerRollout(SteerRollout { app: app.clone(), revision, action });
    let written = context.write_queue.write(ChangeRequest::change(&caller, "", clock::now(), change)).await?;
    let Some(&Applied::Steered { revision, changed, .. }) = written.applied.first() else { return Err(unknown_app(&app)) };
    Ok(JsonResponse(Steered { app, revision, changed, index: written.index }))
}

pub(crate) async fn scale(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    AppPath(app): AppPath,
    Json(request): Json<ScaleRequest>,
) -> Result<JsonResponse<ObjectAnswer>, ApiError> {
    let state = context.state();
    let record = state.app(&app).ok_or_else(|| unknown_app(&app))?;
    let target =
        state.revision(&app, record.target_revision()).and_then(|revision| context.apps.get(revision)).ok_or_else(|| unknown_app(&app))?;
    let scale = scaling::requested_scale(&target, &request.components)?;
    let change_request = ChangeRequest::change(&caller, &request.by, clock::now(), Change::SetScale(SetScale { app: app.clone(), scale }));
    let written = context.write_queue.write(change_request).await?;
    let state_view = context.state_view();
    let answer = plan_preview::object_answers(&written.applied, &state_view.state, |app| state_view.urls_of(app)).pop();
    answer.map(JsonResponse).ok_or_else(|| unknown_app(&app))
}

/// The Stores, Queues, callees, certificates and API keys of the earlier revision may have changed since.
fn check_references_for_undo(context: &ServerContext, app: &AppId, change_request: &ChangeRequest, now: Timestamp) -> Result<(), ApiError> {
    let state = context.state();
    // The write reports this refusal.
    let Ok(decided) = proposal::prepare(&state, change_request) else { return Ok(()) };
    let Some(Applied::Undone { restored, .. }) = decided.applied.first() else { return Ok(()) };
    let parsed = |revision: &_| context.apps.get(revision);
    let Some(earlier) = state.revision(app, *restored).and_then(parsed) else { return Ok(()) };
    let mut problems = control::admission::route_policies::app_problems(&state, &Default::default(), &earlier);
    problems.extend(stores::deleted_part_problem(&state, &earlier));
    problems.extend(links::deleted_target_problem(&state, &earlier));
    if !problems.is_empty() {
        return Err(ApiError::problems(problems.into_iter().map(|problem| (0, problem)).collect()));
    }
    Ok(CertificateChecker { state: &state, parsed: &parsed, key: &context.cluster_key, now }.check_rollback(&earlier)?)
}

pub(super) fn unknown_app(app: &AppId) -> ApiError {
    ApiError::not_found(&format!("app `{app}`"))
}

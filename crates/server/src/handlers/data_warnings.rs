//! Counts the messages and keys that a change affects, before it is written.

use api::v1::{DataCheck, Effect, ErrorDetail};
use control::admission::{
    data_changes::{self, Cause},
    documents::ValidatedRequest,
    proposal::{self, ChangeRequest},
    providers, stores,
};
use model::{Code, id::AppId, problem::Problem};
use state::State;
use storage::Contents;

use crate::{api_error::ApiError, clock, context::ServerContext, limits::STORAGE_BARRIER_MAX, stores::databases::patiently};

#[derive(Default)]
pub(super) struct DataWarnings(Vec<(Cause, Problem)>);

impl DataWarnings {
    /// For a change of `apps`, and of any Store or Queue, that leads from `before` to `after`.
    pub(super) async fn between(context: &ServerContext, before: &State, after: &State, apps: &[AppId]) -> Self {
        let member = &context.stores.member;
        let parsed = |revision: &_| context.apps.get(revision);
        let changes = data_changes::between(before, after, &parsed, apps);
        let (provided, embedded): (Vec<_>, Vec<_>) = changes.into_iter().partition(|change| before.provider_of(change.id).is_some());
        let mut warnings: Vec<_> = apps.iter().flat_map(|app| data_changes::moved_link_warnings(after, app)).collect();
        warnings.extend(apps.iter().flat_map(|app| data_changes::moved_mount_warnings(before, after, &parsed, app)));
        if !embedded.is_empty() && member.is_established() {
            let stored = member.current_within(STORAGE_BARRIER_MAX).await.ok().map(|consensus| consensus.state());
            let now = clock::now();
            warnings.extend(embedded.iter().flat_map(|change| change.warnings(stored.as_ref().map(|stored| &stored.0), now)));
        }
        for change in provided {
            let summary = member.summary(before, &[change.id], STORAGE_BARRIER_MAX).await.ok();
            let outlived = match (change.retention_ms(), member.databases.of_part(before, change.id)) {
                (Some(retention_ms), Some(Ok(located))) => {
                    patiently(|| located.open.database.outlived(located.part(change.id), retention_ms)).await.ok()
                }
                _ => None,
            };
            warnings.extend(change.warnings_by(summary.as_ref().map(|summary| summary as &dyn Contents), outlived));
        }
        Self(warnings)
    }

    /// Adds the warnings about the providers in `request` that get another database.
    pub(super) fn with_providers(mut self, before: &State, request: &ValidatedRequest) -> Self {
        self.0.extend(providers::warnings(before, request));
        self
    }

    /// None for a request that is refused: its write reports that.
    pub(super) async fn of_request(context: &ServerContext, request: &ChangeRequest, apps: &[AppId]) -> Self {
        let before = context.state();
        match before.has_stores_or_queues().then(|| proposal::prepare(&before, request)) {
            Some(Ok(decided)) => Self::between(context, &before, &decided.state, apps).await,
            _ => Self::default(),
        }
    }

    /// E0433 with all warnings and `losses`, if the caller wants to see them first. `request` has the documents of an apply.
    pub(super) fn refuse_if(&self, check: DataCheck, request: Option<&ValidatedRequest>, losses: Vec<Effect>) -> Result<(), ApiError> {
        let document = |cause: &Cause| match cause {
            Cause::App(id) => request?.apps.iter().find(|one| one.app.id() == *id).map(|one| one.document),
            Cause::Object(kind, id) => stores::document_of(request?, *kind, id),
        };
        let mut refusal = match losses.first().filter(|_| check.refuse_effects) {
            _ if check.refuse_data_changes && !self.0.is_empty() => {
                ErrorDetail::problems(self.0.iter().map(|(cause, problem)| (document(cause).unwrap_or(0), problem.clone())).collect())
            }
            Some(first) => ErrorDetail::new(Code::E0433, format!("nothing was changed; with the change, {first}"), ""),
            None => return Ok(()),
        };
        refusal.details.effects = losses.into();
        Err(refusal.into())
    }

    pub(super) fn of_app(&self, app: &AppId) -> Vec<Problem> {
        self.caused_by(|cause| matches!(cause, Cause::App(id) if id == app))
    }

    /// `kind` and `name` are those of an answer.
    pub(super) fn of_object(&self, kind: &str, name: &str) -> Vec<Problem> {
        self.caused_by(|cause| matches!(cause, Cause::Object(of, id) if of.words()[0] == kind && id.to_string() == name))
    }

    fn caused_by(&self, is_it: impl Fn(&Cause) -> bool) -> Vec<Problem> {
        self.0.iter().filter(|(cause, _)| is_it(cause)).map(|(_, problem)| problem.clone()).collect()
    }
}

//! Counts the messages and keys that a change affects, before it is written.

use api::v1::DataCheck;
use control::admission::{
    data_changes::{self, Cause},
    documents::ValidatedRequest,
    proposal::{self, ChangeRequest},
    stores,
};
use model::{id::AppId, problem::Problem};
use state::State;

use crate::{api_error::ApiError, clock, context::ServerContext, limits::STORAGE_BARRIER_MAX};

#[derive(Default)]
pub(super) struct DataWarnings(Vec<(Cause, Problem)>);

impl DataWarnings {
    /// For a change of `apps`, and of any Store or Queue, that leads from `before` to `after`.
    pub(super) async fn between(context: &ServerContext, before: &State, after: &State, apps: &[AppId]) -> Self {
        let member = &context.stores.member;
        let changes = data_changes::between(before, after, &|revision| context.apps.get(revision), apps);
        if changes.is_empty() || !member.is_established() {
            return Self::default();
        }
        let stored = member.current_within(STORAGE_BARRIER_MAX).await.ok().map(|consensus| consensus.state());
        let now = clock::now();
        Self(changes.iter().flat_map(|change| change.warnings(stored.as_ref().map(|stored| &stored.0), now)).collect())
    }

    /// None for a request that is refused: its write reports that.
    pub(super) async fn of_request(context: &ServerContext, request: &ChangeRequest, apps: &[AppId]) -> Self {
        let before = context.state();
        match before.has_stores_or_queues().then(|| proposal::prepare(&before, request)) {
            Some(Ok(decided)) => Self::between(context, &before, &decided.state, apps).await,
            _ => Self::default(),
        }
    }

    /// E0433 with all warnings, if the caller wants to see them first. `request` has the documents of an apply.
    pub(super) fn refuse_if(&self, check: DataCheck, request: Option<&ValidatedRequest>) -> Result<(), ApiError> {
        if !check.refuse_data_changes || self.0.is_empty() {
            return Ok(());
        }
        let document = |cause: &Cause| match cause {
            Cause::App(id) => request?.apps.iter().find(|one| one.app.id() == *id).map(|one| one.document),
            Cause::Object(kind, id) => stores::document_of(request?, *kind, id),
        };
        Err(ApiError::problems(self.0.iter().map(|(cause, problem)| (document(cause).unwrap_or(0), problem.clone())).collect()))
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

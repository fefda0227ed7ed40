//! The client of the public API: apps, nodes, events and logs. `cluster.rs`, `download.rs` and `watch.rs` add methods.

use std::{path::Path, sync::Arc, time::Duration};

use antidote::Mutex;
use http::{HeaderValue, Method, StatusCode};
use model::{
    Code,
    id::{AppId, Digest, Name},
};
use serde::{Serialize, de::DeserializeOwned};
use transport::AuthorityDigest;

use super::{
    connection,
    error::ClientError,
    lines::{self, JsonLines},
    query,
    server_address::Server,
    servers::Servers,
    stale_reads::{StaleAnswer, StaleReads},
    token::Token,
    upload,
    wait_reporter::WaitReporter,
};
use crate::{
    limits::{CALL_MAX, JSON_BYTES_MAX},
    time::Time,
    v1::{
        AppView, ApplyAnswer, ApplyRequest, DataCheck, DeleteAnswer, DeleteRequest, DeletionPlan, ErrorDetail, EventQuery, EventView, List,
        LogEntry, LogQuery, ObjectAnswer, PlanAnswer, PlanRequest, Principal, ProfileQuery, ProfileView, ReadyView, RevisionView,
        ScaleRequest, SteerRequest, Steered, TopQuery, TopView, TriggerRequest, TriggerView, Triggered, UndoRequest, VersionView,
        WatchEvent, WhyAnswer, WhyQuery,
    },
};

/// A client of the public API. Cheap to clone. Opens a connection per call.
#[derive(Debug, Clone)]
pub struct Client {
    pub(super) servers: Servers,
}

impl Client {
    /// A client of `server`. Does not connect yet.
    pub fn new(server: Server) -> Self {
        Self::with_servers(vec![server])
    }

    /// A client of a cluster with at least one server. A call goes to the server that answered last, or to the next one
    /// if that is unreachable.
    pub fn with_servers(servers: Vec<Server>) -> Self {
        Self { servers: Servers::new(servers) }
    }

    /// Sends `token` with every call.
    #[must_use]
    pub fn with_token(mut self, token: Token) -> Self {
        self.servers.token = Some(token);
        self
    }

    /// Sends `name` for the audit log on calls without a token. Ignores a name that is not a valid header.
    #[must_use]
    pub fn with_name(mut self, name: &str) -> Self {
        self.servers.name = HeaderValue::from_bytes(name.as_bytes()).ok();
        self
    }

    /// Retries for up to `patience` while the cluster has no leader. The default is no retry.
    #[must_use]
    pub fn with_patience(mut self, patience: Duration) -> Self {
        self.servers.patience = patience;
        self
    }

    /// Accepts stale responses if no leader answers in time. `report` gets the first one before it is returned.
    #[must_use]
    pub fn allow_stale(mut self, report: impl Fn(&StaleAnswer) + Send + Sync + 'static) -> Self {
        self.servers.stale_reads = Some(StaleReads::new(report));
        self
    }

    /// Reports what a server waits for when a response takes long. `report` gets each reason once.
    #[must_use]
    pub fn on_wait(mut self, report: impl Fn(&str) + Send + Sync + 'static) -> Self {
        self.servers.wait_reporter = Some(WaitReporter::new(report));
        self
    }

    /// The server that answered last, or the first one.
    pub fn server(&self) -> &Server {
        self.servers.preferred()
    }

    /// The current authority, if it has replaced the pinned one.
    pub fn replacement_authority(&self) -> Option<AuthorityDigest> {
        self.servers.replacement_authority()
    }

    /// All configured servers.
    pub fn servers(&self) -> &[Server] {
        self.servers.all()
    }

    /// Starts the next call at the next server.
    pub fn skip_server(&self) {
        self.servers.skip_server();
    }

    /// As [`Client::version`], with the server's clock in whole seconds.
    ///
    /// # Errors
    /// Those of a call.
    pub async fn version_and_date(&self) -> Result<(VersionView, Option<Time>), ClientError> {
        let (server, answer) = self.servers.exchange(Method::GET, "/v1/version", None, JSON_BYTES_MAX).await?;
        if !answer.status.is_success() {
            return Err(ClientError::refused(&server, answer.status, &answer.bytes));
        }
        Ok((connection::parse(&server, &answer.bytes)?, answer.date))
    }

    /// The version and limits of the server.
    pub async fn version(&self) -> Result<VersionView, ClientError> {
        self.get("/v1/version").await
    }

    /// Whether the server handles reads and writes, or what it waits for.
    pub async fn ready(&self) -> Result<ReadyView, ClientError> {
        // `Not ready` is a valid response and needs no retry.
        let impatient = self.clone().with_patience(Duration::ZERO);
        let (server, answer) = impatient.servers.exchange(Method::GET, "/readyz", None, JSON_BYTES_MAX).await?;
        match answer.status {
            StatusCode::OK | StatusCode::SERVICE_UNAVAILABLE => connection::parse(&server, &answer.bytes),
            status => Err(ClientError::refused(&server, status, &answer.bytes)),
        }
    }

    /// Whether the server has the artifact.
    pub async fn has_artifact(&self, digest: &Digest) -> Result<bool, ClientError> {
        let (server, answer) = self.servers.exchange(Method::HEAD, &format!("/v1/artifacts/{digest}"), None, JSON_BYTES_MAX).await?;
        match answer.status {
            StatusCode::OK => Ok(true),
            StatusCode::NOT_FOUND => Ok(false),
            status => {
                // A `HEAD` response has no body. `whoami` fails with the same error and has one.
                let asked = self.whoami().await?;
                Err(match status {
                    StatusCode::FORBIDDEN => ClientError::Refused { status, error: Box::new(forbidden(&asked)) },
                    _ => ClientError::refused(&server, status, &answer.bytes),
                })
            }
        }
    }

    /// Uploads the file at `path` as the artifact `digest`. `progress` gets the sent and the total bytes, and at the
    /// end both are equal.
    pub async fn put_artifact(
        &self,
        digest: &Digest,
        path: &Path,
        progress: impl FnMut(u64, u64) + Send + 'static,
    ) -> Result<(), ClientError> {
        let progress: upload::Progress = Arc::new(Mutex::new(progress));
        let token = self.servers.token.as_ref();
        let put = |server| {
            let progress = progress.clone();
            async move { upload::put_artifact(&server, token, digest, path, progress).await }
        };
        match self.servers.first_reachable(&put).await {
            // The disk of the server failed during the upload. It forwards the next attempt to another server.
            Err(error) if error.code() == model::Code::E0422.as_str() => self.servers.first_reachable(&put).await,
            ended => ended,
        }
    }

    /// Previews an apply.
    pub async fn plan(&self, request: &PlanRequest) -> Result<PlanAnswer, ClientError> {
        self.post("/v1/plan", request).await
    }

    /// Previews the deletion of several apps.
    pub async fn plan_deletion(&self, request: &DeleteRequest) -> Result<DeletionPlan, ClientError> {
        self.post("/v1/plan/deletion", request).await
    }

    /// Deletes several apps in one step.
    pub async fn delete_together(&self, request: &DeleteRequest) -> Result<List<DeleteAnswer>, ClientError> {
        self.post("/v1/delete", request).await
    }

    /// Applies documents.
    pub async fn apply(&self, request: &ApplyRequest) -> Result<ApplyAnswer, ClientError> {
        self.apply_with(request, DataCheck::default()).await
    }

    /// As [`Self::apply`], with the confirmations in `check`.
    pub async fn apply_with(&self, request: &ApplyRequest, check: DataCheck) -> Result<ApplyAnswer, ClientError> {
        self.post(&query::append("/v1/apply", &check), request).await
    }

    /// All apps, or those of one namespace, in several pages. Apps that change meanwhile may be missing or outdated.
    pub async fn apps(&self, namespace: Option<&Name>) -> Result<List<AppView>, ClientError> {
        self.all_pages("/v1/apps", namespace).await
    }

    pub(super) async fn all_pages(&self, path: &str, namespace: Option<&Name>) -> Result<List<AppView>, ClientError> {
        let path = in_namespace(path, namespace);
        let mut all: List<AppView> = self.get(&path).await?;
        while let Some(next) = all.next.take() {
            let separator = if namespace.is_some() { '&' } else { '?' };
            let page: List<AppView> = self.get(&format!("{path}{separator}after={}", query::escape(&next.to_string()))).await?;
            all.items.extend(page.items);
            all.next = page.next;
        }
        Ok(all)
    }

    /// One app.
    pub async fn app(&self, app: &AppId) -> Result<AppView, ClientError> {
        self.get(&app_path(app, "")).await
    }

    /// Starts the deletion of an app.
    pub async fn delete(&self, app: &AppId, by: &str) -> Result<DeleteAnswer, ClientError> {
        let path = format!("{}?by={}", app_path(app, ""), query::escape(by));
        self.call(Method::DELETE, &path, None).await
    }

    /// The revisions of an app, newest first.
    pub async fn revisions(&self, app: &AppId) -> Result<List<RevisionView>, ClientError> {
        self.get(&app_path(app, "/revisions")).await
    }

    /// Sets the scale of components.
    pub async fn scale(&self, app: &AppId, request: &ScaleRequest) -> Result<ObjectAnswer, ClientError> {
        self.post(&app_path(app, "/scale"), request).await
    }

    /// Rolls back to an earlier revision.
    pub async fn undo(&self, app: &AppId, request: &UndoRequest) -> Result<ObjectAnswer, ClientError> {
        self.undo_with(app, request, DataCheck::default()).await
    }

    /// As [`Self::undo`], with the confirmations in `check`.
    pub async fn undo_with(&self, app: &AppId, request: &UndoRequest, check: DataCheck) -> Result<ObjectAnswer, ClientError> {
        self.post(&query::append(&app_path(app, "/undo"), &check), request).await
    }

    /// Promotes, pauses, resumes or aborts the release of `app`.
    pub async fn steer(&self, app: &AppId, request: &SteerRequest, check: DataCheck) -> Result<Steered, ClientError> {
        self.post(&query::append(&app_path(app, "/rollout"), &check), request).await
    }

    /// The cron triggers of `app`, with their last runs.
    pub async fn triggers(&self, app: &AppId) -> Result<List<TriggerView>, ClientError> {
        self.get(&app_path(app, "/triggers")).await
    }

    /// Runs a cron trigger of `app` now.
    pub async fn trigger(&self, app: &AppId, request: &TriggerRequest) -> Result<Triggered, ClientError> {
        self.post(&app_path(app, "/triggers"), request).await
    }

    /// The app, then every change until it is deleted.
    pub async fn watch_app(&self, app: &AppId) -> Result<JsonLines<WatchEvent>, ClientError> {
        self.stream(&app_path(app, "/watch")).await
    }

    /// Resource usage. Counters start with each process.
    pub async fn top(&self, question: &TopQuery) -> Result<TopView, ClientError> {
        self.get(&query::append("/v1/top", question)).await
    }

    /// Samples a component on all its nodes.
    pub async fn profile(&self, question: &ProfileQuery) -> Result<ProfileView, ClientError> {
        self.get(&query::append("/v1/profile", question)).await
    }

    /// Events, oldest first.
    pub async fn events(&self, question: &EventQuery) -> Result<List<EventView>, ClientError> {
        self.get(&query::append("/v1/events", &EventQuery { watch: false, ..question.clone() })).await
    }

    /// Past events, then new ones.
    pub async fn watch_events(&self, question: &EventQuery) -> Result<JsonLines<EventView>, ClientError> {
        self.stream(&query::append("/v1/events", &EventQuery { watch: true, ..question.clone() })).await
    }

    /// Log lines. With `follow` the stream does not end. Workers store the logs, so a server without a leader can still
    /// query the workers it knows.
    pub async fn logs(&self, question: &LogQuery) -> Result<JsonLines<LogEntry>, ClientError> {
        self.stream(&query::append("/v1/logs?consistency=known", question)).await
    }

    /// Explains why an app or a request does not work.
    pub async fn why(&self, question: &WhyQuery) -> Result<WhyAnswer, ClientError> {
        self.get(&query::append("/v1/why", question)).await
    }

    pub(super) async fn get<A: DeserializeOwned>(&self, path: &str) -> Result<A, ClientError> {
        self.call(Method::GET, path, None).await
    }

    pub(super) async fn post<A: DeserializeOwned>(&self, path: &str, request: &impl Serialize) -> Result<A, ClientError> {
        let body = serde_json::to_vec(request).expect("wire types have string keys only");
        self.call(Method::POST, path, Some(body)).await
    }

    pub(super) async fn put<A: DeserializeOwned>(&self, path: &str, request: &impl Serialize) -> Result<A, ClientError> {
        let body = serde_json::to_vec(request).expect("wire types have string keys only");
        self.call(Method::PUT, path, Some(body)).await
    }

    pub(super) async fn call<A: DeserializeOwned>(&self, method: Method, path: &str, body: Option<Vec<u8>>) -> Result<A, ClientError> {
        let (server, answer) = self.servers.exchange(method, path, body, JSON_BYTES_MAX * 4).await?;
        if answer.status.is_success() {
            connection::parse(&server, &answer.bytes)
        } else {
            Err(ClientError::refused(&server, answer.status, &answer.bytes))
        }
    }

    async fn stream<L: DeserializeOwned>(&self, path: &str) -> Result<JsonLines<L>, ClientError> {
        let token = self.servers.token.as_ref();
        self.servers
            .with_wait_reports(self.servers.first_reachable(|server| async move { lines::open(&server, token, path, CALL_MAX).await }))
            .await
    }
}

/// The error for a `HEAD` request without a body. A caller that may not query artifacts can still call `whoami`.
fn forbidden(asked: &Principal) -> ErrorDetail {
    let message = format!("{} has read-only access, and deploying requires the role deployer", asked.name);
    ErrorDetail::new(Code::E0421, message, "ask an admin for a token:   shoal token create --role deployer NAME")
}

fn app_path(app: &AppId, rest: &str) -> String {
    format!("/v1/namespaces/{}/apps/{}{rest}", app.namespace, app.name)
}

pub(super) fn in_namespace(path: &str, namespace: Option<&Name>) -> String {
    namespace.map_or_else(|| path.to_owned(), |namespace| format!("{path}?namespace={namespace}"))
}

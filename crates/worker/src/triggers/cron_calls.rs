//! The calls of cron triggers that the leader has given to this node. Each is made once and its result is kept, whoever asks and how
//! often. Must never know a schedule.

use std::{collections::BTreeMap, sync::Arc};

use antidote::Mutex;
use api::mesh::{CRON_PATH, CronCall, CronFailure, CronProgress};
use axum::{
    Json, Router,
    extract::{Query, State},
    routing::post,
};
use gateway::{BackendService, DeliveryAttempt, ErrorCode, Link, LinkService};
use http::{Request, header};
use http_body_util::{BodyExt as _, Empty};
use model::{cron::TimerId, id::Index, links::LINK_DOMAIN};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tokio_util::task::TaskTracker;

use crate::limits::{CRON_ANSWER_WAIT, CRON_BODY_MAX, CRON_LINGER, CRON_RESULT_KEPT, WORKER_DRAIN_MAX};

/// Cheap to clone.
#[derive(Clone)]
pub struct CronCalls<S> {
    gateway: LinkService<S>,
    latest: Arc<Mutex<BTreeMap<TimerId, Latest>>>,
    running: TaskTracker,
}

/// The newest attempt of a timer that this node has heard of.
struct Latest {
    attempt: (Index, u32),
    asked_at: Instant,
    progress: watch::Receiver<CronProgress>,
}

impl<S: BackendService> CronCalls<S> {
    pub fn new(gateway: LinkService<S>) -> Self {
        Self { gateway, latest: Arc::default(), running: TaskTracker::new() }
    }

    /// The route for control planes.
    pub fn router(&self) -> Router {
        // The lock must not be held across a wait, and a service need not be `Sync`.
        Router::new().route(CRON_PATH, post(answer::<S>)).with_state(Arc::new(Mutex::new(self.clone())))
    }

    /// Waits for the calls that are under way when the worker stops.
    pub async fn finish(&self) {
        self.running.close();
        let _ = timeout(WORKER_DRAIN_MAX, self.running.wait()).await;
    }

    /// An attempt that is asked for before it was started is lost for good: its start may still be on the way from an earlier leader.
    fn progress(&self, call: CronCall) -> watch::Receiver<CronProgress> {
        let lost = |why: &str| watch::channel(CronProgress::Ended { failure: Some(CronFailure::lost(why)) }).1;
        let (id, attempt) = (TimerId { component: call.component.clone(), path: call.path.clone() }, (call.run, call.attempt));
        let mut latest = self.latest.lock();
        match latest.get(&id) {
            Some(known) if known.attempt == attempt => return known.progress.clone(),
            Some(known) if known.attempt > attempt => return lost("a later attempt has begun"),
            _ => latest.retain(|_, known| known.asked_at.elapsed() < CRON_RESULT_KEPT || *known.progress.borrow() == CronProgress::Running),
        }
        let progress = if call.start { self.start(call) } else { lost("its worker has restarted, or never got the call") };
        latest.insert(id, Latest { attempt, asked_at: Instant::now(), progress: progress.clone() });
        progress
    }

    fn start(&self, call: CronCall) -> watch::Receiver<CronProgress> {
        let ((sender, progress), gateway) = (watch::channel(CronProgress::Running), self.gateway.clone());
        self.running.spawn(async move {
            sender.send_replace(CronProgress::Ended { failure: make(gateway, call).await.err() });
            sleep(CRON_LINGER).await;
        });
        progress
    }
}

async fn answer<S: BackendService>(State(calls): State<Arc<Mutex<CronCalls<S>>>>, Query(call): Query<CronCall>) -> Json<CronProgress> {
    let mut progress = calls.lock().progress(call);
    let _ = timeout(CRON_ANSWER_WAIT, progress.wait_for(|progress| *progress != CronProgress::Running)).await;
    Json(progress.borrow().clone())
}

/// Sends the request, in the binary mode of CloudEvents, and reads its response to the end.
async fn make<S: BackendService>(gateway: LinkService<S>, call: CronCall) -> Result<(), CronFailure> {
    let CronCall { component, path, revision, run, attempt, time, .. } = call;
    let request = Request::post(format!("http://{}.{LINK_DOMAIN}{path}", component.component))
        .header("ce-specversion", "1.0")
        .header("ce-type", "dev.shoal.cron")
        .header("ce-source", format!("/cron/{component}"))
        .header("ce-id", run.0)
        .header("ce-time", time.to_string())
        .header(header::CONTENT_LENGTH, 0)
        .extension(DeliveryAttempt(attempt))
        .body(Empty::new().map_err(|never| match never {}).boxed())
        .map_err(|error| CronFailure { message: format!("the path is not valid in a request: {error}"), is_transient: false })?;
    // The revision that has the trigger, also while a release tries another.
    let link = Link { from: revision.map(|revision| (component.app.clone(), revision)), to: component, depth: 0 };
    let (head, mut body) = gateway.call(link, request).await.into_parts();
    let id = head.headers.get("x-request-id").and_then(|id| id.to_str().ok()).unwrap_or_default();
    let failure = |what: String, is_transient| CronFailure { message: format!("{what}, request {id}"), is_transient };
    if let Some(ErrorCode(code)) = head.extensions.get() {
        return Err(failure(format!("{code} {}", code.title()), true));
    }
    // A guest may still work after its status, and trap.
    let read = async {
        while body.frame().await.transpose()?.is_some() {}
        Ok::<_, gateway::BoxError>(())
    };
    let status = head.status.as_u16();
    match timeout(CRON_BODY_MAX, read).await {
        _ if !head.status.is_success() => Err(failure(format!("answered {status}"), status >= 500 || [408, 425, 429].contains(&status))),
        Ok(Ok(())) => Ok(()),
        _ => Err(failure("its response was interrupted".to_owned(), true)),
    }
}

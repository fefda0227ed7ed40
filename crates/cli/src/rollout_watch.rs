//! Watches an app until its rollout has ended or the timeout expires. Reconnects when a server is lost.

use std::time::Duration;

use api::v1::{AppView, RolloutPhase, WatchEvent};
use model::{
    Code,
    id::{AppId, Index, RevisionNumber},
};
use tokio::time::{Instant, timeout_at};

use crate::{
    failure::{Exit, Failure},
    output::{age, progress},
    reconnect::Reconnect,
    session::{RETRY_TIMEOUT, Session},
    verdict::{self, Verdict},
};

/// Delay between two connections.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Stopping instances of other apps free their capacity within this time.
const STUCK_TIMEOUT: Duration = Duration::from_secs(2);

/// The live line shows the compile time in seconds.
const REDRAW_INTERVAL: Duration = Duration::from_secs(1);

/// The revision that a command waits for.
#[derive(Debug, Clone)]
pub struct ExpectedRollout {
    pub app: AppId,
    pub revision: RevisionNumber,
    /// Older states are ignored.
    pub min_index: Index,
    /// When the change was requested or the wait began. The reported duration starts here.
    pub since: Instant,
}

/// The result of a wait.
#[derive(Debug)]
pub struct RolloutEnd {
    pub verdict: Verdict,
    /// The last state; none when the app was deleted.
    pub app: Option<AppView>,
    pub took: Duration,
}

/// Watches until the rollout ends or `deadline` passes, and prints each change.
///
/// # Errors
/// The server rejects the watch, or does not answer for [`RETRY_TIMEOUT`].
pub async fn until_verdict(session: &Session, expected: &ExpectedRollout, deadline: Instant) -> Result<RolloutEnd, Failure> {
    let mut follower = RolloutWatcher { session, expected, deadline, last_view: None, silent_since: None, stuck: None };
    loop {
        match follower.watch_once().await {
            Ok(Some(verdict)) => {
                let app = follower.last_view.filter(|_| verdict != Verdict::Deleted);
                return Ok(RolloutEnd { verdict, app, took: expected.since.elapsed() });
            }
            Ok(None) => {}
            Err(failure) => {
                let since = *follower.silent_since.get_or_insert_with(Instant::now);
                if failure.exit != Exit::Unreachable || since.elapsed() > RETRY_TIMEOUT {
                    return Err(failure);
                }
            }
        }
        tokio::time::sleep_until(deadline.min(Instant::now() + RETRY_DELAY)).await;
    }
}

/// The state that is kept between two connections.
struct RolloutWatcher<'a> {
    session: &'a Session,
    expected: &'a ExpectedRollout,
    deadline: Instant,
    last_view: Option<AppView>,
    silent_since: Option<Instant>,
    /// A verdict that becomes final if nothing changes for [`STUCK_TIMEOUT`].
    stuck: Option<(Instant, Verdict)>,
}

impl RolloutWatcher<'_> {
    /// Watches over one connection; none when the stream ended without a verdict.
    async fn watch_once(&mut self) -> Result<Option<Verdict>, Failure> {
        let client = self.session.client().await?;
        let Ok(opened) = timeout_at(self.deadline, client.watch_app(&self.expected.app)).await else {
            return Ok(Some(self.timeout_verdict()));
        };
        let mut stream = opened?;
        loop {
            let patience = self.stuck.as_ref().map_or(self.deadline, |(since, _)| self.deadline.min(*since + STUCK_TIMEOUT));
            let next = match timeout_at(self.next_redraw(patience), stream.next()).await {
                Ok(next) => next,
                Err(_) if Instant::now() < patience => {
                    self.redraw();
                    continue;
                }
                Err(_) => return Ok(Some(self.timeout_verdict())),
            };
            let Some(event) = next? else { return Ok(None) };
            self.silent_since = None;
            let app = match event {
                WatchEvent::Status { index, app } if index >= self.expected.min_index => *app,
                WatchEvent::Status { .. } => continue,
                WatchEvent::Deleted { .. } => return Ok(Some(Verdict::Deleted)),
            };
            if let Some(verdict) = self.update(app) {
                return Ok(Some(verdict));
            }
        }
    }

    /// Prints the changes; returns a final verdict.
    fn update(&mut self, app: AppView) -> Option<Verdict> {
        let terminal = &self.session.terminal;
        for line in progress::lines(self.last_view.as_ref(), &app, self.expected.revision) {
            terminal.hint(terminal.err(line.style, &line.text));
        }
        let verdict = verdict::evaluate(&app, self.expected.revision);
        let is_open = app.status.rollout.phase == RolloutPhase::Progressing;
        self.last_view = Some(app);
        self.redraw();
        match verdict {
            // The server may still place the instances or retry the failed ones.
            Some(stuck @ (Verdict::CannotPlace { .. } | Verdict::Failed { .. }))
                if is_open || matches!(stuck, Verdict::CannotPlace { .. }) =>
            {
                let since = self.stuck.take().map_or_else(Instant::now, |(since, _)| since);
                self.stuck = Some((since, stuck));
                None
            }
            other => {
                self.stuck = None;
                other
            }
        }
    }

    /// When the live line must be redrawn although no event arrived.
    fn next_redraw(&self, patience: Instant) -> Instant {
        let is_compiling = self.last_view.iter().flat_map(|app| &app.status.instances).any(|instance| instance.compiling.is_some());
        if is_compiling && self.session.terminal.live { patience.min(Instant::now() + REDRAW_INTERVAL) } else { patience }
    }

    fn redraw(&self) {
        let Some(app) = &self.last_view else { return };
        let mut parts = progress::compiling(app, age::now());
        if parts.is_empty() {
            parts.push(verdict::pending_summary(app));
        }
        self.session.terminal.live(&format!("{} {}: {}", self.expected.app, self.expected.revision, parts.join(", ")));
    }

    fn timeout_verdict(&mut self) -> Verdict {
        match self.stuck.take() {
            Some((_, verdict)) => verdict,
            None => Verdict::TimedOut {
                missing: self.last_view.as_ref().map_or_else(|| "the server has not answered".to_owned(), verdict::pending_summary),
            },
        }
    }
}

/// Watches until the app is deleted. Returns why it still exists when `deadline` passes first.
pub async fn until_deleted(session: &Session, app: &AppId, deadline: Instant) -> Result<Option<String>, Failure> {
    let mut why = match session.client().await?.app(app).await {
        Ok(view) => verdict::deletion_message(&view),
        Err(error) if error.code() == Code::E0402 => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let mut reconnect = Reconnect::new(session);
    let mut last_hint = String::new();
    while Instant::now() < deadline {
        let Ok(opened) = timeout_at(deadline, session.client().await?.watch_app(app)).await else { return Ok(Some(why)) };
        let mut stream = match opened {
            Ok(stream) => stream,
            Err(error) if error.code() == Code::E0402 => return Ok(None),
            Err(error) => {
                reconnect.backoff(Some(error)).await?;
                continue;
            }
        };
        loop {
            match timeout_at(deadline, stream.next()).await {
                Err(_) => return Ok(Some(why)),
                Ok(Ok(Some(WatchEvent::Deleted { .. }))) => return Ok(None),
                Ok(Ok(Some(WatchEvent::Status { app: view, .. }))) => {
                    reconnect.reset();
                    if let Some(stuck) = verdict::stuck_deletion(&view.status.conditions).filter(|stuck| *stuck != last_hint) {
                        stuck.clone_into(&mut last_hint);
                        session.terminal.hint(format!("app/{app} {stuck}"));
                    }
                    why = verdict::deletion_message(&view);
                }
                Ok(Ok(None)) => break reconnect.backoff(None).await?,
                Ok(Err(error)) => break reconnect.backoff(Some(error)).await?,
            }
        }
    }
    Ok(Some(why))
}

//! Watches an app until its rollout has ended or the timeout expires. Reconnects when a server is lost.

use std::time::Duration;

use antidote::Mutex;
use api::v1::{AppView, ReleaseStage, WatchEvent};
use model::{
    Code,
    id::{AppId, Index, RevisionNumber},
};
use tokio::time::{Instant, timeout_at};

pub use crate::release_verdict::Goal;
use crate::{
    failure::{Exit, Failure},
    output::{age, progress, release, style::Style},
    reconnect::Reconnect,
    release_verdict,
    session::{RETRY_TIMEOUT, Session},
    verdict::{self, Verdict},
};

/// Delay between two connections.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Longer than the compilation of the largest known component, and than the longest trial.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(300);

/// Longer stages count as this, so that no hold overflows the clock.
const STAGE_LENGTH_MAX: Duration = Duration::from_secs(365 * 86_400);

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
    pub goal: Goal,
}

/// When a command stops waiting for all its rollouts.
#[derive(Debug)]
pub struct Deadline {
    at: Mutex<Instant>,
    /// Without `--timeout`, the time starts anew with each stage of a release, after its hold.
    is_extensible: bool,
}

/// The result of a wait.
#[derive(Debug)]
pub struct RolloutEnd {
    pub verdict: Verdict,
    /// The last state; none when the app was deleted.
    pub app: Option<AppView>,
    pub took: Duration,
}

impl RolloutEnd {
    /// For a command that judges a release. With `autoRollback: false` one that failed its gate goes on, but a script must stop.
    pub fn release_exit(&self) -> Exit {
        let has_failed_gate = self.app.iter().flat_map(|app| &app.status.release).any(|release| release.gate_failed);
        match self.verdict {
            Verdict::Held { .. } | Verdict::Stable { .. } if has_failed_gate => Exit::RolledBack,
            _ => self.verdict.exit(),
        }
    }
}

impl ExpectedRollout {
    /// A wait that begins now.
    pub fn new(app: AppId, revision: RevisionNumber, min_index: Index, goal: Goal) -> Self {
        Self { app, revision, min_index, since: Instant::now(), goal }
    }
}

impl Deadline {
    /// `timeout` is that of the command line, if it has one.
    pub fn after(timeout: Option<Duration>) -> Self {
        Self { at: Mutex::new(Instant::now() + timeout.unwrap_or(DEFAULT_TIMEOUT)), is_extensible: timeout.is_none() }
    }

    pub fn at(&self) -> Instant {
        *self.at.lock()
    }

    fn allow_stage(&self, length: Duration) {
        if self.is_extensible {
            let mut at = self.at.lock();
            *at = (*at).max(Instant::now() + length.min(STAGE_LENGTH_MAX) + DEFAULT_TIMEOUT);
        }
    }
}

impl Default for Deadline {
    fn default() -> Self {
        Self::after(None)
    }
}

/// Watches until the rollout ends or `deadline` passes, and prints each change.
///
/// # Errors
/// The server rejects the watch, or does not answer for [`RETRY_TIMEOUT`].
pub async fn until_verdict(session: &Session, expected: &ExpectedRollout, deadline: &Deadline) -> Result<RolloutEnd, Failure> {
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
        tokio::time::sleep_until(deadline.at().min(Instant::now() + RETRY_DELAY)).await;
    }
}

/// The state that is kept between two connections.
struct RolloutWatcher<'a> {
    session: &'a Session,
    expected: &'a ExpectedRollout,
    deadline: &'a Deadline,
    last_view: Option<AppView>,
    silent_since: Option<Instant>,
    /// A verdict that becomes final at this time, unless the state changes.
    stuck: Option<(Instant, Verdict)>,
}

impl RolloutWatcher<'_> {
    /// Watches over one connection; none when the stream ended without a verdict.
    async fn watch_once(&mut self) -> Result<Option<Verdict>, Failure> {
        let client = self.session.client().await?;
        let Ok(opened) = timeout_at(self.deadline.at(), client.watch_app(&self.expected.app)).await else {
            return Ok(Some(self.timeout_verdict()));
        };
        let mut stream = opened?;
        loop {
            let next = match timeout_at(self.next_redraw(self.patience()), stream.next()).await {
                Ok(next) => next,
                Err(_) if Instant::now() < self.patience() => {
                    self.redraw();
                    continue;
                }
                Err(_) => return Ok(Some(self.timeout_verdict())),
            };
            let Some(event) = next? else { return Ok(None) };
            self.silent_since = None;
            let (app, index) = match event {
                WatchEvent::Status { index, app } if index >= self.expected.min_index => (*app, index),
                WatchEvent::Status { .. } => continue,
                WatchEvent::Deleted { .. } => return Ok(Some(Verdict::Deleted)),
            };
            if let Some(verdict) = self.update(app, index) {
                return Ok(Some(verdict));
            }
        }
    }

    /// Prints the changes; returns a final verdict.
    fn update(&mut self, app: AppView, index: Index) -> Option<Verdict> {
        let terminal = &self.session.terminal;
        for line in progress::lines(self.last_view.as_ref(), &app, self.expected.revision) {
            terminal.hint(terminal.err(line.style, &line.text));
        }
        self.follow_stage(&app);
        if let Some(warning) = release::new_warning(self.last_view.as_ref(), &app) {
            let abort = format!("shoal rollout abort app/{}{}", app.metadata.name, self.session.namespace_flag(&app.metadata.namespace));
            terminal.eprint(format!("warning: {}: {warning}; if that is not intended:   {abort}", self.expected.app));
        }
        let verdict = release_verdict::evaluate(&app, self.expected.revision, self.expected.goal);
        let settling = verdict.as_ref().and_then(|verdict| release_verdict::settling_time(verdict, &app, index));
        self.last_view = Some(app);
        self.redraw();
        let earlier = self.stuck.take().map(|(until, _)| until);
        let Some(settling) = settling else { return verdict };
        let until = Instant::now() + settling;
        self.stuck = verdict.map(|verdict| (earlier.map_or(until, |earlier| earlier.min(until)), verdict));
        None
    }

    /// Prints a new stage that the command waits in, and gives it its time.
    fn follow_stage(&self, app: &AppView) {
        let is_awaited = |stage| stage != ReleaseStage::Watch || self.expected.goal == Goal::Stable;
        let stage = release::new_stage(self.last_view.as_ref(), app);
        if let Some(stage) = stage.filter(|release| release.revision == self.expected.revision && is_awaited(release.stage)) {
            self.deadline.allow_stage(release::stage_length(stage).unwrap_or_default());
            let terminal = &self.session.terminal;
            terminal.hint(terminal.err(Style::Warning, &format!("{} {}", self.expected.app, release::summary(stage, age::now()))));
        }
    }

    /// When the wait ends without a further event.
    fn patience(&self) -> Instant {
        self.stuck.as_ref().map_or(self.deadline.at(), |(until, _)| self.deadline.at().min(*until))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holds_extend_only_the_default_timeout() {
        let minutes_left = |timeout: Option<Duration>| {
            let deadline = Deadline::after(timeout);
            deadline.allow_stage(Duration::from_secs(3_600));
            deadline.allow_stage(Duration::ZERO);
            (deadline.at() - Instant::now()).as_secs().div_ceil(60)
        };
        assert_eq!([minutes_left(None), minutes_left(Some(DEFAULT_TIMEOUT))], [65, 5]);
    }
}

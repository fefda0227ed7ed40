//! Waits for the end of a run of a Job, shows its progress, and prints its result.

use std::time::Duration;

use api::v1::{AppView, LogQuery, RunState, RunView, WaitCause, WatchEvent};
use model::id::{AppId, RevisionNumber, Timestamp};
use tokio::time::{Instant, sleep, timeout_at};

use crate::{
    failure::{Exit, Failure},
    output::{
        age,
        sanitize::{sanitize_colors, sanitize_line},
        style::Style,
    },
    reconnect::Reconnect,
    rollout_report,
    session::Session,
};

/// Without `--timeout`, until a run without room for any task is given up. Other runs and new machines can make room.
const NO_ROOM_PATIENCE: Duration = Duration::from_secs(300);

/// The same when no node meets its rules, and no autoscaler could bring one.
const NO_NODE_PATIENCE: Duration = Duration::from_secs(3);

/// Between two lines of progress where they cannot replace each other.
const PROGRESS_LINE_EVERY: Duration = Duration::from_secs(10);

/// A node's clock may be this far behind the leader's.
const CLOCK_SKEW_MILLIS: u64 = 60_000;

#[derive(Debug, Clone, Copy)]
pub enum RunChoice {
    Number(u64),
    /// The newest run of this revision with its own `args`, once it has one.
    OfRevision(RevisionNumber),
}

/// How the wait has ended.
#[derive(Debug)]
pub struct RunEnd {
    pub exit: Exit,
    /// Follows the name of the Job.
    pub sentence: String,
    pub run: Option<RunView>,
}

/// # Errors
/// The Job does not exist, or no server answers for long.
pub async fn until_ended(job: &AppId, choice: RunChoice, timeout: Option<Duration>, session: &Session) -> Result<RunEnd, Failure> {
    let mut watch =
        RunWatch { job, choice, session, run: None, stuck_since: None, expects_machine: false, said: (String::new(), Instant::now()) };
    let (deadline, mut reconnect) = (timeout.map(|timeout| Instant::now() + timeout), Reconnect::new(session));
    loop {
        let broke = match session.client().await?.watch_app(job).await {
            Ok(mut events) => loop {
                let event = match deadline.or_else(|| watch.patience()) {
                    Some(until) => timeout_at(until, events.next()).await,
                    None => Ok(events.next().await),
                };
                let end = match event {
                    Err(_) if deadline.is_none() && watch.learns_of_autoscaler().await => None,
                    Err(_) => Some(watch.given_up()),
                    Ok(Ok(Some(WatchEvent::Status { app, .. }))) => watch.observe(&app),
                    Ok(Ok(Some(WatchEvent::Deleted { .. }))) => Some(without_run(Exit::Failed, "was deleted".to_owned())),
                    Ok(Ok(None)) => break None,
                    Ok(Err(error)) => break Some(error),
                };
                reconnect.reset();
                if let Some(end) = end {
                    return Ok(end);
                }
            },
            Err(error) => Some(error),
        };
        reconnect.backoff(broke).await?;
    }
}

struct RunWatch<'a> {
    job: &'a AppId,
    choice: RunChoice,
    session: &'a Session,
    run: Option<RunView>,
    /// Since when no task runs for lack of room or of a node.
    stuck_since: Option<Instant>,
    expects_machine: bool,
    /// What the last lasting line said beside numbers, and when.
    said: (String, Instant),
}

impl RunWatch<'_> {
    fn observe(&mut self, app: &AppView) -> Option<RunEnd> {
        let run = app.status.job.iter().flat_map(|job| &job.runs).find(|run| match self.choice {
            RunChoice::Number(number) => run.number == number,
            RunChoice::OfRevision(revision) => run.revision == revision && run.args.is_none(),
        });
        let Some(run) = run else {
            return match self.choice {
                RunChoice::Number(number) => Some(without_run(Exit::NotFound, format!("has no record of run {number}"))),
                RunChoice::OfRevision(revision) if app.status.wanted > revision => {
                    Some(without_run(Exit::Conflict, format!("{revision} did not run: {} was deployed first", app.status.wanted)))
                }
                RunChoice::OfRevision(_) => None,
            };
        };
        self.choice = RunChoice::Number(run.number);
        if run.has_ended() {
            let exit = if run.state == RunState::Succeeded { Exit::Done } else { Exit::Failed };
            let took = if exit == Exit::Done { format!(" ({})", age::brief(took(run, age::now()))) } else { String::new() };
            return Some(RunEnd { exit, sentence: run.sentence() + &took, run: Some(run.clone()) });
        }
        let is_stuck = run.running == 0 && run.waits_for.is_some_and(|cause| cause != WaitCause::Preparation);
        self.stuck_since = is_stuck.then(|| self.stuck_since.unwrap_or_else(Instant::now));
        self.show(run);
        self.run = Some(run.clone());
        None
    }

    fn show(&mut self, run: &RunView) {
        let terminal = &self.session.terminal;
        let known = self.run.as_ref().and_then(|known| known.failure.as_ref());
        if let Some(failure) = run.failure.as_ref().filter(|failure| known != Some(failure)) {
            terminal
                .hint(sanitize_line(&format!("{}: task {} {} at attempt {}", self.job, failure.task, failure.message, failure.attempt)));
        }
        let line = sanitize_line(&format!("{} {}", self.job, run.sentence()));
        let lack = run.waits_for.filter(|cause| *cause != WaitCause::Preparation).map(|cause| format!("{cause:?}"));
        let news =
            lack.or_else(|| run.waits_for.is_none().then(|| run.message.clone())).filter(|news| !news.is_empty() && *news != self.said.0);
        if news.is_some() || !terminal.interactive && self.said.1.elapsed() >= PROGRESS_LINE_EVERY {
            self.said = (news.unwrap_or_else(|| self.said.0.clone()), Instant::now());
            terminal.hint(&line);
        } else {
            terminal.live(&line);
        }
    }

    fn patience(&self) -> Option<Instant> {
        let lacks_node = self.run.as_ref()?.waits_for == Some(WaitCause::Node) && !self.expects_machine;
        Some(self.stuck_since? + if lacks_node { NO_NODE_PATIENCE } else { NO_ROOM_PATIENCE })
    }

    /// True at most once.
    async fn learns_of_autoscaler(&mut self) -> bool {
        let Some(client) = self.session.client().await.ok().filter(|_| !self.expects_machine) else { return false };
        self.expects_machine = client.cluster().await.is_ok_and(|cluster| cluster.has_node_autoscaler);
        if self.expects_machine {
            self.session.terminal.hint(format!("{} waits for a machine from `shoal node autoscale`", self.job));
        }
        self.expects_machine
    }

    fn given_up(&mut self) -> RunEnd {
        let Some(run) = self.run.take() else { return without_run(Exit::TimedOut, "has not started its run yet".to_owned()) };
        let (exit, goes_on) =
            if self.stuck_since.is_some() { (Exit::CannotPlace, "it starts when it can") } else { (Exit::TimedOut, "it continues") };
        RunEnd { exit, sentence: format!("{}; {goes_on}", run.sentence()), run: Some(run) }
    }
}

fn without_run(exit: Exit, sentence: String) -> RunEnd {
    RunEnd { exit, sentence, run: None }
}

/// For how long `run` has run.
pub fn took(run: &RunView, now: Timestamp) -> Duration {
    Duration::from_millis(run.ended_at.map_or(now, |ended| ended.0).millis_since(run.started_at.0))
}

/// Selects the log lines of `run`, or of one of its tasks.
pub fn log_query(job: &AppId, run: &RunView, task: Option<u32>) -> LogQuery {
    let prefix = format!("{}.{}", run.number, task.map(|task| format!("{task}.")).unwrap_or_default());
    let since = Timestamp(run.started_at.0.0.saturating_sub(CLOCK_SKEW_MILLIS));
    LogQuery { app: Some(job.clone()), request_prefix: Some(prefix), since: Some(since.into()), ..LogQuery::default() }
}

impl RunEnd {
    /// Prints the last lines of the task that has failed the run.
    pub async fn print_failed_task(&self, job: &AppId, session: &Session) {
        let Some(run @ RunView { state: RunState::Failed, failure: Some(failure), .. }) = &self.run else { return };
        if !run.last_lines.is_empty() {
            return run.last_lines.iter().for_each(|line| session.terminal.eprint(sanitize_colors(line, session.terminal.err_color)));
        }
        sleep(rollout_report::LOG_DELAY).await;
        rollout_report::print_last_lines(log_query(job, run, Some(failure.task)), session).await;
    }

    /// The final line, in its color.
    pub fn line(&self, job: &AppId, has_color: bool) -> String {
        let style = if self.exit == Exit::Done { Style::Success } else { Style::Error };
        crate::output::style::paint(has_color, style, &sanitize_line(&format!("{job} {}", self.sentence)))
    }

    /// What to do about a run that has not succeeded.
    pub fn next_command(&self, job: &AppId, session: &Session) -> Option<String> {
        let (run, name, within) = (self.run.as_ref()?, &job.name, session.namespace_flag(&job.namespace));
        match (self.exit, &run.failure) {
            (Exit::Failed, Some(failure)) => Some(format!("shoal job logs {name} --run {} --task {}{within}", run.number, failure.task)),
            (Exit::TimedOut, _) => Some(format!("shoal job wait {name} --run {}{within}", run.number)),
            (Exit::CannotPlace, _) => Some(format!("shoal why {name}{within}   or   shoal job cancel {name} --run {}{within}", run.number)),
            _ => None,
        }
    }
}

//! Prints how a rollout ended: the final line, the log of a failure, and what its release does next.

use std::time::Duration;

use api::v1::{AppView, LogEntry, LogQuery, ReleaseStage};
use model::id::{AppId, RevisionNumber};

use crate::{
    failure::Exit,
    output::{age, log_lines, release, sanitize::sanitize_line, style::Style},
    rollout_watch::RolloutEnd,
    session::Session,
    verdict::Verdict,
};

/// Enough for a backtrace, few enough to keep the reason in sight.
const LOG_LINES_ON_FAILURE: u32 = 20;

/// Lines that are searched for those of one revision, while the other one keeps logging.
const LOG_LINES_SEARCHED: u32 = 1_000;

/// A worker stores lines every 20 ms, and a rollback can be faster.
pub const LOG_DELAY: Duration = Duration::from_millis(100);

/// Prints `sentence` as the final line, with what the user needs to know about the release.
pub async fn print(ended: &RolloutEnd, sentence: &str, session: &Session) {
    let terminal = &session.terminal;
    if let Some(app) = &ended.app {
        print_gate_failure(app, &ended.verdict, session).await;
    }
    let style = match ended.verdict {
        Verdict::Held { .. } => Style::Warning,
        _ if ended.verdict.exit() == Exit::Done => Style::Success,
        _ => Style::Error,
    };
    terminal.print(terminal.out(style, sentence));
    if let (Verdict::Done { .. }, Some(app)) = (&ended.verdict, &ended.app)
        && let Some(watched) = release::in_stage(&app.status, ReleaseStage::Watch)
    {
        terminal.hint(sanitize_line(&format!("{} {}", app.id(), release::summary(watched, age::now()))));
    }
}

/// The command that continues the release or explains its end, if there is one.
pub fn next_command(ended: &RolloutEnd, session: &Session) -> Option<String> {
    let is_of_release = matches!(ended.verdict.exit(), Exit::Done | Exit::RolledBack | Exit::TimedOut);
    let app = ended.app.as_ref().filter(|_| is_of_release)?;
    Some(release::next_command(app)? + &session.namespace_flag(&app.metadata.namespace))
}

/// Prints the last log lines of a revision that failed.
pub async fn print_last_log_lines(app: &AppId, revision: RevisionNumber, session: &Session) {
    print_log(&last_of_revision(read_log(&recent_lines(app), session).await, revision), session);
}

/// The texts of the recent log lines of a revision.
pub async fn recent_log(app: &AppId, revision: RevisionNumber, session: &Session) -> String {
    let text_of = |entry| match entry {
        LogEntry::Line(line) if line.revision == revision => Some(line.text + "\n"),
        _ => None,
    };
    read_log(&recent_lines(app), session).await.into_iter().filter_map(text_of).collect()
}

fn recent_lines(app: &AppId) -> LogQuery {
    LogQuery { app: Some(app.clone()), tail: Some(LOG_LINES_SEARCHED), ..LogQuery::default() }
}

/// Prints the last lines that `query` selects.
pub async fn print_last_lines(query: LogQuery, session: &Session) {
    print_log(&read_log(&LogQuery { tail: Some(LOG_LINES_ON_FAILURE), ..query }, session).await, session);
}

/// Prints the request that failed the gate with its log lines, or else the last lines of the new revision.
async fn print_gate_failure(app: &AppView, verdict: &Verdict, session: &Session) {
    let is_condemned = match verdict {
        Verdict::RolledBack { .. } => true,
        Verdict::Done { .. } | Verdict::Held { .. } | Verdict::Stable { .. } => app.status.release.iter().any(|one| one.gate_failed),
        _ => false,
    };
    let Some(release) = app.status.release.as_ref().filter(|_| is_condemned) else { return };
    tokio::time::sleep(LOG_DELAY).await;
    let all = recent_lines(&app.id());
    let mut lines = Vec::new();
    if let Some(failure) = &release.failure {
        let text = format!("{} {}: {}", app.id(), release.revision, release::failed_request(failure));
        session.terminal.eprint(session.terminal.err(Style::Error, &sanitize_line(&text)));
        let query = LogQuery { request: Some(failure.request_id.clone()), ..all.clone() };
        lines = last_of_revision(read_log(&query, session).await, release.revision);
    }
    if lines.is_empty() {
        let query = LogQuery { component: release.failure.as_ref().map(|failure| failure.component.clone()), ..all };
        lines = last_of_revision(read_log(&query, session).await, release.revision);
        if release.failure.is_some() {
            let instead = if lines.is_empty() { "" } else { "; these are the last lines of its revision" };
            session.terminal.eprint(format!("the log has no line of that request{instead}"));
        }
    }
    print_log(&lines, session);
}

/// A request that fell back has lines of both revisions.
fn last_of_revision(mut entries: Vec<LogEntry>, revision: RevisionNumber) -> Vec<LogEntry> {
    entries.retain(|entry| matches!(entry, LogEntry::Line(line) if line.revision == revision));
    entries.split_off(entries.len().saturating_sub(LOG_LINES_ON_FAILURE as usize))
}

/// A log that cannot be read is no second failure.
async fn read_log(query: &LogQuery, session: &Session) -> Vec<LogEntry> {
    let mut entries = Vec::new();
    let Ok(client) = session.client().await else { return entries };
    let Ok(mut lines) = client.logs(query).await else { return entries };
    while let Ok(Some(entry)) = lines.next().await {
        entries.push(entry);
    }
    entries
}

fn print_log(entries: &[LogEntry], session: &Session) {
    let shape = log_lines::LogLineFormat { color: session.terminal.err_color, ..log_lines::LogLineFormat::default() };
    entries.iter().for_each(|entry| session.terminal.eprint(log_lines::text(entry, shape)));
}

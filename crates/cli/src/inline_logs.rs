//! Streams the log of an app next to other output, for `run` and `dev`. Reconnects when the server restarts.

use std::time::Duration;

use api::v1::{LogEntry, LogQuery};
use model::id::{AppId, Timestamp};

use crate::{
    failure::Outcome,
    needs::{self, Need, NeedReader},
    output::{age, log_lines},
    session::Session,
};

/// A killed control plane restarts within a second.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Which access lines are shown between the component logs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AccessFilter {
    All,
    Failed,
}

impl AccessFilter {
    fn shows(self, entry: &LogEntry) -> bool {
        match (self, entry) {
            (Self::Failed, LogEntry::Access(line)) => line.status >= 400 || line.code.is_some(),
            _ => true,
        }
    }
}

/// Prints the log lines and requests from `since` on, across restarts of the server. Ends when stdout is closed.
///
/// # Errors
/// No server was found. A broken connection is no error.
pub async fn show(app: &AppId, requests: AccessFilter, mut since: Timestamp, session: &Session) -> Outcome {
    let mut needs = NeedReader::default();
    loop {
        let query = LogQuery { app: Some(app.clone()), follow: true, access: true, since: Some(since.into()), ..LogQuery::default() };
        if let Ok(mut entries) = session.client().await?.logs(&query).await {
            let shape = log_lines::LogLineFormat { color: session.terminal.out_color, ..log_lines::LogLineFormat::default() };
            while let Ok(Some(entry)) = entries.next().await {
                if requests.shows(&entry)
                    && let Err(exit) = session.terminal.try_print(log_lines::text(&entry, shape))
                {
                    return Ok(exit);
                }
                if let LogEntry::Line(line) = &entry {
                    // The line of a refused connection has its setting already.
                    let new = needs.read(&line.text).into_iter().filter(|need| !matches!(need, Need::Connection(_))).collect();
                    for advice in needs::advice(&new, &app.name) {
                        session.terminal.hint(format!("{}; {}", advice.finding, advice.help()));
                    }
                }
            }
        }
        since = age::now();
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn filters_successful_requests() {
        let access = |status: u16, code: Option<&str>| {
            json!({"type": "access", "at": "2026-01-01T00:00:00.000Z", "requestId": "r-1", "client": "127.0.0.1", "method": "GET", "host": "h",
                   "path": "/", "protocol": "HTTP/1.1", "status": status, "code": code, "requestBytes": 0, "responseBytes": 5, "durationMicros": 1})
        };
        let check = |entry: Value, failed: bool| {
            let entry: LogEntry = serde_json::from_value(entry).expect("valid API JSON");
            assert_eq!((AccessFilter::Failed.shows(&entry), AccessFilter::All.shows(&entry)), (failed, true), "{entry:?}");
        };
        check(access(200, None), false);
        check(access(304, None), false);
        check(access(404, None), true);
        check(access(200, Some("E0510")), true);
        check(json!({"type": "dropped", "lines": 3}), true);
    }
}

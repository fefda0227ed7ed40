//! Reports what a server waits for while a call takes long. A server that is only slow is not reported.

use std::{convert::Infallible, fmt, sync::Arc};

use antidote::Mutex;
use http::Method;
use tokio::time::sleep;

use super::{
    connection::{self, Answer},
    error::ClientError,
    server_address::Server,
};
use crate::{
    limits::{JSON_BYTES_MAX, STANDING_MAX, WAIT_REPORT_AFTER, WAIT_REPORT_INTERVAL},
    v1::ReadyView,
};

/// Reports wait reasons. Clones share the last reason, so that each is reported once.
#[derive(Clone)]
pub(super) struct WaitReporter {
    last_reported: Arc<Mutex<String>>,
    on_wait: Arc<dyn Fn(&str) + Send + Sync>,
}

impl WaitReporter {
    pub(super) fn new(report: impl Fn(&str) + Send + Sync + 'static) -> Self {
        Self { last_reported: Arc::default(), on_wait: Arc::new(report) }
    }

    /// Forgets the last reason, for a new wait.
    pub(super) fn reset(self) -> Self {
        Self { last_reported: Arc::default(), ..self }
    }

    /// Reports the wait reason of the server after a delay, and every change. With stale reads allowed, a missing
    /// leader is not reported at first, because a stale response follows soon.
    pub(super) async fn run(&self, takes_stale: bool, server: impl Fn() -> Server) -> Infallible {
        sleep(WAIT_REPORT_AFTER).await;
        let mut hears_trouble = !takes_stale;
        loop {
            if let Some(words) = wait_reason(&server(), hears_trouble).await {
                self.report(&words);
            }
            hears_trouble = true;
            sleep(WAIT_REPORT_INTERVAL).await;
        }
    }

    fn report(&self, words: &str) {
        let mut last = self.last_reported.lock();
        if *last != words {
            words.clone_into(&mut last);
            (self.on_wait)(words);
        }
    }
}

impl fmt::Debug for WaitReporter {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("WaitReporter").field("last_reported", &self.last_reported).finish_non_exhaustive()
    }
}

/// The wait reason in the `/readyz` response, or the connection error.
async fn wait_reason(server: &Server, hears_trouble: bool) -> Option<String> {
    let request = connection::request(server, Method::GET, "/readyz", None).ok()?;
    reason_in_answer(connection::answer(server, request, STANDING_MAX, JSON_BYTES_MAX).await, hears_trouble)
}

fn reason_in_answer(answer: Result<Answer, ClientError>, hears_trouble: bool) -> Option<String> {
    let view: ReadyView = match answer {
        Ok(answer) => serde_json::from_slice(&answer.bytes).ok()?,
        Err(error) => return Some(error.to_string()),
    };
    match (view.waits_for.as_slice(), view.trouble.as_slice()) {
        ([], trouble) => Some(trouble.join("; ")).filter(|words| hears_trouble && !words.is_empty()),
        (waits, _) => Some(format!("the server waits for {}", waits.join("; "))),
    }
}

#[cfg(test)]
mod tests {
    use http::StatusCode;
    use serde_json::json;

    use super::*;

    #[test]
    fn reports_each_wait_reason_once() {
        let reason = |waits: &[&str], trouble: &[&str], hears_trouble| {
            let view = json!({"ready": waits.is_empty(), "waitsFor": waits, "trouble": trouble, "uptime": 5});
            let status = StatusCode::OK;
            let bytes = view.to_string().into();
            reason_in_answer(
                Ok(Answer { status, retry_after: None, date: None, replacement_authority: None, stale: None, bytes }),
                hears_trouble,
            )
        };
        assert_eq!(reason(&[], &[], true), None);
        assert_eq!(reason(&[], &["no server leads"], true).as_deref(), Some("no server leads"));
        assert_eq!(reason(&[], &["no server leads"], false), None);
        assert_eq!(
            reason(&["b:7071 to answer", "c:7071 to answer"], &[], false).as_deref(),
            Some("the server waits for b:7071 to answer; c:7071 to answer")
        );
        let late = ClientError::Deadline { server: Server::Http("a:7070".to_owned()), after: STANDING_MAX };
        assert_eq!(reason_in_answer(Err(late), false).as_deref(), Some("the server at http://a:7070 gave no answer within 3 s"));

        let heard = Arc::new(Mutex::new(Vec::new()));
        let out = heard.clone();
        let reporter = WaitReporter::new(move |words| out.lock().push(words.to_owned()));
        for words in ["a", "a", "b"] {
            reporter.clone().report(words);
        }
        assert_eq!(*heard.lock(), ["a", "b"]);
    }
}

//! Stale reads while no server leads.

use std::{
    fmt,
    sync::{Arc, OnceLock},
    time::Duration,
};

use http::HeaderMap;

use crate::v1::{SILENCE_HEADER, STALE_HEADER};

/// A response from a server without a leader. Recent writes may be missing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StaleAnswer {
    /// The name of the server.
    pub node: String,
    /// The time since that server had a leader.
    pub silence: Duration,
}

impl StaleAnswer {
    /// Parses the response headers.
    pub(super) fn of(headers: &HeaderMap) -> Option<Self> {
        let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
        let silence = text(SILENCE_HEADER)?.parse().ok().map(Duration::from_millis)?;
        Some(Self { node: text(STALE_HEADER)?.to_owned(), silence })
    }
}

/// Accepts stale responses and reports the first one. Clones share this state.
#[derive(Clone)]
pub(super) struct StaleReads {
    first: Arc<OnceLock<StaleAnswer>>,
    on_stale: Arc<dyn Fn(&StaleAnswer) + Send + Sync>,
}

impl StaleReads {
    pub(super) fn new(report: impl Fn(&StaleAnswer) + Send + Sync + 'static) -> Self {
        Self { first: Arc::default(), on_stale: Arc::new(report) }
    }

    /// Adds the consistency to `path`. After one stale response, later calls do not wait for a leader.
    pub(super) fn path(&self, path: &str) -> String {
        let consistency = if self.first.get().is_some() { "stale" } else { "known" };
        let separator = if path.contains('?') { '&' } else { '?' };
        format!("{path}{separator}consistency={consistency}")
    }

    /// Records the response and reports the first stale one.
    pub(super) fn record(&self, stale: Option<&StaleAnswer>) {
        let Some(stale) = stale else { return };
        if self.first.set(stale.clone()).is_ok() {
            (self.on_stale)(stale);
        }
    }
}

impl fmt::Debug for StaleReads {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("StaleReads").field("first", &self.first.get()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {

    use antidote::Mutex;

    use super::*;

    #[test]
    fn reports_first_stale_answer_once() {
        let reported = Arc::new(Mutex::new(Vec::new()));
        let heard = reported.clone();
        let known = StaleReads::new(move |stale| heard.lock().push(stale.node.clone()));
        assert_eq!(known.path("/v1/apps"), "/v1/apps?consistency=known");
        known.record(None);
        assert_eq!(known.path("/v1/apps?namespace=a"), "/v1/apps?namespace=a&consistency=known");
        let stale = |node: &str| StaleAnswer { node: node.to_owned(), silence: Duration::from_secs(9) };
        known.record(Some(&stale("node-b")));
        known.clone().record(Some(&stale("node-c")));
        assert_eq!(known.path("/v1/apps"), "/v1/apps?consistency=stale");
        assert_eq!(*reported.lock(), ["node-b"]);
    }

    #[test]
    fn parses_stale_headers() {
        let mut headers = HeaderMap::new();
        assert_eq!(StaleAnswer::of(&headers), None);
        headers.insert(STALE_HEADER, "node-b".parse().expect("a value"));
        headers.insert(SILENCE_HEADER, "1500".parse().expect("a value"));
        assert_eq!(StaleAnswer::of(&headers), Some(StaleAnswer { node: "node-b".into(), silence: Duration::from_millis(1_500) }));
    }
}

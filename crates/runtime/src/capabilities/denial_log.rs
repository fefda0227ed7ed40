//! Logs denied host calls without flooding the log.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    time::Instant,
};

use antidote::Mutex;

use crate::{limits, logs::SandboxLog};

/// Hashes and times of logged denials. The same text is logged again only after a while, because a reused sandbox may
/// live for days.
#[derive(Default)]
pub(crate) struct DenialLog(Mutex<Vec<(Instant, u64)>>);

impl DenialLog {
    pub(crate) fn log(&self, log: &SandboxLog, text: impl FnOnce() -> String) {
        if let Some(text) = self.rate_limit(Instant::now(), text) {
            log.write_host_line(text);
        }
    }

    fn rate_limit(&self, now: Instant, text: impl FnOnce() -> String) -> Option<String> {
        let mut logged = self.0.lock();
        logged.retain(|(at, _)| now.duration_since(*at) < limits::DENIALS_WINDOW);
        if logged.len() >= limits::DENIALS_LOGGED_MAX {
            return None;
        }
        let text = text();
        let mut hasher = DefaultHasher::new();
        text.hash(&mut hasher);
        let sum = hasher.finish();
        let is_new = logged.iter().all(|(_, other)| *other != sum);
        is_new.then(|| {
            logged.push((now, sum));
            text
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_each_denial_once_per_window() {
        let denials = DenialLog::default();
        let begin = Instant::now();
        let is_logged =
            |seconds: u64, what: &str| denials.rate_limit(begin + std::time::Duration::from_secs(seconds), || what.to_owned()).is_some();
        assert_eq!((0..100).filter(|_| is_logged(0, "a")).count(), 1);
        assert!(is_logged(1, "b") && !is_logged(59, "a"));
        assert!(is_logged(60, "a") && !is_logged(60, "b") && is_logged(61, "b"));
        let others = (0..100).filter(|number| is_logged(62, &number.to_string())).count();
        assert_eq!(others, limits::DENIALS_LOGGED_MAX - 2);
        assert!(is_logged(200, "a"));
    }
}

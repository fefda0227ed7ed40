//! Retry rules for failed requests. Pure. Must never send anything.

use http::Method;

use crate::{
    error::{CallErrorKind, Retry},
    limits::ATTEMPTS_MAX,
};

/// The state of a request after a failed attempt.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FailedRequest {
    /// It is idempotent and has no body.
    pub(crate) is_repeatable: bool,
    /// Its whole body can be sent again.
    pub(crate) is_replayable: bool,
    /// A part of its `queue.wait` is left.
    pub(crate) may_wait: bool,
    /// It had not been sent to this endpoint before.
    pub(crate) is_new_endpoint: bool,
    /// The node was asked not to queue it.
    pub(crate) was_probe: bool,
}

/// The attempts of one request that count towards [`ATTEMPTS_MAX`].
#[derive(Debug, Default)]
pub(crate) struct Attempts {
    unread: usize,
    broken: usize,
}

impl Attempts {
    /// Counts a failed attempt; returns whether to retry.
    pub(crate) fn should_retry(&mut self, kind: CallErrorKind, retry: Retry, request: FailedRequest) -> bool {
        match retry {
            Retry::Unread => request.is_replayable && (is_free(kind, request) || count(&mut self.unread)),
            // Several nodes may be lost together. The limit holds because the request itself may be what breaks them.
            Retry::Broken if kind == CallErrorKind::Unreachable => request.is_repeatable && count(&mut self.broken),
            // Its sandbox failed.
            Retry::Broken => request.is_repeatable && count(&mut self.broken) && self.broken == 1,
            Retry::No => false,
        }
    }
}

/// Whether an attempt that was not read is bounded by `queue.wait` or by the number of endpoints, and needs no count.
fn is_free(kind: CallErrorKind, request: FailedRequest) -> bool {
    match kind {
        // The node is lost or restarts, or this gateway's table is outdated: an instance or a new table follows soon.
        CallErrorKind::Unreachable | CallErrorKind::Gone => request.may_wait || request.is_new_endpoint,
        CallErrorKind::Returned => request.may_wait,
        CallErrorKind::Overloaded => request.was_probe,
        // Another node may reach a target.
        CallErrorKind::BadGateway => request.is_new_endpoint,
        CallErrorKind::Failed | CallErrorKind::Timeout => false,
    }
}

/// Counts one attempt; returns whether another is allowed.
fn count(attempts: &mut usize) -> bool {
    *attempts += 1;
    *attempts < ATTEMPTS_MAX
}

/// Whether `method` is idempotent (RFC 9110, section 9.2.2). An existing service is trusted with that only for reads.
pub(crate) fn is_idempotent(method: &Method, is_upstream: bool) -> bool {
    matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS) || (!is_upstream && matches!(*method, Method::PUT | Method::DELETE))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_by_failure_kind() {
        let get = FailedRequest { is_repeatable: true, is_replayable: true, may_wait: true, is_new_endpoint: false, was_probe: false };
        let post = FailedRequest { is_repeatable: false, ..get };
        let late = FailedRequest { may_wait: false, ..get };
        let refused = (CallErrorKind::Unreachable, Retry::Unread);
        let broken = (CallErrorKind::Unreachable, Retry::Broken);
        let gone = (CallErrorKind::Gone, Retry::Unread);
        let full = (CallErrorKind::Overloaded, Retry::Unread);
        let returned = (CallErrorKind::Returned, Retry::Unread);
        // How many of the failures are followed by another attempt.
        let check = |request: FailedRequest, failures: &[(CallErrorKind, Retry)], expected: usize| {
            let mut attempts = Attempts::default();
            let retried = failures.iter().take_while(|(kind, retry)| attempts.should_retry(*kind, *retry, request)).count();
            assert_eq!(retried, expected, "{request:?} {failures:?}");
        };
        check(post, &[refused, gone, refused, returned, refused, gone], 6);
        check(post, &[refused, broken], 1);
        check(post, &[full; 5], 2);
        check(FailedRequest { was_probe: true, ..post }, &[full; 5], 5);
        check(FailedRequest { is_replayable: false, ..post }, &[refused], 0);
        check(get, &[broken; 5], 2);
        check(get, &[broken, broken, refused, refused, refused, full], 6);
        check(get, &[(CallErrorKind::Failed, Retry::Broken); 5], 1);
        check(get, &[(CallErrorKind::Failed, Retry::No)], 0);
        check(late, &[broken, broken, refused, refused, refused], 4);
        check(late, &[returned; 5], 2);
        check(FailedRequest { is_new_endpoint: true, ..late }, &[refused; 5], 5);
    }

    #[test]
    fn lists_idempotent_methods() {
        let methods = ["GET", "HEAD", "OPTIONS", "PUT", "DELETE", "POST", "PATCH", "MKCOL"];
        let idempotent = |is_upstream| methods.into_iter().filter(move |name| is_idempotent(&name.parse().expect("a method"), is_upstream));
        assert_eq!(idempotent(true).collect::<Vec<_>>(), ["GET", "HEAD", "OPTIONS"]);
        assert_eq!(idempotent(false).collect::<Vec<_>>(), ["GET", "HEAD", "OPTIONS", "PUT", "DELETE"]);
    }
}

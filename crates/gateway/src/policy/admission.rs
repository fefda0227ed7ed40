//! How long a request that has passed `auth` may go on: until its key is withdrawn. A download outlasts the expiry of its token.

use std::sync::Arc;

use super::Policy;

/// With which key a request has passed which `auth`.
#[derive(Debug)]
pub(crate) struct Admission {
    pub(crate) guard: Arc<Policy>,
    pub(crate) key: [u8; 32],
}

impl Admission {
    /// `guards` are the policies with `auth` that its app has now. If its own is not among them, any of them may have replaced it, unless
    /// its route `is_open` now.
    pub(crate) fn is_withdrawn(&self, guards: &[Arc<Policy>], is_open: impl FnOnce() -> bool) -> bool {
        let lacks_key = |guard: &Arc<Policy>| guard.auth.as_ref().is_some_and(|auth| auth.lacks(&self.key));
        let own = guards.iter().find(|guard| guard.spec.auth == self.guard.spec.auth);
        own.map_or_else(|| guards.iter().all(lacks_key) && !is_open(), lacks_key)
    }
}

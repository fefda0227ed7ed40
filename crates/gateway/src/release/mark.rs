//! What a release does to the response of one request, whether a component or a policy makes it.

use std::sync::Arc;

use http::{HeaderMap, HeaderValue, StatusCode, header};
use model::gate::is_refusal;

use crate::{policy::caching::Audience, release::counts::Counter};

#[derive(Debug, Default)]
pub(crate) struct ReleaseMark {
    /// The response is that of the new revision, or of the `auth` that it adds.
    pub(crate) is_new: bool,
    pub(crate) is_preview: bool,
    pub(crate) cookie: Option<HeaderValue>,
    /// Counts whether the client is refused.
    pub(crate) counter: Option<Arc<Counter>>,
}

impl ReleaseMark {
    /// Returns who may keep the response. Browsers keep a redirect and a preflight beyond a rollback, and ask nobody.
    pub(crate) fn apply(&self, status: StatusCode, headers: &mut HeaderMap) -> Audience {
        self.counter.iter().for_each(|counter| counter.count_refusal(self.is_new, is_refusal(status.as_u16())));
        if let Some(cookie) = &self.cookie {
            headers.append(header::SET_COOKIE, cookie.clone());
        }
        if self.is_new {
            headers.remove(header::ACCESS_CONTROL_MAX_AGE);
        }
        match () {
            () if self.is_preview || self.is_new && status.is_redirection() && status != StatusCode::NOT_MODIFIED => Audience::Nobody,
            () if self.cookie.is_some() => Audience::Client,
            () => Audience::Anybody,
        }
    }
}

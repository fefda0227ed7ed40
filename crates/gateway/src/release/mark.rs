//! What a release does to the response of one request, whether a component or a policy makes it.

use std::sync::Arc;

use http::{HeaderMap, HeaderValue, StatusCode, header};
use model::gate::is_refusal;

use crate::{
    policy::{Policy, caching::Audience},
    protocol::grpc,
    release::counts::Counter,
};

#[derive(Debug, Default)]
pub(crate) struct ReleaseMark {
    /// The response is that of the new revision, or of the `auth` that it adds.
    pub(crate) is_new: bool,
    pub(crate) is_preview: bool,
    pub(crate) cookie: Option<HeaderValue>,
    /// The policy of the new revision, which has answered the preflight of this origin, where the old one answers the request.
    pub(crate) announced_cors: Option<(Arc<Policy>, HeaderValue)>,
    /// Counts whether the client is refused.
    pub(crate) counter: Option<Arc<Counter>>,
}

impl ReleaseMark {
    /// Returns who may keep the response. Browsers keep a redirect and a preflight beyond a rollback, and ask nobody.
    pub(crate) fn apply(&self, status: StatusCode, headers: &mut HeaderMap) -> Audience {
        let is_refused = is_refusal(status.as_u16()) || grpc::is_refusal(headers);
        self.counter.iter().for_each(|counter| counter.count_refusal(self.is_new, is_refused));
        if let Some((policy, origin)) = self.announced_cors.as_ref().filter(|_| !headers.contains_key(header::ACCESS_CONTROL_ALLOW_ORIGIN))
        {
            policy.cors.iter().for_each(|cors| cors.set_headers(Some(origin), headers));
        }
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

//! The policies of a route in the form that requests are held against. Each file is one policy and decides without waiting;
//! `enforce.rs` is the layer that applies them. Must never know a table or an instance.

pub(crate) mod auth;
pub(crate) mod client_value;
pub(crate) mod compress;
pub(crate) mod cors;
pub(crate) mod decoded_path;
pub(crate) mod enforce;
pub(crate) mod jwt;
pub(crate) mod rate_limit;

use std::sync::Arc;

use http::{HeaderMap, HeaderName, HeaderValue};
use model::policy::{RequestValue, RoutePolicy};

use self::{
    auth::{Auth, Credentials},
    cors::Cors,
    rate_limit::RateLimit,
};

/// What the gateway does for one route beside routing.
#[derive(Debug)]
pub struct Policy {
    /// As the manifest has it.
    pub(crate) spec: RoutePolicy,
    pub(crate) auth: Option<Auth>,
    pub(crate) rate_limit: Option<RateLimit>,
    pub(crate) cors: Option<Cors>,
    pub(crate) hash_by: Option<RequestValue>,
    response_headers: Vec<(HeaderName, HeaderValue)>,
}

/// What the policies of its route do to the response of one request, whoever makes it.
#[derive(Debug)]
pub(crate) struct ResponsePolicy {
    pub(crate) policy: Arc<Policy>,
    /// Of the request.
    pub(crate) origin: Option<HeaderValue>,
    pub(crate) accepts_gzip: bool,
}

impl Policy {
    /// `None` if `spec` does nothing. `route` tells the route from all others, is the same on all nodes and outlives revisions. The
    /// model has checked `spec`; `auth` without its credentials admits nobody.
    pub fn new(spec: &RoutePolicy, route: &str, credentials: Credentials) -> Option<Arc<Self>> {
        let header = |(name, value): (&String, &String)| Some((name.parse().ok()?, HeaderValue::from_str(value.trim()).ok()?));
        let policy = || Self {
            spec: spec.clone(),
            auth: spec.auth.as_ref().map(|auth| Auth::new(auth, credentials)),
            rate_limit: spec.rate_limit.as_ref().map(|limit| RateLimit::new(limit, route)),
            cors: spec.cors.as_ref().map(Cors::new),
            hash_by: spec.hash_by.as_ref().and_then(|text| text.parse().ok()),
            response_headers: spec.response_headers.iter().filter_map(header).collect(),
        };
        (!spec.is_empty()).then(|| Arc::new(policy()))
    }

    /// Whether responses need a [`ResponsePolicy`].
    pub(crate) fn changes_responses(&self) -> bool {
        self.cors.is_some() || self.spec.compress || !self.response_headers.is_empty()
    }
}

impl PartialEq for Policy {
    fn eq(&self, other: &Self) -> bool {
        self.spec == other.spec
    }
}

impl Eq for Policy {}

impl ResponsePolicy {
    pub(crate) fn set_headers(&self, headers: &mut HeaderMap) {
        if let Some(cors) = &self.policy.cors {
            cors.set_headers(self.origin.as_ref(), headers);
        }
        for (name, value) in &self.policy.response_headers {
            if value.is_empty() {
                headers.remove(name);
            } else if name == http::header::VARY || name == http::header::SET_COOKIE {
                // Replacing them would mix up cached responses, or end sessions.
                headers.append(name, value.clone());
            } else {
                headers.insert(name, value.clone());
            }
        }
    }
}

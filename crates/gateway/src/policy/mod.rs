//! The policies of a route in the form that requests are held against. Each file is one policy and decides without waiting;
//! `enforce.rs` is the layer that applies them. Must never know a table or an instance.

pub(crate) mod auth;
pub(crate) mod caching;
pub(crate) mod client_value;
pub(crate) mod compress;
pub(crate) mod cors;
pub(crate) mod enforce;
pub(crate) mod form;
pub(crate) mod guard;
pub(crate) mod header_names;
pub(crate) mod hidden_request;
pub(crate) mod issuer_keys;
mod json_form;
pub(crate) mod jwt;
mod overrides;
pub(crate) mod rate_limit;
pub(crate) mod readings;

use std::{net::IpAddr, sync::Arc};

use http::{HeaderMap, HeaderName, HeaderValue, Request, StatusCode};
use model::policy::{RequestValue, RoutePolicy};

use self::{
    auth::{Auth, Caller, Credentials},
    cors::Cors,
    rate_limit::RateLimit,
};
use crate::refusal::Refusal;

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
    /// Its conditions have named the compressed form.
    pub(crate) has_gzip_tag: bool,
}

impl Policy {
    /// `None` if `spec` does nothing. `route` tells the route from all others, is the same on all nodes and outlives revisions. The
    /// model has checked `spec`; `auth` without its credentials admits nobody.
    pub fn new(spec: &RoutePolicy, route: &str, credentials: Credentials) -> Option<Arc<Self>> {
        let header = |(name, value): (&String, &String)| Some((name.parse().ok()?, HeaderValue::from_bytes(value.trim().as_bytes()).ok()?));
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

    /// The caller of `request`; nobody in particular without `auth`.
    pub(crate) fn caller<B>(&self, request: &Request<B>) -> Result<Caller, Refusal> {
        self.auth.as_ref().map_or_else(|| Ok(Caller::default()), |auth| auth.check(request, self.cors.as_ref()))
    }

    /// The hash of the value of `hashBy`, before `auth` has checked the caller.
    pub(crate) fn user_hash<B>(&self, request: &Request<B>, client: IpAddr) -> Option<u64> {
        const SEED: &[u8] = b"revision";
        match self.hash_by.as_ref()? {
            RequestValue::Caller => Some(client_value::digest(SEED, b'v', self.auth.as_ref()?.claimed_name(request.headers())?.as_bytes())),
            value => client_value::hash(SEED, value, request, client),
        }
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
    pub(crate) fn has_caching_rule(&self) -> bool {
        self.policy.response_headers.iter().any(|(name, _)| caching::is_about_caching(name))
    }

    pub(crate) fn set_headers(&self, status: StatusCode, headers: &mut HeaderMap) {
        if let Some(cors) = &self.policy.cors {
            cors.set_headers(self.origin.as_ref(), headers);
        }
        for (name, value) in self.policy.response_headers.iter().filter(|(name, value)| caching::takes_general(status, name, value)) {
            if value.is_empty() {
                headers.remove(name);
            } else if name == http::header::CONTENT_ENCODING {
                // It describes the stored content: not an error page, and not a body that the component has compressed.
                if status.is_success() {
                    headers.entry(name).or_insert_with(|| value.clone());
                }
            } else if name == http::header::VARY || name == http::header::SET_COOKIE {
                // Replacing them would mix up cached responses, or end sessions.
                headers.append(name, value.clone());
            } else {
                headers.insert(name, value.clone());
            }
        }
    }
}

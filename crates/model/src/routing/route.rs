//! `routes`: which requests reach a component, and how long they may take. Must never match a request.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    id::{Digest, Name, ObjectId},
    kinds::shape::{Shape, record, record_of},
    policy::{AUTH, Auth, CORS, Cors, RATE_LIMIT, RateLimit, RoutePolicy},
    quantity::{Bytes, Millis},
    routing::path_pattern,
};

record! {
    /// A rule that routes requests to a component.
    pub ROUTE "Route" as Route {
        /// `example.com`, `*.example.com` for all its subdomains, or an address: `192.0.2.1`, `[2001:db8::1]`.
        "host": Shape::Text; required() => host: String,
        /// Starts with `/`. Matched as a prefix of whole path segments, and the longest match wins: `/v1` never matches `/v10`.
        "path": Shape::Text; default("/") printed() => path: String,
        /// Match the whole path only.
        "exact": Shape::Boolean; default("false") => #[serde(default)] exact: bool,
        /// A segment `:NAME` in `path` matches any single segment. From left to right, a literal segment takes precedence over a parameter.
        "parameters": Shape::Boolean; default("false") => optional parameters: bool,
        /// The methods to match; `GET` includes `HEAD`. If omitted, all methods match.
        "methods": Shape::List(&Shape::Method) => #[serde(default)] methods: Vec<String>,
        /// Headers a request must have, with their values.
        "headers": Shape::Map(&Shape::Raw) => #[serde(default)] headers: BTreeMap<String, String>,
        /// Replaces the matched path or prefix.
        "rewrite": Shape::Text => optional rewrite: Option<String>,
        /// The timeout for the response headers. At the default it follows a longer `resources.timeout`, unless another route of the component has a longer timeout; otherwise the shorter of the two applies.
        "timeout": Shape::Duration; default("30s") => timeout: Millis,
        /// How long both the request body and the response body may be inactive.
        "idleTimeout": Shape::Duration; default("5m") => idle_timeout: Millis,
        /// Largest request body. For an upstream the default is 1Gi.
        "maxBody": Shape::Size; default("10Mi") => max_body: Bytes,
        /// Who may call it. The component gets the caller in `x-shoal-caller`. `none` makes it public where another route has `auth`.
        "auth": Shape::WordOr(&["none"], &AUTH) => optional auth: RouteAuth,
        /// How many requests a client may make, at all gateways together.
        "rateLimit": Shape::WordOr(&["none"], &RATE_LIMIT) => optional rate_limit: Option<RateLimit>,
        /// Which other sites may call it from a browser. The gateway answers preflights.
        "cors": record_of!(CORS) => optional cors: Option<Cors>,
        /// Request headers that the component receives although their names have an underscore or other punctuation, such as `user_id`.
        "allowHeaders": Shape::List(&Shape::Text) => optional allow_headers: Vec<String>,
        /// Headers set on every response, replacing the component's values. Caching headers are not set on errors. An empty value removes the header.
        "responseHeaders": Shape::Map(&Shape::Raw) => optional response_headers: BTreeMap<String, String>,
        /// Answer 308 with this URL or path, followed by the rest of the request's path and its query.
        "redirect": Shape::Text => optional redirect: Option<String>,
        /// Compress text of 1 KiB or more with gzip; never event streams.
        "compress": Shape::Boolean; default("false") => optional compress: bool,
        /// Send requests with the same value to one instance while it has capacity: `ip`, `caller`, `header:NAME`, `cookie:NAME` or `query:NAME`.
        "hashBy": Shape::Text => optional hash_by: Option<String>,
        /// Accept WebSockets. The gateway holds the connections, and the component gets one POST for each event.
        "websocket": Shape::Boolean; default("false") => optional websocket: bool,
        /// Its certificate: `auto` gets and renews one by ACME.
        "tls": Shape::WordOr(&["off", "auto"], &TLS); default("off") => optional tls: Option<RouteTls>,
        /// How plain HTTP is handled: `redirect` answers 308 with the same URL under `https://`, and `both` serves the request. Defaults to `redirect` if this route or another route of the app for its host has `tls`.
        "https": Shape::Word(&["redirect", "both"]) => optional https: Option<Https>,
    }
}

record! {
    /// A certificate from a Secret.
    pub TLS "Tls" as TlsSecret {
        /// The Secret that holds it.
        "secret": Shape::Name => secret: Name,
    }
}

/// `auth` of a route. The canonical form has `null` for [`Self::Public`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(from = "Option<Auth>", into = "Option<Auth>")]
pub enum RouteAuth {
    /// Anybody may call the route. It is refused if it would take requests from a route with `auth`.
    #[default]
    Omitted,
    /// `auth: none`.
    Public,
    /// Only these callers.
    Required(Auth),
}

impl From<Option<Auth>> for RouteAuth {
    fn from(auth: Option<Auth>) -> Self {
        auth.map_or(Self::Public, Self::Required)
    }
}

impl From<RouteAuth> for Option<Auth> {
    fn from(auth: RouteAuth) -> Self {
        if let RouteAuth::Required(auth) = auth { Some(auth) } else { None }
    }
}

/// Where the certificate of a route comes from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum RouteTls {
    /// From the issuer of the Cluster.
    Auto,
    /// From a Secret of the app's namespace.
    #[serde(untagged)]
    Secret(TlsSecret),
}

/// What a gateway must know of a site to find the guard of the file that a request would get.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SiteFacts {
    /// Equal for components that serve the same files.
    pub digest: crate::id::Digest,
    /// False if the component may also be a program, such as the file server in Wasm.
    pub is_packed: bool,
    /// The value of `FALLBACK`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fallback: Option<String>,
}

/// A request for a site that has not passed the `auth` of the site's fallback page.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct WithheldFallback {
    /// The revision of the route.
    pub revision: crate::id::RevisionNumber,
    /// The path that the site receives.
    pub path: String,
    /// The page is withheld if the site has files at this path.
    pub scope: String,
}

/// Whether a certificate for `subject` serves `host`. A wildcard certificate covers one label.
pub(crate) fn certificate_covers(subject: &str, host: &str) -> bool {
    subject == host || host.split_once('.').is_some_and(|(_, parent)| subject.strip_prefix("*.") == Some(parent))
}

impl Route {
    /// What a request without TLS gets.
    pub fn https(&self) -> Https {
        self.https.unwrap_or(if self.tls.is_some() { Https::Redirect } else { Https::Both })
    }

    /// Whether `https` holds what follows from `tls` anyway. With `auto`, a written `redirect` also applies to a local host.
    pub(crate) fn has_needless_https(&self) -> bool {
        matches!((&self.tls, self.https), (None, Some(Https::Both)) | (Some(RouteTls::Secret(_)), Some(Https::Redirect)))
    }

    /// Whether its certificate serves `host`.
    pub fn certifies(&self, host: &str) -> bool {
        self.tls.is_some() && certificate_covers(&self.host, host)
    }

    /// Whether it matches every request that `other` matches.
    pub fn covers(&self, other: &Self) -> bool {
        let rest = other.path.strip_prefix(self.path.trim_end_matches('/'));
        let path = if self.parameters {
            (other.exact || !self.exact) && path_pattern::matches(&self.path, self.exact, &other.path)
        } else if self.exact {
            other.exact && self.path == other.path
        } else {
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        let methods = self.methods.is_empty() || !other.methods.is_empty() && other.methods.iter().all(|method| self.names_method(method));
        self.has_host(&other.host) && path && methods && self.headers.iter().all(|(name, value)| other.headers.get(name) == Some(value))
    }

    pub(crate) fn has_host(&self, host: &str) -> bool {
        self.host == host || self.host.strip_prefix('*').is_some_and(|suffix| host.ends_with(suffix))
    }

    fn names_method(&self, method: &str) -> bool {
        self.methods.iter().any(|own| own == method || own == "GET" && method == "HEAD")
    }

    /// Who may call it, if not everybody.
    pub fn auth(&self) -> Option<&Auth> {
        if let RouteAuth::Required(auth) = &self.auth { Some(auth) } else { None }
    }

    /// Whether anybody reaches its component through it.
    pub fn is_open(&self) -> bool {
        self.auth().is_none() && self.redirect.is_none()
    }

    /// Whether it is open, and its manifest does not say so.
    pub fn is_open_by_omission(&self) -> bool {
        self.is_open() && self.auth == RouteAuth::Omitted
    }

    /// Whether its host is `localhost`, or a name below it.
    pub fn is_local(&self) -> bool {
        is_local_host(&self.host)
    }

    /// Whether no plain request may reach its component. `tls: auto` gets no certificate for a local host.
    pub fn is_tls_only(&self) -> bool {
        self.https() == Https::Redirect && !(self.tls == Some(RouteTls::Auto) && self.https.is_none() && self.is_local())
    }

    /// The Secret that `tls` names.
    pub fn tls_secret(&self) -> Option<&Name> {
        match self.tls.as_ref()? {
            RouteTls::Secret(tls) => Some(&tls.secret),
            RouteTls::Auto => None,
        }
    }

    /// Whether the cluster orders a certificate for its host. No issuer can reach `localhost`.
    pub fn orders_certificate(&self) -> bool {
        self.tls == Some(RouteTls::Auto) && !self.is_local()
    }

    /// The Secret with its API keys.
    pub fn api_keys(&self) -> Option<&Name> {
        Some(&self.auth()?.api_keys.as_ref()?.secret)
    }

    /// What the gateway does beside routing.
    pub fn policy(&self) -> RoutePolicy {
        RoutePolicy {
            auth: self.auth().cloned(),
            rate_limit: self.rate_limit.clone(),
            cors: self.cors.clone(),
            allow_headers: self.allow_headers.clone(),
            response_headers: self.response_headers.clone(),
            redirect: self.redirect.clone(),
            compress: self.compress,
            hash_by: self.hash_by.clone(),
            websocket: self.websocket,
        }
    }
}

/// The Secret that keeps the certificate which `tls: auto` has ordered for `host`.
pub fn certificate_secret(namespace: &Name, host: &str) -> ObjectId {
    let name = format!("acme-{}", &Digest::of(host.as_bytes()).hex()[..16]);
    ObjectId { namespace: namespace.clone(), name: name.parse().expect("hexadecimal digits fit into a name") }
}

/// What a request without TLS gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Https {
    /// It is sent to the same address under `https://`.
    Redirect,
    /// It is answered like one with TLS.
    Both,
}

impl Https {
    /// As a manifest writes it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Redirect => "redirect",
            Self::Both => "both",
        }
    }
}

/// Whether `host` is `localhost` or a name below it.
pub fn is_local_host(host: &str) -> bool {
    host.rsplit('.').next() == Some("localhost")
}

//! `routes`: which requests reach a component, and how long they may take. Must never match a request.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    id::Name,
    kinds::shape::{Shape, record, record_of},
    quantity::{Bytes, Millis},
};

record! {
    /// One way requests reach a component.
    pub ROUTE "Route" as Route {
        /// `example.com`, `*.example.com` for every name below it, or an address: `192.0.2.1`, `[2001:db8::1]`.
        "host": Shape::Text; required() => host: String,
        /// Starts with `/`. A prefix by whole path elements, longest wins: `/v1` never matches `/v10`.
        "path": Shape::Text; default("/") printed() => path: String,
        /// Match the whole path only.
        "exact": Shape::Boolean; default("false") => #[serde(default)] exact: bool,
        /// Methods it takes, `HEAD` wherever `GET`; left out, every method.
        "methods": Shape::List(&Shape::Method) => #[serde(default)] methods: Vec<String>,
        /// Headers a request must have, with their values.
        "headers": Shape::Map(&Shape::Raw) => #[serde(default)] headers: BTreeMap<String, String>,
        /// Replaces the matched path or prefix.
        "rewrite": Shape::Text => optional rewrite: Option<String>,
        /// Until the response headers. At the default it follows a longer `resources.timeout`, unless another route of the component is longer; otherwise the shorter of the two counts.
        "timeout": Shape::Duration; default("30s") => timeout: Millis,
        /// Between bytes of a body, either way.
        "idleTimeout": Shape::Duration; default("5m") => idle_timeout: Millis,
        /// Largest request body.
        "maxBody": Shape::Size; default("10Mi") => max_body: Bytes,
        /// When a request is tried again.
        "retry": record_of!(RETRY); retired("remove it: requests that are safe to repeat are retried already; retrying a 5xx multiplies load, and is left to the client")
            misleading("the gateway retries by fixed rules, which have other attempts and no budget"),
        /// How many requests a client may make.
        "rateLimit": record_of!(RATE_LIMIT); later("remove it, and limit in a proxy in front; `resources.maxInFlight` and `resources.queue` bound the load of all clients together"),
        /// Keep a client on one instance.
        "sticky": Shape::Word(&["cookie"]); retired("remove it: any instance may get a request; keep sessions in a Store, with `links.store`"),
        /// Keep requests with the same value on one instance: `header:NAME`, `cookie:NAME` or `query:NAME`.
        "hashBy": Shape::Text; later("remove it, and keep what such requests share in a Store, with `links.store`"),
        /// Who may call it.
        "auth": record_of!(AUTH); later("remove it, and check the key or token in the component, with a value from `secrets`"),
        /// Compress answers; never event streams.
        "compress": Shape::Boolean; default("false") later("remove it, and compress in the component or in a proxy in front"),
        /// Breaks ties between overlapping routes and orders shedding; higher first.
        "priority": Shape::Integer { min: 0, max: 1_000 }; default("0") retired("remove it: the most specific route answers; narrow one with `path`, `exact`, `methods` or `headers`"),
        /// Its certificate.
        "tls": Shape::WordOr(&["off"], &TLS); default("off") => optional tls: Option<RouteTls>,
        /// What plain HTTP gets: `redirect` is 308 to the same address under `https://`, `both` an answer. Left out, `redirect` where `tls` is set.
        "https": Shape::Word(&["redirect", "both"]) => optional https: Option<Https>,
    }
}

record! {
    /// When a request is tried again.
    pub RETRY "Retry" {
        /// Tries in all.
        "attempts": Shape::Integer { min: 1, max: 10 }; default("2"),
        /// What is tried again; `5xx` only for idempotent methods or with an Idempotency-Key.
        "on": Shape::List(&Shape::Word(&["connect", "refused", "5xx"])); default("[connect, refused]"),
        /// Share of requests that may be tries.
        "budget": Shape::Percent; default("20%"),
    }
}

record! {
    /// How many requests a client may make.
    pub RATE_LIMIT "RateLimit" {
        /// What identifies a client: `ip` or `header:NAME`.
        "per": Shape::Text; default("ip"),
        /// Requests per second.
        "rps": Shape::AT_LEAST_ONE; required(),
        /// Requests above that in one burst.
        "burst": Shape::AT_LEAST_ONE,
    }
}

record! {
    /// Who may call a route.
    pub AUTH "Auth" {
        /// Clients that send one of these keys.
        "apiKeys": record_of!(API_KEYS); required(),
    }
}

record! {
    /// Where keys are kept.
    pub API_KEYS "ApiKeys" {
        /// The Secret that holds the keys.
        "secret": Shape::Name; required(),
    }
}

record! {
    /// A certificate from a Secret.
    pub TLS "Tls" [["secret"], ["acme"]] as RouteTls {
        /// The Secret that holds it.
        "secret": Shape::Name => secret: Name,
        /// The issuer in the Cluster that gets it.
        "acme": Shape::Name; retired("write   tls: {secret: NAME}   and store the certificate of an ACME client with   shoal secret set NAME --type tls --cert FILE --key FILE"),
    }
}

impl Route {
    /// What a request without TLS gets.
    pub fn https(&self) -> Https {
        self.https.unwrap_or(Https::default_of(self.tls.as_ref()))
    }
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
    /// What holds for a route that does not say.
    pub fn default_of(tls: Option<&RouteTls>) -> Self {
        if tls.is_some() { Self::Redirect } else { Self::Both }
    }

    /// As a manifest writes it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Redirect => "redirect",
            Self::Both => "both",
        }
    }
}

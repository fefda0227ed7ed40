//! What a gateway does for a route before and after its component: authentication, rate limit, CORS, headers, redirect, compression, affinity and
//! WebSockets. Owns their fields; must never see a request.

use std::{collections::BTreeMap, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::{
    egress::{EgressRule, Scheme},
    id::Name,
    kinds::shape::{Shape, is_empty, record, record_of},
    quantity::Millis,
};

/// `auth` in an assignment. Release 0.5 sends and saves the complete value as `wholeAuth`, beside a reduced `auth`.
mod sent_auth {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::Auth;

    #[derive(Serialize, Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Fields<T> {
        #[serde(skip_serializing_if = "Option::is_none")]
        auth: Option<T>,
        #[serde(skip_serializing)]
        whole_auth: Option<T>,
    }

    pub(super) fn serialize<S: Serializer>(auth: &Option<Auth>, serializer: S) -> Result<S::Ok, S::Error> {
        Fields { auth: auth.as_ref(), whole_auth: None }.serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Auth>, D::Error> {
        Fields::deserialize(deserializer).map(|fields| fields.whole_auth.or(fields.auth))
    }
}

/// The policies of one route. The default does nothing.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RoutePolicy {
    /// Who may call it.
    #[serde(flatten, with = "sent_auth")]
    pub auth: Option<Auth>,
    /// How many requests a client may make.
    #[serde(skip_serializing_if = "is_empty")]
    pub rate_limit: Option<RateLimit>,
    /// Which other sites may call it from a browser.
    #[serde(skip_serializing_if = "is_empty")]
    pub cors: Option<Cors>,
    /// The ambiguous names of request headers that pass, in lower case.
    #[serde(skip_serializing_if = "is_empty")]
    pub allow_headers: Vec<String>,
    /// Set on every response, by lower-case name.
    #[serde(skip_serializing_if = "is_empty")]
    pub response_headers: BTreeMap<String, String>,
    /// Where its requests are sent instead.
    #[serde(skip_serializing_if = "is_empty")]
    pub redirect: Option<String>,
    /// Responses are compressed.
    #[serde(skip_serializing_if = "is_empty")]
    pub compress: bool,
    /// A [`RequestValue`] that chooses the instance.
    #[serde(skip_serializing_if = "is_empty")]
    pub hash_by: Option<String>,
    /// It takes WebSockets.
    #[serde(skip_serializing_if = "is_empty")]
    pub websocket: bool,
}

record! {
    /// Who may call a route. Others get 401.
    #[derive(Default)]
    pub AUTH "Auth" [["apiKeys"], ["jwt"]] as Auth {
        /// Clients that send one of these keys, as a bearer token or in `X-Api-Key`.
        "apiKeys": record_of!(API_KEYS) => optional api_keys: Option<ApiKeys>,
        /// Clients that send a token of this issuer as a bearer token.
        "jwt": record_of!(JWT) => optional jwt: Option<Jwt>,
    }
}

record! {
    /// Where keys are kept.
    pub API_KEYS "ApiKeys" as ApiKeys {
        /// A Secret of type `apiKeys`: each value is a key, and its name identifies the caller.
        "secret": Shape::Name; required() => secret: Name,
    }
}

record! {
    /// An issuer of JSON Web Tokens.
    #[derive(Default)]
    pub JWT "Jwt" as Jwt {
        /// The issuer URL, exactly as in the `iss` claim.
        "issuer": Shape::Text; required() => issuer: String,
        /// The required value of the `aud` claim, or of `client_id` in a token without `aud`.
        "audience": Shape::Raw; required() => audience: String,
        /// Additional accepted audiences.
        "otherAudiences": Shape::List(&Shape::Raw) => optional other_audiences: Vec<String>,
        /// The JWKS URL. If omitted, it is found by OpenID Connect discovery at `issuer`.
        "jwksUri": Shape::Text => optional jwks_uri: Option<String>,
        /// A cookie that may contain the token. Pages of other origins cannot write with it, unless `cors` names them with `credentials`.
        "cookie": Shape::Text => optional cookie: Option<String>,
    }
}

record! {
    /// How many requests a client may make, at all gateways together. Further requests get 429.
    pub RATE_LIMIT "RateLimit" as RateLimit {
        /// The number of requests allowed per `every`.
        "requests": Shape::AT_LEAST_ONE; required() => requests: u32,
        /// The period for `requests`, up to one day.
        "every": Shape::Duration; default("1s") => every: Millis,
        /// The maximum burst of requests. Defaults to `requests`.
        "burst": Shape::AT_LEAST_ONE => optional burst: Option<u32>,
        /// What identifies a client: `ip`, `caller` of `auth`, `header:NAME`, `cookie:NAME` or `query:NAME`. If the request lacks that value, the client address is used.
        "by": Shape::Text; default("ip") => by: String,
    }
}

record! {
    /// Which other sites may call a route from a browser.
    pub CORS "Cors" as Cors {
        /// `https://shop.example`, `https://*.shop.example` for all its subdomains, or `*`.
        "origins": Shape::List(&Shape::Text); required() => origins: Vec<String>,
        /// Browsers may send cookies.
        "credentials": Shape::Boolean; default("false") => credentials: bool,
        /// Response headers that scripts may read, in addition to the CORS-safelisted headers.
        "exposeHeaders": Shape::List(&Shape::Text) => optional expose_headers: Vec<String>,
        /// How long a browser caches a preflight response.
        "maxAge": Shape::Duration; default("10m") => max_age: Millis,
    }
}

/// Where the keys of an issuer come from.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeySource {
    /// Its URL.
    pub issuer: String,
    /// The URL of its key set, if that is not discovered.
    pub jwks_uri: Option<String>,
}

/// What of a request identifies its client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RequestValue {
    /// The address; of IPv6 its first 64 bits.
    Ip,
    /// The name of the API key, or `sub` of the token.
    Caller,
    /// By its name in lower case.
    Header(String),
    /// By its name.
    Cookie(String),
    /// By the name of the parameter.
    Query(String),
}

/// An `http` or `https` URL without user, query and fragment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Url<'a> {
    /// `http` or `https`.
    pub scheme: Scheme,
    /// With the port, if it is written.
    pub authority: &'a str,
    /// Without the port. An IPv6 address has its brackets.
    pub host: &'a str,
    /// The written one, or that of the scheme.
    pub port: u16,
    /// Empty, or with its first `/`.
    pub path: &'a str,
}

impl RoutePolicy {
    /// Whether it does nothing.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The request headers that `rateLimit.by` and `hashBy` name.
    pub fn key_headers(&self) -> impl Iterator<Item = String> {
        let values = self.rate_limit.iter().map(|limit| &limit.by).chain(&self.hash_by);
        values.filter_map(|text| if let Ok(RequestValue::Header(name)) = text.parse() { Some(name) } else { None })
    }

    /// The fields that are set, as a manifest names them.
    pub fn fields(&self) -> impl Iterator<Item = &'static str> + use<> {
        let Self { auth, rate_limit, cors, allow_headers, response_headers, redirect, compress, hash_by, websocket } = self;
        let fields = [
            ("auth", auth.is_some()),
            ("rateLimit", rate_limit.is_some()),
            ("cors", cors.is_some()),
            ("allowHeaders", !allow_headers.is_empty()),
            ("responseHeaders", !response_headers.is_empty()),
            ("redirect", redirect.is_some()),
            ("compress", *compress),
            ("hashBy", hash_by.is_some()),
            ("websocket", *websocket),
        ];
        fields.into_iter().filter_map(|(name, is_set)| is_set.then_some(name))
    }
}

impl Jwt {
    /// Routes with the same one share their keys.
    pub fn key_source(&self) -> KeySource {
        KeySource { issuer: self.issuer.clone(), jwks_uri: self.jwks_uri.clone() }
    }

    /// The rule that a component would need to reach the issuer.
    pub fn egress(&self) -> Option<EgressRule> {
        let url = Url::before_query(self.jwks_uri.as_ref().unwrap_or(&self.issuer))?;
        EgressRule::allowing(url.scheme, url.host, url.port)
    }
}

impl FromStr for RequestValue {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text.split_once(':').filter(|(_, name)| is_token(name)) {
            None if text == "ip" => Ok(Self::Ip),
            None if text == "caller" => Ok(Self::Caller),
            Some(("header", name)) => Ok(Self::Header(name.to_ascii_lowercase())),
            Some(("cookie", name)) => Ok(Self::Cookie(name.to_owned())),
            Some(("query", name)) => Ok(Self::Query(name.to_owned())),
            _ => Err(()),
        }
    }
}

impl<'a> Url<'a> {
    /// `None` unless `text` is such a URL in visible ASCII. The host may start with `*.`.
    pub fn parse(text: &'a str) -> Option<Self> {
        let (scheme, rest) = match text.split_once("://")? {
            ("http", rest) => (Scheme::Http, rest),
            ("https", rest) => (Scheme::Https, rest),
            _ => return None,
        };
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let (host, port) = match authority.rsplit_once(':').filter(|_| !authority.ends_with(']')) {
            Some((host, port)) => (host, port.parse().ok().filter(|number| *number > 0 && !port.starts_with('+'))?),
            None => (authority, scheme.default_port()?),
        };
        let is_address =
            host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).is_some_and(|ip| ip.parse::<std::net::Ipv6Addr>().is_ok());
        let name = host.strip_prefix("*.").unwrap_or(host);
        let is_name = !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte));
        let is_path = path.bytes().all(|byte| byte.is_ascii_graphic() && !b"?#<>`\"\\".contains(&byte));
        ((is_address || is_name) && is_path).then_some(Self { scheme, authority, host, port, path })
    }

    /// As [`Self::parse`], for a URL that may have a query.
    pub fn before_query(text: &'a str) -> Option<Self> {
        let is_plain = text.len() <= crate::limits::PATH_BYTES_MAX && text.bytes().all(|byte| byte.is_ascii_graphic());
        text.split('?').next().filter(|_| is_plain).and_then(Self::parse)
    }

    /// Whether the host is an address of this machine, which needs no TLS.
    pub fn is_loopback(&self) -> bool {
        self.host.trim_matches(['[', ']']).parse::<std::net::IpAddr>().is_ok_and(|address| address.is_loopback())
    }

    /// Whether nobody between this machine and one server can change its answers.
    pub fn is_secure(&self) -> bool {
        !self.host.starts_with('*') && (self.scheme == Scheme::Https || self.is_loopback())
    }
}

/// Whether `text` can name a method, a header or a cookie (RFC 9110, section 5.6.2).
pub(crate) fn is_token(text: &str) -> bool {
    (1..=64).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte))
}

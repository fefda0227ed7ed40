//! `upstream`: existing HTTP servers that answer the requests of a component. Must never resolve a name or open a connection.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::{
    egress::{Egress, EgressRule, Scheme, Target},
    id::Digest,
    kinds::shape::{Shape, record, record_of},
};

/// The digest of every upstream in revisions and assignments. No artifact has it, so there is nothing to fetch or compile.
pub const UPSTREAM_DIGEST: Digest = Digest(*b"\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0upstream");

/// Every instance checks and reports every target. A name can resolve to more servers.
pub const TARGETS_MAX: usize = 32;

record! {
    /// Existing HTTP servers that answer the requests of a component.
    pub UPSTREAM "Upstream" as Upstream {
        /// The servers, by address or name: `http://10.0.4.7:8080`, `https://old.example`. Each target is a permission, like a rule of `egress`.
        "targets": Shape::List(&Shape::UpstreamTarget); required() => targets: Vec<UpstreamTarget>,
        /// The `Host` header that a target receives: the header of the client, or the host and port of the target.
        "hostHeader": Shape::Word(&["client", "target"]); default("client") => #[serde(default)] host_header: HostHeader,
        /// The protocol of the targets. gRPC needs `http2`, which also works without TLS. WebSockets need `http1`.
        "protocol": Shape::Word(&["http1", "http2"]); default("http1") => #[serde(default)] protocol: Protocol,
        /// How the certificates of `https://` targets are verified.
        "tls": record_of!(UPSTREAM_TLS) => optional tls: UpstreamTls,
    }
}

record! {
    /// How the certificates of `https://` targets are verified.
    #[derive(Default)]
    pub UPSTREAM_TLS "UpstreamTls" as UpstreamTls {
        /// The certificates of a private CA as PEM text. They replace the CAs that the node trusts.
        "ca": Shape::Text => optional ca: Option<String>,
        /// The name that is sent as SNI and that the certificate must have. If omitted, the host of the target.
        "serverName": Shape::Text => optional server_name: Option<String>,
    }
}

/// The `Host` header that a target receives.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum HostHeader {
    /// The header of the client.
    #[default]
    Client,
    /// [`UpstreamTarget::authority`].
    Target,
}

/// The protocol of the targets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Protocol {
    /// HTTP/1.1.
    #[default]
    Http1,
    /// HTTP/2: by ALPN with TLS, and by prior knowledge without TLS.
    Http2,
}

/// One server. It is stored as the egress rule that allows it, so the permission and the destination cannot differ.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct UpstreamTarget(EgressRule);

/// What is wrong with the text of a target.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{text}` is not a target: {help}")]
pub struct InvalidTarget {
    /// The text as given, shortened.
    pub text: String,
    /// How to write it.
    pub help: String,
}

impl Upstream {
    /// The rules that allow exactly the targets.
    pub fn egress(&self) -> Egress {
        let mut allow: Vec<EgressRule> = self.targets.iter().map(|target| target.0.clone()).collect();
        allow.sort();
        allow.dedup();
        Egress::allowing(allow)
    }
}

impl UpstreamTarget {
    /// The rule that allows it: HTTP or HTTPS, and a name or an address.
    pub fn rule(&self) -> &EgressRule {
        &self.0
    }

    /// Whether connections use TLS.
    pub fn is_https(&self) -> bool {
        self.0.scheme == Scheme::Https
    }

    /// The name or the address, without brackets.
    pub fn host(&self) -> String {
        match &self.0.target {
            Target::Address(address) => address.to_string(),
            name => name.to_string(),
        }
    }

    /// The port.
    pub fn port(&self) -> u16 {
        self.0.port
    }

    /// Host and port as in a `Host` header, which omits the default port.
    pub fn authority(&self) -> String {
        let EgressRule { scheme, target, port } = &self.0;
        if scheme.default_port() == Some(*port) { target.to_string() } else { format!("{target}:{port}") }
    }
}

impl FromStr for UpstreamTarget {
    type Err = InvalidTarget;

    fn from_str(text: &str) -> Result<Self, InvalidTarget> {
        let invalid = |help: &str| InvalidTarget { text: text.chars().take(80).collect(), help: help.to_owned() };
        let is_http = |scheme: &str| ["http", "https"].iter().any(|known| scheme.eq_ignore_ascii_case(known));
        let Some((scheme, rest)) = text.split_once("://").filter(|(scheme, _)| is_http(scheme)) else {
            return Err(invalid("start it with http:// or https://, also for gRPC and WebSockets"));
        };
        let authority = rest.strip_suffix('/').unwrap_or(rest);
        if authority.contains(['/', '?', '#']) {
            return Err(invalid("write one host and its port, without a path; `rewrite` of a route changes the path"));
        }
        if authority.is_empty() || authority.starts_with(':') || authority.contains('*') {
            return Err(invalid("write the name or the address of one server: http://10.0.4.7:8080"));
        }
        format!("{scheme}://{authority}").parse::<EgressRule>().map(Self).map_err(|error| invalid(&error.rule))
    }
}

impl TryFrom<String> for UpstreamTarget {
    type Error = InvalidTarget;

    fn try_from(text: String) -> Result<Self, InvalidTarget> {
        text.parse()
    }
}

impl From<UpstreamTarget> for String {
    fn from(target: UpstreamTarget) -> Self {
        target.to_string()
    }
}

impl fmt::Display for UpstreamTarget {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(out)
    }
}

//! Every reason for an error response of the gateway, as a closed list. Owns status, code, RFC 9209 error type and
//! message of each; must never build a response (`error_response.rs` does) or contain text of the guest.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode};
use model::{Code, routing::path::PathError};

use crate::error::{CallError, CallErrorKind};

const STREAM_SHARE: &str = "; WebSockets and streams may take nine tenths of an instance";

/// Why a request has no response of its component.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("bad request: {0}")]
    BadRequest(#[from] BadRequest),
    #[error("the request target is longer than {} bytes", crate::limits::URI_BYTES_MAX)]
    UriTooLong,
    #[error("the request has more than {} header fields", crate::limits::HEADERS_MAX)]
    TooManyHeaders,
    #[error("the request head is longer than {} bytes", crate::limits::HEAD_BYTES_MAX)]
    HeadTooLarge,
    #[error("the request head did not arrive in time")]
    HeadTimeout,
    #[error("CONNECT is not supported")]
    Connect,
    #[error("no route for this host and path")]
    NoRoute,
    /// As `NoRoute`, for a client on this machine that asked for `localhost`: the hosts under it that have routes.
    #[error("no route for this host and path; on this port there are: {}", .0.join(", "))]
    NoLocalRoute(Vec<String>),
    #[error("the method is not allowed here")]
    MethodNotAllowed(Vec<Method>),
    #[error("this route does not accept protocol upgrades; for WebSockets it needs `websocket: true`, or `listen` in its component")]
    Upgrade,
    #[error("this address is served over HTTPS only")]
    HttpsOnly { location: HeaderValue },
    #[error("this address is served over HTTPS only, and this node has no HTTPS port")]
    NoHttps,
    #[error("the request body is larger than {max_bytes} bytes")]
    BodyTooLarge { max_bytes: u64 },
    #[error("no request body data received for {after:?}")]
    BodyIdle { after: Duration },
    #[error("no instance of the component is ready; waited {} ms", waited.as_millis())]
    NoEndpoint { waited: Duration },
    #[error("no instance of the component is ready: it is scaled to 0 or deleted")]
    ScaledTo0,
    #[error("the instances of the component are in regions that this node cannot reach: {}; waited {} ms", regions.join(", "), waited.as_millis())]
    CutOff { regions: Vec<String>, waited: Duration },
    #[error("the request queue of the component is full")]
    QueueFull,
    #[error("the component is overloaded: no free endpoint within {} ms{}", waited.as_millis(), if *may_stream { STREAM_SHARE } else { "" })]
    QueueWait { waited: Duration, may_stream: bool },
    #[error("this node is shutting down and no instance is left")]
    Draining,
    #[error("no response within {after:?}")]
    Timeout { after: Duration },
    #[error("the component failed")]
    Failed(#[source] CallError),
    #[error("{0}")]
    Unauthorized(#[from] Unauthorized),
    #[error("too many requests; try again in {} s", seconds_up(*wait))]
    RateLimited { wait: Duration },
    #[error("this node does not yet have the keys that it needs to authenticate callers")]
    NoKeys,
    #[error("{0}")]
    Socket(#[from] SocketRefusal),
    /// No error: the gateway has answered by itself, as for a preflight or an accepted WebSocket. It has no code.
    #[error("the gateway answers")]
    Answered(Box<Response<Bytes>>),
}

/// Why a request does not pass `auth`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unauthorized {
    #[error("this route needs an API key, as a bearer token or in X-Api-Key")]
    NoKey,
    #[error("the API key is not valid")]
    UnknownKey,
    #[error("this route needs a bearer token")]
    NoToken,
    #[error("the token is not a signed JSON Web Token")]
    Malformed,
    #[error("the token is not signed with RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384 or EdDSA")]
    Algorithm,
    #[error("the token is not signed with a key of the issuer")]
    Signature,
    #[error("the token has expired")]
    Expired,
    #[error("the token is not valid yet")]
    Early,
    #[error("the token is from another issuer")]
    Issuer,
    #[error("the token is for another audience")]
    Audience,
    #[error("the token lacks one of iss, aud and exp")]
    Claims,
    #[error("the token is in a cookie, and the request comes from an origin that `cors` of this route does not allow with `credentials`")]
    Origin,
    #[error("this request lost its authorization while it was in progress")]
    Withdrawn,
    #[error("the form is ambiguous, or its field `_method` names a method that needs other credentials")]
    MethodOverride,
}

/// Why a WebSocket is not opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SocketRefusal {
    #[error("a WebSocket handshake must be a GET without a body, with a Sec-WebSocket-Key")]
    Handshake,
    #[error("Sec-WebSocket-Version is not 13")]
    Version,
    #[error("the request comes from another origin, which is not in `cors.origins` of this route")]
    Origin,
    #[error("this node has {} WebSockets, which is the maximum", crate::limits::SOCKETS_MAX)]
    Full,
}

fn seconds_up(wait: Duration) -> u64 {
    wait.as_secs() + u64::from(wait.subsec_nanos() > 0)
}

/// Why a request is ambiguous or malformed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BadRequest {
    #[error("the request line is malformed")]
    RequestLine,
    #[error("a header field name is malformed")]
    HeaderName,
    #[error("a header field has a control character")]
    ControlCharacter,
    #[error("a header field is folded over two lines")]
    FoldedHeader,
    #[error("a line ends without a carriage return")]
    BareLineFeed,
    #[error("Content-Length and Transfer-Encoding are both given")]
    TwoLengths,
    #[error("Content-Length is not one number")]
    ContentLength,
    #[error("Transfer-Encoding is not `chunked`")]
    TransferEncoding,
    #[error("HTTP/1.0 has no Transfer-Encoding")]
    TransferEncodingOn10,
    #[error("Host is missing")]
    NoHost,
    #[error("Host is given more than once")]
    TwoHosts,
    #[error("Host is not a host name")]
    Host,
    #[error("Host and the request target disagree")]
    HostDisagrees,
    #[error("the request target is not a path")]
    Target,
    #[error("the request target has an unescaped {:?}; send it as %{:02X}", .0, u32::from(*.0))]
    Unescaped(char),
    #[error("{0}")]
    Path(#[from] PathError),
    #[error(
        "the request can be read as a request for another route with `auth` or a middleware; spell its method and path as that route does, or give it its own route"
    )]
    AmbiguousPath,
    #[error("the body contains an HTTP request, which an upstream could execute without `auth`; send it URL-encoded or in base64")]
    HiddenRequest,
    #[error("a chunk of the body is malformed")]
    Chunk,
    #[error("Expect is not `100-continue`")]
    Expect,
}

/// Why a component did not serve a request. The labels belong to a metric, so the list is closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RefusalReason {
    QueueFull,
    QueueWait,
    NoInstance,
    InstanceMemory,
    NodeMemory,
    NoSandbox,
    Gone,
    Unreachable,
    Draining,
    Timeout,
    Failed,
}

impl RefusalReason {
    pub(crate) const ALL: [Self; 11] = [
        Self::QueueFull,
        Self::QueueWait,
        Self::NoInstance,
        Self::InstanceMemory,
        Self::NodeMemory,
        Self::NoSandbox,
        Self::Gone,
        Self::Unreachable,
        Self::Draining,
        Self::Timeout,
        Self::Failed,
    ];

    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::QueueFull => "queue-full",
            Self::QueueWait => "queue-wait",
            Self::NoInstance => "no-instance",
            Self::InstanceMemory => "instance-memory",
            Self::NodeMemory => "node-memory",
            Self::NoSandbox => "no-sandbox",
            Self::Gone => "gone",
            Self::Unreachable => "unreachable",
            Self::Draining => "draining",
            Self::Timeout => "timeout",
            Self::Failed => "failed",
        }
    }
}

impl Refusal {
    /// A response of the gateway that is no error.
    pub(crate) fn answer(status: StatusCode, headers: HeaderMap, body: impl Into<Bytes>) -> Self {
        let mut response = Response::new(body.into());
        (*response.status_mut(), *response.headers_mut()) = (status, headers);
        Self::Answered(Box::new(response))
    }

    /// `E05xx`, or `E03xx` when the node has no capacity; `shoal explain` has a page for each.
    pub(crate) fn code(&self) -> Code {
        match self {
            Self::NoRoute | Self::NoLocalRoute(_) => Code::E0501,
            Self::MethodNotAllowed(_) | Self::Connect => Code::E0502,
            Self::NoEndpoint { .. } | Self::ScaledTo0 => Code::E0503,
            Self::QueueFull | Self::QueueWait { .. } => Code::E0504,
            Self::Timeout { .. } => Code::E0505,
            Self::BodyTooLarge { .. } => Code::E0506,
            Self::BadRequest(_) => Code::E0507,
            Self::Upgrade => Code::E0508,
            Self::UriTooLong | Self::TooManyHeaders | Self::HeadTooLarge => Code::E0509,
            Self::BodyIdle { .. } | Self::HeadTimeout => Code::E0511,
            Self::CutOff { .. } => Code::E0515,
            Self::Draining => Code::E0512,
            Self::HttpsOnly { .. } | Self::NoHttps => Code::E0514,
            Self::Unauthorized(_) => Code::E0517,
            Self::RateLimited { .. } => Code::E0518,
            Self::NoKeys => Code::E0519,
            Self::Socket(_) => Code::E0520,
            Self::Answered(_) => unreachable!("an answer is sent as it is"),
            Self::Failed(error) => match error.kind {
                CallErrorKind::Failed => Code::E0510,
                CallErrorKind::Timeout => Code::E0505,
                // The code of the backend service is more exact and reveals nothing about the guest.
                CallErrorKind::Overloaded | CallErrorKind::Returned | CallErrorKind::BadGateway => error.code,
                // The client must learn that its request may have had an effect.
                CallErrorKind::Gone if error.code == Code::E0431 => error.code,
                CallErrorKind::Gone => Code::E0503,
                CallErrorKind::Unreachable => Code::E0515,
            },
        }
    }

    /// The code for the access log: that of the backend service is more exact than the one in the response.
    pub(crate) fn logged_code(&self) -> Code {
        match self {
            Self::Failed(error) => error.code,
            other => other.code(),
        }
    }

    pub(crate) fn status(&self) -> StatusCode {
        match self {
            Self::BadRequest(BadRequest::Expect) => StatusCode::EXPECTATION_FAILED,
            Self::BadRequest(_) => StatusCode::BAD_REQUEST,
            Self::UriTooLong => StatusCode::URI_TOO_LONG,
            Self::TooManyHeaders | Self::HeadTooLarge => StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
            Self::HeadTimeout | Self::BodyIdle { .. } => StatusCode::REQUEST_TIMEOUT,
            Self::Connect | Self::MethodNotAllowed(_) => StatusCode::METHOD_NOT_ALLOWED,
            Self::NoRoute | Self::NoLocalRoute(_) => StatusCode::NOT_FOUND,
            // Keeps method and body, which 301 does not.
            Self::HttpsOnly { .. } => StatusCode::PERMANENT_REDIRECT,
            Self::Upgrade => StatusCode::NOT_IMPLEMENTED,
            Self::NoHttps | Self::Unauthorized(Unauthorized::Origin) => StatusCode::FORBIDDEN,
            Self::Unauthorized(_) => StatusCode::UNAUTHORIZED,
            Self::RateLimited { .. } => StatusCode::TOO_MANY_REQUESTS,
            Self::NoKeys | Self::Socket(SocketRefusal::Full) => StatusCode::SERVICE_UNAVAILABLE,
            Self::Socket(SocketRefusal::Handshake) => StatusCode::BAD_REQUEST,
            Self::Socket(SocketRefusal::Version) => StatusCode::UPGRADE_REQUIRED,
            Self::Socket(SocketRefusal::Origin) => StatusCode::FORBIDDEN,
            Self::Answered(response) => response.status(),
            Self::BodyTooLarge { .. } => StatusCode::PAYLOAD_TOO_LARGE,
            Self::NoEndpoint { .. } | Self::ScaledTo0 | Self::QueueFull | Self::QueueWait { .. } | Self::Draining => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            Self::CutOff { .. } => StatusCode::BAD_GATEWAY,
            Self::Timeout { .. } => StatusCode::GATEWAY_TIMEOUT,
            Self::Failed(error) => match error.kind {
                CallErrorKind::Failed => StatusCode::INTERNAL_SERVER_ERROR,
                CallErrorKind::Timeout => StatusCode::GATEWAY_TIMEOUT,
                CallErrorKind::Overloaded | CallErrorKind::Returned | CallErrorKind::Gone => StatusCode::SERVICE_UNAVAILABLE,
                CallErrorKind::BadGateway if error.code == Code::E0524 => StatusCode::GATEWAY_TIMEOUT,
                CallErrorKind::BadGateway if error.code == Code::E0526 => StatusCode::LOOP_DETECTED,
                CallErrorKind::Unreachable | CallErrorKind::BadGateway => StatusCode::BAD_GATEWAY,
            },
        }
    }

    /// The error type of RFC 9209, section 2.3; `None` for a redirect, which is not an error.
    pub(crate) fn proxy_error(&self) -> Option<&'static str> {
        Some(match self.status() {
            StatusCode::PERMANENT_REDIRECT => return None,
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN | StatusCode::TOO_MANY_REQUESTS => "http_request_denied",
            StatusCode::NOT_FOUND => "destination_not_found",
            StatusCode::GATEWAY_TIMEOUT => "http_response_timeout",
            StatusCode::INTERNAL_SERVER_ERROR => "http_response_incomplete",
            StatusCode::LOOP_DETECTED => "proxy_loop_detected",
            StatusCode::BAD_GATEWAY => match self.code() {
                Code::E0521 => "destination_unavailable",
                Code::E0522 => "tls_protocol_error",
                Code::E0523 => "http_protocol_error",
                Code::E0525 => "destination_ip_prohibited",
                _ => "connection_terminated",
            },
            StatusCode::SERVICE_UNAVAILABLE => match self.reason() {
                Some(
                    RefusalReason::QueueFull
                    | RefusalReason::QueueWait
                    | RefusalReason::InstanceMemory
                    | RefusalReason::NodeMemory
                    | RefusalReason::NoSandbox,
                ) => "connection_limit_reached",
                _ => "destination_unavailable",
            },
            _ => "http_request_error",
        })
    }

    /// Why the component did not serve the request; `None` when the request itself is at fault.
    pub(crate) fn reason(&self) -> Option<RefusalReason> {
        Some(match self {
            Self::QueueFull => RefusalReason::QueueFull,
            Self::QueueWait { .. } => RefusalReason::QueueWait,
            Self::NoEndpoint { .. } | Self::ScaledTo0 => RefusalReason::NoInstance,
            Self::CutOff { .. } => RefusalReason::Unreachable,
            Self::Draining => RefusalReason::Draining,
            Self::Timeout { .. } => RefusalReason::Timeout,
            Self::Failed(error) => match error.kind {
                CallErrorKind::BadGateway if error.code == Code::E0524 => RefusalReason::Timeout,
                CallErrorKind::Failed | CallErrorKind::BadGateway => RefusalReason::Failed,
                CallErrorKind::Timeout => RefusalReason::Timeout,
                CallErrorKind::Overloaded if error.code == Code::E0311 => RefusalReason::InstanceMemory,
                CallErrorKind::Overloaded if error.code == Code::E0315 => RefusalReason::NodeMemory,
                // The queue of another node.
                CallErrorKind::Overloaded if error.code == Code::E0504 => RefusalReason::QueueFull,
                CallErrorKind::Overloaded => RefusalReason::NoSandbox,
                CallErrorKind::Returned => RefusalReason::QueueWait,
                CallErrorKind::Gone => RefusalReason::Gone,
                CallErrorKind::Unreachable => RefusalReason::Unreachable,
            },
            _ => return None,
        })
    }

    /// The code for `Proxy-Status`, followed by the reason where a code has two.
    pub(crate) fn details(&self) -> String {
        match self.reason() {
            Some(reason @ (RefusalReason::QueueFull | RefusalReason::QueueWait)) => format!("{} {}", self.code(), reason.label()),
            _ => self.code().into(),
        }
    }

    /// Whether the connection must close: the rest of its bytes cannot be parsed, or is an unread body.
    pub(crate) fn closes_connection(&self) -> bool {
        let unreadable =
            matches!(self, Self::BadRequest(_) | Self::UriTooLong | Self::TooManyHeaders | Self::HeadTooLarge | Self::HeadTimeout);
        let unread = matches!(
            self,
            Self::Connect | Self::Upgrade | Self::Socket(_) | Self::BodyTooLarge { .. } | Self::BodyIdle { .. } | Self::Draining
        );
        // Further requests should use HTTPS as well.
        unreadable || unread || matches!(self, Self::HttpsOnly { .. })
    }

    /// `Retry-After` in seconds, for errors that are temporary.
    pub(crate) fn retry_after(&self) -> Option<HeaderValue> {
        match self {
            Self::RateLimited { wait } => Some(seconds_up(*wait).into()),
            _ => (self.status() == StatusCode::SERVICE_UNAVAILABLE).then(|| HeaderValue::from_static("1")),
        }
    }

    /// The message for the client, without text of the guest.
    pub(crate) fn message(&self) -> String {
        match self {
            Self::Failed(CallError { kind: CallErrorKind::Overloaded, code, .. }) => format!("overloaded: {}", code.title()),
            Self::Failed(CallError { kind: kind @ CallErrorKind::BadGateway, code, .. }) => format!("{}: {}", kind.message(), code.title()),
            Self::Failed(error) => error.kind.message().to_owned(),
            other => other.to_string(),
        }
    }
}

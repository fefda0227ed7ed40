//! The load balancer: HTTP/1.1 and HTTP/2 on one port, a routing table, and a tower stack that ends in the service that reaches
//! instances.
//!
//! This crate handles listeners, strict request parsing, routing, route policies, WebSockets, admission, queues, timeouts, retries,
//! forwarding headers, error responses, the access log and drain. It does not depend on how an instance runs, where routes come from, or
//! where the access log is written. Start with [`Config::bind`], then read `stack.rs`, the list of layers that a request passes.
//! [`table`] is the pure core.

mod acme_challenge;
mod app_state;
mod backend;
mod balance;
pub mod body;
mod clock;
mod config;
mod connection;
mod connection_auth;
mod error;
mod error_response;
mod exchange;
mod forward;
#[cfg(fuzzing)]
pub mod fuzzing;
mod headers;
mod host;
mod https_redirect;
mod idle_timeout;
pub mod limits;
mod links;
mod live_table;
pub mod mesh;
mod next_call;
mod normalize;
mod pending_secrets;
mod policy;
mod preflight;
mod privacy;
mod protocol;
mod publisher;
mod random;
mod readiness;
mod readmission;
mod refusal;
mod release;
mod request;
mod response;
mod response_body;
mod route;
mod route_limits;
mod stack;
mod state;
mod suffix_route;
pub mod table;
mod target;
mod telemetry;
mod tunnel_request;
mod unattended;
mod websocket;
pub mod why;

pub use backend::BackendService;
pub use balance::{
    ALTERNATIVE_HEADER,
    endpoint::EndpointStats,
    remote::{RemoteEndpoints, RemoteNode},
    room::Room,
};
pub use body::{BodyError, ReplayBody, RequestBody, Transfer};
pub use certificates::{CertificatePair, CertificateSet, PrivateKeyPem};
pub use config::{BindError, Config, Handle};
pub use connection::{
    accept::Accept,
    server::{Drained, Gateway},
    spelling::SPELLING_HEADER,
    tls::{self, TlsConfig},
};
pub use connection_auth::{CLIENT_CONNECTION_HEADER, authenticates_connection};
pub use error::{BoxError, CallError, CallErrorKind, Retry};
pub use error_response::ErrorCode;
pub use forward::DIRECTORY_HEADER;
pub use headers::GUARDED_HEADER;
pub use ipnet::IpNet as Cidr;
pub use limits::Limits;
pub use links::LinkService;
pub use mesh::{MeshBody, MeshService};
pub use policy::{Policy, auth::Credentials, header_names::keep_for_target, issuer_keys::IssuerKeys};
pub use request::{DeliveryAttempt, FromMiddleware, Link, LocalOnly, LocalRequest, MessageBody, TunnelInput, TunnelTarget};
pub use route_limits::take_timeout;
pub use table::{Endpoint, Instances, RouteRule, RoutingTable, TableError, builder::TableBuilder};
pub use target::{EndpointLocation, Target};
pub use telemetry::{
    access::{self, AccessLog, AccessRecord},
    component_metrics::{ComponentStats, LoadStats, OpenRequests},
    metrics::{self, GatewayStats, Metrics},
    request_id::RequestId,
    trace::{RequestTrace, Sampling, TraceContext},
};
pub use tunnel_request::TunnelRequest;
pub use unattended::Attendance;
pub use websocket::{
    channels::{Broadcast, encode_broadcasts, is_channel},
    outbox::Payload,
};
pub use why::{WhyAnswer, WhyStep};

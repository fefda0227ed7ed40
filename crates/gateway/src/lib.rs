//! The load balancer: HTTP/1.1 and HTTP/2 on one port, a routing table, and a tower stack that ends in the service that
//! reaches instances.
//!
//! Owns listeners, strict request parsing, routing, route policies, WebSockets, admission, queues, timeouts, retries, forwarding headers, error
//! responses, the access log and drain. Must never know how an instance runs, where routes come from, or where the
//! access log is written. Start with [`Config::bind`], then read `stack.rs`, the list of layers that a request passes.
//! [`table`] is the pure core.

mod accept;
pub mod access;
mod acme_challenge;
mod affinity;
mod backend;
mod balance;
pub mod body;
mod chunk_scan;
mod clock;
mod component_metrics;
mod config;
mod connection;
mod connection_slots;
mod endpoint;
mod enforce;
mod error;
mod error_response;
mod exchange;
mod expect_continue;
mod forward;
mod forwarded_headers;
#[cfg(fuzzing)]
pub mod fuzzing;
mod guarded_io;
mod head_scan;
mod headers;
mod health;
mod host;
mod https_redirect;
mod idle_timeout;
mod in_flight;
pub mod limits;
mod links;
mod live_table;
pub mod mesh;
pub mod metrics;
mod normalize;
mod policy;
mod queue;
mod random;
mod refusal;
mod release;
mod release_choice;
mod release_cookies;
mod release_counts;
mod remote;
mod request;
mod request_id;
mod response;
mod response_body;
mod retry;
mod room;
mod route;
mod route_limits;
mod serve_connection;
mod server;
mod stack;
mod state;
pub mod table;
mod target;
pub mod tls;
mod trace;
mod trailers_only;
mod websocket;
pub mod why;
mod write_timeout;

pub use accept::Accept;
pub use access::{AccessLog, AccessRecord};
pub use backend::BackendService;
pub use body::{BodyError, RequestBody};
pub use certificates::{CertificatePair, CertificateSet, PrivateKeyPem};
pub use component_metrics::{ComponentStats, LoadStats, OpenRequests};
pub use config::{BindError, Config, Handle};
pub use endpoint::EndpointStats;
pub use error::{BoxError, CallError, CallErrorKind, Retry};
pub use error_response::ErrorCode;
pub use forward::DIRECTORY_HEADER;
pub use ipnet::IpNet as Cidr;
pub use limits::Limits;
pub use links::LinkService;
pub use mesh::{MeshBody, MeshService};
pub use metrics::{GatewayStats, Metrics};
pub use policy::{Policy, auth::Credentials, jwt::IssuerKeys};
pub use remote::{RemoteEndpoints, RemoteNode};
pub use request::{DeliveryAttempt, Link, LocalOnly, LocalRequest, MessageBody};
pub use request_id::RequestId;
pub use room::Room;
pub use server::{Drained, Gateway};
pub use table::{Endpoint, Instances, RouteRule, RoutingTable, TableBuilder, TableError};
pub use target::{EndpointLocation, Target};
pub use tls::TlsConfig;
pub use trace::{RequestTrace, Sampling, TraceContext};
pub use websocket::{
    channels::{Broadcast, encode_broadcasts, is_channel},
    outbox::Payload,
};
pub use why::{WhyAnswer, WhyStep};

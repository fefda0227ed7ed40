//! Limits of the listeners, each with its reason.

use std::time::Duration;

/// Until the headers of a request are complete. Also closes idle connections.
pub const HEADER_READ_MAX: Duration = Duration::from_secs(30);

/// Connections per listener: a hundred tools with streams, and a margin. Above it, a new connection evicts one of the client with the most.
pub const CONNECTIONS_MAX: usize = 1_024;

/// Shortest interval between log lines about evicted connections.
pub const EVICTION_WARNING_EVERY: Duration = Duration::from_secs(30);

/// Concurrent watches and log streams of all tokens: two for each of a hundred tools. One token gets at most half of them, which leaves
/// capacity on the connection to a worker, with its 200 streams.
pub const STREAMS_MAX: usize = 256;

/// Concurrent TLS handshakes per listener. They take milliseconds; at a thousand new connections a second the oldest still has a quarter of
/// one.
pub const HANDSHAKES_MAX: usize = 256;

/// The same for the peer port, to which the workers of a lost server come at once: an evicted one would only begin again.
pub const PEER_HANDSHAKES_MAX: usize = 2_048;

/// TLS connections to the API without an authenticated request; the rest is for callers with a token.
pub const API_ANONYMOUS_CONNECTIONS_MAX: usize = 256;

/// Until a connection to the API must have an authenticated request. Health checks of load balancers reconnect.
pub const API_ANONYMOUS_TIME_MAX: Duration = Duration::from_secs(30);

/// Connections without a certificate on the peer port: nodes that join at the same time, each for a second.
pub const PEER_ANONYMOUS_CONNECTIONS_MAX: usize = 64;

/// Lifetime of such a connection: twice the limit for joining.
pub const PEER_ANONYMOUS_TIME_MAX: Duration = Duration::from_secs(60);

/// Concurrent requests on such a connection; joining needs one.
pub const ANONYMOUS_STREAMS_MAX: u32 = 4;

/// HTTP/2 window of such a connection: its largest body.
pub const ANONYMOUS_WINDOW_BYTES: u32 = ANONYMOUS_BODY_BYTES_MAX as u32;

/// Request body on the peer port without a certificate: names, labels and two certificate requests take some kilobytes.
pub const ANONYMOUS_BODY_BYTES_MAX: usize = 64 << 10;

/// Connections of nodes: 5,000 workers that all use the same server, one per lane of other servers, and those that are being replaced.
pub const MEMBER_CONNECTIONS_MAX: usize = 8_192;

/// Concurrent requests on the connection of a node. A follower forwards the waiting pulls of all its workers on one, and a worker before
/// 0.2.0 sends one pull per consumer beside its reports.
pub const MEMBER_STREAMS_MAX: u32 = 65_536;

/// Pause after a failed accept: usually the process has no free file descriptor for a moment.
pub const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Interval between keep-alive pings on connections between nodes.
pub const KEEP_ALIVE_EVERY: Duration = Duration::from_secs(5);

/// Until an unanswered ping closes the connection.
pub const KEEP_ALIVE_MAX: Duration = Duration::from_secs(10);

/// HTTP/2 window for other nodes: an artifact at 30 MiB/s between continents.
pub const WINDOW_BYTES: u32 = 4 << 20;

/// Connections of the peer port above which those of servers get threads of their own: writing to as many workers takes 15 ms, a third
/// of the shortest interval between two heartbeats.
pub const PRIORITY_CONNECTIONS_MIN: usize = 150;

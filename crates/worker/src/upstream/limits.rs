//! The limits of the proxy, each with its reason.

use std::time::Duration;

/// For TCP. It allows for a lost packet, and leaves time for another target. It starts again if the server
/// has answered other requests meanwhile, because a busy server accepts connections late.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The TLS handshake of a check, or of a request that another server could take. A busy server makes a handshake wait as long as a
/// request, so at the last server only the timeout of the request applies.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);

/// The proxy times out this much before the gateway, so that its error arrives first, also through a hop.
pub const TIMEOUT_LEAD: Duration = Duration::from_millis(100);

/// Attempts of a request that may have reached a server. The request itself may be what makes servers crash.
pub const SENDS_MAX: usize = 3;

/// Connections of all upstreams of a node. Each has a client connection too, so together they take at most half of the
/// open files of the process.
pub fn node_connections_max(files_max: u64) -> usize {
    (files_max / 4).min(16_384) as usize
}

/// Idle connections per server. More are rarely needed again before they expire.
pub const IDLE_CONNECTIONS_MAX: usize = 128;

/// Below the 60 s after which many firewalls and servers drop a connection.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// How long after its opening an HTTP/1 connection is shared, given the shortest time that a TCP connection to its server has taken.
/// A server such as Apache with prefork gives each connection a process, so a kept connection makes new connections wait, including
/// connections from other nodes. The round trips of reconnecting take a few percent of this lifetime.
pub fn http1_lifetime(connect_time: Duration) -> Duration {
    // The kernel repeats a lost or refused attempt after a second, so such a time says nothing about the distance.
    let round_trip = if connect_time < Duration::from_secs(1) { connect_time } else { Duration::ZERO };
    (100 * round_trip).clamp(Duration::from_millis(250), IDLE_TIMEOUT)
}

/// For an HTTP/2 request that cannot be repeated: well below the shortest keep-alive timeouts of servers, 1 to 2 s.
pub const IDLE_TIMEOUT_WITHOUT_RETRY: Duration = Duration::from_millis(500);

/// How long a request waits for a small body, which usually arrives together with the head.
pub const SMALL_BODY_WAIT: Duration = Duration::from_millis(10);

/// The largest body of unknown length that is buffered to find its length: the default of `client_max_body_size` in nginx.
pub const UPLOAD_BYTES_MAX: usize = 1 << 20;

/// The memory of a node for these bodies. One upstream gets at most half: 32 of the largest bodies, or 2,048 small bodies.
pub const NODE_UPLOAD_BYTES_MAX: usize = 64 << 20;

/// The unit in which that memory is allocated and counted. Most bodies fit into one block.
pub const UPLOAD_BLOCK_BYTES: usize = 16 << 10;

/// After such a pause a body is streamed, because its client may be waiting for the response. It allows for a lost packet on a slow network.
pub const UPLOAD_PAUSE_MAX: Duration = Duration::from_secs(1);

/// Ends the buffering of a stream that never pauses, such as live audio. The largest body arrives within this time at 1 Mbit/s.
pub const UPLOAD_BUFFERING_MAX: Duration = Duration::from_secs(10);

/// How long a server gets to close a single-use connection first. The side that closes first blocks its port for a minute, which
/// would limit a node to about 500 requests per second to one server.
pub const SERVER_CLOSE_TIMEOUT: Duration = Duration::from_millis(100);

/// Detects a lost server behind a silent stream or WebSocket.
pub const TCP_KEEPALIVE: Duration = Duration::from_secs(60);

/// The buffer of a connection in each direction.
pub const BUFFER_BYTES_MAX: usize = 128 << 10;

/// The HTTP/2 flow control window of a response.
pub const WINDOW_BYTES: u32 = 256 << 10;

/// A response head, as large as the gateway allows a request head.
pub const HEAD_BYTES_MAX: usize = 64 << 10;

/// Fields of a response head.
pub const HEADERS_MAX: usize = 256;

/// Ends an endless series of interim responses. It is above what hyper reads of a body together with the head.
pub const BYTES_BEFORE_RESPONSE_MAX: usize = 16 * BUFFER_BYTES_MAX;

/// How often a request may pass an upstream. A server may call its own public URL with the headers that it received.
pub const PASSES_MAX: usize = 8;

/// The interval of checks without `health`, and the longest interval for a failing server.
pub const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Consecutive failures that count against a server, as in the default of `unhealthyAfter`.
pub const FAILURES_MAX: u32 = 3;

/// How long a server is avoided that fails requests and passes checks; `fail_timeout` of nginx.
pub const AVOID_FOR: Duration = Duration::from_secs(10);

/// A port forwarder without a server behind it accepts a connection, and closes it within this time.
pub const CLOSE_WAIT: Duration = Duration::from_millis(50);

/// The system resolver does not report how long an answer is valid.
pub const RESOLVE_INTERVAL: Duration = Duration::from_secs(5);

/// Limits the reports that a flapping target causes.
pub const REPORT_INTERVAL_MIN: Duration = Duration::from_millis(250);

/// The largest body of a request that asks its server to close the connection. With its head, it fits into TCP's initial window.
pub const CLOSING_BODY_BYTES_MAX: usize = 4 << 10;

/// How long an upload waits for the answer to a question of `leftovers.rs`. A slow handler must not use up the timeout.
pub const RECOGNITION_WAIT: Duration = Duration::from_secs(1);

//! Every limit of the gateway, with its reason. Must never enforce one.

use std::time::Duration;

/// Bytes of the request line and all header fields. Envoy's edge guide recommends 60 KiB, which fits the cookies and
/// tokens of real users.
pub const HEAD_BYTES_MAX: usize = 64 * 1024;

/// Header fields of one request; hyper parses this many without an allocation.
pub const HEADERS_MAX: usize = 100;

/// Bytes of a request target. Browsers and proxies support about 8 KiB.
pub const URI_BYTES_MAX: usize = 8 * 1024;

/// Bytes of chunk extensions in one body. They are hardly used; hyper's own limit is 16 KiB.
pub const CHUNK_EXTENSION_BYTES_MAX: usize = 4 * 1024;

/// Bytes of the trailer section of one request body.
pub const TRAILER_BYTES_MAX: usize = 16 * 1024;

/// Bytes that hyper may buffer per HTTP/1 connection. Twice the head size, because a head must fit.
pub const CONNECTION_BUFFER_BYTES_MAX: usize = 128 * 1024;

/// Concurrent streams of one HTTP/2 connection; the default of Envoy. A gRPC client has one connection, and further calls wait there for
/// as long as its streams last. So this must exceed the 1,000 requests that `shoal init` gives an instance.
///
/// A lower limit would protect little, since a client can open more connections. A stream beyond `maxInFlight` and the queue is refused at
/// once, all uploads share [`H2_CONNECTION_WINDOW_BYTES`], and an unread response ends at [`Limits::write_timeout`]. A reset frees its
/// stream under any limit, so [`H2_PENDING_RESETS_MAX`] is what stops rapid resets.
pub const H2_STREAMS_MAX: u32 = 1_024;

/// The share of the slots of an instance, and of a queue, that long connections may take. The rest is enough for short requests: ten slots
/// serve a thousand pages a second at 10 ms each.
pub(crate) const STREAM_SHARE_PERCENT: usize = 90;

/// Paths of one component that are remembered for their server-sent events, at 8 bytes each. An app has a few, when its ids do not count.
pub(crate) const STREAM_PATHS_MAX: usize = 16;

/// Receive window of one HTTP/2 stream in bytes: the most that one stream can make us buffer.
pub const H2_STREAM_WINDOW_BYTES: u32 = 64 * 1024;

/// Receive window of one HTTP/2 connection in bytes: the most that all its streams can make us buffer.
pub const H2_CONNECTION_WINDOW_BYTES: u32 = 1024 * 1024;

/// So much of a body is read also while the node lacks memory: forms and most calls of an API.
pub const UNPAUSED_BODY_BYTES: u64 = 16 * 1024;

/// So many requests of each component are read whole even then. Their buffers fit into the least booking.
pub const UNPAUSED_REQUESTS: u64 = 4;

/// Until a paused upload asks again.
pub const UPLOAD_PAUSE: Duration = Duration::from_millis(100);

/// Bytes of one HTTP/2 stream's response that may wait for the peer.
pub const H2_SEND_BUFFER_BYTES_MAX: usize = 64 * 1024;

/// Streams reset by the peer before we accepted them (rapid reset, CVE-2023-44487); the default of h2.
pub const H2_PENDING_RESETS_MAX: usize = 20;

/// Streams that we reset because of errors of the peer (MadeYouReset, CVE-2025-8671). The default of h2 is 1024.
pub const H2_LOCAL_RESETS_MAX: usize = 128;

/// Interval of HTTP/2 keep-alive pings, and their timeout.
pub const H2_PING_INTERVAL: Duration = Duration::from_secs(20);

/// Bytes of an unread request body that are read and dropped, so that a client that is still sending receives the
/// response and not a reset. More than 10 MiB, the default of `maxBody`.
pub const LINGER_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Time limit for draining an unread request body.
pub const LINGER: Duration = Duration::from_secs(2);

/// How long a response of a stopped instance has to end by itself, as nearly all do at once. A response whose client
/// reads nothing cannot: its connection or stream is closed.
pub const ABORT_WAIT: Duration = Duration::from_secs(1);

/// Hosts or paths that `shoal why` lists for a URL without a route; `shoal get routes` has all.
pub const KNOWN_ROUTES_LISTED_MAX: usize = 10;

/// Pause after `accept` fails for lack of file descriptors: it would fail again at once.
pub const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Longest time until the response head of a component that another one calls: the maximum of `resources.timeout`,
/// which expires before it.
pub const LINK_TIMEOUT: Duration = Duration::from_secs(3_600);

/// Bytes of an `X-Request-Id` accepted from a trusted proxy.
pub const REQUEST_ID_BYTES_MAX: usize = 128;

/// Bytes of a path in an access record: more would only fill the disk.
pub const ACCESS_PATH_BYTES_MAX: usize = 1024;

/// Clients whose rate limits a gateway remembers, in less than 8 MiB. Those that were not seen for longest start anew.
pub const RATE_KEYS_MAX: usize = 100_000;

/// How far the clock of an issuer may differ from ours.
pub const TOKEN_SKEW_SECONDS: u64 = 60;

/// Keys that a token without `kid` is tried with: each costs a verification.
pub const TOKEN_KEYS_TRIED_MAX: usize = 4;

/// Keys of one issuer. Issuers publish a few, and more only while they rotate.
pub const ISSUER_KEYS_MAX: usize = 100;

/// How long a request waits for the keys of its issuer: the pause between two fetches, and a slow fetch before and after it.
pub const KEYS_WAIT: Duration = Duration::from_secs(12);

/// Failed fetches after which a new issuer fails its release. They take at least 3.5 s.
pub const ISSUER_FAILURES_OF_A_RELEASE: u32 = 4;

/// Bytes of the tokens of one issuer whose signatures are not checked again: those of some thousand users. Their claims take as much.
pub const VERIFIED_TOKEN_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Smallest response that is compressed: a shorter one fits into one packet anyway.
pub const COMPRESS_BYTES_MIN: u64 = 1024;

/// The level of gzip: higher ones take twice the time for a few percent.
pub const COMPRESS_LEVEL: u32 = 3;

/// Bytes that are compressed in one poll, in about a millisecond.
pub const COMPRESS_STEP_BYTES: usize = 64 * 1024;

/// Responses that are compressed at once, with about 300 KiB each. Further ones are sent as they are.
pub const ENCODERS_MAX: usize = 256;

/// WebSockets of one node, apart from its other connections. Tunnels have a separate limit of the same size.
pub const SOCKETS_MAX: usize = 50_000;

/// Bytes of one message in either direction: it is held in memory as a whole.
pub const SOCKET_MESSAGE_BYTES_MAX: usize = 1024 * 1024;

/// Bytes that wait for one client: two of the largest messages, with the memory of their places in the queue.
pub const SOCKET_UNSENT_BYTES_MAX: usize = 2 * SOCKET_MESSAGE_BYTES_MAX + 1024;

/// Bytes of a message that every socket may receive: about the read buffer that it has anyway.
pub const SOCKET_SMALL_MESSAGE_BYTES: usize = 8 * 1024;

/// Bytes of `websocket-state`, which travels with every event.
pub const SOCKET_STATE_BYTES_MAX: usize = 4 * 1024;

/// Channels of one socket, beside that of its id.
pub const SOCKET_CHANNELS_MAX: usize = 64;

/// Bytes of the name of a channel.
pub const CHANNEL_NAME_BYTES_MAX: usize = 128;

/// Interval of pings, and their timeout. Proxies and NAT close a connection that is silent for a minute.
pub const SOCKET_PING_EVERY: Duration = Duration::from_secs(30);

/// Time of an event after which pings are answered beside it. A quicker one is answered before a malformed frame behind it ends the socket.
pub const SOCKET_READ_AHEAD_AFTER: Duration = Duration::from_millis(250);

/// Time from a new table until sockets check their route and authorization.
pub const SOCKET_RECHECK_AFTER: Duration = Duration::from_secs(1);

/// How long a client has to take its last messages and to answer the close frame.
pub const SOCKET_CLOSE_WAIT: Duration = Duration::from_secs(2);

/// Bytes that a tunnel reads at once: one TLS record.
pub const TUNNEL_CHUNK_BYTES: usize = 16 * 1024;

/// How long one direction of a tunnel stays open after the other has ended. A WebSocket has only its last messages left by then.
pub const TUNNEL_HALF_CLOSED_MAX: Duration = Duration::from_secs(30);

/// A tunnel whose receiver has not taken a chunk in this time counts as stalled.
pub const TUNNEL_STALLED_AFTER: Duration = Duration::from_secs(1);

/// The share of [`Limits::buffer_bytes_max`] for each stalled tunnel: the window of its hop and a send buffer.
pub const TUNNEL_STALLED_BYTES: usize = 128 * 1024;

/// For each open socket, the time over which a drain spreads their ends: other nodes get a thousand handshakes a second.
pub const SOCKET_DRAIN_SPREAD: Duration = Duration::from_millis(1);

/// The longest such time for the sockets of a program that stops. An instance with a Volume has 2 s for its drain.
pub const SOCKET_RESTART_SPREAD_MAX: Duration = Duration::from_millis(500);

/// Bytes of one request with broadcasts from another node.
pub const BROADCASTS_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Elements of `X-Forwarded-For` kept from trusted proxies; longer chains are loops.
pub const FORWARDED_HOPS_MAX: usize = 32;

/// Requests per core at the local instances before other nodes are considered: a guest that only computes gets slower
/// with more, and one that waits gains nothing from another node. For CPU-heavy guests it is one request per core.
pub const LOCAL_FIRST_PER_PROCESSOR: u32 = 4;

/// The local load, in percent of another node's load, above which a request goes there. Smaller differences are mostly
/// noise. With much more, a single entry node of three would serve most of its requests itself.
pub(crate) const FORWARD_ABOVE_PERCENT: u64 = 150;

/// The age at which the reported load of a node is refreshed by one request.
pub(crate) const LOAD_REFRESH_AFTER: Duration = Duration::from_secs(1);

/// At most one in this many requests refreshes a load, however many nodes there are.
pub(crate) const LOAD_REFRESH_ONE_IN: usize = 32;

/// For each other node, the time after which a reported load is forgotten. More nodes take longer to refresh.
pub(crate) const LOAD_FORGOTTEN_AFTER: Duration = Duration::from_secs(10);

/// The number of recent results over which the failure rate of an endpoint is averaged.
pub(crate) const FAILURE_RATE_WINDOW: u32 = 16;

/// A node is avoided if its failure rate exceeds twice the rate of the alternative by this much: three failures in a row.
pub(crate) const FAILING_MARGIN_PERMILLE: u32 = 170;

/// How long other nodes are preferred after a node refused a request for lack of room: a slot becomes free within the
/// time of one request.
pub const REFUSED_BACKOFF: Duration = Duration::from_millis(50);

/// Shortest time for which a forwarded request waits at a full node before it tries the others again. Also the delay
/// after another node got an instance: by then the gateway of the request knows it too.
pub const RETURN_AFTER_MIN: Duration = Duration::from_millis(25);

/// Longest such time. It doubles up to this, so that a request is forwarded about 15 times in a `queue.wait` of 5 s.
pub const RETURN_AFTER_MAX: Duration = Duration::from_millis(500);

/// Length of the queue of a revision that has a route, but whose settings have not arrived yet: routes and endpoints come
/// in two streams, in either order. The default of `queue.length`.
pub const UNLISTED_QUEUE_LENGTH: u32 = 1024;

/// How long a request waits in that queue. The default of `queue.wait`.
pub const UNLISTED_QUEUE_WAIT: Duration = Duration::from_secs(5);

/// The first part of a trial takes only requests that can be sent again: a revision that fails everything then costs none.
pub const TRIAL_SAFE_ONLY: Duration = Duration::from_millis(500);

/// Successes after which that part ends early.
pub const TRIAL_SAFE_ANSWERS: u32 = 3;

/// Time without any answer after which a new revision may hang. Longer than a cold start on a busy node.
pub const STALL_AFTER: Duration = Duration::from_secs(3);

/// Requests that must have waited so long. One or two are the long polls of a quiet app.
pub const STALL_REQUESTS: usize = 3;

/// Paths of one component that are watched for a hang: more than an API has, when its ids do not count.
pub const STALL_PATHS_MAX: usize = 256;

/// Paths in the track record of one component, at 8 bytes each: the busy part of an API, when its ids do not count.
pub const RECORDED_PATHS_MAX: usize = 128;

/// Requests of one component that run at once without a client, to show whether the new revision hangs.
pub const TIMEOUT_CONTROLS_MAX: usize = 3;

/// The least time that a new revision has for a request that it has failed, once the old one has answered it.
pub const RECHECK_WAIT_MIN: Duration = Duration::from_secs(1);

/// How long a gateway reports that a new revision has had no room for a request: longer than the default wait in a queue.
pub const OVERLOAD_REMEMBERED: Duration = Duration::from_secs(15);

/// From when an overload of a new revision may fail its gate. The autoscaler has had its chance by then.
pub const OVERLOAD_LASTING: Duration = Duration::from_secs(30);

/// A client that leaves before this time says nothing about a revision. Services give each other a few hundred milliseconds.
pub const ABANDONED_AFTER: Duration = Duration::from_millis(100);

/// Method and path of a failed request in load reports and in the state.
pub const FAILED_PATH_BYTES_MAX: usize = 120;

/// Hosts that the 404 for `localhost` names: as many as are read in one line.
pub const LOCAL_HOSTS_NAMED_MAX: usize = 10;

/// Consecutive failures until a node is ejected; the default of Envoy.
pub const EJECTION_FAILURES: u32 = 5;

/// Duration of the first ejection; the second one takes twice as long, and so on.
pub const EJECTION: Duration = Duration::from_secs(10);

/// Longest ejection, and the time without one after which the duration starts again at the first.
pub const EJECTION_MAX: Duration = Duration::from_secs(300);

/// Attempts of one request that may break off, and that full nodes may refuse: the first, and two retries. Attempts at
/// nodes that cannot be reached are limited by `queue.wait`.
pub const ATTEMPTS_MAX: usize = 3;

/// Bytes of one request body that are buffered for a retry. Before the other node reads, the window of
/// [`H2_STREAM_WINDOW_BYTES`] and two frames of up to [`CONNECTION_BUFFER_BYTES_MAX`] are in transit; more means that
/// it reads.
pub const REPLAY_BODY_BYTES_MAX: usize = 384 * 1024;

/// How long an instance that left the table still accepts requests from other nodes: their gateways are updated within
/// 20 ms. A large cluster adds its propagation delay.
pub const WITHDRAWN_GRACE: Duration = Duration::from_millis(250);

/// Concurrent requests on one connection from another node. Senders count on it: it must never become smaller.
pub const MESH_STREAMS_MAX: u32 = 1_000;

/// Limits that the caller sets. No `Default`: [`Limits::standard`] makes the choice explicit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// Open connections; more wait in the accept queue of the kernel.
    pub connections_max: usize,
    /// From `accept` to the end of a TLS handshake, including the wait for a handshake slot.
    pub handshake_timeout: Duration,
    /// Concurrent TLS handshakes, counted from the complete ClientHello: each takes 1 ms of processor time (RSA), so
    /// more would only wait longer.
    pub handshakes_max: usize,
    /// From the first byte of a request head (or from `accept`) to its last.
    pub head_timeout: Duration,
    /// Idle timeout between requests.
    pub keep_alive: Duration,
    /// Idle timeout for connections of trusted proxies, also before their first request.
    pub proxy_keep_alive: Duration,
    /// Minimum idle time of a connection that is evicted when all slots are taken.
    pub evict_idle_min: Duration,
    /// How long a client may read nothing of a response that is ready.
    pub write_timeout: Duration,
    /// How long a drain still accepts connections; zero when another worker takes over the socket.
    pub drain_min: Duration,
    /// How long after the start of a drain idle connections are closed. Busy ones close with their next response.
    pub drain_idle: Duration,
    /// After this time a drain aborts all requests under way.
    pub drain_max: Duration,
    /// Of all WebSockets, once for unsent and once for large received messages. Bodies that may be sent again have a quarter of it.
    pub buffer_bytes_max: usize,
}

impl Limits {
    /// The values of docs/reference: 20,000 connections, heads in 10 s, keep-alive 75 s (620 s for trusted proxies) or
    /// 1 s when all slots are taken, write timeout 60 s, drain 30 s.
    pub fn standard() -> Self {
        Self {
            // 10,000 open streams leave as many connections to other clients.
            connections_max: 20_000,
            handshake_timeout: Duration::from_secs(10),
            handshakes_max: 1_024,
            head_timeout: Duration::from_secs(10),
            keep_alive: Duration::from_secs(75),
            // Google's load balancers reuse a connection for 600 s, longer than those of any other cloud.
            proxy_keep_alive: Duration::from_secs(620),
            evict_idle_min: Duration::from_secs(1),
            write_timeout: Duration::from_secs(60),
            drain_min: Duration::ZERO,
            drain_idle: Duration::from_millis(500),
            drain_max: Duration::from_secs(30),
            buffer_bytes_max: 256 << 20,
        }
    }

    /// For a node with `bytes` of memory, of which each kind of buffer may take a sixteenth.
    pub fn for_memory(bytes: u64) -> Self {
        let (standard, share) = (Self::standard(), usize::try_from(bytes / 16).unwrap_or(usize::MAX));
        Self { buffer_bytes_max: share.clamp(16 * SOCKET_MESSAGE_BYTES_MAX, standard.buffer_bytes_max), ..standard }
    }

    /// For a large machine, which takes `size_factor` times as many connections.
    pub fn scaled(self, size_factor: u32) -> Self {
        let factor = size_factor as usize;
        Self { connections_max: self.connections_max * factor, handshakes_max: self.handshakes_max * factor, ..self }
    }

    pub(crate) fn replay_bytes_max(&self) -> usize {
        self.buffer_bytes_max / 4
    }
}

/// Interval at which a new table also removes what earlier ones have left: a rollout of a thousand apps does not read them all each time.
pub const LEFTOVER_SWEEP_EVERY: Duration = Duration::from_secs(1);

/// How long after its last request an app without local instances is still in the load statistics: longer than any average of them.
pub const LOAD_REPORTED_FOR: Duration = Duration::from_secs(15);

/// How many of the last eight requests from a queue must have lost their client before it serves the newest request first. A few
/// impatient clients must not change the order for the others.
pub(crate) const QUEUE_ABANDONED_MIN: u32 = 6;

/// How many responses in a row, with no client leaving, restore arrival order. Patient clients would otherwise stay at the bottom of
/// the queue. In an overload, old requests keep leaving the queue, and a wrong return wastes only the six requests above.
pub(crate) const QUEUE_ANSWERED_MIN: u32 = 32;

/// Kinds of request that one pass through a queue remembers to have no room. More would take longer to search than to ask the endpoints.
pub(crate) const QUEUE_FULL_KINDS_MAX: usize = 16;

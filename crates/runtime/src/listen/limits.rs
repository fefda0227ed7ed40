//! The limits of programs with `listen`, each with its reason.

use std::time::Duration;

/// Unread bytes in one direction of a connection. A round between host and guest takes microseconds, so more would not be faster.
pub(crate) const PIPE_BYTES_MAX: usize = 16 << 10;

/// Host memory that each accepted connection is charged with: both pipes.
pub(crate) const CONNECTION_RETAINED_BYTES: usize = 2 * PIPE_BYTES_MAX;

/// Concurrent requests in one sandbox. A connection needs six handles, and a guest has `HANDLES_MAX`.
pub(crate) const REQUESTS_OF_SANDBOX_MAX: u32 = 1_500;

/// A connection gets no request this long after its last one began. The program may be about to close it, and the request would be lost.
pub(crate) const CONNECTION_REUSE_MAX: Duration = Duration::from_millis(100);

/// How often idle connections are closed. Each of them slows every `poll` of the guest.
pub(crate) const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// How long an upload waits for a guest that has completed its response. Some servers answer first and read afterwards.
pub(crate) const ANSWERED_UPLOAD_STALL_MAX: Duration = Duration::from_secs(5);

/// An HTTP/2 connection gets no new request once it has uploaded this much. What a handler has not read yet fills the window of the whole
/// connection, which is 1 MiB in Go and in hyper, and would stall the requests of other clients.
pub(crate) const SHARED_UPLOAD_BYTES_MAX: usize = 512 << 10;

/// Requests on one HTTP/2 connection. RFC 9113 recommends that servers accept at least this many.
pub(crate) const STREAMS_OF_CONNECTION_MAX: usize = 100;

/// Buffered bytes of one HTTP/2 stream: the default window of the protocol.
pub(crate) const STREAM_WINDOW_BYTES: u32 = 64 << 10;

/// How long `main` may take to return after its listener has closed, as with `docker stop`. A successor that needs the Volume waits
/// meanwhile, and its requests queue for 20 s.
pub(crate) const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// Without requests, `cpuTime` is refilled after this multiple of itself: every minute at the default.
pub(crate) const CPU_REFILL_FACTOR: u32 = 12;

/// Other ports that are remembered for a message.
pub(crate) const OTHER_PORTS_MAX: usize = 4;

/// Small chunks of a response that are sent together. Larger pieces save little more.
pub(super) const JOINED_BYTES_MAX: usize = 16 << 10;

//! Limits of sandboxes and of the pool, each with its reason.

use std::time::Duration;

/// Slots for each unit of `Settings::size_factor`. At 20 µs per request this is more than two cores can use, and it reserves 4 TiB of address
/// space per engine, which every 47-bit machine has.
pub(crate) const SLOTS_DEFAULT: u32 = 1_000;

/// Below this number a pool is not worth its cost, and memory is mapped on demand.
pub(crate) const SLOTS_MIN: u32 = 16;

/// Address space per memory slot: reserving the full 4 GiB of a 32-bit memory plus a guard saves bounds checks.
pub(crate) const SLOT_RESERVED_BYTES: u64 = (4 << 30) + (32 << 20);

/// Maximum memory per sandbox: the manifest's maximum. A slot always reserves 4 GiB of address space.
pub(crate) const SLOT_MEMORY_BYTES_MAX: usize = model::limits::SANDBOX_MEMORY_MAX.0 as usize;

/// Defined in `inspect`, so that a plan can report violations before the upload.
pub(crate) use inspect::limits::{
    CORE_INSTANCES_MAX as CORE_INSTANCES_PER_COMPONENT_MAX, MEMORIES_MAX as MEMORIES_PER_COMPONENT_MAX,
    TABLES_MAX as TABLES_PER_COMPONENT_MAX,
};

/// Elements per table. They cost only address space: 1.6 GB per engine with its 2,000 tables.
pub(crate) const TABLE_ELEMENTS_MAX: usize = inspect::limits::TABLE_ELEMENTS_MAX as usize;

/// Host memory of one table element: a pointer.
pub(crate) const TABLE_ELEMENT_BYTES: usize = size_of::<usize>();

/// Host metadata per core instance or component: three times what a table of the largest size needs.
pub(crate) const INSTANCE_METADATA_BYTES_MAX: usize = 10 << 20;

/// Free part of the metadata. The rest counts as memory of the sandbox. JavaScript and Python runtimes stay below.
pub(crate) const METADATA_BYTES_FREE: u64 = 1 << 20;

/// Maximum host memory of one function, global, import or other item of a core instance.
pub(crate) const RECORD_BYTES: u64 = 32;

/// Warm slots per engine, times the size factor. Each keeps the pages that were cleared.
pub(crate) const WARM_SLOTS_MAX: u32 = 100;

/// Memory of a used slot that is cleared instead of unmapped. It holds the stack of a Rust guest.
pub(crate) const KEEP_RESIDENT_BYTES_MIN: usize = 256 << 10;

/// The same on a machine with ample memory. It holds the heap of a typical request too.
pub(crate) const KEEP_RESIDENT_BYTES_MAX: usize = 2 << 20;

/// Unused slots keep their cleared pages after a burst. All slots together may keep this fraction (1/8) of the node's memory.
pub(crate) const KEEP_RESIDENT_MEMORY_DIVISOR: u64 = 8;

/// The same for tables: Rust guests need less than one page, interpreters less than four.
pub(crate) const TABLE_KEEP_RESIDENT_BYTES: usize = 16 << 10;

/// The stack of a guest and its host calls.
pub(crate) const STACK_BYTES: usize = 1 << 20;

/// The guest's part of the stack; the rest is for host calls.
pub(crate) const GUEST_STACK_BYTES: usize = 512 << 10;

/// What a guest of WASI 0.3 gets beyond that, and counts as its memory on the node. A call in JavaScript takes up to 1 KiB, and React makes ten
/// for each level of a page.
pub(crate) const DEEP_STACK_BYTES: usize = 2 << 20;

/// Memory maps of the process without slots: binaries, thread stacks, heap arenas.
pub(crate) const MAPS_BASE: u64 = 2_000;

/// Maps per slot: two for the stack with WASI 0.2, four for the two stacks with WASI 0.3, and four more in each of the
/// two engines once the slot has been used.
pub(crate) const MAPS_PER_SLOT: u64 = 14;

/// Writable memory that must be available per slot before a large machine gets more slots. The pools map half of it for stacks and
/// tables, which counts under `vm.overcommit_memory=2` and `RLIMIT_DATA`.
pub(crate) const SLOT_WRITABLE_BYTES: u64 = 20 << 20;

/// Stacks per slot for concurrent calls: waiting calls usually keep none, and even two in one sandbox are rare.
pub(crate) const STACKS_PER_CONCURRENT_SLOT: u32 = 2;

/// Verified code files that are remembered: ten times the components of a node.
pub(crate) const VERIFIED_MAX: usize = 10_000;

/// Maps per open code file.
pub(crate) const MAPS_PER_CODE: u64 = 3;

/// Open files of the process without connections: sockets, logs, epoll.
pub(crate) const FILES_BASE: u64 = 256;

/// Code files for which maps and files are planned: one per component on the node.
pub(crate) const CODES_DEFAULT: u32 = 1_000;

/// Files per slot: the connection of its request and an idle one.
pub(crate) const FILES_PER_SLOT: u64 = 2;

/// Epoch interval. A guest waits at most two intervals for another one on its thread. Costs 1.2 % of a core, only while
/// guests run.
pub(crate) const TICK: Duration = Duration::from_millis(1);

/// Idle ticks before the ticker parks. Waking it costs a request some microseconds, as much as these ticks.
pub(crate) const IDLE_TICKS_MAX: u32 = 4;

/// Processor time after which a request moves to the background pool: a hundred times a light request, and few enough
/// turns not to delay others.
pub(crate) const HEAVY_CPU_NANOS: u64 = 2_000_000;

/// Processor time that a guest may use inline per transferred byte: enough for compression, ten times the cost of a
/// copy.
pub(crate) const CPU_NANOS_PER_BYTE: u64 = 32;

/// A turn shorter than this counts as one that ended in waiting. A guest that computes runs for a whole tick, unless the
/// long turn of another one interrupts both.
pub(crate) const IO_TURN_NANOS: u64 = 500_000;

/// I/O-bound guests of one program may use this fraction (1/16) of the processors inline. Others keep 94 %, and a large
/// download on a busy node is many times faster than in the background pool.
pub(crate) const IO_CPU_DIVISOR: u64 = 16;

/// Maximum saved I/O budget: on two processors, what accrues in a quarter of a second, the time a guest waits for
/// its turn in the background pool of a busy node.
pub(crate) const IO_BUDGET_NANOS_MAX: u64 = 32_000_000;

/// Turns up to this length are charged by the monotonic clock: ten times a light turn, and a tenth of a heavy request,
/// so that time lost to preemption does not matter.
pub(crate) const SHORT_TURN_NANOS: u64 = 200_000;

/// Maximum age of a reading of the thread's CPU clock. A thousand readings per second cost nothing, and a preempted
/// turn is overcharged by at most half of a heavy request.
pub(crate) const CLOCK_READING_AGE_NANOS_MAX: u64 = 1_000_000;

/// Processor time between two updates of the component's metrics.
pub(crate) const CPU_REPORT_NANOS: u64 = 1_000_000;

/// Nice value of the one background thread that always gets some processor time: the lowest priority.
pub(crate) const BACKGROUND_NICE: i32 = 19;

/// Time between two checks for other busy programs: 20 ticks of `/proc/stat`. On a contended machine the savings of the common
/// booking last longer, so a guest that starts there does not reach a thread of idle priority before the check.
pub(crate) const CONTENTION_CHECK_NANOS: u64 = 200_000_000;

/// The machine is contended when other programs leave the worker less than this fraction of its processors. One busy thread on
/// two processors, such as a proxy in front of the node, leaves more.
pub(crate) const CONTENDED_BELOW: f64 = 0.4;

/// Contention ends at this fraction. It is above the two thirds that the worker gets at normal priority beside one busy thread per processor.
pub(crate) const UNCONTENDED_FROM: f64 = 0.75;

/// On a contended machine, guests compute only within bookings while request threads have work for this fraction of the time. With
/// less, requests keep their throughput at half the speed.
pub(crate) const REQUESTS_BUSY_FROM: f64 = 0.5;

/// What the instances without a booking have booked together, in thousandths of each processor. Short requests keep 95 %.
pub(crate) const COMMON_BOOKING_MILLIS: u32 = 50;

/// Time of its share that an instance saves while it does not compute. A request after a pause then goes first, and at
/// the default share delays others by 10 ms at most.
pub(crate) const SHARE_SAVED_NANOS_MAX: u64 = 100_000_000;

/// Time of its booking that an instance saves. A thread of idle priority on a busy node may stand still for a second with
/// a guest in its turn, and the instance must be able to catch up.
pub(crate) const BOOKING_SAVED_NANOS_MAX: u64 = 2_000_000_000;

/// Processor time beyond its booking that an instance must make up for: a few turns in a row. What it used beyond that,
/// nobody else wanted.
pub(crate) const SPARE_DEBT_NANOS_MAX: u64 = 8_000_000;

/// Unit of instance memory: a WebAssembly page.
pub(crate) const MEMORY_UNIT_BYTES: u64 = 64 << 10;

/// Time between two tries of a sandbox that waits for memory of the node. A release wakes nobody, so requests pay nothing for those that wait.
pub(crate) const MEMORY_RETRY: Duration = Duration::from_millis(5);

/// How long a guarantee waits for borrowers to end by themselves, as most requests do in this time.
pub(crate) const MEMORY_REVOKE_AFTER: Duration = Duration::from_millis(200);

/// How much longer a measured booking waits. In an overload these grow to fill the node, and would end a running request for each new one.
pub(crate) const BOOKING_PATIENCE: Duration = Duration::from_secs(4);

/// Time without growth after which a request has what it needs, as far as nothing else is known. Well below the default `queue.wait`.
pub(crate) const MEMORY_GUESS_AGE_MAX: Duration = Duration::from_millis(400);

/// The least wait of a sandbox within a booking, whatever `queue.wait` is: borrowers are ended in several rounds.
pub(crate) const BOOKED_WAIT_MIN: Duration = Duration::from_secs(8);

/// The same for one that borrows: idle sandboxes are ended in this time.
pub(crate) const BORROWED_WAIT_MIN: Duration = Duration::from_millis(50);

/// A request whose client sends fast and reads slowly takes 0.4 MiB in buffers of the gateway and of the host.
pub(crate) const SANDBOX_OVERHEAD_BYTES: u64 = 512 << 10;

/// How long a request waits for booked memory that other programs have taken. Below the default timeout, which would not name the cause.
pub(crate) const BOOKED_GROWTH_WAIT_MAX: Duration = Duration::from_secs(20);

/// How long a running sandbox waits to borrow more, before it is ended. All of them may be waiting for each other.
pub(crate) const BORROWED_GROWTH_WAIT_MAX: Duration = Duration::from_secs(5);

/// Failures per window that are logged with a backtrace: enough to see a pattern, at most 80 KiB.
pub(crate) const FULL_FAILURES_LOGGED_MAX: u64 = 5;

/// The window.
pub(crate) const FAILURES_WINDOW: Duration = Duration::from_secs(60);

/// Bytes that the host copies for one call: four times the largest body frame or header map.
pub(crate) const HOST_CALL_BYTES_MAX: usize = 256 << 10;

/// The same for a component with links to buckets: twice the largest value. A key-value call with more gets an error.
pub(crate) const HOST_CALL_WITH_BUCKETS_BYTES_MAX: usize = 2 * storage::limits::VALUE_BYTES_MAX;

/// Handles per guest: a request with headers and streams needs about ten.
pub(crate) const HANDLES_MAX: usize = 10_000;

/// Requests without a client that a sandbox with `reuse.keepRunning` has beside its `concurrent_max` others: as many as its handles
/// allow, and no fewer than of the others.
pub(crate) fn without_client_max(concurrent_max: u32) -> u32 {
    (HANDLES_MAX as u32 / 10).saturating_sub(concurrent_max).max(concurrent_max)
}

/// The same for a component with a Volume, which has a single sandbox. A program may write a whole file in one call.
pub(crate) const HOST_CALL_WITH_VOLUME_BYTES_MAX: usize = 64 << 20;

/// Paths whose refused write one sandbox logs. A path may come from a request.
pub(crate) const REFUSED_WRITES_LOGGED_MAX: usize = 10;

/// Bytes of such a path in the log.
pub(crate) const REFUSED_PATH_BYTES_MAX: usize = 400;

/// Bytes of one write to the stream of a file in a Volume.
pub(crate) const FILE_WRITE_BYTES_MAX: usize = 1 << 20;

/// Bytes of a response, or of the lines of a task, that are read ahead while they wait for a Volume. Most pages fit.
pub(crate) const GATED_BYTES_MAX: usize = 256 << 10;

/// What a held frame counts beside its data, so that empty frames are bounded too.
pub(crate) const FRAME_BYTES: usize = 128;

/// Bytes of uploads and responses that a Volume holds for slow clients. Several uploads of the default `maxBody` fit.
pub(crate) const CLIENT_BUFFERS_BYTES_MAX: usize = 64 << 20;

/// How long the next request waits for an upload to arrive, before it goes ahead.
pub(crate) const PROMPT_UPLOAD_MAX: Duration = Duration::from_millis(20);

/// How often a response that waits for its client checks whether other requests wait for its sandbox.
pub(crate) const SLOW_CLIENT_INTERVAL: Duration = Duration::from_millis(100);

/// How often a sandbox that waits for a Volume tries to end the sandbox that has it.
pub(crate) const VOLUME_TURN_INTERVAL: Duration = Duration::from_millis(20);

/// How long the last requests of a replaced program may keep its successor from the Volume, as in a release.
pub(crate) const VOLUME_HANDOVER_MAX: Duration = Duration::from_secs(2);

/// Host resources per guest. Parallel outgoing requests need some hundred. JavaScript drops resources at garbage
/// collection, so the 128 requests of a reused sandbox may leave a thousand.
pub(crate) const RESOURCES_MAX: usize = 2_000;

/// The same for guests with files, because each resource may be an open file. Sixteen concurrent requests need about
/// 160.
pub(crate) const RESOURCES_WITH_FILES_MAX: usize = 256;

/// Additional resources per concurrent request in a shared sandbox: twice what one needs.
pub(crate) const RESOURCES_PER_REQUEST: usize = 20;

/// Initial table capacity, enough for a simple request.
pub(crate) const RESOURCES_PLANNED: usize = 16;

/// Bytes per header map of a guest: clients and proxies reject more than 64 KiB.
pub(crate) const HEADER_BYTES_MAX: usize = 64 << 10;

/// Bytes per body frame of a guest. The host buffers two of them for a body without a reader.
pub(crate) const BODY_PIECE_BYTES_MAX: usize = 64 << 10;

/// Maximum buffered bytes of such a body: two frames and the trailers.
pub(crate) const BODY_RETAINED_BYTES_MAX: usize = 2 * BODY_PIECE_BYTES_MAX + HEADER_BYTES_MAX;

/// Guest calls between two measurements of retained memory. A simple request makes fewer. Between two measurements
/// memory grows by 2 MiB typically, 8 MiB at most.
pub(crate) const RETAINED_MEASURE_CALLS: usize = 32;

/// Free part of the retained memory: one outgoing request and one response with full bodies.
pub(crate) const RETAINED_BYTES_FREE: usize = 512 << 10;

/// Header maps that may keep spare capacity: sixteen concurrent requests have about as many.
pub(crate) const HEADER_MAPS_PLANNED: usize = 32;

/// Bytes of the error with which a guest reports how a body ended: a few sentences. The host may keep one per handle.
pub(crate) const BODY_ERROR_BYTES_MAX: usize = 1 << 10;

/// Random bytes per call. Keys and seeds need less than a page; the host allocates the whole result.
pub(crate) const RANDOM_BYTES_MAX: u64 = 1 << 20;

/// Bytes per captured output line, as in `logs`. Longer lines are split, because the sandbox buffers a line in memory.
pub(crate) const LINE_BYTES_MAX: usize = 64 << 10;

/// Bytes per line written by the host: a backtrace of 20 frames with long names.
pub(crate) const HOST_LINE_BYTES_MAX: usize = 16 << 10;

/// Bytes of a request id with which a guest marks its output: the longest id that the gateway accepts.
pub(crate) const MARKED_ID_BYTES_MAX: usize = 128;

/// Bytes of guest output per call.
pub(crate) const OUTPUT_CHUNK_BYTES_MAX: usize = 64 << 10;

/// The same for a task, whose lines are all kept: each byte may be one.
pub(crate) const TASK_OUTPUT_CHUNK_BYTES_MAX: usize = 4 << 10;

/// How often a task looks whether the disk or its reader has caught up: half a turn of the log writer.
pub(crate) const TASK_OUTPUT_PAUSE: Duration = Duration::from_millis(10);

/// The frames of a backtrace in the log.
pub(crate) const BACKTRACE_FRAMES_LOGGED_MAX: usize = 20;

/// The frames that are captured. A profile loses the outer callers of a deeper stack.
pub(crate) const BACKTRACE_FRAMES_MAX: usize = 128;

/// The average time between two samples of a profile. A sample takes less than 100 µs.
pub(crate) const SAMPLE_INTERVAL: Duration = Duration::from_millis(10);

/// The samples that an interpreter may report for one stack: five seconds in one function.
pub(crate) const SAMPLES_DUE_MAX: u64 = 499;

/// Concurrent profiles of one component on a node.
pub(crate) const PROFILES_MAX: usize = 8;

/// A longer function name is cut in a profile.
pub(crate) const FUNCTION_NAME_BYTES_MAX: usize = 256;

/// A longer name is not demangled, because that reads all of it.
pub(crate) const MANGLED_NAME_BYTES_MAX: usize = 4096;

/// A guest with less CPU time left records where it is at each tick, which costs about 1 % of that time. It covers a late ticker.
pub(crate) const POSITION_RECORDED_NANOS: u64 = 100_000_000;

/// Log lines about denied host calls per sandbox and window, so that a retry loop does not flood the log.
pub(crate) const DENIALS_LOGGED_MAX: usize = 8;

/// The window. Equal lines are logged once per window.
pub(crate) const DENIALS_WINDOW: Duration = Duration::from_secs(60);

/// Time limit for work after the complete response.
pub(crate) const AFTER_RESPONSE: Duration = Duration::from_secs(30);

/// Time between two sandboxes that a waiting request ends. One needs less than that to give back its memory.
pub(crate) const DISPLACE_INTERVAL: Duration = Duration::from_millis(20);

/// How long a sandbox must have lingered before a waiting request ends it. Every guest needs a moment to return after its response.
pub(crate) const LINGER_MIN: Duration = Duration::from_millis(250);

/// Slots per guest that may work after its response, for one program. Such guests have no request, so they must leave
/// slots to others. 1,000 slots allow 125 of them, more than the default of 100 concurrent requests.
pub(crate) const SLOTS_PER_PERMIT_AFTER_RESPONSE: u32 = 8;

/// Concurrent outgoing requests per component, times the size factor: twice the need of a busy frontend, and far below
/// the ephemeral ports of an address.
pub(crate) const EGRESS_IN_FLIGHT_MAX: usize = 256;

/// Concurrent outgoing requests per sandbox without `egress.maxInFlight`. More of them wait, so that one request cannot use up
/// the limit of its component.
pub(crate) const EGRESS_IN_FLIGHT_OF_SANDBOX_DEFAULT: usize = 32;

/// Concurrent calls of one sandbox to Stores and Queues, whatever `egress.maxInFlight` is. The host holds a value for each call.
pub(crate) const DATA_CALLS_OF_SANDBOX_MAX: usize = 32;

/// Event streams that occupy every serial sandbox for longer are logged. Some protocols answer each request with a short stream.
pub(crate) const EVENT_STREAM_UNREPORTED_MAX: Duration = Duration::from_secs(3);

/// A longer wait for a limit of outgoing requests is logged. Many quick calls wait less, and few programs have a shorter timeout.
pub(crate) const EGRESS_WAIT_UNREPORTED_MAX: Duration = Duration::from_millis(400);

/// Open calls to `next` for one request. They take the place of the limits of the sandbox and the component, which streams would exhaust.
pub(crate) const NEXT_CALLS_OF_REQUEST_MAX: usize = 8;

/// Nested calls between components for one client request. More indicate a loop.
pub(crate) const LINK_DEPTH_MAX: u8 = 8;

/// Open connections per component, idle ones included. Above half of it, connections are not kept idle.
pub(crate) const EGRESS_CONNECTIONS_MAX: usize = model::limits::COMPONENT_CONNECTIONS_MAX as usize;

/// Open connections of all components, times the size factor. Each is a file, of which a process has 4,096 by default.
pub(crate) const EGRESS_CONNECTIONS_OF_NODE_MAX: usize = 2_048;

/// Idle connections per destination, for a steady stream of requests.
pub(crate) const EGRESS_IDLE_CONNECTIONS_MAX: usize = 32;

/// Idle timeout of connections: below the 60 s after which most servers close them.
pub(crate) const EGRESS_IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Interval and timeout of HTTP/2 pings on connections with open streams.
pub(crate) const EGRESS_KEEP_ALIVE: Duration = Duration::from_secs(20);

/// Concurrent DNS lookups per node. Each blocks a thread until the system resolver gives up.
pub(crate) const EGRESS_LOOKUPS_MAX: usize = 64;

/// Concurrent DNS lookups per component, so that one with unresponsive names cannot block the others. A lookup usually
/// takes milliseconds.
pub(crate) const EGRESS_LOOKUPS_OF_COMPONENT_MAX: usize = 8;

/// Timeout of a DNS lookup, and of waiting for its permit: two attempts of a typical resolver.
pub(crate) const EGRESS_LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

/// Addresses per name that are checked and tried.
pub(crate) const EGRESS_ADDRESSES_MAX: usize = 16;

/// Connect timeout for each address but the last.
pub(crate) const EGRESS_ADDRESS_TIMEOUT: Duration = Duration::from_secs(3);

/// Default connect timeout.
pub(crate) const EGRESS_CONNECT_TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);

/// Maximum connect timeout.
pub(crate) const EGRESS_CONNECT_TIMEOUT_MAX: Duration = Duration::from_secs(30);

/// Default read timeout, before and within the response.
pub(crate) const EGRESS_READ_TIMEOUT_DEFAULT: Duration = Duration::from_secs(60);

/// Default and maximum read timeout of a call over a link: the maximum of `resources.timeout`, so that the timeout of
/// the called component counts.
pub(crate) const LINK_READ_TIMEOUT_MAX: Duration = Duration::from_millis(model::limits::TIMEOUT_MAX.0);

/// Descriptors that are searched for a new socket of a guest. It has the lowest free one, and a worker with all its
/// connections has fewer open.
pub(crate) const SOCKET_SEARCH_DESCRIPTORS_MAX: i32 = 1 << 17;

/// Maximum read timeout: most networks drop connections that are silent for longer.
pub(crate) const EGRESS_READ_TIMEOUT_MAX: Duration = Duration::from_secs(600);

/// Buffer per HTTP/1 connection or HTTP/2 stream. The response headers must fit.
pub(crate) const EGRESS_BUFFER_BYTES_MAX: usize = 128 << 10;

/// HTTP/2 flow control window per stream.
pub(crate) const EGRESS_STREAM_WINDOW_BYTES: u32 = 256 << 10;

/// HTTP/2 flow control window per connection.
pub(crate) const EGRESS_CONNECTION_WINDOW_BYTES: u32 = 1 << 20;

/// Cached TLS sessions per component.
pub(crate) const EGRESS_TLS_SESSIONS_MAX: usize = 32;

/// Time for draining the body of a rejected request, so that the guest sees the rejection instead of a broken pipe.
pub(crate) const DENIED_REQUEST_DRAIN: Duration = Duration::from_secs(5);

/// Idle timeout of reusable sandboxes: a user who returns within a minute finds the cached state.
pub(crate) const REUSE_IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Queued requests per shared sandbox before another one starts: at 10 µs each, the last one waits less than a start
/// takes.
pub(crate) const REUSE_BACKLOG_MAX: usize = 8;

/// Idle sandboxes searched for one that this thread used last: the thread count of most machines.
pub(crate) const REUSE_IDLE_SEARCH_MAX: usize = 16;

/// How long a shared sandbox may ignore the queue before it counts as busy: two ticks.
pub(crate) const REUSE_STALL_TIMEOUT: Duration = Duration::from_millis(2);

/// How long a request is blocked at least before it is refused, even with `queue.wait: 0s`: a guest returns a moment after its response.
pub(crate) const REUSE_BLOCKED_MIN: Duration = Duration::from_millis(4);

/// How long a request may wait for a shared sandbox to be replaced, even with `queue.wait: 0s`. Most requests and starts end sooner.
pub(crate) const REUSE_RECYCLING_WAIT_MIN: Duration = Duration::from_secs(1);

/// The longest time between two checks of a queue. A guest that stalls may go unnoticed for this long.
pub(crate) const REUSE_CHECK_INTERVAL_MAX: Duration = Duration::from_millis(100);

/// Time window in which a shared sandbox may use the processor time of one request between requests: enough to refresh
/// a cache, and an endless loop is detected.
pub(crate) const IDLE_CPU_WINDOW: Duration = Duration::from_secs(60);

/// Requests that a shared sandbox gets before its task yields.
pub(crate) const REUSE_TURNS_MAX: u32 = 16;

/// Open sockets per sandbox: more than a connection pool keeps by default. They also count towards the connections of
/// the component and the node.
pub(crate) const SOCKETS_OF_SANDBOX_MAX: usize = model::limits::SANDBOX_SOCKETS_MAX as usize;

/// Concurrent requests on one HTTP/2 connection of a guest to a link, as most servers allow. `egress.maxInFlight` decides how many are sent.
pub(crate) const LINK_STREAMS_MAX: u32 = 100;

/// Host memory that each open socket is charged with: its pending write.
pub(crate) const SOCKET_RETAINED_BYTES: usize = 64 << 10;

/// Pairs of address and name that a program remembers from its lookups.
pub(crate) const RESOLVED_ADDRESSES_MAX: usize = 1_024;

/// How long an address may be connected to under the name that resolved to it, before the name is looked up again.
pub(crate) const RESOLVED_ADDRESS_LIFE: Duration = Duration::from_secs(600);

/// Bytes of keys or values that one call of a key-value interface returns: the host holds them beside the guest's copy.
pub(crate) const KEY_VALUE_RESULT_BYTES_MAX: usize = 16 << 20;

/// Keys that `get-many` reads at once: each value may have 1 MiB.
pub(crate) const KEY_VALUE_READS_AT_ONCE: usize = 16;

/// Numeric cursors that an open bucket remembers; a guest continues at the newest.
pub(crate) const KEY_VALUE_CURSORS_MAX: usize = 4;

/// CPU time up to which a starting sandbox delays other starts: twice the start of a large framework. A top level that
/// needs more may never end.
pub(crate) const START_CPU_NANOS_MAX: u64 = 3_000_000_000;

/// Multiple of the fastest start of a program beyond which a new sandbox is taken to compute for its request.
pub(crate) const START_CPU_VARIATION: u64 = 3;

/// Multiple of the shortest start of a program beyond which a new sandbox is taken to wait for its request.
pub(crate) const START_TIME_VARIATION: u32 = 3;

/// A start is delayed by this fraction of its own CPU time for a guest that may be about to finish.
pub(crate) const START_DELAY_DIVISOR: u64 = 4;

/// The longest wait of such a guest: enough to open a connection nearby, or to send a response on a busy node.
pub(crate) const START_GRACE_MAX: Duration = Duration::from_millis(50);

/// The longest time that one guest delays starts, however little CPU time it gets: a third of the default timeout.
pub(crate) const CPU_CLAIM_MAX: Duration = Duration::from_secs(10);

/// How often a queue checks whether a CPU is free for a start. Short compared to the starts that are limited.
pub(crate) const START_RETRY_INTERVAL: Duration = Duration::from_millis(5);

/// The pause after a start has failed for lack of memory or slots. An immediate retry would fail for the same reason.
pub(crate) const START_PAUSE: Duration = Duration::from_millis(50);

/// Time in which a request may finish after its client has left: enough for a start, and for a slow query.
pub(crate) const ABANDONED_TIME_MAX: Duration = Duration::from_secs(5);

/// Discarded bytes of such a request. Producing more costs as much as a new sandbox.
pub(crate) const ABANDONED_BYTES_MAX: usize = 16 << 20;

/// The longest time for which it keeps a sandbox from other requests: about the start of a large framework.
pub(crate) const ABANDONED_BLOCKING_MAX: Duration = Duration::from_secs(1);

/// How often such a request checks whether it blocks others. Most requests finish sooner.
pub(crate) const ABANDONED_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// CPU time between two checks below which it only waits. A guest that computes gets more, even on a full node.
pub(crate) const ABANDONED_IDLE_CPU: Duration = Duration::from_millis(2);

/// The shortest time that the requests of a closed sandbox keep its Volume from the next sandbox.
pub(crate) const VOLUME_HANDOVER_MIN: Duration = Duration::from_secs(1);

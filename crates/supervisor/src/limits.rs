//! Limits of the supervisor and its compile processes, each with its reason.

use std::time::Duration;

/// Minimum free disk space for a start: less would not fit one write of the log and the next checkpoint.
pub const FREE_BYTES_MIN: u64 = 16 << 20;

/// How long a child may live after its supervisor is gone. It drains for 30 s at most, then flushes and closes files
/// for some seconds; the control plane transfers leadership before.
pub const ORPHAN_LIFE_MAX: Duration = Duration::from_secs(55);

/// How long a new supervisor waits for the children of the last one; they have all ended by then.
pub const ORPHANS_WAIT_MAX: Duration = Duration::from_secs(60);

/// First delay before a child is restarted.
pub const RESTART_WAIT_MIN: Duration = Duration::from_millis(100);

/// Longest such delay.
pub const RESTART_WAIT_MAX: Duration = Duration::from_secs(5);

/// A child that lived this long restarts at once and resets the delay.
pub const RESTART_LIFE_MIN: Duration = Duration::from_secs(10);

/// A child drains for at most 30 s after SIGTERM, and is killed five seconds later.
pub const STOP_WAIT_MAX: Duration = Duration::from_secs(35);

/// How long a stopping node waits until other nodes have replaced its instances: their code is precompiled, so a start
/// takes a second on a busy machine.
pub const LEAVE_WAIT_MAX: Duration = Duration::from_secs(10);

/// How long a stopping node waits until its worker has accepted established connections. A client that connects
/// meanwhile retries after a second.
pub const ACCEPT_WAIT_MAX: Duration = Duration::from_secs(1);

/// Interval between checks of the accept queues; longer than a handshake that has begun.
pub const ACCEPT_CHECK_EVERY: Duration = Duration::from_millis(20);

/// Timeout for the start of a node: the time to replay a large log.
pub const READY_WAIT_MAX: Duration = Duration::from_secs(120);

/// Interval between checks of the API during the start.
pub const READY_CHECK_EVERY: Duration = Duration::from_millis(5);

/// Interval between checks of a failed control plane; its restarts are five seconds apart by then.
pub const DEGRADED_CHECK_EVERY: Duration = Duration::from_secs(1);

/// Interval at which the service manager is asked to extend the start timeout.
pub const EXTEND_EVERY: Duration = Duration::from_secs(10);

/// The extension: three intervals, so that a late request on a busy machine does not end the start.
pub const EXTENSION: Duration = Duration::from_secs(30);

/// How long a stopping node may take: replacing its instances, then 35 s each for the worker and the control plane, and
/// a reserve.
pub const STOPPED_WAIT_MAX: Duration = Duration::from_secs(85);

/// Exits of a child during the start after which it counts as failed: the cause is no transient error.
pub const STARTS_MAX: u32 = 5;

/// Interval between checks of the resolver files, a few `stat` calls. After a network change, names may fail to resolve
/// for ten seconds.
pub const RESOLVER_CHECK_EVERY: Duration = Duration::from_secs(5);

/// Minimum life of a worker that was started because such a file was replaced; it doubles with each further
/// replacement.
pub const WORKER_LIFE_MIN: Duration = Duration::from_secs(10);

/// Its upper bound: where a file is replaced all the time, ten minutes with the old one cost less than constant
/// restarts.
pub const WORKER_LIFE_MAX: Duration = Duration::from_secs(600);

/// A worker that lived this long resets the minimum.
pub const WORKER_LIFE_RESET: Duration = Duration::from_secs(3600);

/// Interval of the heartbeats of a child, and of the checks for them.
pub const HEARTBEAT_EVERY: Duration = Duration::from_secs(5);

/// Consecutive checks without a heartbeat after which a child hangs: one minute. Heartbeats need no disk, and a machine
/// that cannot run a task for a minute serves no requests either.
pub const HEARTBEATS_MISSED_MAX: u32 = 12;

/// Length of the accept queue while a worker is replaced: 400 ms at 10,000 connections per second.
pub const ACCEPT_QUEUE: i32 = 4_096;

/// Address space of a compile process in bytes: 30 times that of the largest real component.
pub const COMPILE_ADDRESS_BYTES_MAX: u64 = 4 << 30;

/// Memory of the node for each compiler that runs at once: a guest in Python takes about half of it.
pub const COMPILE_NODE_BYTES: u64 = 1 << 30;

/// A compiler with less never pauses, and one with more leaves this much to requests. Small guests in Rust stay below.
pub const COMPILE_BYTES_FREE: u64 = 32 << 20;

/// Time between two readings of a compiler's memory.
pub const COMPILE_MEMORY_EVERY: Duration = Duration::from_millis(50);

/// How long a compiler waits for memory: the default timeout of the requests that hold it.
pub const COMPILE_PAUSE_MAX: Duration = Duration::from_secs(30);

/// CPU time of a compile process in seconds.
pub const COMPILE_CPU_SECONDS_MAX: u64 = 300;

/// CPU time in seconds between SIGXCPU, which shows the cause, and SIGKILL.
pub const COMPILE_CPU_GRACE_SECONDS: u64 = 5;

/// Nice value of a compile process. Beside a busy thread it gets a tenth of a core: a deployment finishes on a busy
/// machine, and requests lose no more than that. At 19 it would get a seventieth.
pub const COMPILE_NICE: i32 = 10;

/// CPU time of all processes that compile one artifact: the limit of a process, for the component and again for its modules.
pub const COMPILE_TOTAL_CPU_MAX: Duration = Duration::from_secs(2 * COMPILE_CPU_SECONDS_MAX);

/// A compile process that gets no CPU time for this long is taken to hang. A pause for memory is much shorter.
pub const COMPILE_STALL_MAX: Duration = Duration::from_secs(600);

/// Largest code file in bytes: three times the largest artifact.
pub const CODE_BYTES_MAX: u64 = 1 << 30;

/// Default size limit of the code directory, beyond which unneeded code is evicted: 10,000 components like `hello` with
/// 1.2 MB each, and their previous revisions.
pub const CODE_DIRECTORY_BYTES_MAX: u64 = 16 << 30;

/// Number of code files beyond which unneeded ones are evicted: one per instance that a node may have.
pub const CODE_FILES_MAX: usize = 16_384;

/// How long unneeded code is kept in any case: a rollback right after a rollout finds it.
pub const UNNEEDED_CODE_KEPT_FOR: Duration = Duration::from_secs(600);

/// How much output of a compile process is kept.
pub const COMPILE_OUTPUT_BYTES_MAX: u64 = 16 << 10;

/// Compile requests that may wait for a core.
pub const COMPILES_WAITING_MAX: usize = 256;

/// First delay before a join is retried: when several nodes start at once, the first server may be late.
pub const JOIN_WAIT_MIN: Duration = Duration::from_millis(100);

/// Longest such delay.
pub const JOIN_WAIT_MAX: Duration = Duration::from_secs(5);

/// Refusals after which a node in formation gives up: the founder accepts connections shortly before its log has the
/// token.
pub const FORMATION_REFUSALS_MAX: u32 = 5;

/// Lifetime of the join tokens that a new cluster prints: enough to set up other machines, and harmless in an old
/// terminal buffer.
pub const INVITATION_LIFE: Duration = Duration::from_secs(3600);

/// Extension of the start timeout while a node waits for the others of its cluster, possibly for hours.
pub const START_EXTENSION: Duration = Duration::from_secs(120);

/// Interval between two such extensions: one may be late.
pub const START_EXTENSION_EVERY: Duration = Duration::from_secs(30);

/// Maximum directory depth below the worker's directory: a guest file has a path of 2,048 bytes at most, so half as
/// many levels. Only a compromised worker exceeds it.
pub const DEPTH_MAX: usize = 1_100;

/// Shortest interval between membership checks. Each check asks one server over a new connection.
pub const MEMBERSHIP_CHECK_EVERY: Duration = Duration::from_secs(10);

/// How often the supervisor looks whether the control plane has barred its server. The control plane has stopped voting by then.
pub const BARRED_CHECK_EVERY: Duration = Duration::from_secs(1);

/// The interval for each node of a larger cluster, so that all servers together have 17 of these handshakes a second.
pub const MEMBERSHIP_CHECK_PER_NODE: Duration = Duration::from_millis(60);

/// Nodes that count for it, five minutes. The worker writes the list, and is untrusted.
pub const NODES_COUNTED_MAX: usize = 5_000;

/// Size limit of the worker's file with the known servers: some thousands of them.
pub const SERVER_LIST_BYTES_MAX: u64 = 1 << 20;

/// Interval between checks for a leader, and between searches while there is none: an election takes less time.
pub const DISCOVERY_EVERY: Duration = Duration::from_secs(5);

/// Consecutive checks without a leader before a search starts: an election or a short network failure needs no new
/// addresses.
pub const DISCOVERY_AFTER: u32 = 3;

/// Interval between log lines about servers that are not found: they may be down for days.
pub const DISCOVERY_LOGGED_EVERY: Duration = Duration::from_secs(600);

/// One or two may be the work of an operator, or of another program that took all memory.
pub const CRASHES_OF_A_LOOP: u32 = 3;

/// Between two looks at the addresses of this machine. A new one counts when two in a row show it.
pub const ADDRESS_CHECK_EVERY: Duration = Duration::from_secs(1);

/// For a control plane whose address has changed: enough for the writes of its own worker that are under way.
pub const MOVED_STOP_WAIT_MAX: Duration = Duration::from_secs(1);

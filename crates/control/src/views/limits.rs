//! Limits of views.

use std::time::Duration;

use api::pace::Pace;

/// A node that is quiet for this long is silent, at any pace.
pub const SILENT_AFTER: Duration = Pace::Normal.silent_after();

/// Instances of a quiet node are replaced elsewhere. A node that only stalled keeps them if it returns before the
/// replacements are ready.
pub const QUIET_AFTER: Duration = Pace::Normal.quiet_after();

/// At the slow pace a heartbeat is late after this: a check follows before the node is quiet.
pub const LATE_AFTER: Duration = Duration::from_millis(3_400);

/// Heartbeats are congested when those of one node in so many are late.
pub const CONGESTED_ONE_IN: usize = 200;

/// The least number of such nodes: a few machines may fail together.
pub const CONGESTED_NODES_MIN: usize = 5;

/// After a congestion, and for as long, a node of the slow pace is quiet after this. Less than [`SILENT_AFTER`].
pub const QUIET_AFTER_CONGESTION: Duration = Duration::from_secs(9);

/// How long a node must be live before instances move to it or from it: one that keeps failing gets none.
pub const STEADY_AFTER: Duration = Duration::from_secs(10);

/// How long the loss of many nodes is taken for a fault of the network. After this they are replaced like any other.
pub const MASS_SILENCE_MAX: Duration = Duration::from_secs(30);

/// Longest time between two checks of liveness. A longer one means that this process stalled, and missing reports prove
/// nothing.
pub const CHECK_GAP_MAX: Duration = Duration::from_millis(300);

/// At the slow pace a server reads all nodes this often, and its readers share the result. That takes 3 ms for 5,000 nodes.
pub const SLOW_CHECK_EVERY: Duration = Duration::from_millis(300);

/// Longest time between two messages of a server that forwards load reports.
pub const FORWARD_GAP_MAX: Duration = Duration::from_millis(500);

/// Bytes of JSON that end a part. With the largest app added it stays far below the line limit of a stream.
pub const ASSIGNMENT_PART_BYTES: usize = 256 * 1024;

/// Deleted apps that a server remembers. A worker that has missed more gets its complete assignment.
pub const DELETED_APPS_KEPT: usize = 10_000;

/// Changes of endpoints that a server remembers for workers that come from another one. With more the whole table is as small.
pub const ENDPOINT_CHANGES_KEPT: usize = 20_000;

/// Watch events per batch. Bounds what a slow watcher makes the server build.
pub const WATCH_EVENTS_MAX: usize = 100;

/// Parsing takes 15 µs. At 3 KB per app, a thousand cached apps would cost a tenth of the memory budget of an idle app.
pub const APPS_CACHED_MAX: usize = 128;

/// The same in a cluster of the slow pace, where the streams of many workers need the same apps one after the other.
pub const APPS_CACHED_LARGE_MAX: usize = 12_000;

/// Longer request ids are never stored.
pub const REQUEST_ID_BYTES_MAX: usize = 128;

/// Log lines per worker that are scanned for recent requests: a hundred traps with twenty lines of backtrace each.
pub const LOG_LINES_SCANNED_MAX: usize = 2_000;

/// Recent requests in a failure rate: enough for a ratio, few enough to be recent.
pub const REQUESTS_SAMPLED_MAX: usize = 100;

/// Worker events that wait for the log: a quarter of those in the state.
pub const PENDING_EVENTS_MAX: usize = 256;

/// Many times the length of an election. An older event was recorded by the previous leader.
pub const PENDING_EVENT_AGE_MAX: Duration = Duration::from_secs(30);

/// Earlier versions of a site whose fingerprinted files are still served. With two, open tabs also survive a fix that follows a deploy;
/// each takes its size on disk.
pub const EARLIER_SITES_MAX: usize = 2;

/// Shortages in one answer, which is read every second: about 200 KB.
pub const SHORTAGES_SHOWN_MAX: usize = 1_000;

/// Probes that fail in this time after a node was quiet may have begun before it returned.
pub const PROBE_GRACE_MILLIS: u64 = 3_000;

/// A node stays unreachable this long after the last failed probe: longer than a restart of the worker that probes it.
pub const UNREACHABLE_HOLD_MILLIS: u64 = 5_000;

/// After its fault has ended, a node gets no instance back for this long: the fault may come and go.
pub const CURED_AFTER_MILLIS: u64 = 20_000;

/// How long the work of a node whose worker kept dying is remembered: longer than three crashes may take on the next one.
pub const SUSPICION_MILLIS: u64 = 1_800_000;

/// Two processes of one node run at once when each has reported this often directly after the other. Late heartbeats of a process that has
/// ended arrive in one burst from each server that had stalled.
pub const DUPLICATE_TURNS: u32 = 5;

/// Turns within this time count once.
pub const DUPLICATE_TURN_MILLIS: u64 = 400;

/// A process without a heartbeat for this long has ended: more than two heartbeats of the slow pace, less than [`SILENT_AFTER`].
pub const PROCESS_ENDED_MILLIS: u64 = 7_000;

/// Tracked processes of one node. Further copies of a machine image are refused without being named.
pub const PROCESSES_MAX: usize = 8;

/// A new instance that still waits this long after its placement stalls its rollout. An ordinary start takes a few seconds.
pub const STALLED_AFTER_MS: u64 = 30_000;

/// The reasons in the health of one app.
pub const HEALTH_REASONS_MAX: usize = 20;

/// Workers sample their requests every 5 s, and report the result at once.
pub const FAILURE_REPORT_DELAY_MS: u64 = 6_000;

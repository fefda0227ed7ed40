//! Limits of the log, each with its reason.

/// Bytes of one encoded command. The largest ones, an app manifest with its history note and a plan of a thousand
/// steps, are far below.
pub const COMMAND_BYTES_MAX: usize = 4 << 20;

/// Bytes that decoding one frame may allocate, so that a damaged length cannot exhaust memory. A one-byte integer
/// counts as eight, hence the factor.
pub const DECODED_BYTES_MAX: usize = 16 * COMMAND_BYTES_MAX;

/// Bytes of one snapshot record. The largest is an app with its history: a few commands. Must never grow: every version
/// rejects longer records as damage.
pub const RECORD_BYTES_MAX: usize = 16 * COMMAND_BYTES_MAX;

/// Bytes of entries in one message, unless a single entry is larger. They share one flush.
pub const MESSAGE_ENTRIES_BYTES_MAX: usize = 2 << 20;

/// Bytes of the largest part of a message, per millisecond of the heartbeat interval. If a fast link drops to 20 Mbit/s,
/// the first parts for four followers delay heartbeats by two intervals, less than an election timeout.
pub const PART_BYTES_PER_MS_MAX: u64 = 1_250;

/// The smallest part, in the same unit: 16 kB on a local network, about the first window of TCP.
pub const PART_BYTES_PER_MS_MIN: u64 = 160;

/// Round trip of a part, in percent of the heartbeat interval. Heartbeats and reads queue as long; the round
/// trip of an idle link is at most a third.
pub const PART_ROUND_TRIP_PERCENT: u64 = 40;

/// Bytes per millisecond that the timeout of entries allows for: 1 Mbit/s.
pub const LINK_BYTES_PER_MS_MIN: u64 = 125;

/// Bytes from which a proposal is large: 26 ms at 20 Mbit/s.
pub const LARGE_PROPOSAL_BYTES: usize = 64 << 10;

/// Bytes of large proposals that wait for a majority, unless a single one is larger. A small proposal waits behind
/// them: at 20 Mbit/s for two followers, less than two seconds.
pub const LARGE_PROPOSALS_BYTES_MAX: usize = 2 << 20;

/// Entries in one message. Small commands are batched; a larger batch would only delay its first command.
pub const MESSAGE_ENTRIES_MAX: u64 = 1_024;

/// Milliseconds that a commit index may wait for the next entries to carry it. Under load these arrive sooner.
pub const COMMIT_WAIT_MS: u64 = 5;

/// Bytes of one message between members: the entries or one snapshot chunk, plus overhead.
pub const MESSAGE_BYTES_MAX: usize = MESSAGE_ENTRIES_BYTES_MAX + COMMAND_BYTES_MAX + (64 << 10);

/// Bytes of one snapshot chunk: small enough to resend, on a connection of its own.
pub const SNAPSHOT_CHUNK_BYTES: usize = 1 << 20;

pub const SNAPSHOT_BUFFER_BYTES: usize = 256 << 10;

/// Snapshots on disk: the newest, and the previous one in case the newest is damaged.
pub const SNAPSHOTS_KEPT: usize = 2;

/// Entries between two snapshots: replaying them takes half a second on a slow machine. Each snapshot writes the whole
/// state, so halving this doubles the cost.
pub const SNAPSHOT_ENTRIES: u64 = 20_000;

/// Bytes of commands between two snapshots, if reached before [`SNAPSHOT_ENTRIES`]. The log then keeps only the entries
/// since the previous snapshot, about 200 MiB.
pub const SNAPSHOT_BYTES: u64 = 64 << 20;

/// Entries kept behind the newest snapshot. They let a member catch up after a short absence without a snapshot, and
/// they reach back to the previous snapshot, which is useless without them.
pub const LOG_ENTRIES_KEPT: u64 = 2 * SNAPSHOT_ENTRIES;

/// Entries between two hashes of the state: at 5,000 commands per second, one hash every 200 ms.
pub const CHECKPOINT_ENTRIES: u64 = 1_000;

/// Free bytes on the log's disk below which proposals and snapshots are rejected, so that votes and the first entry of a new leader
/// still fit.
pub const FREE_BYTES_MIN: u64 = 16 << 20;

/// Milliseconds to write a whole snapshot, or to verify and install a received one. A transfer has no total deadline.
pub const SNAPSHOT_SEND_MS_MAX: u64 = 60_000;

/// Milliseconds to send one snapshot chunk, or a part of it: a megabyte over a slow link.
pub const SNAPSHOT_CHUNK_MS_MAX: u64 = 10_000;

/// Entries a learner may lag and still be promoted: one or two round trips.
pub const PROMOTE_LAG_MAX: u64 = 100;

/// Bytes of one log file. The entries of the newest file stay in memory, where small entries need about twice their size.
/// All files stay open, so a log of 200 MiB uses 100 file descriptors.
pub const FILE_BYTES_MAX: usize = 2 << 20;

/// Bytes that a disk writes atomically. Larger sectors are multiples of it.
pub const SECTOR_BYTES: u64 = 512;

/// Bytes of entries cached beside those of the newest file, for members that lag slightly.
pub const CACHE_BYTES_MAX: usize = 1 << 20;

pub const READ_BUFFER_BYTES: usize = 1 << 20;

/// Bytes of entries per read during replay.
pub const REPLAY_BYTES_MAX: usize = 16 << 20;

/// Entries applied before yielding: the state machine shares its thread with heartbeats.
pub const APPLY_ENTRIES_MAX: u64 = 256;

/// Milliseconds a proposal waits for a majority before its outcome counts as unknown. Longer than any client waits.
pub const PROPOSE_MS_MAX: u64 = 60_000;

/// Milliseconds between two attempts to find the leader.
pub const READ_RETRY_MS: u64 = 20;

/// Milliseconds shutdown waits for proposals in flight.
pub const SHUTDOWN_MS_MAX: u64 = 2_000;

/// Milliseconds to close the log afterwards: one fsync of a slow disk.
pub const CLOSE_MS_MAX: u64 = 10_000;

/// Milliseconds for a single voter to elect itself: two fsyncs of a very slow disk.
pub const SELF_ELECTION_MS_MAX: u64 = 20_000;

/// Calls queued for the consensus thread. Further callers wait in their own tasks with their own deadlines.
pub const QUEUE_MAX: usize = 1_024;

/// Milliseconds for a membership change: two entries, each on the disks of a majority. After that its outcome is
/// unknown.
pub const MEMBER_CHANGE_MS_MAX: u64 = 30_000;

/// Milliseconds before an unfinished membership change is retried: longer than a leader lease on a local network, short
/// for an operator.
pub const JOINT_CHANGE_RETRY_MS: u64 = 500;

/// Milliseconds between two snapshot triggers while a snapshot is being built.
pub const SNAPSHOT_RETRY_MS: u64 = 250;

/// Longest pause in milliseconds before a snapshot is written or sent again after a failure. Each attempt reads the whole
/// state.
pub const FAILED_SNAPSHOT_PAUSE_MS_MAX: u64 = 60_000;

/// Pause after another member refused a snapshot, as a multiple of the time spent on it: attempts take a fifth of the link.
pub const REFUSED_SNAPSHOT_PAUSE_FACTOR: u32 = 4;

/// Milliseconds between two looks at the free space while the log grows: by less than [`SNAPSHOT_BYTES`] in this time.
pub const SPACE_CHECK_PAUSE_MS: u64 = 250;

/// Milliseconds without a completed flush after which a disk counts as stalled: over 30 times what the slowest profile allows for one.
pub const STALL_MS: u64 = 5_000;

/// The same for a single voter. No member can take over, so it waits almost until a request times out, and then names the cause.
pub const SINGLE_VOTER_STALL_MS: u64 = 20_000;

/// Milliseconds between two checks for a stall. Well below [`DISK_FAULT_GRACE_MS`].
pub const STALL_CHECK_MS: u64 = 250;

/// Milliseconds for which a leader rejects writes before it transfers leadership. The fault may pass, and members with the same fault
/// detect it meanwhile.
pub const DISK_FAULT_GRACE_MS: u64 = 1_000;

/// Milliseconds for that transfer, and until the next attempt: an election, with a margin for a busy machine.
pub const DISK_FAULT_TRANSFER_MS: u64 = 5_000;

/// Milliseconds for which the process of any member may stall, again and again, without an election: four periods of a CPU quota.
pub const PROCESS_STALL_MS: u64 = 400;

/// Milliseconds for which timeouts stay longer after a stall. Stalls come in series, such as during a backup of the machine.
pub const STALL_MEMORY_MS: u64 = 30_000;

/// Milliseconds between two exchanges of the acknowledgment record with one member, while the record changes.
pub const RECORD_EXCHANGE_MS: u64 = 250;

/// Milliseconds for which a restarted member without a leader waits for the records of the remaining members before it votes. Members
/// that start together become reachable within this time.
pub const RECORD_WAIT_MS: u64 = 2_000;

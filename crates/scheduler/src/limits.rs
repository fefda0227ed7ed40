//! Limits of one plan, of retries, of precompilation and of rebalancing.

/// Keeps a plan far below the largest log entry, and applying it within a millisecond or two.
pub const STEPS_PER_PLAN_MAX: usize = 1_024;

/// The same for all apps of a cluster with more than [`SCORE_ALL_NODES_MAX`] workers, where a plan costs a tenth of a second however few
/// steps it has.
pub const STEPS_PER_LARGE_PLAN_MAX: usize = 4_096;

/// Placements whose apps one sweep wakes: a few milliseconds of planning. The largest cluster takes 100 sweeps.
pub const SWEPT_PLACEMENTS_MAX: usize = 2_000;

/// Workers up to which every one is scored for an instance. Scoring takes a microsecond, and each component has its own scores.
pub const SCORE_ALL_NODES_MAX: usize = 200;

/// Nodes with room that are scored in a larger cluster, unless more instances are missing.
pub const SAMPLED_NODES_MIN: usize = 100;

/// Delay before an instance that failed after its rollout is retried: long enough that repeated compilation costs
/// little, short enough that a full disk recovers without an operator.
pub const RETRY_MILLIS: u64 = 30_000;

/// Workers up to which every one precompiles: more spares would save few compilations.
pub const PRECOMPILE_EVERYWHERE_MAX: usize = 8;

/// Fewest spare nodes of a component with instances: one may be lost together with the instance.
pub const SPARES_MIN: usize = 2;

/// A component gets one spare node for this many instances, enough for the loss of a quarter of the nodes.
pub const INSTANCES_PER_SPARE: usize = 4;

/// Moves to one node at a time. Each may need a compilation there, which must not delay a failover for long.
pub const MOVES_PER_NODE_MAX: usize = 8;

/// Moves at a time in the cluster: each books its memory twice. At five moves a second each, a thousand take seconds.
pub const MOVES_MAX: usize = 64;

/// Until the new instance of a move is ready: the node compiles up to [`MOVES_PER_NODE_MAX`] large artifacts in turn.
pub const MOVE_MILLIS_MAX: u64 = 600_000;

/// Until the new instance of a move is placed. After this its node had no room any more.
pub const MOVE_PLACED_MILLIS_MAX: u64 = 2_000;

/// Delay before a component moves again to a node on which it failed or did not become ready.
pub const MOVE_RETRY_MILLIS: u64 = 600_000;

/// An instance leaves a region with requests only for one with this many times as much for it to do. Less would follow noise.
pub const REGION_MOVE_FACTOR: u64 = 2;

/// Nodes of each region that are scored beside the sample of a large cluster, which may miss a small region.
pub const SAMPLED_PER_REGION: usize = 16;

/// Interval between searches for moves, which read all placements while the nodes are uneven.
pub const REBALANCE_EVERY_MILLIS: u64 = 1_000;

/// The same after a search that found some.
pub const REBALANCE_BUSY_EVERY_MILLIS: u64 = 100;

/// Both intervals grow by their length for this many instances, so that searches take the same share of a processor in every cluster.
pub const REBALANCE_INSTANCES_PER_INTERVAL: u64 = 5_000;

/// A trial ends after this time, unless a component has had no success yet: a busy app deploys this much later at most.
pub const TRIAL_MILLIS: u64 = 2_000;

/// How long the end of a stage waits for a component that does not answer: three requests that each end in the default
/// timeout of 30 s.
pub const UNANSWERED_MILLIS_MAX: u64 = 100_000;

/// How long the end of a stage waits for the answers of the old revision that decide a suspicion.
pub const SUSPICION_MILLIS: u64 = 10_000;

/// Time without a ready instance after which a watched revision is rolled back: longer than the restart of a worker.
pub const UNREADY_MILLIS: u64 = 5_000;

/// How long an instance is pending before others are stopped for it: a node that only stalls has returned by then.
pub const PREEMPT_AFTER_MILLIS: u64 = 2_000;

/// Instances that one plan holds room for. Each compares all nodes; the others follow when these are placed.
pub const CLAIMS_PER_PLAN_MAX: usize = 256;

/// Busy share of its processors from which a node asks for another one: requests then delay each other noticeably.
pub const BUSY_NODE_MIN: f64 = 0.7;

/// Busy share that the remaining nodes may have after a removal: far enough below [`BUSY_NODE_MIN`] that none is added again.
pub const BUSY_AFTER_REMOVAL_MAX: f64 = 0.5;

/// Booked share that the remaining nodes may have after a removal. The rest is for growth while a machine starts.
pub const BOOKED_AFTER_REMOVAL_PERCENT_MAX: u64 = 70;

/// New nodes that are counted for waiting instances: each costs a pass over all that wait.
pub const NODES_WANTED_MAX: usize = 1_000;

/// How much longer a watch waits for the requests that decide about one path. A still later rollback would surprise whoever has deployed.
pub const UNTESTED_MILLIS_MAX: u64 = 3_600_000;

/// How long a service that drains may keep its Volume from the successor. A worker needs 2 s and one commit.
pub const VOLUME_STOP_MILLIS_MAX: u64 = 15_000;

/// How long a new revision may hold a Volume without being ready, before its rollout fails.
pub const VOLUME_SWITCH_MILLIS_MAX: u64 = 120_000;

/// The least time between two placements of a component that loses its Volume again and again.
pub const VOLUME_RETRY_MILLIS: u64 = 5_000;

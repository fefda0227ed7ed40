//! Limits of the state and their reasons.

/// Every worker has the routes and endpoints of all apps, 6 MB for this many.
pub const APPS_MAX: usize = 10_000;

/// An app is read, planned and switched as a whole; a larger one should be several apps.
pub const COMPONENTS_PER_APP_MAX: usize = 64;

/// A deployment compares every route with every other route of its host.
pub const ROUTES_PER_APP_MAX: usize = 256;

/// Instances of all apps on all workers: 150,000 with a third more for their growth. A server with 150,000 takes 400 MiB.
pub const INSTANCES_MAX: u64 = 200_000;

/// The apps of a whole cluster with some reserve. At about 1 KiB each, an assignment is sent in parts of bounded size.
pub const PLACEMENTS_PER_NODE_MAX: usize = 16_384;

/// 5,000 workers, their servers, and machines that replace others. Larger installations are several clusters joined by routes.
pub const NODES_MAX: usize = 5_100;

/// Revisions kept per app besides those that serve or run: a week with ten deployments a day.
pub const REVISIONS_PER_APP_MAX: usize = 50;

/// Canonical JSON of one app, in bytes. It is kept once per revision and is part of one log entry.
pub const CANONICAL_BYTES_MAX: usize = 256 * 1024;

/// One token can join any number of nodes. A tool that creates one per node keeps at most this many unused.
pub const JOIN_TOKENS_MAX: usize = 1_000;

/// One per person and pipeline of a large company. Every request looks one up.
pub const API_TOKENS_MAX: usize = 10_000;

/// Unexpired logins of one subject. A GitHub matrix has up to 256 jobs, which share a subject.
pub const LOGINS_PER_SUBJECT_MAX: usize = 500;

/// Unexpired logins of one rule, so that its users cannot exhaust the capacity of other rules.
pub const LOGINS_PER_RULE_MAX: usize = 2_000;

/// Unexpired logins in total. The remainder of [`API_TOKENS_MAX`] stays available for `shoal token create`.
pub const LOGINS_MAX: usize = 5_000;

/// Additional logins that only admins can use.
pub const LOGINS_ADMIN_RESERVE: usize = 1_000;

/// They are shown as a table and matched one after the other.
pub const LABELS_PER_NODE_MAX: usize = 64;

/// Bytes of one text in the facts of a node. A DNS name with port has 259, a Kubernetes label 317.
pub const NODE_TEXT_BYTES_MAX: usize = 320;

/// Bytes of the authority's certificate, or of its sealed key. A self-signed RSA certificate of 4,096 bits has 1.5 KiB.
pub const AUTHORITY_BYTES_MAX: usize = 16 * 1024;

/// Replaced authorities that are kept, so that nodes that were offline and tools that pinned an old authority can
/// verify the newest.
pub const AUTHORITIES_RETIRED_MAX: usize = 3;

/// Changes kept for watches, and for the tables of a server: three of the largest plans with their status. A watch that is further
/// behind must list again.
pub const CHANGES_MAX: usize = 30_000;

/// Two UUIDs as text with some reserve.
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = 128;

/// How long an answer is kept while there are few: a pipeline that is resumed on the next day.
pub const IDEMPOTENCY_TTL_MILLIS: u64 = 24 * 60 * 60 * 1_000;

/// How long an answer is kept in any case. Clients retry for about 30 seconds, the last request may take as long, and
/// the rest covers clock differences between two leaders.
pub const IDEMPOTENCY_MIN_TTL_MILLIS: u64 = 120_000;

/// Answers kept beyond [`IDEMPOTENCY_MIN_TTL_MILLIS`], a few MiB. With more, the oldest are evicted earlier.
pub const IDEMPOTENCY_KEYS_SOFT_MAX: usize = 10_000;

/// Maximum number of answers. When it is reached, requests with a key are refused: evicting an answer too early could
/// apply a change twice. At about 350 bytes each they take 85 MiB, enough for 2,000 writes a second.
pub const IDEMPOTENCY_KEYS_MAX: usize = 250_000;

/// Answers evicted per request with a key: more than one, so that the number falls after a burst, and few enough that
/// no request is delayed.
pub const IDEMPOTENCY_EVICTED_AT_ONCE: usize = 100;

/// Some weeks of a busy team. Export the audit log to keep it longer.
pub const AUDIT_MAX: u64 = 10_000;

/// Entries between two checkpoints, at which servers compare their state hashes: rare enough that hashing costs
/// nothing, frequent enough that a diverged server decides little.
pub const CHECKPOINT_EVERY: u64 = 1_000;

/// Checkpoints whose hashes are kept. A server that is further behind compares itself at a later one.
pub const CHECKPOINTS_KEPT: usize = 4;

/// One for every app. [`VALUE_BYTES_MAX`] limits their size.
pub const CONFIGS_MAX: usize = 10_000;

/// One for every app. [`VALUE_BYTES_MAX`] limits their size.
pub const SECRETS_MAX: usize = 10_000;

/// Bytes of the spec of the Cluster: the most networks and the longest URL fit several times.
pub const CLUSTER_SPEC_BYTES_MAX: usize = 64 << 10;

/// Namespaces with a policy: the teams of a large company.
pub const NAMESPACES_MAX: usize = 1_000;

/// Versions kept of a Secret, besides those that a kept revision pins. Allows going back after several failed
/// rotations.
pub const SECRET_VERSIONS_KEPT: u64 = 10;

/// Bytes of one sealed version of a Secret: 64 KiB of a manifest with keys, encoding and envelope.
pub const SEALED_BYTES_MAX: usize = 96 * 1024;

/// Bytes of all kept versions of one Secret, half of what a snapshot record can hold. A Secret has more than the last
/// few versions only while revisions pin them.
pub const SECRET_BYTES_MAX: u64 = 32 * 1024 * 1024;

/// Bytes of all Configs and Secrets with all versions. They stay in memory on every server and are part of every
/// snapshot.
pub const VALUE_BYTES_MAX: u64 = 128 * 1024 * 1024;

/// The oldest event is evicted first.
pub const EVENTS_MAX: u64 = 1_000;

/// Bytes kept of a text from outside (a name, a reason, an error): a page of a terminal.
pub const TEXT_BYTES_MAX: usize = 2_048;

/// Truncates `text` at a character boundary to at most [`TEXT_BYTES_MAX`] bytes.
pub fn truncated(text: &str) -> String {
    if text.len() <= TEXT_BYTES_MAX {
        return text.to_owned();
    }
    let end = (0..=TEXT_BYTES_MAX - 3).rev().find(|end| text.is_char_boundary(*end)).unwrap_or(0);
    format!("{}…", &text[..end])
}

/// Clusters that a restored one remembers as its own past. The data of an earlier one is adopted by naming it.
pub const PREDECESSORS_MAX: usize = 16;

/// A recovered group continues at the next multiple of this index, so that lost indexes, node ids and placement ids are
/// never reused. A cluster with 5,000 entries a second needs two days for as many.
pub const RECOVERY_STEP: u64 = 1_000_000_000;

/// Runs of one Job that have not ended: a schedule with `overlap: allow` and tasks that hang must not fill the cluster.
pub const OPEN_RUNS_MAX: usize = 16;

/// Kept runs of one Job that succeeded.
pub const SUCCEEDED_RUNS_KEPT: usize = 3;

/// Kept runs of one Job that failed or were cancelled; these are the ones that people look for.
pub const FAILED_RUNS_KEPT: usize = 10;

/// For this long any run is kept, so that the command that waits for it finds its result, also after an election.
pub const RECENT_RUN_MILLIS: u64 = 60_000;

/// Kept runs of one Job that are recent.
pub const RECENT_RUNS_KEPT: usize = 64;

/// Kept timelines, 16 KB. A worker that has missed more changes of the leader discards its assignment and receives a new one.
pub const TIMELINES_MAX: usize = 1_000;

/// How long a borrowed Volume stays with a client that does not renew it. Its component is stopped for this long after the client crashes.
pub const TRANSFER_LEASE_MILLIS: u64 = 30_000;

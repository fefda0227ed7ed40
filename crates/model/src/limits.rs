//! How large a manifest and what stands in it may be, each with its reason. Owns the numbers; must never be read from configuration.

use crate::quantity::{Bytes, CpuMillis, Millis};

/// Largest manifest file. The longest hand-written ones are some hundred lines; a whole file is held in memory several times over.
pub const MANIFEST_BYTES_MAX: usize = 1 << 20;

/// Most YAML nodes of a file once aliases and `defaults` are written out. An alias bomb of nine lines would make billions.
pub const MANIFEST_NODES_MAX: usize = 100_000;

/// Most bytes of text once aliases and variables are written out: a variable of 500 kB used a thousand times must not fill the memory.
pub const MANIFEST_EXPANDED_BYTES_MAX: usize = 4 << 20;

/// Deepest nesting. The manifest format itself needs ten; every walk over the tree recurses as deep as this.
pub const MANIFEST_DEPTH_MAX: usize = 64;

/// Most documents of a file.
pub const MANIFEST_DOCUMENTS_MAX: usize = 1_000;

/// Most problems reported at once: a file of the wrong kind would have thousands.
pub const PROBLEMS_MAX: usize = 100;

/// Most components of an app: all of them are rolled out together and shown on one page.
pub const COMPONENTS_PER_APP_MAX: usize = 64;

/// Most routes of an app; a gateway looks through the routes of one host in order.
pub const ROUTES_PER_APP_MAX: usize = 256;

/// Most instances of a component: what one cell of 5,000 workers still places within a second.
pub const REPLICAS_MAX: u32 = 1_000;

/// Most bytes of a component's environment, configuration and arguments together. They travel in every assignment and are copied into every sandbox.
pub const SETTINGS_BYTES_MAX: usize = 64 << 10;

/// Most entries of `uses`. A sandbox has eight memories, and each part needs one.
pub const DEPENDENCIES_MAX: usize = 7;

/// Longest key of `uses` in bytes. It becomes a part of import names, which have at most 512.
pub const DEPENDENCY_KEY_BYTES_MAX: usize = 128;

/// Most bytes of all labels and annotations of an object: they travel with every listing.
pub const METADATA_BYTES_MAX: usize = 16 << 10;

/// Longest host name, of a route and of what may be reached alike.
pub use crate::egress::limits::HOST_BYTES_MAX;

/// Longest path of a route or a rewrite; as long as the gateway accepts a request line's path.
pub const PATH_BYTES_MAX: usize = 2_048;

/// The default of `resources.timeout` and of the `timeout` of a route.
pub const TIMEOUT_DEFAULT: Millis = Millis(30_000);

/// Longest wait for response headers. A longer one outlives the drain of a node by so much that it is cut anyway.
pub const TIMEOUT_MAX: Millis = Millis(3_600_000);

/// Longest `every` of a rate limit: counts are kept in memory, and a longer time would be a quota that restarts forget.
pub const RATE_EVERY_MAX: Millis = Millis(86_400_000);

/// Most origins of `cors`, and most exposed headers: each request looks through the origins.
pub const CORS_ENTRIES_MAX: usize = 256;

/// Names in `allowHeaders` of a route. The gateway searches the list for each ambiguous header of a request.
pub const ALLOWED_HEADERS_MAX: usize = 64;

/// Longest value in `responseHeaders`: a long Content-Security-Policy fits, and proxies refuse more.
pub const HEADER_VALUE_BYTES_MAX: usize = 8 << 10;

/// Longest silence on a stream: a day, for event streams that say something daily.
pub const IDLE_TIMEOUT_MAX: Millis = Millis(86_400_000);

/// Shortest time between two health checks of an instance: ten per second cost little beside requests.
pub const HEALTH_INTERVAL_MIN: Millis = Millis(100);

/// Most labels in `placement.nodeSelector`; a node has no more.
pub const NODE_SELECTOR_MAX: usize = 64;

/// Most entries in each of `affinity`, `antiAffinity` and `tolerations`: every placement reads them all.
pub const PLACEMENT_LIST_MAX: usize = 64;

/// Highest `placement.priority`.
pub const PRIORITY_MAX: u32 = 1_000;

/// The default of `resources.cpu`, and the most that is not booked: booking it would limit two cores to 20 instances.
pub const CPU_UNBOOKED_MAX: CpuMillis = CpuMillis(100);

/// Highest `resources.cpu`: more cores than a machine has. `500` written for `500m` is below it, and waits for a node.
pub const CPU_MAX: CpuMillis = CpuMillis(1_024_000);

/// Largest request body a route may allow. Bodies are streamed, so this guards guests and links, not the gateway.
pub const BODY_BYTES_MAX: Bytes = Bytes(64 << 30);

/// Least memory of one sandbox. The smallest guest of a usual toolchain starts with 17 pages of 64 KiB, its stack and data.
pub const SANDBOX_MEMORY_MIN: crate::quantity::Bytes = crate::quantity::Bytes(1 << 20);

/// Most memory of one sandbox: all that a guest of 32 bits can name. A node refuses more.
pub const SANDBOX_MEMORY_MAX: Bytes = Bytes(4 << 30);

/// Open sockets per sandbox: more than a connection pool keeps by default.
pub const SANDBOX_SOCKETS_MAX: u32 = 32;

/// Outgoing connections of one revision of a component on one node: an eighth of the node's limit.
pub const COMPONENT_CONNECTIONS_MAX: u32 = 256;

/// Most memory of one instance: more than any machine of today gives one process, and far from where sums of them would overflow.
pub const INSTANCE_MEMORY_MAX: Bytes = Bytes(1 << 40);

/// Largest count of requests or sandboxes: a number that is surely a mistake, and small enough that products with sizes fit.
pub const COUNT_MAX: u32 = 1_000_000;

/// Most egress rules of a component: each request to the outside looks through them, and a person must be able to read what is allowed.
pub const EGRESS_RULES_MAX: usize = 256;

/// Most files of a component: they travel by name in every assignment, and each is one artifact to fetch and lay out.
pub const FILES_PER_COMPONENT_MAX: usize = 1_000;

/// Longest path of a file of a guest: a quarter of what Linux opens, so that it fits below the directory it is written to.
pub const FILE_PATH_BYTES_MAX: usize = 1_024;

/// Largest file of a component: files are for configuration and assets; each is uploaded, hashed and fetched as a whole.
pub const FILE_BYTES_MAX: Bytes = Bytes(16 << 20);

/// Most bytes of all files of a component: every node that runs it keeps a copy.
pub const FILES_BYTES_MAX: Bytes = Bytes(64 << 20);

/// Most bytes of one value of a Config: as much as all settings of a component. It travels in every assignment of an app that reads it.
pub const CONFIG_VALUE_BYTES_MAX: usize = SETTINGS_BYTES_MAX;

/// Most bytes of all keys and values of a Config: one log entry, kept once.
pub const CONFIG_BYTES_MAX: usize = 256 << 10;

/// Most bytes of all keys and values of a Secret: a chain of certificates with its key has 10 KiB. Ten versions are kept.
pub const SECRET_BYTES_MAX: usize = 64 << 10;

/// Longest key of a Config or a Secret: longer than any file name people use as one.
pub const DATA_KEY_BYTES_MAX: usize = 253;

/// Most entries of each ceiling of a namespace: every deploy is held against all of them.
pub const CEILING_ENTRIES_MAX: usize = 256;

/// Most secret values of a component: each is an environment variable of every sandbox.
pub const SECRETS_PER_COMPONENT_MAX: usize = 64;

/// Buckets of all Stores and topics of all Queues. A bucket keeps up to 1 MiB of deleted keys for watches.
pub const BUCKETS_MAX: usize = 256;

/// The default for `maxBytes` of all buckets, topics and Volumes together: every server holds all data in memory.
pub const STORAGE_BYTES_DEFAULT: crate::quantity::Bytes = crate::quantity::Bytes(1 << 30);

/// How many times its `maxBytes` a topic reserves in the memory of the servers: once for its messages, and once for the failed ones.
/// Part of the storage format.
pub const TOPIC_RESERVE_FACTOR: u64 = 2;

/// The highest `storage.maxBytes` of the Cluster. A server that catches up receives all data as one snapshot, and has 60 s to install it.
pub const STORAGE_BYTES_MAX: crate::quantity::Bytes = crate::quantity::Bytes(4 << 30);

/// The smallest `maxBytes` of a Volume, which keeps a reserve below its limit so that it can always delete files.
pub const VOLUME_BYTES_MIN: crate::quantity::Bytes = crate::quantity::Bytes(1 << 20);

/// Mounts of one component. Each is a preopened directory of every sandbox.
pub const VOLUME_PATHS_MAX: usize = 16;

/// The default queue wait of a component with a Volume. It covers a handover or a failover, and ends before the default timeout.
pub const VOLUME_QUEUE_WAIT_DEFAULT: crate::quantity::Millis = crate::quantity::Millis(20_000);

/// `maxBytes` of a bucket or topic in PostgreSQL, which has at most 32 TiB in a table.
pub const PROVIDED_BYTES_MAX: crate::quantity::Bytes = crate::quantity::Bytes(16 << 40);

/// The smallest `maxBytes`: room for a few keys. A smaller number has probably lost its unit.
pub const BUCKET_BYTES_MIN: crate::quantity::Bytes = crate::quantity::Bytes(4 << 10);

/// `maxInFlight` of a trigger. A worker names every message that it holds in each pull.
pub const MESSAGES_IN_FLIGHT_MAX: u32 = 1_000;

/// `retries` of a trigger: more than three days at the longest delay.
pub const MESSAGE_RETRIES_MAX: u32 = 1_000;

/// Steps of a canary: each is an event, and the ring of events is shared by all apps.
pub const STEPS_MAX: usize = 20;

/// Longest `rollout.watch`: the old revision's instances use memory that is not booked.
pub const WATCH_MAX: Millis = Millis(24 * 3_600_000);

/// Largest `rollout.gate.requests`: a tally never falls below half of [`TALLY_MAX`] once it was there.
pub const GATE_REQUESTS_MAX: u32 = 1_000;

/// Answers at which a tally is halved, so that it describes recent requests at any rate and without a clock.
pub const TALLY_MAX: u32 = 2_048;

/// Cron triggers of a component. Each path is a record of the replicated state.
pub const SCHEDULES_MAX: usize = 16;

/// Tasks of a run. A node runs that many empty ones in half an hour; more items than that belong into one task each thousand, or into a Queue.
pub const COMPLETIONS_MAX: u32 = 10_000_000;

/// One attempt of a task. A drain waits for it.
pub const TASK_TIMEOUT_MAX: Millis = Millis(7 * 86_400_000);

/// The arguments of one run, which the state keeps with it.
pub const RUN_ARGS_BYTES_MAX: usize = 8 * 1024;

/// The least `maxAge` of a link. A server learns once a second that its data is current, and not during an election.
pub const LOCAL_AGE_MIN: crate::quantity::Millis = crate::quantity::Millis(5_000);

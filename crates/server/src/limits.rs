//! Limits of the control plane, each with its reason. Limits that clients or workers need as well are in `api::limits`.

use std::time::Duration;

/// Until a handler responds: longer than any fsync of a healthy disk, shorter than the client's own deadline.
pub const HANDLER_MAX: Duration = Duration::from_secs(25);

/// Longest pause within a request body. A stalled body must not hold a connection.
pub const BODY_IDLE_MAX: Duration = Duration::from_secs(20);

/// Bytes of artifacts above which unreferenced ones are deleted, unless configured: 10,000 components of 1.6 MB.
pub const ARTIFACTS_BYTES_MAX: u64 = 16 << 30;

/// How often the artifact store is checked against its limits; an upload to a full store does it at once.
pub const ARTIFACT_SWEEP_EVERY: Duration = Duration::from_secs(600);

/// Artifacts that a server sends to workers at once: enough to fill its network link, and the first workers can compile while others wait.
pub const DOWNLOADS_MAX: usize = 16;

/// A download loses its slot when the worker takes no piece for this long; the worker gives up after the same time without one.
pub const DOWNLOAD_STALL_MAX: Duration = Duration::from_secs(10);

/// Interval between two workers that a server asks to move. Each costs another server a full assignment, 30 ms with 1,000 apps.
pub const SHED_EVERY: Duration = Duration::from_millis(500);

/// A server takes workers from others after this uptime: it then has a report of every node, and one that keeps crashing attracts none.
pub const TAKES_WORKERS_AFTER: Duration = Duration::from_secs(5);

/// After a computation up to this long, the next one follows without a pause.
pub const RECOMPUTE_CHEAP: Duration = Duration::from_millis(1);

/// Pause after an expensive computation, as a multiple of its duration: at most a third of a processor.
pub const RECOMPUTE_PAUSE_FACTOR: u32 = 2;

/// Longest such pause.
pub const RECOMPUTE_PAUSE_MAX: Duration = Duration::from_millis(500);

/// Least pause in a large cluster after reading the reports of all nodes, which takes a millisecond or two.
pub const READING_NODES_PAUSE: Duration = Duration::from_millis(30);

/// A loop over all apps that is as quick as this, with some thousands, runs after every change.
pub const APP_SCAN_CHEAP: Duration = Duration::from_micros(500);

/// Pause of a slower one, as a multiple of its last run: a fiftieth of a processor.
pub const APP_SCAN_PAUSE_FACTOR: u32 = 50;

/// Apps in one page of a list: usually 1.5 MB.
pub const APPS_PER_PAGE_MAX: usize = 500;

/// The same with `summary`: usually 1.5 MB, and a quarter of a second with 15 instances each.
pub const SUMMARIES_PER_PAGE_MAX: usize = 1_000;

/// Instances that end a page of apps: usually 6 MB.
pub const PAGE_INSTANCES: usize = 20_000;

/// Bytes of manifests that end a page: with their status they stay below the client's limit.
pub const PAGE_BYTES: usize = 2 * 1024 * 1024;

/// Queued writes. The queue is drained in batches, so that more than this means a stalled disk.
pub const WRITES_WAITING_MAX: usize = 1_024;

/// Writes in one batch: they share a flush, and the state to plan on stays small.
pub const WRITES_PER_BATCH_MAX: usize = 64;

/// Batch size above which clients are assumed to write one change after the other.
pub const BATCH_WAIT_WRITES_MIN: usize = 16;

/// How long the next batch waits for such clients: about the duration of their next request, and no longer than a flush of a good disk.
pub const BATCH_WAIT_MAX: Duration = Duration::from_millis(2);

/// How long status updates are grouped before they are recorded.
pub const STATUS_BATCH_WAIT: Duration = Duration::from_millis(25);

/// How often the position in the audit log is saved: a killed process repeats the lines since then.
pub const AUDIT_CURSOR_EVERY: Duration = Duration::from_millis(100);

/// How often a server checks the liveness of nodes: a tenth of the time after which a node is quiet.
pub const LIVENESS_CHECK_EVERY: Duration = Duration::from_millis(100);

/// Time since the last message of its leader in which a follower counts on it: two heartbeats of the slowest profile.
pub const LEADER_HEARD_MAX: Duration = Duration::from_secs(1);

/// Shortest interval between two decisions for load alone, which every busy node reports four times a second.
pub const LOAD_DECISION_EVERY: Duration = Duration::from_millis(100);

/// The same as a multiple of the duration of the last one, which grows with the cluster: a thirtieth of a processor.
pub const LOAD_DECISION_PAUSE_FACTOR: u32 = 30;

/// How often the leader plans without an event: silence causes none.
pub const TICK: Duration = Duration::from_secs(1);

/// Placements in one report: more than a node may have, including those that stop.
pub const REPORTED_PLACEMENTS_MAX: usize = 16_384;

/// Artifacts that are remembered to be on a majority; the others are checked again.
pub const REPLICATED_CACHED_MAX: usize = 128;

/// Until a worker answers a query.
pub const WORKER_ANSWER_MAX: Duration = Duration::from_secs(5);

/// Workers that one query asks, unless it demands all. Each new connection is a TLS handshake of about 1 ms.
pub const WORKERS_ASKED_MAX: usize = 200;

/// A server without a majority asks up to this many workers, including its own, whether they reach a majority.
pub const CONTACT_PROBES: usize = 16;

/// How long it waits for their answers. Machines that are down delay each request with a token by this time.
pub const CONTACT_PROBE_MAX: Duration = Duration::from_secs(1);

/// Concurrent requests of one query in a cluster with more workers than that.
pub const WORKERS_ASKED_AT_ONCE: usize = 64;

/// Places among the asked workers that are kept for those with failing requests, and as many for those with the load of an app.
pub const WORKERS_RESERVED: usize = 50;

/// The busiest nodes that a query about an app asks too: outside traffic goes to few gateways, which have the access lines.
pub const GATEWAYS_ASKED_MAX: usize = 16;

/// Until a query of all workers answers with what it has: below `HANDLER_MAX`.
pub const ALL_WORKERS_MAX: Duration = Duration::from_secs(20);

/// Workers without an answer that a large cluster names; the others are counted.
pub const ABSENT_NAMED_MAX: usize = 10;

/// How long the same busiest workers are asked: a rate needs two readings of the same nodes, and their connections are open.
pub const SAMPLE_KEPT_FOR: Duration = Duration::from_secs(30);

/// Namespaces for which they are remembered.
pub const SAMPLES_KEPT_MAX: usize = 64;

/// Until a large cluster closes an unused connection to a worker: longer than the pause between two commands of a person.
pub const MESH_IDLE_MAX: Duration = Duration::from_secs(30);

/// How often a followed log of a large cluster looks for instances on other nodes.
pub const FOLLOWED_NODES_CHECK_EVERY: Duration = Duration::from_secs(2);

/// How long a worker may take to send its traffic, which it has in memory. A lost node must not stop the charts of the others.
pub const TRAFFIC_ANSWER_MAX: Duration = Duration::from_secs(2);

/// Until a worker returns the latest requests for `why`. The rest of the answer does not need them, and a node may be lost.
pub const RECENT_REQUESTS_WAIT_MAX: Duration = Duration::from_secs(1);

/// Until the local worker reports whether its gateway is reachable. The CLI prefers the server that is ready first.
pub const GATEWAY_STATUS_WAIT_MAX: Duration = Duration::from_millis(300);

/// Hosts that are checked at a gateway for the warnings of one request. Later requests check the others.
pub const HOSTS_CHECKED_MAX: usize = 16;

/// Gateways that are asked for their HTTPS port at once. In a larger cluster, the others are assumed to have it.
pub(crate) const HTTPS_PROBES_MAX: usize = 16;

/// How long a request waits for these warnings: a working gateway answers at once, and a broken one must not slow down every apply.
pub const WARNINGS_MAX: Duration = Duration::from_secs(1);

/// Bytes of a worker's answer that is not a stream: the metrics of 10,000 busy components take 40 MiB.
pub const WORKER_ANSWER_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The stacks in one answer of `/v1/profile`, divided among the nodes.
pub const PROFILE_BYTES_MAX: usize = 16 * 1024 * 1024;

/// How long open requests may take after the control plane begins to stop.
pub const DRAIN_MAX: Duration = Duration::from_secs(30);

/// How long the rest of a rejected upload is read, so that the client receives the error. On a slow line it sees a closed connection after
/// this.
pub const REJECTED_UPLOAD_DRAIN_MAX: Duration = Duration::from_secs(10);

/// Until a read barrier is passed: an election takes at most 1 s.
pub const READ_BARRIER_MAX: Duration = Duration::from_secs(5);

/// The same for reads that accept local data: long enough for an election, short enough for a user.
pub const KNOWN_MAX: Duration = Duration::from_secs(2);

/// Additional time for a leader that was elected meanwhile: it answers within milliseconds, with current data.
pub const NEW_LEADER_ANSWER_MAX: Duration = Duration::from_secs(1);

/// How often the leader checks whether a server has caught up: no event reports it.
pub const MEMBERSHIP_CHECK_EVERY: Duration = Duration::from_millis(200);

/// Bytes of one consensus message: a batch of the largest entries, or a part of a snapshot.
pub const CONSENSUS_BYTES_MAX: usize = consensus::limits::MESSAGE_BYTES_MAX;

/// Bytes of another server's answer that is not a stream.
pub const PEER_ANSWER_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Longest idempotency key: a UUID with a prefix and a document number.
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = 120;

/// Longest lifetime of a join token: enough for machines that are ordered today.
pub const JOIN_TOKEN_LIFE_MAX: Duration = Duration::from_secs(30 * 24 * 3600);

/// Longest lifetime of an API token: two years, after which its use should be reviewed.
pub const API_TOKEN_LIFE_MAX: Duration = Duration::from_secs(2 * 366 * 24 * 3600);

/// Until a server has fetched an artifact from another: the largest at 16 MiB/s.
pub const ARTIFACT_FETCH_MAX: Duration = Duration::from_secs(20);

/// Bytes of the name of an API token: a line of a table.
pub const TOKEN_NAME_BYTES_MAX: usize = 128;

/// The body of a login, which anyone can send: an ID token and two short fields. An access token must fit in as well.
pub const LOGIN_BODY_BYTES_MAX: usize = web_token::TOKEN_BYTES_MAX + 1_024;

/// Concurrent logins on one connection. Each holds its ID token while it waits, and HTTP/2 would allow 200 per connection.
pub const LOGINS_PER_CONNECTION_MAX: usize = 4;

/// Logins that are written concurrently. Further logins wait, so that they cannot fill the write queue.
pub const LOGIN_WRITES_MAX: usize = 4;

/// Concurrent read barriers for unknown tokens, which anyone can send.
pub const UNKNOWN_TOKEN_WAITS_MAX: usize = 16;

/// The minimum length of `retrySecret`: 128 bits in hexadecimal.
pub const RETRY_SECRET_BYTES_MIN: usize = 32;

/// How long the keys of an issuer are cached, and therefore how long a withdrawn key is still accepted.
pub const ISSUER_KEYS_FRESH: Duration = Duration::from_secs(300);

/// How long cached keys are used while their issuer is unreachable.
pub const ISSUER_KEYS_STALE_MAX: Duration = Duration::from_secs(3_600);

/// The minimum interval between two fetches from an issuer. Anyone can trigger a fetch with an unknown key ID.
pub const ISSUER_FETCH_PAUSE: Duration = Duration::from_secs(2);

/// The timeout of a fetch. A login may wait for two fetches within `HANDLER_MAX`.
pub const ISSUER_FETCH_MAX: Duration = Duration::from_secs(8);

/// The lifetime of an API token if an earlier rule could not be evaluated because UserInfo was unavailable. It leaves a user without
/// a refresh token enough time for a deploy.
pub const FALLBACK_LOGIN_TTL_MS_MAX: u64 = 5 * 60_000;

/// Concurrent UserInfo requests. Any user of an issuer can trigger such a request.
pub const USER_INFO_FETCHES_MAX: usize = 16;

/// The timeout of a UserInfo request, including the wait for a slot: what two key fetches leave of `HANDLER_MAX`.
pub const USER_INFO_FETCH_MAX: Duration = Duration::from_secs(6);

/// The keys that are tried for a token without a key ID. Each key costs a signature verification.
pub const ISSUER_KEYS_TRIED_MAX: usize = 4;

/// Interval between searches of all revisions for missing artifacts: a lost file, or a server that returns with one, is found that soon.
pub const MISSING_ARTIFACTS_RETRY: Duration = Duration::from_secs(60);

/// Pause between searches for missing artifacts. No deployment waits for them.
pub const MISSING_ARTIFACTS_PAUSE: Duration = Duration::from_millis(250);

/// Until another member leads: an election, with a margin for a busy machine.
pub const TRANSFER_MAX: Duration = Duration::from_secs(5);

/// How long a command that moves votes waits for members that have not answered. It includes a new connection to another region.
pub const MEMBERS_HEARD_WAIT: Duration = Duration::from_secs(3);

/// Until another server has accepted a forwarded report; the next one follows in a few seconds.
pub const REPORT_SENT_MAX: Duration = Duration::from_secs(3);

/// Concurrent reports to one server. Up to 256 workers report every 3 s, and after each change: at 30 ms per request 10 are enough.
pub const REPORT_SENDERS_MAX: usize = 16;

/// Pause between two messages with reports in a larger cluster. A message costs as much as three reports in it.
pub const REPORTS_EVERY: Duration = Duration::from_millis(25);

/// Bytes that end such a message: with the largest report it stays below the limit of a body.
pub const REPORTS_BYTES: usize = 512 << 10;

/// How long a stream waits for this server to reach the index of its worker, which the other server may have applied a moment earlier.
pub const CATCH_UP_MIN: Duration = Duration::from_millis(100);

/// Interval of empty lines on the idle streams of a worker, which gives up after 35 s. Its heartbeats notice a lost server sooner.
pub const WORKER_KEEP_ALIVE: Duration = Duration::from_secs(25);

/// From one broadcast to the next, as a multiple of its duration: each of the two kinds of streams gets a quarter of the time.
pub const BROADCAST_PAUSE_FACTOR: u32 = 4;

/// Streams that a broadcast wakes before it lets other tasks run: a few milliseconds of writing.
pub const WOKEN_AT_ONCE_MAX: usize = 16;

/// Large assignment parts that are built before the runtime must schedule the next batch: about 16 MiB of output.
pub const BUILD_BATCH_MAX: usize = 64;

/// Shortest pause between updates of the endpoint table; the changes in between are sent as one line.
pub const ENDPOINTS_EVERY: Duration = Duration::from_millis(2);

/// Bytes of endpoint changes that are buffered for slow streams, at least. A stream that needs older ones gets the full table.
pub const ENDPOINT_BYTES_KEPT_MIN: usize = 1 << 20;

/// The same for each node and app: twice what it takes in the full table, which must not be the usual way to catch up.
pub const ENDPOINT_BYTES_KEPT_PER_ENTRY: usize = 700;

/// Interval between messages with load reports to the leader: a tenth of the interval of the workers.
pub const LOADS_EVERY: Duration = Duration::from_millis(25);

/// The same to a follower, for which nothing waits.
pub const LOADS_TO_FOLLOWER_EVERY: Duration = Duration::from_millis(100);

/// Time without a load report after which an empty list is sent: a little more than the interval of the workers.
pub const LOADS_EMPTY_AFTER: Duration = Duration::from_millis(300);

/// Until another server has accepted load reports; after this, newer ones exist.
pub const LOADS_SENT_MAX: Duration = Duration::from_millis(500);

/// Largest figure in a load report: no node has as many requests in flight, and sums over all nodes stay exact.
pub const LOAD_FIGURE_MAX: f64 = 1e9;

/// The file with the keys of all nodes, beside the certificate of this server.
pub const MEMBERS_FILE: &str = "members.json";

/// Until a connection to another node is open: a third of an election, so that a lost server does not delay the vote.
pub const CONNECT_MAX: Duration = Duration::from_millis(2_000);

/// How often certificates are checked: they are valid for a day and renewed after half of it.
pub const RENEWAL_CHECK_EVERY: Duration = Duration::from_secs(60);

/// Attempts to report a state hash: longer than an election. The next checkpoint replaces a lost one.
pub const STATE_HASH_TRIES: usize = 5;

/// Pause between two attempts.
pub const STATE_HASH_RETRY: Duration = Duration::from_secs(1);

/// Until a node repeats a change of its facts that no server accepted: an election is over by then.
pub const INTRODUCTION_RETRY: Duration = Duration::from_secs(1);

/// Pause between two checks of the members: an election takes longer.
pub const MEMBERSHIP_CHECK_PAUSE: Duration = Duration::from_millis(20);

/// The same as a multiple of the time that publishing the members took: it reads all nodes, and thousands may join.
pub const MEMBERSHIP_PAUSE_FACTOR: u32 = 20;

/// How often the watermark is compared with the records of both groups.
pub const WATERMARK_CHECK_EVERY: Duration = Duration::from_millis(200);

/// Pause after a write of the watermark, whose flush competes with the logs. A crash forgets the acknowledgments of this period.
pub const WATERMARK_WRITE_PAUSE: Duration = Duration::from_secs(1);

/// How long a stopping server waits for the last write of the watermark. Its disk may be stalled.
pub const WATERMARK_LAST_WRITE_MAX: Duration = Duration::from_secs(2);

/// How long a server may take to answer at its address before another machine may take its place: a handshake and a request, with stalls.
pub const RESPONDER_QUERY_MAX: Duration = Duration::from_secs(3);

/// How often a server looks whether the other servers have refused it as a clone. They give it no vote meanwhile.
pub const CLONE_CHECK_EVERY: Duration = Duration::from_secs(2);

/// How long a status request waits for the leader of the storage group: a round trip with stalls, and less than a scrape may take.
pub const STORAGE_TOLERANCE_QUERY_MAX: Duration = Duration::from_secs(2);

/// Missing artifacts that a snapshot lists: its header must fit into 64 KiB.
pub const SNAPSHOT_MISSING_MAX: usize = 500;

/// Concurrent snapshots: each blocks a thread while its client reads.
pub const SNAPSHOTS_SENT_MAX: usize = 2;

/// Longest wait for the client of a snapshot to read. A client that uploads to S3 stops reading while it retries a part.
pub const SNAPSHOT_STALL_MAX: Duration = Duration::from_secs(300);

/// Bytes of one part of a streamed snapshot.
pub const SNAPSHOT_PIECE_BYTES: usize = 64 << 10;

/// Buffered parts of a snapshot.
pub const SNAPSHOT_PIECES_MAX: usize = 16;

/// Bytes of JSON from a caller without a certificate: a node sends 64 labels of two texts of 320 bytes, and its keys.
pub const ANONYMOUS_JSON_BYTES_MAX: usize = 64 << 10;

/// Delay between the start and the measurement of disk and network, which replay and elections would distort.
pub const STARTUP_PROBE_DELAY: Duration = Duration::from_secs(5);

/// How often an open stream checks its token: it ends at most this late.
pub const TOKEN_CHECK_EVERY: Duration = Duration::from_secs(1);

/// Shortest interval between log lines about an unreachable server: consensus retries dozens of times a second.
pub const UNREACHABLE_WARNING_EVERY: Duration = Duration::from_secs(30);

/// How long a replaced leader may take to answer requests that were already forwarded to it. After a transfer of leadership it answers
/// within milliseconds; a hung one never does.
pub const ANSWER_GRACE: Duration = Duration::from_secs(1);

/// How long background tasks may take to stop: they end at their next await; one that blocks a thread is abandoned.
pub const TASKS_WAIT_MAX: Duration = Duration::from_secs(5);

/// Bytes of the commands in one batch after the first request: encoding and flushing must not delay heartbeats.
pub const BATCH_BYTES_MAX: usize = 4 << 20;

/// How long an artifact is remembered to be on a majority: well below the hour for which servers keep unreferenced ones.
pub const REPLICATED_CACHED_FOR: Duration = Duration::from_secs(1_200);

/// Bytes of documents up to which a plan takes only a few milliseconds.
pub const PLAN_BYTES_SMALL: usize = 64 << 10;

/// Larger plans that are computed concurrently; the other processors stay free.
pub const LARGE_PLANS_MAX: usize = 1;

/// How long commands get the start error before the process ends: long enough for waiting ones, short enough that the node is restarted
/// soon.
pub const START_ERROR_SERVED_FOR: Duration = Duration::from_secs(2);

/// How long a server that hangs may delay the start of another one.
pub const LOG_COMPARISON_WAIT_MAX: Duration = Duration::from_millis(500);

/// Free bytes of the disk below which Stores refuse writes and write no snapshot, so that their data never stops the control plane.
pub const STORAGE_FREE_BYTES_MIN: u64 = 256 << 20;

/// Entries of the storage log between two snapshots, which may have a gigabyte. Replaying them takes a few seconds.
pub const STORAGE_SNAPSHOT_ENTRIES: u64 = 100_000;

/// Pause before a storage log that failed is opened again.
pub const STORAGE_REOPEN_PAUSE: Duration = Duration::from_secs(2);

/// How often the storage leader looks for expired keys, deleted buckets and changed members.
pub const STORAGE_MAINTENANCE_EVERY: Duration = Duration::from_millis(200);

/// How often a storage group that is being created is looked at: the first write waits for it.
pub const STORAGE_FOUNDING_CHECK_EVERY: Duration = Duration::from_millis(20);

/// How long one attempt waits for a read barrier: an election. Its client tries again.
pub const STORAGE_BARRIER_MAX: Duration = Duration::from_secs(1);

/// How often a server asks whether its copy of the Stores is current: well below the least `maxAge`.
pub const LOCAL_COPY_CONFIRM_EVERY: Duration = Duration::from_secs(1);

/// How long a server that left the storage group is not added again: its removal from the control plane follows.
pub const STORAGE_REMOVAL_HOLD: Duration = Duration::from_secs(30);

/// Pause of a loop over all consumers, as a multiple of its last run: a thousand of them take a tenth of a processor at most.
pub const CONSUMER_SCAN_PAUSE_FACTOR: u32 = 10;

/// How often a stream looks again at something that announces no change to it.
pub const STREAM_RECHECK_EVERY: Duration = Duration::from_millis(20);

/// How often an event about the failed messages of a topic is repeated: newer events displace it, and the messages stay for 14 days.
pub const FAILED_MESSAGES_EVENT_EVERY: Duration = Duration::from_secs(86_400);

/// An older event is written again before it counts as the warning about a deletion. Bounds the events while a storage takes no writes.
pub const FAILED_WARNING_EVENT_AGE_MAX: Duration = Duration::from_secs(600);

/// How long a write waits for the warning about the failed messages of its topic: three rounds of [`DATABASE_SURVEY_EVERY`].
pub const FAILED_WARNING_WAIT_MAX: Duration = Duration::from_millis(1_500);

/// How often each server reads the sums of the buckets and topics in a database, and the leader looks there for expired data.
pub const DATABASE_SURVEY_EVERY: Duration = Duration::from_millis(500);

/// The shortest pause between two surveys, while the control plane changes or work is left.
pub const DATABASE_SURVEY_PAUSE: Duration = Duration::from_millis(20);

/// How often the leader looks for unknown data, to write an event.
pub const UNKNOWN_DATA_EVERY: Duration = Duration::from_secs(5);

/// For how long a database must fail, or work again, before an event says so.
pub const DATABASE_EVENT_AFTER: Duration = Duration::from_secs(2);

/// How long the leader tries to remove the data of the last Store or Queue of a database that does not answer.
pub const DATABASE_CLEANUP_MAX: Duration = Duration::from_secs(600);

/// Messages that a pull looks at in a database beyond those it has room for: other pulls may take some, and suspects wait for their turn.
pub const PULL_SPARE_MESSAGES: usize = 32;

/// How often a waiting pull looks for messages whose delay or lease has ended.
pub const DELAYED_CHECK_EVERY: Duration = Duration::from_millis(200);

/// Orders of certificates at once. Issuers limit the requests of one address.
pub(crate) const ACME_ORDERS_MAX: usize = 4;

/// Time for all gateways to learn of a route before the issuer calls it.
pub(crate) const ACME_SPREAD_WAIT: Duration = Duration::from_secs(2);

/// Least time between two looks at the hosts of all apps.
pub(crate) const ACME_PAUSE: Duration = Duration::from_millis(500);

/// Longest time without such a look: the clock may have been set.
pub(crate) const ACME_IDLE_EVERY: Duration = Duration::from_secs(60);

/// Time until the first question whether an order is done. Later ones wait longer.
pub(crate) const ACME_POLL_FIRST: Duration = Duration::from_millis(200);

/// Longest wait for a validation or a certificate. Issuers call from several places, which takes seconds.
pub(crate) const ACME_POLL_MAX: Duration = Duration::from_secs(120);

/// The longest `Retry-After` that is obeyed. The limits of issuers last a week.
pub(crate) const ACME_DEFERRAL_MAX: Duration = Duration::from_secs(7 * 86_400);

/// Longest time between two questions when to renew a certificate. An issuer announces a revocation a day ahead.
pub(crate) const ACME_ASK_EVERY: Duration = Duration::from_secs(6 * 3_600);

/// Shortest such time, whatever the issuer asks for.
pub(crate) const ACME_ASK_MIN: Duration = Duration::from_secs(60);

/// Time for the addresses of a host that `why` shows after a failed order.
pub(crate) const HOST_LOOKUP_MAX: Duration = Duration::from_secs(1);

/// Between two decisions about cron triggers while entries are applied, and between two questions to a worker that does not answer.
pub const CRON_PAUSE: Duration = Duration::from_millis(100);

/// The longest sleep between two decisions about cron triggers: timers do not follow a clock that is set.
pub const CRON_IDLE_EVERY: Duration = Duration::from_secs(5);

/// Until the call of a cron trigger counts as lost with its node. Longer than a network's hiccup, because the call may then run again.
pub const CRON_SILENCE_MAX: Duration = Duration::from_secs(10);

/// Steps of timers in one write: many apps choose midnight.
pub const CRON_BATCH_MAX: usize = 256;

/// Between two entries with nothing but the progress of tasks, however many have run. After a lost node at most this much work is repeated.
pub const JOB_PROGRESS_EVERY: Duration = Duration::from_secs(1);

/// After a question about tasks without an answer, and after steps that could not be written.
pub const JOB_PAUSE: Duration = Duration::from_millis(200);

/// Steps of runs in one entry: those of the widest run, at about 60 bytes each.
pub const JOB_STEPS_MAX: usize = 3_000;

/// Output of a run in one answer, from all its nodes together.
pub const RUN_OUTPUT_BYTES: usize = 512 * 1024;

/// How long a request waits for output of a run.
pub const RUN_OUTPUT_WAIT: Duration = Duration::from_secs(1);

/// The first pause between two rounds of asking its nodes; it grows while they have none.
pub const RUN_OUTPUT_PAUSE: Duration = Duration::from_millis(10);

/// For how long after its last request `shoal node autoscale` counts as running.
pub const NODE_AUTOSCALER_SEEN_FOR: Duration = Duration::from_secs(120);

/// Pause between two rounds in which the leader calls the workers that do not report. Below the time after which their instances move.
pub const RECALL_EVERY: Duration = Duration::from_secs(1);

/// Calls of a round at once. One to a machine that is down takes seconds.
pub const RECALLS_AT_ONCE: usize = 32;

/// How long a request to borrow or renew a Volume waits for the grant. A service needs 2 s and one commit to stop.
pub const GRANT_WAIT_MAX: Duration = Duration::from_secs(3);

/// How long a write waits for a server that has just started on old data to record its release: a few attempts.
pub const OWN_UPGRADE_WAIT_MAX: Duration = Duration::from_secs(5);

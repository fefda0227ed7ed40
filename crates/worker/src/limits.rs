//! Limits of the worker, each with its reason.

use std::time::Duration;

/// Longest line from the supervisor: 4 MiB of certificates, whose line feeds take two bytes each.
pub const SUPERVISOR_LINE_BYTES_MAX: usize = 8 << 20;

/// Messages that wait to be written to the socket between worker and supervisor: enough for a busy start, and few
/// enough to hold when each has 4 MiB of certificates.
pub const SUPERVISOR_LINES_WAITING_MAX: usize = 16;

/// How long a worker with an HTTPS socket waits for its certificates, which the supervisor sends first.
pub const CERTIFICATES_WAIT_MAX: Duration = Duration::from_secs(5);

/// Interval between checks of the expiry of route certificates: warnings count in days.
pub const CERTIFICATE_CHECK_EVERY: Duration = Duration::from_secs(3600);

/// The bytes of an artifact that are read to find a composition. The largest one has under 4 KiB.
pub const COMPOSITION_BYTES_MAX: u64 = 8 << 10;

/// Longest `tracestate` that is forwarded: the minimum that W3C Trace Context asks every system to forward, because
/// clients choose it.
pub const TRACESTATE_BYTES_MAX: usize = 512;

/// Artifacts in one line to the supervisor: 75 bytes each, and a line has room for ten times as many.
pub const DIGESTS_PER_LINE: usize = 80;

/// Shortest interval between two lists of needed code: a rollout of a thousand apps does not cause a thousand lists.
pub const NEEDED_CODE_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// Shortest interval between two load reports, even when queues form all the time.
pub const LOAD_INTERVAL_MIN: Duration = Duration::from_millis(25);

/// The short window of the autoscaler, which shows a step of the load completely after this time.
pub const LOAD_SHORT: Duration = Duration::from_secs(1);

/// The long window: instances are not stopped between two bursts.
pub const LOAD_LONG: Duration = Duration::from_secs(10);

/// Samples of the memory of sandboxes lose two thirds of their weight in this time: one large request among small ones
/// does not change the capacity of an instance, and a lasting change does within seconds.
pub const SANDBOX_MEMORY_WINDOW: Duration = Duration::from_secs(3);

/// The share by which the mean memory of sandboxes may change without a new capacity. Well within the 30 % that the
/// autoscaler leaves free.
pub const CAPACITY_TOLERANCE: f64 = 0.1;

/// Idle time after which a connection for load reports to another server is closed: one overload needs one handshake.
pub const SPARE_CONNECTION_IDLE_MAX: Duration = Duration::from_secs(30);

/// Wait for the first byte of an artifact, while the server sends to other workers: a thousand downloads of 30 MB at 1 Gbit/s.
/// Pings notice a lost server meanwhile.
pub const DOWNLOAD_QUEUE_MAX: Duration = Duration::from_secs(300);

/// A component below this share of a node's processors does not cause CPU pressure.
pub const PRESSURE_SHARE_MIN: f64 = 0.1;

/// How much earlier than the gateway's deadline a sandbox is ended, so that its log names the timeout before the gateway
/// drops the request. Timers have a resolution of 1 ms.
pub const SANDBOX_TIMEOUT_LEAD: Duration = Duration::from_millis(5);

/// How often a request is sent again that its program has refused. Each time it gets a new stream, usually on a new connection.
pub const RESENDS_MAX: u32 = 3;

/// Interval between two writes of the endpoint table: with 5,000 nodes it has 3 MB and changes 50 times a second.
pub const ENDPOINTS_SAVE_EVERY: Duration = Duration::from_secs(5);

/// Timeout for connecting to another node, handshake included: three round trips across an ocean and a busy machine.
/// The request is then sent to another node.
pub const HOP_CONNECT_MAX: Duration = Duration::from_secs(2);

/// Timeout for one request to the control plane.
pub const CONTROL_WAIT_MAX: Duration = Duration::from_secs(10);

/// First delay after a transient failure.
pub const RETRY_WAIT_MIN: Duration = Duration::from_millis(50);

/// Longest delay between retries: a control plane that is back is found within two seconds.
pub const RETRY_WAIT_MAX: Duration = Duration::from_secs(2);

/// The delays between retries after transient failures.
pub fn retry_backoff() -> model::backoff::Backoff {
    model::backoff::Backoff::with_jitter(RETRY_WAIT_MIN, RETRY_WAIT_MAX)
}

/// Attempts of a transiently failing job before its placement is marked as failed: about 15 s with the delays above.
pub const STEP_TRIES_MAX: u32 = 12;

/// Retry delay for code that no instance needs yet: a full disk or an unreachable control plane is not urgent.
pub const PRECOMPILE_RETRY: Duration = Duration::from_secs(60);

/// Concurrent artifact downloads: a Unix socket is faster than the compiler that waits for them.
pub const FETCHES_MAX: usize = 4;

/// Concurrent compile requests to the supervisor; it runs one per core and rejects more than it can queue.
pub const COMPILES_ASKED_MAX: usize = 32;

/// Programs that start at once: opening code blocks a thread, and a probe takes a sandbox.
pub const STARTS_MAX: usize = 8;

/// How long a new program may preload before it replaces a running one: twice the default `resources.timeout`. With a longer
/// timeout, a top level that hangs must not keep an old Secret in use.
pub const PRELOAD_WAIT_MAX: Duration = Duration::from_secs(60);

/// How often a reload asks whether the next attempt of a failed top level is due.
pub const PRELOAD_RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Programs in one report with the reason why they are not preloaded: at most 100 KB. The log has the reasons of the others.
pub const NOT_PRELOADED_REPORTED_MAX: usize = 250;

/// Number of maps that hold the programs of a node: with 10,000 programs a change copies 160 entries.
pub const PROGRAM_SHARDS: usize = 64;

/// How long a failure to open unloaded code is returned to further requests without a retry.
pub const REOPEN_FAILED_FOR: Duration = Duration::from_secs(1);

/// How long a compilation is retried while requests wait for it: the timeout of most of them.
pub const RECOMPILE_WAIT_MAX: Duration = Duration::from_secs(20);

/// Default idle time after which the code of a program is unloaded. Opening it again costs the next request a
/// millisecond, so a minute keeps what is used now and then in memory.
pub const UNLOAD_AFTER: Duration = Duration::from_secs(60);

/// Idle checks per idle time: a program is unloaded at most a quarter later than configured.
pub const IDLE_CHECKS_PER_PERIOD: u32 = 4;

/// Shortest interval between idle checks.
pub const IDLE_CHECK_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// Changes after which a reader that has not kept up reads all apps, which then costs about as much.
pub const CHANGES_KEPT: u64 = 1_024;

/// Bytes of changes that a saved file takes before it is written anew, or as many as it had then if that is more.
pub const JOURNAL_CHANGE_BYTES_MIN: u64 = 64 << 10;

/// While instances start, the longest pause between two reports for each placement. A report names all of them, and costs a tenth of this.
pub const REPORT_PAUSE_PER_PLACEMENT: Duration = Duration::from_micros(10);

/// How long an instance stays callable after it left the routing table: a request may have chosen it just before.
pub const INSTANCE_DRAIN_MIN: Duration = Duration::from_millis(50);

/// The same where gateways of other nodes call the instance: by then they have the new endpoints, and later requests
/// are refused and retried elsewhere.
pub const INSTANCE_DRAIN_REMOTE_MIN: Duration = Duration::from_millis(300);

/// Drain timeout of an instance; the remaining requests are then cancelled. Ten times the default response timeout of a
/// route, and an end for streams without one: the memory of the old revision stays reserved until then, and rollouts
/// wait for it. It does not run while the instance is marked as moved, which nothing waits for.
pub const INSTANCE_DRAIN_MAX: Duration = Duration::from_secs(300);

/// The same for an instance with a Volume. New requests wait for its successor meanwhile.
pub const VOLUME_DRAIN_MAX: Duration = Duration::from_secs(2);

/// Drain timeout of a worker that exits; the supervisor kills it after 35 s.
pub const WORKER_DRAIN_MAX: Duration = Duration::from_secs(30);

/// How long a drained worker waits for other gateways to receive the rest of their responses.
pub const MESH_CLOSE_MAX: Duration = Duration::from_secs(2);

/// How long guests may go on after their responses when the worker exits: after the drain, and before the supervisor
/// kills it.
pub const FINISH_WAIT_MAX: Duration = Duration::from_secs(3);

/// How long a restarted worker prepares its last assignment before it accepts connections, which wait in the accept
/// queue meanwhile.
pub const RESUME_WAIT_MAX: Duration = Duration::from_secs(3);

/// How long after the gateway has opened requests still wait for their Secrets. Each unreachable server delays the Secrets by a
/// connect timeout. Later requests fail at once, so that a load balancer can try another node.
pub const SECRETS_WAIT_MAX: Duration = Duration::from_secs(30);

/// How long the gateway of a new node stays closed until the node has its assignment: one component without capacity
/// there must not keep the node out of service.
pub const FIRST_WAIT_MAX: Duration = Duration::from_secs(30);

/// How long a starting node waits for its assignment to be prepared, and how long the gateway of a new one stays closed
/// meanwhile: the time to compile what a full node runs. The supervisor waits a little longer.
pub const SETTLE_WAIT_MAX: Duration = Duration::from_secs(110);

/// Interval of housekeeping: metrics of a deleted app disappear within it.
pub const HOUSEKEEPING_EVERY: Duration = Duration::from_secs(5);

/// Health changes that may wait for the agent; when the queue is full, the checks wait.
pub const HEALTH_CHANGES_MAX: usize = 64;

/// How long the traffic of a component is kept: long enough to see a release and the time before it.
pub const TRAFFIC_HISTORY_MS: u64 = api::v1::TrafficQuery::HISTORY_MS;

/// Intervals of traffic over all components, about 20 MB. With more than 1,100 busy components the history gets shorter.
pub const TRAFFIC_INTERVALS_MAX: usize = 100_000;

/// The traffic that is reported for all apps at once: enough to tell which of them fail.
pub const TRAFFIC_OVERVIEW_MS: u64 = api::v1::TrafficQuery::OVERVIEW_MS;

/// Components in that report, about 600 kB. Those with the most errors and requests come first.
pub const TRAFFIC_OVERVIEW_COMPONENTS_MAX: usize = 1_000;

/// How long a failed request counts for the health of its app.
pub const FAILURES_WINDOW_MS: u64 = 60_000;

/// The samples with requests that decide whether a component still fails: 20 s of steady traffic.
pub const FAILURES_LATEST_SAMPLES: usize = 4;

/// Components with failures in one report, about 200 bytes each. Those with the most failures come first.
pub const FAILURES_REPORTED_MAX: usize = 200;

/// Consecutive failures after which a component counts as failing: fewer may be one client with invalid requests.
pub const FAILING_REQUESTS_MIN: u64 = 5;

/// Time after a successful response during which a component does not count as failing.
pub const FAILING_AFTER: Duration = Duration::from_secs(30);

/// Queue length for spans: one second of 4,000 requests, at about 700 bytes each. Further spans are dropped and
/// counted.
pub const SPANS_WAITING_MAX: usize = 8_192;

/// Spans in one request to the collector: about 700 KiB of JSON, below the usual limit of 4 MiB.
pub const SPAN_BATCH_MAX: usize = 1_024;

/// How long a batch of spans is collected before it is sent: short enough to look at a live trace.
pub const SPAN_BATCH_WAIT_MAX: Duration = Duration::from_millis(500);

/// A client chooses the host of its request, also an invalid one. This is the longest name of DNS with a port.
pub const SPAN_HOST_BYTES_MAX: usize = 260;

/// The spans in one request of a guest, without compression.
pub const GUEST_SPANS_REQUEST_BYTES_MAX: usize = 1 << 20;

/// The waiting spans of a component at which its further spans are dropped. With the interval above, that is 4 MiB per second. A batch
/// stays below the usual limit of a collector, which is 4 MiB too.
pub const GUEST_SPANS_BYTES_MAX: usize = 2 << 20;

/// The same for all components of a node.
pub const GUEST_SPANS_NODE_BYTES_MAX: usize = 32 << 20;

/// Concurrent requests with the spans of guests, each of another component.
pub const GUEST_SPANS_SENDS_MAX: usize = 16;

/// Attempts to send one batch: with the delays below, a collector may restart or throttle for 15 s.
pub const SPAN_ATTEMPTS_MAX: u32 = 6;

/// Delay before the first retry of a batch; it doubles with each further retry.
pub const OTLP_BACKOFF_MIN: Duration = Duration::from_millis(500);

/// Longest delay between retries, and thus until export resumes after an outage.
pub const OTLP_BACKOFF_MAX: Duration = Duration::from_secs(10);

/// Longest `Retry-After` of the collector that is obeyed; the queue fills meanwhile.
pub const OTLP_RETRY_AFTER_MAX: Duration = Duration::from_secs(60);

/// Bytes of a collector's error message that are logged.
pub const OTLP_MESSAGE_BYTES_MAX: usize = 400;

/// Size of a headers file: more than servers accept by default.
pub const OTLP_HEADERS_BYTES_MAX: usize = 16 << 10;

/// Interval between two log lines about a failing collector.
pub const OTLP_ERROR_LOG_EVERY: Duration = Duration::from_secs(30);

/// How long log lines are collected for a batch: the default of the OpenTelemetry SDKs.
pub const LOG_BATCH_WAIT_MAX: Duration = Duration::from_secs(1);

/// The most parts into which a refused request is split. A line of a full batch is alone in its fourth request.
pub const LOG_REFUSAL_PARTS_MAX: usize = 10;

/// The pause after a refused request, which limits the search for refused lines and their retries to 50 failures per second each.
pub const LOG_REFUSAL_PAUSE: Duration = Duration::from_millis(20);

/// Consecutive refusals until the collector is tested.
pub const LOG_REFUSALS_UNTESTED_MAX: u32 = 16;

/// Consecutive refusals between two successful tests. Each test adds a record to the exported logs.
pub const LOG_REFUSALS_TESTED_MAX: u32 = 256;

/// A throttled batch is split down to this fraction. More parts would make a limit on the request rate worse.
pub const LOG_THROTTLED_PARTS_MAX: usize = 16;

/// How long a batch is retried after status 429 before it is split, and how long a line waits for its last attempt after status 500:
/// two windows of a rate limit per minute, and less than the queue holds.
pub const LOG_THROTTLED_MAX: Duration = Duration::from_secs(120);

/// Timeout for the last spans and log lines when the worker exits.
pub const LAST_EXPORT_MAX: Duration = Duration::from_secs(2);

/// Events that are kept while the control plane is unreachable: about as many as a restart of a full node causes.
pub const EVENTS_KEPT_MAX: usize = 64;

/// Interval between two trap events of a component: one bad release causes one event, not a hundred.
pub const TRAP_EVENT_EVERY: Duration = Duration::from_secs(300);

/// Connections of control planes of other nodes: seven servers with a stream for each follower of a log, and a reserve.
pub const MESH_CONNECTIONS_MAX: usize = 256;

/// Concurrent TLS handshakes with other nodes: each takes a millisecond of CPU time. The oldest silent one is closed
/// for a new one. After a restart of a worker all gateways of the cluster reconnect at once.
pub const MESH_HANDSHAKES_MAX: usize = 256;

/// Connections of gateways of other nodes: one or two for most, in clusters of up to 5,000 nodes of which some never
/// call this one.
pub const GATEWAY_CONNECTIONS_MAX: usize = 8_192;

/// Requests on one connection to another node. A tenth below what it accepts: a stream that has ended here stays open
/// there until its last frame arrives.
pub const HOP_STREAMS_MAX: u32 = gateway::mesh::STREAMS_MAX / 10 * 9;

/// Connections with a small window to one node: 57,600 requests, about three times the client connections of a gateway.
pub const HOP_CONNECTIONS_MAX: usize = 64;

/// A connection takes about a quarter of the CPU time of its requests, so it can keep this many cores busy.
pub const HOP_CORES_PER_LANE: usize = 4;

/// Connections of each window size over which the requests to one node are spread.
pub const HOP_LANES_MAX: usize = 8;

/// Requests on a connection before the next lane is used. They are enough to share their writes.
pub const HOP_STREAMS_PER_LANE: usize = 16;

/// Bytes of one response of another node that may be unread. A body moves one window per round trip: 17 MB/s at 30 ms.
pub const HOP_LARGE_WINDOW_BYTES: u32 = 512 << 10;

/// The same for event streams, and when no large window is left: 2 MB/s at 30 ms.
pub const HOP_SMALL_WINDOW_BYTES: u32 = 64 << 10;

/// Responses with a large window, from all nodes together: slow clients can make a worker hold 128 MiB in them.
pub const HOP_LARGE_WINDOWS_MAX: u32 = 256;

/// Those of one component, so that its long responses leave large windows to others.
pub const HOP_LARGE_WINDOWS_PER_COMPONENT_MAX: u32 = 64;

/// Frame size for responses of other nodes: a quarter of the frame headers that 16 KiB would cost.
pub const HOP_FRAME_BYTES: u32 = 64 << 10;

/// Interval between HTTP/2 pings to a node with requests in flight.
pub const HOP_PING_EVERY: Duration = Duration::from_millis(250);

/// Ping timeout after which a node and all requests to it are lost. A busy machine with two processors may be silent
/// for a second, and new requests avoid such a node because its requests in flight only grow.
pub const HOP_PING_MAX: Duration = Duration::from_secs(2);

/// Idle timeout of a connection to another node: 5,000 nodes do not keep 25 million connections.
pub const HOP_IDLE_MAX: Duration = Duration::from_secs(30);

/// Largest request head from another gateway: the 64 KiB that it accepts from clients, plus its own headers and what
/// HTTP/2 counts per field.
pub const GATEWAY_HEAD_BYTES_MAX: u32 = 96 << 10;

/// Timeout for the request head of a control plane, the same as on the control plane's own ports.
pub const MESH_HEADER_MAX: Duration = Duration::from_secs(30);

/// Interval of keep-alive pings on an idle connection of a control plane: its machine may have failed.
pub const MESH_KEEP_ALIVE_EVERY: Duration = Duration::from_secs(5);

/// Timeout of such a ping.
pub const MESH_KEEP_ALIVE_MAX: Duration = Duration::from_secs(10);

/// Period over which the workers of a cluster renew their certificates after a new authority took over: 5,000 workers
/// cause 2,500 requests per second, a tenth of what one core can sign.
pub const RENEWAL_SPREAD: Duration = Duration::from_secs(2);

/// First retry delay after a failed renewal: a restarting server is back by then.
pub const RENEWAL_RETRY_MIN: Duration = Duration::from_secs(1);

/// Longest delay between failed renewals. After an outage 5,000 workers cause 450 requests per second, which the
/// servers can handle; a worker that was away for days is renewed quickly.
pub const RENEWAL_RETRY_MAX: Duration = Duration::from_secs(15);

/// Interval between checks of the worker's certificate, which lasts a day and is renewed after half of it.
pub const RENEWAL_CHECK_EVERY: Duration = Duration::from_secs(60);

/// Size limit for the secret values passed to the next worker: the limit for all Configs and Secrets of a cluster, with
/// room for keys.
pub const SECRET_HANDOFF_BYTES_MAX: u64 = 256 << 20;

/// Concurrent connections for metrics: a few Prometheus servers and some users. More wait in the accept queue.
pub const METRICS_CONNECTIONS_MAX: usize = 16;

/// Timeout for the head of a metrics request, also between two requests of a connection.
pub const METRICS_HEADER_MAX: Duration = Duration::from_secs(10);

/// Lifetime of a metrics connection: several scrapes, and a limit for slow readers.
pub const METRICS_CONNECTION_LIFE_MAX: Duration = Duration::from_secs(120);

/// Pause after the consumers were brought in line with the assignment, which changes thousands of times while a large node starts.
pub const TRIGGERS_PAUSE: Duration = Duration::from_millis(20);

/// Pause after a pull that failed: a fraction of an election.
pub const PULL_RETRY_PAUSE: Duration = Duration::from_millis(100);

/// How long a pull may take: its wait at the leader and as much again. Shorter than a lease.
pub const PULL_MAX: Duration = Duration::from_secs(2);

/// Pulls that wait at a server for the next message of a busy consumer. Further consumers share a watch.
pub const PULLS_WAITING_MAX: usize = 128;

/// How much of a consumer's response is read for the reason of a failure. It far exceeds the stored reason, so that no secret value is cut before it is redacted.
pub const FAILURE_TEXT_BYTES_MAX: usize = 16 << 10;

/// Pulls under way that are answered at once. With the waiting pulls, they stay below 200 streams of the connection.
pub const PULLS_IMMEDIATE_MAX: usize = 64;

/// Shortest time between two watches of idle consumers. Each lasts a second at most, so about fifty are open.
pub const WATCH_PAUSE: Duration = Duration::from_millis(20);

/// Messages of one consumer whose next attempt is known to need isolation. A forgotten one shares a sandbox once more.
pub const ISOLATED_MAX: usize = 1_024;

/// How long a worker that exits takes to give back the messages that outlasted its drain. Passes beside [`MESH_CLOSE_MAX`].
pub const GIVE_BACK_MAX: Duration = Duration::from_secs(1);

/// Time between two fetches of an issuer's keys, which is how long a withdrawn key is still accepted.
pub const ISSUER_FETCH_EVERY: Duration = Duration::from_secs(300);

/// Least time between two fetches for tokens with unknown keys. Such tokens wait for the fetch.
pub const ISSUER_FETCH_PAUSE: Duration = Duration::from_secs(3);

/// Longest time after a failed fetch.
pub const ISSUER_RETRY_MAX: Duration = Duration::from_secs(60);

/// Time after the first failed fetch. It doubles.
pub const ISSUER_RETRY_MIN: Duration = Duration::from_millis(500);

/// How long the answer to a report about rate limits is worth waiting for.
pub const RATE_ANSWER_MAX: Duration = Duration::from_secs(1);

/// Bytes of broadcasts that wait for one other node. Further ones are refused, unless it is unreachable.
pub const BROADCASTS_UNSENT_BYTES_MAX: usize = 16 << 20;

/// Bytes after which a batch of broadcasts is full. With one more of the largest it stays below what a gateway accepts.
pub const BROADCAST_BATCH_BYTES: usize = 256 << 10;

/// Time for another node to take a batch of broadcasts.
pub const BROADCAST_SENT_MAX: Duration = Duration::from_secs(5);

/// How long the start of a site waits for its earlier versions, which only open tabs need.
pub const EARLIER_SITES_WAIT_MAX: Duration = Duration::from_secs(10);

/// How long a question about the call of a cron trigger waits for its end. Less than the leader waits for an answer.
pub const CRON_ANSWER_WAIT: Duration = Duration::from_secs(2);

/// Until the response to a cron trigger has ended: an endless one would keep all later times from running.
pub const CRON_BODY_MAX: Duration = Duration::from_secs(3_600);

/// A worker that stops stays this long after such a call, so that the result reaches the leader.
pub const CRON_LINGER: Duration = Duration::from_millis(250);

/// How long its result is kept for a new leader: longer than any outage after which a retry would be wanted.
pub const CRON_RESULT_KEPT: Duration = Duration::from_secs(7 * 86_400);

/// How long a question about tasks waits for news. The answer has their progress in any case.
pub const TASK_ANSWER_WAIT: Duration = Duration::from_millis(500);

/// For how long after the last order tasks start. Longer than an election, and half the time until the leader gives the slots to others.
pub const TASK_LEASE: Duration = Duration::from_secs(5);

/// Until a task that found no free sandbox is tried again, which costs no retry.
pub const TASK_ROOM_PAUSE: Duration = Duration::from_millis(100);

/// An order for a node full of instances, each of another run with the most arguments.
pub const TASK_ORDER_BYTES_MAX: usize = 128 * 1024 * 1024;

/// How long a connection to this node's control plane is reused after its last response: well before the control plane closes it.
pub const CONTROL_SOCKET_IDLE_MAX: Duration = Duration::from_secs(4);

/// Unused connections to this node's control plane: the lanes of Stores, heartbeats, reports and some pulls.
pub const CONTROL_SOCKET_IDLE_CONNECTIONS_MAX: usize = 16;

/// Attempts of one task that an outage of a Store excuses. The leader holds tasks back during a long one, so this only ends a loop.
pub const TASK_EXCUSES_MAX: u32 = 10;

/// Output of a run on one node from which its tasks wait for their reader.
pub const RUN_OUTPUT_BYTES: usize = 1024 * 1024;

/// From which that reader is dropped: some guest does not wait.
pub const RUN_OUTPUT_BYTES_MAX: usize = 32 * RUN_OUTPUT_BYTES;

/// Lines are joined into chunks of about this size, which a slow reader acknowledges one by one.
pub const RUN_OUTPUT_CHUNK_BYTES: usize = 16 * 1024;

/// For how long output waits for a reader that does not ask.
pub const RUN_READER_STALL_MAX: Duration = Duration::from_secs(60);

/// The last lines of a failed task, and their bytes: what the state keeps of a text.
pub const TASK_LAST_LINES: (usize, usize) = (20, 2_000);

/// Time between two readings of the node's free memory. Buffers and a compiler grow by less than the margin in it.
pub const MEMORY_READING_EVERY: Duration = Duration::from_millis(200);

/// Readings of the worker's own memory after which it counts as its need: two seconds, far longer than a sandbox takes to end.
pub const QUIET_READINGS_MIN: u32 = 20;

/// Living nodes that each worker probes: in a cluster of four, all others.
pub const PROBED_NODES: usize = 3;

/// The same with the silent ones between them.
pub const PROBED_NODES_MAX: usize = 8;

/// Heartbeats between two probes of a node that answers.
pub const PROBE_EVERY_HEARTBEATS: u32 = 3;

/// The wait for a probe is counted in such steps, so that a stall of this process is not held against the other node.
pub const PROBE_STEP: Duration = Duration::from_millis(250);

/// Steps without an answer after which a node is reported: as long as a request waits for its connection.
pub const PROBE_STEPS_MAX: u32 = 8;

/// Further nodes of its own region that a worker probes. A larger region has several instances of what matters.
pub const PROBED_NEIGHBORS_MAX: usize = 8;

/// Nodes of a region that are asked together once the last one has not answered: a whole zone of it may be lost.
pub const REGION_PROBES_AT_ONCE: usize = 4;

/// Steps after which more nodes of a region are probed: longer than a round trip around the earth.
pub const REGION_PROBE_STEPS: u32 = 2;

/// Time for which a gateway must have had an open request without a gap to count as having streams. A request to a far region is shorter.
pub const STREAM_OPEN_MIN: Duration = Duration::from_secs(2);

/// Components in one report of where requests enter, the busiest first. Every gateway may get requests for all of a cluster.
pub const ENTERED_REPORTED_MAX: usize = 1_000;

/// Between two looks for a server in the own region, while the worker follows one in another.
pub const NEAR_SERVER_SEARCH_EVERY: Duration = Duration::from_secs(2);

/// Between two comparisons of the servers in other regions. Each costs all of them a handshake.
pub const FAR_SERVER_SEARCH_EVERY: Duration = Duration::from_secs(60);

/// A firewall may pass old connections and refuse new ones.
pub const PROBES_PER_CONNECTION: u32 = 4;

/// With less, the code of even a small component may not fit.
pub const DISK_FREE_BYTES_MIN: u64 = 4 << 20;

/// After a failed write the disk counts as full until it has this much more room.
pub const DISK_FREED_BYTES: u64 = 32 << 20;

/// Or until no write has failed for this long: a quota or a read-only mount ends without more room.
pub const DISK_FAULT_AGE_MAX: Duration = Duration::from_secs(600);

/// Between two readings of the free space.
pub const DISK_READING_EVERY: Duration = Duration::from_secs(1);

/// A worker that lives this long has ended a crash loop.
pub const CRASH_LOOP_ENDS_AFTER: Duration = Duration::from_secs(300);

/// How long an assignment waits for the endpoints of its link targets: twice the longest pause of a server between two broadcasts.
pub const LINK_TARGETS_WAIT_MAX: Duration = Duration::from_secs(5);

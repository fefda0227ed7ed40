//! The metrics page for Prometheus: counters, gauges, processes, and the page of the local worker.

use std::{fmt::Write as _, sync::Arc};

use axum::{
    extract::State,
    http::HeaderMap,
    response::{IntoResponse, Response},
};
use consensus::{Health, ReplicationProgress};
use control::views::gauges::{NODE_STATES, failed_runs, instance_counts, node_state};
use storage::{Contents as _, Summary};

use crate::{
    clock,
    context::ServerContext,
    raft::{quorum_contact, tolerance},
    stores::databases::Surveyed,
};

pub(crate) async fn read(State(context): State<Arc<ServerContext>>, headers: HeaderMap) -> Response {
    api::metrics_format::negotiate(&headers, page(&context).await).into_response()
}

/// Omits the page of the local worker if it does not answer.
async fn page(context: &ServerContext) -> String {
    let mut page = context.metrics.counters();
    gauges(context, &mut page);
    group_gauges(context, &mut page).await;
    capacity_gauges(context, &mut page);
    outage_gauges(context, &mut page);
    store_gauges(context, &mut page);
    process_metrics(context, &mut page);
    let own = context.worker_client.workers(&context.state()).into_iter().find(|worker| worker.id == context.replica.node);
    let worker_page = match own {
        Some(own) => context.worker_client.read(&own, api::mesh::METRICS_PATH, "").await.ok(),
        None => Some(Default::default()),
    };
    match worker_page {
        Some(text) => page.push_str(String::from_utf8_lossy(&text).trim_end().trim_end_matches("# EOF")),
        None => tracing::debug!("the local worker did not answer; its metrics are missing"),
    }
    page.push_str("# EOF\n");
    page
}

fn gauges(context: &ServerContext, page: &mut String) {
    let state = context.state();
    let now = clock::now();
    let connected = context.live.node_state(context.replica.node, now) == api::v1::NodeState::Ready;
    gauge(page, "log_index", "Index of the last applied entry", state.index().0);
    let is_writable = *context.replica.consensus.health().borrow() == Health::Working;
    gauge(page, "log_writable", "Whether the disk accepts entries of the log", u64::from(is_writable));
    let unsaved = u64::from(context.replica.consensus.snapshot_error().is_some());
    gauge(page, "log_snapshot_failing", "Whether the last snapshot of the log could not be written", unsaved);
    gauge(page, "apps", "Apps, including those being deleted", state.apps().count() as u64);
    gauge(page, "placements", "Placements in the state", state.placements().count() as u64);
    gauge(page, "artifact_bytes", "Bytes of stored artifacts", context.artifacts.local.bytes());
    let identity = context.identity.current();
    let help = "Expiry time of this server's certificate, in seconds since the Unix epoch";
    gauge(page, "server_certificate_not_after_seconds", help, identity.validity().not_after.0 / 1000);
    if let Ok(validity) = identity.authorities().signing().validity() {
        let help = "Expiry time of the cluster's CA certificate, in seconds since the Unix epoch";
        gauge(page, "ca_not_after_seconds", help, validity.not_after.0 / 1000);
    }
    let help = "Node certificates that a CA rotation waits for, or that were skipped at its end";
    gauge(page, "ca_rotation_waits", help, state.unconfirmed_holders().len() as u64);
    gauge(page, "remote_workers", "Workers of other nodes that follow this server", context.remote_workers.connected() as u64);
    gauge(page, "worker_connected", "Whether the worker of this node has reported within 10 s", u64::from(connected));
}

/// Metrics for alerts: whether the group can write, and how many losses it tolerates.
async fn group_gauges(context: &ServerContext, page: &mut String) {
    let group = tolerance::cluster_status(context).await.group;
    let leads = group.leader == Some(context.replica.node);
    // A disconnected server keeps its last leader.
    let has_leader = group.leader.is_some() && quorum_contact::require_contact(context).is_ok();
    gauge(page, "member_has_leader", "Whether this server leads or has contact with the leader", u64::from(has_leader));
    gauge(page, "member_leads", "Whether this server leads", u64::from(leads));
    gauge(page, "member_votes", "Whether this server votes", u64::from(group.is_voter(context.replica.node)));
    gauge(page, "members_voting", "Servers that vote", group.voter_count() as u64);
    gauge(page, "member_term", "Current Raft term of this server", context.replica.consensus.term());
    let has_stalled = context.replica.consensus.has_recent_stall();
    gauge(page, "member_recent_stall", "Whether this server uses longer Raft timeouts because of a recent stall", u64::from(has_stalled));
    if leads {
        gauge(page, "members_tolerated_losses", "Members that can be lost before writes stop", group.tolerance.losses as u64);
        let behind = group.members.iter().filter_map(|member| Some((member.name.clone(), member.behind?)));
        member_gauges(page, "members_behind", "Log entries that each member lacks", behind);
    }
}

/// The figures of `GET /v1/capacity`.
fn capacity_gauges(context: &ServerContext, page: &mut String) {
    let view = super::capacity::current(context);
    gauge(page, "capacity_memory_bytes", "Memory of the schedulable nodes", view.memory.0);
    gauge(page, "capacity_memory_booked_bytes", "Reserved memory of the schedulable nodes", view.memory_booked.0);
    gauge(page, "capacity_cpu_millis", "CPU of the schedulable nodes", view.cpu);
    gauge(page, "capacity_cpu_booked_millis", "Reserved CPU of the schedulable nodes", view.cpu_booked);
    let pending = view.shortages.iter().map(|shortage| u64::from(shortage.instances)).sum();
    gauge(page, "capacity_pending_instances", "Instances that wait for a node", pending);
    gauge(page, "capacity_nodes_wanted", "Additional nodes needed for the instances that wait for capacity", u64::from(view.nodes_wanted));
    let removable = view.nodes.iter().filter(|node| node.autoscaled && node.needed.is_none()).count();
    gauge(page, "capacity_nodes_removable", "Autoscaled nodes that are not needed while the others stay", removable as u64);
}

/// Only the leader knows the progress of the members.
fn store_lag_gauges(context: &ServerContext, progress: &[ReplicationProgress], page: &mut String) {
    let entries = |member: &ReplicationProgress| member.matched.map_or(0, |index| index + 1);
    let Some(most) = progress.iter().map(entries).max() else { return };
    let behind = progress.iter().map(|member| (context.peers.name(member.id), most - entries(member)));
    member_gauges(page, "store_members_behind", "Entries of the log of Stores, Queues and Volumes that each member lacks", behind);
}

/// Only the leader has the series of all nodes and components: they are many, and a server that is cut off would call all nodes silent.
fn outage_gauges(context: &ServerContext, page: &mut String) {
    gauge(
        page,
        "backup_age_seconds",
        "Time since a snapshot was saved from this server, or else since the cluster began",
        super::snapshot::age_seconds(context),
    );
    let own = procfs::free_disk_bytes(&context.settings.data).map(|free| (context.replica.node, free));
    let mut disks = std::collections::BTreeMap::from_iter(own);
    if crate::liveness::role(&context.replica) == control::views::liveness::Role::Leader {
        let view = context.state_view();
        let load = context.loads.reports.current_of(|_| false, view.now);
        disks.extend(load.reports().filter_map(|report| Some((report.node, report.health.disk_free?))));

        let nodes: Vec<_> = view.state.nodes().filter_map(|node| Some((&node.name, node_state(&view, node)?))).collect();
        let counts = NODE_STATES.map(|state| (label("state", state), nodes.iter().filter(|(_, own)| *own == state).count() as u64));
        labeled_gauges(page, "nodes", "Workers in each state", counts.into_iter());
        let states = nodes.iter().map(|(name, state)| (format!("{},{}", label("node", name), label("state", state)), 1));
        labeled_gauges(page, "node_state", "The state of each worker", states);

        let of = |id: &model::id::ComponentId| {
            format!("namespace=\"{}\",app=\"{}\",component=\"{}\"", id.app.namespace, id.app.name, id.component)
        };
        let counts = instance_counts(&view);
        labeled_gauges(
            page,
            "instances_wanted",
            "Instances that a component should have",
            counts.iter().map(|one| (of(&one.component), one.wanted as u64)),
        );
        labeled_gauges(
            page,
            "instances_ready",
            "Instances of a component that can serve",
            counts.iter().map(|one| (of(&one.component), one.ready as u64)),
        );
        let runs = failed_runs(&view.state).into_iter().map(|(id, has_failed)| (of(&id), u64::from(has_failed)));
        labeled_gauges(page, "last_run_failed", "Whether the last run of a Job or of a cron trigger has failed", runs);
    }
    let state = context.state();
    let disks = disks.into_iter().filter_map(|(node, free)| Some((label("node", &state.node(node)?.name), free)));
    labeled_gauges(page, "node_disk_free_bytes", "Free space in the data directory of a node", disks);
}

fn member_gauges(page: &mut String, name: &str, help: &str, values: impl Iterator<Item = (String, u64)>) {
    labeled_gauges(page, name, help, values.map(|(member, value)| (label("member", &member), value)));
}

fn labeled_gauges(page: &mut String, name: &str, help: &str, values: impl Iterator<Item = (String, u64)>) {
    let _ = write!(page, "# HELP shoal_{name} {help}.\n# TYPE shoal_{name} gauge\n");
    for (labels, value) in values {
        let _ = writeln!(page, "shoal_{name}{{{labels}}} {value}");
    }
}

/// Node names are free text; escaped as OpenMetrics requires.
fn label(name: &str, value: &str) -> String {
    format!("{name}=\"{}\"", value.replace('\\', r"\\").replace('"', r#"\""#).replace('\n', r"\n"))
}

/// Nothing in a cluster without Stores, Queues and Volumes.
fn store_gauges(context: &ServerContext, page: &mut String) {
    let state = context.state();
    // Also after the last Queue was deleted.
    if context.stores.member.is_established() {
        let deleted = context.stores.member.deleted_messages.load(std::sync::atomic::Ordering::Relaxed);
        let name = "shoal_queue_deleted_messages";
        let help = "Messages that were deleted with their topic while this server led the storage group";
        let _ = write!(page, "# HELP {name} {help}.\n# TYPE {name} counter\n{name}_total {deleted}\n");
    }
    if !state.has_stores_or_queues() {
        return;
    }
    let log = context.stores.member.consensus().ok();
    let has_leader = log.as_ref().is_some_and(|log| log.last_quorum_contact().is_some_and(|silence| silence <= log.response_timeout()));
    gauge(
        page,
        "store_has_leader",
        "Whether this server has contact with a majority for the data of Stores, Queues and Volumes",
        u64::from(has_leader),
    );
    let mut stored = provider_gauges(context, &state, page);
    let Some(log) = log else { return };
    gauge(page, "store_leads", "Whether this server leads the storage group", u64::from(log.leadership().borrow().is_leading()));
    gauge(
        page,
        "store_snapshot_failing",
        "Whether the last snapshot of the Stores could not be written",
        u64::from(log.snapshot_error().is_some()),
    );
    gauge(
        page,
        "store_log_writable",
        "Whether the disk accepts writes to the Stores",
        u64::from(*log.health().borrow() == Health::Working),
    );
    store_lag_gauges(context, &log.progress(), page);
    let buckets = state.stores().filter(|store| store.provider.is_none()).flat_map(|store| store.buckets.values().map(|bucket| bucket.id));
    let topics = state.queues().filter(|queue| queue.provider.is_none()).flat_map(|queue| queue.topics.values().map(|topic| topic.id));
    let volumes = state.volumes().filter(|volume| volume.provider.is_none()).map(|volume| volume.bucket);
    buckets.chain(topics).chain(volumes).for_each(|id| stored.add(&log.state().0, id, clock::now()));
    let mut family = |name: &str, help: &str, value: &dyn Fn(&state::BucketRecord) -> u64| {
        let _ = write!(page, "# HELP shoal_store_{name} {help}.\n# TYPE shoal_store_{name} gauge\n");
        for store in state.stores() {
            for (bucket, record) in store.buckets.iter().filter(|(_, record)| stored.0.contains_key(&record.id)) {
                let labels = format!("namespace=\"{}\",store=\"{}\",bucket=\"{bucket}\"", store.id.namespace, store.id.name);
                let _ = writeln!(page, "shoal_store_{name}{{{labels}}} {}", value(record));
            }
        }
    };
    family("keys", "Keys of a bucket", &|bucket| stored.usage(bucket.id).keys);
    family("bytes", "Bytes of a bucket, as counted against its limit", &|bucket| stored.usage(bucket.id).bytes);
    family("max_bytes", "The limit of a bucket", &|bucket| bucket.limits.max_bytes);
    topic_metrics(&state, &stored, page);
    volume_gauges(&state, &stored, page);
}

fn volume_gauges(state: &state::State, stored: &Summary, page: &mut String) {
    let mut family = |name: &str, help: &str, value: &dyn Fn(&state::VolumeRecord) -> u64| {
        let _ = write!(page, "# HELP shoal_volume_{name} {help}.\n# TYPE shoal_volume_{name} gauge\n");
        for volume in state.volumes().filter(|volume| stored.0.contains_key(&volume.bucket)) {
            let _ = writeln!(
                page,
                "shoal_volume_{name}{{namespace=\"{}\",volume=\"{}\"}} {}",
                volume.id.namespace,
                volume.id.name,
                value(volume)
            );
        }
    };
    family("bytes", "Bytes of a Volume, as counted against its limit", &|volume| stored.usage(volume.bucket).bytes);
    family("max_bytes", "The limit of a Volume", &|volume| volume.max_bytes);
}

/// Also returns the numbers of the buckets and topics whose database answers.
fn provider_gauges(context: &ServerContext, state: &state::State, page: &mut String) -> Summary {
    let mut stored = Summary::default();
    for (number, provided) in state.provided().enumerate() {
        if number == 0 {
            page.push_str("# HELP shoal_provider_up Whether this server can use the database of a Store, a Queue or a Volume.\n# TYPE shoal_provider_up gauge\n");
        }
        for (_, id) in &provided.parts {
            context.stores.member.databases.surveyed(state, *id, |surveyed| {
                if let Surveyed::Found(summary) = surveyed {
                    stored.add(summary, *id, clock::now());
                }
            });
        }
        let is_up =
            provided.parts.iter().all(|(_, id)| stored.0.contains_key(id) && context.stores.member.databases.failure(state, *id).is_none());
        let labels = format!("namespace=\"{}\",kind=\"{}\",name=\"{}\"", provided.id.namespace, provided.kind.words()[0], provided.id.name);
        let _ = writeln!(page, "shoal_provider_up{{{labels}}} {}", u8::from(is_up));
    }
    stored
}

fn topic_metrics(state: &state::State, stored: &Summary, page: &mut String) {
    let mut families = [
        ("messages", "gauge", "Messages that a topic holds", Vec::new()),
        ("bytes", "gauge", "Bytes of a topic, as counted against its limit", Vec::new()),
        ("max_bytes", "gauge", "The limit of a topic", Vec::new()),
        ("events", "counter", "Messages of a topic by what happened to them", Vec::new()),
        ("lag", "gauge", "Messages that are due for a consumer and not handled", Vec::new()),
        ("delayed", "gauge", "Messages of a consumer that wait for their delay or for a retry", Vec::new()),
        ("failed_messages", "gauge", "Failed messages that a topic keeps", Vec::new()),
        ("failed_bytes", "gauge", "Bytes of the failed messages of a topic, as counted against their limit", Vec::new()),
        ("failed_expiry_seconds", "gauge", "When the oldest failed message of a topic expires", Vec::new()),
    ];
    let [
        (.., messages),
        (.., bytes),
        (.., max_bytes),
        (.., events),
        (.., lag),
        (.., delayed),
        (.., failed_messages),
        (.., failed_bytes),
        (.., failed_expiry),
    ] = &mut families;
    for (queue, name, topic) in state.queues().flat_map(|queue| queue.topics.iter().map(move |(name, topic)| (queue, name, topic))) {
        if !stored.0.contains_key(&topic.id) {
            continue;
        }
        let labels = format!("namespace=\"{}\",queue=\"{}\",topic=\"{name}\"", queue.id.namespace, queue.id.name);
        let stats = stored.topic_stats(topic.id, crate::clock::now());
        let totals = stats.counters.named().into_iter().chain(stored.bulk_counters(topic.id).named());
        events.extend(totals.map(|(event, count)| (format!("{labels},event=\"{event}\""), count)));
        for (consumer, stats) in &stats.consumers {
            lag.push((format!("{labels},consumer=\"{consumer}\""), stats.lag));
            delayed.push((format!("{labels},consumer=\"{consumer}\""), stats.delayed));
        }
        let failed = stored.failed_stats(topic.id);
        failed_messages.push((labels.clone(), failed.messages));
        failed_bytes.push((labels.clone(), failed.bytes));
        failed_expiry.extend(failed.next_expiry().map(|at| (labels.clone(), at.0 / 1_000)));
        messages.push((labels.clone(), stats.messages));
        bytes.push((labels.clone(), stats.bytes));
        max_bytes.push((labels, topic.limits.max_bytes));
    }
    for (name, kind, help, samples) in families.into_iter().filter(|(.., samples)| !samples.is_empty()) {
        let _ = write!(page, "# HELP shoal_queue_{name} {help}.\n# TYPE shoal_queue_{name} {kind}\n");
        let suffix = if kind == "counter" { "_total" } else { "" };
        for (labels, value) in samples {
            let _ = writeln!(page, "shoal_queue_{name}{suffix}{{{labels}}} {value}");
        }
    }
}

fn gauge(page: &mut String, name: &str, help: &str, value: u64) {
    let _ = write!(page, "# HELP shoal_{name} {help}.\n# TYPE shoal_{name} gauge\nshoal_{name} {value}\n");
}

fn process_metrics(context: &ServerContext, page: &mut String) {
    let worker = context.live.reports().last.get(&context.replica.node).map(|seen| seen.pid);
    let roles = [("supervisor", Some(context.settings.supervisor_pid)), ("control-plane", Some(std::process::id())), ("worker", worker)];
    let usages: Vec<_> = roles.iter().filter_map(|(role, pid)| Some((*role, procfs::process_usage((*pid)?)?))).collect();
    let mut family = |name: &str, kind: &str, suffix: &str, help: &str, value: &dyn Fn(&procfs::Usage) -> String| {
        let _ = write!(page, "# HELP shoal_process_{name} {help}.\n# TYPE shoal_process_{name} {kind}\n");
        for (role, usage) in &usages {
            let _ = writeln!(page, "shoal_process_{name}{suffix}{{process=\"{role}\"}} {}", value(usage));
        }
    };
    family("resident_bytes", "gauge", "", "Resident memory in bytes", &|usage| usage.resident_bytes.to_string());
    family("anonymous_bytes", "gauge", "", "Anonymous resident memory in bytes", &|usage| usage.anonymous_bytes.to_string());
    family("cpu_seconds", "counter", "_total", "Seconds of CPU, user and system", &|usage| usage.cpu_seconds.to_string());
    family("open_files", "gauge", "", "Open files", &|usage| usage.files.to_string());
}

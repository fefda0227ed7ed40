//! The proxies of this node, for reports and metrics.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use antidote::Mutex;
use api::node::{AssignedProgram, FailedTarget};
use logs::LogStore;
use model::{
    id::{ComponentId, RevisionNumber},
    upstream::Upstream,
};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, NoLabelSet},
    metrics::MetricType,
};
use runtime::Runtime;
use rustix::process::{Resource, getrlimit};
use tokio::sync::{Notify, Semaphore};

use super::{
    budget::Budget,
    limits::{NODE_UPLOAD_BYTES_MAX, REPORT_INTERVAL_MIN, UPLOAD_BLOCK_BYTES, node_connections_max},
    proxy::Proxy,
    servers::{ServerSet, Target, TargetCounters, UpstreamContext},
};

type Proxies = BTreeMap<(ComponentId, RevisionNumber), Weak<Proxy>>;

/// The name of a metric, its help text and its value.
type CounterSpec = (&'static str, &'static str, fn(&TargetCounters) -> &AtomicU64);

const COUNTERS: [CounterSpec; 4] = [
    ("upstream_requests", "Attempts to send a request to a target", |counters| &counters.requests),
    ("upstream_failures", "Attempts without a complete response", |counters| &counters.failures),
    ("upstream_connections", "Connections opened for requests", |counters| &counters.connections),
    ("upstream_health_failures", "Failed checks of a target", |counters| &counters.failed_checks),
];

/// Cheap to clone.
#[derive(Clone)]
pub struct Upstreams {
    proxies: Arc<Mutex<Proxies>>,
    changed: Arc<Notify>,
    connections: Arc<Semaphore>,
    upload_memory: Arc<Semaphore>,
    logs: Arc<LogStore>,
}

impl Upstreams {
    pub fn new(logs: Arc<LogStore>) -> Self {
        let connections = Arc::new(Semaphore::new(node_connections_max(getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX))));
        let upload_memory = Arc::new(Semaphore::new(NODE_UPLOAD_BYTES_MAX / UPLOAD_BLOCK_BYTES));
        Self { proxies: Arc::default(), connections, upload_memory, changed: Arc::default(), logs }
    }

    /// Starts the proxy of `assigned`, which checks its targets until it is dropped.
    pub fn start(&self, assigned: &AssignedProgram, upstream: &Upstream, runtime: &Runtime) -> Arc<Proxy> {
        let context = UpstreamContext {
            component: assigned.component.clone(),
            revision: assigned.revision,
            protocol: upstream.protocol,
            check: assigned.health.as_ref().map(|health| health.http.clone()),
            check_host: assigned.health_host.as_ref().and_then(|host| host.parse().ok()),
            connections: Budget::new(self.connections.clone()),
            upload_memory: Budget::new(self.upload_memory.clone()),
            connector: runtime.target_connector(assigned.egress.clone(), upstream.tls.clone()),
            logs: self.logs.clone(),
            changed: self.changed.clone(),
            offers_connection_auth: false.into(),
        };
        let proxy = Arc::new(Proxy::start(upstream, assigned.resources.timeout.duration(), Arc::new(context)));
        self.proxies.lock().insert((assigned.component.clone(), assigned.revision), Arc::downgrade(&proxy));
        proxy
    }

    /// Waits for a change, and returns the targets that fail then.
    pub async fn next_failed_targets(&self) -> Vec<FailedTarget> {
        tokio::time::sleep(REPORT_INTERVAL_MIN).await;
        self.changed.notified().await;
        let failed = self.targets().into_iter().filter_map(|(target, servers)| {
            let error = servers.error(&target)?;
            Some(FailedTarget {
                component: target.context.component.clone(),
                revision: target.context.revision,
                target: target.url.to_string(),
                partial: servers.is_up(&target),
                code: error.code.into(),
                message: error.message,
            })
        });
        let mut failed: Vec<_> = failed.collect();
        failed.sort();
        failed
    }

    fn targets(&self) -> Vec<(Arc<Target>, Arc<ServerSet>)> {
        let mut targets = Vec::new();
        self.proxies.lock().retain(|_, proxy| {
            let Some(proxy) = proxy.upgrade() else { return false };
            targets.extend(proxy.targets.iter().map(|target| (target.clone(), proxy.servers.clone())));
            true
        });
        targets
    }
}

impl fmt::Debug for Upstreams {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Upstreams").finish_non_exhaustive()
    }
}

impl Collector for Upstreams {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let targets = self.targets();
        let mut metric = encoder.encode_descriptor("upstream_up", "Whether a target works from this node", None, MetricType::Gauge)?;
        for (target, servers) in &targets {
            metric.encode_family(&labels(target))?.encode_gauge(&i64::from(servers.is_up(target)))?;
        }
        for (name, help, counter) in COUNTERS {
            let mut metric = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            for (target, _) in &targets {
                metric
                    .encode_family(&labels(target))?
                    .encode_counter::<NoLabelSet, _, f64>(&counter(&target.counters).load(Relaxed), None)?;
            }
        }
        Ok(())
    }
}

fn labels(target: &Target) -> [(&'static str, String); 5] {
    let ComponentId { app, component } = &target.context.component;
    [
        ("namespace", app.namespace.to_string()),
        ("app", app.name.to_string()),
        ("component", component.to_string()),
        ("revision", target.context.revision.0.to_string()),
        ("target", target.url.to_string()),
    ]
}

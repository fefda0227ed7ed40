//! The settings with which a program is created: environment, limits and allowed destinations.

use std::{collections::BTreeMap, fmt, path::PathBuf, sync::Arc, time::Duration};

use model::{
    app::Reuse,
    egress::Egress,
    id::{ComponentId, Name, RevisionNumber},
    quantity::CpuMillis,
    redaction::Redactor,
};
use storage::KeyValue;

use crate::{component_metrics::ComponentMetrics, memory_budget::InstanceMemories, volumes::VolumeMounts};

/// The configuration of a program.
#[derive(Clone)]
pub struct ProgramConfig {
    /// The component.
    pub component: ComponentId,
    /// The revision.
    pub revision: RevisionNumber,
    /// True for the program of a Job, which runs tasks by `wasi:cli/run` and answers no requests. Its limits are per task.
    pub is_task: bool,
    /// Environment variables.
    pub env: BTreeMap<String, String>,
    /// Arguments after the first one, which is the component's name.
    pub args: Vec<String>,
    /// Values of `wasi:config/store`.
    pub config: BTreeMap<String, String>,
    /// Removes the secret values of `env` and `config` from errors and from the log lines of the host.
    pub redactor: Redactor,
    /// Memory limit per sandbox in bytes, for all its memories and tables.
    pub memory_bytes: u64,
    /// Memory limit for all sandboxes of an instance in bytes.
    pub instance_memory_bytes: u64,
    /// The weight of each instance among guests that compute. Above the default it is also a guaranteed rate.
    pub cpu: CpuMillis,
    /// Processor time limit per request. It starts again with every part of the response.
    pub cpu_time: Duration,
    /// Longest time that a request waits for memory of its instance.
    pub queue_wait: Duration,
    /// Maximum number of concurrent requests per instance; as many may wait for memory.
    pub max_in_flight: u32,
    /// Time limit for the start of the response.
    pub timeout: Duration,
    /// Reuse of sandboxes; none for the default of the WASI version.
    pub reuse: Option<Reuse>,
    /// Allowed external destinations.
    pub egress: Egress,
    /// Linked components by link name.
    pub links: BTreeMap<Name, ComponentId>,
    /// It is a middleware, and its link `next` keeps the caller and the host of a request.
    pub has_next: bool,
    /// The port of a program that is its own server.
    pub listen: Option<model::listen::Listen>,
    /// What a component of Spin expects.
    pub spin: Option<model::spin::Spin>,
    /// Linked buckets by link name.
    pub buckets: BTreeMap<Name, Arc<dyn KeyValue>>,
    /// Linked Queues by link name.
    pub queues: BTreeMap<Name, Arc<dyn storage::queue::Topics>>,
    /// Directory with the guest's files, mounted read-only as `/`.
    pub files: Option<PathBuf>,
    /// The Volume and its mounts.
    pub volume: Option<VolumeMounts>,
    /// The metrics of the component.
    pub metrics: Arc<ComponentMetrics>,
    /// The memory of its instances, shared by all programs of the revision.
    pub instances: Arc<InstanceMemories>,
}

impl ProgramConfig {
    /// The Volume at whose gate all output waits.
    pub(crate) fn gate(&self) -> Option<volume::Volume> {
        self.volume.as_ref().map(|mounts| mounts.shared.volume.clone())
    }
}

/// Omits environment and configuration values, which may be secret.
impl fmt::Debug for ProgramConfig {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("ProgramConfig").field("component", &self.component).field("revision", &self.revision).finish_non_exhaustive()
    }
}

//! The interface between the agent and the sandbox runtime.

use std::sync::Arc;

use api::{
    mesh::SamplingQuery,
    node::{AssignedProgram, FailedTarget},
    v1::ProfileStack,
};
use model::{
    Code,
    health::HttpCheck,
    id::{AppId, ComponentId, Digest},
};
use runtime::{ComponentMetricsSnapshot, SandboxUsage, SharedVolume};

use crate::{
    assignment::secrets::{MissingSecret, SecretValues},
    assignment::state::{AssignmentState, ProgramKey},
};

/// Opens code and creates programs. The implementation is [`crate::requests::sandbox_engine::SandboxEngine`]; tests use a stub.
pub trait Engine: Send + Sync + 'static {
    /// Opened code of one artifact, shared by its programs.
    type Code: Send + Sync + 'static;
    /// A program that can answer requests.
    type Program: Send + Sync + 'static;

    /// How many artifacts may be open at once.
    fn codes_max(&self) -> usize;

    /// Whether code of `digest` for this engine is in the store.
    fn has_code(&self, digest: Digest) -> bool;

    /// The number of live sandboxes, and their limit.
    fn sandboxes(&self) -> (u32, u32);

    /// Opens the code of `digest`; `again` when this process has opened it before, which is cheaper.
    fn open(&self, digest: Digest, again: bool) -> impl Future<Output = Result<Self::Code, JobError>> + Send;

    /// Creates a program of opened code with the secret values of its guest. Takes microseconds.
    fn program(&self, code: &Self::Code, assigned: &AssignedProgram, secrets: &SecretValues) -> Result<Arc<Self::Program>, JobError>;

    /// Starts a probe sandbox of `program`.
    fn probe(&self, program: &Arc<Self::Program>) -> impl Future<Output = Result<(), JobError>> + Send;

    /// Sends a health check to the instance `ordinal` of `program`. For an upstream it reads the results of the proxy's checks.
    fn check(&self, program: &Arc<Self::Program>, ordinal: u32, check: &HttpCheck) -> impl Future<Output = CheckOutcome> + Send;

    /// Runs one attempt of a task of a Job. Dropping the future ends the guest.
    fn run_task(_: &Arc<Self::Program>, _: runtime::Task) -> impl Future<Output = TaskOutcome> + Send {
        std::future::ready(TaskOutcome::Failed { how: "cannot run with this engine".to_owned() })
    }

    /// Samples the guests of a component.
    fn profile(&self, _: &SamplingQuery) -> impl Future<Output = std::io::Result<Vec<ProfileStack>>> + Send {
        std::future::ready(Ok(Vec::new()))
    }

    /// Denies all guests these addresses (`HOST:PORT`), in place of those of the last call.
    fn set_egress_deny_list(&self, places: &[String]);

    /// Whether no guest may reach `socket`, because it is one of the cluster itself. It may block.
    fn is_blocked(&self, _: std::net::SocketAddr) -> bool {
        false
    }

    /// Waits until the failing targets of upstreams change, and returns them.
    fn next_failed_targets(&self) -> impl Future<Output = Vec<FailedTarget>> + Send {
        std::future::pending()
    }

    /// Sends calls of guests to other components to `links`.
    fn set_links(&self, _: Arc<dyn runtime::LinkClient>) {}

    /// Sends calls of guests to buckets and topics to `stores`.
    fn set_stores(&self, _: api::store_client::StoreClient) {}

    /// The bucket of the Volume of the program `key`.
    fn volume_bucket(&self, _key: &ProgramKey) -> Option<Arc<dyn storage::KeyValue>> {
        None
    }

    /// Sets the attachment that programs of `key` are created with.
    fn set_volume(&self, _key: &ProgramKey, _: Option<Arc<SharedVolume>>) {}

    /// The attached Volumes, sorted by component and revision.
    fn volumes(&self) -> Vec<(ComponentId, Arc<SharedVolume>)> {
        Vec::new()
    }

    /// Sets the memory that the programs of `apps` have booked on this node.
    fn set_bookings(&self, _: &AssignmentState, _apps: &[AppId]) {}

    /// The most memory that `component` has needed since the last call, for each of its instances.
    fn take_memory_demand(&self, _: &ComponentId) -> u64 {
        0
    }

    /// What all sandboxes hold.
    fn used_memory(&self) -> Option<u64> {
        None
    }

    /// Removes the counters of `component`, which has no program on this node any more.
    fn forget_component(&self, component: &ComponentId);

    /// Bytes held by the sandboxes of one instance of `program`.
    fn held_bytes(&self, program: &Self::Program, ordinal: u32) -> u64;

    /// What limits the requests of an instance besides `maxInFlight`.
    fn room(&self, _: &gateway::Target) -> Option<Box<dyn gateway::Room>> {
        None
    }

    /// The sandboxes of a component that has a program on this node.
    fn sandbox_usage(&self, _: &ComponentId) -> Option<SandboxUsage> {
        None
    }

    /// `program` gets no more requests: frees the sandboxes that it keeps for them.
    fn retire(_: &Self::Program) {}

    /// The program in the runtime, if it runs in sandboxes.
    fn guest(_: &Self::Program) -> Option<&Arc<runtime::Program>> {
        None
    }

    /// Waits until the reason why any program is not preloaded has changed.
    fn preload_changed(&self) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }

    /// Whether `program` has requests, or guests that work on after their response.
    fn is_busy(&self, program: &Arc<Self::Program>) -> bool {
        Arc::strong_count(program) > 1
    }

    /// The counters of every component.
    fn counters(&self) -> Vec<(ComponentId, ComponentMetricsSnapshot)>;
}

/// The result of a health check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CheckOutcome {
    /// The response had a 2xx status and came in time.
    Passed,
    /// The component failed the check.
    Failed {
        /// Follows the name of the check in a message: `which answered 503`.
        how: String,
    },
    /// The node had no capacity for the check, which shows nothing about the component.
    Skipped,
}

/// The result of one attempt of a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TaskOutcome {
    /// The guest ended by itself, with this code.
    Exited(u8),
    Failed {
        /// Follows `task 7` in a message.
        how: String,
    },
    /// The node had no sandbox for it, so it has not begun.
    NoRoom,
}

/// A job failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct JobError {
    pub code: Code,
    pub message: String,
    pub retry: RetryPolicy,
}

/// Whether a job is retried after a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetryPolicy {
    /// The input is invalid: a retry fails the same way.
    Never,
    /// The machine failed, which may pass: a limited number of retries.
    Limited,
    /// The code file is damaged: a limited number of retries, each with code compiled again.
    Recompile,
    /// A server is unreachable or a disk is full: retries without end.
    Always,
}

impl JobError {
    pub fn new(again: RetryPolicy, code: Code, message: impl ToString) -> Self {
        Self { code, message: message.to_string(), retry: again }
    }
}

impl From<MissingSecret> for JobError {
    fn from(missing: MissingSecret) -> Self {
        let again = if matches!(missing, MissingSecret::NotReceived { .. }) { RetryPolicy::Always } else { RetryPolicy::Never };
        Self::new(again, Code::E0303, missing)
    }
}

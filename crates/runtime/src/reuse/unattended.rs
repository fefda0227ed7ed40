//! A request that continues without its client in a concurrent sandbox with `reuse.keepRunning`. No further sandbox or instance can take the
//! other clients, so it leaves its room to them, in the sandbox and in the gateway.

use std::sync::{Arc, atomic::Ordering::SeqCst};

use super::shared_sandbox::SharedSandbox;
use crate::{instance_memory::InstanceMemory, program::Program};

/// Frees the room of the request until it is dropped, at the end of its response.
pub(crate) struct Unattended {
    sandbox: Arc<SharedSandbox>,
    instance: Arc<InstanceMemory>,
}

impl Unattended {
    pub(super) fn new(program: &Program, ordinal: u32, sandbox: Arc<SharedSandbox>) -> Self {
        let instance = program.memory_budget.instances.instance(ordinal, program.memory_budget.bytes);
        sandbox.unattended.fetch_add(1, SeqCst);
        instance.unattended_requests.fetch_add(1, SeqCst);
        sandbox.waker.wake();
        instance.wake_watcher();
        Self { sandbox, instance }
    }
}

impl Drop for Unattended {
    fn drop(&mut self) {
        self.instance.unattended_requests.fetch_sub(1, SeqCst);
        self.sandbox.unattended.fetch_sub(1, SeqCst);
    }
}

//! A request that continues without its client in a concurrent sandbox with `reuse.keepRunning`. No further sandbox or instance can take the
//! other clients, so it leaves its room to them, in the sandbox and in the gateway.

use std::{
    convert::Infallible,
    future::pending,
    sync::{Arc, atomic::Ordering::SeqCst},
};

use tokio_util::sync::CancellationToken;

use super::shared_sandbox::{ResponseWaiter, SharedSandbox};
use crate::{instance_memory::InstanceMemory, program::Program};

/// Counts the request until it is dropped.
struct Unattended {
    sandbox: Arc<SharedSandbox>,
    instance: Arc<InstanceMemory>,
}

/// Frees the room of a request from when its client has left until the future is dropped.
pub(super) async fn free_room(program: &Program, ordinal: u32, waiter: &ResponseWaiter, client_left: CancellationToken) -> Infallible {
    client_left.cancelled().await;
    let instance = program.memory_budget.instances.instance(ordinal, program.memory_budget.bytes);
    let _unattended = waiter.sandbox().map(|sandbox| Unattended::new(sandbox, instance));
    pending().await
}

impl Unattended {
    fn new(sandbox: Arc<SharedSandbox>, instance: Arc<InstanceMemory>) -> Self {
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

//! Servers before release 0.2 have no watch for messages.

use tokio::sync::{Semaphore, SemaphorePermit};

/// Such a server names no `topic` in its answer to a pull. Idle consumers then take turns at the `waiting` pulls.
pub(crate) async fn idle_turn(topic: Option<u64>, waiting: &Semaphore) -> Option<SemaphorePermit<'_>> {
    if topic.is_none() { waiting.acquire().await.ok() } else { None }
}

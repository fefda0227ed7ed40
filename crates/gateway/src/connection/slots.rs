//! Connection slots: limits the number of open connections. Owns eviction when all slots are taken: idle connections
//! are closed, oldest first; must never close a connection itself.

use std::{
    collections::VecDeque,
    sync::{Arc, Weak},
    time::Duration,
};

use antidote::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::{connection::Connection, limits::Limits};

#[derive(Debug)]
pub(crate) struct ConnectionSlots {
    free: Arc<Semaphore>,
    /// Minimum idle time of a connection to be evicted, and the time until the next one is asked.
    idle_min: Duration,
    /// Candidates for eviction, least recently asked first. Some of them are closed.
    open: Mutex<VecDeque<Weak<Connection>>>,
}

impl ConnectionSlots {
    pub(crate) fn new(limits: &Limits) -> Self {
        Self { free: Arc::new(Semaphore::new(limits.connections_max)), idle_min: limits.evict_idle_min, open: Mutex::default() }
    }

    /// A slot for the next connection. While there is none, idle connections are evicted one after the other: clients
    /// that only hold connections open must not keep others out.
    pub(crate) async fn acquire(&self) -> Option<OwnedSemaphorePermit> {
        let mut slot = std::pin::pin!(self.free.clone().acquire_owned());
        let mut wait = Duration::ZERO;
        loop {
            if let Ok(slot) = tokio::time::timeout(wait, &mut slot).await {
                return slot.ok();
            }
            self.evict_one_idle();
            wait = self.idle_min;
        }
    }

    /// Makes `connection` a candidate for eviction.
    pub(crate) fn track(&self, connection: &Arc<Connection>) {
        push_weak(&mut self.open.lock(), connection);
    }

    fn evict_one_idle(&self) {
        let mut open = self.open.lock();
        for _ in 0..open.len() {
            let Some(connection) = open.pop_front().and_then(|connection| connection.upgrade()) else { continue };
            open.push_back(Arc::downgrade(&connection));
            if connection.is_idle_for(self.idle_min) {
                connection.request_eviction();
                return;
            }
        }
    }
}

/// A weak reference keeps the allocation of a closed connection. Such references are removed before the queue grows, so that its
/// length depends on the number of open connections, and not on the number of connections that were ever accepted.
fn push_weak<T>(queue: &mut VecDeque<Weak<T>>, value: &Arc<T>) {
    if queue.len() == queue.capacity() {
        queue.retain(|entry| entry.strong_count() > 0);
        // Twice the length keeps the average cost of a call constant.
        queue.shrink_to(2 * queue.len());
        queue.reserve_exact(queue.len());
    }
    queue.push_back(Arc::downgrade(value));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn closed_connections_do_not_accumulate() {
        let mut queue = VecDeque::new();
        let mut open: Vec<_> = (0..1_000).map(Arc::new).collect();
        open.iter().for_each(|connection| push_weak(&mut queue, connection));
        open.truncate(10);
        (0..10_000).for_each(|number| push_weak(&mut queue, &Arc::new(number)));
        assert!(queue.capacity() <= 4 * open.len(), "{}", queue.capacity());
        assert_eq!(queue.iter().filter_map(Weak::upgrade).collect::<Vec<_>>(), open);
    }
}

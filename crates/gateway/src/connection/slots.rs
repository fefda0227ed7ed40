//! Connection slots: limits the number of open connections. Owns eviction when all slots are taken: idle connections
//! are closed, oldest first; must never close a connection itself.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, PoisonError, Weak},
    time::Duration,
};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::{connection::Connection, limits::Limits};

#[derive(Debug)]
pub(crate) struct ConnectionSlots {
    free: Arc<Semaphore>,
    connections_max: usize,
    /// Minimum idle time of a connection to be evicted, and the time until the next one is asked.
    idle_min: Duration,
    /// Candidates for eviction, least recently asked first. Some of them are closed.
    open: Mutex<VecDeque<Weak<Connection>>>,
}

impl ConnectionSlots {
    pub(crate) fn new(limits: &Limits) -> Self {
        Self {
            free: Arc::new(Semaphore::new(limits.connections_max)),
            connections_max: limits.connections_max,
            idle_min: limits.evict_idle_min,
            open: Mutex::default(),
        }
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
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        if open.len() >= 2 * self.connections_max {
            open.retain(|connection| connection.strong_count() > 0);
        }
        open.push_back(Arc::downgrade(connection));
    }

    fn evict_one_idle(&self) {
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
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

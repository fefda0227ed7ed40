//! The connections of calls. A call takes the first that is free, so one that the database refuses or is slow to open fails nothing.

use std::{collections::VecDeque, sync::Arc};

use antidote::Mutex;
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout},
};

use crate::{
    connection::{Connection, Dialer},
    limits::{IDLE_MAX, RECONNECT_PAUSE},
};

pub(crate) struct Pool {
    dialer: Arc<Dialer>,
    /// One for each connection that is open or being opened.
    slots: Arc<Semaphore>,
    state: Mutex<PoolState>,
    /// Calls get connections in the order in which they came.
    turn: tokio::sync::Mutex<()>,
    changed: Notify,
}

#[derive(Default)]
struct PoolState {
    /// Each since when, the oldest first.
    idle: VecDeque<(Instant, Pooled)>,
    /// Connections of an earlier one may lead to a former primary.
    generation: u64,
    /// Of the last attempt to connect.
    refusal: Option<(Instant, String)>,
}

pub(crate) struct Pooled {
    pub(crate) connection: Connection,
    generation: u64,
    _slot: OwnedSemaphorePermit,
}

impl Pool {
    pub(crate) fn new(dialer: Arc<Dialer>) -> Arc<Self> {
        // The monitor has one.
        let slots = Arc::new(Semaphore::new(dialer.settings.url.connections_max - 1));
        Arc::new(Self { dialer, slots, state: Mutex::default(), turn: Default::default(), changed: Notify::new() })
    }

    /// Has no time limit of its own.
    pub(crate) async fn take(self: &Arc<Self>) -> Pooled {
        let _turn = self.turn.lock().await;
        loop {
            let changed = self.changed.notified();
            let idle = std::iter::from_fn(|| self.state.lock().idle.pop_back()).find(|(_, one)| !one.connection.client.is_closed());
            if let Some((_, pooled)) = idle {
                return pooled;
            }
            self.grow();
            let _ = timeout(RECONNECT_PAUSE, changed).await;
        }
    }

    /// None for a connection that was closed, which makes room for another.
    pub(crate) fn put_back(&self, pooled: Option<Pooled>) {
        let mut state = self.state.lock();
        let current = pooled.filter(|pooled| pooled.generation == state.generation);
        state.idle.extend(current.map(|pooled| (Instant::now(), pooled)));
        self.changed.notify_waiters();
    }

    /// Why the last attempt to connect has failed.
    pub(crate) fn refusal(&self) -> Option<String> {
        self.state.lock().refusal.as_ref().map(|(_, why)| why.clone())
    }

    /// Closes all, those in use when they come back.
    pub(crate) fn clear(&self) {
        let mut state = self.state.lock();
        *state = PoolState { generation: state.generation + 1, ..PoolState::default() };
    }

    /// Leaves unused connections to the other clients of the database.
    pub(crate) fn close_idle(&self) {
        self.state.lock().idle.retain(|(since, _)| since.elapsed() < IDLE_MAX);
    }

    /// Opens a connection in the background, unless there are enough, or one was just refused.
    fn grow(self: &Arc<Self>) {
        let mut state = self.state.lock();
        let Ok(slot) = self.slots.clone().try_acquire_owned() else { return };
        match &mut state.refusal {
            Some((at, _)) if at.elapsed() < RECONNECT_PAUSE => return,
            Some((at, _)) => *at = Instant::now(),
            None => {}
        }
        let (pool, generation) = (self.clone(), state.generation);
        tokio::spawn(async move {
            let connected = pool.dialer.connect().await;
            pool.state.lock().refusal = connected.as_ref().err().map(|why| (Instant::now(), why.clone()));
            pool.put_back(connected.ok().map(|connection| Pooled { connection, generation, _slot: slot }));
        });
    }
}

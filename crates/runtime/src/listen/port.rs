//! The port of one sandbox, shared by its guest and the host.

use std::{
    future::poll_fn,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Poll, Waker},
};

use antidote::Mutex;
use wasmtime_wasi::async_trait;
use wasmtime_wasi_io::poll::Pollable;

use super::{
    limits::OTHER_PORTS_MAX,
    pipe::{self, GuestEnd, HostEnd},
};

pub(crate) struct Port {
    /// `listen.port`.
    pub(crate) number: u16,
    state: Mutex<State>,
    crash: Arc<AtomicBool>,
}

#[derive(Default)]
struct State {
    /// The host connects only when the guest wants a connection, so the backlog has one place.
    unaccepted: Option<GuestEnd>,
    /// The guest has found no connection since the last one arrived.
    is_wanted: bool,
    has_listened: bool,
    is_closed: bool,
    other_numbers: Vec<u16>,
    guest: Option<Waker>,
}

/// A listening socket of the guest. Only those with the number of the port get connections, and all learn of its end.
#[derive(Clone)]
pub(crate) struct Listener {
    port: Arc<Port>,
    is_served: bool,
}

impl Port {
    pub(crate) fn new(number: u16) -> Arc<Self> {
        Arc::new(Self { number, state: Mutex::default(), crash: Arc::default() })
    }

    pub(crate) fn listen(self: &Arc<Self>, number: u16) -> Listener {
        let others = &mut self.state.lock().other_numbers;
        if number != self.number && others.len() < OTHER_PORTS_MAX && !others.contains(&number) {
            others.push(number);
        }
        Listener { port: Arc::clone(self), is_served: number == self.number }
    }

    /// Whether the guest has ever waited for a connection.
    pub(crate) fn has_listened(&self) -> bool {
        self.state.lock().has_listened
    }

    /// Whether the guest waits for a connection now.
    pub(crate) fn is_wanted(&self) -> bool {
        self.state.lock().is_wanted
    }

    /// The other ports that the guest listens on.
    pub(crate) fn other_numbers(&self) -> Vec<u16> {
        self.state.lock().other_numbers.clone()
    }

    /// Call it only while [`Self::is_wanted`].
    pub(crate) fn connect(&self) -> HostEnd {
        let (host, guest) = pipe::connection();
        guest.output.0.reset_after(Arc::clone(&self.crash));
        self.change(|state| (state.unaccepted, state.is_wanted) = (Some(guest), false));
        host
    }

    /// Tells the guest to stop. WASI has no signals.
    pub(crate) fn close(&self) {
        self.change(|state| (state.is_closed, state.unaccepted, state.is_wanted) = (true, None, false));
    }

    /// Resets the connections that the guest has not closed, so that no body looks complete because its connection has ended.
    pub(crate) fn note_crash(&self) {
        self.crash.store(true, Relaxed);
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        change(&mut state);
        let guest = state.guest.take();
        drop(state);
        guest.into_iter().for_each(Waker::wake);
    }
}

impl Listener {
    /// Ready with nothing once the port is closed.
    pub(crate) fn accept(&self) -> Poll<Option<GuestEnd>> {
        let mut state = self.port.state.lock();
        self.poll_ready(&mut state).map(|()| state.unaccepted.take())
    }

    fn poll_ready(&self, state: &mut State) -> Poll<()> {
        if state.is_closed || (self.is_served && state.unaccepted.is_some()) {
            return Poll::Ready(());
        }
        state.is_wanted |= self.is_served;
        state.has_listened |= self.is_served;
        Poll::Pending
    }
}

#[async_trait]
impl Pollable for Listener {
    async fn ready(&mut self) {
        poll_fn(|context| {
            let mut state = self.port.state.lock();
            pipe::remember(&mut state.guest, context.waker());
            self.poll_ready(&mut state)
        })
        .await;
    }
}

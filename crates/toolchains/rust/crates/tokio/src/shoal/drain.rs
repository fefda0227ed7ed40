//! The node stops a program by shutting its listener down. This module reports that as a signal.

use std::{
    future::{Future, pending},
    io,
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Waker},
};

static IS_DRAINING: AtomicBool = AtomicBool::new(false);
static HANDLERS: Mutex<Vec<(Kind, Weak<Mutex<Inbox>>)>> = Mutex::new(Vec::new());

/// What a handler waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    CtrlC,
    Terminate,
    /// Delivered only to a program without a handler of `Terminate`: many programs take a second signal as the order to abort.
    Interrupt,
    /// Never delivered.
    Other,
}

#[derive(Debug)]
pub(crate) struct Handler(Arc<Mutex<Inbox>>);

#[derive(Debug, Default)]
struct Inbox {
    has_signal: bool,
    waker: Option<Waker>,
}

impl Handler {
    pub(crate) fn new(kind: Kind) -> Self {
        let (inbox, mut handlers) = (Arc::default(), HANDLERS.lock().unwrap());
        handlers.retain(|(_, inbox)| inbox.strong_count() > 0);
        handlers.push((kind, Arc::downgrade(&inbox)));
        Self(inbox)
    }

    pub(crate) fn poll(&self, context: &mut Context<'_>) -> Poll<()> {
        let mut inbox = self.0.lock().unwrap();
        inbox.waker = Some(context.waker().clone());
        if std::mem::take(&mut inbox.has_signal) { Poll::Ready(()) } else { Poll::Pending }
    }
}

/// During a drain it never ends, like the `accept` of a listener without clients.
pub(crate) async fn accept<T>(native: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    match native.await {
        Err(error) if begins_with(&error) => pending().await,
        result => result,
    }
}

/// Whether this error of `accept` announces a drain. The first such error sends the signal.
pub(crate) fn begins_with(error: &io::Error) -> bool {
    let is_shut_down = error.kind() == io::ErrorKind::InvalidInput;
    if is_shut_down && !IS_DRAINING.swap(true, Ordering::Relaxed) {
        send_signal();
    }
    is_shut_down
}

fn send_signal() {
    let mut handlers: Vec<_> = HANDLERS.lock().unwrap().iter().filter_map(|(kind, inbox)| Some((*kind, inbox.upgrade()?))).collect();
    let handles_terminate = handlers.iter().any(|(kind, _)| *kind == Kind::Terminate);
    handlers.retain(|(kind, _)| *kind != Kind::Other && !(*kind == Kind::Interrupt && handles_terminate));
    if handlers.is_empty() {
        // The default action of SIGTERM. WASI 0.2 knows only success and failure, and this is no failure.
        std::process::exit(0);
    }
    for (_, inbox) in handlers {
        let waker = std::mem::replace(&mut *inbox.lock().unwrap(), Inbox { has_signal: true, waker: None }).waker;
        waker.into_iter().for_each(Waker::wake);
    }
}

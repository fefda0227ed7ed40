//! Lets one task run a guest and its client in turns. Each wakes the other with every request, and through the executor each of these
//! wakeups would cost a task switch.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    task::{Wake, Waker},
};

use futures_util::task::AtomicWaker;

/// The wakers of both sides.
pub(crate) struct Wakers {
    task: Arc<Task>,
    pub(crate) guest: Side,
    pub(crate) host: Side,
}

pub(crate) struct Side {
    flag: Arc<Flag>,
    pub(crate) waker: Waker,
}

#[derive(Default)]
struct Task {
    is_running: AtomicBool,
    waker: AtomicWaker,
}

struct Flag {
    is_set: AtomicBool,
    task: Arc<Task>,
}

impl Wakers {
    /// Both sides begin as woken.
    pub(crate) fn new() -> Self {
        let task = Arc::<Task>::default();
        let side = || {
            let flag = Arc::new(Flag { is_set: AtomicBool::new(true), task: Arc::clone(&task) });
            Side { waker: Waker::from(Arc::clone(&flag)), flag }
        };
        Self { guest: side(), host: side(), task }
    }

    /// From now on, a wakeup only marks its side.
    pub(crate) fn begin_turn(&self, task: &Waker) {
        self.task.waker.register(task);
        self.task.is_running.store(true, SeqCst);
    }

    /// Wakes the task again if a side is still marked.
    pub(crate) fn end_turn(&self) {
        self.task.is_running.store(false, SeqCst);
        if self.guest.is_woken() || self.host.is_woken() {
            self.task.waker.wake();
        }
    }
}

impl Side {
    pub(crate) fn is_woken(&self) -> bool {
        self.flag.is_set.load(SeqCst)
    }

    /// Clears the mark, and returns whether it was set.
    pub(crate) fn take(&self) -> bool {
        self.flag.is_set.swap(false, SeqCst)
    }
}

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_set.store(true, SeqCst);
        if !self.task.is_running.load(SeqCst) {
            self.task.waker.wake();
        }
    }
}

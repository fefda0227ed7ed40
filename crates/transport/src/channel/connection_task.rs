//! One task for all that hyper runs for a connection. By itself it has one task for the socket, one that takes requests, and one for each
//! request, and these wake each other across threads. Must never run the work of a caller.

use std::{
    future::poll_fn,
    panic::AssertUnwindSafe,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU8, Ordering::SeqCst},
    },
    task::{Context, Poll, Wake, Waker},
};

use futures_util::{FutureExt as _, StreamExt as _, stream::FuturesUnordered, task::AtomicWaker};
use tokio::sync::mpsc;

/// Rounds in one turn of the task, after which other tasks have theirs.
const ROUNDS_MAX: usize = 8;

const ASLEEP: u8 = 0;
const RUNNING: u8 = 1;
const WOKEN: u8 = 2;

type Part = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The executor of one connection. Its task ends when all clones are dropped and all that they were given has ended.
#[derive(Clone)]
pub(super) struct ConnectionTask(mpsc::UnboundedSender<Part>);

/// Wakes the task only while it sleeps: one that is woken in its own turn would be queued again, and wake another thread.
struct Alarm {
    state: AtomicU8,
    task: AtomicWaker,
}

impl ConnectionTask {
    pub(super) fn spawn() -> Self {
        // hyper adds at most two parts for each open stream.
        let (sender, added) = mpsc::unbounded_channel();
        tokio::spawn(run(added));
        Self(sender)
    }
}

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for ConnectionTask {
    fn execute(&self, part: F) {
        // The panic of one request body ends no other stream.
        let part = AssertUnwindSafe(part).catch_unwind().map(drop);
        // The task is gone only with its runtime.
        let _ = self.0.send(Box::pin(part));
    }
}

async fn run(mut added: mpsc::UnboundedReceiver<Part>) {
    let mut parts = FuturesUnordered::new();
    let alarm = Arc::new(Alarm { state: AtomicU8::new(ASLEEP), task: AtomicWaker::new() });
    let waker = Waker::from(alarm.clone());
    poll_fn(|context| {
        alarm.task.register(context.waker());
        for _ in 0..ROUNDS_MAX {
            alarm.state.store(RUNNING, SeqCst);
            if poll_parts(&mut parts, &mut added, &mut Context::from_waker(&waker)).is_ready() {
                return Poll::Ready(());
            }
            if alarm.state.compare_exchange(RUNNING, ASLEEP, SeqCst, SeqCst).is_ok() {
                return Poll::Pending;
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

fn poll_parts(parts: &mut FuturesUnordered<Part>, added: &mut mpsc::UnboundedReceiver<Part>, context: &mut Context<'_>) -> Poll<()> {
    let is_closed = loop {
        match added.poll_recv(context) {
            Poll::Ready(Some(part)) => parts.push(part),
            other => break other.is_ready(),
        }
    };
    while let Poll::Ready(Some(())) = parts.poll_next_unpin(context) {}
    if is_closed && parts.is_empty() { Poll::Ready(()) } else { Poll::Pending }
}

impl Wake for Alarm {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.state.swap(WOKEN, SeqCst) == ASLEEP {
            self.task.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use hyper::rt::Executor as _;
    use tokio::{runtime::Handle, sync::oneshot, task::yield_now};

    use super::*;

    #[tokio::test]
    async fn a_part_that_never_rests_starves_nothing_and_the_task_ends_with_the_last() {
        let task = ConnectionTask::spawn();
        let (stop, stopped) = oneshot::channel::<()>();
        let restless = poll_fn(|context| {
            context.waker().wake_by_ref();
            Poll::<()>::Pending
        });
        task.execute(async {
            tokio::select! {
                _ = stopped => {}
                () = restless => {}
            }
        });
        task.execute(async { panic!("it ends alone") });
        let (sender, receiver) = oneshot::channel();
        task.execute(async { sender.send(()).unwrap() });
        drop(task);
        receiver.await.unwrap();
        assert_eq!(Handle::current().metrics().num_alive_tasks(), 1);
        drop(stop);
        while Handle::current().metrics().num_alive_tasks() > 0 {
            yield_now().await;
        }
    }
}

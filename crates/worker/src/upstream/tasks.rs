//! The tasks that hyper needs for one connection, and how they end.

use std::{future::poll_fn, pin::pin, sync::Arc};

use antidote::Mutex;
use hyper::rt::Executor;
use tokio::{io, runtime::Handle, time::timeout};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{limits::IDLE_TIMEOUT, socket::Socket};

/// Runs the tasks of a connection. Their errors reach the request.
#[derive(Clone, Default)]
pub struct Tasks {
    cancel: CancellationToken,
    tracker: TaskTracker,
    /// Only one task runs at a time. If a GOAWAY arrived while hyper opens a stream, hyper would report that stream as refused even
    /// though the server may process it.
    turn: Arc<Mutex<()>>,
}

/// Ends the tasks when it is dropped.
pub struct TaskGuard {
    pub tasks: Tasks,
    pub ending: Ending,
}

pub enum Ending {
    /// The socket closes, whatever the server does.
    Cancel,
    /// HTTP/2 may still hold the end of an upload whose response was complete, so the connection shuts down in order.
    Flush(Socket),
    /// The socket now belongs to a WebSocket.
    Detach,
}

impl<F: Future<Output: Send> + Send + 'static> Executor<F> for Tasks {
    fn execute(&self, future: F) {
        let turn = self.turn.clone();
        self.tracker.spawn(self.cancel.clone().run_until_cancelled_owned(async move {
            let mut future = pin!(future);
            poll_fn(|cx| {
                let _turn = turn.lock();
                future.as_mut().poll(cx)
            })
            .await
        }));
    }
}

impl Tasks {
    async fn flush(self, mut socket: Socket) {
        self.tracker.close();
        let shut_down = async {
            self.tracker.wait().await;
            // Unread frames would reset the connection, and the server would lose what it has not read yet.
            io::copy(&mut socket, &mut io::sink()).await
        };
        let _ = timeout(IDLE_TIMEOUT, shut_down).await;
        self.cancel.cancel();
    }
}

impl Drop for TaskGuard {
    fn drop(&mut self) {
        match (&self.ending, Handle::try_current()) {
            (Ending::Detach, _) => {}
            (Ending::Flush(socket), Ok(runtime)) => drop(runtime.spawn(self.tasks.clone().flush(socket.clone()))),
            _ => self.tasks.cancel.cancel(),
        }
    }
}

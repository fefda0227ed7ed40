//! Runs a future outside the executor. While the executor has a pending future, it keeps a stream with which other tasks can wake it,
//! and that costs about a dozen host calls per request.

use std::{
    cell::Cell,
    sync::Arc,
    task::{Context, Wake},
};

use futures::future::LocalBoxFuture;

struct Detached(Cell<Option<LocalBoxFuture<'static, ()>>>);

// SAFETY: there is one thread.
unsafe impl Send for Detached {}
// SAFETY: as above.
unsafe impl Sync for Detached {}

/// The current task lasts until `work` is done. `work` may wait only for streams and futures of the host, and must neither spawn
/// nor call JavaScript.
pub fn start(work: impl Future<Output = ()> + 'static) {
    Arc::new(Detached(Cell::new(Some(Box::pin(work))))).wake();
}

impl Wake for Detached {
    fn wake(self: Arc<Self>) {
        let mut work = self.0.take().expect("only events of the host wake the future, one for each wait");
        if work.as_mut().poll(&mut Context::from_waker(&Arc::clone(&self).into())).is_pending() {
            self.0.set(Some(work));
        }
    }
}

//! Blocking tasks on the only thread.

use crate::task::JoinHandle;

/// Runs its function at the latest when it is dropped: a thread would have started it, also if the task is aborted.
struct Deferred<F: FnOnce() -> R, R>(Option<F>);

/// The function runs after its caller has yielded, because it may need a lock or a message from the caller.
#[track_caller]
pub(crate) fn spawn<F, R>(function: F) -> JoinHandle<R>
where
    F: FnOnce() -> R + Send + 'static,
    R: Send + 'static,
{
    let mut deferred = Deferred(Some(function));
    crate::spawn(async move { deferred.finish().expect("a task runs once") })
}

/// Outside the context of the runtime, `blocking_lock` and its relatives are allowed. They still panic if they must wait.
pub(crate) fn run<R>(function: impl FnOnce() -> R) -> R {
    #[cfg(feature = "rt-multi-thread")]
    if crate::runtime::context::current_enter_context().is_entered() {
        return crate::runtime::context::exit_runtime(function);
    }
    function()
}

impl<F: FnOnce() -> R, R> Deferred<F, R> {
    fn finish(&mut self) -> Option<R> {
        self.0.take().map(run)
    }
}

impl<F: FnOnce() -> R, R> Drop for Deferred<F, R> {
    fn drop(&mut self) {
        self.finish();
    }
}

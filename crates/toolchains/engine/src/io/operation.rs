//! The runtime gives each operation a number, and gets exactly one result for it.

use std::{cell::RefCell, collections::BTreeMap, pin::pin};

use futures::{
    channel::oneshot,
    future::{Either, select},
};
use rquickjs::{IntoJs, Undefined};
use wasip3::clocks::monotonic_clock;
use wit_bindgen::spawn_local;

use crate::{
    binding::{Fallible, Object, error_value, export},
    interpreter,
};

/// Resolves when the runtime cancels the operation.
pub type Cancelled = oneshot::Receiver<()>;

thread_local! {
    static RUNNING: RefCell<BTreeMap<u32, oneshot::Sender<()>>> = RefCell::default();
}

pub fn install(host: &Object) {
    export!(host, cancel(id: u32) { drop(RUNNING.with_borrow_mut(|running| running.remove(&id))) });
    export!(host, sleep(id: u32, millis: f64) {
        start(id, async move {
            if millis > 0.0 { monotonic_clock::wait_for((millis * 1e6) as u64).await } else { wit_bindgen::yield_async().await }
            Ok(())
        })
    });
}

/// Runs `work` in the current task.
pub fn start<T: IntoJs<'static> + 'static>(id: u32, work: impl Future<Output = Fallible<T>> + 'static) {
    spawn_local(prepare(id, |cancelled| unless(cancelled, work)));
}

/// For work that ends by itself when it is cancelled, or belongs to another task.
pub fn prepare<T: IntoJs<'static>, F: Future<Output = Fallible<T>>>(
    id: u32,
    work: impl FnOnce(Cancelled) -> F,
) -> impl Future<Output = ()> {
    let (cancel, cancelled) = oneshot::channel();
    RUNNING.with_borrow_mut(|running| running.insert(id, cancel));
    async move {
        let result = work(cancelled).await;
        RUNNING.with_borrow_mut(|running| running.remove(&id));
        match result {
            Ok(value) => interpreter::call("completed", (id, Undefined, value)),
            Err(error) => interpreter::call("completed", (id, error_value(&interpreter::context(), &error.to_string()))),
        }
    }
}

pub async fn unless<T>(cancelled: Cancelled, work: impl Future<Output = Fallible<T>>) -> Fallible<T> {
    match select(cancelled, pin!(work)).await {
        Either::Left(_) => Err("ECANCELED: the operation was cancelled".into()),
        Either::Right((result, _)) => result,
    }
}

//! A watch channel for openraft that wakes its receivers in a fixed order. Tokio's own order is random, so a seed would not repeat.

use std::sync::Arc;

use futures_util::FutureExt as _;
use openraft_rt::watch::{RecvError, SendError, Watch, WatchReceiver, WatchSender};
use tokio::{
    sync::{Notify, watch},
    task::unconstrained,
};

pub(crate) struct OrderedWatch;

#[derive(Clone)]
pub(crate) struct Sender<S> {
    inner: S,
    /// Dropped after `inner`, so that the woken receivers see a closed channel.
    waiters: WakeOnDrop,
}

#[derive(Clone)]
pub(crate) struct Receiver<R> {
    inner: R,
    waiters: Arc<Notify>,
}

#[derive(Clone, Default)]
struct WakeOnDrop(Arc<Notify>);

impl Drop for WakeOnDrop {
    fn drop(&mut self) {
        self.0.notify_waiters();
    }
}

impl Watch for OrderedWatch {
    type Sender<T: Send + Sync> = Sender<watch::Sender<T>>;
    type Receiver<T: Send + Sync> = Receiver<watch::Receiver<T>>;
    type Ref<'a, T: Send + 'a> = watch::Ref<'a, T>;

    fn channel<T: Send + Sync>(first: T) -> (Self::Sender<T>, Self::Receiver<T>) {
        let sender = Sender { inner: watch::Sender::new(first), waiters: WakeOnDrop::default() };
        let receiver = sender.subscribe();
        (sender, receiver)
    }
}

impl<T: Send + Sync> WatchSender<OrderedWatch, T> for Sender<watch::Sender<T>> {
    fn send(&self, value: T) -> Result<(), SendError<T>> {
        self.inner.send(value).map_err(|unsent| SendError(unsent.0))?;
        self.waiters.0.notify_waiters();
        Ok(())
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool {
        let is_modified = self.inner.send_if_modified(modify);
        if is_modified {
            self.waiters.0.notify_waiters();
        }
        is_modified
    }

    fn borrow_watched(&self) -> watch::Ref<'_, T> {
        self.inner.borrow()
    }

    fn subscribe(&self) -> Receiver<watch::Receiver<T>> {
        Receiver { inner: self.inner.subscribe(), waiters: self.waiters.0.clone() }
    }
}

impl<T: Send + Sync> WatchReceiver<OrderedWatch, T> for Receiver<watch::Receiver<T>> {
    async fn changed(&mut self) -> Result<(), RecvError> {
        loop {
            let woken = self.waiters.notified();
            // A task that has used up its turn would see no change, and then wait for one that is past.
            if let Some(changed) = unconstrained(self.inner.changed()).now_or_never() {
                return changed.map_err(|_| RecvError(()));
            }
            woken.await;
        }
    }

    fn borrow_watched(&self) -> watch::Ref<'_, T> {
        self.inner.borrow()
    }

    fn borrow_and_update(&mut self) -> watch::Ref<'_, T> {
        self.inner.borrow_and_update()
    }
}

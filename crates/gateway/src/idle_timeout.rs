//! The idle timeout of an exchange, which is idle only while neither of its bodies moves. Must never know what a body contains.

use std::{
    future::Future as _,
    pin::Pin,
    sync::atomic::{AtomicU64, Ordering},
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::time::{Instant, Sleep};

/// When the last frame of an exchange passed in either direction.
#[derive(Debug)]
pub(crate) struct Activity {
    started: Instant,
    last_frame_micros: AtomicU64,
}

/// The timer of one body. It does not exist until the body is pending for the first time.
#[derive(Debug)]
pub(crate) struct IdleTimeout {
    pub(crate) limit: Duration,
    sleep: Option<Pin<Box<Sleep>>>,
    waiting: bool,
}

impl Activity {
    pub(crate) fn new(started: Instant) -> Self {
        Self { started, last_frame_micros: AtomicU64::new(0) }
    }

    pub(crate) fn record(&self) {
        self.last_frame_micros.store(self.started.elapsed().as_micros() as u64, Ordering::Relaxed);
    }

    fn last_frame(&self) -> Instant {
        self.started + Duration::from_micros(self.last_frame_micros.load(Ordering::Relaxed))
    }
}

impl IdleTimeout {
    pub(crate) fn new(limit: Duration) -> Self {
        Self { limit, sleep: None, waiting: false }
    }

    /// Restarts the timeouts of both bodies after a frame.
    pub(crate) fn reset(&mut self, activity: &Activity) {
        self.waiting = false;
        activity.record();
    }

    /// Ready when neither body had a frame within the limit.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>, activity: &Activity) -> Poll<()> {
        let limit = self.limit;
        if limit == Duration::MAX {
            return Poll::Pending;
        }
        let sleep = self.sleep.get_or_insert_with(|| Box::pin(tokio::time::sleep(limit)));
        if !self.waiting {
            self.waiting = true;
            sleep.as_mut().reset(Instant::now() + limit);
        }
        loop {
            ready!(sleep.as_mut().poll(cx));
            let deadline = activity.last_frame() + limit;
            if deadline <= sleep.deadline() {
                return Poll::Ready(());
            }
            sleep.as_mut().reset(deadline);
        }
    }
}

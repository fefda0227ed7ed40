//! The image of one program, and when an attempt to make it is due.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use antidote::Mutex;
use tokio::{
    sync::{Notify, watch},
    time::Instant,
};

use super::{
    image::{Image, Preloadable},
    limits::{EARLY_CRASH_WITHIN, RENEWAL_INTERVAL_MIN, RETRY_DELAY_MAX, RETRY_DELAY_MIN},
    obstacle::Obstacle,
};
use crate::{capabilities::clocks::SharedClock, error::SandboxError, handler::Handler, logs::SandboxLog};

/// The preloading of one program. Other values of a Secret or Config make another program, which never sees this image.
pub(crate) struct Preload {
    pub(super) component: Preloadable,
    /// The memory of an image holds readings of this clock.
    pub(crate) clock: SharedClock,
    /// `reuse.maxAge`.
    age_max: Option<Duration>,
    log: SandboxLog,
    /// Notified when the obstacle may have changed.
    changed: Arc<Notify>,
    sandboxes: AtomicUsize,
    state: Mutex<State>,
}

/// How a sandbox of a preloading program starts. Counts the sandbox until it is dropped.
pub(crate) struct Origin {
    /// The handler with the image; none for a plain start.
    pub(crate) handler: Option<Arc<Handler>>,
    preload: Arc<Preload>,
    started: Instant,
}

/// A running attempt.
#[derive(Clone)]
pub(crate) struct Attempt {
    /// Requests wait for it, because the program had neither an image nor a warm sandbox when it began.
    pub(super) holds_requests: bool,
    ended: watch::Receiver<Option<SandboxError>>,
}

/// Dropped at the end of an attempt. An error that is sent before fails the requests that wait.
pub(super) type AttemptEnd = watch::Sender<Option<SandboxError>>;

#[derive(Default)]
struct State {
    phase: Phase,
    kept: Option<Kept>,
    /// It stays during a retry.
    obstacle: Option<Obstacle>,
    /// The last delay before a retry.
    delay: Duration,
}

#[derive(Default)]
enum Phase {
    #[default]
    Untried,
    Running(Attempt),
    Ended {
        at: Instant,
        retry_at: Option<Instant>,
    },
}

/// The image from which sandboxes start.
struct Kept {
    image: Image,
    made: Instant,
    used: Instant,
    /// A new sandbox has crashed, so requests prefer to wait for the next image.
    is_suspect: bool,
}

impl Origin {
    /// The sandbox trapped or exited. Right after its start the age of the image may be the cause, such as a timer that has expired, and
    /// every further sandbox would fail too. The next request then makes a new image, at no more cost than a plain start. The cause may
    /// also be the request, so the image stays until it is replaced.
    pub(crate) fn crashed(&self) {
        let mut state = self.preload.state.lock();
        let State { phase: Phase::Ended { at, retry_at }, kept: Some(kept), .. } = &mut *state else { return };
        if self.started.elapsed() <= EARLY_CRASH_WITHIN && self.started >= *at + RETRY_DELAY_MIN && !kept.is_suspect {
            kept.is_suspect = true;
            self.preload.log.write_host_line("a sandbox failed right after its start, so the top level will run again".to_owned());
            *retry_at = Some(Instant::now());
        }
    }
}

impl Drop for Origin {
    fn drop(&mut self) {
        self.preload.sandboxes.fetch_sub(1, Relaxed);
    }
}

impl Attempt {
    /// Waits for its end. Fails if the top level ran out of time, as it would again in a plain start.
    pub(crate) async fn ended(mut self) -> Result<(), SandboxError> {
        let _ = self.ended.changed().await;
        self.ended.borrow().clone().map_or(Ok(()), Err)
    }
}

impl Preload {
    pub(crate) fn new(component: Preloadable, age_max: Option<Duration>, log: SandboxLog, changed: Arc<Notify>) -> Self {
        Self { component, clock: SharedClock::default(), age_max, log, changed, sandboxes: AtomicUsize::new(0), state: Mutex::default() }
    }

    /// Counts a use of the program, and returns the running attempt. If an attempt is due, the caller also gets its end and must run it.
    pub(super) fn attempt(&self, reuses_sandboxes: bool) -> Option<(Attempt, Option<AttemptEnd>)> {
        let (mut state, now) = (self.state.lock(), Instant::now());
        let has_expired = state.kept.take_if(|kept| self.age_max.is_some_and(|age_max| now - kept.made >= age_max)).is_some();
        if let Some(kept) = &mut state.kept {
            kept.used = now;
        }
        // Before the first attempt only the probe can exist, and sandboxes reach their maximum age together with their image.
        let (is_due, has_sandboxes) = match &state.phase {
            Phase::Running(attempt) => return Some((attempt.clone(), None)),
            Phase::Ended { retry_at, .. } if !has_expired => (retry_at.is_some_and(|at| now >= at), self.sandboxes.load(Relaxed) > 0),
            Phase::Untried | Phase::Ended { .. } => (true, false),
        };
        is_due.then(|| {
            let (end, ended) = watch::channel(None);
            let can_serve = state.kept.as_ref().is_some_and(|kept| !kept.is_suspect) || (reuses_sandboxes && has_sandboxes);
            let attempt = Attempt { holds_requests: !can_serve, ended };
            state.phase = Phase::Running(attempt.clone());
            (attempt, Some(end))
        })
    }

    pub(super) fn succeed(&self, image: Image, took: Duration) {
        let (millis, mebibytes) = (took.as_millis(), image.bytes().div_ceil(1 << 20));
        self.log.write_host_line(format!("preloaded: the top level ran in {millis} ms; the image has {mebibytes} MiB"));
        let (mut state, now) = (self.state.lock(), Instant::now());
        state.phase = Phase::Ended { at: now, retry_at: None };
        state.kept = Some(Kept { image, made: now, used: now, is_suspect: false });
        state.obstacle = None;
        self.changed.notify_one();
    }

    pub(super) fn fail(&self, obstacle: Obstacle) {
        let mut state = self.state.lock();
        state.phase = Phase::Ended { at: Instant::now(), retry_at: None };
        if let Some(kept) = &mut state.kept {
            kept.is_suspect = false;
            self.log.write_host_line(format!("the image was not replaced: {obstacle}"));
        } else {
            self.fall_back(&mut state, obstacle);
        }
    }

    /// Has the next request begin to replace the image, which serves until then: a plain start could be too slow for a health check.
    pub(crate) fn renew(&self) {
        let mut state = self.state.lock();
        if let State { phase: Phase::Ended { at, retry_at }, kept: Some(_), .. } = &mut *state
            && at.elapsed() >= RENEWAL_INTERVAL_MIN
        {
            *retry_at = Some(Instant::now());
        }
    }

    /// Drops the image, if there is one.
    pub(super) fn evict(&self) {
        let mut state = self.state.lock();
        let Some(kept) = state.kept.take() else { return };
        // Only an image that has lasted ends the backoff, or a full node would build and evict images in turn.
        if kept.made.elapsed() >= RETRY_DELAY_MAX {
            state.delay = Duration::ZERO;
        }
        self.fall_back(&mut state, Obstacle::NodeFull);
        // The image is unmapped after the lock is released.
        drop(state);
    }

    fn fall_back(&self, state: &mut State, obstacle: Obstacle) {
        self.log.write_host_line(format!("not preloaded: {obstacle}"));
        let delay = (state.delay * 2).clamp(RETRY_DELAY_MIN, RETRY_DELAY_MAX);
        if let Phase::Ended { retry_at, .. } = &mut state.phase {
            *retry_at = (!obstacle.is_permanent()).then(|| Instant::now() + delay);
        }
        state.delay = delay;
        state.obstacle = Some(obstacle);
        self.changed.notify_one();
    }

    /// The origin of a new sandbox.
    pub(crate) fn origin(self: &Arc<Self>) -> Origin {
        let handler = self.state.lock().kept.as_ref().map(|kept| Arc::clone(&kept.image.handler));
        self.sandboxes.fetch_add(1, Relaxed);
        Origin { handler, preload: Arc::clone(self), started: Instant::now() }
    }

    /// The time of the last request, if the program has an image.
    pub(super) fn image_used(&self) -> Option<Instant> {
        self.state.lock().kept.as_ref().map(|kept| kept.used)
    }

    pub(crate) fn has_image(&self) -> bool {
        self.state.lock().kept.is_some()
    }

    pub(super) fn obstacle(&self) -> Option<String> {
        self.state.lock().obstacle.as_ref().map(ToString::to_string)
    }

    pub(super) fn failure(&self) -> Option<SandboxError> {
        if let Some(Obstacle::Failed(error)) = &self.state.lock().obstacle { Some(error.clone()) } else { None }
    }

    pub(super) fn was_tried(&self) -> bool {
        !matches!(self.state.lock().phase, Phase::Untried)
    }
}

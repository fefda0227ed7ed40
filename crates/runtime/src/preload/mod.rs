//! Runs the top level of a program once, and starts its sandboxes copy-on-write from the resulting memory, the *image*.
//! Without an image a program starts plainly. See docs/design/lifecycle.md.

mod attempt;
mod guest;
pub(crate) mod image;
mod limits;
pub(crate) mod node_images;
mod obstacle;
pub(crate) mod state;

use std::sync::Arc;

use self::state::Attempt;
use crate::{error::SandboxError, program::Program, reuse::policy::SandboxMode};

impl Program {
    /// Begins to preload in the instance `ordinal`, if the component asks for it and an attempt is due. Otherwise a request does that.
    /// The future waits for the attempt, which goes on when the future is dropped.
    ///
    /// A first attempt waits for a free CPU, unless a request begins it earlier. Otherwise the top levels of all programs would reach
    /// their timeouts together when a worker restarts.
    pub fn preload(self: &Arc<Self>, ordinal: u32) -> impl Future<Output = ()> + Send + use<> {
        let attempt = |program: Arc<Self>| async move {
            let turns = &program.shared.images.attempt_turns;
            let _turn = if program.has_preload_state() { None } else { program.shared.ending.run_until_cancelled(turns.acquire()).await };
            if !program.shared.ending.is_cancelled()
                && let Some(attempt) = program.running_attempt(ordinal)
            {
                // A failure is in the log.
                let _ = attempt.ended().await;
            }
        };
        let task = self.preload.is_some().then(|| self.shared.tasks.spawn(attempt(Arc::clone(self))));
        async move {
            if let Some(task) = task {
                let _ = task.await;
            }
        }
    }

    /// Whether the top level has crashed or reached a limit in the last attempt, so that a plain start would probably fail too.
    pub fn has_failed_top_level(&self) -> bool {
        self.preload.as_ref().is_some_and(|preload| preload.failure().is_some())
    }

    /// Preloads now if an attempt is due. Fails if the top level has crashed or reached a limit.
    pub(crate) async fn check_top_level(self: &Arc<Self>, ordinal: u32) -> Result<(), SandboxError> {
        if let Some(attempt) = self.attempt_to_await(ordinal) {
            attempt.ended().await?;
        }
        self.preload.as_ref().and_then(|preload| preload.failure()).map_or(Ok(()), Err)
    }

    /// Why the program is not preloaded although it asks for it, as `REASON; FIX`.
    pub fn preload_obstacle(&self) -> Option<String> {
        self.preload.as_ref()?.obstacle()
    }

    /// Whether dropping the program would lose a result of preloading: its image, or its warm sandbox and its backoff.
    pub fn has_preload_state(&self) -> bool {
        self.preload.as_ref().is_some_and(|preload| preload.was_tried())
    }

    /// Whether new sandboxes start from an image.
    pub(crate) fn has_image(&self) -> bool {
        self.preload.as_ref().is_some_and(|preload| preload.has_image())
    }

    /// The attempt that a new request must wait for.
    pub(crate) fn attempt_to_await(self: &Arc<Self>, ordinal: u32) -> Option<Attempt> {
        self.running_attempt(ordinal).filter(|attempt| attempt.holds_requests)
    }

    /// An attempt has its own task, so a client that leaves does not end it.
    fn running_attempt(self: &Arc<Self>, ordinal: u32) -> Option<Attempt> {
        let preload = self.preload.as_ref()?;
        let (running, end) = preload.attempt(self.reuse.policy.mode != SandboxMode::Fresh)?;
        if let Some(end) = end {
            self.shared.tasks.spawn(attempt::run(Arc::clone(self), Arc::clone(preload), ordinal, end));
        }
        Some(running)
    }
}

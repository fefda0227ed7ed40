//! The recent crashes of a program with `reuse.keepRunning`. Its instance stays ready and no request need fail, so a release asks for them.

use std::collections::VecDeque;

use antidote::Mutex;
use tokio::time::Instant;

use super::limits::{CRASHES_KEPT_FOR, CRASHES_KEPT_MAX};

#[derive(Default)]
pub(crate) struct Crashes(Mutex<History>);

#[derive(Default)]
struct History {
    restarts: VecDeque<Instant>,
    /// The faults of the component when the last sandbox started.
    faults: Option<u64>,
}

impl Crashes {
    /// A sandbox starts. Without new `faults`, the node has ended its predecessor, or it has none.
    pub(crate) fn note_start(&self, faults: u64, is_serving: bool) {
        self.with(|history| {
            if history.faults.replace(faults).is_some_and(|before| faults > before) && is_serving {
                history.restarts.push_front(Instant::now());
                history.restarts.truncate(CRASHES_KEPT_MAX);
            }
        });
    }

    pub(super) fn count(&self) -> u32 {
        self.with(|history| history.restarts.len() as u32)
    }

    /// Only for a program that serves: a standby keeps its history for the comparison.
    pub(super) fn forget_old(&self) {
        self.with(|history| history.restarts.retain(|at| at.elapsed() < CRASHES_KEPT_FOR));
    }

    fn with<T>(&self, access: impl FnOnce(&mut History) -> T) -> T {
        access(&mut self.0.lock())
    }
}

//! How long conditions have held, and when a failed command is tried again.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use model::id::ComponentId;

/// The pause after the first failure; it doubles with each further one.
const RETRY_FIRST: Duration = Duration::from_secs(5);

/// A provider that is down for hours is asked this often, and used this soon after it returns.
const RETRY_MAX: Duration = Duration::from_secs(300);

/// Texts are the names of nodes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Condition {
    /// A new machine may end a wait.
    Short,
    Waits(ComponentId),
    Spare(String),
    Needed(String),
    Draining(String),
    Silent(String),
    /// It has a record, and is not drained.
    Undrained(String),
}

#[derive(Debug, Default)]
pub(super) struct Timers {
    since: BTreeMap<Condition, Duration>,
    now: Duration,
}

impl Timers {
    pub(super) fn update(&mut self, holding: BTreeSet<Condition>, now: Duration) {
        let since = |condition: Condition| {
            let since = self.since.get(&condition).copied().unwrap_or(now);
            (condition, since)
        };
        (self.since, self.now) = (holding.into_iter().map(since).collect(), now);
    }

    pub(super) fn now(&self) -> Duration {
        self.now
    }

    pub(super) fn has_lasted(&self, condition: &Condition, time: Duration) -> bool {
        self.since.get(condition).is_some_and(|since| self.now.saturating_sub(*since) >= time)
    }

    pub(super) fn restart(&mut self, condition: &Condition) {
        self.since.remove(condition);
    }
}

#[derive(Debug, Default)]
pub(super) struct Backoff {
    pause: Duration,
    until: Duration,
}

impl Backoff {
    /// Returns the time until the next try. Failures during a pause belong to the one that began it.
    pub(super) fn fail(&mut self, now: Duration) -> Duration {
        if self.is_over(now) {
            self.pause = (self.pause * 2).clamp(RETRY_FIRST, RETRY_MAX);
            self.until = now + self.pause;
        }
        self.until - now
    }

    pub(super) fn is_over(&self, now: Duration) -> bool {
        now >= self.until
    }

    pub(super) fn has_failed(&self) -> bool {
        !self.pause.is_zero()
    }
}

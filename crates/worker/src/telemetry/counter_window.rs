//! Rates from the samples of a growing counter. Pure.

use std::{collections::VecDeque, time::Duration};

use crate::limits::LOAD_LONG;

/// Samples of a growing counter during the last [`LOAD_LONG`].
#[derive(Debug, Default)]
pub(super) struct CounterWindow(VecDeque<(Duration, f64)>);

impl CounterWindow {
    pub(super) fn push(&mut self, at: Duration, total: f64) {
        // The counter was reset.
        if self.0.back().is_some_and(|(_, last)| total < *last) {
            self.0.clear();
        }
        self.0.push_back((at, total));
        // One sample before the window gives the value at its start.
        while self.0.len() > 1 && self.0[1].0 + LOAD_LONG <= at {
            self.0.pop_front();
        }
        if !self.is_growing() {
            self.0.drain(..self.0.len() - 1);
        }
    }

    /// Adds a sample of a counter that has grown by `per_second` since the last one.
    pub(super) fn add_rate(&mut self, at: Duration, per_second: f64) {
        let total = self.0.back().map_or(0.0, |(before, total)| total + per_second * at.saturating_sub(*before).as_secs_f64());
        self.push(at, total);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn is_growing(&self) -> bool {
        self.0.front().map(|(_, total)| total) != self.0.back().map(|(_, total)| total)
    }

    /// The growth during the last `window`, per second. The counter is constant before its first sample.
    pub(super) fn per_second(&self, window: Duration) -> f64 {
        let Some((now, total)) = self.0.back().copied() else { return 0.0 };
        (total - self.total_at(now.saturating_sub(window))) / window.as_secs_f64()
    }

    /// The value at `at`, interpolated between two samples.
    fn total_at(&self, at: Duration) -> f64 {
        let next = self.0.partition_point(|(moment, _)| *moment <= at);
        match (next.checked_sub(1).and_then(|index| self.0.get(index)), self.0.get(next)) {
            (Some((begin, before)), Some((end, after))) => {
                before + (after - before) * (at - *begin).as_secs_f64() / (*end - *begin).as_secs_f64()
            }
            (Some((_, total)), None) | (None, Some((_, total))) => *total,
            (None, None) => 0.0,
        }
    }
}

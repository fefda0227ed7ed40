//! Whether the workers of this node keep dying. Pure.

use std::time::Duration;

use crate::limits::CRASHES_OF_A_LOOP;

/// The ends of workers that nobody asked for, since one has lived long.
#[derive(Debug, Default)]
pub struct Crashes {
    count: u32,
    last: String,
}

impl Crashes {
    /// A worker has ended after `life`: with `status`, or because it was stopped.
    pub fn record(&mut self, life: Duration, status: Option<&str>) {
        if life >= worker::CRASH_LOOP_ENDS_AFTER {
            self.count = 0;
        }
        if let Some(status) = status {
            (self.count, self.last) = (self.count.saturating_add(1), status.to_owned());
        }
    }

    /// What the next worker reports.
    pub fn describe_loop(&self) -> Option<String> {
        (self.count >= CRASHES_OF_A_LOOP).then(|| format!("its worker has died {} times in a row, last with {}", self.count, self.last))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_crashes_without_a_long_life_between_them_are_a_loop() {
        for (seconds, is_loop) in [(&[900, 1][..], false), (&[900, 1, 200], true), (&[1, 1, 1, 900], false), (&[1, 900, 1], false)] {
            let mut crashes = Crashes::default();
            seconds.iter().for_each(|life| crashes.record(Duration::from_secs(*life), Some("signal: 9")));
            crashes.record(Duration::ZERO, None);
            assert_eq!(crashes.describe_loop().is_some(), is_loop, "{seconds:?}");
        }
    }
}

//! A period in which the new revision of a release has had no room for requests.

use model::{gate::Tally, rollout::Gate};
use tokio::time::Instant;

use crate::limits::{OVERLOAD_LASTING, OVERLOAD_REMEMBERED};

#[derive(Debug, Clone, Copy)]
pub(super) struct Overload {
    first: Instant,
    last: Instant,
    turned_away: u32,
    /// Answers of the new revision before `first`.
    answered_before: u32,
}

impl Overload {
    /// Counts a request in `earlier`, or begins a period. `answered` are all answers of the new revision.
    pub(super) fn with_request(earlier: Option<Self>, answered: u32, now: Instant) -> Self {
        let begun = Self { first: now, last: now, turned_away: 0, answered_before: answered };
        let period = earlier.filter(|earlier| earlier.is_recent(now)).unwrap_or(begun);
        Self { last: now, turned_away: period.turned_away.saturating_add(1), ..period }
    }

    pub(super) fn is_recent(self, now: Instant) -> bool {
        now.duration_since(self.last) < OVERLOAD_REMEMBERED
    }

    /// Whether it is no mere burst, and as many failures would fail `gate`.
    pub(super) fn is_lasting(self, gate: &Gate, answered: u32) -> bool {
        let answered = answered.saturating_sub(self.answered_before).saturating_add(self.turned_away);
        self.last.duration_since(self.first) >= OVERLOAD_LASTING
            && Tally { answered, failed: self.turned_away }.exceeds(gate, Tally::default())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use model::rollout::RolloutSpec;

    use super::*;

    #[test]
    fn lasts_while_it_goes_on_above_the_tolerated_share() {
        for (what, pause_seconds, requests, answers_between, is_lasting) in [
            ("every second request", 1, 31, 1, true),
            ("a burst", 1, 30, 0, false),
            ("one in a hundred", 1, 300, 99, false),
            ("now and then", 15, 300, 0, false),
        ] {
            let (start, mut overload, mut answered) = (Instant::now(), None, 100_000);
            for number in 0..requests {
                overload = Some(Overload::with_request(overload, answered, start + Duration::from_secs(pause_seconds * number)));
                answered += answers_between;
            }
            assert_eq!(overload.expect("a request").is_lasting(&RolloutSpec::usual().gate, answered), is_lasting, "{what}");
        }
    }
}

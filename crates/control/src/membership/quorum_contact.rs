//! Whether a server is still in contact with its cluster. A server that is cut off keeps the last known leader, so that
//! alone does not show it. Workers leave a server without contact.

use std::time::Duration;

use consensus::{Health, Profile};

use crate::membership::limits::{CONTACT_ELECTIONS, CONTACT_LOST_MIN};

#[derive(Debug, Clone, Copy)]
pub struct ContactStatus<'a> {
    /// Whether the state lists this server. A removed server is not listed, and neither is one that has not caught up
    /// with its own join.
    pub is_listed: bool,
    pub is_leader: bool,
    /// Whether its log accepts entries.
    pub health: &'a Health,
    /// Time without a leader, or, on the leader, without a majority.
    pub silence: Duration,
}

/// The time left until a server loses contact. `None` if it has.
pub fn remaining(seen: &ContactStatus<'_>, patience: Duration) -> Option<Duration> {
    // A follower that refuses entries has contact, but gets nothing new. A leader that refuses them steps down, and
    // until then no server is in a better state.
    let is_stuck = !seen.is_leader && matches!(seen.health, Health::Refusing { .. });
    if !seen.is_listed || is_stuck { None } else { patience.checked_sub(seen.silence) }
}

/// How long a server of `profile` waits for a leader: longer than an election takes.
pub fn contact_timeout(profile: Profile) -> Duration {
    let election = Duration::from_millis(profile.timing().election_max_ms);
    (election * CONTACT_ELECTIONS).max(CONTACT_LOST_MIN)
}

/// Whether a majority has worked during the `silence` of a server, given that another server accepted a heartbeat `heartbeat_age` ago.
/// After a majority is lost, its leader keeps sending for less than `timeout`, and the followers accept heartbeats for another `timeout`.
pub fn proves_majority(silence: Duration, heartbeat_age: Duration, timeout: Duration) -> bool {
    silence.saturating_sub(heartbeat_age) > 2 * timeout
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contact_timeout_outlasts_elections() {
        for (profile, expected_ms) in [(Profile::Lan, 3_000), (Profile::Cloud, 3_000), (Profile::Wan, 9_000)] {
            assert_eq!(contact_timeout(profile), Duration::from_millis(expected_ms), "{profile:?}");
        }
    }

    #[test]
    fn only_a_heartbeat_well_after_the_loss_of_contact_proves_a_majority() {
        for (silence, age, expected) in [(4, 0, false), (7, 0, true), (60, 55, false), (60, 30, true), (60, 90, false)] {
            let [silence, age, timeout] = [silence, age, 3].map(Duration::from_secs);
            assert_eq!(proves_majority(silence, age, timeout), expected, "{silence:?} {age:?}");
        }
    }

    #[test]
    fn contact_expires_without_leader() {
        let working = Health::Working;
        let refusing = Health::Refusing { message: "the disk is full".to_owned() };
        let ms = Duration::from_millis;
        let check = |is_listed, leads, health: &Health, silence, expected: Option<u64>| {
            let seen = ContactStatus { is_listed, is_leader: leads, health, silence: ms(silence) };
            assert_eq!(remaining(&seen, ms(3_000)), expected.map(ms), "{seen:?}");
        };
        check(true, false, &working, 0, Some(3_000));
        check(true, false, &working, 2_999, Some(1));
        check(true, false, &working, 3_000, Some(0));
        check(true, false, &working, 3_001, None);
        check(true, true, &working, 3_001, None);
        check(false, false, &working, 0, None);
        check(true, false, &refusing, 0, None);
        check(true, true, &refusing, 0, Some(3_000));
    }
}

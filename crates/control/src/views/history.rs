//! Whether a worker may follow a server. A server serves only workers whose position its state contains, so both compare indexes within
//! one history. Only a leader that a majority has confirmed can declare a position lost: any other server may be stale itself.

use api::load::StaleWorker;
use model::history::LogPosition;
use state::State;

use crate::views::limits::REPORT_SEQUENCE_GAP_MAX;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Serve,
    /// The worker keeps what it has, and tries another server.
    Refuse,
    /// The worker discards what it has.
    Lost,
}

/// The position that a server with `state` must ask the leader about; `None` if it serves the worker at once. `held` is the position of the
/// worker. A worker without one would accept any history, so the server's own position is checked.
pub fn question_for_leader(state: &State, held: Option<LogPosition>) -> Option<LogPosition> {
    match held {
        Some(held) => (!state.contains(held)).then_some(held),
        // Without timelines the leader may be of a release that does not know the question.
        None => Some(state.position()).filter(|own| own.timeline.is_some()),
    }
}

/// `leader_contains` answers [`question_for_leader`]. It is `None` if no confirmed leader has answered.
pub fn verdict(held: Option<LogPosition>, leader_contains: Option<bool>) -> Verdict {
    match (held, leader_contains) {
        (None, Some(true)) => Verdict::Serve,
        (Some(_), Some(false)) => Verdict::Lost,
        _ => Verdict::Refuse,
    }
}

/// Whether two reports are of one process. A worker of release 0.3 sends no timeline, so its lost position looks valid once the log has
/// passed it. It stays stale until it restarts.
pub fn is_same_process(known: StaleWorker, next: StaleWorker) -> bool {
    known.pid == next.pid && known.sequence.abs_diff(next.sequence) <= REPORT_SEQUENCE_GAP_MAX
}

#[cfg(test)]
mod tests {
    use model::history::TimelineId;
    use state::{
        Command,
        command::{CommandV1, TIMELINE_SCHEMA},
        limits::TIMELINES_MAX,
    };

    use super::{Verdict::*, *};
    use crate::views::fixture::founded_with;

    /// `state` after one command of each of `leaders`, and a restart from a snapshot.
    fn after(state: &State, leaders: impl IntoIterator<Item = u64>) -> State {
        let mut state = state.clone();
        for leader in leaders {
            let command = state.on_timeline(TimelineId(leader), Command::V1(CommandV1::UpdateStatuses(Vec::new())));
            state.apply(state.index().next(), &command).expect("a valid command");
        }
        State::restore(&mut state.records().map(Ok)).expect("a valid snapshot")
    }

    fn judge(worker: Option<&State>, server: &State, leader: Option<&State>) -> Verdict {
        let held = worker.map(State::position);
        question_for_leader(server, held).map_or(Serve, |asked| verdict(held, leader.map(|leader| leader.contains(asked))))
    }

    #[test]
    fn a_worker_changes_history_only_for_a_confirmed_leader() {
        let copy = after(&founded_with(TIMELINE_SCHEMA), [1, 1]);
        let (lost, level, ahead) = (after(&copy, [1]), after(&copy, [2]), after(&copy, [2, 3, 2, 4]));
        let table = [
            ("elections keep the history", Some(&copy), &ahead, None, Serve),
            ("a leader has led twice", Some(&level), &ahead, None, Serve),
            ("the server lags", Some(&ahead), &copy, Some(&ahead), Refuse),
            ("the cluster is behind the worker", Some(&lost), &copy, Some(&copy), Lost),
            ("it has used the index again", Some(&lost), &level, Some(&level), Lost),
            ("it has overtaken the worker", Some(&lost), &ahead, Some(&ahead), Lost),
            ("no majority", Some(&lost), &ahead, None, Refuse),
            ("the server has the lost history", Some(&level), &lost, Some(&ahead), Refuse),
            ("the same for a new worker", None, &lost, Some(&ahead), Refuse),
            ("a new worker at a server that lags", None, &copy, Some(&ahead), Serve),
        ];
        for (case, worker, server, leader, expected) in table {
            assert_eq!(judge(worker, server, leader), expected, "{case}");
        }
    }

    #[test]
    fn an_older_schema_has_no_timelines_and_compares_indexes() {
        let copy = founded_with(TIMELINE_SCHEMA - 1);
        let later = after(&copy, [1]);
        assert_eq!(later.position().timeline, None);
        assert_eq!(
            [judge(None, &later, None), judge(Some(&copy), &later, None), judge(Some(&later), &copy, Some(&copy))],
            [Serve, Serve, Lost]
        );
    }

    #[test]
    fn the_oldest_timeline_is_forgotten() {
        let first = after(&founded_with(TIMELINE_SCHEMA), [0]);
        let full = after(&first, 1..TIMELINES_MAX as u64);
        assert!(full.contains(first.position()) && !after(&full, [1]).contains(first.position()));
    }
}

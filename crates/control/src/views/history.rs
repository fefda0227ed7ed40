//! Decides how a worker resumes. A server serves only workers whose position its state contains, so both compare indexes within one
//! history. See docs/design/state-and-log.md.

use model::history::LogPosition;
use state::State;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resumption {
    /// The worker gets the changes since its position.
    Resume,
    /// The worker gets its complete assignment.
    Full,
    /// The worker discards what it has, because the cluster has lost that history.
    Reset,
    /// The worker keeps what it has, and tries another server.
    TryAnother,
}

/// Decides for a worker at the position `held`, which `is_local` if it runs on the node of this server. `ask_leader` returns whether a
/// leader that a majority has confirmed contains a position. Only that leader can declare a position lost: any other server may be stale.
pub async fn decide<F: Future<Output = Option<bool>>>(
    state: &State,
    held: Option<LogPosition>,
    is_local: bool,
    ask_leader: impl FnOnce(LogPosition) -> F,
) -> Resumption {
    match held {
        // Without a timeline, the same index may stand for another state.
        Some(held) if state.contains(held) && held.timeline.is_none() => Resumption::Full,
        Some(held) if state.contains(held) => Resumption::Resume,
        Some(held) => match ask_leader(held).await {
            Some(false) => Resumption::Reset,
            Some(true) | None => Resumption::TryAnother,
        },
        // A new local worker knows no other server, and must start without a majority. A leader without timelines cannot be asked.
        None if is_local || state.position().timeline.is_none() => Resumption::Full,
        // A new worker would accept any history, so the position of this server is checked.
        None => match ask_leader(state.position()).await {
            Some(true) => Resumption::Full,
            Some(false) | None => Resumption::TryAnother,
        },
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Poll, Waker};

    use model::history::TimelineId;
    use state::{Command, command::CommandV1, limits::TIMELINES_MAX};

    use super::{Resumption::*, *};
    use crate::views::fixture::{founded, founded_with};

    /// `state` after one command of each of `leaders`, and a restart from a snapshot.
    fn after(state: &State, leaders: impl IntoIterator<Item = u64>) -> State {
        let mut state = state.clone();
        for leader in leaders {
            let command = state.on_timeline(TimelineId(leader), Command::V1(CommandV1::UpdateStatuses(Vec::new())));
            state.apply(state.index().next(), &command).expect("a valid command");
        }
        State::restore(&mut state.records().map(Ok)).expect("a valid snapshot")
    }

    fn judge(worker: Option<&State>, server: &State, leader: Option<&State>) -> Resumption {
        decide_now(worker, server, leader, false)
    }

    fn decide_now(worker: Option<&State>, server: &State, leader: Option<&State>, is_local: bool) -> Resumption {
        let ask_leader = |position| std::future::ready(leader.map(|leader| leader.contains(position)));
        let decision = std::pin::pin!(decide(server, worker.map(State::position), is_local, ask_leader));
        let Poll::Ready(decision) = decision.poll(&mut Context::from_waker(Waker::noop())) else { panic!("nothing waits") };
        decision
    }

    #[test]
    fn only_a_new_local_worker_starts_without_a_majority() {
        let server = after(&founded(), [1]);
        assert_eq!([true, false].map(|is_local| decide_now(None, &server, None, is_local)), [Full, TryAnother]);
    }

    #[test]
    fn a_worker_changes_history_only_for_a_confirmed_leader() {
        let copy = after(&founded(), [1, 1]);
        let (lost, level, ahead) = (after(&copy, [1]), after(&copy, [2]), after(&copy, [2, 3, 2, 4]));
        let table = [
            ("elections keep the history", Some(&copy), &ahead, None, Resume),
            ("a leader has led twice", Some(&level), &ahead, None, Resume),
            ("the server lags", Some(&ahead), &copy, Some(&ahead), TryAnother),
            ("the cluster is behind the worker", Some(&lost), &copy, Some(&copy), Reset),
            ("it has used the index again", Some(&lost), &level, Some(&level), Reset),
            ("it has overtaken the worker", Some(&lost), &ahead, Some(&ahead), Reset),
            ("no majority", Some(&lost), &ahead, None, TryAnother),
            ("the server has the lost history", Some(&level), &lost, Some(&ahead), TryAnother),
            ("the same for a new worker", None, &lost, Some(&ahead), TryAnother),
            ("a new worker at a server that lags", None, &copy, Some(&ahead), Full),
        ];
        for (case, worker, server, leader, expected) in table {
            assert_eq!(judge(worker, server, leader), expected, "{case}");
        }
    }

    #[test]
    fn an_older_schema_has_no_timelines_and_compares_indexes() {
        let copy = founded_with(state::replay::Rule::Timelines.schema() - 1);
        let later = after(&copy, [1]);
        assert_eq!(later.position().timeline, None);
        assert_eq!(
            [judge(None, &later, None), judge(Some(&copy), &later, None), judge(Some(&later), &copy, Some(&copy))],
            [Full, Full, Reset]
        );
    }

    #[test]
    fn the_oldest_timeline_is_forgotten() {
        let first = after(&founded(), [0]);
        let full = after(&first, 1..TIMELINES_MAX as u64);
        assert!(full.contains(first.position()) && !after(&full, [1]).contains(first.position()));
    }
}

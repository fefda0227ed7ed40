//! The processes that report for one node. One identity has one live process: if several report at once, only the machine that has had
//! its address longest counts.
//!
//! After a restart the heartbeats of the old process end; a copied machine and its original send heartbeats alternately.

use std::collections::BTreeMap;

use api::load::ProcessId;
use model::id::Timestamp;

use crate::views::limits::{DUPLICATE_TURN_MILLIS, DUPLICATE_TURNS, PROCESS_ENDED_MILLIS, PROCESSES_MAX};

#[derive(Debug, Default)]
pub(super) struct WorkerProcesses {
    live: BTreeMap<Rank, Process>,
    last: Option<Rank>,
}

/// The lowest counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    /// The same after a restart at the same address.
    pub(super) first_process: ProcessId,
    pub(super) process: ProcessId,
}

#[derive(Debug, Default)]
struct Process {
    address: Option<String>,
    heard_at: Timestamp,
    /// How often it has reported directly after another process.
    turns: u32,
    turn_at: Timestamp,
}

impl WorkerProcesses {
    pub(super) fn record(&mut self, id: Rank, address: Option<&str>, now: Timestamp) {
        self.live.retain(|_, process| now.0.abs_diff(process.heard_at.0) < PROCESS_ENDED_MILLIS);
        let is_alone = self.live.keys().all(|other| *other == id);
        let is_turn = self.last.replace(id) != Some(id);
        let turns = self.take_turns_of_predecessor(id);
        let process = self.live.entry(id).or_insert_with(|| Process { address: address.map(str::to_owned), turns, ..Process::default() });
        process.heard_at = now;
        if is_alone {
            process.turns = 0;
        } else if is_turn && now.0.abs_diff(process.turn_at.0) >= DUPLICATE_TURN_MILLIS {
            process.turns = process.turns.saturating_add(1);
            process.turn_at = now;
        }
        if self.live.len() > PROCESSES_MAX {
            self.live.pop_last();
        }
    }

    /// A restarted worker takes the place of its predecessor at once. In a full list, `id` may be an evicted process instead.
    fn take_turns_of_predecessor(&mut self, id: Rank) -> u32 {
        if self.live.contains_key(&id) || self.live.len() >= PROCESSES_MAX {
            return 0;
        }
        let predecessors = self.live.iter_mut().filter(|(other, _)| other.first_process == id.first_process);
        predecessors.map(|(_, process)| std::mem::take(&mut process.turns)).max().unwrap_or(0)
    }

    /// The process that counts, while several run.
    pub(super) fn original(&self) -> Option<ProcessId> {
        let mut concurrent = self.concurrent().map(|(id, _)| id.process);
        concurrent.next().filter(|_| concurrent.next().is_some())
    }

    /// The message of the fault, while several run.
    pub(super) fn describe(&self) -> Option<String> {
        self.original()?;
        let addresses: Vec<&str> = self.concurrent().filter_map(|(_, process)| process.address.as_deref()).collect();
        let places = if addresses.is_empty() { String::new() } else { format!(" ({})", addresses.join(", ")) };
        Some(format!("several machines run with its identity{places}; only the first is used"))
    }

    pub(super) fn times(&mut self) -> impl Iterator<Item = &mut Timestamp> {
        self.live.values_mut().flat_map(|process| [&mut process.heard_at, &mut process.turn_at])
    }

    fn concurrent(&self) -> impl Iterator<Item = (&Rank, &Process)> {
        self.live.iter().filter(|(_, process)| process.turns >= DUPLICATE_TURNS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each digit is a heartbeat of that process, and each space lets a second pass. Processes 1 and 9 have the same address.
    fn original(heartbeats: &str) -> Option<u64> {
        let mut processes = WorkerProcesses::default();
        for (second, ids) in (1..).zip(heartbeats.split(' ')) {
            for id in ids.bytes().map(|digit| u64::from(digit - b'0')) {
                let rank = Rank { first_process: ProcessId(if id == 9 { 1 } else { id }), process: ProcessId(id) };
                processes.record(rank, None, Timestamp(second * 1_000));
            }
        }
        processes.original().map(|id| id.0)
    }

    #[test]
    fn only_processes_that_keep_alternating_are_duplicates() {
        let table = [
            ("a copy", "1 21 21 21 21 21", Some(1)),
            ("this server hears the copy first", "2 12 12 12 12 12", Some(1)),
            ("the slow pace", "1   21   21   21   21   21", Some(1)),
            ("more copies than are tracked", "1 9876543210 9876543210 9876543210 9876543210 9876543210 9876543210", Some(0)),
            ("the original has stopped", "1 21 21 21 21 21 2 2 2 2 2 2 2", None),
            ("the original restarts", "1 21 21 21 21 21 2 9", Some(9)),
            ("the original returns later", "1 21 21 2 2 2 2 2 2 2 2 92 92 92 92 92", Some(9)),
            ("a copy with the same address", "1 91 91 91 91 91", Some(1)),
            ("a restart at the same address", "1 1 1 1 1 1 9 19 9 9 9 9", None),
            ("a restart", "1 1 1 1 1 1 2 2 2 2 2 2", None),
            ("a restart after the clock was set back", "2 2 2 2 2 2 1 1 1 1 1 1", None),
            ("a crash loop", "1 2 3 4 5 6 7 8", None),
            ("late heartbeats from stalled servers", "1 2 121212121212 2 1212 2", None),
        ];
        for (case, heartbeats, expected) in table {
            assert_eq!(original(heartbeats), expected, "{case}");
        }
    }
}

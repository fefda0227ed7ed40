//! What this worker reports about its disk and about the workers before it.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use api::load::NodeHealth;
use model::id::PlacementId;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use crate::{
    assignment::{
        next_step::PlacementState,
        state::{AgentStatus, AssignmentState},
    },
    limits::{CRASH_LOOP_ENDS_AFTER, DISK_FAULT_AGE_MAX, DISK_FREE_BYTES_MIN, DISK_FREED_BYTES, DISK_READING_EVERY},
    programs::prepare::Job,
};

/// A write that takes this long is a fault. A disk that is merely busy needs a few seconds at most.
const STALL_MAX: Duration = Duration::from_secs(10);

/// The jobs whose last attempt could not write. One that nothing waits for stays, or its instances would be moved back.
#[derive(Debug, Default)]
pub struct FailedWrites(BTreeMap<Job, FailedWrite>);

#[derive(Debug)]
struct FailedWrite {
    at: Instant,
    message: String,
    waiting: Vec<PlacementId>,
    /// At the next reading.
    free_bytes: Option<u64>,
}

impl FailedWrites {
    pub fn insert(&mut self, job: &Job, message: &str, waiting: Vec<PlacementId>) {
        self.0.insert(job.clone(), FailedWrite { at: Instant::now(), message: message.to_owned(), waiting, free_bytes: None });
    }

    pub fn remove(&mut self, job: &Job) {
        self.0.remove(job);
    }

    fn update(&mut self, free_bytes: Option<u64>, now: Instant, health: &mut NodeHealth) {
        let free = free_bytes.unwrap_or(u64::MAX);
        self.0.retain(|_, one| {
            now < one.at + DISK_FAULT_AGE_MAX && free.saturating_sub(*one.free_bytes.get_or_insert(free)) < DISK_FREED_BYTES
        });
        let failure = self.0.values().next().map(|one| format!("it cannot write to its disk (E0406): {}", one.message));
        health.disk_fault = (free < DISK_FREE_BYTES_MIN).then(|| "its disk is full (E0406)".to_owned()).or(failure);
        health.blocked = self.0.values().flat_map(|one| one.waiting.iter().copied()).collect();
        health.disk_free = free_bytes;
    }
}

/// For the first report: a restart does not free the disk.
pub fn of_disk(directory: &std::path::Path) -> NodeHealth {
    let mut health = NodeHealth::default();
    FailedWrites::default().update(procfs::free_disk_bytes(directory), Instant::now(), &mut health);
    health
}

/// A write that does not end counts as failed. It blocks the instances whose code is not on disk yet.
fn add_stall(stalled_for: Duration, assignment: &AssignmentState, health: &mut NodeHealth) {
    use PlacementState::{Absent, Compiling, Fetched, Fetching};
    if stalled_for >= STALL_MAX {
        health.disk_fault = Some("it cannot write to its disk (E0406): a write is stalled".to_owned());
        let waiting = assignment.placements().iter().filter(|(_, local)| matches!(local.state, Absent | Fetching | Fetched | Compiling));
        health.blocked.extend(waiting.map(|(id, _)| *id));
    }
}

/// Runs until the worker ends.
pub async fn follow(
    directory: PathBuf,
    failed: watch::Sender<FailedWrites>,
    stalled_since: watch::Receiver<Option<Instant>>,
    status: watch::Receiver<AgentStatus>,
    health: watch::Sender<NodeHealth>,
) {
    let started_at = Instant::now();
    loop {
        let directory = directory.clone();
        let free = tokio::task::spawn_blocking(move || procfs::free_disk_bytes(&directory)).await.ok().flatten();
        health.send_modify(|health| {
            failed.send_modify(|failed| failed.update(free, Instant::now(), health));
            add_stall(stalled_since.borrow().map_or(Duration::ZERO, |since| since.elapsed()), &status.borrow().assignment, health);
            health.crash_loop.take_if(|_| started_at.elapsed() >= CRASH_LOOP_ENDS_AFTER);
        });
        sleep(DISK_READING_EVERY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_disk_is_a_fault_and_a_slow_disk_is_not() {
        use crate::fixtures::{assignment, place};
        let mut state = AssignmentState::default();
        state.accept(assignment(1, vec![place("hello/web", 1, 7, api::node::Wanted::Run)]).into()).unwrap();
        for (seconds, expected) in [(9, (false, 0)), (10, (true, 1))] {
            let mut health = NodeHealth::default();
            add_stall(Duration::from_secs(seconds), &state, &mut health);
            assert_eq!((health.disk_fault.is_some(), health.blocked.len()), expected);
        }
    }

    #[test]
    fn a_failed_write_counts_until_there_is_more_room_or_it_is_old() {
        for (mebibytes, seconds, expected) in [(21, 1, (true, 1)), (60, 1, (false, 0)), (20, 900, (false, 0)), (1, 900, (true, 0))] {
            let (mut failed, mut health, start) = (FailedWrites::default(), NodeHealth::default(), Instant::now());
            failed.insert(&Job::Fetch(model::id::Digest([1; 32])), "no space", vec![PlacementId(7)]);
            failed.update(Some(20 << 20), start, &mut health);
            failed.update(Some(mebibytes << 20), start + Duration::from_secs(seconds), &mut health);
            assert_eq!((health.disk_fault.is_some(), health.blocked.len()), expected, "{mebibytes} MiB after {seconds} s");
        }
    }
}

//! What a server keeps beside its copy of the stored data, and what no command reads: the leader's clock, and removed data that is not freed yet.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use antidote::Mutex;
use model::id::Timestamp;
use storage::{Garbage, Storage, command::Command};

/// The data was allocated by the consensus thread, and shares the allocator's arena and lock with it. Freeing without pauses would stall that thread too.
const FREE_STEP_PAUSE: Duration = Duration::from_millis(1);

/// Cloned with the state.
#[derive(Debug, Clone, Default)]
pub(crate) struct ReplicaState {
    /// The time in the last command that had one, and when that was applied.
    leader_time: Option<(Timestamp, Instant)>,
    /// Shared by all clones since the last large removal.
    removed: Arc<RemovedData>,
}

/// Outlives every state that has the data, whichever thread drops that last.
#[derive(Debug, Default)]
pub(crate) struct RemovedData(Mutex<Option<Garbage>>);

impl ReplicaState {
    /// Must be called before `command` is applied to `storage`, and its result dropped afterwards.
    pub(crate) fn observe(&mut self, storage: &Storage, command: &Command) -> Option<Arc<RemovedData>> {
        self.leader_time = command.time().map(|at| (at, Instant::now())).or(self.leader_time);
        let garbage = storage.garbage_of(command)?;
        *self.removed.0.lock() = Some(garbage);
        Some(std::mem::take(&mut self.removed))
    }

    pub(crate) fn leader_time(&self, now: Instant) -> Timestamp {
        let advance = |(at, applied): (Timestamp, Instant)| at.0.saturating_add(now.saturating_duration_since(applied).as_millis() as u64);
        Timestamp(self.leader_time.map_or(0, advance))
    }
}

impl Drop for RemovedData {
    fn drop(&mut self) {
        let Some(mut garbage) = self.0.get_mut().take() else { return };
        let free = move || {
            while garbage.free_some() {
                std::thread::sleep(FREE_STEP_PAUSE);
            }
        };
        // Without a thread the memory is freed here.
        let _ = std::thread::Builder::new().name("storage-free".to_owned()).spawn(free);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_leader_time_runs_on_from_the_last_command() {
        let mut replica = ReplicaState::default();
        assert_eq!(replica.leader_time(Instant::now()), Timestamp(0));
        // A new leader may be behind the old one.
        for at in [90_000, 60_000] {
            drop(replica.observe(&Storage::default(), &Command::Expire { at: Timestamp(at) }));
            drop(replica.observe(&Storage::default(), &Command::DropBucket { bucket: 1 }));
            let (_, applied) = replica.leader_time.unwrap();
            assert_eq!(replica.leader_time(applied + Duration::from_secs(2)), Timestamp(at + 2_000));
        }
    }
}

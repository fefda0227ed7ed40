//! Log compaction: triggers snapshots by size, repeats failed ones, and purges the log after each snapshot or when the
//! disk runs short.

use std::{sync::Arc, time::Duration};

use openraft::{AsyncRuntime, RaftMetrics, async_runtime::watch::WatchReceiver};

use crate::{
    blocking::BlockingExecutor,
    health::HealthStatus,
    limits::{FAILED_SNAPSHOT_PAUSE_MS_MAX, SNAPSHOT_RETRY_MS, SNAPSHOT_SEND_MS_MAX, SPACE_CHECK_PAUSE_MS},
    member::Member,
    raft::{AppliedState, RaftOf, Types},
    settings::Tuning,
    snapshot::Snapshots,
};

impl<R: AsyncRuntime> Member<R> {
    pub(crate) async fn snapshot(&self) -> Option<u64> {
        let before = *self.shared.applied.borrow();
        let taken = async {
            loop {
                // openraft ignores the trigger while it builds a snapshot, which may be too old. So the trigger is
                // repeated.
                self.raft.trigger().snapshot().await.ok()?;
                let mut metrics = self.raft.metrics();
                let done = metrics.wait_until(|metrics| metrics.snapshot.as_ref().is_some_and(|id| id.index >= before));
                if let Ok(taken) = R::timeout(Duration::from_millis(SNAPSHOT_RETRY_MS), done).await {
                    return taken.ok()?.snapshot.map(|id| id.index);
                }
            }
        };
        R::timeout(Duration::from_millis(SNAPSHOT_SEND_MS_MAX), taken).await.ok().flatten()
    }
}

/// Runs on every member until openraft stops.
pub(crate) async fn compact_log<R: AsyncRuntime>(
    raft: RaftOf<R>,
    shared: Arc<AppliedState>,
    snapshots: Snapshots,
    status: HealthStatus,
    tuning: Tuning,
    blocking: BlockingExecutor,
) {
    tokio::select! {
        biased;
        () = trigger_snapshots(&raft, &shared) => {}
        () = repeat_failed_snapshots(&raft, &shared) => {}
        () = purge_log(&raft, &snapshots, tuning.log_entries_kept) => {}
        () = keep_headroom::<R>(&shared, &snapshots, &status, blocking) => {}
    }
}

async fn trigger_snapshots<R: AsyncRuntime>(raft: &RaftOf<R>, shared: &AppliedState) {
    let mut due = shared.snapshot_due.subscribe();
    loop {
        // The sender is in `shared`, so neither wait fails.
        drop(due.wait_for(|due| *due).await);
        if raft.trigger().snapshot().await.is_err() {
            return;
        }
        // The flag is cleared when a snapshot begins. openraft ignores the trigger while it builds an earlier one, so
        // it is repeated.
        let begun = async { drop(due.wait_for(|due| !*due).await) };
        let _ = R::timeout(Duration::from_millis(SNAPSHOT_RETRY_MS), begun).await;
    }
}

/// A log without space accepts no entries, so none would trigger the snapshot that lets it be purged.
async fn repeat_failed_snapshots<R: AsyncRuntime>(raft: &RaftOf<R>, shared: &AppliedState) {
    let mut failed = shared.snapshot_failed.subscribe();
    loop {
        // The sender is in `shared`, so neither wait fails.
        drop(failed.wait_for(|failed| *failed).await);
        let mut pause_ms = SNAPSHOT_RETRY_MS;
        while R::timeout(Duration::from_millis(pause_ms), async { drop(failed.wait_for(|failed| !*failed).await) }).await.is_err() {
            if raft.trigger().snapshot().await.is_err() {
                return;
            }
            pause_ms = (2 * pause_ms).min(FAILED_SNAPSHOT_PAUSE_MS_MAX);
        }
    }
}

/// Purges entries that no kept snapshot needs, and entries more than `entries_kept` behind the newest one.
async fn purge_log<R: AsyncRuntime>(raft: &RaftOf<R>, snapshots: &Snapshots, entries_kept: u64) {
    let mut metrics = raft.metrics();
    let mut purgeable = snapshots.purgeable();
    let mut newest = None::<u64>;
    loop {
        tokio::select! {
            biased;
            now = metrics.wait_until(move |metrics| newest_snapshot_index(metrics) > newest) => {
                let Ok(now) = now else { return };
                newest = newest_snapshot_index(&now);
            }
            // The sender is in `snapshots`.
            _ = purgeable.changed() => {}
        }
        // A member that receives a snapshot over a slow link needs the entries after it, or it starts over for ever.
        let by_count = newest.and_then(|newest| newest.checked_sub(entries_kept)).filter(|_| !snapshots.is_sending());
        let upto = by_count.max(Some(*purgeable.borrow_and_update()).filter(|index| *index > 0));
        // openraft skips purged entries and entries that are being sent.
        if let Some(upto) = upto
            && raft.trigger().purge_log(upto).await.is_err()
        {
            return;
        }
    }
}

/// Makes room before the log reaches the reserve of its disk. Looks while the log grows, and when it refuses entries.
async fn keep_headroom<R: AsyncRuntime>(shared: &AppliedState, snapshots: &Snapshots, status: &HealthStatus, blocking: BlockingExecutor) {
    let mut applied = shared.applied.subscribe();
    let mut health = status.subscribe();
    loop {
        tokio::select! {
            biased;
            _ = applied.changed() => {}
            _ = health.changed() => {}
        }
        // A failed member leaves its files alone.
        if status.check().is_ok() && snapshots.is_short_of(0).is_ok_and(|is_short| is_short) {
            let snapshots = snapshots.clone();
            if let Err(error) = blocking.run::<R, _>(move || snapshots.make_room(0)).await.flatten() {
                tracing::warn!(error = %error, "cannot remove the older snapshot");
            }
        }
        R::sleep(Duration::from_millis(SPACE_CHECK_PAUSE_MS)).await;
    }
}

fn newest_snapshot_index<R: AsyncRuntime>(metrics: &RaftMetrics<Types<R>>) -> Option<u64> {
    metrics.snapshot.as_ref().map(|id| id.index)
}

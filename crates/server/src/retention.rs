//! Deletes unreferenced artifacts when the store is full: periodically, and before an upload.

use std::{sync::Arc, time::SystemTime};

use tokio::time::{MissedTickBehavior, interval};

use crate::{artifacts::ArtifactStore, limits::ARTIFACT_SWEEP_EVERY, raft::replica::Replica};

pub(crate) async fn run(replica: Replica, artifacts: Arc<ArtifactStore>) {
    let mut ticks = interval(ARTIFACT_SWEEP_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = replica.stop.cancelled() => return,
            _ = ticks.tick() => sweep(&replica, &artifacts).await,
        }
    }
}

/// Deletes unreferenced artifacts if the store is full.
pub(crate) async fn sweep(replica: &Replica, artifacts: &Arc<ArtifactStore>) {
    if !artifacts.is_full() {
        return;
    }
    let replica = replica.clone();
    let artifacts = artifacts.clone();
    let swept = tokio::task::spawn_blocking(move || {
        let referenced = replica.state().artifacts();
        artifacts.sweep(|digest| referenced.contains(digest), SystemTime::now())
    });
    match swept.await {
        Ok(Ok(0)) => tracing::warn!("the artifact store is full, and all artifacts are in use"),
        Ok(Ok(removed)) => tracing::info!(artifacts.removed = removed, "deleted unreferenced artifacts"),
        Ok(Err(error)) => tracing::error!(error = %error, "cannot delete artifacts"),
        Err(error) => tracing::error!(error = %error, "cannot delete artifacts"),
    }
}

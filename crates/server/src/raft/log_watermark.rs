//! Saves the index of the log and the other servers, so that the next start detects a log that was restored from an old copy.
//! `bootstrap::founding` decides when to write, and evaluates the file.

use std::path::PathBuf;

use bootstrap::founding::{log_watermark::WatermarkRecorder, membership_check::LogWatermark, node_facts::server_addresses};
use tokio::time::Instant;

use crate::{limits::WATERMARK_CHECK_EVERY, raft::replica::Replica};

/// Saves the servers when they change and the index periodically, until the process stops.
pub(crate) async fn run(replica: Replica, data: PathBuf) {
    let mut applied = replica.consensus.applied_index();
    let mut recorder = WatermarkRecorder::new(LogWatermark::read(&data).ok().flatten().unwrap_or_default());
    loop {
        let index = *applied.borrow_and_update();
        let servers = server_addresses(&replica.state()).into_iter().filter(|server| server.node != replica.node).collect();
        if let Some(watermark) = recorder.update(index, servers, Instant::now()) {
            let data = data.clone();
            let value = watermark.clone();
            match tokio::task::spawn_blocking(move || value.write(&data)).await {
                Ok(Ok(())) => recorder.mark_stored(watermark),
                Ok(Err(error)) => {
                    recorder.retry_later(&watermark, Instant::now());
                    tracing::warn!(error = %error, "cannot save the index of the log");
                }
                // The runtime shuts down.
                Err(_) => return,
            }
        }
        tokio::select! {
            () = replica.stop.cancelled() => return,
            () = tokio::time::sleep(WATERMARK_CHECK_EVERY) => {}
        }
        if recorder.is_idle() {
            tokio::select! {
                () = replica.stop.cancelled() => return,
                changed = applied.changed() => if changed.is_err() { return },
            }
        }
    }
}

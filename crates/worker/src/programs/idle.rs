//! Unloads idle code at intervals. `mod.rs` decides what is idle. Without loaded programs the task sleeps.

use std::{sync::Arc, time::Duration};

use crate::{
    limits::{IDLE_CHECK_INTERVAL_MIN, IDLE_CHECKS_PER_PERIOD},
    programs::{Programs, engine::Engine},
};

/// Unloads programs without a request for `idle`, until the worker ends; zero disables it.
pub async fn unload<E: Engine>(programs: Arc<Programs<E>>, idle: Duration) {
    if idle.is_zero() {
        return std::future::pending().await;
    }
    let wait = (idle / IDLE_CHECKS_PER_PERIOD).max(IDLE_CHECK_INTERVAL_MIN);
    loop {
        programs.wait_for_load().await;
        let mut left = usize::MAX;
        while left > 0 {
            tokio::time::sleep(wait).await;
            let looked_at = programs.clone();
            // Unmapping a thousand files takes a while.
            let Ok((unloaded, still)) = tokio::task::spawn_blocking(move || looked_at.unload_idle(idle)).await else { continue };
            left = still;
            if unloaded > 0 {
                programs.count_unloaded(unloaded);
                tracing::debug!(programs = unloaded, programs.left = left, "idle code is unloaded");
            }
        }
    }
}

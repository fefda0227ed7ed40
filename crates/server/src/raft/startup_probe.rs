//! Measures disk and network once and warns if the election timeouts of the profile are too short for them.
//! `bootstrap::founding::latency_check` decides.

use std::{path::PathBuf, time::Duration};

use bootstrap::founding::latency_check::{Profile, format_millis, measure_disk_writes, measure_round_trip, profile_problem};

use crate::{limits::STARTUP_PROBE_DELAY, raft::replica::Replica};

pub(crate) async fn run(replica: Replica, data: PathBuf, profile: Profile) {
    tokio::select! {
        () = replica.stop.cancelled() => return,
        () = tokio::time::sleep(STARTUP_PROBE_DELAY) => {}
    }
    let Ok(Ok(writes)) = tokio::task::spawn_blocking(move || measure_disk_writes(&data)).await else { return };
    let state = replica.state();
    let mut farthest: Option<(String, Duration)> = None;
    for server in state.servers().filter(|server| server.id != replica.node && !server.addresses.peer.is_empty()) {
        // Other checks report unreachable servers.
        let Ok(round_trip_time) = measure_round_trip(&server.addresses.peer).await else { continue };
        if farthest.as_ref().is_none_or(|(_, known)| *known < round_trip_time) {
            farthest = Some((server.name.clone(), round_trip_time));
        }
    }
    match profile_problem(profile, writes.p99, farthest.as_ref()) {
        Some(problem) => tracing::warn!(
            fsync.p50 = format_millis(writes.p50),
            fsync.p99 = format_millis(writes.p99),
            "this server may lose its leader for no reason: {problem}"
        ),
        None => {
            tracing::info!(fsync.p50 = format_millis(writes.p50), fsync.p99 = format_millis(writes.p99), "disk and network fit the profile")
        }
    }
}

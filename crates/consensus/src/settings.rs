//! Settings of a member, and their openraft configuration.

use std::path::PathBuf;

use openraft::{Config as RaftConfig, ConfigError, SnapshotPolicy, StepDownPolicy};

use crate::{
    group::{GroupId, Profile, Timing},
    limits::{
        CHECKPOINT_ENTRIES, LOG_ENTRIES_KEPT, MESSAGE_ENTRIES_MAX, QUEUE_MAX, SNAPSHOT_BYTES, SNAPSHOT_ENTRIES, SNAPSHOT_SEND_MS_MAX,
    },
};

/// Identifies a member. Fixed for a data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemberIdentity {
    pub group: GroupId,
    /// Never reuse a number of another member, nor this member's own number with an older disk.
    pub node_id: u64,
}

#[derive(Debug, Clone)]
pub struct Config {
    /// The data directory. Created if missing, locked while open.
    pub dir: PathBuf,
    pub identity: MemberIdentity,
    pub profile: Profile,
}

/// The parameters of a group. All members should use the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tuning {
    pub timing: Timing,
    pub snapshot_entries: u64,
    /// Bytes of commands between two snapshots, if reached before `snapshot_entries`.
    pub snapshot_bytes: u64,
    /// Entries kept behind the newest snapshot.
    pub log_entries_kept: u64,
    /// Entries between two hashes of the state.
    pub checkpoint_entries: u64,
}

impl From<Profile> for Tuning {
    fn from(profile: Profile) -> Self {
        Self {
            timing: profile.timing(),
            snapshot_entries: SNAPSHOT_ENTRIES,
            snapshot_bytes: SNAPSHOT_BYTES,
            log_entries_kept: LOG_ENTRIES_KEPT,
            checkpoint_entries: CHECKPOINT_ENTRIES,
        }
    }
}

impl Tuning {
    pub(crate) fn raft_config(&self) -> Result<RaftConfig, ConfigError> {
        let Timing { heartbeat_ms, election_min_ms, .. } = self.timing;
        let config = RaftConfig {
            cluster_name: "shoal".to_owned(),
            heartbeat_interval: heartbeat_ms,
            election_timeout_min: election_min_ms,
            // This is also the lease, without which a leader rejects writes.
            election_timeout_max: self.timing.late_response_max().as_millis() as u64,
            // The failure detector decides when to campaign, and when a leader without a majority pauses its heartbeats.
            enable_elect: false,
            quorum_loss_probe_interval: None,
            // A member that was isolated asks first, and does not depose a leader that the others still follow.
            enable_pre_vote: Some(true),
            // A restarted leader waits and asks like any member. Its campaign would depose the leader that replaced it.
            enable_leader_restore: Some(false),
            // A member that lost acknowledged entries must not be treated as a new one.
            allow_log_reversion: None,
            backoff: Some("20ms 40ms 80ms 160ms 320ms ..500ms".to_owned()),
            install_snapshot_timeout: SNAPSHOT_SEND_MS_MAX,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.snapshot_entries),
            // `compaction` alone purges the log, by bytes too. openraft's own policy would retract a purge that waits
            // for a slow member, and asserts that this never happens.
            max_in_snapshot_log_to_keep: u64::MAX,
            max_payload_entries: MESSAGE_ENTRIES_MAX,
            api_channel_size: Some(QUEUE_MAX as u64),
            removed_leader_step_down: StepDownPolicy::After(heartbeat_ms),
            ..RaftConfig::default()
        };
        config.validate()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_profile_is_a_valid_openraft_config() {
        for profile in [Profile::Lan, Profile::Cloud, Profile::Wan] {
            let config = Tuning::from(profile).raft_config().expect("a valid profile");
            // Correctness depends on these values; the reasons are in `raft_config`.
            assert_eq!(config.enable_pre_vote, Some(true), "{profile:?}");
            assert_eq!(config.enable_leader_restore, Some(false), "{profile:?}");
            assert_eq!((config.enable_elect, config.quorum_loss_probe_interval), (false, None), "{profile:?}");
            assert_eq!(config.allow_log_reversion, None, "{profile:?}");
        }
    }
}

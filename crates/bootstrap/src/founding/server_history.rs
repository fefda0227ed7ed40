//! Whether the first server of a cluster has always been its only one, as its files show while it is stopped.

use std::path::Path;

use consensus::RecoveredState;
use model::{id::NodeId, problem::chain};
use state::State;
use transport::Role;

use crate::founding::{initial_join_token, membership_check, replicated_state::ReplicatedState};

/// How the audit log names a joining node, before the id of its token.
const JOINING_NODE: &str = "join-token/";

/// What the files of a server show about other servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServerHistory {
    /// The cluster has others, was formed for others, or has lost a node.
    Shared,
    /// It has never had another one.
    Alone,
    /// It has no other one, and its audit log does not reach back to its beginning.
    AloneNow,
    /// The log cannot be read.
    Unknown,
}

impl ServerHistory {
    /// Replays the log of the server `node` in `data`, unless its list of members has the answer.
    pub async fn read(data: &Path, node: NodeId) -> Self {
        let known = membership_check::known_members(data, Role::Server);
        let is_forming = initial_join_token::InitialJoinToken::path(data).exists();
        if is_forming || known.keys.values().any(|member| member.role == Role::Server && member.node != node) {
            return Self::Shared;
        }
        // The node was stopped before its first entry.
        if data.join("control/founding.json").exists() {
            return Self::Alone;
        }
        let log = data.join("control/log");
        let read = move || match RecoveredState::from_member_dir(&log, ReplicatedState::default()) {
            Ok(recovered) => Self::of(&recovered.machine().0, node),
            Err(error) => {
                tracing::debug!(error = chain(&error), "cannot read from the log whether there were other servers");
                Self::Unknown
            }
        };
        tokio::task::spawn_blocking(read).await.unwrap_or(Self::Unknown)
    }

    fn of(state: &State, node: NodeId) -> Self {
        let others = || state.nodes().filter(|other| other.id != node);
        let joins = state.audit_after(0).filter(|entry| entry.by.starts_with(JOINING_NODE)).count();
        let was_formed = state.audit_after(0).any(|entry| entry.by == initial_join_token::CREATOR);
        if was_formed || others().any(|other| other.is_server()) || joins > others().count() {
            Self::Shared
        } else if state.audit_after(0).next().is_some_and(|oldest| oldest.sequence > 1) {
            Self::AloneNow
        } else {
            Self::Alone
        }
    }
}

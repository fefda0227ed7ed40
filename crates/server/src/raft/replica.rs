//! This server as a replica of the cluster state: its copy, and its handle to the Raft group.

use axum::http::StatusCode;
use bootstrap::founding::replicated_state::ReplicatedState;
use consensus::{Consensus, Leadership, ProposeError};
use model::{Code, id::NodeId};
use state::State;
use tokio_util::sync::CancellationToken;

use crate::{
    api_error::{ApiError, NO_LEADER},
    artifacts::DISK_HELP,
};

/// Cheap to clone: clones share their data.
#[derive(Clone)]
pub(crate) struct Replica {
    pub(crate) node: NodeId,
    pub(crate) consensus: Consensus<ReplicatedState>,
    /// Cancelled when the process should stop.
    pub(crate) stop: CancellationToken,
}

impl Replica {
    /// The state after the last applied entry. Cheap: clones share their data.
    pub(crate) fn state(&self) -> State {
        self.consensus.state().0.clone()
    }

    /// Names this server and `cause`, for an error that may reach the client through another server.
    pub(crate) fn disk_fault(&self, cause: impl std::fmt::Display) -> String {
        let name = self.state().node(self.node).map_or_else(|| self.node.to_string(), |node| node.name.clone());
        format!("server {name} cannot write to its disk: {cause}")
    }

    /// The error for a proposal of this server.
    pub(crate) fn write_error(&self, error: &ProposeError) -> ApiError {
        match error {
            ProposeError::Storage { source } if source.kind() == std::io::ErrorKind::TimedOut => self.retry_after_fault(source),
            ProposeError::Storage { source } => ApiError::new(Code::E0406, self.disk_fault(source), DISK_HELP),
            ProposeError::Failed { message } => ApiError::in_doubt(&self.disk_fault(message)),
            other => other.clone().into(),
        }
    }

    /// For a disk fault that a retry may get past. Clients retry only requests that lack a leader.
    pub(crate) fn retry_after_fault(&self, cause: impl std::fmt::Display) -> ApiError {
        let help = "try again in a moment, or through another server, and check that disk; nothing was changed";
        ApiError::new(NO_LEADER, self.disk_fault(cause), help).status(StatusCode::SERVICE_UNAVAILABLE)
    }

    /// The id of the leader, if it is another server.
    pub(crate) fn other_leader(&self) -> Result<Option<u64>, ApiError> {
        match &*self.consensus.leadership().borrow() {
            Leadership::Leading { .. } => Ok(None),
            Leadership::Following { leader, .. } => Ok(Some(leader.id)),
            Leadership::Unknown => Err(ApiError::no_leader("there is currently no leader")),
        }
    }
}

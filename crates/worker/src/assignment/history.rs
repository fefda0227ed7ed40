//! The position of this worker in the history of the cluster, and what happens when the cluster has lost it.
//!
//! Another history uses the same generations, placement ids, revisions, Secret versions and run numbers for other things. So nothing is
//! carried over: the worker drains, deletes what it has saved and exits, and the supervisor starts a new one.

use std::{fs, io, time::Duration};

use api::node::{AssignmentPart, AssignmentPosition};
use model::{history::LogPosition, id::Index};
use tokio::sync::watch;

use crate::{assignment::state::AssignmentState, directories::Directories, run_error::RunError};

/// How long requests and tasks of a lost history may go on. All workers may restart at once, and accept no connections meanwhile.
pub const DRAIN_MAX: Duration = Duration::from_secs(2);

/// The position of the assignment in use.
#[derive(Debug)]
pub struct HeldPosition {
    /// Of the assignment on disk, until the agent has accepted it.
    saved: Option<LogPosition>,
    accepted: watch::Receiver<Option<AssignmentState>>,
}

impl HeldPosition {
    pub fn new(saved: Option<&AssignmentPart>, accepted: watch::Receiver<Option<AssignmentState>>) -> Self {
        let saved = saved.map(|part| LogPosition {
            timeline: part.cluster.as_ref().and_then(|cluster| cluster.timeline),
            index: Index(part.generation.0),
        });
        Self { saved, accepted }
    }

    /// The last entry that a stream relies on if it resumes at `stream`.
    pub fn resuming_at(&self, stream: &AssignmentPosition) -> Option<LogPosition> {
        let held = self.accepted.borrow().as_ref().map(AssignmentState::position).or(self.saved)?;
        Some(LogPosition { index: held.index.max(stream.checked.unwrap_or_default()), ..held })
    }
}

/// Deletes the saved endpoint table and assignment. The assignment is last: while it exists, the next worker is told again.
pub fn delete_saved_state(directories: &Directories) -> Result<(), RunError> {
    for path in [directories.endpoints(), directories.assignment()] {
        if let Some(source) = fs::remove_file(path).err().filter(|error| error.kind() != io::ErrorKind::NotFound) {
            return Err(RunError::Io { attempt: "delete the assignment that is based on lost log entries", source });
        }
    }
    Ok(())
}

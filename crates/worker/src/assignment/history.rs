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

    /// Where to resume a stream that ended at `stream`. An assignment without a timeline may come from a server of release 0.3, which
    /// omits facts that `auth` needs. A resumed stream would add them only to the apps that change, so the worker starts again.
    pub fn resume_point(&self, stream: AssignmentPosition) -> AssignmentPosition {
        let has_timeline = self.resuming_at(&stream).is_some_and(|held| held.timeline.is_some());
        if has_timeline { stream } else { AssignmentPosition::default() }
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

#[cfg(test)]
mod tests {
    use api::node::AssignedCluster;
    use model::history::TimelineId;

    use super::*;
    use crate::fixtures::assignment;

    #[test]
    fn an_assignment_that_may_come_from_an_older_server_is_requested_in_full() {
        for (timeline, resumes) in [(None, false), (Some(TimelineId(1)), true)] {
            let cluster = Some(AssignedCluster { timeline, ..AssignedCluster::default() });
            let part = AssignmentPart { cluster, ..AssignmentPart::from(assignment(7, Vec::new())) };
            let mut stream = AssignmentPosition::default();
            stream.advance(&part);
            let mut state = AssignmentState::default();
            state.accept(part).unwrap();
            let (_sender, accepted) = watch::channel(Some(state));
            let expected = if resumes { stream } else { AssignmentPosition::default() };
            assert_eq!(HeldPosition::new(None, accepted).resume_point(stream), expected);
        }
    }
}

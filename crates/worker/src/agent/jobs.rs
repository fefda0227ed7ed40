//! How jobs relate to the states of placements.

use std::sync::Arc;

use model::{Code, id::PlacementId};

use crate::{
    assignment::{next_step::PlacementState, state::AssignmentState},
    programs::{
        ProgramSlot,
        engine::{Engine, JobError, RetryPolicy},
        prepare::{Job, JobOutput, Jobs},
    },
};

pub(super) async fn run<E: Engine>(job: &Job, jobs: &Jobs<E>) -> Result<JobOutput<Arc<ProgramSlot<E>>>, JobError> {
    match job {
        Job::Fetch(digest) => jobs.fetch(*digest).await.map(|()| JobOutput::Fetched),
        Job::Compile(digest) => jobs.compile(*digest).await.map(|()| JobOutput::Compiled),
        Job::Start(key) | Job::Reload(key) => {
            Err(JobError::new(RetryPolicy::Limited, Code::E0302, format!("{} {} is not assigned any more", key.component, key.revision)))
        }
    }
}

pub(super) fn joined<T>(ended: Result<T, tokio::task::JoinError>) -> T {
    ended.expect("a job neither panics nor is aborted while the agent runs")
}

/// The state of a placement while `job` runs for it, before, and after.
pub(super) fn states_of_job(job: &Job) -> (PlacementState, PlacementState, PlacementState) {
    match job {
        Job::Fetch(_) => (PlacementState::Fetching, PlacementState::Absent, PlacementState::Fetched),
        // The artifact may be gone: another caller had it compiled meanwhile.
        Job::Compile(_) => (PlacementState::Compiling, PlacementState::Absent, PlacementState::Compiled),
        Job::Start(_) | Job::Reload(_) => (PlacementState::Starting, PlacementState::Compiled, PlacementState::Started),
    }
}

impl Job {
    /// The placements that wait for this job.
    pub(super) fn waiting_placements(&self, state: &AssignmentState) -> Vec<PlacementId> {
        match self {
            Self::Fetch(digest) | Self::Compile(digest) => state.placements_of_digest(*digest),
            Self::Start(key) | Self::Reload(key) => state.placements_of_program(key),
        }
    }
}

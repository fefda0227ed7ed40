//! The next step of a placement: a pure function of its wanted and its current state.

use api::node::{Phase, Wanted};

/// The state of a placement on this node. It only moves down this list, except that failed steps are retried and that
/// health changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PlacementState {
    /// Neither artifact nor code is here.
    Absent,
    /// The artifact is being downloaded.
    Fetching,
    /// The artifact is here, the code is not.
    Fetched,
    Compiling,
    /// The code is on disk.
    Compiled,
    /// The code is on disk, and the Volume of the program belongs to another instance.
    AwaitingGrant,
    /// The Volume is being taken over. The placement then returns to `Compiled`.
    Attaching {
        /// Why the last attempt has failed, as shown to users.
        obstacle: Option<String>,
    },
    /// The code is on disk; a server has not sent the secrets yet.
    WaitingForSecrets {
        /// What the instance waits for, as shown to users.
        message: String,
    },
    /// The code is being opened, and a probe sandbox starts.
    Starting,
    /// A probe sandbox has started; the instance is not in the routing table yet.
    Started,
    /// The first health check has not ended.
    Checking,
    /// Out of the routing table because health checks fail.
    Unhealthy {
        /// What the instance waits for.
        message: String,
    },
    /// In the routing table.
    Ready,
    /// Out of the routing table, with requests left.
    Draining,
    /// Out of the routing table, without requests.
    Drained,
    Stopped,
    /// It cannot run.
    Failed {
        /// The error code, such as `E0301`.
        code: String,
        message: String,
    },
}

/// Why the start of a placement is being retried, and what its earlier attempts have shown.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StartObstacle {
    /// What the instance waits for, as shown to users.
    pub message: String,
    /// Failures that the program, a server that rejected it, or a busy node may have caused.
    pub uncertain_failures: u32,
    /// The first setting that has cut off an attempt. Its unfinished work, such as a lock, may fail all later attempts.
    pub cut_off_at: Option<&'static str>,
}

/// An action for one placement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PlacementStep {
    /// Download the artifact, unless the code is on disk.
    Fetch,
    /// Have the artifact compiled.
    Compile,
    /// Open the code and start a probe sandbox.
    Start,
    /// Add the instance to the routing table, or check its health first.
    Publish,
    /// Remove the instance from the routing table.
    Withdraw,
    /// Release everything that is held for the placement.
    Drop,
}

/// The next step towards `wanted`; none when the state is reached, a job runs, or the placement cannot go on.
pub fn next_step(wanted: Wanted, state: &PlacementState) -> Option<PlacementStep> {
    match (wanted, state) {
        (Wanted::Run, PlacementState::Absent) => Some(PlacementStep::Fetch),
        (Wanted::Run, PlacementState::Fetched) => Some(PlacementStep::Compile),
        (Wanted::Run, PlacementState::Compiled) => Some(PlacementStep::Start),
        (Wanted::Run, PlacementState::Started) => Some(PlacementStep::Publish),
        (
            Wanted::Run,
            PlacementState::Fetching
            | PlacementState::Compiling
            | PlacementState::WaitingForSecrets { .. }
            | PlacementState::Starting
            | PlacementState::Ready,
        ) => None,
        (Wanted::Run, PlacementState::AwaitingGrant | PlacementState::Attaching { .. }) => None,
        (Wanted::Run, PlacementState::Checking | PlacementState::Unhealthy { .. }) => None,
        // A stopped placement never restarts: the scheduler creates a new one.
        (Wanted::Run, PlacementState::Draining | PlacementState::Drained | PlacementState::Stopped | PlacementState::Failed { .. }) => None,
        // An unhealthy instance may still have requests.
        (Wanted::Stop, PlacementState::Ready | PlacementState::Unhealthy { .. }) => Some(PlacementStep::Withdraw),
        (Wanted::Stop, PlacementState::Draining | PlacementState::Stopped) => None,
        (Wanted::Stop, _) => Some(PlacementStep::Drop),
    }
}

impl PlacementState {
    /// The phase for reports.
    pub fn phase(&self) -> Phase {
        match self {
            Self::Absent => Phase::Assigned,
            Self::Fetching | Self::Fetched => Phase::Fetching,
            Self::Compiling | Self::Compiled => Phase::Compiling { since: None, bytes: None },
            Self::WaitingForSecrets { message } | Self::Unhealthy { message } => Phase::Waiting { message: message.clone() },
            Self::AwaitingGrant => Phase::AwaitingGrant,
            Self::Attaching { obstacle: Some(message) } => Phase::Waiting { message: message.clone() },
            Self::Attaching { obstacle: None } | Self::Starting | Self::Started | Self::Checking => Phase::Starting,
            Self::Ready => Phase::Ready,
            Self::Draining | Self::Drained => Phase::Draining,
            Self::Stopped => Phase::Stopped,
            Self::Failed { code, message } => Phase::Failed { code: code.clone(), message: message.clone() },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each row: a state, the step towards running, the step towards stopping.
    #[test]
    fn next_step_for_every_state() {
        let failed = PlacementState::Failed { code: "E0301".into(), message: "no".into() };
        let table = [
            (PlacementState::Absent, Some(PlacementStep::Fetch), Some(PlacementStep::Drop)),
            (PlacementState::Fetching, None, Some(PlacementStep::Drop)),
            (PlacementState::Fetched, Some(PlacementStep::Compile), Some(PlacementStep::Drop)),
            (PlacementState::Compiling, None, Some(PlacementStep::Drop)),
            (PlacementState::Compiled, Some(PlacementStep::Start), Some(PlacementStep::Drop)),
            (PlacementState::WaitingForSecrets { message: "waits".into() }, None, Some(PlacementStep::Drop)),
            (PlacementState::AwaitingGrant, None, Some(PlacementStep::Drop)),
            (PlacementState::Attaching { obstacle: None }, None, Some(PlacementStep::Drop)),
            (PlacementState::Starting, None, Some(PlacementStep::Drop)),
            (PlacementState::Started, Some(PlacementStep::Publish), Some(PlacementStep::Drop)),
            (PlacementState::Checking, None, Some(PlacementStep::Drop)),
            (PlacementState::Unhealthy { message: "waits".into() }, None, Some(PlacementStep::Withdraw)),
            (PlacementState::Ready, None, Some(PlacementStep::Withdraw)),
            (PlacementState::Draining, None, None),
            (PlacementState::Drained, None, Some(PlacementStep::Drop)),
            (PlacementState::Stopped, None, None),
            (failed, None, Some(PlacementStep::Drop)),
        ];
        for (state, run, stop) in table {
            assert_eq!(next_step(Wanted::Run, &state), run, "run, {state:?}");
            assert_eq!(next_step(Wanted::Stop, &state), stop, "stop, {state:?}");
        }
    }
}

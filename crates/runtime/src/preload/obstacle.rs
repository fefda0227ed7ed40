//! Why a program is not preloaded, in the words of the log and of `shoal why`.

use super::limits::{IMAGE_BYTES_MAX, REASON_BYTES_MAX};
use crate::error::SandboxError;

/// Displayed as `REASON; FIX`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Obstacle {
    #[error("{0}")]
    Declined(String),
    #[error("the top level keeps a connection, a file or another handle open; close it, or open it on first use")]
    OpenHandle,
    #[error("the top level leaves work running; await it, or start it on first use")]
    RunningTask,
    #[error("the top level made an HTTP request that failed; check the service that it calls, or call it on first use")]
    FailedCall,
    #[error("the top level could not reach {0}; check that server, or connect on first use")]
    Unreachable(String),
    #[error("the top level uses more than {} MiB of memory; load large data on first use", IMAGE_BYTES_MAX >> 20)]
    TooLarge,
    #[error("the component does not implement preloading correctly; build it again with `shoal componentize --preload`")]
    Malformed,
    #[error("{}", describe_failure(.0))]
    Failed(SandboxError),
    #[error("the instance has no memory for another sandbox; raise `resources.instanceMemory` of the component")]
    InstanceFull,
    #[error("the node has no capacity for the image; add memory or a worker")]
    NodeFull,
    #[error("the node could not build the image; see the log of the node")]
    BuildFailed,
}

impl Obstacle {
    /// The reason that a guest gave, as one line of bounded length.
    pub(super) fn declined(text: &str) -> Self {
        Self::Declined(text[..text.floor_char_boundary(REASON_BYTES_MAX)].replace(char::is_control, " "))
    }

    /// Whether another attempt would end the same way.
    pub(super) fn is_permanent(&self) -> bool {
        matches!(self, Self::Declined(_) | Self::OpenHandle | Self::RunningTask | Self::TooLarge | Self::Malformed)
    }
}

impl From<SandboxError> for Obstacle {
    fn from(error: SandboxError) -> Self {
        match error {
            SandboxError::InstanceMemory { .. } => Self::InstanceFull,
            SandboxError::NodeMemory { .. } | SandboxError::SlotsExhausted { .. } => Self::NodeFull,
            error => Self::Failed(error),
        }
    }
}

fn describe_failure(error: &SandboxError) -> String {
    let (what, fix) = match error {
        SandboxError::Timeout { after } => {
            (format!("did not end within {} ms", after.as_millis()), "connect on first use, or raise `resources.timeout` of the component")
        }
        SandboxError::CpuTime { limit } => {
            (format!("used up its CPU time of {} ms", limit.as_millis()), "raise `resources.cpuTime` of the component")
        }
        SandboxError::Memory { limit_bytes, .. } => {
            (format!("reached the memory limit of {limit_bytes} bytes"), "raise `resources.memory` of the component")
        }
        _ => ("failed".to_owned(), "fix the error that the log of the component shows"),
    };
    format!("the top level {what}; {fix}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_of_a_guest_is_one_bounded_line() {
        assert_eq!(Obstacle::declined("one\ntwo\x1b[2J").to_string(), "one two [2J");
        assert_eq!(Obstacle::declined(&"€".repeat(1_000)).to_string(), "€".repeat(REASON_BYTES_MAX / 3));
    }
}

//! Whether a failed delivery is the fault of its message. Pure.
//!
//! Messages share a sandbox and the memory of an instance, so one can end others. Such an end costs no attempt: the message runs again at once, with
//! less to share. At the last level every end is its own, which bounds the repetitions at two.

use std::fmt;

use model::Code;

/// What a message shares while it runs. Beyond `Shared` it stays on the node that pulled it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Isolation {
    /// Whatever `reuse` says.
    Shared,
    OwnSandbox,
    /// Its own sandbox, while its consumer runs no other message.
    Alone,
}

/// A delivery that the component did not answer to the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Failure {
    pub code: Code,
    /// The gateway answered 503.
    pub is_unavailable: bool,
    /// False if it is known that the message had no sandbox.
    pub may_have_run: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// A failed attempt.
    Counts,
    /// No instance could handle it. It goes back to its topic with all its attempts.
    GiveBack,
    Repeat(Cause, Isolation),
}

/// Why a delivery is repeated without using up an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    Sandbox,
    Memory,
    /// The connection to the node of its instance broke.
    Connection,
    Crash,
    NoInstance,
    /// A Store or a Queue that it links to was away.
    Outage,
}

pub fn judge(Failure { code, is_unavailable, may_have_run }: Failure, isolation: Isolation) -> Verdict {
    let next = match isolation {
        Isolation::Shared => Some(Isolation::OwnSandbox),
        Isolation::OwnSandbox => Some(Isolation::Alone),
        Isolation::Alone => None,
    };
    let cause = match code {
        Code::E0311 if may_have_run => Cause::Memory,
        Code::E0314 => Cause::Sandbox,
        // Limits of a sandbox, which others in it may have used up.
        Code::E0305 | Code::E0312 if isolation == Isolation::Shared => Cause::Sandbox,
        Code::E0515 => Cause::Connection,
        // The instance was stopped, or its node is full.
        Code::E0512 | Code::E0315 => return Verdict::GiveBack,
        _ if is_unavailable => return Verdict::GiveBack,
        _ => return Verdict::Counts,
    };
    next.map_or(Verdict::Counts, |next| Verdict::Repeat(cause, next))
}

impl Cause {
    pub const ALL: [Self; 6] = [Self::Sandbox, Self::Memory, Self::Connection, Self::Crash, Self::NoInstance, Self::Outage];

    pub fn label(self) -> &'static str {
        match self {
            Self::Sandbox => "sandbox",
            Self::Memory => "instance-memory",
            Self::Connection => "connection",
            Self::Crash => "worker-crash",
            Self::NoInstance => "no-instance",
            Self::Outage => "store-outage",
        }
    }
}

/// Follows "runs".
impl fmt::Display for Isolation {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Shared => "alongside other messages",
            Self::OwnSandbox => "in a sandbox of its own",
            Self::Alone => "alone",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Isolation::*, Verdict::*, *};

    #[test]
    fn only_a_failure_that_is_its_own_costs_a_message_an_attempt() {
        let twice = |cause| [Repeat(cause, OwnSandbox), Repeat(cause, Alone), Counts];
        let once = [Repeat(Cause::Sandbox, OwnSandbox), Counts, Counts];
        for (code, is_unavailable, may_have_run, expected) in [
            (Code::E0314, false, true, twice(Cause::Sandbox)),
            (Code::E0311, true, true, twice(Cause::Memory)),
            (Code::E0515, false, true, twice(Cause::Connection)),
            (Code::E0305, false, true, once),
            (Code::E0312, false, true, once),
            (Code::E0304, false, true, [Counts; 3]),
            (Code::E0306, false, true, [Counts; 3]),
            (Code::E0310, false, true, [Counts; 3]),
            (Code::E0311, true, false, [GiveBack; 3]),
            (Code::E0308, true, true, [GiveBack; 3]),
            (Code::E0315, true, true, [GiveBack; 3]),
            (Code::E0503, true, true, [GiveBack; 3]),
            (Code::E0504, true, true, [GiveBack; 3]),
            (Code::E0512, false, true, [GiveBack; 3]),
        ] {
            let verdicts = [Shared, OwnSandbox, Alone].map(|isolation| judge(Failure { code, is_unavailable, may_have_run }, isolation));
            assert_eq!(verdicts, expected, "{code}");
        }
    }
}

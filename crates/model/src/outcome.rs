//! Decides whether a request has failed, and why. Releases, metrics, logs, spans and the health of an app all use [`Outcome::of`].

use serde::{Deserialize, Serialize};

use crate::Code;

/// The status that the access log has for a client that left before the response.
pub const CLIENT_LEFT: u16 = 499;

/// How a request has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// With any status below 500 that the component has chosen.
    Answered,
    /// The gateway has refused the request, or the client has broken it.
    ClientError,
    /// The client has left before the response.
    Abandoned,
    /// The client has not got a complete, valid answer.
    Failed(Cause),
}

/// Why a request has failed. The names are the values of a metric's label.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    /// A trap or an exit.
    Trap,
    /// The memory limit of the sandbox.
    Memory,
    /// The limit of CPU time.
    CpuTime,
    /// No response in time.
    Timeout,
    /// No response for another reason.
    NoResponse,
    /// An incomplete body for another reason.
    BrokenBody,
    /// A status of gRPC that blames the server.
    Grpc,
    /// No valid response from a target.
    Upstream,
    /// No room in the queue, the instances or the node.
    Overload,
    /// No instance, or its node was lost.
    Unavailable,
    /// A 5xx status of the component. Also a cause that only a later release knows.
    #[serde(other)]
    ServerError,
}

impl Outcome {
    /// `status` and `code` are as in the access log. A response that fails after its head has the status of the head.
    pub fn of(status: u16, code: Option<Code>) -> Self {
        use Code::*;
        let has_head = status < 500;
        let Some(code) = code else {
            return match status {
                CLIENT_LEFT => Self::Abandoned,
                500.. => Self::Failed(Cause::ServerError),
                _ => Self::Answered,
            };
        };
        Self::Failed(match code {
            // A quiet stream ends at the idle timeout, and every stream ends with its instance.
            E0511 | E0512 if has_head && status != 408 => return Self::Answered,
            E0520 if !has_head => Cause::Overload,
            // A client can feign a loop with `Via`. A real loop counts at its first pass, as a 508 of the target.
            E0501 | E0502 | E0506 | E0507 | E0508 | E0509 | E0511 | E0514 | E0517 | E0518 | E0520 | E0526 => return Self::ClientError,
            E0304 => Cause::Trap,
            E0305 => Cause::Memory,
            E0310 => Cause::CpuTime,
            E0306 | E0505 | E0524 => Cause::Timeout,
            E0527 => Cause::Grpc,
            E0521 | E0522 | E0523 | E0525 => Cause::Upstream,
            E0431 | E0444 | E0503 | E0512 | E0515 | E0519 => Cause::Unavailable,
            E0315 | E0504 => Cause::Overload,
            _ if has_head => Cause::BrokenBody,
            E0308 | E0311 if status == 503 => Cause::Overload,
            _ if status == 503 => Cause::Unavailable,
            _ => Cause::NoResponse,
        })
    }

    /// `None` unless the request has failed.
    pub fn cause(self) -> Option<Cause> {
        if let Self::Failed(cause) = self { Some(cause) } else { None }
    }

    /// Whether the program has failed the request. `None` if the request says nothing about the program.
    pub fn program_has_failed(self) -> Option<bool> {
        match self {
            Self::Answered => Some(false),
            Self::Failed(cause) if cause.is_of_program() => Some(true),
            Self::Failed(_) | Self::ClientError | Self::Abandoned => None,
        }
    }
}

impl Cause {
    /// In the order of the variants.
    pub const ALL: [Self; 11] = [
        Self::Trap,
        Self::Memory,
        Self::CpuTime,
        Self::Timeout,
        Self::NoResponse,
        Self::BrokenBody,
        Self::Grpc,
        Self::Upstream,
        Self::Overload,
        Self::Unavailable,
        Self::ServerError,
    ];

    /// Whether another revision could have answered. A release counts only such failures.
    pub fn is_of_program(self) -> bool {
        !matches!(self, Self::Overload | Self::Unavailable)
    }

    /// Its name in metrics, logs and spans.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Trap => "trap",
            Self::Memory => "memory",
            Self::CpuTime => "cpu-time",
            Self::Timeout => "timeout",
            Self::NoResponse => "no-response",
            Self::BrokenBody => "broken-body",
            Self::Grpc => "grpc",
            Self::Upstream => "upstream",
            Self::Overload => "overload",
            Self::Unavailable => "unavailable",
            Self::ServerError => "server-error",
        }
    }

    /// Follows "because" in a sentence about a component.
    pub fn clause(self) -> &'static str {
        match self {
            Self::Trap => "it trapped or exited",
            Self::Memory => "it reached its memory limit",
            Self::CpuTime => "it used up its CPU time",
            Self::Timeout => "it did not answer in time",
            Self::NoResponse => "it sent no response",
            Self::BrokenBody => "its response broke off",
            Self::Grpc => "it answered with a server error of gRPC",
            Self::Upstream => "a target gave no valid response",
            Self::Overload => "its instances were full",
            Self::Unavailable => "no instance was available",
            Self::ServerError => "it answered with 5xx",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Cause::*, Outcome::*, *};

    #[test]
    fn the_outcome_follows_from_the_status_and_the_code() {
        for (status, code, expected) in [
            (200, "", Answered),
            (404, "", Answered),
            (200, "E0511", Answered),
            (200, "E0512", Answered),
            (499, "", Abandoned),
            (404, "E0501", ClientError),
            (408, "E0511", ClientError),
            (403, "E0520", ClientError),
            (200, "E0517", ClientError),
            (500, "E0507", ClientError),
            (501, "E0508", ClientError),
            (508, "E0526", ClientError),
            (503, "", Failed(ServerError)),
            (500, "E0304", Failed(Trap)),
            (200, "E0304", Failed(Trap)),
            (500, "E0305", Failed(Memory)),
            (500, "E0310", Failed(CpuTime)),
            (504, "E0306", Failed(Timeout)),
            (504, "E0505", Failed(Timeout)),
            (504, "E0524", Failed(Timeout)),
            (500, "E0307", Failed(NoResponse)),
            (500, "E0311", Failed(NoResponse)),
            (200, "E0307", Failed(BrokenBody)),
            (404, "E0510", Failed(BrokenBody)),
            (200, "E0527", Failed(Grpc)),
            (502, "E0521", Failed(Upstream)),
            (200, "E0523", Failed(Upstream)),
            (503, "E0504", Failed(Overload)),
            (503, "E0308", Failed(Overload)),
            (503, "E0520", Failed(Overload)),
            (503, "E0503", Failed(Unavailable)),
            (504, "E0512", Failed(Unavailable)),
            (200, "E0515", Failed(Unavailable)),
        ] {
            assert_eq!(Outcome::of(status, Code::parse(code)), expected, "{status} {code}");
        }
    }

    #[test]
    fn a_cause_has_one_name_and_its_place_in_the_list() {
        for (index, cause) in Cause::ALL.into_iter().enumerate() {
            assert_eq!((cause as usize, serde_json::to_value(cause).unwrap()), (index, cause.as_str().into()));
        }
    }
}

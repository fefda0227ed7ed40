//! Checks that a program starts, before it gets requests.

use std::sync::Arc;

use tokio::time::Instant;

use super::{limits::SWITCH_GRACE, start_record::StartRecord, wake::wake};
use crate::{error::SandboxError, program::Program, request::Purpose};

/// A program did not start.
#[derive(Debug)]
pub struct StartFailure {
    /// How its sandbox ended.
    pub error: SandboxError,
    /// Its last messages. The values of Secrets are removed.
    pub output: Vec<String>,
    /// A server that it could not reach. The failure then says nothing about the program.
    pub unreachable: Option<String>,
    /// The program would fail again, whatever the state of other servers and of the node.
    pub is_certain: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum Cause {
    Program,
    /// The program, a server that rejected it, or a busy node.
    Uncertain,
    Unreachable(String),
    /// The node has no room, or a linked component may not serve yet. Both can last until this program is ready, so it must not wait.
    Rollout,
}

impl Program {
    /// Whether [`Self::check_start`] can tell anything about this component.
    pub fn has_start_check(&self) -> bool {
        self.lifecycle.is_some()
    }

    /// Whether the first request of a sandbox runs the top level of a program, which may take seconds and may wait for other servers.
    pub(crate) fn starts_slowly(&self) -> bool {
        self.lifecycle.is_some() && !self.has_image()
    }

    /// Whether a sandbox may start without a client. A retired program keeps no sandbox for a later request.
    pub(crate) fn may_start_spare(&self) -> bool {
        self.starts_slowly() && !self.shared.ending.is_cancelled()
    }

    /// Runs the program once in the instance `ordinal`, until it is ready for requests. Call it before the program has clients.
    pub async fn check_start(self: &Arc<Self>, ordinal: u32) -> Result<(), Box<StartFailure>> {
        let Some(lifecycle) = &self.lifecycle else { return Ok(()) };
        lifecycle.begin_check();
        // Preloading runs the whole top level, whereas the wake request is answered as soon as the program listens.
        let result = match self.check_top_level(ordinal).await {
            Ok(()) => wake(self, ordinal, Purpose::Start).await,
            Err(error) => Err(error),
        };
        let record = lifecycle.end_check().map(|log| log.start_record()).unwrap_or_default();
        // The sandbox finishes its startup work and serves, unless it would forever keep the answer of a link that did not serve yet.
        if result.is_err() || (self.keeps_running() && lifecycle.has_links && record.has_http_call) {
            self.reuse.end_all();
        }
        *lifecycle.checked_until.lock() = Some(Instant::now() + SWITCH_GRACE);
        let Err(error) = result else { return Ok(()) };
        let redactor = &self.log().redactor;
        let (unreachable, is_certain) = match cause(&error, &record, lifecycle.has_links) {
            Cause::Rollout => return Ok(()),
            Cause::Unreachable(destination) => (Some(redactor.redact(&destination)), false),
            Cause::Uncertain => (None, false),
            Cause::Program => (None, true),
        };
        let output = record.into_output().iter().map(|line| redactor.redact(line)).collect();
        Err(Box::new(StartFailure { error, output, unreachable, is_certain }))
    }
}

fn unreachable(record: &StartRecord) -> Option<&str> {
    record.unreachable().or((record.has_failed_http_call || record.unanswered_http_calls > 0).then_some("an HTTP service"))
}

fn cause(error: &SandboxError, record: &StartRecord, has_links: bool) -> Cause {
    let is_silent = matches!(error, SandboxError::Timeout { .. } | SandboxError::NotServing { is_certain: false, .. });
    if matches!(error, SandboxError::NotServing { is_certain: true, .. }) {
        Cause::Program
    } else if error.is_transient() || (has_links && record.has_http_call) {
        Cause::Rollout
    } else if let Some(destination) = unreachable(record) {
        Cause::Unreachable(destination.to_owned())
    } else if record.has_used_network() && is_silent {
        Cause::Unreachable("a server that does not answer".to_owned())
    } else if record.has_used_network() || is_silent || matches!(error, SandboxError::Ended { .. }) {
        Cause::Uncertain
    } else {
        Cause::Program
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_failure_without_another_cause_is_blamed_on_the_program() {
        let (exit, mut record) = (SandboxError::Exit { code: 1 }, StartRecord::default());
        assert_eq!(cause(&exit, &record, true), Cause::Program);
        assert_eq!(cause(&SandboxError::NodeMemory { has_begun: true }, &record, false), Cause::Rollout);
        assert_eq!(cause(&SandboxError::Timeout { after: Default::default() }, &record, false), Cause::Uncertain);
        record.attempted("db:5432".to_owned());
        assert_eq!(cause(&exit, &record, true), Cause::Unreachable("db:5432".to_owned()));
        record.reached("db:5432");
        assert_eq!(cause(&exit, &record, false), Cause::Uncertain);
        assert!(matches!(cause(&SandboxError::Timeout { after: Default::default() }, &record, false), Cause::Unreachable(_)));
        (record.has_http_call, record.has_failed_http_call) = (true, true);
        assert_eq!(cause(&exit, &record, false), Cause::Unreachable("an HTTP service".to_owned()));
        assert_eq!(cause(&exit, &record, true), Cause::Rollout);
    }
}

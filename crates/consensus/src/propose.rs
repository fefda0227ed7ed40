//! Proposals of commands.

use std::{sync::Arc, time::Duration};

use futures_util::StreamExt;
use openraft::{
    AsyncRuntime,
    errors::{ClientWriteError, Fatal},
    raft::{WriteOption, WriteResponse},
};
use tokio::sync::OwnedSemaphorePermit;

use crate::{
    any_machine::AnyResponse,
    entry,
    errors::ProposeError,
    group::Leadership,
    health::Health,
    limits::{COMMAND_BYTES_MAX, LARGE_PROPOSAL_BYTES, LARGE_PROPOSALS_BYTES_MAX, PROPOSE_MS_MAX},
    log::LogId,
    member::Member,
    raft::{EncodedCommand, Types, forwarded_leader, from_raft_log_id},
};

/// The index and the response of each command.
pub(crate) type Responses = Vec<(u64, AnyResponse)>;

type Outcome<R> = Result<Result<WriteResponse<Types<R>>, ClientWriteError<Types<R>>>, Fatal<Types<R>>>;

impl<R: AsyncRuntime> Member<R> {
    /// Writes `commands`, only `under` that leadership if there is one. If they end up in another term, the outcome is
    /// reported as unknown.
    pub(crate) async fn write(&self, commands: Vec<EncodedCommand>, under: Option<Leadership>) -> Result<Responses, ProposeError> {
        let bytes = commands.iter().map(|command| command.0.len()).sum();
        let turn = self.wait_for_turn(bytes).await?;
        let term = match under {
            None => None,
            Some(under @ Leadership::Leading { term, .. }) if *self.leadership.borrow() == under => Some(term),
            Some(_) => return Err(ProposeError::NotLeader { leader: None }),
        };
        if commands.is_empty() {
            return Ok(Vec::new());
        }
        let _flight = self.proposals.track().ok_or_else(|| self.closed_error())?;
        self.check(bytes)?;
        // A rejection is better than an unknown outcome.
        if self.leadership.borrow().is_leading() && !self.observations.detector().has_majority() {
            return Err(ProposeError::NotLeader { leader: None });
        }
        let count = commands.len();
        let outcomes = self.raft.client_write_many(commands, WriteOption::default()).await.map_err(|_| self.closed_error())?;
        let all = async move { R::timeout(Duration::from_millis(PROPOSE_MS_MAX), outcomes.collect::<Vec<_>>()).await.ok() };
        let outcomes = match turn {
            None => all.await,
            // In its own task: the entries occupy the links even if the caller cancels.
            Some(turn) => R::spawn(async move { (all.await, turn).0 }).await.ok().flatten(),
        };
        self.collect_responses(outcomes.ok_or(ProposeError::Unknown)?, count, term)
    }

    /// Large proposals wait outside the log, where small ones pass them and a canceled one costs nothing.
    async fn wait_for_turn(&self, bytes: usize) -> Result<Option<OwnedSemaphorePermit>, ProposeError> {
        if bytes < LARGE_PROPOSAL_BYTES {
            return Ok(None);
        }
        let turn = self.large_proposals.clone().acquire_many_owned(bytes.min(LARGE_PROPOSALS_BYTES_MAX) as u32);
        let turn = R::timeout(Duration::from_millis(PROPOSE_MS_MAX), turn).await.map_err(|_| ProposeError::Unknown)?;
        turn.map(Some).map_err(|_| self.closed_error())
    }

    /// An error if the log accepts no writes.
    fn check(&self, bytes: usize) -> Result<(), ProposeError> {
        match self.status.get() {
            Health::Failed { message } => return Err(ProposeError::Failed { message }),
            Health::Stopped => return Err(ProposeError::Stopped),
            Health::Working | Health::Refusing { .. } => {}
        }
        let space = self.log.check_writable(bytes);
        self.status.report_space(&space);
        space.map_err(|source| ProposeError::Storage { source: Arc::new(source) })
    }

    fn collect_responses(&self, outcomes: Vec<Outcome<R>>, count: usize, term: Option<u64>) -> Result<Responses, ProposeError> {
        let mut responses = Vec::with_capacity(count);
        for outcome in outcomes {
            match outcome {
                Ok(Ok(written)) => {
                    let LogId { term: written_in, index } = from_raft_log_id(&written.log_id);
                    // Leadership was lost and regained meanwhile.
                    if term.is_some_and(|term| term != written_in) {
                        return Err(ProposeError::Unknown);
                    }
                    responses.extend(written.response.into_response().map(|response| (index, response)));
                }
                // Rejected before anything was written.
                Ok(Err(ClientWriteError::ForwardToLeader(forward))) if responses.is_empty() => {
                    return Err(ProposeError::NotLeader { leader: forwarded_leader(&forward) });
                }
                Ok(Err(_)) => return Err(ProposeError::Unknown),
                Err(_) => return Err(self.unknown_outcome_error()),
            }
        }
        if responses.len() == count { Ok(responses) } else { Err(self.unknown_outcome_error()) }
    }

    /// Error for a closed log.
    pub(crate) fn closed_error(&self) -> ProposeError {
        match self.status.get() {
            Health::Failed { message } => ProposeError::Failed { message },
            Health::Working | Health::Refusing { .. } | Health::Stopped => ProposeError::Stopped,
        }
    }

    /// Error for a written command without a response.
    fn unknown_outcome_error(&self) -> ProposeError {
        match self.status.get() {
            Health::Failed { message } => ProposeError::Failed { message },
            Health::Working | Health::Refusing { .. } | Health::Stopped => ProposeError::Unknown,
        }
    }
}

pub(crate) fn encode<C: serde::Serialize>(command: &C) -> Result<EncodedCommand, ProposeError> {
    let payload = entry::encode_command(command).map_err(|source| ProposeError::Encode { source })?;
    let bytes = payload.len();
    if bytes > COMMAND_BYTES_MAX { Err(ProposeError::TooLarge { bytes, limit: COMMAND_BYTES_MAX }) } else { Ok(EncodedCommand(payload)) }
}

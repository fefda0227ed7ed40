//! The output gate. Output takes a ticket when it is produced, and leaves when that ticket has passed.

use std::pin::Pin;

use crate::{
    error::Loss,
    limits::CONFIRMATION_LIFE,
    planted::{self, Bug},
    shared::{Mark, Shared},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Output {
    /// A response, an outgoing request or a result. Ownership is confirmed after it was produced.
    Message,
    /// A later part of a message. A recent confirmation is enough.
    Continuation,
}

/// Stands for all changes that precede some output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ticket(Mark);

/// The wait for a ticket.
pub type Passage = Pin<Box<dyn Future<Output = Result<(), Loss>> + Send>>;

impl Shared {
    /// Also starts the work that the ticket needs.
    pub(crate) fn ticket(&self, output: Output) -> Result<Ticket, Loss> {
        self.with(|state| {
            let is_confirmed = output == Output::Continuation && state.confirmed_at.elapsed() < CONFIRMATION_LIFE;
            let mark = Mark {
                batch: if planted::has(Bug::OpenGate) { 0 } else { state.files.journal.last() },
                round: if is_confirmed || planted::has(Bug::UnconfirmedOutput) { 0 } else { state.rounds + 1 },
            };
            state.wanted = Mark { batch: state.wanted.batch.max(mark.batch), round: state.wanted.round.max(mark.round) };
            Ticket(mark)
        })
    }

    /// A ticket that confirms ownership, and waits for no change.
    pub(crate) fn confirmation(&self) -> Result<Ticket, Loss> {
        self.with(|state| {
            state.wanted.round = state.rounds + 1;
            Ticket(Mark { batch: 0, round: state.wanted.round })
        })
    }

    pub(crate) fn has_passed(&self, ticket: Ticket) -> bool {
        self.progress.borrow().reached.covers(ticket.0)
    }

    /// A ticket that has passed stays valid after a loss, because its changes are stored.
    pub(crate) async fn pass(&self, ticket: Ticket) -> Result<(), Loss> {
        let mut progress = self.progress.subscribe();
        let ended = progress.wait_for(|progress| progress.reached.covers(ticket.0) || progress.loss.is_some()).await;
        let progress = ended.expect("the sender is in `self`");
        progress.loss.clone().filter(|_| !progress.reached.covers(ticket.0)).map_or(Ok(()), Err)
    }
}

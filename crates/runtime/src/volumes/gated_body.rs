//! A body whose frames leave only after the file changes that precede them are committed.

use std::{
    collections::VecDeque,
    future::poll_fn,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use volume::{Loss, Output, Passage, Ticket, Volume};

use super::absence::Absence;
use crate::limits::FRAME_BYTES;

/// Keeps reading while the gate is closed. Reading a response runs its guest, which can then finish and leave its sandbox to the next
/// request. That is how serial requests share a commit.
pub(crate) struct GatedBody<B: Body> {
    /// Dropped at its end.
    source: Option<B>,
    volume: Volume,
    map_loss: fn(Loss) -> B::Error,
    held: VecDeque<Held<B::Error>>,
    held_bytes: usize,
    held_bytes_max: usize,
    /// The wait for the first held frame.
    passage: Option<Passage>,
    /// Of the bytes that have not left.
    hint: SizeHint,
    /// Of a response. It begins when the source has ended.
    absence: Option<Arc<Absence>>,
}

struct Held<E> {
    ticket: Result<Ticket, Loss>,
    /// `None` is the end of the body, which tells a client as much as data does.
    frame: Option<Result<Frame<Bytes>, E>>,
}

impl<B: Body<Data = Bytes, Error: Unpin> + Unpin> GatedBody<B> {
    /// Reads ahead until it holds `held_bytes_max`.
    pub(crate) fn new(source: B, volume: Volume, held_bytes_max: usize, map_loss: fn(Loss) -> B::Error) -> Self {
        let hint = source.size_hint();
        let source = Some(source).filter(|source| !source.is_end_stream());
        Self { source, volume, map_loss, held: VecDeque::new(), held_bytes: 0, held_bytes_max, passage: None, hint, absence: None }
    }

    pub(crate) fn with_absence(self, absence: Arc<Absence>) -> Self {
        Self { absence: Some(absence), ..self }
    }

    /// Waits until the head that belongs to this body may leave.
    pub(crate) async fn pass_head(&mut self) -> Result<(), Loss> {
        let mut passage = None;
        poll_fn(|context| {
            self.read_ahead(context);
            let passage = match &mut passage {
                Some(passage) => passage,
                None => passage.insert(self.volume.pass(self.volume.ticket(Output::Message)?)),
            };
            passage.as_mut().poll(context)
        })
        .await
    }

    /// Whether it has read everything, so that its guest needs no further polls.
    pub(crate) fn is_read(&self) -> bool {
        self.source.is_none()
    }

    fn read_ahead(&mut self, context: &mut Context<'_>) {
        while self.held_bytes < self.held_bytes_max
            && let Some(source) = &mut self.source
            && let Poll::Ready(frame) = Pin::new(source).poll_frame(context)
        {
            if !matches!(frame, Some(Ok(_))) {
                self.source = None;
            }
            let held = Held { ticket: self.volume.ticket(Output::Continuation), frame };
            self.held_bytes += held.data_bytes() + FRAME_BYTES;
            self.held.push_back(held);
        }
        self.absence.iter().filter(|_| self.source.is_none()).for_each(|absence| absence.begin());
    }

    fn poll_gate(&mut self, ticket: Result<Ticket, Loss>, context: &mut Context<'_>) -> Poll<Result<(), Loss>> {
        let ticket = ticket?;
        if self.passage.is_none() && self.volume.has_passed(ticket) {
            return Poll::Ready(Ok(()));
        }
        let passed = ready!(self.passage.get_or_insert_with(|| self.volume.pass(ticket)).as_mut().poll(context));
        self.passage = None;
        Poll::Ready(passed)
    }

    fn count_sent(&mut self, bytes: usize) {
        self.held_bytes -= bytes + FRAME_BYTES;
        let mut rest = SizeHint::new();
        rest.set_lower(self.hint.lower().saturating_sub(bytes as u64));
        if let Some(upper) = self.hint.upper() {
            rest.set_upper(upper.saturating_sub(bytes as u64));
        }
        self.hint = rest;
    }
}

impl<E> Held<E> {
    fn data_bytes(&self) -> usize {
        self.frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref()).map_or(0, Bytes::len)
    }
}

impl<B: Body<Data = Bytes, Error: Unpin> + Unpin> Body for GatedBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let this = self.get_mut();
        this.read_ahead(context);
        let Some(first) = this.held.front() else { return if this.source.is_some() { Poll::Pending } else { Poll::Ready(None) } };
        if let Err(loss) = ready!(this.poll_gate(first.ticket.clone(), context)) {
            this.source = None;
            this.held.clear();
            return Poll::Ready(Some(Err((this.map_loss)(loss))));
        }
        let first = this.held.pop_front().expect("it has just passed");
        this.count_sent(first.data_bytes());
        Poll::Ready(first.frame)
    }

    fn is_end_stream(&self) -> bool {
        let is_passed_end =
            |held: &Held<B::Error>| held.frame.is_none() && held.ticket.as_ref().is_ok_and(|ticket| self.volume.has_passed(*ticket));
        self.source.is_none() && self.held.front().is_none_or(is_passed_end)
    }

    fn size_hint(&self) -> SizeHint {
        self.hint
    }
}

//! A request in an unshared sandbox, until its response starts.

use std::{
    future::poll_fn,
    pin::{Pin, pin},
    task::{Context, Poll, ready},
};

use tokio::sync::oneshot::{self, error::TryRecvError};

use crate::{
    body::{ResponseContext, SandboxBody},
    error::SandboxError,
    guest_task::GuestTask,
    handler::GuestResponse,
    request::Deadline,
    reuse::abandoned::Unread,
};

/// The guest and its response channel.
pub(crate) struct PendingResponse {
    pub(crate) guest: GuestTask,
    pub(crate) answer: oneshot::Receiver<GuestResponse>,
    pub(crate) deadline: Deadline,
    pub(crate) response_context: ResponseContext,
}

/// The state of a request after the synchronous part of its start.
pub(crate) enum StartedRequest {
    /// In its own sandbox, as nearly all requests are.
    InSandbox(PendingResponse),
    /// Waits for memory or a sandbox, or shares one. Boxed, to keep the other variant small.
    Pending(Pin<Box<dyn Future<Output = Result<http::Response<SandboxBody>, SandboxError>> + Send>>),
}

/// The state of the guest when the response starts, or cannot start any more.
struct DriveOutcome {
    answer: Option<GuestResponse>,
    ended: bool,
}

/// Abandons the request if it is dropped before the response starts.
struct AbandonOnDrop(Option<PendingResponse>);

impl Drop for AbandonOnDrop {
    fn drop(&mut self) {
        if let Some(PendingResponse { guest, answer, mut response_context, .. }) = self.0.take() {
            response_context.abandon(guest, Unread::Head(answer));
        }
    }
}

impl PendingResponse {
    /// Polls the guest until the response starts or the deadline passes. Dropping the future abandons the request, even
    /// before the first poll.
    pub(crate) fn drive_to_response(self) -> impl Future<Output = Result<http::Response<SandboxBody>, SandboxError>> + Send {
        AbandonOnDrop(Some(self)).drive()
    }
}

impl AbandonOnDrop {
    async fn drive(mut self) -> Result<http::Response<SandboxBody>, SandboxError> {
        let PendingResponse { guest, answer, deadline, .. } = self.0.as_mut().expect("it is taken below");
        let mut timer = pin!(None);
        let driven = poll_fn(|context| {
            if let Poll::Ready(driven) = poll_guest(guest, answer, context) {
                return Poll::Ready(Some(driven));
            }
            // Created late, because most guests respond in their first turn.
            if timer.is_none() {
                timer.set(Some(tokio::time::sleep_until(deadline.at)));
            }
            timer.as_mut().as_pin_mut().map_or(Poll::Pending, |timer| timer.poll(context)).map(|()| None)
        });
        let driven = driven.await;
        let PendingResponse { guest, answer: _answer, deadline, response_context } = self.0.take().expect("it is taken once");
        match driven {
            Some(Ok(DriveOutcome { answer: Some(Ok(response)), ended })) => {
                SandboxBody::from_response(response, (!ended).then_some(guest), response_context)
            }
            Some(Ok(DriveOutcome { answer, .. })) => Err(response_context.invalid_response_error(answer)),
            Some(Err(error)) => Err(error),
            None => {
                drop(guest);
                Err(response_context.program.timeout_error(deadline, &response_context.log()))
            }
        }
    }
}

/// Polls the guest until it responds, returns or fails.
fn poll_guest(
    guest: &mut GuestTask,
    answer: &mut oneshot::Receiver<GuestResponse>,
    context: &mut Context<'_>,
) -> Poll<Result<DriveOutcome, SandboxError>> {
    if let Poll::Ready(ended) = Pin::new(&mut *guest).poll(context) {
        return Poll::Ready(ended.map(|()| DriveOutcome::after_exit(answer)));
    }
    if !answer.is_terminated()
        && let Some(answer) = ready!(poll_answer(guest, answer, context))
    {
        return Poll::Ready(Ok(DriveOutcome { answer: Some(answer), ended: false }));
    }
    // The response channel is closed. For a guest in the background pool its result may arrive later.
    match Pin::new(&mut *guest).poll(context) {
        Poll::Ready(ended) => Poll::Ready(ended.map(|()| DriveOutcome::after_exit(answer))),
        Poll::Pending if guest.is_in_background() => Poll::Pending,
        Poll::Pending => Poll::Ready(Ok(DriveOutcome { answer: None, ended: false })),
    }
}

/// An inline guest answers only during its turn in this task. With a registered waker it would make the task run once more.
fn poll_answer(guest: &GuestTask, answer: &mut oneshot::Receiver<GuestResponse>, context: &mut Context<'_>) -> Poll<Option<GuestResponse>> {
    if guest.is_in_background() {
        return Pin::new(answer).poll(context).map(Result::ok);
    }
    match answer.try_recv() {
        Err(TryRecvError::Empty) => Poll::Pending,
        received => Poll::Ready(received.ok()),
    }
}

impl DriveOutcome {
    /// The guest has dropped its sender, so the response is available now or never.
    fn after_exit(answer: &mut oneshot::Receiver<GuestResponse>) -> Self {
        let answer = if answer.is_terminated() { None } else { answer.try_recv().ok() };
        Self { answer, ended: true }
    }
}

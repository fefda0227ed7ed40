//! The response body. Polling it also runs the guest that writes it, until the sandbox ends.

use std::{
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, Waker, ready},
};

use bytes::Bytes;
use futures_util::future::{Either, select};
use http::{Method, StatusCode, header};
use http_body::{Body, Frame, SizeHint};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use wasmtime_wasi_http::WasiBody;

use crate::{
    error::SandboxError,
    guest_task::GuestTask,
    handler::GuestResponse,
    listen::websocket::WebSocketInput,
    logs::SandboxLog,
    program::Program,
    request::Trace,
    reuse::{
        abandoned::{Continuation, Unread},
        event_streams::OpenStream,
        policy::SandboxMode,
        shared_sandbox::ResponseWaiter,
        unattended::Unattended,
    },
};

/// A response body. Polling it runs the guest; dropping it early abandons the request. A guest that still works after the
/// end of its response continues in its own task, for a limited time and together with a limited number of others.
pub(crate) struct SandboxBody {
    guest: Option<GuestTask>,
    body: WasiBody,
    /// Set when the sandbox is shared.
    waiter: Option<ResponseWaiter>,
    peeked: PeekedFrame,
    remaining: RemainingBody,
    response_context: ResponseContext,
    _event_stream: Option<Box<OpenStream>>,
}

/// The first frame, when it was read before the response head is sent.
enum PeekedFrame {
    Nothing,
    Data(Bytes),
    /// Trailers or an error. Boxed because it is rare.
    Other(Box<Result<Frame<Bytes>, SandboxError>>),
    /// The body is empty.
    End,
}

/// How much of the body is missing. A dropped body counts as complete when nothing is.
enum RemainingBody {
    /// Until the end of the stream.
    Unknown,
    /// This many bytes: clients stop reading when they have them.
    Bytes(u64),
    Complete,
}

/// What the body needs from its request.
pub(crate) struct ResponseContext {
    pub(crate) program: Arc<Program>,
    request_id: Arc<str>,
    has_body: bool,
    /// The instance whose memory the sandbox uses.
    ordinal: u32,
    /// Set when the request may finish without its client.
    pub(crate) continuation: Option<Box<Continuation>>,
    /// Set when it continues without its client in a sandbox that keeps running.
    pub(crate) unattended: Option<Box<Unattended>>,
    client_left: Option<CancellationToken>,
}

impl Drop for ResponseContext {
    fn drop(&mut self) {
        let Some(client_left) = &self.client_left else { return };
        // The caller has let the request continue.
        if client_left.is_cancelled() {
            self.program.metrics.count(&self.program.metrics.abandoned);
        }
        client_left.cancel();
    }
}

impl ResponseContext {
    pub(crate) fn new(method: &Method, program: Arc<Program>, request_id: Arc<str>, ordinal: u32, trace: Option<&Trace>) -> Self {
        let client_left = trace.and_then(|trace| trace.client_left.clone());
        Self { program, request_id, has_body: method != Method::HEAD, ordinal, continuation: None, unattended: None, client_left }
    }

    /// The log of this request; the sandbox may serve another one by now. Created on demand, because most bodies log
    /// nothing.
    pub(crate) fn log(&self) -> SandboxLog {
        SandboxLog::new(self.program.log(), Some(Arc::clone(&self.request_id)))
    }

    /// Counts and logs a guest that has given no response, unless a language runtime has closed a request whose client has left.
    pub(crate) fn invalid_response_error(&self, answer: Option<GuestResponse>) -> SandboxError {
        let log = self.log();
        let error = match answer {
            Some(Err(code)) => SandboxError::GuestError { reason: log.redact(&format!("{code:?}")) },
            Some(Ok(_)) | None => SandboxError::NoResponse,
        };
        if self.program.lifecycle.is_none() || !self.client_left.as_ref().is_some_and(CancellationToken::is_cancelled) {
            let counters = &self.program.shared.counters;
            counters.count(&counters.bad_responses);
            log.write_host_line(error.to_string());
        }
        error
    }

    fn bad_response(&self, mut reason: String) -> SandboxError {
        let counters = &self.program.shared.counters;
        counters.count(&counters.bad_responses);
        reason = self.log().redact(&reason);
        let error = SandboxError::BadResponse { reason };
        self.log().write_host_line(error.to_string());
        error
    }

    /// Ends the guest of a request whose client has left, unless its sandbox is worth keeping.
    pub(crate) fn abandon(&mut self, guest: GuestTask, unread: Unread) {
        match self.continuation.take() {
            Some(continuation) => continuation.spawn(&self.program, guest, unread, self.log()),
            // Dropped before the response, or a guest in the background pool could see its reader leave, return, and be kept.
            None => drop(guest),
        }
    }

    /// Runs the guest until it returns, with a time limit and a limit on the number of such guests per program.
    fn finish_in_background(&self, guest: GuestTask, body: WasiBody) {
        // Without a tokio runtime the process is shutting down.
        let Ok(executor) = Handle::try_current() else { return };
        let log = self.log();
        let Some(permit) = self.program.acquire_after_response_permit(&log) else { return };
        let program = Arc::clone(&self.program);
        let limit = self.program.shared.after_response;
        let displaced = program.lingering.add(self.ordinal);
        let lingering = program.metrics.begin_lingering();
        let rest = async move {
            match select(pin!(tokio::time::timeout(limit, finish(guest, body))), displaced).await {
                Either::Left((Ok(()), _)) => {}
                Either::Left((Err(_), _)) => program.report_overrun(limit, &log),
                Either::Right(_) => program.report_displaced(&log),
            }
            drop((permit, lingering));
        };
        self.program.shared.tasks.spawn_on(rest, &executor);
    }
}

impl SandboxBody {
    pub(crate) fn from_response(
        response: http::Response<WasiBody>,
        guest: Option<GuestTask>,
        response_context: ResponseContext,
    ) -> Result<http::Response<Self>, SandboxError> {
        Self::new(response, guest, None, response_context)
    }

    /// The response of a shared sandbox, whose driver runs the guest.
    pub(crate) fn from_shared_response(
        response: http::Response<WasiBody>,
        waiter: ResponseWaiter,
        response_context: ResponseContext,
    ) -> Result<http::Response<Self>, SandboxError> {
        Self::new(response, None, Some(waiter), response_context)
    }

    fn new(
        response: http::Response<WasiBody>,
        guest: Option<GuestTask>,
        waiter: Option<ResponseWaiter>,
        response_context: ResponseContext,
    ) -> Result<http::Response<Self>, SandboxError> {
        let (head, body) = response.into_parts();
        if head.status.is_informational() && head.extensions.get::<WebSocketInput>().is_none() {
            return Err(response_context.bad_response(format!("{} is not a final status", head.status)));
        }
        let bodiless = !response_context.has_body || head.status == StatusCode::NO_CONTENT || head.status == StatusCode::NOT_MODIFIED;
        let declared = head.headers.get(header::CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
        let remaining = match declared {
            _ if bodiless => RemainingBody::Complete,
            _ if head.status.is_informational() => RemainingBody::Unknown,
            Some(0) => RemainingBody::Complete,
            Some(bytes) => RemainingBody::Bytes(bytes),
            None => RemainingBody::Unknown,
        };
        // HTTP senders trust the header and would wait for the missing bytes.
        if let (false, Some(declared), Some(bytes)) = (bodiless, declared, body.size_hint().exact())
            && declared != bytes
        {
            return Err(response_context.bad_response(format!("its `content-length` is {declared}, and its body has {bytes} bytes")));
        }
        let ResponseContext { program, ordinal, .. } = &response_context;
        let occupies_sandbox = guest.is_some() && program.reuse.policy.mode == SandboxMode::Serial;
        let stream = occupies_sandbox.then(|| program.event_streams.track(*ordinal, &head.headers)).flatten();
        let sandboxes = || program.reuse.policy.instance.cores(program.metrics.estimate_bytes());
        let stream = stream.map(|stream| Box::new(stream.watched(sandboxes(), response_context.log())));
        let mut body = Self { body, guest, waiter, peeked: PeekedFrame::Nothing, remaining, response_context, _event_stream: stream };
        if !bodiless && declared.is_none_or(|bytes| bytes == 0) && body.guest.is_none() {
            body.peek_frame();
        }
        Ok(http::Response::from_parts(head, body))
    }

    /// Cancelled when its sandbox takes no more requests. Set only with `listen`.
    pub(crate) fn sandbox_closed(&self) -> Option<CancellationToken> {
        self.waiter.as_ref()?.sandbox_closed()
    }

    /// Reads the first frame to find out whether the body is empty, so that the response can end with its head.
    /// wasmtime reports the end only after a poll.
    fn peek_frame(&mut self) {
        // The sender polls the body again, so no wakeup is lost.
        self.peeked = match self.poll_next(&mut Context::from_waker(Waker::noop())) {
            Poll::Pending => PeekedFrame::Nothing,
            Poll::Ready(None) => PeekedFrame::End,
            Poll::Ready(Some(Ok(frame))) => match frame.into_data() {
                Ok(data) => PeekedFrame::Data(data),
                Err(trailers) => PeekedFrame::Other(Box::new(Ok(trailers))),
            },
            Poll::Ready(Some(Err(error))) => PeekedFrame::Other(Box::new(Err(error))),
        };
    }

    /// Runs the guest. True when it returned without an error, so that its last output can be read.
    fn poll_guest(&mut self, context: &mut Context<'_>) -> Poll<Result<bool, SandboxError>> {
        let Some(guest) = &mut self.guest else { return Poll::Ready(Ok(false)) };
        let ended = ready!(Pin::new(guest).poll(context));
        self.guest = None;
        Poll::Ready(ended.map(|()| true))
    }

    /// Most guests return right after their response: polling once more here saves a task.
    fn poll_guest_once(&mut self, context: &mut Context<'_>) {
        if matches!(self.remaining, RemainingBody::Complete) {
            // The response is complete, so a failure now is only logged.
            let _ = self.poll_guest(context);
        }
    }

    /// The failure behind a body that ended without an error. WASI 0.3 bodies, and bodies of guests in the background
    /// pool, also end like this when the guest fails.
    fn hidden_failure(&mut self, context: &mut Context<'_>) -> Option<SandboxError> {
        let quiet =
            self.response_context.program.handler.hides_body_errors() || self.guest.as_ref().is_some_and(GuestTask::is_in_background);
        if matches!(self.remaining, RemainingBody::Complete) || !quiet {
            return None;
        }
        match self.poll_guest(context) {
            Poll::Ready(Err(failure)) => Some(failure),
            _ => self.waiter.as_ref().and_then(ResponseWaiter::failure),
        }
    }

    /// An error only when bytes are missing: HTTP/2 would reset the stream of a complete response.
    fn fail(&mut self, failure: SandboxError) -> Option<Result<Frame<Bytes>, SandboxError>> {
        if matches!(self.remaining, RemainingBody::Complete) {
            return None;
        }
        self.remaining = RemainingBody::Unknown;
        Some(Err(failure))
    }

    fn count_read(&mut self, frame: &Frame<Bytes>) {
        if let (RemainingBody::Bytes(left), Some(data)) = (&mut self.remaining, frame.data_ref()) {
            *left = left.saturating_sub(data.len() as u64);
            if *left == 0 {
                self.remaining = RemainingBody::Complete;
            }
        }
    }

    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, SandboxError>>> {
        // Reads available output first, then runs the guest and reads once more.
        let mut read = Pin::new(&mut self.body).poll_frame(context);
        if read.is_pending() {
            if let Poll::Ready(Err(error)) = self.poll_guest(context) {
                return Poll::Ready(self.fail(error));
            }
            read = Pin::new(&mut self.body).poll_frame(context);
        }
        match ready!(read) {
            Some(Ok(frame)) => {
                self.count_read(&frame);
                if let Some(guest) = &self.guest {
                    guest.meter().credit_response_frame(&frame);
                }
                if let Some(waiter) = &self.waiter {
                    waiter.credit_response_frame(&frame);
                }
                self.poll_guest_once(context);
                Poll::Ready(Some(Ok(frame)))
            }
            // Since wasmtime 48.0.11 a WASI 0.3 body fails when the guest traps before its trailers, even after the
            // last byte.
            Some(Err(_)) if matches!(self.remaining, RemainingBody::Complete) => {
                self.poll_guest_once(context);
                Poll::Ready(None)
            }
            Some(Err(error)) => {
                self.response_context.continuation = None;
                // The guest's failure is the cause of the broken body, and more specific.
                self.remaining = RemainingBody::Unknown;
                match self.poll_guest(context) {
                    Poll::Ready(Err(failure)) => Poll::Ready(Some(Err(failure))),
                    _ => {
                        let failure = self.waiter.as_ref().and_then(ResponseWaiter::failure);
                        Poll::Ready(Some(Err(failure.unwrap_or_else(|| self.response_context.bad_response(error.to_string())))))
                    }
                }
            }
            None => {
                if let Some(failure) = self.hidden_failure(context) {
                    self.remaining = RemainingBody::Unknown;
                    return Poll::Ready(Some(Err(failure)));
                }
                self.remaining = RemainingBody::Complete;
                self.poll_guest_once(context);
                Poll::Ready(None)
            }
        }
    }
}

impl Body for SandboxBody {
    type Data = Bytes;
    type Error = SandboxError;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, SandboxError>>> {
        let this = self.get_mut();
        match std::mem::replace(&mut this.peeked, PeekedFrame::Nothing) {
            PeekedFrame::Nothing => this.poll_next(context),
            PeekedFrame::Data(data) => Poll::Ready(Some(Ok(Frame::data(data)))),
            PeekedFrame::Other(read) => Poll::Ready(Some(*read)),
            PeekedFrame::End => {
                this.peeked = PeekedFrame::End;
                Poll::Ready(None)
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match self.peeked {
            PeekedFrame::Nothing => self.guest.is_none() && self.body.is_end_stream(),
            PeekedFrame::Data(_) | PeekedFrame::Other(_) => false,
            PeekedFrame::End => true,
        }
    }

    fn size_hint(&self) -> SizeHint {
        let rest = self.body.size_hint();
        match &self.peeked {
            PeekedFrame::Nothing | PeekedFrame::Other(_) => rest,
            PeekedFrame::End => SizeHint::with_exact(0),
            PeekedFrame::Data(data) => {
                let read = data.len() as u64;
                let mut hint = SizeHint::new();
                hint.set_lower(read + rest.lower());
                if let Some(upper) = rest.upper() {
                    hint.set_upper(read + upper);
                }
                hint
            }
        }
    }
}

impl Drop for SandboxBody {
    fn drop(&mut self) {
        let Some(guest) = self.guest.take() else { return };
        let body = std::mem::take(&mut self.body);
        match self.remaining {
            RemainingBody::Complete => self.response_context.finish_in_background(guest, body),
            RemainingBody::Unknown | RemainingBody::Bytes(_) => self.response_context.abandon(guest, Unread::Body(body)),
        }
    }
}

/// Reads and discards the body while the guest runs, because the guest may still write to it.
async fn finish(mut guest: GuestTask, mut body: WasiBody) {
    let mut open = true;
    std::future::poll_fn(move |context| {
        while open {
            match Pin::new(&mut body).poll_frame(context) {
                Poll::Ready(Some(Ok(_))) => {}
                // With a `content-length`, a guest of WASI 0.3 learns only by the drop that its response was sent.
                Poll::Ready(_) => (open, body) = (false, WasiBody::default()),
                Poll::Pending => break,
            }
        }
        Pin::new(&mut guest).poll(context)
    })
    .await
    .ok();
}

//! Lets a request in a serial sandbox finish after its client has left, so that the sandbox can be kept. The response is
//! discarded. This concerns safe methods and responses that already stream: the gateway does not drop other started requests.

use std::{
    error::Error,
    future::pending,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::OptionFuture;
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use tokio::{runtime::Handle, sync::oneshot, time::Instant};
use wasmtime_wasi_http::WasiBody;

use crate::{guest_task::GuestTask, handler::GuestResponse, limits, logs::SandboxLog, program::Program};

/// What a request needs to continue without its client.
pub(crate) struct Continuation {
    /// The instance whose memory the sandbox uses.
    pub(super) ordinal: u32,
    /// When the request times out, unless its response has started.
    pub(super) deadline: Instant,
    /// When its sandbox was created, if it is the first request of that sandbox.
    pub(super) started: Option<Instant>,
    /// Set when the client leaves; none without a request body.
    pub(super) has_left: Option<Arc<AtomicBool>>,
}

/// A response that nobody reads.
pub(crate) enum Unread {
    Head(oneshot::Receiver<GuestResponse>),
    Body(WasiBody),
}

/// A request body that ends after its client has left only if it has its declared length. The body of a caller that was
/// ended may stop without an error.
pub(super) struct Upload<B> {
    /// None when it is empty.
    body: Option<Pin<Box<B>>>,
    missing_bytes: Option<u64>,
    pub(super) has_left: Option<Arc<AtomicBool>>,
}

const TOO_SLOW: &str = "a request did not finish soon after its client disconnected; the sandbox was terminated";
const TOO_LARGE: &str = "a response did not end after its client disconnected; the sandbox was terminated";
const IN_THE_WAY: &str = "other requests waited for a request whose client had disconnected; the sandbox was terminated";

impl Continuation {
    /// Runs `guest` in its own task until it returns or reaches a limit.
    pub(crate) fn spawn(self, program: &Arc<Program>, mut guest: GuestTask, mut unread: Unread, log: SandboxLog) {
        // Without a tokio runtime the process is shutting down.
        let Ok(executor) = Handle::try_current() else { return drop(guest) };
        let Some(permit) = program.acquire_after_response_permit(&log) else { return drop(guest) };
        if let Some(has_left) = &self.has_left {
            has_left.store(true, SeqCst);
        }
        // The only sandbox of a program that keeps running has all its state, so a disconnect must not end it.
        let keeps_running = program.keeps_running();
        let is_valuable = keeps_running || (self.started.is_some() && program.starts_slowly());
        let latest = Instant::now() + if is_valuable { program.timeout } else { limits::ABANDONED_TIME_MAX };
        let deadline = if matches!(unread, Unread::Head(_)) && !keeps_running { self.deadline.min(latest) } else { latest };
        let displaced = OptionFuture::from((!keeps_running).then(|| program.lingering.add_first(self.ordinal)));
        let lingering = program.metrics.begin_lingering();
        program.metrics.count(&program.metrics.abandoned);
        let tasks = &program.shared.tasks;
        let program = Arc::clone(program);
        let rest = async move {
            let failure = tokio::select! {
                biased;
                // A program that ends keeps no sandbox.
                () = program.shared.ending.cancelled() => None,
                () = tokio::time::sleep_until(deadline) => Some(TOO_SLOW),
                Some(_) = displaced => Some(IN_THE_WAY),
                () = unread.dispose(keeps_running) => Some(TOO_LARGE),
                failure = self.run(&program, &mut guest) => failure,
            };
            if let Some(failure) = failure {
                program.metrics.count(&program.metrics.abandoned_ended);
                log.log_failure(failure, "");
            }
            // The guest goes first, or it could see its reader leave, return, and be kept.
            drop((guest, unread, permit, lingering));
        };
        tasks.spawn_on(rest, &executor);
    }

    /// Runs the guest. While the instance is full and another request waits, it gets as much time as a new sandbox would
    /// cost. A start may finish, because the next sandbox would have to repeat it.
    async fn run(&self, program: &Program, guest: &mut GuestTask) -> Option<&'static str> {
        let gate = &program.reuse.gate;
        let start_time = if program.starts_slowly() { gate.plain_start_time() } else { Duration::ZERO };
        let yields_at = Instant::now() + Duration::from_nanos(gate.start_nanos()).max(start_time).min(limits::ABANDONED_BLOCKING_MAX);
        loop {
            let before = guest.meter().total_nanos();
            // A failure of the guest is already logged.
            tokio::time::timeout(limits::ABANDONED_CHECK_INTERVAL, &mut *guest).await.err()?;
            let total = guest.meter().total_nanos();
            let computes = Duration::from_nanos(total - before) >= limits::ABANDONED_IDLE_CPU;
            let may_wait = |started: Instant| started.elapsed() / limits::START_TIME_VARIATION < start_time;
            let is_starting = self.started.is_some_and(|started| may_wait(started) || (computes && total < gate.start_nanos_max()));
            let lacks_sandbox = program.reuse.apply(|machine| machine.is_place_wanted(self.ordinal));
            let is_wanted = lacks_sandbox || program.memory_budget.has_waiters(self.ordinal);
            if is_wanted && !is_starting && !program.keeps_running() && Instant::now() >= yields_at {
                return Some(IN_THE_WAY);
            }
        }
    }
}

impl Unread {
    /// Reads and discards the response. Returns only if it is too large, unless it `closes` a long response: the guest's
    /// next write then fails, so that the guest can return.
    async fn dispose(&mut self, closes: bool) {
        if let Self::Head(answer) = self
            && !answer.is_terminated()
            && let Ok(Ok(response)) = answer.await
        {
            *self = Self::Body(response.into_body());
        }
        if let Self::Body(body) = self {
            if closes {
                let _ = tokio::time::timeout(limits::ABANDONED_BLOCKING_MAX, discard(body)).await;
            } else if !discard(body).await {
                return;
            }
            // With a `content-length`, a guest of WASI 0.3 learns only by the drop that its response was sent.
            *body = WasiBody::default();
        }
        pending().await
    }
}

/// Returns whether `body` has ended within the size limit.
async fn discard(body: &mut WasiBody) -> bool {
    let mut bytes = 0;
    while let Some(Ok(frame)) = body.frame().await {
        bytes += frame.data_ref().map_or(0, Bytes::len);
        if bytes > limits::ABANDONED_BYTES_MAX {
            return false;
        }
    }
    true
}

impl<B: Body> Upload<B> {
    pub(super) fn wrap(request: http::Request<B>) -> http::Request<Self> {
        if request.body().is_end_stream() {
            return request.map(|_| Self { body: None, missing_bytes: Some(0), has_left: None });
        }
        let declared = || request.headers().get(http::header::CONTENT_LENGTH)?.to_str().ok()?.parse::<u64>().ok();
        let missing_bytes = request.body().size_hint().exact().or_else(declared);
        request.map(|body| Self { body: Some(Box::pin(body)), missing_bytes, has_left: Some(Arc::default()) })
    }

    fn may_be_cut(&self) -> bool {
        self.missing_bytes != Some(0) && self.has_left.as_ref().is_some_and(|has_left| has_left.load(SeqCst))
    }
}

impl<B> Body for Upload<B>
where
    B: Body<Data = Bytes>,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    type Data = Bytes;
    type Error = std::io::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<std::io::Result<Frame<Bytes>>>> {
        let this = self.get_mut();
        let Some(body) = &mut this.body else { return Poll::Ready(None) };
        Poll::Ready(match ready!(body.as_mut().poll_frame(context)) {
            Some(Ok(frame)) => {
                let bytes = frame.data_ref().map_or(0, Bytes::len) as u64;
                this.missing_bytes = this.missing_bytes.map(|missing| missing.saturating_sub(bytes));
                Some(Ok(frame))
            }
            Some(Err(error)) => Some(Err(std::io::Error::other(error))),
            None => this.may_be_cut().then(|| Err(std::io::Error::other("the client disconnected during its upload"))),
        })
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(|body| body.is_end_stream()) && !self.may_be_cut()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map_or(SizeHint::with_exact(0), |body| body.size_hint())
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::Channel;

    use super::*;

    #[tokio::test]
    async fn an_abandoned_upload_ends_only_at_its_declared_length() {
        for (length, has_left, is_complete) in [(None, false, true), (None, true, false), (Some(3), true, true), (Some(4), true, false)] {
            let (mut sender, body) = Channel::<Bytes, std::io::Error>::new(1);
            let mut request = http::Request::new(body);
            if let Some(bytes) = length {
                request.headers_mut().insert(http::header::CONTENT_LENGTH, http::HeaderValue::from(bytes));
            }
            let upload = Upload::wrap(request).into_body();
            sender.send_data(Bytes::from_static(b"one")).await.unwrap();
            drop(sender);
            upload.has_left.as_ref().unwrap().store(has_left, SeqCst);
            assert_eq!(upload.collect().await.is_ok(), is_complete, "{length:?} {has_left}");
        }
    }
}

//! The body of a request to a server, and its progress, from which the timeout counts.

use std::{
    collections::VecDeque,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use antidote::Mutex;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use gateway::{BodyError, RequestBody};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt as _;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::{budget::Budget, buffer, request_scan::RequestScan};

/// Empty by default.
#[derive(Default)]
pub struct Upload(Option<Box<Source>>);

struct Source {
    body: RequestBody,
    peeked: VecDeque<Result<Frame<Bytes>, BodyError>>,
    peeked_bytes: usize,
    progress: Progress,
    guard: Option<Guard>,
}

/// Keeps a request line in the body from a server that may run it.
struct Guard {
    scan: RequestScan,
    /// Polled only when the scan has found one.
    may_run: Mutex<BoxFuture<'static, bool>>,
    is_asking: bool,
    /// Of the announced length. Without one, the encoding adds a line break to each frame, and sends the trailers.
    missing_bytes: Option<usize>,
}

#[derive(Clone)]
pub struct Progress {
    state: Arc<Mutex<UploadState>>,
    /// Set when the connection has taken the whole body, or has dropped it.
    pub ended: CancellationToken,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum UploadState {
    /// Since then, the server has had to read or to respond.
    AwaitsServer(Instant),
    AwaitsClient,
    /// The client has left or exceeded a limit.
    Broken,
}

impl Upload {
    pub fn new(body: RequestBody) -> Self {
        if body.is_end_stream() {
            return Self::default();
        }
        let progress = Progress { state: Arc::new(Mutex::new(UploadState::AwaitsServer(Instant::now()))), ended: CancellationToken::new() };
        Self(Some(Box::new(Source { body, peeked: VecDeque::new(), peeked_bytes: 0, progress, guard: None })))
    }

    pub fn progress(&self) -> Option<Progress> {
        self.0.as_ref().map(|source| source.progress.clone())
    }

    /// Reads ahead until it has `bytes`, or the data has ended. Cancel safe.
    pub async fn peek(&mut self, bytes: usize) {
        let Some(source) = &mut self.0 else { return };
        while source.peeked_bytes < bytes
            && let Some(frame) = source.body.frame().await
        {
            let length = frame.as_ref().ok().and_then(Frame::data_ref).map(Bytes::len);
            if length != Some(0) {
                source.peeked.push_back(frame);
            }
            let Some(length) = length else { break };
            source.peeked_bytes += length;
        }
        self.0.take_if(|source| source.peeked.is_empty());
    }

    /// Reads ahead within the limits of [`buffer::read`], and returns the length if that was the whole body.
    pub async fn buffer(&mut self, memory: &Budget) -> Result<Option<usize>, BodyError> {
        let buffered = buffer::read(self, memory).await?;
        let Some(source) = &mut self.0 else { return Ok(Some(0)) };
        source.peeked = buffered.frames.into_iter().map(Ok).chain(source.peeked.drain(..)).collect();
        source.peeked_bytes = source.peeked.iter().flatten().filter_map(Frame::data_ref).map(Bytes::len).sum();
        *source.progress.state.lock() = UploadState::AwaitsServer(Instant::now());
        Ok(buffered.is_complete.then_some(source.peeked_bytes))
    }

    /// Whether the bytes that were read ahead contain a request line, or end with one.
    pub fn has_peeked_request(&self) -> bool {
        let mut scan = RequestScan::default();
        let mut frames = self.0.iter().flat_map(|source| source.peeked.iter().flatten()).filter_map(Frame::data_ref);
        frames.any(|data| scan.finds_request(data)) || scan.is_at_request()
    }

    /// If `may_run` gives true, the body fails in place of the frame that completes a request line.
    pub fn refuse_requests_if(&mut self, may_run: Option<BoxFuture<'static, bool>>, length: Option<usize>) {
        let Some(source) = &mut self.0 else { return };
        source.guard = may_run.map(|may_run| Guard {
            scan: RequestScan::default(),
            may_run: Mutex::new(may_run),
            is_asking: false,
            missing_bytes: length,
        });
    }

    /// The bytes that were read ahead.
    pub fn peeked_bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |source| source.peeked_bytes)
    }
}

impl Source {
    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let frame = match self.peeked.pop_front() {
            Some(frame) => Some(frame),
            None => ready!(Pin::new(&mut self.body).poll_frame(cx)),
        };
        let (Some(guard), Some(Ok(next))) = (&mut self.guard, &frame) else { return Poll::Ready(frame) };
        guard.is_asking = guard.is_asking || guard.finds_request(next);
        if !guard.is_asking {
            return Poll::Ready(frame);
        }
        let Poll::Ready(may_run) = guard.may_run.lock().as_mut().poll(cx) else {
            frame.into_iter().for_each(|frame| self.peeked.push_front(frame));
            return Poll::Pending;
        };
        self.guard = None;
        Poll::Ready(if may_run { Some(Err(self.body.refuse_hidden_request())) } else { frame })
    }
}

impl Guard {
    fn finds_request(&mut self, frame: &Frame<Bytes>) -> bool {
        let Some(data) = frame.data_ref() else {
            let mut trailers = frame.trailers_ref().into_iter().flatten();
            return trailers.any(|(name, value)| self.scan.finds_request(&[name.as_ref(), &b": "[..], value.as_bytes(), b"\n"].concat()));
        };
        // The end of the connection would end the last line. Over HTTP/2, a client may report the end of its body later.
        self.missing_bytes = self.missing_bytes.map(|missing| missing.saturating_sub(data.len()));
        self.scan.finds_request(data) || self.missing_bytes.is_none_or(|missing| missing == 0) && self.scan.is_at_request()
    }
}

impl Drop for Source {
    fn drop(&mut self) {
        self.progress.ended.cancel();
    }
}

impl Progress {
    /// Completes when the upload has waited for the server for `timeout`, counted from `since` at the earliest.
    pub async fn stalled(&self, mut since: Instant, timeout: Duration) {
        loop {
            sleep_until(since + timeout).await;
            since = match self.state() {
                UploadState::AwaitsClient => Instant::now(),
                UploadState::AwaitsServer(at) if at > since => at,
                _ => return,
            };
        }
    }

    fn state(&self) -> UploadState {
        *self.state.lock()
    }

    pub fn is_broken(&self) -> bool {
        self.state() == UploadState::Broken
    }
}

impl Body for Upload {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let Some(source) = &mut self.0 else { return Poll::Ready(None) };
        let polled = source.poll_frame(cx);
        *source.progress.state.lock() = match &polled {
            Poll::Pending => UploadState::AwaitsClient,
            Poll::Ready(Some(Err(_))) => UploadState::Broken,
            Poll::Ready(_) => UploadState::AwaitsServer(Instant::now()),
        };
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(|source| source.peeked.is_empty() && source.body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        self.0.as_ref().filter(|source| source.peeked.is_empty()).map(|source| source.body.size_hint()).unwrap_or_default()
    }
}

//! Request bodies that arrive from another gateway, and the signals that their sender sends in separate requests. HTTP/2
//! cannot fail a request body without failing the response, and hyper cannot send `100 Continue` on it.

use std::{
    collections::HashMap,
    fmt,
    num::ParseIntError,
    pin::Pin,
    str::FromStr,
    sync::{Arc, Weak},
    task::{Context, Poll, Waker},
};

use antidote::Mutex;
use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tokio::runtime::Handle;
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use crate::random;

/// Identifies one attempt to forward a request. Unlike a request id, no client or guest can choose it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct CallId(u64);

/// A message about a forwarded request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UploadSignal {
    /// Answered when the component starts to read. The sender cancels it if the request ends first.
    AwaitRead(CallId),
    /// The upload has failed: the component gets an error after this many bytes.
    Cut(CallId, u64),
    /// The client of an unsafe request has left. Unlike a reset, this lets the upload finish. Nodes of 0.5 refuse it.
    ClientLeft(CallId),
}

/// The requests that a signal may concern, at most one for each open stream. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Uploads(Arc<Mutex<Calls>>);

#[derive(Debug, Default)]
struct Calls {
    uploads: HashMap<CallId, Weak<Upload>>,
    clients: HashMap<CallId, CancellationToken>,
}

/// The client of a forwarded request, until the response.
#[derive(Debug)]
pub(crate) struct RemoteClient {
    id: CallId,
    uploads: Uploads,
    pub(crate) left: CancellationToken,
}

/// One upload, shared by its reader and its response. When both are dropped, HTTP/2 tells the sender to stop.
#[derive(Debug)]
pub(crate) struct Upload {
    id: CallId,
    uploads: Uploads,
    first_read: CancellationToken,
    state: Mutex<UploadState>,
}

#[derive(Debug, Default)]
struct UploadState {
    /// `None` once the rest is discarded.
    body: Option<Incoming>,
    read_bytes: u64,
    cut_after_bytes: Option<u64>,
    reader: Option<Waker>,
    is_reader_dropped: bool,
    is_answered: bool,
    _discarding: Option<AbortOnDropHandle<()>>,
}

/// The upload as the component reads it.
#[derive(Debug)]
pub(crate) struct UploadReader(pub(crate) Arc<Upload>);

/// The upload ended before it was complete.
#[derive(Debug)]
pub(crate) struct Incomplete;

impl Uploads {
    /// Returns `None` for an empty body.
    pub(crate) fn register(&self, id: CallId, body: Incoming) -> Option<UploadReader> {
        if body.is_end_stream() {
            return None;
        }
        let state = Mutex::new(UploadState { body: Some(body), ..UploadState::default() });
        let upload = Arc::new(Upload { id, uploads: self.clone(), first_read: CancellationToken::new(), state });
        self.0.lock().uploads.insert(id, Arc::downgrade(&upload));
        Some(UploadReader(upload))
    }

    pub(crate) fn watch_client(&self, id: CallId) -> RemoteClient {
        RemoteClient { id, uploads: self.clone(), left: self.0.lock().clients.entry(id).or_default().clone() }
    }

    /// A signal follows its request on the same connection, so an unknown upload has already ended.
    pub(crate) async fn handle(&self, signal: UploadSignal) {
        match signal {
            UploadSignal::AwaitRead(id) => {
                let first_read = self.find(id).map(|upload| upload.first_read.clone());
                first_read.unwrap_or_default().cancelled().await;
            }
            UploadSignal::Cut(id, bytes) => {
                if let Some(upload) = self.find(id) {
                    upload.update(|state| state.cut_after_bytes = Some(bytes));
                }
            }
            UploadSignal::ClientLeft(id) => self.0.lock().clients.get(&id).into_iter().for_each(CancellationToken::cancel),
        }
    }

    fn find(&self, id: CallId) -> Option<Arc<Upload>> {
        self.0.lock().uploads.get(&id)?.upgrade()
    }
}

impl Upload {
    /// Records that the component has responded, so that the sender will not retry the request.
    pub(crate) fn set_answered(&self) {
        self.update(|state| state.is_answered = true);
    }

    /// Whether the component has read the body to its end, or dropped it.
    pub(crate) fn is_closed(&self) -> bool {
        self.state.lock().is_reader_dropped
    }

    /// Applies `change`, then discards the rest of the body if nobody will read it. A sender whose window stays full
    /// would block its client, and could not reset the stream.
    fn update(&self, change: impl FnOnce(&mut UploadState)) {
        let mut state = self.state.lock();
        change(&mut state);
        let is_unwanted = state.is_cut() || (state.is_answered && state.is_reader_dropped);
        if !is_unwanted {
            return;
        }
        if let Some(mut body) = state.body.take().filter(|body| !body.is_end_stream())
            && let Ok(executor) = Handle::try_current()
        {
            let discard = async move { while let Some(Ok(_)) = body.frame().await {} };
            state._discarding = Some(AbortOnDropHandle::new(executor.spawn(discard)));
        }
        let reader = state.reader.take();
        drop(state);
        if let Some(reader) = reader {
            reader.wake();
        }
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        self.uploads.0.lock().uploads.remove(&self.id);
    }
}

impl Drop for RemoteClient {
    fn drop(&mut self) {
        self.uploads.0.lock().clients.remove(&self.id);
    }
}

impl UploadState {
    fn is_cut(&self) -> bool {
        self.cut_after_bytes.is_some_and(|bytes| self.read_bytes >= bytes)
    }
}

impl UploadReader {
    pub(crate) fn poll_frame(&self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Incomplete>>> {
        self.0.first_read.cancel();
        let mut state = self.0.state.lock();
        let is_cut = state.is_cut();
        let Some(body) = state.body.as_mut().filter(|_| !is_cut) else { return Poll::Ready(Some(Err(Incomplete))) };
        let polled = Pin::new(body).poll_frame(cx).map_err(|_| Incomplete);
        if let Poll::Ready(Some(Ok(frame))) = &polled {
            state.read_bytes += frame.data_ref().map_or(0, |data| data.len() as u64);
        }
        state.reader = polled.is_pending().then(|| cx.waker().clone());
        polled
    }

    pub(crate) fn is_end_stream(&self) -> bool {
        self.0.state.lock().body.as_ref().is_some_and(Body::is_end_stream)
    }

    pub(crate) fn size_hint(&self) -> SizeHint {
        self.0.state.lock().body.as_ref().map(Body::size_hint).unwrap_or_default()
    }
}

impl Drop for UploadReader {
    fn drop(&mut self) {
        self.0.update(|state| state.is_reader_dropped = true);
    }
}

impl CallId {
    pub fn random() -> Self {
        Self(random::next())
    }
}

impl fmt::Display for CallId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:x}", self.0)
    }
}

impl FromStr for CallId {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        u64::from_str_radix(text, 16).map(Self)
    }
}

impl fmt::Display for UploadSignal {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AwaitRead(id) => write!(out, "await-read {id}"),
            Self::Cut(id, bytes) => write!(out, "cut {id} {bytes}"),
            Self::ClientLeft(id) => write!(out, "client-left {id}"),
        }
    }
}

impl FromStr for UploadSignal {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let mut words = text.split(' ');
        match (words.next(), words.next(), words.next()) {
            (Some("await-read"), Some(id), _) => Ok(Self::AwaitRead(id.parse().map_err(drop)?)),
            (Some("cut"), Some(id), Some(bytes)) => Ok(Self::Cut(id.parse().map_err(drop)?, bytes.parse().map_err(drop)?)),
            (Some("client-left"), Some(id), _) => Ok(Self::ClientLeft(id.parse().map_err(drop)?)),
            _ => Err(()),
        }
    }
}

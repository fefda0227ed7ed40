//! The host's connections to the port of one sandbox. They are polled by the task of the sandbox, so its meter pays for them.
//!
//! A request goes only where the guest waits: to a connection that it reads, or to its listener. A server that handles one connection
//! at a time therefore never has a request in its backlog while it waits on an idle connection.

use std::{
    future::poll_fn,
    net::IpAddr,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll},
};

use antidote::Mutex;
use futures_util::{
    FutureExt as _, StreamExt as _,
    future::{BoxFuture, Either},
    stream::FuturesUnordered,
};
use http::{Request, Response};
use http_body::Body as _;
use http_body_util::BodyExt as _;
use hyper::{
    body::{Bytes, Incoming},
    client::conn::{http1, http2},
};
use hyper_util::rt::TokioIo;
use model::upstream::Protocol;
use tokio::time::Instant;
use wasmtime_wasi_http::WasiBody;

use super::{
    joined_body::Joiner,
    limits::{CONNECTION_REUSE_MAX, SHARED_UPLOAD_BYTES_MAX, STREAM_WINDOW_BYTES, STREAMS_OF_CONNECTION_MAX},
    pipe::{HostEnd, Pipe},
    port::Port,
    uploads::Uploads,
};
use crate::limits::HEADER_BYTES_MAX;

type Task = BoxFuture<'static, ()>;

pub(crate) struct Connections {
    port: Arc<Port>,
    /// The first ones are preferred, so that the others become idle.
    open: Vec<Connection>,
    tasks: FuturesUnordered<Task>,
    spawned: Spawned,
    uploads: Uploads,
}

/// Where the next request can go.
#[derive(Clone, Copy)]
pub(crate) enum Way {
    Open(usize),
    New(Protocol, Peer),
}

/// What the guest sees at the other end of a connection. A command always sees the default.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Peer {
    pub(crate) address: Option<IpAddr>,
    pub(crate) is_secure: bool,
}

/// Counts a request on its connection until it is dropped.
pub(crate) struct Stream {
    is_spoiled: Arc<AtomicBool>,
    joiner: Option<Joiner>,
}

/// Tells whether the guest has begun to read a request.
pub(crate) struct Receipt {
    to_guest: Pipe,
    read_bytes: u64,
}

struct Connection {
    sender: Sender,
    peer: Peer,
    to_guest: Pipe,
    /// Each [`Stream`] has a reference.
    is_spoiled: Arc<AtomicBool>,
    /// Of all requests of HTTP/2.
    uploaded_bytes: Arc<AtomicUsize>,
    last_use: Instant,
}

enum Sender {
    Http1(http1::SendRequest<WasiBody>, Joiner),
    Http2(http2::SendRequest<WasiBody>, Weak<Http2Task>),
}

/// Shared with the task that polls it, because only it knows the guest's limit of streams.
type Http2Task = Mutex<http2::Connection<TokioIo<HostEnd>, WasiBody, Spawned>>;

/// The tasks that hyper starts for HTTP/2.
#[derive(Clone, Default)]
struct Spawned(Arc<Mutex<Vec<Task>>>);

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Spawned {
    fn execute(&self, task: F) {
        self.0.lock().push(task.boxed());
    }
}

impl Connections {
    pub(crate) fn new(port: Arc<Port>) -> Self {
        Self { port, open: Vec::new(), tasks: FuturesUnordered::new(), spawned: Spawned::default(), uploads: Uploads::default() }
    }

    pub(crate) fn find_way(&self, protocol: Protocol, peer: Peer) -> Option<Way> {
        let has_room = |connection: &Connection| match (&connection.sender, protocol) {
            (Sender::Http1(sender, _), Protocol::Http1) => sender.is_ready() && connection.to_guest.is_wanted() && !connection.is_closed(),
            (Sender::Http2(sender, task), Protocol::Http2) => {
                let streams_max = task.upgrade().map_or(0, |task| task.lock().current_max_send_streams());
                let has_window = connection.uploaded_bytes.load(Relaxed) <= SHARED_UPLOAD_BYTES_MAX;
                !sender.is_closed() && has_window && connection.requests() < streams_max.min(STREAMS_OF_CONNECTION_MAX)
            }
            _ => false,
        };
        let open = self.open.iter().position(|connection| connection.peer == peer && has_room(connection));
        open.map(Way::Open).or_else(|| self.port.is_wanted().then_some(Way::New(protocol, peer)))
    }

    /// The same for a request that is sent now. Connections that are too old for it are closed.
    pub(crate) fn choose_way(&mut self, protocol: Protocol, peer: Peer, now: Instant) -> Option<Way> {
        match self.find_way(protocol, peer)? {
            Way::Open(index) if self.open[index].is_idle(now) => {
                self.close_idle(now);
                self.find_way(protocol, peer)
            }
            way => Some(way),
        }
    }

    /// The response arrives only while [`Self::poll`] is called.
    pub(crate) fn send(
        &mut self,
        way: Way,
        request: Request<WasiBody>,
        now: Instant,
    ) -> (impl Future<Output = hyper::Result<Response<Incoming>>> + use<>, Stream, Receipt) {
        let index = match way {
            Way::Open(index) => index,
            Way::New(protocol, peer) => self.connect(protocol, peer, now),
        };
        let connection = &mut self.open[index];
        connection.last_use = now;
        let response = match &mut connection.sender {
            Sender::Http1(sender, _) => Either::Left(sender.send_request(request)),
            Sender::Http2(sender, _) => Either::Right(sender.send_request(request.map(|body| counted(body, &connection.uploaded_bytes)))),
        };
        let receipt = Receipt { to_guest: connection.to_guest.clone(), read_bytes: connection.to_guest.read_bytes() };
        let joiner = if let Sender::Http1(_, joiner) = &connection.sender { Some(joiner.clone()) } else { None };
        (response, Stream { is_spoiled: Arc::clone(&connection.is_spoiled), joiner }, receipt)
    }

    fn connect(&mut self, protocol: Protocol, peer: Peer, now: Instant) -> usize {
        const HANDSHAKE: &str = "a handshake only writes a few bytes to an empty pipe";
        let end = self.port.connect();
        let (to_guest, is_spoiled) = (end.writer().0.clone(), Arc::default());
        let sender = match protocol {
            Protocol::Http1 => {
                let mut builder = http1::Builder::new();
                // Small servers often compare names as browsers spell them.
                builder.title_case_headers(true).max_buf_size(HEADER_BYTES_MAX).writev(false);
                let (sender, connection) = builder.handshake(TokioIo::new(end)).now_or_never().and_then(Result::ok).expect(HANDSHAKE);
                let (mut connection, joiner) = (Box::pin(connection.with_upgrades()), Joiner::default());
                let sender = Sender::Http1(sender, joiner.clone());
                self.spawn(poll_fn(move |context| {
                    while connection.poll_unpin(context).is_pending() {
                        if !joiner.read_ahead() {
                            return Poll::Pending;
                        }
                    }
                    Poll::Ready(())
                }));
                self.uploads.watch(to_guest.clone(), Arc::downgrade(&is_spoiled), now);
                sender
            }
            Protocol::Http2 => {
                let mut builder = http2::Builder::new(self.spawned.clone());
                // A client that does not read must not block the other streams.
                builder.initial_connection_window_size(STREAM_WINDOW_BYTES * (STREAMS_OF_CONNECTION_MAX as u32 + 1));
                builder.initial_stream_window_size(STREAM_WINDOW_BYTES).max_send_buf_size(STREAM_WINDOW_BYTES as usize);
                // Until the guest has named its limit.
                builder.initial_max_send_streams(1).max_header_list_size(HEADER_BYTES_MAX as u32);
                let (sender, connection) = builder.handshake(TokioIo::new(end)).now_or_never().and_then(Result::ok).expect(HANDSHAKE);
                let task = Arc::new(Mutex::new(connection));
                let sender = Sender::Http2(sender, Arc::downgrade(&task));
                self.spawn(poll_fn(move |context| task.lock().poll_unpin(context).map(drop)));
                sender
            }
        };
        self.open.push(Connection { sender, peer, to_guest, is_spoiled, uploaded_bytes: Arc::default(), last_use: now });
        self.open.len() - 1
    }

    /// Runs `task` with the connections.
    pub(crate) fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.push(task.boxed());
    }

    pub(crate) fn poll(&mut self, context: &mut Context<'_>) {
        loop {
            let has_ended = self.tasks.poll_next_unpin(context) == Poll::Ready(Some(()));
            let spawned = std::mem::take(&mut *self.spawned.0.lock());
            if spawned.is_empty() && !has_ended {
                return;
            }
            self.tasks.extend(spawned);
            self.open.retain(|connection| !connection.is_closed());
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.open.is_empty() && self.uploads.is_empty()
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.tasks.is_empty()
    }

    pub(crate) fn sweep(&mut self, now: Instant) {
        self.close_idle(now);
        self.uploads.end_stalled(now);
    }

    fn close_idle(&mut self, now: Instant) {
        self.open.retain(|connection| !connection.is_closed() && !connection.is_idle(now));
    }

    /// Closes each connection once its responses are complete.
    pub(crate) fn close_all(&mut self) {
        self.open.clear();
    }

    /// Passes on what a guest that has ended has written.
    pub(crate) async fn finish(mut self) {
        self.close_all();
        poll_fn(|context| {
            self.poll(context);
            if self.is_finished() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

fn counted(body: WasiBody, bytes: &Arc<AtomicUsize>) -> WasiBody {
    let bytes = Arc::clone(bytes);
    body.inspect_frame(move |frame| _ = bytes.fetch_add(frame.data_ref().map_or(0, Bytes::len), Relaxed)).boxed_unsync()
}

impl Connection {
    fn requests(&self) -> usize {
        Arc::strong_count(&self.is_spoiled) - 1
    }

    fn is_idle(&self, now: Instant) -> bool {
        self.requests() == 0 && now >= self.last_use + CONNECTION_REUSE_MAX
    }

    fn is_closed(&self) -> bool {
        match &self.sender {
            Sender::Http1(sender, _) => sender.is_closed() || self.is_spoiled.load(Relaxed),
            Sender::Http2(sender, _) => sender.is_closed(),
        }
    }
}

impl Stream {
    /// Joins the small chunks of `body`, the response of this stream.
    pub(crate) fn join_chunks(&self, body: WasiBody) -> WasiBody {
        match &self.joiner {
            Some(joiner) if body.size_hint().exact().is_none() => joiner.join(body),
            _ => body,
        }
    }

    /// Keeps further requests of HTTP/1.1 off its connection.
    pub(crate) fn spoil_connection(&self) {
        self.is_spoiled.store(true, Relaxed);
    }
}

impl Receipt {
    pub(crate) fn is_read(&self) -> bool {
        self.to_guest.read_bytes() > self.read_bytes
    }

    /// False also if the request was cancelled before it was written.
    pub(crate) fn is_unread(&self) -> bool {
        !self.is_read() && self.to_guest.has_unread_bytes()
    }
}

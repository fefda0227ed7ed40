//! A client that sends its request and reads its response in steps.

use std::{convert::Infallible, net::Shutdown};

use bytes::Bytes;
use futures_util::{
    FutureExt as _, StreamExt as _,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use http::{HeaderMap, HeaderValue, Request, Response, Version, request::Builder};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::{
    body::{Frame, Incoming},
    client::conn::{http1, http2},
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::{
    net::TcpStream,
    sync::{mpsc, watch},
};

type Upload = StreamBody<BoxStream<'static, Result<Frame<Bytes>, Infallible>>>;

const CHUNK: &[u8] = &[b'x'; 10_000];

#[derive(Debug, Clone, Copy)]
pub enum Step {
    /// Queues this many bytes of the upload.
    Write(usize),
    /// Queues the trailer `x-sum`.
    Trailer,
    /// Ends the upload, and waits until the connection has taken all of it.
    Finish,
    /// Waits for `100 Continue`.
    Continue,
    /// Waits for the response head.
    Head,
    /// Reads the response body until it has this many bytes.
    Read(usize),
    ReadAll,
    Disconnect,
}

pub struct Client {
    socket: std::net::TcpStream,
    /// `None` ends the upload.
    upload: mpsc::UnboundedSender<Option<Frame<Bytes>>>,
    has_continued: watch::Receiver<bool>,
    head: BoxFuture<'static, hyper::Result<Response<Incoming>>>,
    response: Option<Response<Incoming>>,
    body: Vec<u8>,
    /// The trailers or the error.
    ending: String,
}

impl Client {
    pub async fn start(address: &str, version: Version, request: Builder) -> Self {
        let socket = TcpStream::connect(address).await.and_then(TcpStream::into_std).expect("the gateway listens");
        socket.set_nodelay(true).expect("an open socket");
        let io = TokioIo::new(socket.try_clone().and_then(TcpStream::from_std).expect("an open socket"));
        let (upload, mut frames) = mpsc::unbounded_channel::<Option<Frame<Bytes>>>();
        let frames = stream::poll_fn(move |cx| frames.poll_recv(cx).map(|frame| frame.flatten().map(Ok))).boxed();
        let mut request: Request<Upload> = request.body(StreamBody::new(frames)).expect("a valid request");
        let (continued, has_continued) = watch::channel(false);
        hyper::ext::on_informational(&mut request, move |_| {
            continued.send_replace(true);
        });
        let head = if version == Version::HTTP_2 {
            let mut builder = http2::Builder::new(TokioExecutor::new());
            let (mut sender, connection) = builder.initial_stream_window_size(65_535).handshake(io).await.expect("a handshake");
            tokio::spawn(connection);
            sender.send_request(request).boxed()
        } else {
            let (mut sender, connection) = http1::handshake(io).await.expect("a handshake");
            tokio::spawn(connection);
            sender.send_request(request).boxed()
        };
        Self { socket, upload, has_continued, head, response: None, body: Vec::new(), ending: String::new() }
    }

    pub async fn run(&mut self, step: Step) {
        match step {
            Step::Write(bytes) => {
                for start in (0..bytes).step_by(CHUNK.len()) {
                    self.queue(Some(Frame::data(Bytes::from_static(&CHUNK[..CHUNK.len().min(bytes - start)]))));
                }
            }
            Step::Trailer => {
                let mut trailers = HeaderMap::new();
                trailers.insert("x-sum", HeaderValue::from_static("1"));
                self.queue(Some(Frame::trailers(trailers)));
            }
            Step::Finish => {
                self.queue(None);
                self.upload.closed().await;
            }
            Step::Continue => {
                self.has_continued.wait_for(|has_continued| *has_continued).await.expect("100 Continue");
            }
            Step::Head => self.response = Some(self.head.as_mut().await.expect("a response")),
            Step::Read(bytes) => self.read(bytes).await,
            Step::ReadAll => self.read(usize::MAX).await,
            Step::Disconnect => {
                self.socket.shutdown(Shutdown::Both).expect("an open socket");
                self.body.clear();
            }
        }
    }

    /// Everything that was received. A body of filler bytes is shown as its length.
    pub fn transcript(&self) -> String {
        let response = self.response.as_ref().expect("the steps include the head");
        assert!(response.headers().keys().all(|name| !name.as_str().starts_with("x-shoal-")), "{response:?}");
        let interim = if *self.has_continued.borrow() { "100" } else { "" };
        let length = response.headers().get("content-length").map(|length| format!("length={length:?}")).unwrap_or_default();
        let body =
            if self.body.starts_with(b"x") { format!("x*{}", self.body.len()) } else { String::from_utf8_lossy(&self.body).into_owned() };
        let status = response.status();
        let parts = [interim, status.as_str(), length.as_str(), body.as_str(), self.ending.as_str()];
        parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" ").replace('"', "")
    }

    fn queue(&self, frame: Option<Frame<Bytes>>) {
        // The gateway may have stopped the upload; the results show whether it was right to.
        let _ = self.upload.send(frame);
    }

    async fn read(&mut self, bytes: usize) {
        let response = self.response.as_mut().expect("the head comes first");
        while self.body.len() < bytes && self.ending.is_empty() {
            match response.frame().await.map(|frame| frame.map(Frame::into_data)) {
                Some(Ok(Ok(data))) => self.body.extend_from_slice(&data),
                Some(Ok(Err(frame))) => self.ending = format!("{:?}", frame.into_trailers().expect("data or trailers")),
                Some(Err(_)) => self.ending = "(broken)".to_owned(),
                None => return,
            }
        }
    }
}

//! One connection to a server. It carries one request at a time, also with HTTP/2: no stream then waits for the window
//! or the stream limit of a server, and closing the connection cancels exactly one request.

use std::error::Error as _;

use http::{Request, Response};
use hyper::{
    body::Incoming,
    client::conn::{http1, http2},
    rt::Executor as _,
};
use hyper_util::rt::TokioIo;
use model::{Code, problem::chain, upstream::Protocol};
use runtime::{EgressStream, TargetError};
use tokio::{
    io::AsyncReadExt as _,
    time::{Instant, sleep_until, timeout},
};

use super::{
    budget::Permit,
    limits::{BUFFER_BYTES_MAX, HEAD_BYTES_MAX, HEADERS_MAX, IDLE_TIMEOUT, SERVER_CLOSE_TIMEOUT, WINDOW_BYTES},
    reuse::Reuse,
    socket::Socket,
    spelling::Spelling,
    tasks::{Ending, TaskGuard, Tasks},
    upload::{Progress, Upload},
};

/// Dropping it cancels its request and closes the socket.
pub struct Connection {
    sender: Sender,
    pub socket: Socket,
    pub reuse: Reuse,
    /// From then on, it is no longer shared.
    expires_at: Option<Instant>,
    guard: TaskGuard,
    /// A check needs none.
    _permit: Option<Permit>,
}

enum Sender {
    Http1(http1::SendRequest<Upload>),
    Http2(http2::SendRequest<Upload>),
}

pub struct SendError {
    pub error: TargetError,
    pub delivery: Delivery,
}

/// How far a failed request got.
pub enum Delivery {
    NotSent(Box<Request<Upload>>),
    /// An HTTP/2 server has declared that it did not process the request (RFC 9113, section 8.7).
    Unprocessed,
    /// The connection ended before any byte of a response.
    Lost,
    /// An HTTP/1 server has sent something that is not a response.
    Invalid,
    /// The server has failed the request, or may still be working on it.
    Received,
}

impl Connection {
    pub async fn handshake(stream: EgressStream, protocol: Protocol) -> hyper::Result<Self> {
        let socket = Socket::new(stream, protocol);
        let io = TokioIo::new(socket.clone());
        let guard = TaskGuard { tasks: Tasks::default(), ending: Ending::Cancel };
        let tasks = &guard.tasks;
        let sender = match protocol {
            Protocol::Http1 => {
                let mut builder = http1::Builder::new();
                // Some old servers compare header names by case.
                builder.title_case_headers(true).max_buf_size(BUFFER_BYTES_MAX).max_header_size(HEAD_BYTES_MAX).max_headers(HEADERS_MAX);
                // RFC 9112 lets a proxy repair both, in sections 5.1 and 5.2.
                builder.allow_spaces_after_header_name_in_responses(true).allow_obsolete_multiline_headers_in_responses(true);
                let (sender, connection) = builder.handshake::<_, Upload>(io).await?;
                tasks.execute(connection.with_upgrades());
                Sender::Http1(sender)
            }
            Protocol::Http2 => {
                let mut builder = http2::Builder::new(tasks.clone());
                builder
                    .initial_stream_window_size(WINDOW_BYTES)
                    .max_send_buf_size(BUFFER_BYTES_MAX)
                    .max_header_list_size(HEAD_BYTES_MAX as u32);
                let (sender, connection) = builder.handshake::<_, Upload>(io).await?;
                tasks.execute(connection);
                Sender::Http2(sender)
            }
        };
        Ok(Self { sender, socket, reuse: Reuse::Shared, expires_at: None, guard, _permit: None })
    }

    pub fn with_permit(self, permit: Permit) -> Self {
        Self { _permit: Some(permit), ..self }
    }

    /// Calls `on_expiry` at that time, unless the connection has been dropped.
    pub fn expire_at(&mut self, time: Instant, on_expiry: impl FnOnce() + Send + 'static) {
        self.expires_at = Some(time);
        self.guard.tasks.execute(async move {
            sleep_until(time).await;
            on_expiry();
        });
    }

    pub fn expire(&mut self) {
        self.expires_at = Some(Instant::now());
    }

    /// A connection that is reserved for a handshake does not expire.
    pub fn is_expired(&self, now: Instant) -> bool {
        self.reuse == Reuse::Shared && self.expires_at.is_some_and(|time| now >= time)
    }

    /// Makes an HTTP/2 connection shut down in order when it is dropped. The end of an upload then survives a later cancellation.
    pub fn close_gracefully(&mut self) {
        if matches!(self.sender, Sender::Http2(_)) {
            self.guard.ending = Ending::Flush(self.socket.clone());
        }
    }

    pub fn is_ready(&self) -> bool {
        match &self.sender {
            Sender::Http1(sender) => sender.is_ready(),
            Sender::Http2(sender) => sender.is_ready(),
        }
    }

    /// False if the connection has closed after its last response.
    pub async fn wait_until_ready(&mut self) -> bool {
        match &mut self.sender {
            Sender::Http1(sender) => sender.ready().await.is_ok(),
            Sender::Http2(sender) => sender.ready().await.is_ok(),
        }
    }

    pub fn is_closed(&self) -> bool {
        match &self.sender {
            Sender::Http1(sender) => sender.is_closed(),
            Sender::Http2(sender) => sender.is_closed(),
        }
    }

    pub async fn send(&mut self, request: Request<Upload>, spelling: Option<Spelling>) -> Result<Response<Incoming>, SendError> {
        match &mut self.sender {
            Sender::Http1(sender) => {
                // A reserved connection may still be finishing its previous request. If it has closed, sending reports that.
                if self.reuse != Reuse::Shared {
                    let _ = sender.ready().await;
                }
                self.socket.start_request(spelling, request.body().progress());
                let sent = sender.try_send_request(request).await;
                let received_bytes = self.socket.stop_counting();
                sent.map_err(|mut failed| match failed.take_message() {
                    Some(request) => SendError { error: closed_early(), delivery: Delivery::NotSent(Box::new(request)) },
                    None if received_bytes == 0 => SendError::lost(),
                    None => SendError::invalid(failed.error(), Delivery::Invalid),
                })
            }
            Sender::Http2(sender) => sender.try_send_request(request).await.map_err(|mut failed| match failed.take_message() {
                Some(_) => SendError { error: closed_early(), delivery: Delivery::Unprocessed },
                None => SendError::of_http2(failed.error()),
            }),
        }
    }

    /// Sends the rest of the upload for as long as the server reads it, and lets an HTTP/1 server close the connection first.
    pub async fn close_after(mut self, upload: Option<Progress>) {
        if let Some(upload) = upload
            && upload.ended.run_until_cancelled(upload.stalled(Instant::now(), IDLE_TIMEOUT)).await.is_some()
        {
            return;
        }
        // If the connection becomes ready, the server waits for another request and will not close it.
        if let Sender::Http1(sender) = &mut self.sender
            && matches!(timeout(IDLE_TIMEOUT, sender.ready()).await, Ok(Err(_)))
        {
            drop(self.guard);
            let _ = timeout(SERVER_CLOSE_TIMEOUT, self.socket.read_u8()).await;
        }
    }

    /// Leaves the socket to the receiver of a 101 response.
    pub fn upgrade(mut self) {
        self.socket.set_upgraded();
        self.guard.ending = Ending::Detach;
    }
}

impl SendError {
    fn lost() -> Self {
        Self { error: TargetError::new(Code::E0523, "the connection was closed before a response"), delivery: Delivery::Lost }
    }

    fn invalid(error: &hyper::Error, delivery: Delivery) -> Self {
        Self { error: TargetError::new(Code::E0523, format!("invalid response: {}", chain(error))), delivery }
    }

    fn of_http2(error: &hyper::Error) -> Self {
        match error.source().and_then(|cause| cause.downcast_ref::<h2::Error>()) {
            Some(_) if runtime::framing::is_unprocessed(error) => {
                Self { error: TargetError::new(Code::E0523, "the target refused to process the request"), delivery: Delivery::Unprocessed }
            }
            Some(cause) if !cause.is_io() => Self::invalid(error, Delivery::Received),
            _ => Self::lost(),
        }
    }
}

pub fn closed_early() -> TargetError {
    TargetError::new(Code::E0521, "the connection was accepted and closed at once")
}

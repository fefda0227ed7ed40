//! One connection to a server. It carries one request at a time, also with HTTP/2: no stream then waits for the window
//! or the stream limit of a server, and closing the connection cancels exactly one request.

use std::error::Error as _;

use http::{Request, Response};
use hyper::{
    body::Incoming,
    client::conn::{http1, http2},
    rt::Executor,
};
use hyper_util::rt::TokioIo;
use model::{Code, problem::chain, upstream::Protocol};
use runtime::{EgressStream, TargetError};
use tokio::{io::AsyncReadExt as _, time::timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{
    budget::ConnectionPermit,
    limits::{BUFFER_BYTES_MAX, HEAD_BYTES_MAX, HEADERS_MAX, IDLE_TIMEOUT, SERVER_CLOSE_TIMEOUT, WINDOW_BYTES},
    reuse::Reuse,
    socket::Socket,
    upload::Upload,
};

/// Dropping it closes the socket, whatever the server does.
pub struct Connection {
    sender: Sender,
    pub socket: Socket,
    pub reuse: Reuse,
    tasks: DropGuard,
    /// A check needs none.
    _permit: Option<ConnectionPermit>,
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
    /// The connection ended before any byte of a response.
    Lost,
    /// The server has sent an invalid response, or may still be working on the request.
    Received,
}

/// Runs the tasks of a connection until it is dropped. Their errors reach the request.
#[derive(Clone)]
struct Tasks(CancellationToken);

impl<F: Future<Output: Send> + Send + 'static> Executor<F> for Tasks {
    fn execute(&self, future: F) {
        tokio::spawn(self.0.clone().run_until_cancelled_owned(future));
    }
}

impl Connection {
    pub async fn handshake(stream: EgressStream, protocol: Protocol) -> hyper::Result<Self> {
        let socket = Socket::new(stream, protocol == Protocol::Http1);
        let io = TokioIo::new(socket.clone());
        let tasks = Tasks(CancellationToken::new());
        let guard = tasks.0.clone().drop_guard();
        let sender = match protocol {
            Protocol::Http1 => {
                let mut builder = http1::Builder::new();
                // Some old servers compare header names by case.
                builder.title_case_headers(true).max_buf_size(BUFFER_BYTES_MAX).max_header_size(HEAD_BYTES_MAX).max_headers(HEADERS_MAX);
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
        Ok(Self { sender, socket, reuse: Reuse::Shared, tasks: guard, _permit: None })
    }

    pub fn with_permit(self, permit: ConnectionPermit) -> Self {
        Self { _permit: Some(permit), ..self }
    }

    /// False while it still sends the upload of a request that was answered early.
    pub fn is_ready(&self) -> bool {
        match &self.sender {
            Sender::Http1(sender) => sender.is_ready(),
            Sender::Http2(sender) => sender.is_ready(),
        }
    }

    pub fn is_closed(&self) -> bool {
        match &self.sender {
            Sender::Http1(sender) => sender.is_closed(),
            Sender::Http2(sender) => sender.is_closed(),
        }
    }

    pub async fn send(&mut self, request: Request<Upload>) -> Result<Response<Incoming>, SendError> {
        let (sent, received_bytes) = match &mut self.sender {
            Sender::Http1(sender) => {
                // A reserved connection may still be finishing its previous request. If it has closed, sending reports that.
                if self.reuse != Reuse::Shared {
                    let _ = sender.ready().await;
                }
                self.socket.start_counting();
                (sender.try_send_request(request).await, self.socket.stop_counting())
            }
            Sender::Http2(sender) => (sender.try_send_request(request).await, 0),
        };
        sent.map_err(|mut failed| match failed.take_message() {
            Some(request) => SendError { error: closed_early(), delivery: Delivery::NotSent(Box::new(request)) },
            None if received_bytes == 0 && !is_http2_failure(failed.error()) => {
                SendError { error: TargetError::new(Code::E0523, "the connection was closed before a response"), delivery: Delivery::Lost }
            }
            None => {
                let message = format!("invalid response: {}", chain(failed.error()));
                SendError { error: TargetError::new(Code::E0523, message), delivery: Delivery::Received }
            }
        })
    }

    /// Sends the rest of the upload, and lets the server close a single-use connection first.
    pub async fn close_after_server(mut self) {
        if let Sender::Http1(sender) = &mut self.sender {
            let _ = timeout(IDLE_TIMEOUT, sender.ready()).await;
        }
        self.tasks.disarm().cancel();
        let _ = timeout(SERVER_CLOSE_TIMEOUT, self.socket.read_u8()).await;
    }

    /// Leaves the socket to the receiver of a 101 response.
    pub fn upgrade(self) {
        self.socket.set_upgraded();
        self.tasks.disarm();
    }
}

pub fn closed_early() -> TargetError {
    TargetError::new(Code::E0521, "the connection was accepted and closed at once")
}

/// Whether an HTTP/2 server has failed the stream or violated the protocol, rather than turned the request away.
fn is_http2_failure(error: &hyper::Error) -> bool {
    let Some(error) = error.source().and_then(|cause| cause.downcast_ref::<h2::Error>()) else { return false };
    let is_turned_away = error.is_remote() && (error.is_go_away() || error.reason() == Some(h2::Reason::REFUSED_STREAM));
    !is_turned_away && !error.is_io()
}

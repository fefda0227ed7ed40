//! A WebSocket to a listening program stays a request. What the guest sends is the body of its 101, so it passes the gate of a Volume.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use antidote::Mutex;
use futures_util::StreamExt as _;
use http::Response;
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::{body::Incoming, upgrade::Upgraded};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncWrite, WriteHalf};
use tokio_util::{io::ReaderStream, sync::CancellationToken};
use wasmtime_wasi_http::{Error as HttpError, WasiBody};

use crate::meter::CpuMeter;

/// Marks the handshake of a WebSocket, which has neither `Connection` nor `Upgrade`. An extension of the request.
#[derive(Debug, Clone, Copy)]
pub struct WebSocketHandshake;

/// Takes the bytes of the client. An extension of the 101.
#[derive(Clone)]
pub struct WebSocketInput {
    writer: Arc<Mutex<WriteHalf<TokioIo<Upgraded>>>>,
    /// `None` if a call carries the socket, and refills the meter itself.
    meter: Option<Arc<CpuMeter>>,
    stopping: Stopping,
}

/// Either token means that the sandbox of a socket is about to end.
#[derive(Clone)]
pub(crate) struct Stopping(pub(crate) [CancellationToken; 2]);

/// Takes over the connection of a 101.
pub(crate) async fn open(
    mut response: Response<Incoming>,
    meter: Option<Arc<CpuMeter>>,
    stopping: Stopping,
) -> hyper::Result<Response<WasiBody>> {
    let (reader, writer) = tokio::io::split(TokioIo::new(hyper::upgrade::on(&mut response).await?));
    response.extensions_mut().insert(WebSocketInput { writer: Arc::new(Mutex::new(writer)), meter, stopping });
    let frames =
        ReaderStream::new(reader).map(|read| read.map(Frame::data).map_err(|error| HttpError::InternalError(Some(error.to_string()))));
    Ok(response.map(|_| StreamBody::new(frames).boxed_unsync()))
}

impl WebSocketInput {
    /// Ready when the program is about to stop, and the client should connect again.
    pub fn stopping(&self) -> impl Future<Output = ()> + Send + use<> {
        let Stopping([one, other]) = self.stopping.clone();
        async move { one.run_until_cancelled(other.cancelled()).await.unwrap_or(()) }
    }
}

impl AsyncWrite for WebSocketInput {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut *self.writer.lock()).poll_write(context, bytes))?;
        self.meter.iter().for_each(|meter| meter.credit_bytes(written));
        Poll::Ready(Ok(written))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.writer.lock()).poll_shutdown(context)
    }
}

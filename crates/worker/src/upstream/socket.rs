//! The socket of a connection to a server. hyper reads and writes it; the proxy asks it what hyper does not report.

use std::{
    io,
    mem::MaybeUninit,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, ready},
};

use hyper_util::rt::TokioIo;
use runtime::EgressStream;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::limits::{BYTES_BEFORE_RESPONSE_MAX, TCP_KEEPALIVE};

#[derive(Clone)]
pub struct Socket(Arc<Mutex<SocketState>>);

struct SocketState {
    stream: TokioIo<EgressStream>,
    /// Counts while an HTTP/1 request waits for its response.
    received_bytes: Option<usize>,
    is_http1: bool,
    /// It carries only one request, and the server should close it first.
    is_single_use: bool,
}

impl Socket {
    pub fn new(stream: EgressStream, is_http1: bool) -> Self {
        // It fails only on a broken socket, which the first read reports.
        let _ = SockRef::from(stream.tcp()).set_tcp_keepalive(&TcpKeepalive::new().with_time(TCP_KEEPALIVE));
        Self(Arc::new(Mutex::new(SocketState { stream: TokioIo::new(stream), received_bytes: None, is_http1, is_single_use: false })))
    }

    /// Whether the server has neither closed it nor sent anything. The kernel knows that earlier than hyper.
    pub fn is_quiet(&self) -> bool {
        let state = self.lock();
        let peeked = SockRef::from(state.stream.inner().tcp()).peek(&mut [MaybeUninit::uninit()]);
        peeked.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    }

    pub fn start_counting(&self) {
        self.lock().received_bytes = Some(0);
    }

    /// Returns the bytes received since [`Self::start_counting`].
    pub fn stop_counting(&self) -> usize {
        self.lock().received_bytes.take().unwrap_or(0)
    }

    pub fn set_single_use(&self) {
        self.lock().is_single_use = true;
    }

    pub fn is_single_use(&self) -> bool {
        self.lock().is_single_use
    }

    pub fn set_upgraded(&self) {
        self.lock().is_http1 = false;
    }

    /// A server may respond and close without reading the upload, and hyper would discard that response at the failed
    /// write. So the write stays pending, and the read ends the connection: with the response, or with an error.
    fn write<T>(&self, write: impl FnOnce(Pin<&mut TokioIo<EgressStream>>) -> Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        let mut state = self.lock();
        match ready!(write(Pin::new(&mut state.stream))) {
            Err(error) if state.is_http1 && matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset) => {
                Poll::Pending
            }
            written => Poll::Ready(written),
        }
    }

    fn lock(&self) -> MutexGuard<'_, SocketState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl AsyncRead for Socket {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let mut state = self.lock();
        let before = buffer.filled().len();
        match ready!(Pin::new(&mut state.stream).poll_read(cx, buffer)) {
            // Many servers close TLS without an alert. HTTP detects a cut body wherever it does so without TLS.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {}
            read => read?,
        }
        if let Some(bytes) = &mut state.received_bytes {
            *bytes += buffer.filled().len() - before;
            if *bytes > BYTES_BEFORE_RESPONSE_MAX {
                return Poll::Ready(Err(io::Error::other("too many interim responses")));
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.write(|stream| stream.poll_write(cx, bytes))
    }

    fn poll_write_vectored(self: Pin<&mut Self>, cx: &mut Context<'_>, slices: &[io::IoSlice<'_>]) -> Poll<io::Result<usize>> {
        self.write(|stream| stream.poll_write_vectored(cx, slices))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.write(|stream| stream.poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.lock();
        if state.is_single_use { Poll::Ready(Ok(())) } else { Pin::new(&mut state.stream).poll_shutdown(cx) }
    }
}

//! The socket of a connection to a server. hyper reads and writes it; the proxy asks it what hyper does not report.

use std::{
    io,
    mem::MaybeUninit,
    net::{IpAddr, Shutdown},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use antidote::Mutex;
use hyper_util::rt::TokioIo;
use model::upstream::Protocol;
use runtime::EgressStream;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::{
    limits::{BYTES_BEFORE_RESPONSE_MAX, TCP_KEEPALIVE},
    spelling::Spelling,
    upload::Progress,
};

#[derive(Clone)]
pub struct Socket(Arc<Mutex<SocketState>>);

struct SocketState {
    stream: TokioIo<EgressStream>,
    /// Counts while an HTTP/1 request waits for its response.
    received_bytes: Option<usize>,
    /// `None` after an upgrade.
    protocol: Option<Protocol>,
    /// Applies to the next write, which starts with a whole request head.
    spelling: Option<Spelling>,
    /// What is written in place of hyper's next bytes.
    respelled: Vec<u8>,
    /// It carries only one request, and the server should close it first.
    is_single_use: bool,
    /// The body of the last HTTP/1 request.
    upload: Option<Progress>,
}

impl Socket {
    pub fn new(stream: EgressStream, protocol: Protocol) -> Self {
        // It fails only on a broken socket, which the first read reports.
        let _ = SockRef::from(stream.tcp()).set_tcp_keepalive(&TcpKeepalive::new().with_time(TCP_KEEPALIVE));
        Self(Arc::new(Mutex::new(SocketState {
            stream: TokioIo::new(stream),
            received_bytes: None,
            protocol: Some(protocol),
            spelling: None,
            respelled: Vec::new(),
            is_single_use: false,
            upload: None,
        })))
    }

    pub fn own_address(&self) -> io::Result<IpAddr> {
        Ok(self.0.lock().stream.inner().tcp().local_addr()?.ip())
    }

    /// Closes a socket that has nothing left to send. The server sees an ordinary end of the stream. The reset that follows frees the
    /// port, which would otherwise stay blocked for a minute.
    pub fn release_port(&self) {
        let state = self.0.lock();
        let socket = SockRef::from(state.stream.inner().tcp());
        let _ = socket.set_linger(Some(Duration::ZERO)).and_then(|()| socket.shutdown(Shutdown::Write));
    }

    /// Whether the server has neither closed it nor sent anything. The kernel knows that earlier than hyper.
    pub fn is_quiet(&self) -> bool {
        let state = self.0.lock();
        let peeked = SockRef::from(state.stream.inner().tcp()).peek(&mut [MaybeUninit::uninit()]);
        peeked.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    }

    /// Call it before each HTTP/1 request.
    pub fn start_request(&self, spelling: Option<Spelling>, upload: Option<Progress>) {
        let mut state = self.0.lock();
        state.received_bytes = Some(0);
        state.spelling = spelling;
        state.upload = upload;
    }

    /// Returns the bytes received since [`Self::start_request`].
    pub fn stop_counting(&self) -> usize {
        self.0.lock().received_bytes.take().unwrap_or(0)
    }

    pub fn set_single_use(&self) {
        self.0.lock().is_single_use = true;
    }

    pub fn is_single_use(&self) -> bool {
        self.0.lock().is_single_use
    }

    pub fn set_upgraded(&self) {
        self.0.lock().protocol = None;
    }

    /// A server may close without reading the upload, and a failed write would make hyper discard the response or the GOAWAY that
    /// came before. So the read ends the connection. An HTTP/1 write stays pending. HTTP/2 does not read while a write is pending, so
    /// its write returns `discarded`.
    fn write<T>(&self, discarded: T, write: impl FnOnce(&mut SocketState) -> Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        let mut state = self.0.lock();
        let written = ready!(write(&mut state));
        let is_closed =
            written.as_ref().is_err_and(|error| matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset));
        match state.protocol.filter(|_| is_closed) {
            Some(Protocol::Http1) => Poll::Pending,
            Some(Protocol::Http2) => Poll::Ready(Ok(discarded)),
            None => Poll::Ready(written),
        }
    }
}

impl SocketState {
    fn write_respelled(&mut self, cx: &mut Context<'_>, slices: &[io::IoSlice<'_>]) -> Poll<io::Result<usize>> {
        let stream = Pin::new(&mut self.stream);
        let Some((first, others)) = slices.split_first() else { return Poll::Ready(Ok(0)) };
        if let Some(spelling) = self.spelling.take() {
            self.respelled = spelling.apply(first);
        }
        let replaced = self.respelled.len().min(first.len());
        if replaced == 0 {
            return stream.poll_write_vectored(cx, slices);
        }
        let slices = [&[io::IoSlice::new(&self.respelled[..replaced]), io::IoSlice::new(&first[replaced..])], others].concat();
        let written = ready!(stream.poll_write_vectored(cx, &slices))?;
        self.respelled.drain(..written.min(self.respelled.len()));
        Poll::Ready(Ok(written))
    }
}

impl Drop for SocketState {
    /// A simple server would take an orderly end of the connection for the end of a broken upload.
    fn drop(&mut self) {
        if self.upload.as_ref().is_some_and(Progress::is_broken) {
            let _ = SockRef::from(self.stream.inner().tcp()).set_linger(Some(Duration::ZERO));
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let mut state = self.0.lock();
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
        self.poll_write_vectored(cx, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(self: Pin<&mut Self>, cx: &mut Context<'_>, slices: &[io::IoSlice<'_>]) -> Poll<io::Result<usize>> {
        self.write(slices.iter().map(|slice| slice.len()).sum(), |state| state.write_respelled(cx, slices))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.write((), |state| Pin::new(&mut state.stream).poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.0.lock();
        if state.is_single_use { Poll::Ready(Ok(())) } else { Pin::new(&mut state.stream).poll_shutdown(cx) }
    }
}

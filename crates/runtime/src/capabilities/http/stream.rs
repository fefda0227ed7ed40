//! A plain or TLS connection of an outgoing request, with its permits.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::{
    client::legacy::connect::{Connected, Connection},
    rt::TokioIo,
};
use tokio::{net::TcpStream, sync::OwnedSemaphorePermit};
use tokio_rustls::client::TlsStream;

/// A connection that the egress rules have allowed.
pub struct EgressStream {
    transport: Transport,
    /// Released when the connection closes. Upstreams have their own limits.
    _permits: Option<[OwnedSemaphorePermit; 2]>,
}

enum Transport {
    Plain(TokioIo<TcpStream>),
    Tls(Box<TokioIo<TlsStream<TcpStream>>>),
}

impl EgressStream {
    /// The underlying socket.
    pub fn tcp(&self) -> &TcpStream {
        match &self.transport {
            Transport::Plain(stream) => stream.inner(),
            Transport::Tls(stream) => stream.inner().get_ref().0,
        }
    }

    pub(super) fn plain(stream: TcpStream, permits: Option<[OwnedSemaphorePermit; 2]>) -> Self {
        Self { transport: Transport::Plain(TokioIo::new(stream)), _permits: permits }
    }

    pub(super) fn tls(stream: TlsStream<TcpStream>, permits: Option<[OwnedSemaphorePermit; 2]>) -> Self {
        Self { transport: Transport::Tls(Box::new(TokioIo::new(stream))), _permits: permits }
    }
}

impl Connection for EgressStream {
    fn connected(&self) -> Connected {
        match &self.transport {
            Transport::Tls(tls) if tls.inner().get_ref().1.alpn_protocol() == Some(b"h2") => Connected::new().negotiated_h2(),
            Transport::Tls(_) | Transport::Plain(_) => Connected::new(),
        }
    }
}

impl Read for EgressStream {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: ReadBufCursor<'_>) -> Poll<io::Result<()>> {
        match &mut self.transport {
            Transport::Plain(stream) => Pin::new(stream).poll_read(context, buffer),
            Transport::Tls(stream) => Pin::new(stream).poll_read(context, buffer),
        }
    }
}

impl Write for EgressStream {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match &mut self.transport {
            Transport::Plain(stream) => Pin::new(stream).poll_write(context, bytes),
            Transport::Tls(stream) => Pin::new(stream).poll_write(context, bytes),
        }
    }

    fn poll_write_vectored(mut self: Pin<&mut Self>, context: &mut Context<'_>, pieces: &[io::IoSlice<'_>]) -> Poll<io::Result<usize>> {
        match &mut self.transport {
            Transport::Plain(stream) => Pin::new(stream).poll_write_vectored(context, pieces),
            Transport::Tls(stream) => Pin::new(stream).poll_write_vectored(context, pieces),
        }
    }

    fn is_write_vectored(&self) -> bool {
        match &self.transport {
            Transport::Plain(stream) => stream.is_write_vectored(),
            Transport::Tls(stream) => stream.is_write_vectored(),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.transport {
            Transport::Plain(stream) => Pin::new(stream).poll_flush(context),
            Transport::Tls(stream) => Pin::new(stream).poll_flush(context),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.transport {
            Transport::Plain(stream) => Pin::new(stream).poll_shutdown(context),
            Transport::Tls(stream) => Pin::new(stream).poll_shutdown(context),
        }
    }
}

//! A connection of WASI 0.3 to a link. Its handle is an unconnected real socket, and its streams are pipes to the link's server.

use std::{
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use tokio::{io::AsyncWrite, sync::oneshot};
use tokio_util::sync::DropGuard;
use wasmtime::{
    StoreContextMut,
    component::{Destination, FutureReader, Source, StreamConsumer, StreamProducer, StreamReader, StreamResult},
};
use wasmtime_wasi::p3::bindings::sockets::types::ErrorCode;

use crate::{
    capabilities::host_state::HostState,
    listen::pipe::{GuestEnd, Reader, Writer},
};

type Store<'a> = StoreContextMut<'a, HostState>;

/// Resolves when a stream has ended.
pub(super) type StreamEnd = FutureReader<Result<(), ErrorCode>>;

pub(super) struct LinkConnection {
    pub(super) remote: SocketAddr,
    input: Option<Reader>,
    output: Option<Writer>,
    /// The streams may outlast the socket.
    server: Arc<DropGuard>,
}

/// One direction. Dropping it ends the stream.
pub(super) struct Half<P> {
    /// `None` if the guest has asked for this stream before.
    pipe: Option<P>,
    _server: Arc<DropGuard>,
    ended: Option<oneshot::Sender<()>>,
}

impl LinkConnection {
    pub(super) fn new(remote: SocketAddr, end: GuestEnd, server: DropGuard) -> Self {
        Self { remote, input: Some(end.input), output: Some(end.output), server: Arc::new(server) }
    }

    pub(super) fn take_input(&mut self) -> Half<Reader> {
        Half { pipe: self.input.take(), _server: Arc::clone(&self.server), ended: None }
    }

    pub(super) fn take_output(&mut self) -> Half<Writer> {
        Half { pipe: self.output.take(), _server: Arc::clone(&self.server), ended: None }
    }
}

impl<P> Half<P> {
    fn end(&mut self, store: &mut Store<'_>) -> wasmtime::Result<StreamEnd> {
        let (sender, dropped) = oneshot::channel();
        let result = self.pipe.as_ref().map(drop).ok_or(ErrorCode::InvalidState);
        self.ended = Some(sender);
        FutureReader::new(store, async move {
            let _ = dropped.await;
            wasmtime::error::Ok(result)
        })
    }
}

impl Half<Reader> {
    pub(super) fn receive(mut self, store: &mut Store<'_>) -> wasmtime::Result<(StreamReader<u8>, StreamEnd)> {
        let end = self.end(store)?;
        Ok((StreamReader::new(store, self)?, end))
    }
}

impl Half<Writer> {
    pub(super) fn send(mut self, store: &mut Store<'_>, data: StreamReader<u8>) -> wasmtime::Result<StreamEnd> {
        let end = self.end(store)?;
        data.pipe(store, self)?;
        Ok(end)
    }
}

impl StreamProducer<HostState> for Half<Reader> {
    type Item = u8;
    type Buffer = Bytes;

    fn poll_produce<'a>(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        _: Store<'a>,
        mut destination: Destination<'a, u8, Bytes>,
        is_cancelled: bool,
    ) -> Poll<wasmtime::Result<StreamResult>> {
        Poll::Ready(Ok(match self.pipe.as_ref().map_or(Poll::Ready(None), |pipe| pipe.poll_bytes(context)) {
            Poll::Ready(Some(bytes)) => {
                destination.set_buffer(bytes);
                StreamResult::Completed
            }
            Poll::Ready(None) => {
                self.ended = None;
                StreamResult::Dropped
            }
            Poll::Pending if is_cancelled => StreamResult::Cancelled,
            Poll::Pending => return Poll::Pending,
        }))
    }
}

impl StreamConsumer<HostState> for Half<Writer> {
    type Item = u8;

    fn poll_consume(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        store: Store<'_>,
        source: Source<'_, u8>,
        is_cancelled: bool,
    ) -> Poll<wasmtime::Result<StreamResult>> {
        let mut source = source.as_direct(store);
        let Some(pipe) = &mut self.pipe else { return Poll::Ready(Ok(StreamResult::Dropped)) };
        Poll::Ready(Ok(match Pin::new(pipe).poll_write(context, source.remaining()?) {
            Poll::Ready(written) => {
                source.mark_read(written?);
                StreamResult::Completed
            }
            Poll::Pending if is_cancelled => StreamResult::Cancelled,
            Poll::Pending => return Poll::Pending,
        }))
    }
}

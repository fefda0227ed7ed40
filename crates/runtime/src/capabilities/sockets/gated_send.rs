//! Puts the gate of a Volume between a guest of WASI 0.3 and its TCP socket.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures_util::{FutureExt as _, future::BoxFuture};
use tokio::sync::{mpsc, oneshot};
use volume::{Output, Passage, Volume};
use wasmtime::{
    StoreContextMut,
    component::{Destination, Source, StreamConsumer, StreamProducer, StreamReader, StreamResult},
};

use crate::{capabilities::host_state::HostState, error::SandboxError, limits};

type Store<'a> = StoreContextMut<'a, HostState>;

/// The sender is told when the socket has taken all bytes.
type Chunk = (Bytes, oneshot::Sender<()>);

/// Takes the writes of the guest.
struct Gate {
    volume: Volume,
    chunks: mpsc::Sender<Chunk>,
    write: Option<PendingWrite>,
}

enum PendingWrite {
    AtGate(Passage),
    /// The write completes only then, because the store does not run once the guest has finished.
    AtSocket {
        bytes: usize,
        taken: BoxFuture<'static, bool>,
    },
}

/// Feeds the socket.
struct Passed {
    chunks: mpsc::Receiver<Chunk>,
    taken: Option<oneshot::Sender<()>>,
}

/// A stream with the bytes of `data` that have passed the gate.
pub(super) fn gated(store: &mut Store<'_>, data: StreamReader<u8>, volume: Volume) -> wasmtime::Result<StreamReader<u8>> {
    let (sender, chunks) = mpsc::channel(1);
    data.pipe(&mut *store, Gate { volume, chunks: sender, write: None })?;
    StreamReader::new(store, Passed { chunks, taken: None })
}

impl StreamConsumer<HostState> for Gate {
    type Item = u8;

    fn poll_consume(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        store: Store<'_>,
        source: Source<'_, u8>,
        is_cancelled: bool,
    ) -> Poll<wasmtime::Result<StreamResult>> {
        let this = self.get_mut();
        let mut source = source.as_direct(store);
        loop {
            this.write = match &mut this.write {
                None if source.remaining()?.is_empty() => return Poll::Ready(Ok(StreamResult::Completed)),
                None => Some(PendingWrite::AtGate(this.volume.pass(this.volume.ticket(Output::Message).map_err(SandboxError::from)?))),
                Some(PendingWrite::AtGate(_)) if is_cancelled => {
                    this.write = None;
                    return Poll::Ready(Ok(StreamResult::Cancelled));
                }
                Some(PendingWrite::AtGate(passage)) => {
                    ready!(passage.as_mut().poll(context)).map_err(SandboxError::from)?;
                    let data = source.remaining()?;
                    let data = Bytes::copy_from_slice(&data[..data.len().min(limits::BODY_PIECE_BYTES_MAX)]);
                    let (bytes, chunks) = (data.len(), this.chunks.clone());
                    let (sender, taken) = oneshot::channel();
                    let taken = async move { chunks.send((data, sender)).await.is_ok() && taken.await.is_ok() };
                    Some(PendingWrite::AtSocket { bytes, taken: taken.boxed() })
                }
                Some(PendingWrite::AtSocket { bytes, taken }) => {
                    let is_taken = ready!(taken.poll_unpin(context));
                    source.mark_read(if is_taken { *bytes } else { 0 });
                    this.write = None;
                    return Poll::Ready(Ok(if is_taken { StreamResult::Completed } else { StreamResult::Dropped }));
                }
            };
        }
    }
}

impl StreamProducer<HostState> for Passed {
    type Item = u8;
    type Buffer = Bytes;

    fn poll_produce<'a>(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        _: Store<'a>,
        mut destination: Destination<'a, u8, Bytes>,
        is_cancelled: bool,
    ) -> Poll<wasmtime::Result<StreamResult>> {
        // wasmtime asks for more only when the previous buffer is empty.
        if let Some(taken) = self.taken.take() {
            let _ = taken.send(());
        }
        match self.chunks.poll_recv(context) {
            Poll::Ready(Some((data, taken))) => {
                self.taken = Some(taken);
                destination.set_buffer(data);
                Poll::Ready(Ok(StreamResult::Completed))
            }
            Poll::Ready(None) => Poll::Ready(Ok(StreamResult::Dropped)),
            Poll::Pending if is_cancelled => Poll::Ready(Ok(StreamResult::Cancelled)),
            Poll::Pending => Poll::Pending,
        }
    }
}

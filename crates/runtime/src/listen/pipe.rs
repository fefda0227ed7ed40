//! One direction of a connection in memory. The host uses it through tokio's traits, and the guest as a stream of WASI 0.2.

use std::{
    future::poll_fn,
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, Waker, ready},
};

use antidote::Mutex;
use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, Join, ReadBuf};
use wasmtime_wasi::async_trait;
use wasmtime_wasi_io::{
    poll::Pollable,
    streams::{InputStream, OutputStream, StreamError, StreamResult},
};

use super::limits::PIPE_BYTES_MAX;

/// The host's end of a connection.
pub(crate) type HostEnd = Join<Reader, Writer>;

/// The guest's end of a connection.
pub(crate) struct GuestEnd {
    pub(crate) input: Reader,
    pub(crate) output: Writer,
}

/// Observes or closes a pipe, and does not keep it open.
#[derive(Clone, Default)]
pub(crate) struct Pipe(Arc<Mutex<State>>);

pub(crate) struct Reader(pub(crate) Pipe);

pub(crate) struct Writer(pub(crate) Pipe);

#[derive(Default)]
struct State {
    unread: BytesMut,
    is_reader_gone: bool,
    is_writer_gone: bool,
    /// Set when the program of the writer fails.
    crash: Option<Arc<AtomicBool>>,
    /// The writer has gone through a crash, so the host reads an error instead of the end.
    is_reset: bool,
    /// The reader has found nothing since the last write.
    is_wanted: bool,
    /// Bytes that have been read.
    read_bytes: u64,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

pub(crate) fn connection() -> (HostEnd, GuestEnd) {
    let ((input, to_guest), (from_guest, output)) = (one_way(), one_way());
    (tokio::io::join(from_guest, to_guest), GuestEnd { input, output })
}

pub(crate) fn one_way() -> (Reader, Writer) {
    let pipe = Pipe::default();
    (Reader(pipe.clone()), Writer(pipe))
}

impl Pipe {
    /// Whether the reader waits for more.
    pub(crate) fn is_wanted(&self) -> bool {
        let state = self.0.lock();
        state.is_wanted && !state.is_reader_gone
    }

    pub(crate) fn read_bytes(&self) -> u64 {
        self.0.lock().read_bytes
    }

    pub(crate) fn has_unread_bytes(&self) -> bool {
        !self.0.lock().unread.is_empty()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.0.lock().unread.len() == PIPE_BYTES_MAX
    }

    pub(crate) fn is_open(&self) -> bool {
        let state = self.0.lock();
        !state.is_reader_gone && !state.is_writer_gone
    }

    pub(crate) fn close_reader(&self) {
        self.close(|state| (state.is_reader_gone, state.unread) = (true, BytesMut::new()));
    }

    pub(crate) fn close_writer(&self) {
        self.close(|state| {
            state.is_reset |= state.crash.take().is_some_and(|crash| crash.load(Relaxed));
            state.is_writer_gone = true;
        });
    }

    /// The pipe is reset if `crash` is set before its writer closes it.
    pub(super) fn reset_after(&self, crash: Arc<AtomicBool>) {
        self.0.lock().crash = Some(crash);
    }

    fn close(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.0.lock();
        change(&mut state);
        let waiting = [state.reader.take(), state.writer.take()];
        drop(state);
        waiting.into_iter().flatten().for_each(Waker::wake);
    }

    /// Takes at most `bytes_max`. Ready with nothing at the end of the stream.
    fn poll_take(&self, bytes_max: usize, waker: Option<&Waker>) -> Poll<Option<Bytes>> {
        let mut state = self.0.lock();
        if state.unread.is_empty() {
            if state.is_writer_gone || state.is_reader_gone {
                return Poll::Ready(None);
            }
            state.is_wanted = true;
            waker.inspect(|waker| remember(&mut state.reader, waker));
            return Poll::Pending;
        }
        let length = bytes_max.min(state.unread.len());
        state.read_bytes += length as u64;
        let (taken, writer) = (state.unread.split_to(length).freeze(), state.writer.take_if(|_| length > 0));
        drop(state);
        writer.into_iter().for_each(Waker::wake);
        Poll::Ready(Some(taken))
    }

    /// Adds as much of `bytes` as fits. Ready with nothing if the pipe is closed, and otherwise with the room that it had.
    fn poll_put(&self, bytes: &[u8], waker: Option<&Waker>) -> Poll<Option<usize>> {
        let mut state = self.0.lock();
        if state.is_writer_gone || state.is_reader_gone {
            return Poll::Ready(None);
        }
        let room = PIPE_BYTES_MAX - state.unread.len();
        if room == 0 {
            waker.inspect(|waker| remember(&mut state.writer, waker));
            return Poll::Pending;
        }
        if !bytes.is_empty() {
            state.unread.extend_from_slice(&bytes[..room.min(bytes.len())]);
            state.is_wanted = false;
            let reader = state.reader.take();
            drop(state);
            reader.into_iter().for_each(Waker::wake);
        }
        Poll::Ready(Some(room))
    }
}

pub(super) fn remember(place: &mut Option<Waker>, waker: &Waker) {
    if !place.as_ref().is_some_and(|known| known.will_wake(waker)) {
        *place = Some(waker.clone());
    }
}

impl Reader {
    /// Everything that has been written. Ready with nothing at the end of the stream.
    pub(crate) fn poll_bytes(&self, context: &mut Context<'_>) -> Poll<Option<Bytes>> {
        self.0.poll_take(PIPE_BYTES_MAX, Some(context.waker()))
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.0.close_reader();
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.0.close_writer();
    }
}

impl AsyncRead for Reader {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let bytes = ready!(self.0.poll_take(buffer.remaining(), Some(context.waker())));
        if bytes.is_none() && self.0.0.lock().is_reset {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        buffer.put_slice(&bytes.unwrap_or_default());
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Writer {
    /// Discards what the guest no longer reads. A server may respond early and close, and an error here would cut its response.
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.0.poll_put(bytes, Some(context.waker())).map(|room| Ok(room.map_or(bytes.len(), |room| room.min(bytes.len()))))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.close_writer();
        Poll::Ready(Ok(()))
    }
}

#[async_trait]
impl Pollable for Reader {
    async fn ready(&mut self) {
        poll_fn(|context| self.0.poll_take(0, Some(context.waker()))).await;
    }
}

impl InputStream for Reader {
    fn read(&mut self, bytes_max: usize) -> StreamResult<Bytes> {
        match self.0.poll_take(bytes_max, None) {
            Poll::Ready(bytes) => bytes.ok_or(StreamError::Closed),
            Poll::Pending => Ok(Bytes::new()),
        }
    }
}

#[async_trait]
impl Pollable for Writer {
    async fn ready(&mut self) {
        poll_fn(|context| self.0.poll_put(&[], Some(context.waker()))).await;
    }
}

impl Writer {
    /// Returns the room before the write.
    fn put(&self, bytes: &[u8]) -> StreamResult<usize> {
        match self.0.poll_put(bytes, None) {
            Poll::Ready(room) => room.ok_or(StreamError::Closed),
            Poll::Pending => Ok(0),
        }
    }
}

impl OutputStream for Writer {
    fn check_write(&mut self) -> StreamResult<usize> {
        self.put(&[])
    }

    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        if self.put(&bytes)? < bytes.len() { Err(StreamError::trap("the write is larger than `check-write` allows")) } else { Ok(()) }
    }

    fn flush(&mut self) -> StreamResult<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn a_pipe_is_bounded_and_delivers_everything_before_its_end() {
        let (mut host, GuestEnd { mut input, mut output }) = connection();
        assert!(!input.0.is_wanted() && InputStream::read(&mut input, 1).unwrap().is_empty() && input.0.is_wanted());
        assert_eq!(host.write(&[7; PIPE_BYTES_MAX + 1]).await.unwrap(), PIPE_BYTES_MAX);
        assert!(!input.0.is_wanted());
        assert_eq!(InputStream::read(&mut input, usize::MAX).unwrap().len(), PIPE_BYTES_MAX);

        OutputStream::write(&mut output, vec![1; PIPE_BYTES_MAX].into()).unwrap();
        assert_eq!(output.check_write().unwrap(), 0);
        assert!(matches!(OutputStream::write(&mut output, vec![1].into()), Err(StreamError::Trap(_))));
        drop((input, output));
        host.write_all(&[0; 2 * PIPE_BYTES_MAX]).await.unwrap();
        assert_eq!(host.read_to_end(&mut Vec::new()).await.unwrap(), PIPE_BYTES_MAX);
    }
}

//! The bytes of one socket on their way to the library, whose read buffer grows to the largest message and never shrinks. Counts that
//! memory for the node, and knows when the buffer is empty and can be replaced. Holds back a close frame, which the library would answer before
//! the replies that are due. Must never judge or change a frame.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::limits::SOCKET_SMALL_MESSAGE_BYTES;

/// Its first byte.
const CLOSE_FRAME: u8 = 0x88;

#[derive(Debug)]
pub(crate) struct Intake<T> {
    /// `None` after [`Self::take_io`].
    io: Option<T>,
    position: Position,
    /// Its share of `node_bytes`: what its largest message has beyond a small one.
    held_bytes: usize,
    node_bytes: Arc<AtomicUsize>,
    /// What was read from the start of a close frame on.
    closing: Vec<u8>,
    /// Whoever clears it must read again: no task is woken.
    pub(crate) holds_close: bool,
}

/// Where the bytes that were read end within frames (RFC 6455, section 5.2).
#[derive(Debug, Default)]
struct Position {
    header: [u8; 14],
    header_bytes: usize,
    payload_left: u64,
    /// More fragments follow.
    is_fragmented: bool,
    message_bytes: usize,
    largest_bytes: usize,
}

impl<T> Intake<T> {
    pub(crate) fn new(io: T, node_bytes: Arc<AtomicUsize>) -> Self {
        Self { io: Some(io), position: Position::default(), held_bytes: 0, node_bytes, closing: Vec::new(), holds_close: false }
    }

    /// It has a large message, and the node has no room for that.
    pub(crate) fn is_over_limit(&self, node_bytes_max: usize) -> bool {
        self.held_bytes > 0 && self.node_bytes.load(Relaxed) > node_bytes_max
    }

    /// The connection, if a large message has passed and no other has begun. The caller must have taken all whole messages.
    pub(crate) fn take_io(&mut self) -> Option<T> {
        self.io.take_if(|_| self.held_bytes > 0 && self.closing.is_empty() && self.position.is_between_messages())
    }

    fn io(&mut self) -> Pin<&mut T>
    where
        T: Unpin,
    {
        Pin::new(self.io.as_mut().expect("an intake is dropped once its connection is taken"))
    }
}

impl Position {
    /// Returns how many of `bytes` belong to a close frame that begins in them, or follow it.
    fn advance(&mut self, mut bytes: &[u8]) -> usize {
        let mut closing = 0;
        while let Some(&first) = bytes.first() {
            if self.header_bytes == 0 && self.payload_left == 0 && first == CLOSE_FRAME {
                closing = closing.max(bytes.len());
            }
            let length = self.payload_left.clamp(1, bytes.len() as u64) as usize;
            if self.is_between_messages() {
                self.message_bytes = 0;
            }
            self.message_bytes = self.message_bytes.saturating_add(length);
            self.largest_bytes = self.largest_bytes.max(self.message_bytes);
            match self.payload_left {
                0 => self.add_to_header(first),
                _ => self.payload_left -= length as u64,
            }
            bytes = &bytes[length..];
        }
        closing
    }

    /// The library refuses a frame without a mask.
    fn add_to_header(&mut self, byte: u8) {
        self.header[self.header_bytes] = byte;
        self.header_bytes += 1;
        let (first, short) = (self.header[0], self.header[1] & 0x7f);
        let extended = match short {
            126 => &self.header[2..4],
            127 => &self.header[2..10],
            _ => &[],
        };
        if self.header_bytes < 2 + extended.len() + 4 {
            return;
        }
        self.payload_left = if extended.is_empty() { short.into() } else { extended.iter().fold(0, |all, &one| all << 8 | u64::from(one)) };
        self.header_bytes = 0;
        // Control frames may stand between fragments.
        if first & 0x08 == 0 {
            self.is_fragmented = first & 0x80 == 0;
        }
    }

    fn is_between_messages(&self) -> bool {
        self.header_bytes == 0 && self.payload_left == 0 && !self.is_fragmented
    }
}

impl<T> Drop for Intake<T> {
    fn drop(&mut self) {
        self.node_bytes.fetch_sub(self.held_bytes, Relaxed);
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Intake<T> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let (this, before) = (self.get_mut(), buf.filled().len());
        if this.closing.is_empty() {
            ready!(this.io().poll_read(cx, buf))?;
            let end = buf.filled().len() - this.position.advance(&buf.filled()[before..]);
            this.closing.extend(&buf.filled()[end..]);
            buf.set_filled(end);
            let held_bytes = this.position.largest_bytes.saturating_sub(SOCKET_SMALL_MESSAGE_BYTES);
            if held_bytes > this.held_bytes {
                this.node_bytes.fetch_add(held_bytes - this.held_bytes, Relaxed);
                this.held_bytes = held_bytes;
            }
        }
        if !this.closing.is_empty() && buf.filled().len() == before {
            if this.holds_close {
                return Poll::Pending;
            }
            let length = this.closing.len().min(buf.remaining());
            buf.put_slice(this.closing.drain(..length).as_slice());
        }
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Intake<T> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().io().poll_write(cx, buf)
    }

    fn poll_write_vectored(self: Pin<&mut Self>, cx: &mut Context<'_>, bufs: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        self.get_mut().io().poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.as_ref().is_some_and(T::is_write_vectored)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().io().poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().io().poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use proptest::{collection::vec, prelude::*};
    use tokio::io::AsyncReadExt as _;

    use super::*;

    const NODE_BYTES_MAX: usize = 1 << 20;

    fn frame(first: u8, length: usize) -> Vec<u8> {
        let header = match length {
            ..126 => vec![first, 0x80 | length as u8],
            126..65_536 => [&[first, 0xfe][..], &(length as u16).to_be_bytes()].concat(),
            _ => [&[first, 0xff][..], &(length as u64).to_be_bytes()].concat(),
        };
        [header, vec![0xff; 4 + length]].concat()
    }

    #[test]
    fn gives_up_its_connection_and_its_share_only_between_messages() {
        let messages = [frame(0x82, 70_000), frame(0x81, 0), [frame(0x01, 126), frame(0x89, 125), frame(0x80, 1)].concat()];
        let (bytes, node_bytes) = (messages.concat(), Arc::new(AtomicUsize::new(NODE_BYTES_MAX)));
        let ends = [messages[0].len(), messages[0].len() + messages[1].len(), bytes.len()];
        for cut in (1..20).chain(70_000..=bytes.len()) {
            let mut intake = Intake::new(&bytes[..cut], node_bytes.clone());
            intake.read_to_end(&mut Vec::new()).now_or_never().expect("a slice is ready").expect("bytes");
            assert_eq!((intake.is_over_limit(NODE_BYTES_MAX), intake.take_io().is_some()), (cut >= 20, ends.contains(&cut)), "{cut}");
        }
        assert_eq!(node_bytes.load(Relaxed), NODE_BYTES_MAX);
    }

    proptest! {
        #[test]
        fn any_bytes_end_at_the_same_position_however_they_are_cut(bytes in vec(any::<u8>(), 0..600), step in 1..20_usize) {
            let (mut whole, mut cut) = (Position::default(), Position::default());
            whole.advance(&bytes);
            for piece in bytes.chunks(step) {
                cut.advance(piece);
            }
            prop_assert_eq!(format!("{whole:?}"), format!("{cut:?}"));
        }
    }
}

//! The bytes of one connection between the socket and hyper. Owns what hyper lacks: heads are validated and passed on
//! whole, one at a time; slow heads and stalled clients time out; a lingering close keeps the last response from being
//! lost to a reset. Must never know a route.

use std::{
    future::Future as _,
    io::{self, IoSlice},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::{Buf as _, BytesMut};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Instant, Sleep},
};
use tokio_util::io::poll_read_buf;

use crate::{
    connection::{
        Connection,
        head_scan::{HeadFacts, HeadFault, PLACEHOLDER_HEAD, ScanStep, Scanner, escape_query},
        spelling::Spelling,
    },
    limits::{LINGER, LINGER_BYTES_MAX},
    refusal::BadRequest,
};

/// Size of one read while a head is incomplete.
const READ_BYTES: usize = 8 * 1024;

/// A response of up to this size in several slices is written as one: the kernel takes one slice 0.3 µs faster than a
/// list, which is more than copying most responses costs.
const GATHERED_BYTES_MAX: usize = 1024;

/// A socket that validates HTTP/1 heads before hyper reads them.
#[derive(Debug)]
pub(crate) struct GuardedIo<T> {
    inner: T,
    connection: Arc<Connection>,
    /// Read from the socket and not yet released to hyper: the bytes of protocol detection, part of a head, or what
    /// follows it.
    input: BytesMut,
    /// This many bytes of `input` are released and wait for space in hyper's buffer.
    released: usize,
    read_state: ReadState,
    head_timer: Timer,
    write_timer: Timer,
    linger: Option<Linger>,
}

#[derive(Debug)]
enum ReadState {
    /// HTTP/2, whose framing separates heads from bodies, or a WebSocket.
    Passthrough,
    /// HTTP/1, parsed in step with its framing.
    Scanned(Scanner),
    /// After a refused head: hyper reads the placeholder and then nothing more.
    Refused { placeholder: &'static [u8] },
    /// After a malformed body: the next read returns an error.
    Broken,
}

/// A lingering close: reads on after the last response.
#[derive(Debug)]
struct Linger {
    until: Pin<Box<Sleep>>,
    bytes_left: usize,
}

impl<T> GuardedIo<T> {
    /// An HTTP/2 connection, of which `input` was read already.
    pub(crate) fn h2(inner: T, connection: Arc<Connection>, input: BytesMut) -> Self {
        Self::new(inner, connection, input, ReadState::Passthrough)
    }

    /// An HTTP/1 connection, of which `input` was read already. Starts the timer of the first head.
    pub(crate) fn h1(inner: T, connection: Arc<Connection>, input: BytesMut) -> Self {
        let mut io = Self::new(inner, connection, input, ReadState::Scanned(Scanner::default()));
        io.head_timer.start();
        io
    }

    fn new(inner: T, connection: Arc<Connection>, input: BytesMut, read_state: ReadState) -> Self {
        let limits = &connection.gateway.limits;
        let head_timer = Timer::new(limits.head_timeout);
        let write_timer = Timer::new(limits.write_timeout);
        Self { inner, connection, input, released: 0, read_state, head_timer, write_timer, linger: None }
    }
}

#[derive(Default)]
struct Released {
    bytes: usize,
    /// The next head waits until hyper's service has taken the last one.
    blocked: bool,
    /// What replaces the remaining bytes, which start with a request whose query hyper would reject.
    escaped: Option<Vec<u8>>,
}

/// Releases as many of `bytes` as hyper may read. On a fault `reading` changes, and the rest is ignored.
fn release(read_state: &mut ReadState, connection: &Connection, bytes: &[u8], cx: &Context<'_>) -> Released {
    if connection.is_upgraded() {
        *read_state = ReadState::Passthrough;
        return Released { bytes: bytes.len(), ..Released::default() };
    }
    let mut released = Released::default();
    while released.bytes < bytes.len() {
        let ReadState::Scanned(scanner) = read_state else { break };
        if scanner.at_head() && !connection.can_release_head(cx) {
            released.blocked = true;
            break;
        }
        match scanner.step(&bytes[released.bytes..]) {
            ScanStep::Head(length) => {
                connection.set_head_facts(HeadFacts::default(), std::mem::take(&mut scanner.spelling));
                released.bytes += length;
            }
            ScanStep::Body(length) => released.bytes += length,
            ScanStep::Incomplete => break,
            ScanStep::Refuse(HeadFault::Bad(BadRequest::Unescaped(_) | BadRequest::RequestLine))
                if let Some(escaped) = escape_query(&bytes[released.bytes..]) =>
            {
                *scanner = Scanner::default();
                released.escaped = Some(escaped);
                break;
            }
            ScanStep::Refuse(fault) => refuse(read_state, connection, fault),
            ScanStep::Broken => *read_state = ReadState::Broken,
        }
    }
    released
}

fn refuse(read_state: &mut ReadState, connection: &Connection, fault: HeadFault) {
    connection.set_head_facts(HeadFacts { fault: Some(fault) }, Spelling::default());
    *read_state = ReadState::Refused { placeholder: PLACEHOLDER_HEAD };
}

impl<T: AsyncRead + Unpin> GuardedIo<T> {
    /// Copies released bytes of `input` to hyper.
    fn poll_input(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        loop {
            if self.released > 0 {
                self.released -= copy(&mut self.input, self.released, buf);
                if self.input.is_empty() {
                    // Idle connections keep no buffer.
                    self.input = BytesMut::new();
                }
                return Poll::Ready(Ok(()));
            }
            match &mut self.read_state {
                ReadState::Passthrough if self.input.is_empty() => return Pin::new(&mut self.inner).poll_read(cx, buf),
                ReadState::Passthrough => {
                    copy(&mut self.input, usize::MAX, buf);
                    return Poll::Ready(Ok(()));
                }
                ReadState::Refused { placeholder: [] } => return Poll::Pending,
                ReadState::Refused { placeholder } => {
                    copy(placeholder, usize::MAX, buf);
                    return Poll::Ready(Ok(()));
                }
                ReadState::Broken => return Poll::Ready(Err(io::Error::new(io::ErrorKind::InvalidData, "malformed chunked body"))),
                ReadState::Scanned(_) => {}
            }
            let released = release(&mut self.read_state, &self.connection, &self.input, cx);
            self.released = released.bytes;
            if released.bytes > 0 {
                self.head_timer.stop();
            } else if let Some(escaped) = released.escaped {
                self.input = escaped.as_slice().into();
            } else if released.blocked {
                return Poll::Pending;
            } else if matches!(self.read_state, ReadState::Scanned(_)) {
                ready!(self.poll_more(cx))?;
                if self.input.is_empty() {
                    return Poll::Ready(Ok(()));
                }
            }
        }
    }

    /// Reads more of an incomplete head. Ready with an empty `input` at the end of the stream.
    fn poll_more(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.input.reserve(READ_BYTES);
        self.head_timer.start();
        match poll_read_buf(Pin::new(&mut self.inner), cx, &mut self.input)? {
            Poll::Ready(0) => {
                self.input.clear();
                Poll::Ready(Ok(()))
            }
            Poll::Ready(_) => Poll::Ready(Ok(())),
            Poll::Pending => {
                ready!(self.head_timer.poll(cx));
                if self.input.is_empty() {
                    // The client sent nothing: closes the connection without a response.
                    return Poll::Ready(Ok(()));
                }
                refuse(&mut self.read_state, &self.connection, HeadFault::Timeout);
                Poll::Ready(Ok(()))
            }
        }
    }

    /// Reads and drops what the client still sends after the last response.
    fn poll_linger(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let linger =
            self.linger.get_or_insert_with(|| Linger { until: Box::pin(tokio::time::sleep(LINGER)), bytes_left: LINGER_BYTES_MAX });
        loop {
            self.input.clear();
            self.input.reserve(READ_BYTES);
            match poll_read_buf(Pin::new(&mut self.inner), cx, &mut self.input) {
                Poll::Ready(Ok(0) | Err(_)) => return Poll::Ready(()),
                Poll::Ready(Ok(bytes)) if bytes >= linger.bytes_left => return Poll::Ready(()),
                Poll::Ready(Ok(bytes)) => linger.bytes_left -= bytes,
                Poll::Pending => return linger.until.as_mut().poll(cx),
            }
        }
    }

    /// Whether the client may still be sending unread data: closing the socket would then reset the connection and lose
    /// the response.
    fn has_unread_input(&self) -> bool {
        match &self.read_state {
            ReadState::Passthrough => self.connection.is_upgraded(),
            ReadState::Scanned(scanner) => !scanner.at_head() || !self.input.is_empty(),
            ReadState::Refused { .. } | ReadState::Broken => true,
        }
    }
}

/// Joins `pieces` in `to`; `None` when they do not fit or there is only one.
fn gather<'a>(pieces: &[IoSlice<'_>], to: &'a mut [u8]) -> Option<&'a [u8]> {
    let length = pieces.iter().map(|piece| piece.len()).sum::<usize>();
    let joined = if pieces.len() > 1 { to.get_mut(..length)? } else { return None };
    let mut rest = &mut *joined;
    for piece in pieces {
        let (here, after) = rest.split_at_mut(piece.len());
        here.copy_from_slice(piece);
        rest = after;
    }
    Some(joined)
}

fn copy(from: &mut impl bytes::Buf, bytes_max: usize, to: &mut ReadBuf<'_>) -> usize {
    let length = from.remaining().min(bytes_max).min(to.remaining());
    from.copy_to_slice(to.initialize_unfilled_to(length));
    to.advance(length);
    length
}

impl<T: AsyncRead + Unpin> AsyncRead for GuardedIo<T> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let first_head = this.head_timer.is_running();
        if !this.input.is_empty() || first_head || !matches!(this.read_state, ReadState::Scanned(_)) {
            return this.poll_input(cx, buf);
        }
        // The fast path of nearly all reads: scans the bytes in hyper's buffer, and copies only those that hyper may
        // not read yet.
        let before = buf.filled().len();
        ready!(Pin::new(&mut this.inner).poll_read(cx, buf))?;
        let new = &buf.filled()[before..];
        if new.is_empty() {
            return Poll::Ready(Ok(()));
        }
        let released = release(&mut this.read_state, &this.connection, new, cx);
        this.input.extend_from_slice(&new[released.bytes..]);
        buf.set_filled(before + released.bytes);
        if released.bytes > 0 {
            return Poll::Ready(Ok(()));
        }
        this.poll_input(cx, buf)
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> AsyncWrite for GuardedIo<T> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let written = Pin::new(&mut this.inner).poll_write(cx, buf);
        this.write_timer.time_out(cx, written)
    }

    fn poll_write_vectored(self: Pin<&mut Self>, cx: &mut Context<'_>, bufs: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let mut gathered = [0; GATHERED_BYTES_MAX];
        let written = match gather(bufs, &mut gathered) {
            Some(piece) => Pin::new(&mut this.inner).poll_write(cx, piece),
            None => Pin::new(&mut this.inner).poll_write_vectored(cx, bufs),
        };
        this.write_timer.time_out(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        // A plain socket has nothing to flush; TLS may still hold the end of a response that the client does not read.
        let flushed = Pin::new(&mut this.inner).poll_flush(cx);
        this.write_timer.time_out(cx, flushed)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.linger.is_none() {
            let shut = Pin::new(&mut this.inner).poll_shutdown(cx);
            ready!(this.write_timer.time_out(cx, shut))?;
            if !this.has_unread_input() || this.connection.is_tunnel() {
                return Poll::Ready(Ok(()));
            }
        }
        this.poll_linger(cx).map(Ok)
    }
}

/// A timeout that creates its timer only when something is pending.
#[derive(Debug)]
struct Timer {
    limit: std::time::Duration,
    started: Option<Instant>,
    sleep: Option<Pin<Box<Sleep>>>,
}

impl Timer {
    fn new(limit: std::time::Duration) -> Self {
        Self { limit, started: None, sleep: None }
    }

    fn start(&mut self) {
        self.started.get_or_insert_with(Instant::now);
    }

    fn stop(&mut self) {
        self.started = None;
        self.sleep = None;
    }

    fn is_running(&self) -> bool {
        self.started.is_some()
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let deadline = *self.started.get_or_insert_with(Instant::now) + self.limit;
        self.sleep.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(deadline))).as_mut().poll(cx)
    }

    /// Returns `outcome`, or an error when it stays pending beyond the limit.
    fn time_out<R>(&mut self, cx: &mut Context<'_>, outcome: Poll<io::Result<R>>) -> Poll<io::Result<R>> {
        if outcome.is_ready() {
            if self.is_running() {
                self.stop();
            }
            return outcome;
        }
        ready!(self.poll(cx));
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "the client reads no data")))
    }
}

#[cfg(test)]
mod tests;

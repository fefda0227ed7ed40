//! Copies the bytes of a tunnel unchanged. Each direction holds at most one chunk, and no buffer while it is idle.

use std::{
    future::{Future, poll_fn},
    io::{self, ErrorKind},
    mem::MaybeUninit,
    pin::{Pin, pin},
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    task::{Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::{Either, select};
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, ReadBuf, ReadHalf, WriteHalf, split},
    time::timeout,
};

use super::{channels::Sockets, tunnel_counts::TunnelEnd};
use crate::limits::{SOCKET_CLOSE_WAIT, TUNNEL_CHUNK_BYTES, TUNNEL_HALF_CLOSED_MAX, TUNNEL_STALLED_AFTER, TUNNEL_STALLED_BYTES};

/// One direction. Its methods can be canceled without losing bytes.
struct Pipe<'a, T> {
    from: ReadHalf<T>,
    to: WriteHalf<T>,
    unsent: Bytes,
    frames: FramePosition,
    bytes: &'a AtomicU64,
    sockets: &'a Sockets,
    write_timeout: Duration,
}

/// Follows the frame headers of RFC 6455, section 5.2, so that a close frame can be inserted between two frames.
#[derive(Debug, Default)]
struct FramePosition {
    header: [u8; 10],
    header_bytes: usize,
    /// The rest of the masking key and the payload.
    remaining_bytes: u64,
}

/// Copies in both directions until both have ended. After `stop`, the client gets a close frame with the reason.
pub(super) async fn connect<T: AsyncRead + AsyncWrite>(
    client: T,
    target: T,
    sockets: &Sockets,
    write_timeout: Duration,
    stop: impl Future<Output = TunnelEnd>,
) -> TunnelEnd {
    let ((from_client, to_client), (from_target, to_target)) = (split(client), split(target));
    let pipe = |from, to, bytes| Pipe { from, to, unsent: Bytes::new(), frames: FramePosition::default(), bytes, sockets, write_timeout };
    let mut inbound = pipe(from_client, to_target, &sockets.tunnels.bytes_in);
    let mut outbound = pipe(from_target, to_client, &sockets.tunnels.bytes_out);
    let end = tokio::select! {
        copied = copy_both(&mut inbound, &mut outbound) => return if copied.is_ok() { TunnelEnd::Closed } else { TunnelEnd::Failed },
        end = stop => end,
    };
    let close = async {
        outbound.close(end).await?;
        // Unread input would reset the connection, and the client could lose the close frame.
        tokio::io::copy(&mut inbound.from, &mut tokio::io::sink()).await
    };
    let _ = timeout(SOCKET_CLOSE_WAIT, close).await;
    end
}

async fn copy_both<T: AsyncRead + AsyncWrite>(inbound: &mut Pipe<'_, T>, outbound: &mut Pipe<'_, T>) -> io::Result<()> {
    let (inbound, outbound) = (pin!(inbound.run()), pin!(outbound.run()));
    let (first, rest) = match select(inbound, outbound).await {
        Either::Left((first, rest)) => (first, Either::Left(rest)),
        Either::Right((first, rest)) => (first, Either::Right(rest)),
    };
    if first.as_ref().is_err_and(|error| error.kind() == ErrorKind::TimedOut) {
        return first;
    }
    // Also after an error: a peer that has closed its connection may have sent a last message before.
    first.and(timeout(TUNNEL_HALF_CLOSED_MAX, rest).await.unwrap_or(Ok(())))
}

impl<T: AsyncRead + AsyncWrite> Pipe<'_, T> {
    async fn run(&mut self) -> io::Result<()> {
        let ended = loop {
            match self.read(TUNNEL_CHUNK_BYTES).await {
                Ok(()) => self.write().await?,
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => break Ok(()),
                Err(error) => break Err(error),
            }
        };
        // The peer may have closed its connection already.
        let _ = timeout(self.write_timeout, self.to.shutdown()).await?;
        ended
    }

    /// The end of the input is `UnexpectedEof`, as for TLS without `close_notify`.
    async fn read(&mut self, bytes_max: usize) -> io::Result<()> {
        let chunk = poll_fn(|cx| {
            let mut buffer = [MaybeUninit::<u8>::uninit(); TUNNEL_CHUNK_BYTES];
            let mut buffer = ReadBuf::uninit(&mut buffer[..bytes_max]);
            let read = ready!(Pin::new(&mut self.from).poll_read(cx, &mut buffer));
            Poll::Ready(read.map(|()| Bytes::copy_from_slice(buffer.filled())))
        });
        self.unsent = chunk.await?;
        self.frames.advance(&self.unsent);
        self.bytes.fetch_add(self.unsent.len() as u64, Relaxed);
        if self.unsent.is_empty() { Err(ErrorKind::UnexpectedEof.into()) } else { Ok(()) }
    }

    async fn write(&mut self) -> io::Result<()> {
        if let Ok(written) = timeout(TUNNEL_STALLED_AFTER, self.flush()).await {
            return written;
        }
        let _stalled =
            self.sockets.tunnels.add_stalled(self.sockets.buffer_bytes_max() / TUNNEL_STALLED_BYTES).ok_or(ErrorKind::TimedOut)?;
        timeout(self.write_timeout, self.flush()).await?
    }

    async fn flush(&mut self) -> io::Result<()> {
        self.to.write_all_buf(&mut self.unsent).await?;
        self.unsent = Bytes::new();
        self.to.flush().await
    }

    /// Completes the current frame, and sends a close frame.
    async fn close(&mut self, end: TunnelEnd) -> io::Result<()> {
        self.flush().await?;
        while self.frames.header_bytes > 0 || self.frames.remaining_bytes > 0 {
            self.read(self.frames.remaining_bytes.clamp(1, TUNNEL_CHUNK_BYTES as u64) as usize).await?;
            self.flush().await?;
        }
        let (code, reason): (u16, &str) = match end {
            TunnelEnd::Auth => (1008, "the caller is no longer authorized"),
            TunnelEnd::Drain => (1012, "this node is stopping"),
            TunnelEnd::Restart => (1012, "the service is restarting"),
            TunnelEnd::Route | TunnelEnd::Closed | TunnelEnd::Failed => (1001, "the route has changed"),
        };
        self.unsent = [&[0x88, 2 + reason.len() as u8][..], &code.to_be_bytes(), reason.as_bytes()].concat().into();
        self.flush().await?;
        self.to.shutdown().await
    }
}

impl FramePosition {
    fn advance(&mut self, mut bytes: &[u8]) {
        loop {
            let skipped = self.remaining_bytes.min(bytes.len() as u64);
            self.remaining_bytes -= skipped;
            let Some((byte, rest)) = bytes[skipped as usize..].split_first() else { return };
            bytes = rest;
            self.header[self.header_bytes] = *byte;
            self.header_bytes += 1;
            let length = match (self.header_bytes, self.header[1] & 0x7f) {
                (2, length @ ..126) => u64::from(length),
                (4, 126) | (10, _) => self.header[2..self.header_bytes].iter().fold(0, |sum: u64, byte| (sum << 8) | u64::from(*byte)),
                _ => continue,
            };
            let mask_bytes = if self.header[1] & 0x80 == 0 { 0 } else { 4 };
            *self = Self { remaining_bytes: length.saturating_add(mask_bytes), ..Self::default() };
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::{
        io::{AsyncReadExt as _, DuplexStream, duplex},
        task::JoinHandle,
        time::{Instant, sleep},
    };

    use super::*;

    const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
    const DAY: Duration = Duration::from_secs(86_400);

    /// The client and the target of a tunnel whose node drains after a day.
    fn tunnel(sockets: &Arc<Sockets>) -> (DuplexStream, DuplexStream, JoinHandle<TunnelEnd>) {
        let ((client, near), (target, far), sockets) = (duplex(1 << 17), duplex(1 << 17), sockets.clone());
        let stop = async {
            sleep(DAY).await;
            TunnelEnd::Drain
        };
        (client, target, tokio::spawn(async move { connect(near, far, &sockets, WRITE_TIMEOUT, stop).await }))
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_tunnel_stays_open_and_its_close_frame_follows_a_whole_frame() {
        for (header, length) in [(&[0x81_u8, 9][..], 9), (&[0x82, 126, 1, 0], 256), (&[0x82, 127, 0, 0, 0, 0, 0, 1, 0, 0], 1 << 16)] {
            let frame = [header.to_vec(), vec![7; length]].concat();
            for cut in [1, 2, 3, 10, frame.len()] {
                let (mut client, mut target, end) = tunnel(&Arc::default());
                target.write_all(&frame[..cut]).await.unwrap();
                sleep(DAY + SOCKET_CLOSE_WAIT / 2).await;
                target.write_all(&[&frame[cut..], b"\x81\x04late"].concat()).await.unwrap();
                let mut received = Vec::new();
                client.read_to_end(&mut received).await.unwrap();
                assert_eq!(received.strip_prefix(&frame[..]), Some(&b"\x88\x17\x03\xf4this node is stopping"[..]), "{length} {cut}");
                assert_eq!(end.await.unwrap(), TunnelEnd::Drain);
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_half_closed_tunnel_ends_although_the_other_side_stays() {
        let (client, _target, end) = tunnel(&Arc::default());
        drop(client);
        assert_eq!(end.await.unwrap(), TunnelEnd::Closed);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_reader_slows_the_sender_and_stalled_tunnels_are_bounded() {
        let sockets = Arc::<Sockets>::default();
        sockets.set_buffer_bytes_max(TUNNEL_STALLED_BYTES);
        let flood = || {
            let (client, mut target, end) = tunnel(&sockets);
            tokio::spawn(async move { tokio::io::copy(&mut tokio::io::repeat(0x7f), &mut target).await });
            (client, end)
        };
        let (mut slow, slow_end) = flood();
        sleep(WRITE_TIMEOUT / 2).await;
        assert!(sockets.tunnels.bytes_out.load(Relaxed) <= (1 << 17) + TUNNEL_CHUNK_BYTES as u64);
        let ((_second, second_end), start) = (flood(), Instant::now());
        assert_eq!(second_end.await.unwrap(), TunnelEnd::Failed);
        assert!(start.elapsed() < 2 * TUNNEL_STALLED_AFTER);
        slow.read_exact(&mut vec![0; 1 << 20]).await.unwrap();
        assert_eq!(slow_end.await.unwrap(), TunnelEnd::Failed);
        assert!(start.elapsed() > WRITE_TIMEOUT);
    }
}

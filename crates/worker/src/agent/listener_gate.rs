//! Keeps clients away from the gateway's listening sockets while a new node has nothing to serve. `readiness.rs`
//! decides when they are opened.
//!
//! The sockets are bound before the worker runs, and the kernel would complete handshakes on them: a load balancer that
//! probes the port would treat the node as ready. A socket filter therefore drops every packet until the socket is
//! opened, and clients retry or time out.

use std::{io, net::TcpListener, time::Duration};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use socket2::{SockFilter, SockRef, TcpKeepalive};

/// `BPF_RET | BPF_K`: ends the filter and accepts so many bytes of the packet.
const BPF_RETURN: u16 = 0x06;

/// Accepted connections inherit it. Nothing else detects a lost client of an idle tunnel.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new().with_time(Duration::from_secs(60)).with_interval(Duration::from_secs(10));

/// Drops all packets to `listener`, in every process that has it, until it is opened.
///
/// # Errors
/// The kernel has no socket filters: clients then wait in the accept queue.
pub fn block_connections(listener: &TcpListener) -> io::Result<()> {
    SockRef::from(listener).attach_filter(&[SockFilter::new(BPF_RETURN, 0, 0, 0)])
}

/// Drops new connections to `listener`, in every process that has it. Established ones stay in the accept queue:
/// closing the listener would reset them, and the client could not know whether its request was read.
///
/// # Errors
/// The kernel has no socket filters.
pub fn drop_new_connections(listener: &TcpListener) -> io::Result<()> {
    const LOAD_BYTE: u16 = 0x30;
    const JUMP_IF_ANY_BIT: u16 = 0x45;
    const FLAGS_OFFSET: u32 = 13;
    const SYN: u32 = 0x02;
    SockRef::from(listener).attach_filter(&[
        SockFilter::new(LOAD_BYTE, 0, 0, FLAGS_OFFSET),
        SockFilter::new(JUMP_IF_ANY_BIT, 0, 1, SYN),
        SockFilter::new(BPF_RETURN, 0, 0, 0),
        SockFilter::new(BPF_RETURN, 0, 0, u32::MAX),
    ])
}

/// Whether connections wait in the accept queue of `listener`.
pub fn has_pending_connections(listener: &TcpListener) -> bool {
    let mut polled = [PollFd::new(listener, PollFlags::IN)];
    poll(&mut polled, Some(&Timespec::default())).is_ok_and(|ready| ready > 0)
}

/// The gateway's listening sockets, until they are opened.
#[derive(Debug)]
pub(crate) struct ListenerGate(Vec<TcpListener>);

impl ListenerGate {
    pub(crate) fn new<'a>(listeners: impl IntoIterator<Item = &'a TcpListener>) -> io::Result<Self> {
        listeners.into_iter().map(TcpListener::try_clone).collect::<io::Result<_>>().map(Self)
    }

    /// Enables TCP keepalive, and removes the filters where there are any.
    pub(crate) fn open(self) {
        for listener in self.0 {
            if let Err(error) = SockRef::from(&listener).set_tcp_keepalive(&KEEPALIVE) {
                tracing::warn!(error = %error, "cannot enable TCP keepalive for clients");
            }
            match SockRef::from(&listener).detach_filter() {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    tracing::error!(error = %error, "cannot remove the socket filter; clients may not reach the gateway");
                }
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::{Read, Write},
        net::TcpStream,
        time::Duration,
    };

    use super::*;

    #[test]
    fn dropping_new_connections_keeps_pending_ones() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let mut early = TcpStream::connect(address).unwrap();
        drop_new_connections(&listener).unwrap();
        assert!(TcpStream::connect_timeout(&address, Duration::from_millis(50)).is_err());
        assert!(has_pending_connections(&listener));
        early.write_all(b"order").unwrap();
        let (mut accepted, _) = listener.accept().unwrap();
        let mut read = [0; 5];
        accepted.read_exact(&mut read).unwrap();
        assert_eq!(&read, b"order");
        assert!(!has_pending_connections(&listener));
    }

    #[test]
    fn blocked_listener_accepts_after_open() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let connects = |within| TcpStream::connect_timeout(&address, within).is_ok();
        block_connections(&listener).unwrap();
        assert!(!connects(Duration::from_millis(50)));
        ListenerGate::new([&listener]).unwrap().open();
        assert!(connects(Duration::from_secs(20)));
        ListenerGate::new([&listener]).unwrap().open();
        assert!(connects(Duration::from_secs(20)), "opening twice changes nothing");
    }
}

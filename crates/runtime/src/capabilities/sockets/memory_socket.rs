//! The state of a socket that exists only in memory.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use tokio_util::sync::DropGuard;
use wasmtime_wasi::p2::bindings::sockets::{network::ErrorCode, tcp::ShutdownType};

use crate::listen::{
    limits::PIPE_BYTES_MAX,
    pipe::{GuestEnd, Pipe},
    port::Listener,
};

/// The peer of every accepted connection. Programs trust loopback, and these ranges reach no host.
const PEER_V4: Ipv4Addr = Ipv4Addr::new(240, 0, 0, 1);
const PEER_V6: Ipv6Addr = Ipv6Addr::new(0x100, 0, 0, 0, 0, 0, 0, 1);

/// The first of the ports that stand in for those which an operating system would choose.
const EPHEMERAL_PORT_MIN: u16 = 49_152;

pub(super) enum MemorySocket {
    Bound(SocketAddr),
    Listening(SocketAddr, Listener),
    Connected(Box<Connected>),
}

pub(super) struct Connected {
    pub(super) local: SocketAddr,
    pub(super) remote: SocketAddr,
    input: Pipe,
    output: Pipe,
    /// The server of a connection to a link. `None` for an accepted connection, whose handle is no real socket.
    pub(super) link: Option<DropGuard>,
    /// The streams until `finish-connect`.
    pub(super) unfinished: Option<GuestEnd>,
    pub(super) options: Options,
}

/// Named like the methods that read them.
pub(super) struct Options {
    pub(super) keep_alive_enabled: bool,
    pub(super) keep_alive_idle_time: u64,
    pub(super) keep_alive_interval: u64,
    pub(super) keep_alive_count: u32,
    pub(super) hop_limit: u8,
    pub(super) receive_buffer_size: u64,
    pub(super) send_buffer_size: u64,
}

/// As on Linux. The times are nanoseconds.
const DEFAULT_OPTIONS: Options = Options {
    keep_alive_enabled: false,
    keep_alive_idle_time: 7_200_000_000_000,
    keep_alive_interval: 75_000_000_000,
    keep_alive_count: 9,
    hop_limit: 64,
    receive_buffer_size: PIPE_BYTES_MAX as u64,
    send_buffer_size: PIPE_BYTES_MAX as u64,
};

/// Replaces port 0 by a port that belongs to the socket `handle`.
pub(super) fn with_port(mut address: SocketAddr, handle: u32) -> SocketAddr {
    if address.port() == 0 {
        address.set_port(EPHEMERAL_PORT_MIN + (handle % u32::from(u16::MAX - EPHEMERAL_PORT_MIN)) as u16);
    }
    address
}

/// The address of the client in a connection to `server`.
pub(super) fn peer_of(server: SocketAddr, handle: u32) -> SocketAddr {
    let address: IpAddr = if server.is_ipv4() { PEER_V4.into() } else { PEER_V6.into() };
    with_port((address, 0).into(), handle)
}

impl MemorySocket {
    pub(super) fn local_address(&self) -> SocketAddr {
        match self {
            Self::Bound(address) | Self::Listening(address, _) => *address,
            Self::Connected(connected) => connected.local,
        }
    }

    pub(super) fn connected(&mut self) -> Result<&mut Connected, ErrorCode> {
        if let Self::Connected(connected) = self { Ok(connected) } else { Err(ErrorCode::InvalidState) }
    }
}

impl Connected {
    pub(super) fn new(local: SocketAddr, remote: SocketAddr, end: &GuestEnd, link: Option<DropGuard>) -> Self {
        Self { local, remote, input: end.input.0.clone(), output: end.output.0.clone(), link, unfinished: None, options: DEFAULT_OPTIONS }
    }

    pub(super) fn shut_down(&self, how: ShutdownType) {
        if how != ShutdownType::Send {
            self.input.close_reader();
        }
        if how != ShutdownType::Receive {
            self.output.close_writer();
        }
    }
}

impl Drop for Connected {
    /// Only sockets are charged to the sandbox, so streams without their socket must hold no buffers.
    fn drop(&mut self) {
        self.shut_down(ShutdownType::Both);
    }
}

//! Sets `TCP_NODELAY` on the sockets of guests. WASI has no such option, and without it a client that writes twice before
//! it reads waits 40 ms for a delayed acknowledgment.
//!
//! wasmtime does not expose the descriptor of a socket. So a new socket gets an unusual keep-alive time for a moment, by
//! which its descriptor is recognized.

use std::{
    os::fd::{AsRawFd, RawFd},
    sync::atomic::{AtomicU16, Ordering::Relaxed},
};

use libc::c_int;
use rustix::event::{EventfdFlags, eventfd};

use crate::limits::SOCKET_SEARCH_DESCRIPTORS_MAX;

/// Marks are the upper half of the seconds that Linux accepts as `TCP_KEEPIDLE`.
const MARKS: u16 = 1 << 14;

/// The search for the descriptor of the next socket.
pub(super) struct NextSocket {
    /// The lowest free descriptor, which the socket gets unless another thread opens or closes one first.
    expected: Option<RawFd>,
}

impl NextSocket {
    /// To be called just before the socket is created.
    pub(super) fn expect() -> Self {
        Self { expected: eventfd(0, EventfdFlags::CLOEXEC).ok().map(|probe| probe.as_raw_fd()) }
    }

    /// `replace_idle_time` sets the keep-alive idle time of the socket in nanoseconds, and returns the one before.
    pub(super) fn set_no_delay(self, mut replace_idle_time: impl FnMut(u64) -> Option<u64>) {
        static NEXT_MARK: AtomicU16 = AtomicU16::new(0);
        let mark = MARKS + NEXT_MARK.fetch_add(1, Relaxed) % MARKS;
        let Some(before) = replace_idle_time(u64::from(mark) * 1_000_000_000) else { return };
        // A guest may have given the same time to an older socket, which has the option already.
        let is_marked = |descriptor: &RawFd| {
            tcp_option(*descriptor, libc::TCP_KEEPIDLE) == Some(mark.into()) && tcp_option(*descriptor, libc::TCP_NODELAY) == Some(0)
        };
        let found = self.expected.into_iter().chain(0..SOCKET_SEARCH_DESCRIPTORS_MAX).find(is_marked);
        if !found.is_some_and(enable_no_delay) {
            tracing::debug!("cannot set TCP_NODELAY on the socket of a guest");
        }
        replace_idle_time(before);
    }
}

/// None when `descriptor` is closed or no TCP socket.
fn tcp_option(descriptor: RawFd, option: c_int) -> Option<c_int> {
    let mut value: c_int = 0;
    let mut length = size_of::<c_int>() as libc::socklen_t;
    // SAFETY: both pointers are valid for the call, and reading these options changes no socket.
    let result = unsafe { libc::getsockopt(descriptor, libc::IPPROTO_TCP, option, (&raw mut value).cast(), &raw mut length) };
    (result == 0).then_some(value)
}

fn enable_no_delay(descriptor: RawFd) -> bool {
    let on: c_int = 1;
    let length = size_of::<c_int>() as libc::socklen_t;
    // SAFETY: the pointer is valid for `length` bytes, and the caller's sandbox holds the socket.
    unsafe { libc::setsockopt(descriptor, libc::IPPROTO_TCP, libc::TCP_NODELAY, (&raw const on).cast(), length) == 0 }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustix::net::{AddressFamily, SocketType, socket, sockopt};

    use super::*;

    #[test]
    fn finds_the_socket_when_another_took_the_expected_descriptor() {
        let next = NextSocket::expect();
        let [other, own] = [(); 2].map(|()| socket(AddressFamily::INET, SocketType::STREAM, None).unwrap());
        next.set_no_delay(|nanos| {
            let before = sockopt::tcp_keepidle(&own).ok()?;
            sockopt::set_tcp_keepidle(&own, Duration::from_nanos(nanos)).ok()?;
            before.as_nanos().try_into().ok()
        });
        assert_eq!((sockopt::tcp_nodelay(&own), sockopt::tcp_nodelay(&other)), (Ok(true), Ok(false)));
        assert_eq!(sockopt::tcp_keepidle(&own), sockopt::tcp_keepidle(&other), "the mark is removed");
    }
}

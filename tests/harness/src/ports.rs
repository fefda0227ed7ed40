//! Ports for servers that cannot bind port 0, or that must keep their address across a restart.

use std::{
    net::TcpListener,
    os::{linux::net::SocketAddrExt as _, unix::net as unix},
    sync::atomic::{AtomicU16, Ordering},
};

/// An unused address. Ports below 32768 are outside the kernel's ephemeral range, so no other program gets one by chance.
pub fn free_address() -> String {
    static NEXT: AtomicU16 = AtomicU16::new(20_000);
    loop {
        let port = NEXT.fetch_add(1, Ordering::Relaxed);
        // The abstract socket reserves the port among test programs until this one ends, also while its node is stopped.
        let name = unix::SocketAddr::from_abstract_name(format!("shoal-test-port-{port}")).expect("the name is short");
        let Ok(reservation) = unix::UnixDatagram::bind_addr(&name) else { continue };
        let address = format!("127.0.0.1:{port}");
        if TcpListener::bind(&address).is_ok() {
            std::mem::forget(reservation);
            return address;
        }
    }
}

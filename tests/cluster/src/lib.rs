//! Helpers of the tests with real processes: start the real binary on free ports, use it as a user does, inject faults.
//!
//! Owns starting, finding and killing processes and the load on them. Must never look inside a process: tests observe the network, the command line
//! and `/proc`.

pub mod browser;
pub mod call_recorder;
pub mod clients;
pub mod cluster;
pub mod disk;
pub mod engines;
pub mod history;
pub mod hollow;
pub mod linearizable;
pub mod load;
pub mod node;
mod polling;
pub mod postgres;
mod programs;
pub mod proxy;
pub mod queue;
pub mod queued_requests;
pub mod raw;
pub mod registry;
pub mod seeded;
pub mod session;
pub mod shared_code;
pub mod store;
pub mod tls;

use std::{
    net::TcpListener,
    os::{linux::net::SocketAddrExt as _, unix::net as unix},
    path::PathBuf,
    sync::atomic::{AtomicU16, Ordering},
};

pub use crate::{
    polling::{DEADLINE, eventually},
    programs::binary,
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

/// Path of a built sample guest, whose code the nodes of this test then [share](shared_code). Panics with the command that builds it.
pub fn guest(name: &str) -> PathBuf {
    let root = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../..");
    let path = root.join(format!("sample-apps/target/wasm32-wasip2/release/{name}.wasm"));
    assert!(path.is_file(), "{} is missing: run `cargo xtask guests`", path.display());
    shared_code::add_guest(&path);
    path.canonicalize().expect("the file exists")
}

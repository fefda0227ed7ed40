//! The asynchronous test API on top of `harness`: nodes, clusters, recorded workloads and fault injection. Errors are panics.
//!
//! Tests observe a node only from outside: through the network, the command line and `/proc`.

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
pub mod publishers;
pub mod queue;
pub mod queued_requests;
pub mod raw;
pub mod registry;
pub mod s3;
pub mod seeded;
pub mod session;
pub mod shared_code;
pub mod stall;
pub mod store;
pub mod tls;
pub mod volume;

use std::path::PathBuf;

pub use harness::ports::free_address;

pub use crate::{
    polling::{DEADLINE, eventually},
    programs::binary,
};

/// Path of a built sample guest, whose code the nodes of this test then [share](shared_code). Panics with the command that builds it.
pub fn guest(name: &str) -> PathBuf {
    let path = test_support::guests::path(name);
    shared_code::add_guest(&path);
    path
}

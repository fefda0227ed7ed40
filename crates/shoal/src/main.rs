//! The `shoal` binary. [`dispatch`] parses the command line. This crate has the commands that need node code. The client commands are in
//! the `cli` crate, and the processes of a node are in `supervisor`.

mod command_aliases;
#[cfg(all(test, feature = "node"))]
mod command_reference;
#[cfg(feature = "node")]
mod dev;
mod dispatch;
#[cfg(feature = "node")]
mod doctor;
mod help;
#[cfg(feature = "node")]
mod recover;
#[cfg(feature = "node")]
mod server;
#[cfg(feature = "node")]
mod snapshot;

use std::process::ExitCode;

#[cfg(feature = "node")]
#[global_allocator]
static ALLOCATOR: supervisor::Allocator = supervisor::Allocator;

fn main() -> ExitCode {
    dispatch::run()
}

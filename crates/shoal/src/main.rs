//! The `shoal` program: [`dispatch`] parses the command line. The commands that need the code of a node are here; the crate `cli` has the others,
//! and the crate `supervisor` the processes of a node.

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

fn main() -> ExitCode {
    dispatch::run()
}

//! The `shoal` program: [`dispatch`] parses the command line. The commands that need the code of a node are here; the crate `cli` has the others,
//! and the crate `supervisor` the processes of a node.

mod command_aliases;
#[cfg(test)]
mod command_reference;
mod dev;
mod dispatch;
mod doctor;
mod recover;
mod server;
mod snapshot;

use std::process::ExitCode;

fn main() -> ExitCode {
    dispatch::run()
}

//! Confirmation before destructive commands.

use crate::{
    failure::{Exit, Failure},
    terminal::Terminal,
};

/// Asks `question` unless `yes` is set. `undone` describes the unchanged state, as in `hello is not deleted: confirm
/// with --yes`.
///
/// # Errors
/// A usage failure without a terminal; a failure when the answer is no.
pub fn require_confirmation(terminal: &Terminal, yes: bool, undone: &str, question: &str) -> Result<(), Failure> {
    if yes {
        return Ok(());
    }
    if !terminal.interactive {
        return Err(Failure::usage(format!("{undone}: confirm with --yes"), ""));
    }
    if terminal.confirm(question) { Ok(()) } else { Err(Failure::new(Exit::Error, "nothing was changed", "")) }
}

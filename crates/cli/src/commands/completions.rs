//! `shoal completions`: prints a shell completion script that clap generates.

use clap::Args;
use clap_complete::Shell;

use crate::{
    failure::{Exit, Outcome},
    session::Session,
};

#[derive(Debug, Args)]
pub struct CompletionsArgs {
    /// The shell.
    shell: Shell,
}

pub fn run(args: &CompletionsArgs, command: &mut clap::Command, session: &Session) -> Outcome {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, command, "shoal", &mut script);
    session.terminal.print_bytes(&script);
    Ok(Exit::Done)
}

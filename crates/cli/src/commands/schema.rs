//! `shoal schema`: prints the JSON schema of manifests, for editors.

use clap::Args;

use crate::{
    failure::{Exit, Outcome},
    session::Session,
};

#[derive(Debug, Args)]
pub struct SchemaArgs {}

pub fn run(_: &SchemaArgs, session: &Session) -> Outcome {
    session.terminal.print(format!("{:#}", model::schema::json_schema()));
    session.terminal.hint("next: save it and put `# yaml-language-server: $schema=FILE` on top of a manifest");
    Ok(Exit::Done)
}

//! `shoal schema`: prints the JSON schema of manifests, for editors.

use clap::Args;

use crate::{
    failure::{Exit, Outcome},
    session::Session,
};

/// Where a new project has the schema.
pub(crate) const PROJECT_FILE: &str = ".shoal-schema.json";

#[derive(Debug, Args)]
pub struct SchemaArgs {}

pub fn run(_: &SchemaArgs, session: &Session) -> Outcome {
    session.terminal.print(text());
    session.terminal.hint("next: save it and put `# yaml-language-server: $schema=FILE` on top of a manifest");
    Ok(Exit::Done)
}

pub(crate) fn text() -> String {
    format!("{:#}", model::schema::json_schema())
}

/// `manifest` below the comment that points editors to [`PROJECT_FILE`].
pub(crate) fn with_editor_comment(manifest: &str) -> String {
    format!("# yaml-language-server: $schema=./{PROJECT_FILE}\n{manifest}")
}

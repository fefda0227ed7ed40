//! `shoal convert`: prints the manifest of a Spin app. Needs no server.

use std::path::PathBuf;

use clap::Args;

use crate::{
    failure::{Exit, Failure, Outcome},
    input::documents,
    session::Session,
    spin,
};

#[derive(Debug, Args)]
pub struct ConvertArgs {
    /// A Spin app: its manifest, its directory, or its reference in a registry.
    #[arg(value_name = "spin.toml|DIR|oci://…", default_value = spin::MANIFEST)]
    app: PathBuf,
}

pub async fn run(args: ConvertArgs, session: &Session) -> Outcome {
    let terminal = &session.terminal;
    let path = spin::registry_app::local(args.app, terminal).await?;
    let path = if path.is_dir() { path.join(spin::MANIFEST) } else { path };
    let text = documents::read(&path).map_err(|problem| Failure::from_problem(*problem))?;
    let converted = spin::convert(&path, &text)?;
    converted.notes.iter().for_each(|note| terminal.hint(format!("note: {note}")));
    converted.secrets.iter().for_each(|(key, template)| {
        terminal.hint(format!("note: before an apply, set {} to the value of \"{template}\"", spin::environment_name(key)));
    });
    terminal.print(&converted.manifest);
    terminal.hint(format!("next: save it as {}; its paths are relative to that directory", path.with_file_name("app.yaml").display()));
    Ok(Exit::Done)
}

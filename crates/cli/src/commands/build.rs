//! `shoal build`: runs the build commands of manifests. Needs no server.

use clap::Args;

use crate::{
    failure::{Exit, Failure, Outcome},
    input::{
        builds,
        documents::Documents,
        manifests::{self, ManifestArgs},
    },
    session::Session,
};

#[derive(Debug, Args)]
pub struct BuildArgs {
    #[command(flatten)]
    manifests: ManifestArgs,
    /// Build only this component; can be repeated.
    #[arg(short, long = "component", value_name = "NAME")]
    components: Vec<String>,
}

pub async fn run(args: BuildArgs, session: &Session) -> Outcome {
    let files = args.manifests.files()?;
    let mut builds: Vec<_> = builds::of(&Documents::load(&files, session.globals.namespace.as_ref())?).collect();
    let names: Vec<&str> = builds.iter().map(|(id, _)| id.component.as_str()).collect();
    if let Some(unknown) = args.components.iter().find(|name| !names.contains(&name.as_str())) {
        let help = if names.is_empty() {
            "add `build: {command: …}` to the component".to_owned()
        } else {
            format!("name one of {}", names.join(", "))
        };
        return Err(Failure::new(Exit::NotFound, format!("no component `{unknown}` has a `build`"), help));
    }
    builds.retain(|(id, _)| args.components.is_empty() || args.components.iter().any(|name| name == id.component.as_str()));
    if builds.is_empty() {
        session.terminal.hint("no component has a `build`, so there is nothing to do");
        return Ok(Exit::Done);
    }
    builds::run_all(&builds, &session.terminal).await?;
    manifests::command_arguments(&files).iter().for_each(|typed| session.terminal.hint(format!("next: shoal apply{typed}")));
    Ok(Exit::Done)
}

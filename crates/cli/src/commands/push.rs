//! `shoal push`: publishes a component in an OCI registry. Needs no server.

use std::path::PathBuf;

use clap::Args;
use model::remote::{Reference, Remote};
use registry::Interfaces;

use super::inspect;
use crate::{
    failure::{Exit, Failure, Outcome},
    output::views,
    session::Session,
};

#[derive(Debug, Args)]
pub struct PushArgs {
    /// The component.
    #[arg(value_name = "FILE.wasm")]
    file: PathBuf,
    /// The destination. The credentials from `docker login` are used.
    #[arg(value_name = "oci://HOST/REPOSITORY:TAG")]
    reference: String,
}

/// Prints the reference with its digest, for a manifest or for cosign.
pub async fn run(args: PushArgs, session: &Session) -> Outcome {
    let reference = match args.reference.parse() {
        Ok(Remote::Oci(reference @ Reference { digest: None, component: None, .. })) => {
            Reference { tag: Some(reference.version()), ..reference }
        }
        Err(error) => return Err(Failure::usage(error.to_string(), "")),
        Ok(_) => return Err(Failure::usage("a component must be pushed to a tag", "write oci://HOST/REPOSITORY:TAG")),
    };
    let (content, inspection) = inspect::read(&args.file)?;
    let interfaces = Interfaces {
        imports: inspection.imports.into_iter().map(|import| import.name).collect(),
        exports: inspection.exports.into_iter().map(|export| export.name).collect(),
    };
    session.terminal.hint(format!("pushing {} ({}) to {reference}", args.file.display(), views::file_size(content.len() as u64)));
    let name = args.file.file_name().unwrap_or_default().to_string_lossy();
    let pushed = registry::push(&reference, &name, content.into(), &interfaces).await;
    session.terminal.print(pushed.map_err(|problem| Failure::from_problem(*problem))?);
    Ok(Exit::Done)
}

//! `shoal diff`: prints the fields that differ between manifests and the cluster. The server compares.

use clap::Args;

use super::{plan, prune::PruneArgs, rename_gate};
use crate::{
    failure::{Exit, Outcome},
    input::{builds::PrebuiltArgs, desired_objects::DesiredObjects, manifests::ManifestArgs},
    output::plan_text,
    session::Session,
};

#[derive(Debug, Args)]
pub struct DiffArgs {
    #[command(flatten)]
    manifests: ManifestArgs,
    #[command(flatten)]
    prune: PruneArgs,
    #[command(flatten)]
    builds: PrebuiltArgs,
}

pub async fn run(args: DiffArgs, session: &Session) -> Outcome {
    let mut desired = DesiredObjects::load(&args.manifests.files()?, args.builds.into(), session).await?;
    let leftovers = args.prune.prepare(&mut desired, session).await?;
    rename_gate::warn(&desired, session).await?;
    let answer = plan::request_plan(&desired, session).await?;
    answer.effects.iter().for_each(|effect| session.terminal.eprint(plan_text::effect(effect, session.terminal.err_color)));
    if answer.has_changes() {
        session.terminal.print(plan_text::diff(&answer, session.terminal.out_color));
    }
    leftovers.iter().for_each(|leftover| session.terminal.print(leftover.line(session.terminal.out_color)));
    Ok(if answer.has_changes() || !leftovers.is_empty() { Exit::Changes } else { Exit::Done })
}

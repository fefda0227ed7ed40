//! `shoal audit`: lists requested changes and their outcome.

use api::v1::AuditQuery;
use clap::Args;

use crate::{
    commands::output_args::ListOutputArgs,
    failure::Outcome,
    output::{
        cluster as views,
        format::{Listing, values},
    },
    session::Session,
};

#[derive(Debug, Args)]
pub struct AuditArgs {
    /// Only changes after this sequence number; -o wide shows it.
    #[arg(long, value_name = "N")]
    after: Option<u64>,
    #[command(flatten)]
    output: ListOutputArgs,
}

pub async fn run(args: AuditArgs, session: &Session) -> Outcome {
    let changes = session.client().await?.audit(&AuditQuery { after: args.after }).await?.items;
    let names = changes.iter().map(|change| format!("audit/{}", change.sequence)).collect();
    let listing = Listing { table: views::audit(&changes, args.output.shape()), objects: values(&changes), names, single: false };
    args.output.print(&listing, "the audit log is empty", session)
}

//! `shoal store unknown`, `adopt` and `discard`. Each shows the data with its last write before it changes anything.

use api::v1::{AdoptQuery, DataOwner, DiscardQuery, StoredData, StoredKind};
use clap::Args;
use model::store::BucketId;

use super::provider_check;
use crate::{
    commands::output_args::ListOutputArgs,
    failure::{Exit, Failure, Outcome},
    input::confirm::require_confirmation,
    output::{
        age,
        format::{Listing, values},
        sanitize::sanitize_line,
        table::Table,
    },
    session::Session,
};

#[derive(Debug, Args)]
pub(super) struct AdoptArgs {
    /// Adopt only this entry of `shoal store unknown` [default: all data that is stored under declared names].
    id: Option<String>,
    /// Also adopt data that belongs to the given cluster, as listed by `shoal store unknown`.
    #[arg(long, value_name = "CLUSTER")]
    from: Option<String>,
    /// The bucket or topic that receives the data [default: the bucket or topic with the same name].
    #[arg(long, value_name = "OBJECT/NAME", requires = "id")]
    to: Option<String>,
    /// Adopt even if the destination holds data. That data is then kept as unknown data.
    #[arg(long, requires = "id")]
    replace: bool,
    /// Do not ask for confirmation; required without a terminal.
    #[arg(short, long)]
    yes: bool,
}

#[derive(Debug, Args)]
pub(super) struct DiscardArgs {
    /// The data, as listed by `shoal store unknown`.
    #[arg(value_name = "ID", required = true)]
    ids: Vec<String>,
    /// The cluster that owns the data, if it is not this cluster.
    #[arg(long, value_name = "CLUSTER")]
    from: Option<String>,
    /// Do not ask for confirmation; required without a terminal.
    #[arg(short, long)]
    yes: bool,
}

pub(super) async fn list(output: &ListOutputArgs, session: &Session) -> Outcome {
    let unknown = session.client().await?.unknown_data().await?;
    let names = unknown.items.iter().map(|data| data.id.clone()).collect();
    let listing = Listing { table: table(&unknown.items), objects: values(&unknown.items), names, single: false };
    let exit = output.print(&listing, "no unknown data was found", session)?;
    if unknown.errors.is_empty() {
        return Ok(exit);
    }
    Err(Failure::new(Exit::Error, format!("the list is incomplete: {}", sanitize_line(&unknown.errors.join("; "))), ""))
}

pub(super) async fn adopt(AdoptArgs { id, from, to, replace, yes }: AdoptArgs, session: &Session) -> Outcome {
    let (client, terminal) = (session.client().await?, &session.terminal);
    let to = to.map(|to| BucketId::parse(&to, &session.namespace())).transpose().map_err(|error| Failure::usage(error.to_string(), ""))?;
    let query = AdoptQuery { from, id, to: to.map(|to| format!("{}/{}", to.store, to.bucket)), replace };
    let planned = client.plan_adoption(&query).await?;
    if !planned.items.is_empty() {
        terminal.eprint(table(&planned.items).render(None));
    }
    planned.skipped.iter().for_each(|why| terminal.eprint(format!("not adopted: {}", sanitize_line(why))));
    let question = "Adopt this data? Nothing is deleted, but a cluster that currently owns it can no longer read or write it.";
    require_confirmation(terminal, yes, "nothing was adopted", question)?;
    let answer = client.adopt(&query).await?;
    terminal.print(format!("buckets and topics adopted: {}", answer.adopted));
    provider_check::note_trouble(Vec::new(), session).await;
    Ok(if answer.adopted == 0 && !answer.skipped.is_empty() { Exit::Error } else { Exit::Done })
}

pub(super) async fn discard(DiscardArgs { ids, from, yes }: DiscardArgs, session: &Session) -> Outcome {
    let (client, terminal) = (session.client().await?, &session.terminal);
    let mut chosen = client.unknown_data().await?.items;
    chosen.retain(|data| ids.iter().any(|id| id.eq_ignore_ascii_case(&data.id)));
    if let Some(id) = ids.iter().find(|id| chosen.iter().all(|data| !id.eq_ignore_ascii_case(&data.id))) {
        return Err(Failure::new(Exit::NotFound, format!("no unknown data has the id `{id}`"), "`shoal store unknown` lists it"));
    }
    terminal.eprint(table(&chosen).render(None));
    if chosen.iter().any(|data| data.kind == StoredKind::Retention) {
        terminal.eprint("without the longer retention, messages older than the declared retention are deleted");
    }
    require_confirmation(terminal, yes, "nothing is deleted", "Delete this data?")?;
    for data in chosen {
        let deleted = client.discard_data(&DiscardQuery { id: data.id, from: from.clone() }).await?;
        terminal.print(format!("{} discarded", sanitize_line(&deleted.title())));
    }
    Ok(Exit::Done)
}

fn table(all: &[StoredData]) -> Table {
    let mut table = Table::new(["id", "data", "holds", "last write", "cluster", "place"]);
    for data in all {
        let cluster = data.cluster.as_deref().unwrap_or_default();
        let cluster = match data.owner {
            DataOwner::This => "this cluster".to_owned(),
            DataOwner::Predecessor => format!("{cluster} (restored from)"),
            DataOwner::Other => cluster.to_owned(),
            DataOwner::Nobody => "none: the data has disappeared".to_owned(),
        };
        let written = data.last_write.map_or_else(|| "-".to_owned(), |time| format!("{} ago", age::age(time.0, age::now())));
        let place = data.database.clone().unwrap_or_else(|| "the servers".to_owned());
        table.row([data.id.clone(), data.title(), data.content(), written, cluster, place].map(|cell| sanitize_line(&cell)));
    }
    table
}

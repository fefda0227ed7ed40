//! `shoal recover`: restarts the cluster from the server on this machine, after showing what may be lost.

use clap::Args;
use cli::{
    failure::{Exit, Failure, Outcome},
    session::{self, Session},
};
use supervisor::{OfflineServer, SurvivingServer};

#[derive(Debug, Args)]
#[command(
    after_help = "The server must be stopped; its data directory is --data-dir or SHOAL_DATA_DIR. Refused while a majority of the servers can be reached."
)]
pub struct RecoverArgs {
    /// Do not ask; NAME is the name of the server in the data directory, as a confirmation.
    #[arg(long, value_name = "NAME")]
    yes: Option<String>,
}

pub async fn run(args: RecoverArgs, session: &Session) -> Outcome {
    let Some(data) = session::data_directory(&session.globals) else {
        return Err(Failure::usage("no data directory is named", "name the data directory of the remaining server:   --data-dir DIR"));
    };
    let terminal = &session.terminal;
    terminal.live("contacting the other servers …");
    let stopped = OfflineServer::open(&data).await?;
    let name = stopped.survivor.name.clone();
    for line in data_loss_warnings(&stopped.survivor) {
        terminal.eprint(format!("warning: {line}"));
    }
    let answer = match args.yes {
        Some(yes) => yes,
        None if terminal.interactive => terminal.ask(&format!("Type the name of this server ({name}) to continue: ")),
        None => return Err(Failure::usage(format!("nothing is recovered: confirm with --yes {name}"), "")),
    };
    if answer != name {
        return Err(Failure::new(Exit::Error, format!("this is {name}, and not `{answer}`: nothing was changed"), ""));
    }
    let last = stopped.survivor.last();
    let hash = stopped.survivor.state_hash();
    tokio::task::block_in_place(|| stopped.recover())?;
    terminal.print(format!("the cluster restarts from {name}, at entry {last}, state {hash}"));
    terminal.hint("next: start it again (shoal server), then   shoal join-token create server   for new servers");
    terminal.hint("a previous server that returns is rejected; it joins again with   --replace NAME");
    Ok(Exit::Done)
}

fn data_loss_warnings(survivor: &SurvivingServer) -> Vec<String> {
    let last = survivor.last();
    let committed = survivor.committed();
    let mut lines =
        vec![format!("{}'s log ends at entry {last}: later entries are lost, even if other servers acknowledged them", survivor.name)];
    if committed < last {
        lines.push(format!("entries {} to {last} may never have been acknowledged; they are committed now", committed + 1));
    }
    if let Some((entry, count)) = survivor.stored() {
        lines.push(format!("stores, queues and volumes continue with this server's copy, which has {count} keys and messages up to their own entry {entry}: later writes are lost; compare that entry on each server"));
    }
    for other in &survivor.others {
        lines.push(match other.index {
            None => format!("{} at {} does not answer, and is removed", other.name, other.address),
            Some(index) if index > last => {
                format!(
                    "{} at {} answers and has entry {index}, which is newer than this server's log: recover on that server instead",
                    other.name, other.address
                )
            }
            Some(_) => format!("{} at {} answers; stop it, it must join again", other.name, other.address),
        });
    }
    lines
}

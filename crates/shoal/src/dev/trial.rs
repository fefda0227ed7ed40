//! The temporary node of `shoal init --check`.

use std::{net::SocketAddr, pin::pin};

use anyhow::Context as _;
use api::client::Server;
use cli::{
    commands::init::{self, InitArgs},
    discovery::API_SOCKET,
    failure::{Exit, Failure, Outcome},
    interrupt,
    session::Session,
};

use super::node::local_options;

/// The user looks for the errors of the program, and not for the node's comments on them.
const LOG_FILTER: &str = "off";

pub async fn init(args: &InitArgs, session: &Session) -> Outcome {
    let Some(trial) = init::write(args, true, &session.terminal)? else { return Ok(Exit::Done) };
    let place = tempfile::Builder::new().prefix("shoal-trial-").tempdir().context("creating the directory of the temporary node")?;
    let (data, any_port) = (place.path().join("data"), SocketAddr::from(([127, 0, 0, 1], 0)));
    let unchecked = |why: &str| Failure::new(Exit::Error, format!("nothing was checked, because {why}"), "continue with `shoal dev`");
    let mut interrupted = pin!(interrupt::requested());
    let mut node = supervisor::start(local_options(data.clone(), any_port, any_port, LOG_FILTER.to_owned())).await?;
    let ended = tokio::select! {
        ended = trial.run(Server::Socket(data.join(API_SOCKET)), session) => ended,
        ended = node.wait() => return ended.map_err(Failure::from).and(Err(unchecked("the temporary node has ended"))),
        () = &mut interrupted => Err(unchecked("the trial was interrupted")),
    };
    node.stop().await?;
    ended
}

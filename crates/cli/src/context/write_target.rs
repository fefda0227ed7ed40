//! Which cluster a write is for, where the working directory and the current context each have one.

use std::{path::PathBuf, time::Duration};

use api::client::{Client, Server};
use tokio::time::timeout;

use crate::{
    discovery,
    failure::{Exit, Failure},
    globals::Globals,
    input::manifests::shell_quoted,
    session::Session,
};

/// A cluster on this machine answers at once. One that does not counts as another.
const COMPARE_MAX: Duration = Duration::from_secs(3);

/// The session for a command that writes.
///
/// # Errors
/// Two clusters could be meant, and nobody says which.
pub async fn choose(session: Session) -> Result<Session, Failure> {
    let (Some(context), None) = (session.context_name(), &session.globals.context) else { return Ok(session.writing()) };
    let Some(here) = other_node_here(&session).await else { return Ok(session.writing()) };
    let (terminal, both) = (&session.terminal, format!("`shoal dev` runs in this directory, and the current context is {context}"));
    let help = format!("name the cluster:   --data-dir {}   or   --context {context}", shell_quoted(&here));
    if !terminal.interactive {
        return Err(Failure::usage(format!("nothing was changed: {both}"), help));
    }
    match terminal.ask(&format!("{both}.\n  1  the node of `shoal dev`\n  2  {context}\nWhich one do you want to change? [1/2] ")).as_str()
    {
        "1" => {
            let globals = Globals { data_dir: Some(here), namespace: session.explicit_namespace.clone(), ..session.globals.clone() };
            Ok(Session::new(globals, terminal.clone())?.writing())
        }
        "2" => Ok(session.writing()),
        _ => Err(Failure::new(Exit::Error, "nothing was changed", help)),
    }
}

/// The data directory of the project, if its node runs and is not the cluster of `session`.
async fn other_node_here(session: &Session) -> Option<PathBuf> {
    let directory = discovery::project_directory();
    let node = api::client::LocalServer::Socket(directory.join(discovery::API_SOCKET));
    node.probe().ok()?;
    let (here, there) = (Client::new(Server::Local(node)), session.duplicate());
    let compare = async { Some(here.cluster().await.ok()?.id == there.client().await.ok()?.cluster().await.ok()?.id) };
    (timeout(COMPARE_MAX, compare).await != Ok(Some(true))).then_some(directory)
}

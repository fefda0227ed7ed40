//! `shoal version`: prints the version of this program and of the server.

use clap::Args;

use crate::{
    failure::{Exit, Outcome},
    session::Session,
};

#[derive(Debug, Args)]
pub struct VersionArgs {
    /// Show only the version of this program.
    #[arg(long)]
    client: bool,
    /// Print JSON.
    #[arg(short, long, value_name = "FORMAT", value_parser = ["json"])]
    output: Option<String>,
}

/// A server that does not answer is no failure.
pub async fn run(args: VersionArgs, session: &Session) -> Outcome {
    let own = env!("CARGO_PKG_VERSION");
    let server = if args.client {
        None
    } else {
        match session.client().await {
            Ok(client) => client.version().await.ok(),
            Err(_) => None,
        }
    };
    if args.output.is_some() {
        session.terminal.print(format!("{:#}", serde_json::json!({"client": {"version": own}, "server": server})));
        return Ok(Exit::Done);
    }
    session.terminal.print(format!("shoal {own}"));
    match server {
        Some(server) => session.terminal.print(format!("server {} on {} (API {})", server.version, server.node, server.api.join(", "))),
        None if !args.client => session.terminal.hint("no server answers"),
        None => {}
    }
    Ok(Exit::Done)
}

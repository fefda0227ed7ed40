//! `shoal version`: prints the version of this program, of the server and, while they differ, of the nodes.

use std::collections::BTreeMap;

use clap::Args;

use crate::{
    failure::{Exit, Outcome},
    output::sanitize::sanitize_line,
    session::Session,
};

/// Names on one line; `-o json` has all.
const NAMES_MAX: usize = 5;

/// The names of the nodes by the release that they run.
type Releases = BTreeMap<String, Vec<String>>;

#[derive(Debug, Args)]
pub struct VersionArgs {
    /// Show only the version of this program.
    #[arg(long)]
    client: bool,
    /// Print JSON.
    #[arg(short, long, value_name = "FORMAT", value_parser = ["json"])]
    output: Option<String>,
}

/// A server that does not answer is no failure. A program that was built outside a repository has no `commit`.
pub async fn run(args: VersionArgs, commit: Option<&str>, session: &Session) -> Outcome {
    let own = env!("CARGO_PKG_VERSION");
    let client = if args.client { None } else { session.client().await.ok() };
    let (mut server, mut releases) = (None, Releases::new());
    if let Some(client) = client {
        server = client.version().await.ok();
        for node in client.nodes().await.into_iter().flat_map(|list| list.items).filter(|node| !node.version.is_empty()) {
            releases.entry(node.version).or_default().push(node.name);
        }
    }
    if args.output.is_some() {
        let client = serde_json::json!({"version": own, "commit": commit});
        session.terminal.print(format!("{:#}", serde_json::json!({"client": client, "server": server, "nodes": releases})));
        return Ok(Exit::Done);
    }
    session.terminal.print(commit.map_or_else(|| format!("shoal {own}"), |commit| format!("shoal {own} (commit {commit:.12})")));
    match server {
        Some(server) => session.terminal.print(format!("server {} on {} (API {})", server.version, server.node, server.api.join(", "))),
        None if !args.client => session.terminal.hint("no server answers"),
        None => {}
    }
    mixed_releases(&releases).into_iter().for_each(|line| session.terminal.print(line));
    Ok(Exit::Done)
}

/// A line per release, unless all nodes run the same.
fn mixed_releases(releases: &Releases) -> Vec<String> {
    let line = |(release, nodes): (&String, &Vec<String>)| {
        let more = if nodes.len() > NAMES_MAX { format!(" and {} more", nodes.len() - NAMES_MAX) } else { String::new() };
        sanitize_line(&format!("nodes on {release}: {}{more}", nodes[..nodes.len().min(NAMES_MAX)].join(", ")))
    };
    releases.iter().filter(|_| releases.len() > 1).map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_the_nodes_of_each_release_during_an_upgrade() {
        let nodes = |names: &str| names.split(' ').map(str::to_owned).collect::<Vec<_>>();
        let mut releases = Releases::from([("0.2.0".to_owned(), nodes("a b c d e f g"))]);
        assert!(mixed_releases(&releases).is_empty());
        releases.insert("0.1.0".to_owned(), nodes("h"));
        assert_eq!(mixed_releases(&releases), ["nodes on 0.1.0: h", "nodes on 0.2.0: a, b, c, d, e and 2 more"]);
    }
}

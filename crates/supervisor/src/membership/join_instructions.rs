//! Shows how other nodes join a new cluster. Owns creating two join tokens and printing them; tokens are never written
//! to a log.

use std::{
    io::{self, IsTerminal, Write},
    net::SocketAddr,
};

use api::peer_credentials::ShortPath;
use api::{
    client::{Client, Server},
    v1::{JoinRole, JoinTokenRequest},
};
use model::quantity::Millis;

use crate::{
    addresses,
    limits::INVITATION_LIFE,
    node::Node,
    options::{JoinTokens, ReadyInfo},
};

/// Where the instructions go.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OutputTarget {
    /// A terminal, which gets the commands with their tokens.
    Terminal,
    /// A log, which gets the commands that create a token.
    Log,
}

impl OutputTarget {
    /// Selects the output of `node`. A terminal without input may be recorded, and with a list of servers no node joins
    /// by hand.
    pub fn of(node: &Node) -> Self {
        let is_person = io::stdin().is_terminal() && io::stdout().is_terminal() && node.options.form.is_none();
        if is_person { Self::Terminal } else { Self::Log }
    }
}

/// Adds join tokens for servers and workers, and the commands that use them, to `ready`. A failure is only logged.
pub async fn create_join_tokens(node: &Node, ready: &mut ReadyInfo) {
    let made = async {
        let reachable = ShortPath::of(&node.directory.path.join("api.sock"))?;
        let client = Client::new(Server::Socket(reachable.path().to_owned()));
        let request = |role| JoinTokenRequest {
            role,
            ttl: Millis(u64::try_from(INVITATION_LIFE.as_millis()).unwrap_or(u64::MAX)),
            uses: None,
            note: "made when the cluster began".to_owned(),
        };
        let server = client.create_join_token(&request(JoinRole::Server)).await?;
        let worker = client.create_join_token(&request(JoinRole::Worker)).await?;
        anyhow::Ok((server, worker))
    };
    match made.await {
        Ok((server, worker)) => {
            ready.join = Some(JoinTokens { server: server.token, worker: worker.token });
            // A server without an advertised address has no command.
            let has_address = !server.command.is_empty();
            ready.join_command = has_address.then_some(JoinTokens { server: server.command, worker: worker.command });
        }
        Err(error) => {
            tracing::warn!(error = format!("{error:#}"), "no join tokens were created; create them with   shoal join-token create")
        }
    }
}

/// Prints or logs how other nodes join the cluster of `node`.
pub fn print_instructions(reader: OutputTarget, ready: &ReadyInfo, node: &Node) {
    match &ready.join_command {
        Some(commands) if reader == OutputTarget::Terminal => {
            let mut out = io::stdout().lock();
            // The node goes on when the terminal is closed.
            let _ = out.write_all(commands_text(commands, accepts_other_machines(node)).as_bytes()).and_then(|()| out.flush());
        }
        _ => {
            let (message, help) = match accepts_other_machines(node) {
                true => ("other machines can join this cluster; these commands print what to run there", None),
                false => (
                    "only nodes on this machine can join this cluster, since its peer address is on loopback; these commands print what to run",
                    Some("to let other machines join, start this server with   --peer 0.0.0.0:7071   and advertise no loopback address"),
                ),
            };
            tracing::info!(
                join.address = addresses::introduction(node, &addresses::of_member(node.enrollment())).peer,
                join.server = token_command("server", node),
                join.worker = token_command("worker", node),
                help,
                "{message}"
            );
        }
    }
}

/// Whether other machines reach the peer port of `node`, directly or under an advertised address.
fn accepts_other_machines(node: &Node) -> bool {
    is_reachable_by_others(node.options.peer, node.options.attributes.advertise_peer.as_deref())
}

fn is_reachable_by_others(peer: Option<SocketAddr>, advertised: Option<&str>) -> bool {
    advertised.map_or_else(|| peer.is_some_and(|peer| !peer.ip().is_loopback()), |address| !is_loopback(address))
}

/// Whether a host, with or without a port, is this machine alone.
fn is_loopback(address: &str) -> bool {
    let ip = address.parse::<SocketAddr>().map(|address| address.ip()).or_else(|_| address.trim_matches(['[', ']']).parse());
    ip.map_or_else(|_| address.split(':').next() == Some("localhost"), |ip| ip.is_loopback())
}

/// The command that creates a join token for `role`, valid in any directory.
fn token_command(role: &str, node: &Node) -> String {
    format!("shoal join-token create {role} --data-dir {}", node.directory.path.display())
}

/// The commands, each on its own line for copying.
fn commands_text(commands: &JoinTokens, is_for_others: bool) -> String {
    let JoinTokens { server, worker } = commands;
    let only_here = if is_for_others { "" } else { "--peer is a loopback address, so these commands work only on this machine.\n\n" };
    let minutes = INVITATION_LIFE.as_secs() / 60;
    format!(
        "\nRun this on two other machines, and the cluster survives the loss of any one:\n\n  {server}\n\nThis makes a machine a \
         worker, which only runs components:\n\n  {worker}\n\nBoth tokens are valid for {minutes} minutes; then `shoal join-token \
         create server` prints a new token.\n\n{only_here}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_peer_port_is_unreachable_by_others() {
        let check = |peer: &str, advertised, expected| {
            assert_eq!(is_reachable_by_others(peer.parse().ok(), advertised), expected, "{peer} {advertised:?}")
        };
        check("0.0.0.0:7071", None, true);
        check("10.0.0.5:7071", None, true);
        check("127.0.0.1:7071", None, false);
        check("[::1]:7071", None, false);
        check("127.0.0.1:7071", Some("tunnel.example"), true);
        check("127.0.0.1:7071", Some("10.0.0.5:9000"), true);
        for advertised in ["127.0.0.1", "127.0.0.1:9000", "::1", "[::1]", "localhost:7071"] {
            check("0.0.0.0:7071", Some(advertised), false);
        }
    }

    #[test]
    fn terminal_output_has_both_join_commands() {
        let command = |role: &str| format!("SHOAL_JOIN_TOKEN=SHOAL1-{role} shoal {role} --data-dir /var/lib/shoal --join 10.0.0.1:7071");
        expect_test::expect![[r#"

            Run this on two other machines, and the cluster survives the loss of any one:

              SHOAL_JOIN_TOKEN=SHOAL1-server shoal server --data-dir /var/lib/shoal --join 10.0.0.1:7071

            This makes a machine a worker, which only runs components:

              SHOAL_JOIN_TOKEN=SHOAL1-worker shoal worker --data-dir /var/lib/shoal --join 10.0.0.1:7071

            Both tokens are valid for 60 minutes; then `shoal join-token create server` prints a new token.

        "#]]
        .assert_eq(&commands_text(&JoinTokens { server: command("server"), worker: command("worker") }, true));
    }
}

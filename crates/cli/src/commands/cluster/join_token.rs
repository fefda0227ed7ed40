//! `shoal join-token`: manages tokens with which nodes join. A token is printed once, to stdout only.

use std::time::Duration;

use api::v1::{JoinRole, JoinTokenRequest, NewJoinToken};
use clap::{Args, Subcommand, ValueEnum};

use crate::{
    commands::output_args::{ListOutputArgs, ObjectOutputArgs},
    failure::{Exit, Outcome},
    output::{
        age::{self, parse_span},
        cluster as views,
        format::{Listing, values},
    },
    session::Session,
};

#[derive(Debug, Args)]
pub struct JoinTokenArgs {
    #[command(subcommand)]
    what: JoinTokenCommand,
}

impl JoinTokenArgs {
    pub fn is_read_only(&self) -> bool {
        matches!(self.what, JoinTokenCommand::List(_))
    }
}

#[derive(Debug, Subcommand)]
enum JoinTokenCommand {
    /// Create a token and print it once, with the command that uses it.
    #[command(after_help = "Example: shoal join-token create worker --ttl 10m --uses 1 > token")]
    Create {
        /// The kind of node that may join with it.
        #[arg(value_enum)]
        role: JoinRoleArg,
        /// How long it is valid.
        #[arg(long, value_name = "TIME", default_value = "1h", value_parser = parse_span)]
        ttl: Duration,
        /// How many nodes may join with it [default: any number].
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
        uses: Option<u32>,
        /// A note for the list.
        #[arg(long, value_name = "TEXT", default_value = "")]
        note: String,
        #[command(flatten)]
        output: ObjectOutputArgs,
    },
    /// List valid tokens, without their secrets.
    #[command(visible_alias = "ls")]
    List(ListOutputArgs),
    /// Revoke a token. Nodes that have joined stay in the cluster.
    Revoke {
        /// The id from `shoal join-token list`.
        id: String,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum JoinRoleArg {
    /// Stores the cluster state and the keys.
    Server,
    /// Runs instances.
    Worker,
}

pub async fn run(args: JoinTokenArgs, session: &Session) -> Outcome {
    match args.what {
        JoinTokenCommand::Create { role, ttl, uses, note, output } => {
            output.reject_name_format("the token")?;
            let role = match role {
                JoinRoleArg::Server => JoinRole::Server,
                JoinRoleArg::Worker => JoinRole::Worker,
            };
            let request = JoinTokenRequest { role, ttl: age::millis(ttl), uses, note };
            let made = session.client().await?.create_join_token(&request).await?;
            session.terminal.print(output.text(&made, &format!("join-token/{}", made.id), made.token.clone()));
            if output.is_plain() {
                session.terminal.hint(created_hint(&made, role, age::now()));
            }
            Ok(Exit::Done)
        }
        JoinTokenCommand::List(args) => {
            let tokens = session.client().await?.join_tokens().await?.items;
            let names = tokens.iter().map(|token| format!("join-token/{}", token.id)).collect();
            let table = views::join_tokens(&tokens, args.shape());
            let listing = Listing { table, objects: values(&tokens), names, single: false };
            args.print(&listing, "no valid join tokens; next: shoal join-token create server", session)
        }
        JoinTokenCommand::Revoke { id } => {
            let id = id.strip_prefix("join-token/").unwrap_or(&id);
            session.client().await?.revoke_join_token(id).await?;
            session.terminal.print(format!("join-token/{id} revoked"));
            Ok(Exit::Done)
        }
    }
}

fn created_hint(made: &NewJoinToken, role: JoinRole, now: model::id::Timestamp) -> String {
    let kind = views::join_role(role);
    let left = views::expires_in(made.expires_at, now);
    let next = match made.command.as_str() {
        "" => "this server has no peer port, so no node can join it; use `shoal server` instead of `shoal dev`".to_owned(),
        command => format!("next, on the {kind}: {command}"),
    };
    format!("lets {kind}s join; expires {left}; shown only once; to revoke it: shoal join-token revoke {}\n{next}", made.id)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn hint_contains_the_join_command() {
        let made: NewJoinToken = serde_json::from_value(json!({
            "token": "SHOAL1-w-x", "id": "k3v9", "expiresAt": "1970-01-01T01:00:00.000Z",
            "command": "SHOAL_JOIN_TOKEN=SHOAL1-w-x shoal worker --data-dir /var/lib/shoal --join 10.0.0.1:7071",
        }))
        .expect("valid API JSON");
        expect_test::expect![[r#"
            lets workers join; expires in 1h; shown only once; to revoke it: shoal join-token revoke k3v9
            next, on the worker: SHOAL_JOIN_TOKEN=SHOAL1-w-x shoal worker --data-dir /var/lib/shoal --join 10.0.0.1:7071"#]]
        .assert_eq(&created_hint(&made, JoinRole::Worker, model::id::Timestamp(0)));
        let alone = created_hint(&NewJoinToken { command: String::new(), ..made }, JoinRole::Server, model::id::Timestamp(0));
        assert!(alone.contains("no node can join it") && !alone.contains("--join"), "{alone}");
    }
}

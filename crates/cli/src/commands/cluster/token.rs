//! `shoal token`: manages API tokens of people and programs. A token is printed once, to stdout only.

use std::time::Duration;

use api::v1::{ApiRole, ApiTokenRequest};
use clap::{Args, Subcommand, ValueEnum};
use model::{id::Name, kinds::Kind, manifest::near};

use crate::{
    commands::{
        list_query::ListQuery,
        listing,
        output_args::{ListOutputArgs, ObjectOutputArgs},
    },
    failure::{Exit, Failure, Outcome},
    output::{
        age::{self, parse_span},
        cluster as views,
        format::{Listing, values},
        views::TableShape,
    },
    session::Session,
};

#[derive(Debug, Args)]
pub struct TokenArgs {
    #[command(subcommand)]
    what: TokenCommand,
}

impl TokenArgs {
    pub fn is_read_only(&self) -> bool {
        matches!(self.what, TokenCommand::List(_))
    }
}

#[derive(Debug, Subcommand)]
enum TokenCommand {
    /// Create a token and print it once; -n limits it to one namespace.
    #[command(after_help = "Example: shoal token create ci --role deployer -n team --ttl 90d > token")]
    Create {
        /// The owner's name, as the history and `shoal audit` show it.
        name: String,
        /// What it allows: everything, changing workloads, or reading.
        #[arg(long, value_enum)]
        role: ApiRoleArg,
        /// How long it is valid.
        #[arg(long, value_name = "TIME", default_value = "90d", value_parser = parse_span)]
        ttl: Duration,
        #[command(flatten)]
        output: ObjectOutputArgs,
    },
    /// List valid tokens, without their secrets.
    #[command(visible_alias = "ls")]
    List(ListOutputArgs),
    /// Revoke a token immediately.
    Revoke {
        /// The id from `shoal token list`.
        id: String,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum ApiRoleArg {
    /// Everything.
    Admin,
    /// Read and change workloads.
    Deployer,
    /// Read only.
    Viewer,
}

impl From<ApiRoleArg> for ApiRole {
    fn from(role: ApiRoleArg) -> Self {
        match role {
            ApiRoleArg::Admin => Self::Admin,
            ApiRoleArg::Deployer => Self::Deployer,
            ApiRoleArg::Viewer => Self::Viewer,
        }
    }
}

pub async fn run(args: TokenArgs, session: &Session) -> Outcome {
    match args.what {
        TokenCommand::Create { name, role, ttl, output } => {
            output.reject_name_format("the token")?;
            // Only `-n` limits a token to a namespace; the namespace of the context does not.
            let namespace = session.explicit_namespace.clone();
            // Read before the token is created: a failure after it would make users create a second one.
            let warning = match &namespace {
                Some(only) => unknown_namespace_warning(only, &known_namespaces(session).await?),
                None => None,
            };
            let request = ApiTokenRequest { name, role: role.into(), namespace, ttl: age::millis(ttl) };
            let made = session.client().await?.create_token(&request).await?;
            session.terminal.print(output.text(&made, &format!("token/{}", made.id), made.token.clone()));
            if output.is_plain() {
                let left = views::expires_in(made.expires_at, age::now());
                session.terminal.hint(format!("expires {left}; shown only once; to revoke it: shoal token revoke {}", made.id));
                session.terminal.hint(format!("next, where it is used: {}", made.command));
            }
            if let Some(warning) = warning {
                session.terminal.eprint(format!("warning: {warning}: shoal token revoke {}", made.id));
            }
            Ok(Exit::Done)
        }
        TokenCommand::List(args) => {
            let mut tokens = session.client().await?.tokens().await?.items;
            if let Some(only) = &session.explicit_namespace {
                tokens.retain(|token| token.namespace.as_ref() == Some(only));
            }
            let names = tokens.iter().map(|token| format!("token/{}", token.id)).collect();
            let listing = Listing { table: views::tokens(&tokens, args.shape()), objects: values(&tokens), names, single: false };
            args.print(&listing, "no valid tokens; next: shoal token create --role deployer NAME", session)
        }
        TokenCommand::Revoke { id } => {
            let id = id.strip_prefix("token/").unwrap_or(&id);
            let client = session.client().await?;
            let rule = login_rule_of(id, session).await;
            client.revoke_token(id).await?;
            session.terminal.print(format!("token/{id} revoked"));
            if let Some(rule) = rule {
                session.terminal.eprint(format!(
                    "warning: its holder can renew the login; disable the account at the identity provider, or change the rule `{rule}`"
                ));
            }
            Ok(Exit::Done)
        }
    }
}

/// The single sign-on rule that issued the token `id`. Such a token is named `RULE:USER`.
async fn login_rule_of(id: &str, session: &Session) -> Option<String> {
    let client = session.client().await.ok()?;
    let token = client.tokens().await.ok()?.items.into_iter().find(|token| token.id == id)?;
    let (rule, _) = token.name.split_once(':')?;
    let providers = client.login_providers().await.ok()?;
    providers.iter().any(|provider| provider.rule.as_str() == rule).then(|| rule.to_owned())
}

/// Declared namespaces and those that contain objects, as `namespace/NAME`.
async fn known_namespaces(session: &Session) -> Result<Vec<String>, Failure> {
    let query = ListQuery { kind: Kind::Namespace, name: None, all_namespaces: true, selector: None, shape: TableShape::plain(age::now()) };
    Ok(listing::list(&query, session).await?.names)
}

/// Warns about a token for an unknown namespace. The token is created anyway, because the first object in a namespace
/// creates it, and that may need the token.
fn unknown_namespace_warning(only: &Name, known: &[String]) -> Option<String> {
    let names = || known.iter().filter_map(|name| name.strip_prefix("namespace/")).chain(["default"]);
    if names().any(|name| name == only.as_str()) {
        return None;
    }
    let meant = near(only.as_str(), names()).map_or_else(|| "this is a typo".to_owned(), |name| format!("you meant `{name}`"));
    Some(format!("there is no namespace `{only}` yet; if {meant}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warns_about_unknown_namespace_with_suggestion() {
        let check = |only: &str, expected: Option<&str>| {
            let known = ["namespace/shop".to_owned(), "namespace/team".to_owned()];
            assert_eq!(unknown_namespace_warning(&only.parse().expect("a name"), &known).as_deref(), expected, "{only}");
        };
        check("team", None);
        check("default", None);
        check("taem", Some("there is no namespace `taem` yet; if you meant `team`"));
        check("payments", Some("there is no namespace `payments` yet; if this is a typo"));
    }
}

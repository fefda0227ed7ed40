//! `shoal secret`: sets and removes values, lists and deletes secrets. Values come from a file, standard input or a prompt without echo,
//! and are never printed.

use std::path::PathBuf;

use api::v1::{SecretPatch, SecretRequest, SecretView};
use clap::{Args, Subcommand, ValueEnum};
use model::{
    Code,
    id::{Index, ObjectId},
    kinds::Kind,
    problem::Problem,
};

use super::{
    resources,
    secret_values::{SecretData, SecretSources, parse_key_and_file},
};
use crate::{
    commands::data::provider_check,
    commands::output_args::ListOutputArgs,
    failure::{Exit, Failure, Outcome},
    input::confirm::require_confirmation,
    output::{
        cluster as views,
        format::{Listing, values},
    },
    session::Session,
};

/// The keys of a `tls` secret, named as in Kubernetes.
const TLS_KEYS: [&str; 2] = ["tls.crt", "tls.key"];

#[derive(Debug, Args)]
pub struct SecretArgs {
    #[command(subcommand)]
    what: SecretCommand,
}

impl SecretArgs {
    pub fn is_read_only(&self) -> bool {
        matches!(self.what, SecretCommand::List { .. })
    }
}

#[derive(Debug, Subcommand)]
enum SecretCommand {
    /// Add or change values of a secret, which makes a new version. Its other keys stay.
    #[command(after_help = SET_EXAMPLES)]
    Set(SetArgs),
    /// Remove keys of a secret, which makes a new version.
    Unset(UnsetArgs),
    /// List secrets with version and age, without their values.
    #[command(visible_alias = "ls")]
    List {
        /// All namespaces.
        #[arg(short = 'A', long)]
        all_namespaces: bool,
        #[command(flatten)]
        output: ListOutputArgs,
    },
    /// Delete a secret with all its versions.
    #[command(visible_alias = "remove")]
    Rm {
        /// The secret.
        name: String,
        /// Do not ask for confirmation; required without a terminal.
        #[arg(short, long)]
        yes: bool,
    },
}

const SET_EXAMPLES: &str = "Examples:
  shoal secret set db password                         prompts for the value of this key, without echo
  pass show db | shoal secret set db password          one value from standard input
  printf 'ana\\nhunter2' | shoal secret set db user password   one line per key
  shoal secret set db --from-file ca=./ca.pem
  shoal secret set shop --type tls --cert shop.crt --key shop.key";

#[derive(Debug, Args)]
struct SetArgs {
    /// The secret.
    name: String,
    /// Keys of the values that are read from standard input.
    #[arg(value_name = "KEY")]
    keys: Vec<String>,
    /// A value from a file, byte for byte with the final line feed; `-` is standard input. `NAME KEY < FILE` strips
    /// that line feed.
    #[arg(long, value_name = "KEY=FILE", value_parser = parse_key_and_file)]
    from_file: Vec<(String, PathBuf)>,
    /// The type [default: opaque, or the current type].
    #[arg(long = "type", value_name = "TYPE", value_enum)]
    kind: Option<SecretKind>,
    /// The certificate chain in PEM, for --type tls.
    #[arg(long, value_name = "FILE", requires = "key")]
    cert: Option<PathBuf>,
    /// The private key in PEM, for --type tls.
    #[arg(long, value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,
    /// Replace the whole secret: remove the keys that are not named here.
    #[arg(short, long, visible_alias = "replace")]
    yes: bool,
}

#[derive(Debug, Args)]
struct UnsetArgs {
    /// The secret.
    name: String,
    /// The keys to remove.
    #[arg(value_name = "KEY", required = true)]
    keys: Vec<String>,
    /// Do not ask for confirmation on a terminal.
    #[arg(short, long)]
    yes: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum SecretKind {
    /// Any values.
    Opaque,
    /// A certificate and its key, for routes.
    Tls,
    /// Credentials for a registry.
    Registry,
    /// API keys of callers.
    #[value(name = "apiKeys")]
    ApiKeys,
}

impl SecretKind {
    fn name(self) -> &'static str {
        match self {
            Self::Opaque => "opaque",
            Self::Tls => "tls",
            Self::Registry => "registry",
            Self::ApiKeys => "apiKeys",
        }
    }
}

pub async fn run(args: SecretArgs, session: &Session) -> Outcome {
    match args.what {
        SecretCommand::Set(args) => set(args, session).await,
        SecretCommand::Unset(args) => unset(args, session).await,
        SecretCommand::List { all_namespaces, output } => {
            let namespace = (!all_namespaces).then(|| session.namespace());
            let secrets = session.client().await?.secrets(namespace.as_ref()).await?.items;
            let names = secrets.iter().map(|secret| format!("secret/{}", secret.name)).collect();
            let shape = crate::output::views::TableShape { namespaces: all_namespaces, ..output.shape() };
            let listing = Listing { table: views::secrets(&secrets, shape), objects: values(&secrets), names, single: false };
            let there = namespace.map(|namespace| format!(" in namespace {namespace}")).unwrap_or_default();
            let within = session.namespace_flag(&session.namespace());
            output.print(&listing, &format!("no secrets{there}; next: shoal secret set NAME KEY{within}"), session)
        }
        SecretCommand::Rm { name, yes } => {
            let name = name.strip_prefix("secret/").unwrap_or(&name);
            // Without a secret there is nothing to confirm. The deletion reports other errors.
            if !yes && let Some(missing) = resources::secret(name, session).await.err().filter(|failure| failure.exit == Exit::NotFound) {
                return Err(missing);
            }
            require_confirmation(
                &session.terminal,
                yes,
                &format!("secret {name} is not deleted"),
                &format!("Delete secret {name} with all its versions?"),
            )?;
            let id = ObjectId { namespace: session.namespace(), name: resources::parse_name(Kind::Secret, name)? };
            resources::delete(Kind::Secret, &id, session).await?;
            session.terminal.print(format!("secret/{name} deleted"));
            Ok(Exit::Done)
        }
    }
}

async fn set(args: SetArgs, session: &Session) -> Outcome {
    let name = resources::parse_name(Kind::Secret, args.name.strip_prefix("secret/").unwrap_or(&args.name))?;
    let (kind, sources) = value_sources(&args)?;
    sources.check()?;
    // Checks that the server answers before a secret value is typed.
    let before = resources::find_secret(&name, session).await?;
    if session.terminal.interactive && sources.keys.len() > 1 {
        session.terminal.hint(format!("the arguments after `{name}` are key names; enter the value of each key at the prompt"));
    }
    let values = sources.read(session.terminal.interactive)?;
    let others = unnamed_keys(before.as_ref(), &values).join(", ");
    let request = secret_request(kind, before.as_ref(), values);
    let client = session.client().await?;
    if args.yes {
        client.put_secret(&session.namespace(), &name, &request).await?;
    } else {
        let patch = SecretPatch { kind: kind.map(|kind| kind.name().to_owned()), data: request.data, ..SecretPatch::default() };
        client.patch_secret(&session.namespace(), &name, &patch).await?;
    }
    session.terminal.print(format!("secret/{name} {}", if before.is_none() { "created" } else { "changed" }));
    if before.is_some() {
        provider_check::warn_after_secret(&ObjectId { namespace: session.namespace(), name: name.clone() }, session).await;
    }
    match (others.is_empty(), args.yes) {
        (true, _) => {}
        (false, true) => session.terminal.eprint(format!("removed: {others}")),
        (false, false) => session.terminal.hint(format!("kept: {others}")),
    }
    let typed = format!("{name}{}", session.namespace_flag(&session.namespace()));
    session.terminal.hint(next_hint(&typed, before.is_none()));
    Ok(Exit::Done)
}

async fn unset(args: UnsetArgs, session: &Session) -> Outcome {
    let before = resources::secret(args.name.strip_prefix("secret/").unwrap_or(&args.name), session).await?;
    let name = &before.name;
    if let Some(missing) = args.keys.iter().find(|key| !before.keys.contains(key)) {
        let problem = Problem::new(Code::E0402, format!("secret {name} has no key `{missing}`"));
        return Err(Failure::from_problem(problem.help(format!("nothing was changed; its keys are {}", before.keys.join(", ")))));
    }
    let keys = args.keys.join(", ");
    // A script has named each key, and keys in use are refused.
    let is_confirmed = args.yes || !session.terminal.interactive;
    require_confirmation(&session.terminal, is_confirmed, "nothing was changed", &format!("Remove {keys} from secret {name}?"))?;
    let patch = SecretPatch { remove: args.keys.into_iter().collect(), ..SecretPatch::default() };
    session.client().await?.patch_secret(&session.namespace(), name, &patch).await?;
    session.terminal.print(format!("secret/{name} changed"));
    session.terminal.hint(format!("removed: {keys}"));
    Ok(Exit::Done)
}

/// The requested type and the source of each value.
fn value_sources(args: &SetArgs) -> Result<(Option<SecretKind>, SecretSources), Failure> {
    let mut sources = SecretSources { keys: args.keys.clone(), files: args.from_file.clone() };
    let mut kind = args.kind;
    if let (Some(cert), Some(key)) = (&args.cert, &args.key) {
        if kind.is_some_and(|kind| kind != SecretKind::Tls) {
            return Err(Failure::usage("--cert and --key are for --type tls", "use --from-file KEY=FILE for other values"));
        }
        kind = Some(SecretKind::Tls);
        sources.files.extend(TLS_KEYS.map(str::to_owned).into_iter().zip([cert.clone(), key.clone()]));
    }
    Ok((kind, sources))
}

/// Existing keys that `values` do not have.
fn unnamed_keys<'a>(before: Option<&'a SecretView>, values: &SecretData) -> Vec<&'a str> {
    let keys = before.map(|before| before.keys.as_slice()).unwrap_or_default();
    keys.iter().filter(|key| !values.contains_key(*key)).map(String::as_str).collect()
}

/// Replaces all values. The request succeeds only if the secret did not change since it was read.
fn secret_request(kind: Option<SecretKind>, before: Option<&SecretView>, data: SecretData) -> SecretRequest {
    let kind = kind.map(|kind| kind.name().to_owned()).or_else(|| before.map(|before| before.kind.clone()));
    SecretRequest { kind, data, expect: Some(before.map_or(Index(0), |before| before.version)) }
}

/// The next command; `typed` is the secret as a command takes it.
fn next_hint(typed: &str, created: bool) -> String {
    if created { format!("next: shoal describe secret {typed}") } else { "components that use it get the new values".to_owned() }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use serde_json::json;

    use super::*;

    #[derive(Debug, Parser)]
    struct TestCli {
        #[command(flatten)]
        args: SetArgs,
    }

    fn set_args(words: &[&str]) -> SetArgs {
        TestCli::try_parse_from([&["set"], words].concat()).expect("a command line").args
    }

    #[test]
    fn cert_and_key_make_a_tls_secret() {
        let (kind, sources) = value_sources(&set_args(&["shop", "--cert", "a.crt", "--key", "a.key"])).expect("valid arguments");
        assert_eq!(kind, Some(SecretKind::Tls));
        assert_eq!(sources.files, [("tls.crt".to_owned(), "a.crt".into()), ("tls.key".to_owned(), "a.key".into())]);
        assert!(super::value_sources(&set_args(&["shop", "--type", "opaque", "--cert", "a", "--key", "b"])).is_err());
        assert!(TestCli::try_parse_from(["set", "shop", "--cert", "a.crt"]).is_err(), "--cert requires --key");
    }

    #[test]
    fn request_expects_the_version_that_was_read() {
        let before: SecretView = serde_json::from_value(json!({"namespace": "default", "name": "db", "type": "registry",
            "keys": ["password", "user"], "version": 71, "versions": []}))
        .expect("valid API JSON");
        let data = SecretData::from([("password".to_owned(), "eA==".to_owned())]);
        assert_eq!(unnamed_keys(Some(&before), &data), ["user"]);
        assert!(unnamed_keys(None, &data).is_empty());
        let changed = secret_request(None, Some(&before), data.clone());
        assert_eq!((changed.kind.as_deref(), changed.expect), (Some("registry"), Some(Index(71))));
        let created = secret_request(Some(SecretKind::ApiKeys), None, data);
        assert_eq!((created.kind.as_deref(), created.expect), (Some("apiKeys"), Some(Index(0))));
        assert!(!format!("{created:?}").contains("eA=="), "no value is shown");
    }
}

//! `shoal login`: saves a context. Pins the authority before it sends the token, and saves only what worked.

use std::{io::IsTerminal as _, path::PathBuf, sync::Arc};

use api::{
    client::{Client, Server},
    limits::CONNECT_MAX,
    v1::{Principal, VersionView},
};
use clap::Args;
use model::Code;
use transport::{AuthorityCertificate, AuthorityDigest, AuthorityPin, Protocol, SystemClock};

use super::{
    config_file::{Context, Contexts, SavedToken},
    resolve,
};
use crate::{
    commands::cluster::whoami::principal_text,
    discovery,
    failure::{Exit, Failure, Outcome, io_error_text},
    input::prompt_secret,
    session::{Session, error_chain},
};

/// A token has about a hundred characters.
const TOKEN_BYTES_MAX: usize = 4 * 1024;

#[derive(Debug, Args)]
#[command(after_help = "Prompts for the token, or reads it from standard input or --token-file. `shoal token create` creates one.")]
pub struct LoginArgs {
    /// A server of the cluster, as https://HOST:7070; commands try several in order.
    #[arg(value_name = "URL", required = true)]
    urls: Vec<String>,
    /// The digest of the cluster's authority, from its operator; without it you confirm the digest that the server
    /// presents.
    #[arg(long, value_name = "DIGEST")]
    ca_digest: Option<String>,
    /// A file with the token; `-` is standard input.
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// The name of the context [default: the host].
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Trust the presented authority without asking; use this only on a network you trust.
    #[arg(short, long)]
    yes: bool,
}

pub async fn run(args: LoginArgs, session: &Session) -> Outcome {
    let path = super::config_path()?;
    let mut contexts = Contexts::load(&path)?;
    let name = args.name.clone().unwrap_or_else(|| default_context_name(&args.urls[0]));
    let is_encrypted = args.urls.iter().all(|url| url.starts_with("https://"));
    let authority = if is_encrypted { Some(establish_trust(&args, contexts.all.get(&name), &name, session).await?) } else { None };
    let servers = args.urls.iter().map(|url| match authority {
        Some(authority) => discovery::parse_pinned_server(url, authority),
        None => discovery::parse_server(url),
    });
    let servers: Vec<Server> = servers.collect::<Result<_, _>>()?;
    servers.iter().find(|server| resolve::is_plaintext(server)).map_or(Ok(()), |server| Err(resolve::plaintext_refusal(server)))?;
    let token = read_token(&args, authority.is_some(), session)?;
    let context = Context {
        servers: servers.iter().map(ToString::to_string).collect(),
        ca_digest: authority,
        token: token.map(SavedToken),
        namespace: session.explicit_namespace.clone(),
    };
    let (version, principal) = verify_login(servers, &context).await?;
    // A token that is limited to a namespace makes it the default.
    let namespace = context.namespace.clone().or_else(|| principal.namespace.clone());
    contexts.all.insert(name.clone(), Context { namespace, ..context });
    contexts.current = Some(name.clone());
    contexts.save(&path)?;
    session.terminal.print(principal_text(&principal));
    session
        .terminal
        .hint(format!("server {} on {}; saved as context {name}, now in use; next: shoal get apps", version.version, version.node));
    Ok(Exit::Done)
}

/// The authority to trust: the given one, the saved one, or the presented one after a confirmation.
async fn establish_trust(args: &LoginArgs, saved: Option<&Context>, name: &str, session: &Session) -> Result<AuthorityDigest, Failure> {
    let given = args.ca_digest.as_deref().map(|text| resolve::parse_authority(text, "--ca-digest")).transpose()?;
    let (url, shown) = fetch_authority(&args.urls).await?;
    let host = host_of(url);
    match decide_trust(shown.digest(), given, saved.and_then(|context| context.ca_digest)) {
        TrustDecision::Known => {}
        // The pinned authority signed the presented one. The old pin stays until every server presents the new
        // authority.
        TrustDecision::Changed { pinned } if verifies_against_pin(host, pinned).await => return Ok(pinned),
        TrustDecision::Changed { pinned } => return Err(authority_changed(url, name, &pinned, &shown.digest(), given.is_some())),
        TrustDecision::Ask => {
            let cluster = shown.cluster();
            session.terminal.hint(format!("{url} shows cluster {cluster} with the authority {}", shown.digest()));
            let terminal = &session.terminal;
            if !args.yes && !terminal.interactive {
                let help = "give --ca-digest DIGEST, as `shoal ca show` on a server shows it, or --yes on a network you trust";
                return Err(Failure::usage(format!("{url} is not known yet, and there is no terminal to confirm it"), help));
            }
            if !args.yes && !terminal.confirm("Does it match the digest from the cluster's operator?") {
                return Err(Failure::new(Exit::NotAllowed, "nothing was sent and nothing saved", ""));
            }
        }
    }
    Ok(shown.digest())
}

/// The first server that answers, with the authority that it presents.
async fn fetch_authority(urls: &[String]) -> Result<(&str, AuthorityCertificate), Failure> {
    let mut away = None;
    for url in urls {
        let error = match transport::fetch_authority(host_of(url), Arc::new(SystemClock), CONNECT_MAX).await {
            Ok(shown) => return Ok((url, shown)),
            Err(error) => error,
        };
        let problem = model::problem::Problem::new(error_code(&error), format!("cannot log in at {url}: {}", error_chain(&error)));
        let failure = Failure::from_problem(problem.help("give the address of a server's API, as in https://10.0.0.1:7070"));
        if error_code(&error) != UNREACHABLE {
            return Err(failure);
        }
        away.get_or_insert(failure);
    }
    Err(away.unwrap_or_else(|| Failure::usage("no server was named", "give the address of a server's API, as in https://10.0.0.1:7070")))
}

fn host_of(url: &str) -> &str {
    url.trim_start_matches("https://").trim_end_matches('/')
}

/// Whether `host` proves a connection to the pinned authority.
async fn verifies_against_pin(host: &str, pinned: AuthorityDigest) -> bool {
    let pin = AuthorityPin { authority: pinned, clock: Arc::new(SystemClock), protocol: Protocol::Http1, connect_max: CONNECT_MAX };
    transport::dial_pinned(host, &pin).await.is_ok()
}

#[derive(Debug, PartialEq, Eq)]
enum TrustDecision {
    Known,
    Ask,
    Changed { pinned: AuthorityDigest },
}

/// A given digest overrides the saved one, so that a login to a recreated cluster requires the new digest.
fn decide_trust(shown: AuthorityDigest, given: Option<AuthorityDigest>, saved: Option<AuthorityDigest>) -> TrustDecision {
    match given.or(saved) {
        Some(pinned) if pinned == shown => TrustDecision::Known,
        Some(pinned) => TrustDecision::Changed { pinned },
        None => TrustDecision::Ask,
    }
}

fn authority_changed(url: &str, name: &str, pinned: &AuthorityDigest, shown: &AuthorityDigest, given: bool) -> Failure {
    let from = if given { "--ca-digest is".to_owned() } else { format!("the context {name} was saved with") };
    let message = format!("{url} is not the cluster that was pinned: it shows the authority {shown}, {from} {pinned}");
    let help = "the connection may be intercepted; if the cluster was recreated, pass its new digest from the operator with --ca-digest";
    Failure::from_problem(model::problem::Problem::new(Code::E0610, message).help(help))
}

/// The error code for a server that does not answer.
const UNREACHABLE: Code = Code::E0605;

fn error_code(error: &transport::DialError) -> Code {
    use transport::DialError::{Connect, Disconnected, Resolve, Timeout};
    if matches!(error, Connect { .. } | Timeout { .. } | Disconnected { .. } | Resolve { .. }) { UNREACHABLE } else { Code::E0610 }
}

/// Reads the token from the file, standard input or a prompt. Connections without TLS are local and need none.
fn read_token(args: &LoginArgs, is_needed: bool, session: &Session) -> Result<Option<String>, Failure> {
    let unread = |what: String, error: &std::io::Error| {
        Failure::new(Exit::Error, format!("cannot read {what}: {}; nothing was sent", io_error_text(error)), "")
    };
    let text = match &args.token_file {
        Some(file) if file.as_os_str() != "-" => {
            read_bounded(std::fs::File::open(file)).map_err(|error| unread(file.display().to_string(), &error))?
        }
        None if !is_needed => return Ok(None),
        None if session.terminal.interactive => prompt_secret::prompt("token").map_err(|error| unread("the token".to_owned(), &error))?,
        None if std::io::stdin().is_terminal() => return Err(Failure::usage("no token was given", "give --token-file FILE")),
        _ => read_bounded(Ok(std::io::stdin())).map_err(|error| unread("standard input".to_owned(), &error))?,
    };
    resolve::parse_token(&text, "the input")?;
    Ok(Some(text.trim().to_owned()))
}

fn read_bounded(from: std::io::Result<impl std::io::Read>) -> std::io::Result<String> {
    let mut text = String::new();
    std::io::Read::read_to_string(&mut std::io::Read::take(from?, TOKEN_BYTES_MAX as u64), &mut text)?;
    Ok(text)
}

/// Requests the version and the identity, to verify the server and the token.
async fn verify_login(servers: Vec<Server>, context: &Context) -> Result<(VersionView, Principal), Failure> {
    let mut client = Client::with_servers(servers);
    if let Some(secret) = &context.token {
        client = client.with_token(resolve::parse_token(&secret.0, "the input")?);
    }
    Ok((client.version().await?, client.whoami().await?))
}

/// The first label of the host name: `prod` for `https://prod.example.com:7070`. An IP address stays whole.
fn default_context_name(url: &str) -> String {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest).trim_end_matches('/');
    let host = rest.rsplit_once(':').map_or(rest, |(host, _)| host).trim_matches(['[', ']']);
    if host.parse::<std::net::IpAddr>().is_ok() { host.to_owned() } else { host.split('.').next().unwrap_or(host).to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_changed_authority_and_asks_about_new_one() {
        let [one, two, three] = [1, 2, 3].map(|byte| AuthorityDigest::from_bytes([byte; 32]));
        assert_eq!(decide_trust(one, None, None), TrustDecision::Ask);
        assert_eq!(decide_trust(one, Some(one), None), TrustDecision::Known);
        assert_eq!(decide_trust(one, None, Some(one)), TrustDecision::Known);
        assert_eq!(decide_trust(one, Some(one), Some(two)), TrustDecision::Known, "the cluster was recreated");
        assert_eq!(decide_trust(one, Some(two), Some(one)), TrustDecision::Changed { pinned: two });
        assert_eq!(decide_trust(one, None, Some(three)), TrustDecision::Changed { pinned: three });
        let failure = authority_changed("https://a:7070", "a", &one, &two, false);
        assert!(failure.render(false).starts_with("error[E0610]"), "{}", failure.render(false));
    }

    #[test]
    fn names_context_after_host() {
        for (url, name) in [
            ("https://prod.example.com:7070", "prod"),
            ("https://lab:7070/", "lab"),
            ("https://10.0.0.1:7070", "10.0.0.1"),
            ("https://[::1]:7070", "::1"),
            ("http://localhost:7070", "localhost"),
        ] {
            assert_eq!(default_context_name(url), name, "{url}");
        }
    }

    #[test]
    fn bounds_token_file_size() {
        assert_eq!(read_bounded(Ok(std::io::repeat(b'x'))).expect("text").len(), TOKEN_BYTES_MAX);
    }
}

//! `shoal login`: saves a context. Pins the authority before it sends the token, and saves only what worked.

use std::{io::IsTerminal as _, path::PathBuf, sync::Arc};

use api::{
    client::{Client, Server},
    limits::CONNECT_MAX,
    v1::LoginProvider,
};
use clap::Args;
use model::{Code, id::Name};
use transport::{AuthorityCertificate, AuthorityDigest, AuthorityPin, Protocol, SystemClock};

use super::{
    config_file::{Context, Contexts, SavedToken},
    resolve,
};
use crate::{
    commands::cluster::whoami::principal_text,
    dashboard::open_browser,
    discovery,
    failure::{Exit, Failure, Outcome, io_error_text},
    input::prompt_secret,
    oidc::{job::JobLogin, person, renewal},
    session::{RETRY_TIMEOUT, Session, env_text, error_chain, refused},
};

/// A token has about a hundred characters.
const TOKEN_BYTES_MAX: usize = 4 * 1024;

#[derive(Debug, Args)]
#[command(after_help = "Uses the token from --token-file or standard input. Without a token, logs in through the cluster's identity \
                        provider, or prompts for a token if the cluster has no provider.")]
pub struct LoginArgs {
    /// A server of the cluster, as https://HOST:7070; commands try several in order [default: the servers of the context].
    #[arg(value_name = "URL")]
    urls: Vec<String>,
    /// The digest of the cluster's CA, from its operator; without it you confirm the digest that the server presents.
    #[arg(long, value_name = "DIGEST")]
    ca_digest: Option<String>,
    /// A file with the token; `-` is standard input.
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Log in through the identity provider, even without a terminal.
    #[arg(long, conflicts_with = "token_file")]
    sso: bool,
    /// Use this login rule of the cluster instead of the first that matches; implies --sso.
    #[arg(long, value_name = "NAME", conflicts_with = "token_file")]
    rule: Option<Name>,
    /// Print the URL of the identity provider without opening a browser.
    #[arg(long)]
    no_browser: bool,
    /// The name of the context [default: the host].
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Trust the presented CA without asking; use this only on a network you trust.
    #[arg(short, long)]
    yes: bool,
}

pub async fn run(mut args: LoginArgs, session: &Session) -> Outcome {
    let path = super::config_path()?;
    let contexts = Contexts::load(&path)?;
    let mut saved_namespace = None;
    if args.urls.is_empty() {
        let saved = session.context_name().and_then(|name| contexts.all.get_key_value(name)).filter(|(_, saved)| !saved.servers.is_empty());
        let (name, saved) = saved.ok_or_else(|| Failure::usage("no server was named", "run   shoal login https://HOST:7070"))?;
        args.urls.clone_from(&saved.servers);
        args.name.get_or_insert_with(|| name.clone());
        saved_namespace.clone_from(&saved.namespace);
        if let Some(rule) = person::saved_rule(saved).filter(|_| args.token_file.is_none()) {
            args.sso = true;
            args.rule = args.rule.or(rule);
        }
    }
    let name = args.name.clone().unwrap_or_else(|| default_context_name(&args.urls[0]));
    let is_encrypted = args.urls.iter().all(|url| url.starts_with("https://"));
    let authority = if is_encrypted { Some(establish_trust(&args, contexts.all.get(&name), &name, session).await?) } else { None };
    let servers = args.urls.iter().map(|url| match authority {
        Some(authority) => discovery::parse_pinned_server(url, authority),
        None => discovery::parse_server(url),
    });
    let servers: Vec<Server> = servers.collect::<Result<_, _>>()?;
    servers.iter().find(|server| resolve::is_plaintext(server)).map_or(Ok(()), |server| Err(resolve::plaintext_refusal(server)))?;
    let (token, client) = authenticate(&args, &name, Client::with_servers(servers.clone()), session).await?;
    let (version, principal) = (client.version().await?, client.whoami().await?);
    let context = Context {
        servers: servers.iter().map(ToString::to_string).collect(),
        ca_digest: authority,
        token: token.clone(),
        // A token that is limited to a namespace makes it the default.
        namespace: session.explicit_namespace.clone().or_else(|| principal.namespace.clone()).or(saved_namespace),
    };
    // Other commands may have changed the file while the user was logging in.
    let mut contexts = Contexts::load(&path)?;
    let replaced = contexts.all.insert(name.clone(), context);
    contexts.current = Some(name.clone());
    contexts.save(&path)?;
    replaced.iter().filter(|replaced| replaced.token != token).for_each(person::forget);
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
            session.terminal.hint(format!("{url} identifies as cluster {cluster} with the CA {}", shown.digest()));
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
    let message = format!("{url} is not the cluster that was pinned: it presents the CA {shown}, {from} {pinned}");
    let help = "the connection may be intercepted; if the cluster was recreated, pass its new digest from the operator with --ca-digest";
    Failure::from_problem(model::problem::Problem::new(Code::E0610, message).help(help))
}

/// The error code for a server that does not answer.
const UNREACHABLE: Code = Code::E0605;

fn error_code(error: &transport::DialError) -> Code {
    use transport::DialError::{Connect, Disconnected, Resolve, Timeout};
    if matches!(error, Connect { .. } | Timeout { .. } | Disconnected { .. } | Resolve { .. }) { UNREACHABLE } else { Code::E0610 }
}

/// Returns the token for the context `name`, and `client` with its credentials.
async fn authenticate(args: &LoginArgs, name: &str, client: Client, session: &Session) -> Result<(Option<SavedToken>, Client), Failure> {
    let patient = client.clone().with_patience(RETRY_TIMEOUT);
    let token = if args.sso || args.rule.is_some() {
        device_flow(args, name, client.login_providers().await?, &patient, session).await?
    } else if args.token_file.is_none() && !matches!(client.server(), Server::Https(..)) {
        // Connections without TLS are local and need no token.
        return Ok((None, client));
    } else if let Some(token) = given_token(args, session)? {
        token
    } else if let Some(job) = JobLogin::detect(env_text, client.servers(), false)? {
        return Ok((None, client.with_token(renewal::renewable(job, patient))));
    } else {
        match client.login_providers().await? {
            providers if providers.is_empty() || !session.terminal.interactive => prompt_token(session)?,
            providers => device_flow(args, name, providers, &patient, session).await?,
        }
    };
    let client = client.with_token(resolve::parse_token(&token, "the input")?);
    Ok((Some(SavedToken(token.trim().to_owned())), client))
}

async fn device_flow(
    args: &LoginArgs,
    name: &str,
    providers: Vec<LoginProvider>,
    client: &Client,
    session: &Session,
) -> Result<String, Failure> {
    let prompt = |url: &str, code: &str| {
        session.terminal.eprint(format!("To log in, open {url}\nand confirm the code {code}"));
        if session.terminal.interactive && !args.no_browser {
            open_browser(url);
        }
    };
    person::log_in(client, name, choose_provider(providers, args.rule.as_ref())?, args.rule.clone(), prompt).await.map_err(refused)
}

/// The provider of `rule`, or the provider that all rules share.
fn choose_provider(mut providers: Vec<LoginProvider>, rule: Option<&Name>) -> Result<LoginProvider, Failure> {
    if providers.is_empty() {
        return Err(Failure::usage("the cluster has no login rule with `deviceFlow`", "log in with --token-file FILE"));
    }
    let names: Vec<_> = providers.iter().map(|provider| provider.rule.as_str()).collect();
    let help = format!("pass --rule with one of: {}", names.join(", "));
    providers.retain(|provider| rule.is_none_or(|rule| *rule == provider.rule));
    providers.dedup_by(|later, first| LoginProvider { rule: first.rule.clone(), ..later.clone() } == *first);
    match providers.len() {
        0 => Err(Failure::usage("the cluster has no such login rule with `deviceFlow`", help)),
        1 => Ok(providers.remove(0)),
        _ => Err(Failure::usage("the login rules of the cluster use different providers or scopes", help)),
    }
}

/// The token from `--token-file`, or from standard input if that is neither a terminal nor empty.
fn given_token(args: &LoginArgs, session: &Session) -> Result<Option<String>, Failure> {
    let text = match &args.token_file {
        Some(file) if file.as_os_str() != "-" => {
            read_bounded(std::fs::File::open(file)).map_err(|error| unreadable(&file.to_string_lossy(), &error))?
        }
        Some(_) if session.terminal.interactive => prompt_token(session)?,
        None if std::io::stdin().is_terminal() => return Ok(None),
        _ => read_bounded(Ok(std::io::stdin())).map_err(|error| unreadable("standard input", &error))?,
    };
    Ok((args.token_file.is_some() || !text.is_empty()).then_some(text))
}

fn prompt_token(session: &Session) -> Result<String, Failure> {
    if !session.terminal.interactive {
        return Err(Failure::usage("no token was given", "pass --token-file FILE, or --sso to use an identity provider"));
    }
    prompt_secret::prompt("token").map_err(|error| unreadable("the token", &error))
}

fn unreadable(what: &str, error: &std::io::Error) -> Failure {
    Failure::new(Exit::Error, format!("cannot read {what}: {}; nothing was sent", io_error_text(error)), "")
}

fn read_bounded(from: std::io::Result<impl std::io::Read>) -> std::io::Result<String> {
    let mut bytes = Vec::new();
    std::io::Read::read_to_end(&mut std::io::Read::take(from?, TOKEN_BYTES_MAX as u64), &mut bytes)?;
    Ok(model::syntax::text::decode(bytes)?)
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
    fn a_rule_is_required_only_to_choose_between_providers() {
        let provider = |(rule, issuer): (&str, &str)| LoginProvider {
            rule: rule.parse().expect("a name"),
            issuer: issuer.to_owned(),
            client_id: "shoal".to_owned(),
            client_secret: None,
            scopes: Vec::new(),
        };
        for (second, rule, expected) in [("x", None, Some("x")), ("y", None, None), ("y", Some("b"), Some("y")), ("x", Some("c"), None)] {
            let rule: Option<Name> = rule.map(|rule| rule.parse().expect("a name"));
            let chosen = choose_provider([("a", "x"), ("b", second)].map(provider).into(), rule.as_ref());
            assert_eq!(chosen.ok().map(|provider| provider.issuer).as_deref(), expected);
        }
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

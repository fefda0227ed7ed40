//! The state of one command: global options, terminal, and the connection to a cluster, which is opened on first use.

use std::{
    net::{TcpStream, ToSocketAddrs},
    os::unix::net::UnixStream,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use api::{
    client::{Client, ClientError, Server, StaleAnswer},
    v1::ErrorDetail,
};
use model::{
    Code,
    id::Name,
    problem::{Problem, Problems},
};
use tokio::sync::OnceCell;
use transport::AuthorityDigest;

use crate::{
    context::{
        config_file::{self, Contexts},
        resolve::{self, ConnectionOptions, ResolvedCluster},
    },
    discovery,
    failure::{Exit, Failure},
    globals::Globals,
    oidc::{job::JobLogin, person::PersonLogin, renewal},
    output::age,
    terminal::Terminal,
};

/// A healthy network answers far below a second, and the other addresses are tried afterwards.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// A server that heard from the leader within this time knows the current leader.
const LEADER_RECENT: Duration = Duration::from_secs(1);

/// Retries cover an election, which takes about a second, and the restart of a machine.
pub const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub struct Session {
    /// Options before or after any command.
    pub globals: Globals,
    pub terminal: Arc<Terminal>,
    /// The value of `-n`, without the namespace of the context.
    pub explicit_namespace: Option<Name>,
    /// None for a session with a given server.
    contexts: Option<Contexts>,
    connection: OnceCell<Client>,
    /// For read-only commands: whether an answer may be stale.
    stale: Option<Arc<AtomicBool>>,
    /// The command changes nothing, so it may ask the node of another project and prints a warning.
    is_non_mutating: bool,
    /// The command changes the cluster, and says which.
    is_writing: bool,
}

impl Session {
    /// Loads the contexts, without connecting. The namespace of the context in effect is the default for `-n`.
    pub fn new(mut globals: Globals, terminal: impl Into<Arc<Terminal>>) -> Result<Self, Failure> {
        let path = config_file::default_path();
        let contexts = path.as_deref().map(Contexts::load).transpose()?.unwrap_or_default();
        let terminal = terminal.into();
        if let Some(path) = path.filter(|path| contexts != Contexts::default() && config_file::is_readable_by_others(path)) {
            terminal.eprint(format!("warning: other users can read the tokens in {}; chmod 600 it", path.display()));
        }
        let explicit_namespace = globals.namespace.clone();
        globals.namespace = explicit_namespace.clone().or_else(|| resolve::context_namespace(&connection_options(&globals), &contexts));
        Ok(Self {
            globals,
            terminal,
            explicit_namespace,
            contexts: Some(contexts),
            connection: OnceCell::new(),
            stale: None,
            is_non_mutating: false,
            is_writing: false,
        })
    }

    pub fn with_server(globals: Globals, terminal: Arc<Terminal>, server: Server) -> Self {
        let connection = OnceCell::new_with(Some(Client::new(server).with_name(&user_at_host())));
        Self {
            explicit_namespace: globals.namespace.clone(),
            globals,
            terminal,
            contexts: None,
            connection,
            stale: None,
            is_non_mutating: false,
            is_writing: false,
        }
    }

    /// Another session with the same connection, for a concurrent task.
    #[must_use]
    pub fn duplicate(&self) -> Self {
        Self {
            globals: self.globals.clone(),
            terminal: self.terminal.clone(),
            explicit_namespace: self.explicit_namespace.clone(),
            contexts: self.contexts.clone(),
            connection: self.connection.clone(),
            stale: self.stale.clone(),
            is_non_mutating: self.is_non_mutating,
            is_writing: self.is_writing,
        }
    }

    /// For a command that changes nothing.
    #[must_use]
    pub fn non_mutating(self) -> Self {
        Self { is_non_mutating: true, ..self }
    }

    #[must_use]
    pub(crate) fn writing(self) -> Self {
        Self { is_writing: true, ..self }
    }

    /// For a read-only command: without a leader it accepts stale answers and prints a warning.
    #[must_use]
    pub fn accept_stale(self) -> Self {
        Self { stale: Some(Arc::default()), ..self }
    }

    /// A command whose answer may be stale does not succeed.
    pub fn downgrade_if_stale(&self, exit: Exit) -> Exit {
        let stale = self.stale.as_ref().is_some_and(|stale| stale.load(Ordering::Relaxed));
        if stale { exit.worse(Exit::Unreachable) } else { exit }
    }

    pub fn context_name(&self) -> Option<&str> {
        let contexts = self.contexts.as_ref()?;
        connection_options(&self.globals).effective_context(contexts).ok().flatten().map(|(name, _)| name)
    }

    /// # Errors
    /// The options, the environment or the contexts are invalid.
    pub fn resolve_cluster(&self) -> Result<ResolvedCluster, Failure> {
        let mut resolved = self.resolve_options()?;
        if env_text("SHOAL_TOKEN").is_none() {
            let client = || Client::with_servers(resolved.addresses.clone()).with_patience(RETRY_TIMEOUT);
            if let Some(job) = JobLogin::detect(env_text, &resolved.addresses, resolved.token.is_some())? {
                resolved.token = Some(renewal::renewable(job, client()));
            } else if let Some(person) = resolved.token.as_ref().and_then(PersonLogin::find) {
                resolved.token = Some(renewal::renewable(person, client()));
            }
        }
        Ok(resolved)
    }

    fn resolve_options(&self) -> Result<ResolvedCluster, Failure> {
        connection_options(&self.globals).resolve(self.contexts.as_ref().unwrap_or(&Contexts::default()))
    }

    fn has_token_in_environment(&self) -> bool {
        let has_job =
            |resolved: ResolvedCluster| matches!(JobLogin::detect(env_text, &resolved.addresses, resolved.token.is_some()), Ok(Some(_)));
        env_text("SHOAL_TOKEN").is_some() || self.resolve_options().is_ok_and(has_job)
    }

    /// The namespace of `-n`, or `default`.
    pub fn namespace(&self) -> Name {
        self.globals.namespace.clone().unwrap_or_else(Name::default_namespace)
    }

    /// Adopts the namespace of a token from the environment that is limited to one. Ignores errors: the command reports
    /// them itself.
    pub async fn adopt_token_namespace(&mut self) {
        if self.globals.namespace.is_some() || !self.has_token_in_environment() {
            return;
        }
        let Ok(client) = self.client().await else { return };
        let principal = client.clone().allow_stale(|_| {}).whoami().await;
        self.globals.namespace = principal.ok().and_then(|principal| principal.namespace);
    }

    /// The namespace of the next command without `-n`.
    pub fn default_namespace(&self) -> Name {
        let saved = self.contexts.as_ref().and_then(|contexts| resolve::context_namespace(&connection_options(&self.globals), contexts));
        saved.unwrap_or_else(Name::default_namespace)
    }

    /// The `-n` option for the next command about `namespace`.
    pub fn namespace_flag(&self, namespace: &Name) -> String {
        within(namespace, &self.default_namespace())
    }

    /// The client; connects at the first call.
    ///
    /// # Errors
    /// E0605 with every address that was tried.
    pub async fn client(&self) -> Result<&Client, Failure> {
        let found = self.connection.get_or_try_init(|| async {
            let resolved = self.resolve_cluster()?;
            let (first, ()) = discovery::first_reachable(resolved.addresses.clone(), probe)?;
            match discovery::skipped_project(&resolved.addresses, &first) {
                Some(here) if self.is_non_mutating => {
                    let here = here.display();
                    self.terminal.eprint(format!("warning: the node of {here} is not running; showing the data of {first}"));
                }
                Some(here) => return Err(discovery::other_project_failure(here, &first)),
                None => {}
            }
            if self.is_writing {
                self.terminal.eprint(
                    resolved.context.as_ref().map_or_else(|| format!("cluster: {first}"), |name| format!("cluster: {name} ({first})")),
                );
            }
            let terminal = self.terminal.clone();
            let client = client(resolved, first).on_wait(move |words| terminal.hint(format!("no answer yet: {words}")));
            let Some(noted) = self.stale.clone() else { return Ok::<_, Failure>(client) };
            let terminal = self.terminal.clone();
            Ok(client.allow_stale(move |stale| {
                noted.store(true, Ordering::Relaxed);
                terminal.eprint(stale_warning(stale));
            }))
        });
        found.await
    }

    /// The client and the new authority, after the pinned one was rotated.
    pub fn rotated_authority(&self) -> Option<(&Client, AuthorityDigest)> {
        let client = self.connection.get()?;
        client.replacement_authority().map(|shown| (client, shown))
    }

    /// The gateway is on the host of the API.
    pub fn gateway_host(&self) -> String {
        let host = match self.connection.get().map(Client::server) {
            Some(Server::Http(authority) | Server::Https(authority, _)) => authority.rsplit_once(':').map(|(host, _)| host),
            _ => None,
        };
        crate::output::urls::gateway_host(host)
    }

    /// The user in the history: `ana@laptop`.
    pub fn by(&self) -> String {
        user_at_host()
    }
}

fn user_at_host() -> String {
    let user = env_text("USER").or_else(|| env_text("LOGNAME")).unwrap_or_else(|| match rustix::process::getuid() {
        root if root.is_root() => "root".to_owned(),
        other => format!("uid-{}", other.as_raw()),
    });
    format!("{user}@{}", host_name())
}

/// The host name up to the first dot, or `local`.
pub fn host_name() -> String {
    let host = rustix::system::uname();
    let name = host.nodename().to_string_lossy();
    let first = name.split('.').next().unwrap_or_default().to_lowercase();
    if first.is_empty() || first == "(none)" { "local".to_owned() } else { first }
}

/// ` -n NAME`, or nothing when `namespace` is the `usual` one.
pub fn within(namespace: &Name, usual: &Name) -> String {
    if namespace == usual { String::new() } else { format!(" -n {namespace}") }
}

fn stale_warning(StaleAnswer { node, silence }: &StaleAnswer) -> String {
    let silence_text = age::brief(*silence);
    if *silence < LEADER_RECENT {
        return format!(
            "warning: the leader does not answer yet; the following may be stale: it comes from {node}, which heard from the leader {silence_text} ago"
        );
    }
    format!("warning: no leader answers; the following is stale: it comes from {node}, which last heard from a leader {silence_text} ago")
}

/// Uses the other addresses only if they belong to the same cluster.
fn client(resolved: ResolvedCluster, first: Server) -> Client {
    let others = resolved.addresses.into_iter().filter(|server| resolved.is_one_cluster && *server != first);
    let client = Client::with_servers(std::iter::once(first.clone()).chain(others).collect())
        .with_patience(RETRY_TIMEOUT)
        .with_name(&user_at_host());
    match resolved.token {
        Some(token) => client.with_token(token),
        None => client,
    }
}

fn connection_options(globals: &Globals) -> ConnectionOptions {
    ConnectionOptions {
        server: globals.server.clone(),
        data_directory: globals.data_dir.clone(),
        context: globals.context.clone(),
        server_variable: env_text("SHOAL_SERVER"),
        data_directory_variable: env_text("SHOAL_DATA_DIR").map(PathBuf::from),
        token_variable: env_text("SHOAL_TOKEN"),
        authority_variable: env_text("SHOAL_CA_DIGEST"),
    }
}

/// The data directory of `--data-dir` or `SHOAL_DATA_DIR`.
pub fn data_directory(globals: &Globals) -> Option<PathBuf> {
    globals.data_dir.clone().or_else(|| env_text("SHOAL_DATA_DIR").map(PathBuf::from))
}

/// Converts an error of the server without positions in files.
pub fn refused(detail: ErrorDetail) -> Failure {
    if detail.details.problems.is_empty() {
        let mut problem = Problem::new(Code::E0408, detail.message).help(detail.help);
        problem.code = detail.code;
        return Failure::from_problem(problem);
    }
    Failure::from_problems(Problems(detail.details.problems.into_iter().map(|found| found.problem).collect()), Default::default())
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        // Only a refusal, which keeps its text, can have a code that this release does not know.
        let code = Code::parse(error.code()).unwrap_or(Code::E0408);
        match error {
            ClientError::Refused { error, .. } => refused(*error),
            ClientError::InDoubt { .. } => Self::from_problem(
                Problem::new(code, error_chain(&error))
                    .help("check with `shoal events` and `shoal audit` whether it was done before you retry"),
            ),
            other if code == Code::E0605 => Self::from_problem(
                Problem::new(code, error_chain(&other)).help("try again; `shoal version` shows whether the server answers"),
            ),
            ClientError::Untrusted { .. } => Self::from_problem(
                Problem::new(code, error_chain(&error)).help("nothing was sent to it; `shoal explain E0610` lists possible causes"),
            ),
            ClientError::Unreadable { .. } => Self::from_problem(
                Problem::new(code, error_chain(&error))
                    .help("check that this is the port of the API (default: 7070), and that `shoal version` is the same on both sides"),
            ),
            other => Self::from_problem(Problem::new(code, error_chain(&other))),
        }
    }
}

/// An error with its causes on one line.
pub fn error_chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text.push_str(&format!(": {cause}"));
        source = cause.source();
    }
    text
}

fn probe(server: &Server) -> std::io::Result<()> {
    match server {
        Server::Socket(path) => {
            let short = api::peer_credentials::ShortPath::of(path)?;
            UnixStream::connect(short.path()).map(drop)
        }
        Server::Local(found) => found.probe(),
        Server::Http(authority) | Server::Https(authority, _) => {
            let mut last = std::io::Error::from(std::io::ErrorKind::NotFound);
            for socket in authority.to_socket_addrs()? {
                match TcpStream::connect_timeout(&socket, CONNECT_TIMEOUT) {
                    Ok(_) => return Ok(()),
                    Err(error) => last = error,
                }
            }
            Err(last)
        }
    }
}

pub(crate) fn env_text(variable: &str) -> Option<String> {
    std::env::var(variable).ok().filter(|value| !value.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stale_warning_depends_on_leader_silence() {
        let warning = |millis| stale_warning(&StaleAnswer { node: "c".to_owned(), silence: Duration::from_millis(millis) });
        assert!(warning(100).starts_with("warning: the leader does not answer yet; the following may be stale"), "{}", warning(100));
        assert!(warning(2_000).starts_with("warning: no leader answers; the following is stale: it comes from c"), "{}", warning(2_000));
    }
}

//! `shoal dev`: runs a local node, and builds and applies an app whenever its sources change.

mod data;
mod file_watch;
mod node;
mod object_watch;
mod ports;
mod project;
pub mod trial;

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    pin::pin,
    time::{Duration, Instant},
};

use api::{client::Server, v1::ApplyAnswer};
use clap::Args;
use cli::{
    commands::{apply, steer},
    discovery::{API_SOCKET, DEV_DATA_DIRECTORY},
    failure::{Exit, Failure, Outcome},
    inline_logs::{self, AccessFilter},
    input::{
        builds::{self, BuildCommand},
        documents::FileArgs,
        manifests::shell_quoted,
    },
    interrupt,
    output::{age, style::Style, urls},
    session::{self, Session},
    terminal::Terminal,
};
use model::id::{ComponentId, Index};

use self::{file_watch::Changes, object_watch::ObjectWatch, ports::Ports, project::Project};
use crate::server;
use supervisor::{ReadyInfo, RunningNode, ServerOptions};

/// Excludes warnings about a multi-server group, which this node never has, and about other files in the log directory.
const DEFAULT_LOG_FILTER: &str = "warn,server::raft::startup_probe=error,chunked_wal::wal=error";

#[derive(Debug, Args)]
#[command(
    after_help = "The data directory is --data-dir or SHOAL_DATA_DIR [default: ./.shoal]; the next start reuses its data, and any ports that were chosen automatically."
)]
pub struct DevArgs {
    /// A manifest, a component, a Spin app (spin.toml or oci://…) or a directory (its app.yaml or spin.toml, else served as a web site)
    /// [default: ./app.yaml or ./spin.toml if it exists, else only a node].
    #[arg(value_name = "app.yaml|app.wasm|DIR")]
    file: Option<PathBuf>,
    /// Start with an empty data directory.
    #[arg(long)]
    fresh: bool,
    /// The address of the API [default: 127.0.0.1:7070, or a free port when that is in use].
    #[arg(long, env = "SHOAL_API", value_name = "ADDRESS", value_parser = server::parse_listen_address)]
    api: Option<SocketAddr>,
    /// The address of the gateway [default: 127.0.0.1:8080, or a free port when that is in use].
    #[arg(long, env = "SHOAL_HTTP", value_name = "ADDRESS", value_parser = server::parse_listen_address)]
    http: Option<SocketAddr>,
    /// The TLS address of the gateway [default: 127.0.0.1:8443 with --cert-dir, or a free port when that is in use].
    #[arg(long, env = "SHOAL_HTTPS", value_name = "ADDRESS", value_parser = server::parse_listen_address)]
    https: Option<SocketAddr>,
    /// A directory with certificates, in addition to those in Secrets: NAME.crt and NAME.key, or NAME.pem and
    /// NAME-key.pem as mkcert writes them.
    #[arg(long, env = "SHOAL_CERT_DIR", value_name = "DIR")]
    cert_dir: Option<PathBuf>,
    /// Let `localhost` routes answer clients on other machines, as behind the port mapping of a container.
    #[arg(long, env = "SHOAL_PUBLIC_LOCALHOST", value_parser = clap::builder::BoolishValueParser::new())]
    public_localhost: bool,
    /// The address for Prometheus metrics [default: none].
    #[arg(long, env = "SHOAL_METRICS", value_name = "ADDRESS", value_parser = server::parse_listen_address)]
    metrics: Option<SocketAddr>,
    /// A file that is written as JSON when the node is ready.
    #[arg(long, env = "SHOAL_READY_FILE", value_name = "FILE")]
    ready_file: Option<PathBuf>,
    #[command(flatten)]
    guest_log: server::GuestLogArgs,
    #[command(flatten)]
    otlp: server::OtlpArgs,
    /// The filter for the node's own log, such as info,worker=debug [env: SHOAL_LOG] [default: warn].
    #[arg(long, value_name = "FILTER")]
    log: Option<String>,
    /// Show all requests between the log lines, not only failed ones.
    #[arg(long)]
    access: bool,
    /// Do not watch: apply once and show the log.
    #[arg(long)]
    no_watch: bool,
    /// The value of a variable that the manifest declares; can be repeated.
    #[arg(long = "var", value_name = "NAME=VALUE")]
    vars: Vec<String>,
    /// An env file: lines with NAME=VALUE, as docker compose reads them; variables that no manifest declares are
    /// ignored.
    #[arg(long = "var-file", value_name = "FILE")]
    var_files: Vec<PathBuf>,
    /// A manifest that is merged over every document of its kind and name: maps merge, lists replace.
    #[arg(long = "overlay", value_name = "FILE")]
    overlays: Vec<PathBuf>,
}

/// How far the last build and apply has come.
#[derive(Default)]
struct Attempt {
    /// Unless it is done: the index from which on a change of another object may fix it.
    since: Option<Index>,
    /// The apply, and when it began, until its rollout has a verdict. A slow compilation can outlast any timeout.
    rollout: Option<(ApplyAnswer, Instant)>,
}

/// Runs the node and the app until Ctrl-C.
pub async fn run(args: DevArgs, session: &Session) -> Outcome {
    let terminal = &session.terminal;
    let vars = args.vars.clone();
    let var_files = args.var_files.clone();
    let overlays = args.overlays.clone();
    let file = match args.file.clone() {
        Some(file) => Some(cli::spin::registry_app::local(file, terminal).await?),
        None => None,
    };
    let project = Project::find(file, FileArgs { vars, var_files, overlays, ..FileArgs::default() })?;
    let data = session::data_directory(&session.globals).unwrap_or_else(|| DEV_DATA_DIRECTORY.into());
    let mut ports = Ports::load(&data);
    if args.fresh {
        data::wipe(&data)?;
    }
    supervisor::enable_source_lines();
    let start = Instant::now();
    // Registered before the ready file is written, because its reader may stop this process at once.
    let mut interrupted = pin!(interrupt::requested());
    let started = tokio::select! {
        started = supervisor::start(server_options(&args, data.clone(), &mut ports, terminal)) => started,
        () = &mut interrupted => return Ok(Exit::Done),
    };
    // A node that failed to start has already created its keys.
    if let Err(error) = data::hide_from_git(&data)
        && started.is_ok()
    {
        terminal.hint(format!("warning: git may see the keys in {}: {error}", data.display()));
    }
    let mut running = started?;
    save_ports(ports, &args, &running.ready, &data, terminal);
    print_addresses(&running.ready, &data, start.elapsed(), session);
    let globals = session.globals.clone();
    let local = Session::with_server(globals, terminal.clone(), Server::Socket(data.join(API_SOCKET)));
    let ended = tokio::select! {
        ended = run_loop(project, &args, &local) => ended,
        ended = running.wait() => ended.map(|()| Exit::Done).map_err(Failure::from),
        () = interrupted => Ok(Exit::Done),
    };
    stop(running, &data, terminal).await?;
    ended
}

/// Builds and applies on every change. Returns only for errors that no change of a source can fix.
async fn run_loop(project: Option<Project>, args: &DevArgs, session: &Session) -> Outcome {
    let requests = if args.access { AccessFilter::All } else { AccessFilter::Failed };
    let Some(mut project) = project else {
        session.terminal.hint("there is no app.yaml here; deploy from another terminal with `shoal apply FILE` or `shoal run FILE.wasm`");
        return std::future::pending().await;
    };
    let mut logs = tokio::task::JoinSet::new();
    let mut changes = Changes::all();
    loop {
        let builds = project.due_builds(&changes);
        let mut watch = file_watch::FileWatch::start(&project.watched())?;
        let mut attempt = Attempt::default();
        // A preloaded top level logs before its rollout has ended.
        let since = age::now();
        let outcome = build_and_apply(&mut project, builds, session, &mut attempt).await;
        attempt.report(outcome, &mut project, session);
        let mut objects = ObjectWatch::start_after(attempt.since, session.client().await?);
        loop {
            for app in project.newly_applied() {
                let session = session.duplicate();
                logs.spawn(async move { inline_logs::show(&app, requests, since, &session).await });
            }
            tokio::select! {
                outcome = attempt.wait(session), if attempt.rollout.is_some() => {
                    attempt.report(outcome, &mut project, session);
                    objects = ObjectWatch::start_after(attempt.since, session.client().await?);
                    continue;
                }
                next = watch.changed(), if !args.no_watch => changes = next,
                others = objects.changed(), if !args.no_watch => changes = Changes { others, ..Changes::default() },
                // The log task ends when stdout is closed.
                Some(Ok(ended)) = logs.join_next() => return ended,
                else => return std::future::pending().await,
            }
            if project.has_changed(&changes) {
                break;
            }
        }
        session.terminal.hint(session.terminal.err(Style::Dim, &format!("{changes} changed")));
    }
}

impl Attempt {
    async fn wait(&self, session: &Session) -> Outcome {
        match &self.rollout {
            Some((answer, _)) => apply::wait_for_rollouts(answer, session).await,
            None => Ok(Exit::Done),
        }
    }

    /// Prints how it has ended, or that it goes on.
    fn report(&mut self, outcome: Outcome, project: &mut Project, session: &Session) {
        let terminal = &session.terminal;
        match (outcome, self.rollout.take()) {
            (Ok(Exit::TimedOut), rollout) => {
                self.rollout = rollout;
                terminal.hint("waiting for the rollout, or for a change");
            }
            (Ok(Exit::Done), Some((answer, start))) => {
                self.since = None;
                let urls = answer.objects.iter().filter_map(|object| object.urls.first()).filter_map(|url| urls::Url::parse(url));
                urls.for_each(|url| terminal.hint(format!("{}   (applied in {:.2}s)", urls::curl(&url), start.elapsed().as_secs_f64())));
                project.applied(answer.objects.into_iter().map(|object| object.app), session);
            }
            (Ok(_), _) => terminal.hint(project.failure_hint()),
            (Err(failure), _) => {
                terminal.eprint(failure.render(terminal.err_color));
                terminal.hint(project.failure_hint());
            }
        }
    }
}

/// Notes its progress in `attempt`.
async fn build_and_apply(
    project: &mut Project,
    builds: Vec<(ComponentId, BuildCommand)>,
    session: &Session,
    attempt: &mut Attempt,
) -> Outcome {
    let terminal = &session.terminal;
    builds::run_all(&builds, terminal).await?;
    let mut desired = project.desired_objects(session).await?;
    desired.accept_permissions = true;
    let start = Instant::now();
    // Read before the apply, so that a Secret that is written in the meantime counts as a change.
    attempt.since = Some(session.client().await?.namespaces().await?.resource_version);
    let mut answer = apply::write(&desired, session).await?;
    // A developer wants to see the errors of the new code, not answers of the old one.
    steer::skip_gates(&mut answer, session).await?;
    *attempt = Attempt { since: Some(answer.index), rollout: Some((answer, start)) };
    attempt.wait(session).await
}

/// Saves the ports that no flag selected.
fn save_ports(mut ports: Ports, args: &DevArgs, ready: &ReadyInfo, data: &Path, terminal: &Terminal) {
    for (flag, wanted, url) in [("--api", args.api, &ready.api), ("--http", args.http, &ready.http), ("--https", args.https, &ready.https)]
    {
        if let (None, Some(url)) = (wanted, url) {
            ports.remember(flag, url);
        }
    }
    if let Err(error) = ports.store(data) {
        terminal.hint(format!("warning: the next start may use different ports, because {} cannot be written: {error}", data.display()));
    }
}

fn server_options(args: &DevArgs, data_directory: PathBuf, ports: &mut Ports, terminal: &Terminal) -> ServerOptions {
    let mut free = |flag: &str, wanted: Option<SocketAddr>, default: SocketAddr| {
        let (address, hint) = ports.choose(flag, wanted, default);
        hint.into_iter().for_each(|hint| terminal.hint(hint));
        address
    };
    let log = args.log.clone().or_else(|| std::env::var("SHOAL_LOG").ok()).unwrap_or_else(|| DEFAULT_LOG_FILTER.to_owned());
    let local = node::local_options(data_directory, free("--api", args.api, ports::API), free("--http", args.http, ports::HTTP), log);
    ServerOptions {
        public_localhost: args.public_localhost,
        https: (args.https.is_some() || args.cert_dir.is_some()).then(|| free("--https", args.https, ports::HTTPS)),
        certificate_directory: args.cert_dir.clone(),
        metrics: args.metrics,
        ready_file: args.ready_file.clone(),
        guest_log: args.guest_log.rate(),
        otlp: args.otlp.clone().settings(),
        ..local
    }
}

fn print_addresses(ready: &ReadyInfo, data: &Path, took: Duration, session: &Session) {
    let terminal = &session.terminal;
    terminal.hint(terminal.err(Style::Success, &format!("ready in {:.2}s", took.as_secs_f64())));
    ready.api.iter().for_each(|api| terminal.hint(format!("  API        {api}")));
    ready.api.iter().for_each(|api| terminal.hint(format!("  dashboard  {api}/")));
    ready.http.iter().for_each(|http| terminal.hint(format!("  gateway    {http}")));
    ready.https.iter().for_each(|https| terminal.hint(format!("             {https}")));
    ready.metrics.iter().for_each(|metrics| terminal.hint(format!("  metrics    {metrics}")));
    terminal.hint(format!("  data       {}", data.display()));
    terminal.hint(format!("Ctrl-C stops it; {}", usage_hint(data, session.context_name())));
}

/// How other commands find the node.
fn usage_hint(data: &Path, context: Option<&str>) -> String {
    if let Some(context) = context {
        format!("the current context is {context}: `shoal` commands use this node only with --data-dir {}", shell_quoted(data))
    } else if data == Path::new(DEV_DATA_DIRECTORY) {
        "`shoal` commands in this directory use this node".to_owned()
    } else {
        format!("`shoal` commands use this node with --data-dir {}", shell_quoted(data))
    }
}

async fn stop(running: RunningNode, data: &Path, terminal: &Terminal) -> Result<(), Failure> {
    terminal.hint("stopping");
    tokio::select! {
        stopped = running.stop() => stopped.map_err(Failure::from)?,
        // A second Ctrl-C drops the node, which stops it without waiting for running requests.
        () = interrupt::requested() => {}
    }
    terminal.hint(format!("stopped; what was deployed is kept in {}", data.display()));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_hint_names_another_data_directory() {
        assert_eq!(usage_hint(Path::new(".shoal"), None), "`shoal` commands in this directory use this node");
        assert_eq!(usage_hint(Path::new("/tmp/a b"), None), "`shoal` commands use this node with --data-dir '/tmp/a b'");
    }
}

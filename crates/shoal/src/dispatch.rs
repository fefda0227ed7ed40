//! The command line: parses it, runs the command and returns the exit code. Rules of the cluster belong to the server.

use std::{ffi::OsString, io::Write as _, process::ExitCode};

use clap::{CommandFactory, FromArgMatches as _, Parser, Subcommand};
use cli::{
    commands::{
        apply, build, cluster, completions, componentize, convert, data, delete, describe, diff, engines, events, explain, get, http, init,
        inspect, job, lint, logs, new, plan, profile, push, rollout, run, scale, schema, top, trigger, version, wait, why, wit,
    },
    context, dashboard,
    failure::{Exit, Outcome},
    globals::Globals,
    session::Session,
    terminal::Terminal,
};

use crate::{
    command_aliases::{self, AliasMatch},
    help,
};
#[cfg(feature = "node")]
use crate::{dev, doctor, recover, server, snapshot};

/// Runs WebAssembly components the way Kubernetes runs containers.
#[derive(Debug, Parser)]
#[command(name = "shoal", version, args_override_self = true, arg_required_else_help = true, subcommand_required = true)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Cli {
    #[command(flatten)]
    globals: Globals,
    #[command(subcommand)]
    command: Command,
}

const EXAMPLES: &str = "Examples:
  shoal dev app.yaml                    one local node, watching your sources
  shoal apply -f app.yaml               deploy it, and wait until it runs or has failed
  shoal get apps                        what runs
  shoal logs -f hello --access          its log and its requests
  shoal top apps                        what it uses
  shoal why http://hello.localhost/     from host to instance, step by step
  shoal explain E0204                   what an error means and how to fix it";

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a local node and an app, and rebuild when sources change.
    #[cfg(feature = "node")]
    Dev(dev::DevArgs),
    /// Create a small project: a component, its manifest and a test.
    New(new::NewArgs),
    /// Write the manifest for the project in this directory, and try it.
    Init(init::InitArgs),
    /// Run the build commands of the components.
    Build(build::BuildArgs),
    /// Turn a Node.js, Python, Go or Rust program into a component.
    Componentize(componentize::ComponentizeArgs),
    /// List, install or build the engines for JavaScript and Python.
    Engines(engines::EnginesArgs),
    /// Write the WIT files of Shoal's worlds and of WASI, for bindings generators.
    Wit(wit::WitArgs),
    /// Publish a component in an OCI registry, and print its reference with the digest.
    Push(push::PushArgs),
    /// Print the manifest of a Spin app.
    Convert(convert::ConvertArgs),
    /// Run a node: control plane, gateway and sandboxes.
    #[cfg(feature = "node")]
    Server(server::ServerArgs),
    /// Run a node that only runs instances, for a control plane elsewhere.
    #[cfg(feature = "node")]
    Worker(server::WorkerArgs),
    /// Run a component as a temporary app until Ctrl-C.
    Run(run::RunArgs),
    /// Deploy manifests, and wait until the rollout has succeeded or failed.
    Apply(apply::ApplyArgs),
    /// Show what an apply would do; exit code 2 when there are changes.
    Plan(plan::PlanArgs),
    /// Check manifests and components without a server.
    Lint(lint::LintArgs),
    /// Show only the changed fields; exit code 2 when there are any.
    Diff(diff::DiffArgs),
    /// List apps, jobs, instances, nodes, routes or the objects of another kind.
    Get(get::GetArgs),
    /// Show everything about one object.
    Describe(describe::DescribeArgs),
    /// Delete apps, jobs, configs, secrets, stores, queues and namespaces.
    Delete(delete::DeleteArgs),
    /// Set the number of instances of a component.
    Scale(scale::ScaleArgs),
    /// Run Jobs, and show and cancel their runs.
    #[command(subcommand)]
    Job(job::JobCommand),
    /// Run a cron trigger now, and exit with its result.
    Trigger(trigger::TriggerArgs),
    /// Wait until an app is ready or deleted.
    Wait(wait::WaitArgs),
    /// Show component logs and, with --access, answered requests.
    Logs(logs::LogsArgs),
    /// List events.
    Events(events::EventsArgs),
    /// Show the current resource usage of nodes, apps and instances.
    Top(top::TopArgs),
    /// Show the functions that use the CPU time of a running component.
    Profile(profile::ProfileArgs),
    /// Show the status and history of a rollout, control its release, or undo it.
    Rollout(rollout::RolloutArgs),
    /// Explain why an app, a URL or a request does not work.
    Why(why::WhyArgs),
    /// Send a request to a component through the gateway.
    Http(http::HttpArgs),
    /// Open the dashboard of the cluster in a browser.
    Dashboard(dashboard::DashboardArgs),
    /// Log in to a cluster through your identity provider, or with a token.
    Login(context::login::LoginArgs),
    /// List saved clusters, and select the one that commands use.
    Context(context::ContextArgs),
    /// Show your identity and role on the server.
    Whoami(cluster::whoami::WhoamiArgs),
    /// Manage secrets, whose values only components can read.
    Secret(cluster::secret::SecretArgs),
    /// List, read, set and delete the keys of stores.
    Store(data::store::StoreArgs),
    /// List, copy, export and import the files of volumes.
    Volume(data::volume::VolumeArgs),
    /// List topics with their lag, and show, publish, retry and delete messages.
    Queue(data::queue::QueueArgs),
    /// Manage the servers that store the cluster state: voters, learners and the leader.
    Member(cluster::member::MemberArgs),
    /// Show or rotate the certificate authority (CA) that signs node certificates.
    Ca(cluster::ca::CaArgs),
    /// Manage the nodes of the cluster.
    Node(cluster::node::NodeArgs),
    /// Manage tokens with which nodes join.
    JoinToken(cluster::join_token::JoinTokenArgs),
    /// Create the token with which several servers form a cluster.
    FormationToken(cluster::formation_token::FormationTokenArgs),
    /// Manage API tokens of people and programs.
    Token(cluster::token::TokenArgs),
    /// List requested changes with their authors.
    Audit(cluster::audit::AuditArgs),
    /// Save the state of the cluster to a file, or restore it.
    #[cfg(feature = "node")]
    Snapshot(snapshot::SnapshotArgs),
    /// Restart the cluster from this machine after most servers are permanently lost.
    #[cfg(feature = "node")]
    Recover(recover::RecoverArgs),
    /// Check whether this machine and its network are suitable for a cluster.
    #[cfg(feature = "node")]
    Doctor(doctor::DoctorArgs),
    /// Show size, language, imports and exports of a .wasm file.
    Inspect(inspect::InspectArgs),
    /// Explain a manifest field or an error code.
    Explain(explain::ExplainArgs),
    /// Print the JSON schema of manifests, for editors.
    Schema(schema::SchemaArgs),
    /// Print a completion script for a shell.
    Completions(completions::CompletionsArgs),
    /// Show the version of this program and, if one answers, of the server.
    Version(version::VersionArgs),
}

impl Command {
    fn is_namespaced(&self) -> bool {
        matches!(
            self,
            Self::Run(_)
                | Self::Apply(_)
                | Self::Plan(_)
                | Self::Diff(_)
                | Self::Get(_)
                | Self::Describe(_)
                | Self::Delete(_)
                | Self::Scale(_)
                | Self::Job(_)
                | Self::Trigger(_)
                | Self::Wait(_)
                | Self::Logs(_)
                | Self::Events(_)
                | Self::Top(_)
                | Self::Profile(_)
                | Self::Rollout(_)
                | Self::Why(_)
                | Self::Http(_)
                | Self::Secret(_)
                | Self::Store(_)
                | Self::Volume(_)
                | Self::Queue(_)
        )
    }

    /// Whether it only reads once, so that a stale answer is acceptable.
    fn is_read_only(&self) -> bool {
        match self {
            Self::Get(args) => !args.watches(),
            Self::Top(args) => !args.watches(),
            Self::Events(args) => !args.watches(),
            Self::Job(command) => command.is_read_only(),
            Self::Member(args) => args.is_read_only(),
            Self::Node(args) => args.is_read_only(),
            Self::Secret(args) => args.is_read_only(),
            Self::Token(args) => args.is_read_only(),
            Self::JoinToken(args) => args.is_read_only(),
            Self::Ca(args) => args.is_read_only(),
            Self::Rollout(args) => args.is_read_only(),
            Self::Describe(_) | Self::Why(_) | Self::Whoami(_) | Self::Audit(_) => true,
            _ => false,
        }
    }

    /// Whether it changes the cluster that the options, the context or the directory name. A new command does, unless it is listed.
    fn writes(&self) -> bool {
        match self {
            #[cfg(feature = "node")]
            Self::Dev(_) | Self::Recover(_) => false,
            Self::New(_) | Self::Init(_) | Self::Build(_) | Self::Componentize(_) | Self::Engines(_) | Self::Wit(_) => false,
            Self::Push(_) | Self::Convert(_) | Self::Lint(_) | Self::Inspect(_) => false,
            Self::Login(_) | Self::Context(_) | Self::FormationToken(_) | Self::Explain(_) | Self::Schema(_) | Self::Completions(_) => {
                false
            }
            Self::Http(args) => args.writes(),
            _ => !self.is_non_mutating(),
        }
    }

    /// Whether it changes nothing, even if it keeps watching.
    fn is_non_mutating(&self) -> bool {
        match self {
            Self::Plan(_) | Self::Diff(_) | Self::Get(_) | Self::Top(_) | Self::Events(_) | Self::Wait(_) | Self::Logs(_) => true,
            #[cfg(feature = "node")]
            Self::Snapshot(_) | Self::Doctor(_) => true,
            Self::Profile(_) => true,
            Self::Dashboard(_) | Self::Version(_) | Self::Job(job::JobCommand::Logs(_) | job::JobCommand::Wait(_)) => true,
            Self::Store(args) => args.is_non_mutating(),
            Self::Volume(args) => args.is_non_mutating(),
            Self::Queue(args) => args.is_non_mutating(),
            Self::Rollout(args) => args.is_non_mutating(),
            _ => self.is_read_only(),
        }
    }
}

/// Subcommands with which the supervisor starts its own processes. Hidden from help and completions.
#[cfg(feature = "node")]
#[derive(Debug, Parser)]
#[command(name = "shoal internal")]
struct Internal {
    #[command(subcommand)]
    command: supervisor::InternalCommand,
}

pub fn run() -> ExitCode {
    #[cfg(feature = "node")]
    if std::env::args_os().nth(1).is_some_and(|word| word == "internal") {
        return match Internal::try_parse_from(std::env::args_os().skip(1)) {
            Ok(internal) => {
                supervisor::internal(internal.command).unwrap_or_else(|error| report_end(&Terminal::detect(false), Err(error.into())))
            }
            Err(error) => print_clap_error(&error),
        };
    }
    let typed: Vec<_> = std::env::args_os().collect();
    let parsed =
        parse(&typed).or_else(|error| match command_aliases::find(&error, &typed, |word| Cli::command().find_subcommand(word).is_some()) {
            Some(AliasMatch::Replacement(words)) => parse(&words).map_err(|error| print_clap_error(&error)),
            Some(AliasMatch::Suggestion(failure)) => Err(report_end(&Terminal::detect(false), Err(failure))),
            None => Err(print_clap_error(&error)),
        });
    let cli = match parsed {
        Ok(cli) => cli,
        Err(ended) => return ended,
    };
    let terminal = Terminal::detect(cli.globals.quiet);
    match cli.command {
        #[cfg(feature = "node")]
        Command::Server(args) => run_node(server::server_options(args, &cli.globals), &terminal),
        #[cfg(feature = "node")]
        Command::Worker(args) => run_node(server::worker_options(args, &cli.globals), &terminal),
        command => {
            let terminal = std::sync::Arc::new(terminal);
            match Session::new(cli.globals, terminal.clone()) {
                Ok(session) => {
                    let session = if command.is_non_mutating() { session.non_mutating() } else { session };
                    let session = if command.is_read_only() { session.accept_stale() } else { session };
                    run_async(command, session)
                }
                Err(failure) => report_end(&terminal, Err(failure)),
            }
        }
    }
}

fn parse(words: &[OsString]) -> Result<Cli, clap::Error> {
    Cli::from_arg_matches(&help::with_groups(Cli::command()).try_get_matches_from(words)?)
}

fn run_async(command: Command, mut session: Session) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let terminal = session.terminal.clone();
    let ended = match runtime {
        Ok(runtime) => runtime.block_on(async {
            if command.writes() {
                session = context::write_target::choose(session).await?;
            }
            if command.is_namespaced() {
                session.adopt_token_namespace().await;
            }
            let ended = dispatch(command, &session).await.map(|exit| session.downgrade_if_stale(exit));
            context::authority_pin::update(&session).await;
            ended
        }),
        Err(error) => Err(anyhow::Error::new(error).context("starting the threads of the command").into()),
    };
    report_end(&terminal, ended)
}

async fn dispatch(command: Command, session: &Session) -> Outcome {
    match command {
        #[cfg(feature = "node")]
        Command::Dev(args) => dev::run(args, session).await,
        Command::New(args) => new::run(&args, session),
        Command::Build(args) => build::run(args, session).await,
        #[cfg(feature = "node")]
        Command::Init(args) => dev::trial::init(&args, session).await,
        #[cfg(not(feature = "node"))]
        Command::Init(args) => init::write(&args, false, &session.terminal).map(|_| cli::failure::Exit::Done),
        Command::Componentize(args) => componentize::run(args, session).await,
        Command::Engines(args) => engines::run(args, session).await,
        Command::Wit(args) => wit::run(&args, session),
        Command::Push(args) => push::run(args, session).await,
        Command::Convert(args) => convert::run(args, session).await,
        Command::Run(args) => run::run(args, session).await,
        Command::Apply(args) => apply::run(args, session).await,
        Command::Plan(args) => plan::run(args, session).await,
        Command::Lint(args) => lint::run(&args, session),
        Command::Diff(args) => diff::run(args, session).await,
        Command::Get(args) => get::run(args, session).await,
        Command::Describe(args) => describe::run(args, session).await,
        Command::Delete(args) => delete::run(args, session).await,
        Command::Scale(args) => scale::run(args, session).await,
        Command::Job(command) => job::run(command, session).await,
        Command::Trigger(args) => trigger::run(args, session).await,
        Command::Wait(args) => wait::run(args, session).await,
        Command::Logs(args) => logs::run(args, session).await,
        Command::Events(args) => events::run(args, session).await,
        Command::Profile(args) => profile::run(args, session).await,
        Command::Top(args) => top::run(args, session).await,
        Command::Rollout(args) => rollout::run(args, session).await,
        Command::Why(args) => why::run(args, session).await,
        Command::Http(args) => http::run(args, session).await,
        Command::Dashboard(args) => dashboard::run(args, session).await,
        Command::Login(args) => context::login::run(args, session).await,
        Command::Context(args) => context::run(args, session),
        Command::Whoami(args) => cluster::whoami::run(args, session).await,
        Command::Secret(args) => cluster::secret::run(args, session).await,
        Command::Store(args) => data::store::run(args, session).await,
        Command::Volume(args) => data::volume::run(args, session).await,
        Command::Queue(args) => data::queue::run(args, session).await,
        Command::Member(args) => cluster::member::run(args, session).await,
        Command::Ca(args) => cluster::ca::run(args, session).await,
        Command::Node(args) => cluster::node::run(args, session).await,
        Command::JoinToken(args) => cluster::join_token::run(args, session).await,
        Command::FormationToken(args) => cluster::formation_token::run(args, session),
        Command::Token(args) => cluster::token::run(args, session).await,
        Command::Audit(args) => cluster::audit::run(args, session).await,
        #[cfg(feature = "node")]
        Command::Snapshot(args) => snapshot::run(args, session).await,
        #[cfg(feature = "node")]
        Command::Recover(args) => recover::run(args, session).await,
        #[cfg(feature = "node")]
        Command::Doctor(args) => doctor::run(args, session).await,
        Command::Inspect(args) => inspect::run(&args, session),
        Command::Explain(args) => explain::run(&args, session),
        Command::Schema(args) => schema::run(&args, session),
        Command::Completions(args) => completions::run(&args, &mut Cli::command(), session),
        Command::Version(args) => version::run(args, option_env!("SHOAL_COMMIT"), session).await,
        #[cfg(feature = "node")]
        Command::Server(_) | Command::Worker(_) => unreachable!("nodes are started by `run_node`"),
    }
}

/// A node creates its own runtime.
#[cfg(feature = "node")]
fn run_node(options: Result<supervisor::ServerOptions, cli::failure::Failure>, terminal: &Terminal) -> ExitCode {
    match options.and_then(|options| supervisor::run_server(options).map_err(Into::into)) {
        Ok(code) => code,
        Err(failure) => report_end(terminal, Err(failure)),
    }
}

fn report_end(terminal: &Terminal, ended: Outcome) -> ExitCode {
    match ended {
        Ok(exit) => exit.into(),
        Err(failure) => {
            terminal.eprint(failure.render(terminal.err_color));
            failure.exit.into()
        }
    }
}

/// Help and version go to stdout with exit code 0; other errors are an invalid command line.
fn print_clap_error(error: &clap::Error) -> ExitCode {
    let printed = error.print().and_then(|()| std::io::stdout().flush());
    if let (Err(lost), false) = (printed, error.use_stderr()) {
        return Terminal::detect(false).output_failed(&lost).into();
    }
    if error.use_stderr() { Exit::Usage.into() } else { Exit::Done.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clap_definitions_are_valid() {
        Cli::command().debug_assert();
    }

    #[test]
    fn read_only_commands_accept_stale_answers() {
        let reads = |words: &str| Cli::try_parse_from(words.split(' ')).expect("a command").command.is_read_only();
        for words in
            ["secret list", "token ls", "join-token ls", "ca show", "rollout history app/a", "member ls", "node ls", "get apps", "audit"]
        {
            assert!(reads(&format!("shoal {words}")), "{words}");
        }
        for words in
            ["secret rm a", "node rm a", "token revoke a", "ca rotate", "rollout status app/a", "rollout undo app/a", "get apps -w"]
        {
            assert!(!reads(&format!("shoal {words}")), "{words}");
        }
    }

    #[test]
    fn mutating_commands_are_not_sent_to_other_projects() {
        let looks = |words: &str| Cli::try_parse_from(words.split(' ')).expect("a command").command.is_non_mutating();
        for words in ["get apps -w", "plan -f a.yaml", "logs -f hello", "rollout status app/a", "wait app/a", "secret list", "version"] {
            assert!(looks(&format!("shoal {words}")), "{words}");
        }
        for words in [
            "delete app a",
            "apply -f a.yaml",
            "run a.wasm",
            "rollout abort app/a",
            "rollout undo app/a",
            "scale a/b=1",
            "secret rm a",
            "http a/b GET /",
        ] {
            assert!(!looks(&format!("shoal {words}")), "{words}");
        }
    }

    #[test]
    fn last_of_repeated_flags_wins() {
        let parsed = Cli::try_parse_from(["shoal", "server", "--http", "127.0.0.1:1", "--http", "127.0.0.1:2"]);
        assert!(parsed.is_ok(), "{parsed:?}");
    }
}

//! The processes of a node. A small supervisor owns the listening sockets and starts the control plane, the worker and
//! the compile processes from the same binary.
//!
//! Start with [`start`], then `node.rs` (checks before the start), `supervisor.rs` (start and stop order) and
//! `sandbox_process.rs` (privileges that a worker drops).

mod addresses;
mod allocator;
mod capabilities;
mod child;
mod child_main;
mod code_directory;
mod compile;
mod compile_memory;
mod compile_pool;
mod control_plane_process;
mod crash_loop;
mod data_directory;
mod exit_watch;
mod health;
mod heap;
mod landlock_support;
mod limits;
mod membership;
mod node;
mod offline;
mod openat;
mod operation;
mod options;
mod readiness;
mod ready_file;
mod resolver_files;
mod sandbox_process;
mod secret_handoff;
mod sockets;
mod start_error;
mod supervisor;
mod system_limits;
mod systemd;
mod telemetry;
mod unfinished;
mod watchdog;
mod worker_process;

use std::{
    process::ExitCode,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
};

use anyhow::Context;
use model::problem::Problem;
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    sync::{oneshot, watch},
    time::timeout,
};
use tokio_util::sync::{CancellationToken, DropGuard};

pub use allocator::Allocator;
pub use bootstrap::formation::{InvalidPeerList, PeerList};
pub use bootstrap::founding::{
    credentials::CredentialChoice,
    latency_check::Profile,
    recovery::{OtherServer, SurvivingServer},
    restore::{RestoreInput, RestoreOptions, Restored},
};
pub use landlock_support::LandlockSupport;
pub use limits::FREE_BYTES_MIN;
pub use membership::enrollment::is_member;
pub use offline::{OfflineServer, RestoreTarget};
pub use options::{
    FormOptions, InternalCommand, JoinOptions, JoinTokens, LogFormat, LogOptions, NodeAttributes, NodeKind, ReadyInfo, RetentionOptions,
    ServerOptions,
};
pub use runtime::enable_source_lines;

use limits::STOPPED_WAIT_MAX;
use node::Node;
use sockets::InheritedDescriptors;
use start_error::{StartError, to_problem};

/// The result of a node; none while it runs.
type NodeEnd = Option<Result<(), Arc<anyhow::Error>>>;

/// A ready node. Dropping it stops the node as [`RunningNode::stop`] does, without waiting.
#[derive(Debug)]
pub struct RunningNode {
    /// Where it listens.
    pub ready: ReadyInfo,
    stop: Option<DropGuard>,
    ended: watch::Receiver<NodeEnd>,
}

impl RunningNode {
    /// Stops the node in order (the worker drains, the control plane stops last) and waits for it, 70 s at most.
    pub async fn stop(mut self) -> anyhow::Result<()> {
        drop(self.stop.take());
        self.wait().await
    }

    /// Waits until the node ends; an error when it failed.
    pub async fn wait(&mut self) -> anyhow::Result<()> {
        match self.ended.wait_for(Option::is_some).await.ok().and_then(|ended| ended.clone()) {
            Some(Ok(())) => Ok(()),
            Some(Err(error)) => Err(clone_error(&error)),
            None => Err(anyhow::anyhow!("the supervisor ended without a result")),
        }
    }
}

/// Starts a node on its own thread, and returns once its API answers and its gateway listens. Handles no signals: the
/// caller stops the node. Initializes logging with `options.log`, unless the caller has done so.
///
/// # Errors
/// A [`model::problem::Problem`] when the refusal has a code: E0601, E0602, E0603, E0606, E0607, E0608, E0609, E0611, E0612, E0613,
/// E0619, E0620, E0621.
pub async fn start(options: ServerOptions) -> anyhow::Result<RunningNode> {
    telemetry::start(&options.log);
    spawn_node(options)?.ready().await
}

/// A node that is starting.
struct StartingNode {
    ready_result: oneshot::Receiver<Result<ReadyInfo, StartError>>,
    stop: Option<DropGuard>,
    ended: watch::Receiver<NodeEnd>,
    /// Whether it may have children; without them there is nothing to wait for.
    has_children: Arc<AtomicBool>,
}

impl StartingNode {
    /// Waits until the node is ready. After a failure its children have ended when this returns.
    async fn ready(&mut self) -> anyhow::Result<RunningNode> {
        match (&mut self.ready_result).await {
            Ok(Ok(ready)) => Ok(RunningNode { ready, stop: self.stop.take(), ended: self.ended.clone() }),
            Ok(Err(error)) => {
                self.stopped().await;
                Err(to_problem(error))
            }
            Err(_) => Err(anyhow::anyhow!(end_reason(self.ended.clone()).await)),
        }
    }

    /// Stops the node and waits until its children have ended, for a limited time.
    async fn stopped(&mut self) {
        drop(self.stop.take());
        if !self.has_children.load(Ordering::Acquire) {
            return;
        }
        if timeout(STOPPED_WAIT_MAX, self.ended.wait_for(Option::is_some)).await.is_err() {
            tracing::warn!(waited.seconds = STOPPED_WAIT_MAX.as_secs(), "the node did not stop in time; its children exit by themselves");
        }
    }
}

fn spawn_node(options: ServerOptions) -> anyhow::Result<StartingNode> {
    let (ready, ready_result) = oneshot::channel();
    let (end, ended) = watch::channel(None);
    let stop = CancellationToken::new();
    let guard = stop.clone().drop_guard();
    let prepared = Arc::new(AtomicBool::new(false));
    let is_prepared = prepared.clone();
    // This thread lives as long as the node: the kernel kills compile processes when the thread that started them ends,
    // and the threads of a runtime may end.
    thread::Builder::new().name("supervisor".into()).spawn(move || {
        let result = run_on_this_thread(options, ready, &is_prepared, stop);
        end.send_replace(Some(result.map_err(Arc::new)));
    })?;
    Ok(StartingNode { ready_result, stop: Some(guard), ended, has_children: prepared })
}

/// Runs a node until SIGTERM or SIGINT. Creates the runtime and initializes logging, so the caller must have neither.
pub fn run_server(options: ServerOptions) -> anyhow::Result<ExitCode> {
    telemetry::start(&options.log);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let mut term = signal(SignalKind::terminate())?;
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut starting = spawn_node(options)?;
        let started = tokio::select! {
            started = starting.ready() => Some(started?),
            name = next_signal(&mut term, &mut interrupt) => {
                tracing::info!(signal = name, "received a signal before the node was ready; it stops");
                None
            }
        };
        let Some(mut running) = started else {
            tokio::select! {
                () = starting.stopped() => return Ok(ExitCode::SUCCESS),
                _ = next_signal(&mut term, &mut interrupt) => return Ok(ExitCode::FAILURE),
            }
        };
        tokio::select! {
            ended = running.wait() => { ended?; return Ok(ExitCode::FAILURE) }
            name = next_signal(&mut term, &mut interrupt) => tracing::info!(signal = name, "received a signal; the node stops"),
        }
        tokio::select! {
            stopped = running.stop() => stopped?,
            // After a second signal the children notice the closed socket and exit by themselves.
            _ = next_signal(&mut term, &mut interrupt) => return Ok(ExitCode::FAILURE),
        }
        Ok(ExitCode::SUCCESS)
    })
}

/// Runs a child process. Creates the runtime and initializes logging, so the caller must have neither, and only one
/// thread.
pub fn internal(command: InternalCommand) -> anyhow::Result<ExitCode> {
    let config = std::env::var(child::CHILD_CONFIG).context("only the supervisor starts this command")?;
    // SAFETY: `main` has only parsed its arguments, so no other code owns a descriptor above 2.
    let inherited = unsafe { InheritedDescriptors::take() };
    if std::env::var_os(child::SOURCE_LINES).is_some() {
        enable_source_lines();
    }
    match command {
        InternalCommand::ControlPlane => {
            let config: control_plane_process::ControlPlaneConfig = serde_json::from_str(&config)?;
            init_child(&config.log, c"control-plane")?;
            control_plane_process::run(config, inherited)
        }
        InternalCommand::Worker => {
            let config: worker_process::WorkerConfig = serde_json::from_str(&config)?;
            init_child(&config.log, c"worker")?;
            worker_process::run(config, inherited)
        }
        InternalCommand::Compile => {
            let config: compile::CompileConfig = serde_json::from_str(&config)?;
            init_child(&config.log, c"compile")?;
            compile::run(&config, inherited)
        }
    }
}

/// Initializes logging and the process name that `ps` and `top` show.
fn init_child(log: &LogOptions, name: &std::ffi::CStr) -> anyhow::Result<()> {
    telemetry::start(log);
    rustix::thread::set_name(name).context("naming the process")
}

fn run_on_this_thread(
    options: ServerOptions,
    ready: oneshot::Sender<Result<ReadyInfo, StartError>>,
    prepared: &AtomicBool,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let node = match Node::prepare(options) {
        Ok(node) => node,
        Err(error) => {
            // The caller may have stopped waiting.
            let _ = ready.send(Err(error));
            return Ok(());
        }
    };
    prepared.store(true, Ordering::Release);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(supervisor::supervise(node, ready, stop)).map_err(to_problem)
}

/// Copies an error for a further caller, with its code if it has one.
fn clone_error(error: &anyhow::Error) -> anyhow::Error {
    match error.downcast_ref::<Problem>() {
        Some(problem) => anyhow::Error::new(problem.clone()),
        None => anyhow::anyhow!("{error:#}"),
    }
}

async fn end_reason(mut ended: watch::Receiver<NodeEnd>) -> String {
    match ended.wait_for(Option::is_some).await.ok().and_then(|ended| ended.clone()) {
        Some(Err(error)) => format!("{error:#}"),
        _ => "the node was stopped before it was ready".to_owned(),
    }
}

async fn next_signal(term: &mut Signal, interrupt: &mut Signal) -> &'static str {
    tokio::select! {
        _ = term.recv() => "SIGTERM",
        _ = interrupt.recv() => "SIGINT",
    }
}

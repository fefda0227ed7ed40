//! The supervisor's end of the link to a worker. Sends the certificates first and after every change, and runs one
//! compile process per core for the worker's requests.

mod budget;
mod priority;

use std::{io, process::Stdio, sync::Arc, time::Instant};

use certificates::CertificateBundle;
use futures_util::StreamExt;
use model::{Code, id::Digest};
use runtime::{
    EngineKind,
    code_store::{CodeStore, CodeStoreError, PendingCode},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt},
    net::{UnixStream, unix::OwnedReadHalf},
    sync::{Mutex, mpsc, watch},
    task::JoinSet,
};
use tokio_util::codec::{FramedRead, LinesCodec};
use worker::supervisor_link::{LINES_WAITING_MAX, ToSupervisor, ToWorker, json_line, write_lines};

use self::budget::Budget;
use super::{
    child::{ChildEvent, child_command, config_json},
    compile::{CODE_DESCRIPTOR, CompileConfig, CompileOutput, ModuleSource},
    limits::{COMPILE_OUTPUT_BYTES_MAX, COMPILES_WAITING_MAX},
    node::Node,
    sockets::PassedDescriptors,
};
use crate::addresses;

/// Longest line from a worker.
const LINE_BYTES_MAX: usize = 64 << 10;

/// The code of a compile process that has exited, not stored yet.
struct WrittenCode {
    config: CompileConfig,
    pending: PendingCode,
    kind: EngineKind,
    missing: Vec<ModuleSource>,
}

/// How a compile process ended.
enum CompilerExit {
    Output(CompileOutput),
    Failed(ToWorker),
    /// It was killed, because other programs left it almost no CPU time.
    Starved,
}

/// Serves a worker until it closes its link. Dropping the future kills the compile processes.
pub async fn serve(node: Arc<Node>, worker_id: Option<u32>, link: UnixStream, events: mpsc::Sender<ChildEvent>) -> io::Result<()> {
    let (reader, writer) = link.into_split();
    let (out, outgoing) = mpsc::channel(LINES_WAITING_MAX);
    // A worker reads at all times, so the queue of outgoing lines always empties.
    tokio::select! {
        ended = handle_messages(node, worker_id, reader, &out, events) => ended,
        written = write_lines(writer, outgoing) => written,
    }
}

/// Handles the worker's messages while the outgoing queue has room.
async fn handle_messages(
    node: Arc<Node>,
    worker_id: Option<u32>,
    reader: OwnedReadHalf,
    out: &mpsc::Sender<Vec<u8>>,
    events: mpsc::Sender<ChildEvent>,
) -> io::Result<()> {
    let mut lines = FramedRead::new(reader, LinesCodec::new_with_max_length(LINE_BYTES_MAX));
    let mut compiles: JoinSet<ToWorker> = JoinSet::new();
    let mut leave_sent = false;
    let mut moved = Box::pin(addresses::next_change(&node));
    let mut sets = node.certificates.as_ref().map(|keeper| keeper.subscribe());
    if node.sockets.worker.as_ref().is_some_and(|sockets| sockets.https.is_some()) {
        let bundle = sets.as_mut().map(|sets| sets.borrow_and_update().clone()).unwrap_or_default();
        out.send(json_line(&certificates_message(&bundle))?).await.map_err(io::Error::other)?;
    }
    loop {
        let room = out.reserve().await.map_err(io::Error::other)?;
        let answer = tokio::select! {
            bundle = next_certificates(&mut sets) => certificates_message(&bundle),
            () = node.stopping.cancelled(), if !leave_sent => {
                leave_sent = true;
                ToWorker::Leave {}
            }
            introduction = &mut moved, if !node.options.kind.has_control_plane() => {
                moved.set(addresses::next_change(&node));
                ToWorker::Moved { introduction: Box::new(introduction) }
            }
            line = lines.next() => {
                let Some(line) = line else { return Ok(()) };
                match serde_json::from_str(&line.map_err(io::Error::other)?)? {
                    ToSupervisor::Listening {} => {
                        // The receiver is gone when the node stops.
                        let _ = events.send(ChildEvent::Listening).await;
                        continue;
                    }
                    ToSupervisor::MayStop {} => {
                        let _ = events.send(ChildEvent::MayStop).await;
                        continue;
                    }
                    ToSupervisor::Needs { digests, more } => {
                        if let Err(error) = node.code().set_needed(digests, more, Instant::now()) {
                            tracing::warn!(error = %error, "cannot evict unneeded code");
                        }
                        continue;
                    }
                    ToSupervisor::Compile { digest } if compiles.len() >= COMPILES_WAITING_MAX => {
                        failed(digest, Code::E0301, "too many components wait to be compiled".into(), true)
                    }
                    ToSupervisor::Compile { digest } => {
                        let node = node.clone();
                        compiles.spawn(async move { compile(&node, digest, worker_id).await });
                        continue;
                    }
                }
            }
            Some(done) = compiles.join_next() => match done {
                Ok(answer) => answer,
                Err(error) => return Err(io::Error::other(error)),
            },
        };
        room.send(json_line(&answer)?);
    }
}

/// The message with all certificates.
fn certificates_message(bundle: &CertificateBundle) -> ToWorker {
    ToWorker::Certificates { pairs: bundle.pairs.clone(), broken: bundle.broken.clone() }
}

/// Waits for the next set of certificates; never returns without a certificate directory.
async fn next_certificates(certificates: &mut Option<watch::Receiver<Arc<CertificateBundle>>>) -> Arc<CertificateBundle> {
    if let Some(certificates) = certificates
        && certificates.changed().await.is_ok()
    {
        return certificates.borrow_and_update().clone();
    }
    std::future::pending().await
}

async fn compile(node: &Node, digest: Digest, worker_id: Option<u32>) -> ToWorker {
    let Ok(_permit) = node.compiles.acquire().await else {
        return failed(digest, Code::E0301, "the supervisor is stopping".into(), true);
    };
    // Creating the code file reports an unreadable directory with more detail.
    if let Ok(Some(full)) = node.code().full_reason(Instant::now()) {
        return failed(digest, Code::E0405, full, true);
    }
    let start = Instant::now();
    match compile_parts(node, digest, worker_id).await {
        Ok(()) => {
            let millis = u64::try_from(start.elapsed().as_millis()).unwrap_or(u64::MAX);
            tracing::info!(artifact = %digest.short(), took.ms = millis, "compiled an artifact");
            ToWorker::Compiled { digest, millis }
        }
        Err(failure) => failure,
    }
}

/// Compiles the component, and each of its missing modules in a process of its own. The component is stored last: the worker opens it
/// as soon as it finds it.
async fn compile_parts(node: &Node, artifact: Digest, worker_id: Option<u32>) -> Result<(), ToWorker> {
    let mut budget = Budget::default();
    let mut component = write_code(node, CompileConfig::of(node, artifact, None, worker_id), &mut budget).await?;
    for module in std::mem::take(&mut component.missing) {
        compile_module(node, artifact, module, component.config.yields_to, &mut budget).await?;
    }
    store_code(node, component).await
}

/// One compiler at a time for a module: an App and its Job arrive together, and lack the same ones.
async fn compile_module(
    node: &Node,
    artifact: Digest,
    module: ModuleSource,
    yields_to: Option<u32>,
    budget: &mut Budget,
) -> Result<(), ToWorker> {
    /// By the first byte of the digest.
    static TURNS: [Mutex<()>; 256] = [const { Mutex::const_new(()) }; 256];
    let ModuleSource { digest, kind, .. } = module;
    let _turn = TURNS[usize::from(digest.0[0])].lock().await;
    let store = code_store_of(node);
    if tokio::task::spawn_blocking(move || store.has_intact(&digest, kind)).await.expect("reading code does not panic") {
        return Ok(());
    }
    store_code(node, write_code(node, CompileConfig::of(node, artifact, Some(module), yields_to), budget).await?).await
}

fn code_store_of(node: &Node) -> CodeStore {
    CodeStore::new(worker::Directories::new(&node.directory.path).code())
}

/// Runs one compile process. This is where its file gets the digest of its input, on which the process has no influence.
async fn write_code(node: &Node, mut config: CompileConfig, budget: &mut Budget) -> Result<WrittenCode, ToWorker> {
    let artifact = config.artifact;
    loop {
        let pending = code_store_of(node).begin(&config.digest()).map_err(|error| not_stored(artifact, error))?;
        match run_child(node, &config, &pending, budget).await {
            Ok(CompilerExit::Output(CompileOutput::Compiled { kind, missing })) => {
                return Ok(WrittenCode { config, pending, kind, missing });
            }
            Ok(CompilerExit::Output(CompileOutput::Failed { code, message, passing })) => {
                return Err(failed(artifact, Code::parse(&code).unwrap_or(Code::E0301), message, passing));
            }
            Ok(CompilerExit::Failed(failure)) => return Err(failure),
            Ok(CompilerExit::Starved) => {
                tracing::info!(artifact = %artifact.short(), "other programs keep the machine busy; restarting the compiler at normal priority");
                config.yields_to = None;
            }
            Err(error) => return Err(failed(artifact, Code::E0301, format!("starting the compiler: {error}"), true)),
        }
    }
}

async fn store_code(node: &Node, WrittenCode { config, pending, kind, .. }: WrittenCode) -> Result<(), ToWorker> {
    // A worker with another user id reads it too.
    let mode = if node.worker_user.is_some() { 0o444 } else { 0o400 };
    let stored = tokio::task::spawn_blocking(move || pending.commit(kind, mode)).await.expect("storing code does not panic");
    stored.map_err(|error| not_stored(config.artifact, error))?;
    if let Err(error) = node.code().add(config.digest(), Instant::now()) {
        tracing::warn!(error = %error, "cannot evict unneeded code");
    }
    Ok(())
}

fn not_stored(artifact: Digest, error: CodeStoreError) -> ToWorker {
    failed(artifact, error.code(), format!("{:#}", anyhow::Error::from(error)), true)
}

/// The output of a compile process, or why it has none.
async fn run_child(node: &Node, config: &CompileConfig, pending: &PendingCode, budget: &mut Budget) -> io::Result<CompilerExit> {
    let digest = config.artifact;
    let mut lent = PassedDescriptors::default();
    lent.add(CODE_DESCRIPTOR, pending.file())?;
    let mut command = child_command(node, "compile", &config_json(config), lent)?;
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = tokio::process::Command::from(command).kill_on_drop(true).spawn()?;
    let out = child.stdout.take();
    let err = child.stderr.take();
    let process = child.id().and_then(|id| rustix::process::Pid::from_raw(id.cast_signed())).ok_or(io::ErrorKind::NotFound)?;
    let (output, errors) = tokio::select! {
        said = async { tokio::join!(read_output(out), read_output(err)) } => said,
        bytes = crate::compile_memory::until_starved(process) => {
            let message = format!("the node has no memory left for the compiler, which had {} MiB and needs more", bytes >> 20);
            return Ok(CompilerExit::Failed(failed(digest, Code::E0315, message, true)));
        }
        // The next attempt finds the modules that are stored.
        reason = budget.until_exceeded(process.as_raw_pid().cast_unsigned()) => {
            return Ok(CompilerExit::Failed(failed(digest, Code::E0309, reason, true)));
        }
        () = priority::until_starved_of_cpu(process.as_raw_pid().cast_unsigned(), config.yields_to) => return Ok(CompilerExit::Starved),
    };
    let status = child.wait().await?;
    Ok(serde_json::from_str(output.trim()).map(CompilerExit::Output).unwrap_or_else(|_| {
        tracing::warn!(artifact = %digest, status = %status, words = errors, "a compile process exited without a result");
        CompilerExit::Failed(explain_exit(digest, status))
    }))
}

/// The cause of an exit without output. Its own limits and crashes repeat with the same input; a kill from outside may
/// not.
fn explain_exit(digest: Digest, status: std::process::ExitStatus) -> ToWorker {
    use std::os::unix::process::ExitStatusExt;
    match status.signal() {
        Some(libc::SIGXCPU) => failed(digest, Code::E0309, "compiling took too much CPU time".into(), false),
        Some(libc::SIGABRT | libc::SIGSEGV) => failed(digest, Code::E0309, "compiling took too much memory".into(), false),
        Some(libc::SIGXFSZ) => failed(digest, Code::E0309, "the code is too large".into(), false),
        Some(libc::SIGKILL) => {
            failed(digest, Code::E0301, "the compiler was killed from outside, probably because the machine is out of memory".into(), true)
        }
        _ => failed(digest, Code::E0301, format!("the compiler crashed ({status})"), false),
    }
}

/// Reads the output of a child and discards the excess, so that the child never blocks.
async fn read_output(from: Option<impl AsyncRead + Unpin>) -> String {
    let Some(mut from) = from else { return String::new() };
    let mut bytes = Vec::new();
    // The output before a kill still counts.
    let _ = (&mut from).take(COMPILE_OUTPUT_BYTES_MAX).read_to_end(&mut bytes).await;
    let _ = tokio::io::copy(&mut from, &mut tokio::io::sink()).await;
    String::from_utf8_lossy(&bytes).into_owned()
}

fn failed(digest: Digest, code: Code, message: String, passing: bool) -> ToWorker {
    tracing::warn!(artifact = %digest.short(), error.code = code.as_str(), error = message, "cannot compile an artifact");
    ToWorker::Failed { digest, code: code.into(), message, passing }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;

    use super::*;

    #[test]
    fn maps_signals_to_permanent_or_transient_failure() {
        let check = |signal: i32, expected: (&str, bool)| match explain_exit(Digest::of(b"x"), std::process::ExitStatus::from_raw(signal)) {
            ToWorker::Failed { code, passing, .. } => assert_eq!((code.as_str(), passing), expected, "signal {signal}"),
            other => panic!("{other:?}"),
        };
        check(libc::SIGXCPU, ("E0309", false));
        check(libc::SIGABRT, ("E0309", false));
        check(libc::SIGSEGV, ("E0309", false));
        check(libc::SIGXFSZ, ("E0309", false));
        check(libc::SIGKILL, ("E0301", true));
        check(libc::SIGILL, ("E0301", false));
    }
}

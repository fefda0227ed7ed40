//! The supervisor's end of the link to a worker. Sends the certificates first and after every change, and runs one
//! compile process per core for the worker's requests.

use std::{io, process::Stdio, sync::Arc, time::Instant};

use certificates::CertificateBundle;
use futures_util::StreamExt;
use model::{Code, id::Digest};
use tokio::{
    io::{AsyncRead, AsyncReadExt},
    net::{UnixStream, unix::OwnedReadHalf},
    sync::{mpsc, watch},
    task::JoinSet,
};
use tokio_util::codec::{FramedRead, LinesCodec};
use worker::supervisor_link::{LINES_WAITING_MAX, ToSupervisor, ToWorker, json_line, write_lines};

use super::{
    child::{ChildEvent, child_command, config_json},
    compile::{CompileConfig, CompileOutput},
    limits::{COMPILE_OUTPUT_BYTES_MAX, COMPILE_WAIT_MAX, COMPILES_WAITING_MAX},
    node::Node,
    sockets::PassedDescriptors,
};
use crate::addresses;

/// Longest line from a worker.
const LINE_BYTES_MAX: usize = 64 << 10;

/// Serves a worker until it closes its link. Dropping the future kills the compile processes.
pub async fn serve(node: Arc<Node>, link: UnixStream, events: mpsc::Sender<ChildEvent>) -> io::Result<()> {
    let (reader, writer) = link.into_split();
    let (out, outgoing) = mpsc::channel(LINES_WAITING_MAX);
    // A worker reads at all times, so the queue of outgoing lines always empties.
    tokio::select! {
        ended = handle_messages(node, reader, &out, events) => ended,
        written = write_lines(writer, outgoing) => written,
    }
}

/// Handles the worker's messages while the outgoing queue has room.
async fn handle_messages(
    node: Arc<Node>,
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
                        compiles.spawn(async move { compile(&node, digest).await });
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

async fn compile(node: &Node, digest: Digest) -> ToWorker {
    let Ok(_permit) = node.compiles.acquire().await else {
        return failed(digest, Code::E0301, "the supervisor is stopping".into(), true);
    };
    // The compile process reports an unreadable directory with more detail.
    if let Ok(Some(full)) = node.code().full_reason(Instant::now()) {
        return failed(digest, Code::E0405, full, true);
    }
    match tokio::time::timeout(COMPILE_WAIT_MAX, run_child(node, digest)).await {
        Ok(Ok(answer)) => {
            if let (ToWorker::Compiled { .. }, Err(error)) = (&answer, node.code().add(digest, Instant::now())) {
                tracing::warn!(error = %error, "cannot evict unneeded code");
            }
            answer
        }
        Ok(Err(error)) => failed(digest, Code::E0301, format!("starting the compiler: {error}"), true),
        Err(_) => failed(digest, Code::E0309, format!("compiling took longer than {} s", COMPILE_WAIT_MAX.as_secs()), false),
    }
}

async fn run_child(node: &Node, digest: Digest) -> io::Result<ToWorker> {
    let mut command = child_command(node, "compile", &config_json(&CompileConfig::of(node, digest)), PassedDescriptors::default())?;
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = tokio::process::Command::from(command).kill_on_drop(true).spawn()?;
    let out = child.stdout.take();
    let err = child.stderr.take();
    let process = child.id().and_then(|id| rustix::process::Pid::from_raw(id.cast_signed())).ok_or(io::ErrorKind::NotFound)?;
    let (output, errors) = tokio::select! {
        said = async { tokio::join!(read_output(out), read_output(err)) } => said,
        bytes = crate::compile_memory::until_starved(process) => {
            let message = format!("the node has no memory left for the compiler, which had {} MiB and needs more", bytes >> 20);
            return Ok(failed(digest, Code::E0315, message, true));
        }
    };
    let status = child.wait().await?;
    match serde_json::from_str(output.trim()) {
        Ok(CompileOutput::Compiled { millis }) => {
            tracing::info!(artifact = %digest.short(), took.ms = millis, "compiled an artifact");
            Ok(ToWorker::Compiled { digest, millis })
        }
        Ok(CompileOutput::Failed { code, message, passing }) => {
            Ok(failed(digest, Code::parse(&code).unwrap_or(Code::E0301), message, passing))
        }
        Err(_) => {
            tracing::warn!(artifact = %digest, status = %status, words = errors, "a compile process exited without a result");
            Ok(explain_exit(digest, status))
        }
    }
}

/// The cause of an exit without output. Its own limits and crashes repeat with the same input; a kill from outside may
/// not.
fn explain_exit(digest: Digest, status: std::process::ExitStatus) -> ToWorker {
    use std::os::unix::process::ExitStatusExt;
    match status.signal() {
        Some(libc::SIGXCPU) => failed(digest, Code::E0309, "compiling took too much processor time".into(), false),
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

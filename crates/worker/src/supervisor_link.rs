//! The socket pair between worker and supervisor. JSON lines on it request compilations and deliver certificates; its
//! end means that the other process is gone. Owns both message types; errors never quote a message, which may contain a
//! key.

use std::{collections::BTreeMap, io, sync::Arc, time::Duration};

use api::peer::Introduction;
use futures_util::StreamExt;
use gateway::{CertificatePair, CertificateSet};
use model::{Code, id::Digest};
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncWrite, AsyncWriteExt},
    net::{UnixStream, unix::OwnedReadHalf},
    sync::{mpsc, oneshot, watch},
};
use tokio_util::{
    codec::{FramedRead, LinesCodec},
    sync::CancellationToken,
};

use crate::limits::DIGESTS_PER_LINE;
pub use crate::limits::SUPERVISOR_LINE_BYTES_MAX as LINE_BYTES_MAX;
pub use crate::limits::SUPERVISOR_LINES_WAITING_MAX as LINES_WAITING_MAX;

/// Requests that wait to be written: one per program that is being prepared.
const REQUESTS_WAITING_MAX: usize = 64;

/// Messages of a worker to its supervisor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ToSupervisor {
    /// Compile the artifact that lies under its digest in `worker/incoming`.
    Compile {
        /// The artifact.
        digest: Digest,
    },
    /// The gateway accepts connections.
    Listening {},
    /// Artifacts whose code the newest assignment needs. Other code may be removed once the last part has arrived.
    Needs {
        /// Artifacts.
        digests: Vec<Digest>,
        /// More parts of the same list follow.
        more: bool,
    },
    /// Other nodes have replaced the instances of this one: the node may stop.
    MayStop {},
}

/// Messages of a supervisor to its worker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ToWorker {
    /// The code is on disk.
    Compiled {
        /// The artifact.
        digest: Digest,
        /// How long it took, in milliseconds.
        millis: u64,
    },
    /// All certificates, in place of the former ones. The first message where the gateway has an HTTPS socket.
    Certificates {
        /// The valid ones.
        pairs: Vec<CertificatePair>,
        /// Names of the invalid ones.
        broken: Vec<String>,
    },
    /// The node is about to stop: other nodes must replace its instances.
    Leave {},
    /// A node without a control plane has another address.
    Moved {
        /// For its reports from now on.
        introduction: Box<Introduction>,
    },
    /// The compilation failed.
    Failed {
        /// The artifact.
        digest: Digest,
        /// The error code, such as `E0301`.
        code: String,
        /// The error message.
        message: String,
        /// Whether a retry may succeed: the machine failed, not the component.
        passing: bool,
    },
}

/// Why an artifact was not compiled.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CompileError {
    /// The compiler, or the machine it ran on, failed.
    #[error("{message}")]
    Failed {
        /// The error code, such as `E0301`.
        code: String,
        /// The error message.
        message: String,
        /// Whether a retry may succeed.
        passing: bool,
    },
    /// The supervisor is gone.
    #[error("the supervisor is gone")]
    SupervisorGone,
}

/// The worker's end of the link. Cheap to clone.
#[derive(Debug, Clone)]
pub struct SupervisorLink {
    requests: mpsc::Sender<Request>,
    certificates: watch::Receiver<Arc<CertificateSet>>,
    stopping: CancellationToken,
    moved: watch::Sender<Option<Introduction>>,
}

/// Messages that the supervisor sends without a request.
#[derive(Debug)]
struct Signals {
    certificates: watch::Sender<Arc<CertificateSet>>,
    stopping: CancellationToken,
    moved: watch::Sender<Option<Introduction>>,
}

#[derive(Debug)]
enum Request {
    Compile { digest: Digest, answer: oneshot::Sender<Result<Duration, CompileError>> },
    Listening,
    Needs(Vec<Digest>),
    MayStop,
}

type PendingCompiles = BTreeMap<Digest, Vec<oneshot::Sender<Result<Duration, CompileError>>>>;

impl SupervisorLink {
    /// Returns a handle, and the task that serves it. The task ends when the supervisor is gone, and then cancels
    /// `gone`.
    pub fn new(stream: UnixStream, gone: CancellationToken) -> (Self, impl Future<Output = ()> + Send) {
        let (requests, receiver) = mpsc::channel(REQUESTS_WAITING_MAX);
        let (sender, certificates) = watch::channel(Arc::default());
        let leaves = CancellationToken::new();
        let moved = watch::Sender::default();
        let signals = Signals { certificates: sender, moved: moved.clone(), stopping: leaves.clone() };
        let task = async move {
            let error = run_link(stream, receiver, signals).await.err();
            tracing::info!(error = error.map(tracing::field::display), "the supervisor is gone");
            gone.cancel();
        };
        (Self { requests, certificates, stopping: leaves, moved }, task)
    }

    /// Has the incoming artifact `digest` compiled; returns how long that took.
    pub async fn compile(&self, digest: Digest) -> Result<Duration, CompileError> {
        let (answer, reply) = oneshot::channel();
        self.requests.send(Request::Compile { digest, answer }).await.map_err(|_| CompileError::SupervisorGone)?;
        reply.await.map_err(|_| CompileError::SupervisorGone)?
    }

    /// Reports the artifacts whose code this node needs.
    pub async fn report_needed_code(&self, digests: Vec<Digest>) {
        // Without a supervisor no code is removed.
        let _ = self.requests.send(Request::Needs(digests)).await;
    }

    /// The certificates, once the first set has arrived, and every later set.
    pub async fn certificates(&self) -> Result<watch::Receiver<Arc<CertificateSet>>, CompileError> {
        let mut certificates = self.certificates.clone();
        certificates.changed().await.map_err(|_| CompileError::SupervisorGone)?;
        Ok(certificates)
    }

    /// The description of this node, from `first` on.
    pub fn introduction(&self, first: Option<Introduction>) -> watch::Receiver<Option<Introduction>> {
        self.moved.send_modify(|known| *known = known.take().or(first));
        self.moved.subscribe()
    }

    /// Waits until the node is about to stop.
    pub async fn wait_for_stop(&self) {
        self.stopping.cancelled().await;
    }

    /// Reports that other nodes have replaced the instances of this one.
    pub async fn report_may_stop(&self) {
        // Without a supervisor this worker exits too.
        let _ = self.requests.send(Request::MayStop).await;
    }

    /// Reports that the gateway accepts connections.
    pub async fn report_listening(&self) {
        // Without a supervisor no process waits for this message.
        let _ = self.requests.send(Request::Listening).await;
    }
}

async fn run_link(stream: UnixStream, requests: mpsc::Receiver<Request>, signals: Signals) -> io::Result<()> {
    let (reader, writer) = stream.into_split();
    let (out, outgoing) = mpsc::channel(LINES_WAITING_MAX);
    // Reads and writes run independently: if both ends wrote before they read, both would block for ever.
    tokio::select! {
        ended = exchange_messages(reader, requests, &out, signals) => ended,
        written = write_lines(writer, outgoing) => written,
    }
}

/// Reads messages of the supervisor at all times, and takes requests while the outgoing queue has room.
async fn exchange_messages(
    reader: OwnedReadHalf,
    mut requests: mpsc::Receiver<Request>,
    out: &mpsc::Sender<Vec<u8>>,
    signals: Signals,
) -> io::Result<()> {
    let mut lines = FramedRead::new(reader, LinesCodec::new_with_max_length(LINE_BYTES_MAX));
    let mut waiting = PendingCompiles::new();
    loop {
        let next = async {
            let room = out.reserve().await;
            (room, requests.recv().await)
        };
        tokio::select! {
            line = lines.next() => match line {
                None => return Ok(()),
                Some(line) => handle_message(&mut waiting, &signals, &line.map_err(io::Error::other)?)?,
            },
            (room, Some(request)) = next => {
                let room = room.map_err(io::Error::other)?;
                if let Some(text) = encode_request(request, &mut waiting)? {
                    room.send(text);
                }
            }
        }
    }
}

/// The lines of a request; none when the same compilation is already requested.
fn encode_request(request: Request, waiting: &mut PendingCompiles) -> io::Result<Option<Vec<u8>>> {
    let mut text = Vec::new();
    match request {
        Request::Compile { digest, answer } => {
            let askers = waiting.entry(digest).or_default();
            askers.push(answer);
            if askers.len() > 1 {
                return Ok(None);
            }
            add_line(&mut text, &ToSupervisor::Compile { digest })?;
        }
        Request::Listening => add_line(&mut text, &ToSupervisor::Listening {})?,
        Request::MayStop => add_line(&mut text, &ToSupervisor::MayStop {})?,
        Request::Needs(digests) => {
            let (last, parts) = split_last_part(&digests);
            for part in parts {
                add_line(&mut text, &ToSupervisor::Needs { digests: part.to_vec(), more: true })?;
            }
            add_line(&mut text, &ToSupervisor::Needs { digests: last.to_vec(), more: false })?;
        }
    }
    Ok(Some(text))
}

/// Appends `message` to `text` as a line.
fn add_line(text: &mut Vec<u8>, message: &impl Serialize) -> io::Result<()> {
    serde_json::to_writer(&mut *text, message)?;
    text.push(b'\n');
    Ok(())
}

/// `message` as a line.
///
/// # Errors
/// `message` cannot be serialized.
pub fn json_line(message: &impl Serialize) -> io::Result<Vec<u8>> {
    let mut text = Vec::new();
    add_line(&mut text, message).map(|()| text)
}

/// Writes lines until the channel closes. Both ends use it, and read meanwhile.
///
/// # Errors
/// The other end is closed.
pub async fn write_lines(mut writer: impl AsyncWrite + Unpin, mut outgoing: mpsc::Receiver<Vec<u8>>) -> io::Result<()> {
    while let Some(text) = outgoing.recv().await {
        writer.write_all(&text).await?;
    }
    Ok(())
}

/// Splits a list into its last part and the parts before it.
fn split_last_part(digests: &[Digest]) -> (&[Digest], std::slice::Chunks<'_, Digest>) {
    let whole = digests.len() / DIGESTS_PER_LINE * DIGESTS_PER_LINE;
    let (parts, last) = digests.split_at(whole);
    (last, parts.chunks(DIGESTS_PER_LINE))
}

fn handle_message(waiting: &mut PendingCompiles, signals: &Signals, line: &str) -> io::Result<()> {
    // The message of a parser may quote its input, which may be a key.
    let message =
        serde_json::from_str(line).map_err(|error| io::Error::other(format!("a message cannot be read: {:?}", error.classify())))?;
    let (digest, result) = match message {
        ToWorker::Compiled { digest, millis } => (digest, Ok(Duration::from_millis(millis))),
        ToWorker::Certificates { pairs, broken } => {
            signals.certificates.send_replace(Arc::new(load_certificates(&pairs, broken)));
            return Ok(());
        }
        ToWorker::Moved { introduction } => {
            signals.moved.send_replace(Some(*introduction));
            return Ok(());
        }
        ToWorker::Leave {} => {
            signals.stopping.cancel();
            return Ok(());
        }
        ToWorker::Failed { digest, code, message, passing } => (digest, Err(CompileError::Failed { code, message, passing })),
    };
    for answer in waiting.remove(&digest).unwrap_or_default() {
        // The caller may have been cancelled.
        let _ = answer.send(result.clone());
    }
    Ok(())
}

/// Loads the valid certificates of `pairs`. The supervisor has checked them; an invalid pair does not affect the
/// others.
fn load_certificates(pairs: &[CertificatePair], broken: Vec<String>) -> CertificateSet {
    let (set, refused) = CertificateSet::load(pairs);
    for (name, error) in refused {
        tracing::error!(error.code = Code::E0513.as_str(), certificate.name = name, error = %error, "a certificate cannot be used");
    }
    tracing::info!(certificates = set.certificates().len(), certificates.broken = broken.len(), "applied new certificates");
    set.with_broken(broken)
}

#[cfg(test)]
mod tests {
    #[tokio::test]
    async fn splits_long_list_of_needed_code() {
        let (ours, theirs) = UnixStream::pair().unwrap();
        let (lifeline, task) = SupervisorLink::new(ours, CancellationToken::new());
        let _task = tokio_util::task::AbortOnDropHandle::new(tokio::spawn(task));
        let wanted: Vec<Digest> = (0..2 * DIGESTS_PER_LINE + 1).map(|number| Digest::of(&number.to_le_bytes())).collect();
        lifeline.report_needed_code(wanted.clone()).await;
        lifeline.report_needed_code(Vec::new()).await;
        let mut lines = BufReader::new(theirs).lines();
        let mut known = Vec::new();
        let mut lists = Vec::new();
        while lists.len() < 2 {
            let line = lines.next_line().await.unwrap().expect("the link is open");
            assert!(line.len() < 64 << 10, "the supervisor reads shorter lines only: {} bytes", line.len());
            let ToSupervisor::Needs { digests, more } = serde_json::from_str(&line).unwrap() else { panic!("{line}") };
            known.extend(digests);
            if !more {
                lists.push(std::mem::take(&mut known));
            }
        }
        assert_eq!(lists, [wanted, Vec::new()]);
    }

    use tokio::io::{AsyncBufReadExt, BufReader};

    use super::*;

    #[tokio::test]
    async fn receives_while_supervisor_does_not_read() {
        let (ours, mut theirs) = UnixStream::pair().unwrap();
        let (lifeline, task) = SupervisorLink::new(ours, CancellationToken::new());
        let _task = tokio_util::task::AbortOnDropHandle::new(tokio::spawn(task));
        // More than the socket buffer holds, so that the writer blocks.
        let wanted: Vec<Digest> = (0..32_768_u32).map(|number| Digest::of(&number.to_le_bytes())).collect();
        lifeline.report_needed_code(wanted).await;
        let certificates = json_line(&ToWorker::Certificates { pairs: Vec::new(), broken: vec!["one".into()] }).unwrap();
        theirs.write_all(&certificates).await.unwrap();
        let heard = tokio::time::timeout(Duration::from_secs(20), lifeline.certificates()).await.expect("the message is received");
        assert_eq!(heard.unwrap().borrow().broken(), ["one"]);
    }

    #[tokio::test]
    async fn concurrent_compiles_of_one_artifact_share_a_request() {
        let (ours, theirs) = UnixStream::pair().unwrap();
        let gone = CancellationToken::new();
        let (lifeline, task) = SupervisorLink::new(ours, gone.clone());
        let digest = Digest::of(b"x");
        let supervisor = async {
            let (reader, mut writer) = theirs.into_split();
            let mut lines = BufReader::new(reader).lines();
            let asked = lines.next_line().await.unwrap().unwrap();
            assert_eq!(serde_json::from_str::<ToSupervisor>(&asked).unwrap(), ToSupervisor::Compile { digest });
            let answer = serde_json::to_string(&ToWorker::Compiled { digest, millis: 7 }).unwrap();
            writer.write_all(format!("{answer}\n").as_bytes()).await.unwrap();
            assert_eq!(lines.next_line().await.unwrap().unwrap(), r#"{"listening":{}}"#);
        };
        let worker = async {
            let (first, second) = tokio::join!(lifeline.compile(digest), lifeline.compile(digest));
            assert_eq!((first, second), (Ok(Duration::from_millis(7)), Ok(Duration::from_millis(7))));
            lifeline.report_listening().await;
        };
        tokio::join!(task, supervisor, worker);
        assert!(gone.is_cancelled(), "the supervisor closed its end");
    }

    #[tokio::test]
    async fn invalid_certificate_keeps_the_others() {
        let (ours, mut theirs) = UnixStream::pair().unwrap();
        let (lifeline, task) = SupervisorLink::new(ours, CancellationToken::new());
        let task = tokio::spawn(task);
        let pair = |name: &str, chain: &str| CertificatePair {
            name: name.into(),
            chain: chain.into(),
            key: gateway::PrivateKeyPem::new("".into()),
        };
        let mut send = async |pairs: Vec<CertificatePair>, broken: &[&str]| {
            let broken = broken.iter().map(ToString::to_string).collect();
            let line = serde_json::to_string(&ToWorker::Certificates { pairs, broken }).unwrap();
            theirs.write_all(format!("{line}\n").as_bytes()).await.unwrap();
        };
        send(vec![], &["one"]).await;
        let mut certificates = lifeline.certificates().await.unwrap();
        assert_eq!(certificates.borrow_and_update().broken(), ["one"]);
        send(vec![pair("two", "none")], &["one"]).await;
        certificates.changed().await.unwrap();
        assert_eq!(certificates.borrow_and_update().broken(), ["one", "two"]);
        drop(theirs);
        task.await.unwrap();
        assert_eq!(certificates.borrow().broken(), ["one", "two"], "the certificates stay in use without a supervisor");
    }

    #[tokio::test]
    async fn parse_error_does_not_quote_the_message() {
        let (ours, mut theirs) = UnixStream::pair().unwrap();
        theirs.write_all(b"{\"certificates\":{\"pairs\":\"PRIVATE KEY\"}}\n").await.unwrap();
        let (_, requests) = mpsc::channel(1);
        let signals =
            Signals { moved: Default::default(), certificates: watch::channel(Arc::default()).0, stopping: CancellationToken::new() };
        let error = run_link(ours, requests, signals).await.unwrap_err();
        assert!(!error.to_string().contains("PRIVATE"), "{error}");
    }

    #[tokio::test]
    async fn pending_compile_fails_when_supervisor_is_gone() {
        let (ours, theirs) = UnixStream::pair().unwrap();
        let (lifeline, task) = SupervisorLink::new(ours, CancellationToken::new());
        drop(theirs);
        let ((), result) = tokio::join!(task, lifeline.compile(Digest::of(b"x")));
        assert_eq!(result, Err(CompileError::SupervisorGone));
    }
}

//! Replicates artifacts: a deployment is acknowledged only after its artifacts are on a majority of the servers, and every server fetches
//! what it lacks. Received bytes are verified against their digest.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Instant,
};

use antidote::Mutex;
use api::{peer::ARTIFACTS_PATH, v1::Principal};
use axum::{
    body::Body,
    http::{HeaderMap, Request, Response, StatusCode, header},
};
use bytes::Bytes;
use consensus::TransferError;
use control::admission::{
    documents::{self, ValidatedApp},
    principal,
};
use futures_util::{Stream, StreamExt, stream::FuturesUnordered};
use model::{
    Code,
    app::App,
    id::{Digest, Index},
    problem::chain,
};
use serde_json::Value;

use crate::{
    api_error::ApiError,
    artifacts::{ArtifactStore, UploadError, limits::WRITE_FAULT_KEPT_FOR},
    limits::{
        ARTIFACT_FETCH_MAX, MISSING_ARTIFACTS_PAUSE, MISSING_ARTIFACTS_RETRY, REPLICATED_CACHED_FOR, REPLICATED_CACHED_MAX, TRANSFER_MAX,
    },
    peers::{Lane, Peers},
    raft::replica::Replica,
    retention,
};

/// Artifacts that are known to be on a majority, with the time of the check. Entries expire, because servers delete unreferenced artifacts.
#[derive(Debug, Default)]
struct ReplicatedArtifacts(Mutex<BTreeMap<Digest, Instant>>);

impl ReplicatedArtifacts {
    fn contains(&self, digest: &Digest, now: Instant) -> bool {
        let known = self.0.lock();
        known.get(digest).is_some_and(|since| now.duration_since(*since) < REPLICATED_CACHED_FOR)
    }

    fn insert(&self, digest: Digest, now: Instant) {
        let mut known = self.0.lock();
        if known.len() >= REPLICATED_CACHED_MAX {
            known.clear();
        }
        known.insert(digest, now);
    }

    fn clear(&self) {
        self.0.lock().clear();
    }
}

/// The result of a search for an artifact on all servers.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Search {
    /// The artifact is on this server now.
    Stored,
    /// Every server has answered that it lacks the artifact.
    Unknown,
    /// The servers that may have the artifact, each with the reason why it has not sent a copy.
    Incomplete(Vec<String>),
}

impl Search {
    /// Fails with E0407 if the artifact may exist, so that nobody is told that it is unknown.
    pub(crate) fn check_complete(&self, digest: &Digest) -> Result<(), ApiError> {
        let Self::Incomplete(reasons) = self else { return Ok(()) };
        let message = format!("artifact {digest} is on none of the servers that answer: {}", reasons.join("; "));
        let help =
            "`shoal member list` shows which servers answer; `shoal apply` uploads the artifact again if the manifest names its file";
        Err(ApiError::new(Code::E0407, message, help))
    }
}

/// The artifacts of this server and their copies on the others.
pub(crate) struct ArtifactReplicator {
    /// The artifacts on this server.
    pub(crate) local: Arc<ArtifactStore>,
    replica: Replica,
    peers: Arc<Peers>,
    replicated: ReplicatedArtifacts,
    /// The time and the cause of the last failed write.
    write_fault: Mutex<Option<(Instant, String)>>,
}

impl ArtifactReplicator {
    pub(crate) fn new(local: ArtifactStore, replica: Replica, peers: Arc<Peers>) -> Self {
        Self { local: Arc::new(local), replica, peers, replicated: ReplicatedArtifacts::default(), write_fault: Mutex::default() }
    }

    /// After a change of members the majority is another one: the next deployment checks its artifacts again.
    pub(crate) fn clear_replicated(&self) {
        self.replicated.clear();
    }

    /// Fetches artifacts that `documents` name and this server lacks: they may have been uploaded to another one. Skips apps that
    /// `principal` may not change.
    ///
    /// # Errors
    /// This server cannot store an artifact. After E0422 it has transferred leadership to a server that can. E0407 if an artifact may
    /// be on a server that does not answer.
    pub(crate) async fn fetch_missing(&self, principal: &Principal, documents: &documents::ParsedRequest) -> Result<(), ApiError> {
        let own = documents.apps().filter(|app| principal::check_namespace(principal, &app.metadata.namespace).is_ok());
        let digests: BTreeSet<Digest> = own.flat_map(App::artifacts).collect();
        for digest in &digests {
            // The check of the documents reports artifacts that no server has.
            match self.fetch(digest).await {
                Ok(search) => search.check_complete(digest)?,
                Err(error) if error.is_storage_fault() => return Err(self.hand_over(&digests, error).await),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Transfers leadership once a majority has stored all of `digests`, which proves that the successor does not have the same
    /// `fault`. Returns the error for the client.
    async fn hand_over(&self, digests: &BTreeSet<Digest>, fault: UploadError) -> ApiError {
        let voters: Vec<u64> = self.replica.consensus.membership().borrow().voters.iter().map(|peer| peer.id).collect();
        let others = voters.iter().filter(|id| **id != self.replica.node.0);
        let mut copies: FuturesUnordered<_> = others.map(|other| self.ask_to_fetch_all(*other, digests)).collect();
        let (mut holders, mut reasons) = (Vec::new(), vec![chain(&fault)]);
        while let Some(copy) = copies.next().await {
            match copy {
                Ok(holder) => holders.push(holder),
                Err(why) => reasons.push(why),
            }
            if holders.len() <= voters.len() / 2 {
                continue;
            }
            match self.replica.consensus.transfer_to_writable(holders.clone(), TRANSFER_MAX).await {
                Err(TransferError::NoCandidate) => {}
                outcome => {
                    tracing::warn!(cause = %chain(&fault), ?outcome, "cannot store an artifact: asked another server to take over leadership");
                    return self.replica.retry_after_fault(chain(&fault));
                }
            }
        }
        ApiError::new(fault.code(), self.replica.disk_fault(reasons.join("; ")), fault.help())
    }

    /// Returns `other` once it has all of `digests`.
    async fn ask_to_fetch_all(&self, other: u64, digests: &BTreeSet<Digest>) -> Result<u64, String> {
        for digest in digests {
            self.ask_to_fetch(other, *digest).await.1?;
        }
        Ok(other)
    }

    /// Copies all artifacts of `checked` to a majority of the voters.
    ///
    /// # Errors
    /// E0407 if too few servers answer in time.
    pub(crate) async fn replicate(&self, checked: &[ValidatedApp]) -> Result<(), ApiError> {
        let voters: Vec<u64> = self.replica.consensus.membership().borrow().voters.iter().map(|peer| peer.id).collect();
        let others: Vec<u64> = voters.iter().copied().filter(|id| *id != self.replica.node.0).collect();
        // This server counts as well: 3 voters need one other, 5 need two.
        let needed = voters.len() / 2;
        for digest in checked.iter().flat_map(|one| one.app.artifacts()).collect::<BTreeSet<_>>() {
            let begin = Instant::now();
            if needed > 0 && !self.replicated.contains(&digest, begin) {
                self.replicate_artifact(digest, &others, needed).await?;
                self.replicated.insert(digest, begin);
            }
        }
        Ok(())
    }

    /// Returns once `needed` of `others` have fetched `digest`.
    async fn replicate_artifact(&self, digest: Digest, others: &[u64], needed: usize) -> Result<(), ApiError> {
        let mut copies: FuturesUnordered<_> = others.iter().map(|other| self.ask_to_fetch(*other, digest)).collect();
        let mut replicated = 0;
        let mut reasons = Vec::new();
        while let Some((other, outcome)) = copies.next().await {
            match outcome {
                Ok(()) => replicated += 1,
                Err(why) => reasons.push(format!("{}: {why}", self.peers.name(other))),
            }
            if replicated >= needed {
                return Ok(());
            }
        }
        let message =
            format!("artifact {digest} is on {} of the servers, and a majority must have it: {}", replicated + 1, reasons.join("; "));
        Err(ApiError::new(Code::E0407, message, "nothing was changed; `shoal member list` shows which servers answer"))
    }

    async fn ask_to_fetch(&self, other: u64, digest: Digest) -> (u64, Result<(), String>) {
        let request = Request::post(format!("{ARTIFACTS_PATH}/{digest}")).body(Body::empty()).expect("a digest is a path");
        let answer = self.peers.request_json::<Value>(other, Lane::Bytes, request, ARTIFACT_FETCH_MAX).await;
        (other, answer.map(drop).map_err(|error| error.message().to_owned()))
    }

    /// Fetches `digest` from any server that has it.
    ///
    /// # Errors
    /// A server has it, and this server cannot store it.
    pub(crate) async fn fetch(&self, digest: &Digest) -> Result<Search, UploadError> {
        self.fetch_preferring(None, digest).await
    }

    /// As [`Self::fetch`], beginning with the server `first`.
    pub(crate) async fn fetch_preferring(&self, first: Option<u64>, digest: &Digest) -> Result<Search, UploadError> {
        if self.local.touch(digest).await {
            return Ok(Search::Stored);
        }
        if first.is_some() {
            // The leader needs this copy for a majority, and the disk may have been repaired.
            *self.write_fault.lock() = None;
        }
        let mut reasons = Vec::new();
        for server in self.other_servers(first) {
            let reason = match self.download_from(server, digest).await {
                Ok(None) => continue,
                Ok(Some(response)) => {
                    match self.store(digest, content_length(response.headers()), response.into_body().into_data_stream()).await {
                        Ok(()) => return Ok(Search::Stored),
                        Err(error) if error.is_storage_fault() || matches!(error, UploadError::Busy) => return Err(error),
                        Err(error) => {
                            tracing::warn!(node.id = server, artifact = %digest, error = %chain(&error), "the copy of an artifact failed");
                            chain(&error)
                        }
                    }
                }
                Err(reason) => reason,
            };
            reasons.push(format!("{}: {reason}", self.peers.name(server)));
        }
        Ok(if reasons.is_empty() { Search::Unknown } else { Search::Incomplete(reasons) })
    }

    /// The response of any other server that has `digest`.
    pub(crate) async fn download(&self, digest: &Digest) -> Option<Response<Body>> {
        for server in self.other_servers(None) {
            if let Ok(Some(response)) = self.download_from(server, digest).await {
                return Some(response);
            }
        }
        None
    }

    /// Returns `None` if `server` lacks the artifact.
    async fn download_from(&self, server: u64, digest: &Digest) -> Result<Option<Response<Body>>, String> {
        let request = Request::get(format!("{ARTIFACTS_PATH}/{digest}")).body(Body::empty()).expect("a digest is a path");
        match self.peers.request(server, Lane::Bytes, request, ARTIFACT_FETCH_MAX).await {
            Ok(response) if response.status().is_success() => Ok(Some(response.map(Body::new))),
            Ok(response) if response.status() == StatusCode::NOT_FOUND => Ok(None),
            Ok(response) => Err(format!("the response has the status {}", response.status())),
            Err(error) => {
                tracing::debug!(node.id = server, artifact = %digest, error = %chain(&error), "cannot fetch an artifact from a server");
                Err(chain(&error))
            }
        }
    }

    fn other_servers(&self, first: Option<u64>) -> Vec<u64> {
        let state = self.replica.state();
        let rest = state.servers().map(|node| node.id.0).filter(|id| *id != self.replica.node.0 && Some(*id) != first);
        first.into_iter().chain(rest).collect()
    }

    /// Stores an artifact on this server. A fault that is known beforehand leaves `pieces` unread.
    pub(crate) async fn store(
        &self,
        digest: &Digest,
        size: Option<u64>,
        pieces: impl Stream<Item = Result<Bytes, axum::Error>>,
    ) -> Result<(), UploadError> {
        self.replica.consensus.check_stall()?;
        retention::sweep(&self.replica, &self.local).await;
        self.local.check_space(size.unwrap_or(0))?;
        let write_fault = || self.write_fault.lock();
        let recent = write_fault().clone().filter(|(at, _)| at.elapsed() < WRITE_FAULT_KEPT_FOR);
        if let Some((_, cause)) = recent.filter(|_| !self.other_servers(None).is_empty()) {
            return Err(std::io::Error::other(cause).into());
        }
        let stored = self.local.store(digest, pieces).await;
        if let Err(UploadError::Storage(cause)) = &stored {
            *write_fault() = Some((Instant::now(), cause.to_string()));
        }
        stored
    }

    /// `error` with the name of this server, if its storage is at fault.
    pub(crate) fn api_error(&self, error: UploadError) -> ApiError {
        if error.is_storage_fault() {
            ApiError::new(error.code(), self.replica.disk_fault(chain(&error)), error.help())
        } else {
            error.into()
        }
    }

    /// Fetches missing artifacts after each new revision, until the process stops.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut applied = self.replica.consensus.applied_index();
        let mut search = MissingSearch::default();
        loop {
            let state = self.replica.state();
            let (after, mut wanted) = search.begin(state.index(), Instant::now());
            // In a blocking task, since it may read every kept revision.
            let Ok(added) = tokio::task::spawn_blocking(move || state.artifacts_added_after(after)).await else { return };
            wanted.extend(added);
            for digest in wanted.into_iter().filter(|digest| self.local.size(digest).is_none()) {
                if !matches!(self.fetch(&digest).await, Ok(Search::Stored)) {
                    search.missing.insert(digest);
                }
            }
            tokio::select! {
                () = self.replica.stop.cancelled() => return,
                changed = applied.changed() => if changed.is_err() { return },
                // Neither the return of a server nor the loss of a file causes an entry.
                () = tokio::time::sleep(MISSING_ARTIFACTS_RETRY) => {}
            }
            tokio::time::sleep(MISSING_ARTIFACTS_PAUSE).await;
        }
    }
}

pub(crate) fn content_length(headers: &HeaderMap) -> Option<u64> {
    headers.get(header::CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

/// Which artifacts a round looks for: the new ones and those that no server gave, and from time to time all.
#[derive(Default)]
struct MissingSearch {
    searched_to: Index,
    missing: BTreeSet<Digest>,
    next_whole: Option<Instant>,
}

impl MissingSearch {
    /// Begins a round at `index`. Returns the index after which revisions are read, and the artifacts to look for besides theirs.
    fn begin(&mut self, index: Index, now: Instant) -> (Index, BTreeSet<Digest>) {
        let round = (std::mem::replace(&mut self.searched_to, index), std::mem::take(&mut self.missing));
        if self.next_whole.is_some_and(|at| now < at) {
            return round;
        }
        self.next_whole = Some(now + MISSING_ARTIFACTS_RETRY);
        (Index(0), BTreeSet::new())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_artifact_of_an_old_revision_is_looked_for_again() {
        let (mut search, begin, digest) = (MissingSearch::default(), Instant::now(), Digest([1; 32]));
        assert_eq!(search.begin(Index(5), begin), (Index(0), BTreeSet::new()));
        search.missing.insert(digest);
        assert_eq!(search.begin(Index(7), begin), (Index(5), BTreeSet::from([digest])));
        assert_eq!(search.begin(Index(8), begin), (Index(7), BTreeSet::new()));
        assert_eq!(search.begin(Index(8), begin + MISSING_ARTIFACTS_RETRY), (Index(0), BTreeSet::new()));
    }

    #[test]
    fn replicated_artifacts_expire_from_cache() {
        let spread = ReplicatedArtifacts::default();
        let begin = Instant::now();
        let digest = Digest([1; 32]);
        assert!(!spread.contains(&digest, begin));
        spread.insert(digest, begin);
        assert!(spread.contains(&digest, begin + REPLICATED_CACHED_FOR / 2));
        assert!(!spread.contains(&digest, begin + REPLICATED_CACHED_FOR));
        spread.clear();
        assert!(!spread.contains(&digest, begin));
    }
}

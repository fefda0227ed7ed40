//! Replicates artifacts: a deployment is acknowledged only after its artifacts are on a majority of the servers, and every server fetches
//! what it lacks. Received bytes are verified against their digest.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::Instant,
};

use api::{peer::ARTIFACTS_PATH, v1::Principal};
use axum::{body::Body, http::Request};
use control::admission::{
    documents::{self, ValidatedApp},
    principal,
};
use futures_util::{StreamExt, stream::FuturesUnordered};
use http_body_util::BodyExt;
use model::{
    Code,
    app::App,
    id::{Digest, Index, NodeId},
    problem::chain,
};
use serde_json::Value;

use crate::{
    api_error::ApiError,
    artifacts::ArtifactStore,
    limits::{ARTIFACT_FETCH_MAX, MISSING_ARTIFACTS_PAUSE, MISSING_ARTIFACTS_RETRY, REPLICATED_CACHED_FOR, REPLICATED_CACHED_MAX},
    peers::{Lane, Peers},
    replica::Replica,
    retention,
};

/// Artifacts that are known to be on a majority, with the time of the check. Entries expire, because servers delete unreferenced artifacts.
#[derive(Debug, Default)]
struct ReplicatedArtifacts(Mutex<BTreeMap<Digest, Instant>>);

impl ReplicatedArtifacts {
    fn contains(&self, digest: &Digest, now: Instant) -> bool {
        let known = self.0.lock().expect("nothing panics while holding this");
        known.get(digest).is_some_and(|since| now.duration_since(*since) < REPLICATED_CACHED_FOR)
    }

    fn insert(&self, digest: Digest, now: Instant) {
        let mut known = self.0.lock().expect("nothing panics while holding this");
        if known.len() >= REPLICATED_CACHED_MAX {
            known.clear();
        }
        known.insert(digest, now);
    }

    fn clear(&self) {
        self.0.lock().expect("nothing panics while holding this").clear();
    }
}

/// The artifacts of this server and their copies on the others.
pub(crate) struct ArtifactReplicator {
    /// The artifacts on this server.
    pub(crate) local: Arc<ArtifactStore>,
    replica: Replica,
    peers: Arc<Peers>,
    replicated: ReplicatedArtifacts,
}

impl ArtifactReplicator {
    pub(crate) fn new(local: ArtifactStore, replica: Replica, peers: Arc<Peers>) -> Self {
        Self { local: Arc::new(local), replica, peers, replicated: ReplicatedArtifacts::default() }
    }

    /// After a change of members the majority is another one: the next deployment checks its artifacts again.
    pub(crate) fn clear_replicated(&self) {
        self.replicated.clear();
    }

    /// Fetches artifacts that `documents` name and this server lacks: they may have been uploaded to another one. Skips apps that
    /// `principal` may not change.
    pub(crate) async fn fetch_missing(&self, principal: &Principal, documents: &documents::ParsedRequest) {
        let own = documents.apps().filter(|app| principal::check_namespace(principal, &app.metadata.namespace).is_ok());
        for digest in own.flat_map(App::artifacts).filter(|digest| self.local.size(digest).is_none()).collect::<BTreeSet<_>>() {
            // The check of the documents reports artifacts that no server has.
            self.fetch(&digest).await;
        }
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
                Err(why) => reasons.push(format!("{}: {why}", NodeId(other))),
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

    /// Fetches `digest` from any server that has it. Returns whether it is stored here now.
    pub(crate) async fn fetch(&self, digest: &Digest) -> bool {
        if self.local.touch(digest) {
            return true;
        }
        let servers: Vec<u64> = self.replica.state().servers().map(|node| node.id.0).filter(|id| *id != self.replica.node.0).collect();
        for server in servers {
            match self.fetch_from(server, digest).await {
                Ok(()) => return true,
                Err(why) => tracing::debug!(node.id = server, artifact = %digest, error = why, "cannot fetch an artifact from a server"),
            }
        }
        false
    }

    /// Fetches `digest` from `server`.
    ///
    /// # Errors
    /// The reason as text.
    pub(crate) async fn fetch_from(&self, server: u64, digest: &Digest) -> Result<(), String> {
        if self.local.touch(digest) {
            return Ok(());
        }
        retention::sweep(&self.replica, &self.local).await;
        let request = Request::get(format!("{ARTIFACTS_PATH}/{digest}")).body(Body::empty()).expect("a digest is a path");
        let answer = self.peers.request(server, Lane::Bytes, request, ARTIFACT_FETCH_MAX).await.map_err(|error| chain(&error))?;
        if !answer.status().is_success() {
            return Err(format!("status {}", answer.status()));
        }
        self.local.store(digest, answer.into_body().into_data_stream()).await.map_err(|error| chain(&error))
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
                if !self.fetch(&digest).await {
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

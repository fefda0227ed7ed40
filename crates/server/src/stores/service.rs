//! Answers batches of reads and writes. Each call is one attempt; the client repeats it while there is no leader.

use std::{sync::Arc, time::Duration};

use api::{limits::STORE_WATCH_ATTEMPT_MAX, peer::STORAGE_PROPOSE_PATH, store_client::StoreTransport};
use axum::body::Body;
use consensus::{Leadership, ProposeError};
use control::{
    admission::store_access::{self, StoreCaller},
    views::app_cache::AppCache,
};
use http_body_util::{BodyExt, Limited};
use hyper::Request;
use model::{problem::chain, store::Access};
use storage::{
    ListQuery, Page, StoreError, StoreFuture, check_writes,
    command::{Batch, BucketSettings, Command, Operation, Outcome, Outcomes, Written},
    limits::{ANSWER_BYTES, MESSAGE_BYTES_MAX, WRITES_MAX},
    wire::{self, Read, ReadAnswer, ReadBatch, ReadResult, Target, WriteAnswer, WriteBatch},
};
use tokio::time::{Instant, timeout_at};
use transport::Delivery;

use super::member::{StorageConsensus, StorageMember};
use crate::{
    clock,
    limits::{HANDLER_MAX, STORAGE_BARRIER_MAX},
    metrics::Metrics,
    peers::Lane,
};

pub(crate) struct StoreService {
    pub(crate) member: Arc<StorageMember>,
    pub(crate) apps: Arc<AppCache>,
    pub(crate) metrics: Metrics,
}

impl StoreService {
    pub(crate) async fn write(&self, caller: StoreCaller, batch: WriteBatch) -> WriteAnswer {
        let buckets = self.resolve(caller, &batch.requests, Access::Write).await?;
        let mut operations = Vec::new();
        let mut results = Vec::new();
        for ((position, bucket), (_, writes)) in (0..).zip(buckets).zip(batch.requests) {
            results.push(Err(match bucket.and_then(|bucket| check_writes(&writes).map(|()| bucket)) {
                Ok(bucket) => {
                    operations.push((position, Operation::Write { bucket, writes }));
                    // Stays if an earlier attempt of this batch was applied without this request.
                    StoreError::Unavailable("the bucket was not ready".to_owned())
                }
                Err(refused) => refused,
            }));
        }
        if operations.is_empty() {
            return Ok(results);
        }
        for (position, outcome) in self.propose(Batch { session: batch.session, operations }).await? {
            let Some(result) = results.get_mut(position as usize) else { continue };
            *result = match outcome {
                Outcome::Written(written) => Ok(written),
                Outcome::Refused(refusal) => Err(StoreError::Refused(refusal)),
            };
        }
        self.metrics.store_writes.inc_by(results.iter().flatten().map(|written| written.len() as u64).sum());
        self.metrics.store_writes_refused.inc_by(results.iter().filter(|result| result.is_err()).count() as u64);
        Ok(results)
    }

    /// Proposes `batch` here or at the leader. Gives up when the leader changes: the old one may never answer.
    async fn propose(&self, batch: Batch) -> Result<Outcomes, StoreError> {
        let consensus = self.member.consensus()?;
        let mut leadership = consensus.leadership();
        let known = leadership.borrow_and_update().clone();
        let attempt = async {
            match &known {
                Leadership::Leading { .. } => propose_as_leader(&consensus, batch).await,
                Leadership::Following { leader, .. } => self.forward(leader.id, &batch).await,
                Leadership::Unknown => Err(StoreError::Unavailable("no server leads the stores".to_owned())),
            }
        };
        let replaced = async { leadership.wait_for(|now| *now != known).await.map(drop) };
        tokio::select! {
            biased;
            ended = attempt => ended,
            _ = replaced => Err(StoreError::InDoubt("the leader changed during the write".to_owned())),
        }
    }

    async fn forward(&self, leader: u64, batch: &Batch) -> Result<Outcomes, StoreError> {
        let peers = &self.member.peers;
        let why = |reason: String| format!("{} does not answer: {reason}", peers.name(leader));
        let request = Request::post(STORAGE_PROPOSE_PATH).body(Body::from(wire::encode(batch))).expect("a constant path is one");
        let response = peers.request(leader, Lane::StoreWrites, request, HANDLER_MAX).await.map_err(|error| match error.delivery() {
            Delivery::NotSent => StoreError::Unavailable(why(chain(&error))),
            Delivery::Unknown => StoreError::InDoubt(why(chain(&error))),
        })?;
        if !response.status().is_success() {
            return Err(StoreError::InDoubt(why(format!("status {}", response.status()))));
        }
        let body = Limited::new(response.into_body(), MESSAGE_BYTES_MAX).collect().await;
        wire::decode(&body.map_err(|error| StoreError::InDoubt(why(error.to_string())))?.to_bytes()).map_err(StoreError::InDoubt)?
    }

    pub(crate) async fn read(&self, caller: StoreCaller, batch: &ReadBatch) -> ReadAnswer {
        let buckets = self.resolve(caller, &batch.requests, Access::Read).await?;
        let consensus = self.member.current().await?;
        let stored = consensus.state();
        let now = clock::now();
        let mut results = Vec::new();
        let mut bytes = 0;
        for (bucket, (_, read)) in buckets.into_iter().zip(&batch.requests) {
            let result = match (bucket, read) {
                (Err(refused), _) => Err(refused),
                (Ok(bucket), Read::Get { key }) => Ok(ReadResult::Entry(stored.0.get(bucket.id, key, now))),
                (Ok(bucket), Read::List { query, wait_ms: 0 }) => stored.0.list(bucket.id, query, now).map(ReadResult::Page),
                (Ok(bucket), Read::List { query, wait_ms }) => {
                    watch(&consensus, bucket.id, query.clone(), Duration::from_millis(*wait_ms)).await.map(ReadResult::Page)
                }
            };
            bytes += result.as_ref().map_or(0, ReadResult::bytes);
            results.push(result);
            if bytes >= ANSWER_BYTES {
                break;
            }
        }
        self.metrics.store_reads.inc_by(results.len() as u64);
        Ok(results)
    }

    /// The bucket of each request. Refuses one only by a current state: this server may not have the Store or the placement yet.
    async fn resolve<R>(
        &self,
        caller: StoreCaller,
        requests: &[(Arc<Target>, R)],
        access: Access,
    ) -> Result<Vec<Result<BucketSettings, StoreError>>, StoreError> {
        if requests.len() > WRITES_MAX {
            return Err(StoreError::TooLarge(format!("a batch has at most {WRITES_MAX} requests")));
        }
        let resolve_all = || {
            let state = self.member.replica.consensus.state();
            let same = requests.chunk_by(|(one, _), (other, _)| one == other);
            let resolve = |target| store_access::resolve(&state.0, &|revision| self.apps.get(revision), caller, target, access);
            same.flat_map(|same| std::iter::repeat_n(resolve(&same[0].0), same.len())).collect::<Vec<_>>()
        };
        let buckets = resolve_all();
        if buckets.iter().all(Result::is_ok) {
            return Ok(buckets);
        }
        let barrier = self.member.replica.consensus.read_barrier(STORAGE_BARRIER_MAX).await;
        barrier.map(|_| resolve_all()).map_err(|error| StoreError::Unavailable(chain(&error)))
    }
}

/// The transport of this server's own API.
impl StoreTransport for StoreService {
    fn write<'a>(&'a self, batch: &'a WriteBatch) -> StoreFuture<'a, Vec<Result<Vec<Written>, StoreError>>> {
        Box::pin(self.write(StoreCaller::Api, batch.clone()))
    }

    fn read<'a>(&'a self, batch: &'a ReadBatch) -> StoreFuture<'a, Vec<Result<ReadResult, StoreError>>> {
        Box::pin(self.read(StoreCaller::Api, batch))
    }
}

pub(crate) async fn propose_as_leader(consensus: &StorageConsensus, batch: Batch) -> Result<Outcomes, StoreError> {
    let proposed = consensus.propose(Command::Batch { at: clock::now(), batch }).await;
    proposed.map(|(_, outcomes)| outcomes).map_err(|error| match error {
        ProposeError::NotLeader { .. } | ProposeError::Stopped => StoreError::Unavailable(chain(&error)),
        ProposeError::Unknown | ProposeError::Failed { .. } => StoreError::InDoubt(chain(&error)),
        ProposeError::Storage { .. } => StoreError::DiskFull,
        ProposeError::TooLarge { .. } | ProposeError::Encode { .. } => StoreError::TooLarge(chain(&error)),
    })
}

/// The first page of changes that is not empty, or an empty one after `wait`.
async fn watch(consensus: &StorageConsensus, bucket: u64, mut query: ListQuery, wait: Duration) -> Result<Page, StoreError> {
    let until = Instant::now() + wait.min(STORE_WATCH_ATTEMPT_MAX);
    let mut applied = consensus.applied_index();
    loop {
        applied.mark_unchanged();
        let page = consensus.state().0.list(bucket, &query, clock::now())?;
        if !page.items.is_empty() || query.since.is_none() || Instant::now() >= until {
            return Ok(page);
        }
        // A page may end before the last change.
        if query.since.replace(page.revision) != Some(page.revision) {
            tokio::task::yield_now().await;
        } else if !matches!(timeout_at(until, applied.changed()).await, Ok(Ok(()))) {
            return Ok(page);
        }
    }
}

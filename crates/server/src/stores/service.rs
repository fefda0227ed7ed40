//! Answers batches of reads and writes. Each call is one attempt; the client repeats it while there is no leader.

use std::{sync::Arc, time::Duration};

use api::{
    limits::STORE_WATCH_ATTEMPT_MAX,
    peer::STORAGE_PROPOSE_PATH,
    store_client::{StoreClient, StoreTransport},
};
use axum::body::Body;
use consensus::{Leadership, ProposeError};
use control::admission::store_access::{self, Resource, StoreCaller};
use futures_util::future::join_all;
use http_body_util::{BodyExt, Limited};
use hyper::Request;
use model::{data_parts::DataKind, id::Timestamp, problem::chain, store::Access};
use serde::{Serialize, de::DeserializeOwned};
use storage::{
    ListQuery, Page, Storage, StoreError, StoreFuture,
    command::{Batch, Command, Operation, Outcomes, Session, Written},
    limits::{ANSWER_BYTES, MESSAGE_BYTES_MAX, WRITES_MAX},
    queue::Settlement,
    wire::{self, Change, Read, ReadAnswer, ReadBatch, ReadResult, Target, WriteAnswer, WriteBatch},
};
use tokio::time::{Instant, timeout, timeout_at};
use transport::Delivery;

use super::{
    member::{StorageConsensus, StorageMember},
    provided::{Answers, ProvidedReads, SplitWrites, Transaction, is_transient},
};
use crate::{
    clock,
    limits::{FAILED_WARNING_WAIT_MAX, HANDLER_MAX, STORAGE_BARRIER_MAX},
    metrics::Metrics,
    peers::Lane,
};

pub(crate) struct StoreService {
    pub(crate) member: Arc<StorageMember>,
    pub(crate) metrics: Metrics,
}

impl StoreService {
    /// For the API of this server.
    pub(crate) fn client(self: &Arc<Self>) -> StoreClient {
        let (client, control) = (StoreClient::new(self.clone()), self.member.replica.consensus.clone());
        client.locate_with(move |target| match target {
            Target::Bucket(id) => control.state().0.store(&id.store)?.provider.as_ref().map(|_| (DataKind::Store, id.store.clone())),
            Target::Topic(id) => control.state().0.queue(&id.queue)?.provider.as_ref().map(|_| (DataKind::Queue, id.queue.clone())),
            Target::VolumeData(id) => control.state().0.volume(id)?.provider.as_ref().map(|_| (DataKind::Volume, id.clone())),
            _ => None,
        });
        client
    }

    pub(crate) async fn write(&self, caller: StoreCaller, batch: WriteBatch) -> WriteAnswer {
        let resources = self.resolve(caller, &batch.requests, Access::Write).await?;
        let mut operations = Vec::new();
        let mut results = Vec::new();
        for ((position, resource), (target, change)) in (0..).zip(resources).zip(batch.requests) {
            let resource = resource.and_then(|resource| self.check_failed_attempt(&target, &change).map(|()| resource));
            results.push(Err(match resource.and_then(|resource| resource.operation(change)) {
                Ok(operation) => {
                    operations.push((position, operation));
                    // Stays if an earlier attempt of this batch was applied without this request.
                    StoreError::Unavailable("the bucket or topic was not ready".to_owned())
                }
                Err(refused) => refused,
            }));
        }
        if operations.is_empty() {
            return Ok(results);
        }
        self.wait_for_warnings(&operations).await;
        for (position, answer) in self.apply(batch.session, operations).await? {
            if let Some(result) = results.get_mut(position as usize) {
                *result = answer;
            }
        }
        let of_key = |written: &&Written| !matches!(written, Written::Published { .. } | Written::Messages { .. });
        self.metrics.store_writes.inc_by(results.iter().flatten().flatten().filter(of_key).count() as u64);
        self.metrics.store_writes_refused.inc_by(results.iter().filter(|result| result.is_err()).count() as u64);
        Ok(results)
    }

    /// Failed messages make room only after the leader has warned of it. A publisher waits for that moment instead of being refused.
    async fn wait_for_warnings(&self, operations: &[(u32, Operation)]) {
        let Some(log) = self.member.open_log() else { return };
        let are_warned = || {
            let stored = log.state();
            operations.iter().all(|(_, operation)| !stored.0.failed_stats(operation.part()).awaits_size_warning())
        };
        if !are_warned() {
            let _ = timeout(FAILED_WARNING_WAIT_MAX, log.applied_index().wait_for(|_| are_warned())).await;
        }
    }

    /// Refuses to count an attempt while a database that the consumer links to is away, and so the message comes again. Its worker may not know:
    /// the instance that failed can be on another node.
    fn check_failed_attempt(&self, target: &Target, change: &Change) -> Result<(), StoreError> {
        let (Target::Trigger { component, revision }, Change::Settle { settlement, .. }) = (target, change) else { return Ok(()) };
        let counts = matches!(settlement, Settlement::Fail { .. } | Settlement::Retry { attempt: 1.., .. });
        match counts.then(|| self.member.linked_failure(component, *revision)).flatten() {
            Some(error) => Err(StoreError::Provider(error.to_string())),
            None => Ok(()),
        }
    }

    /// Applies each operation in its back end, all at the same time.
    pub(super) async fn apply(&self, session: Session, operations: Vec<(u32, Operation)>) -> Result<Answers, StoreError> {
        let split = SplitWrites::new(&self.member.databases, &self.member.replica.consensus.state().0, session, operations);
        let SplitWrites { embedded, transactions, refused: mut answers } = split;
        let is_split = usize::from(!embedded.is_empty()) + transactions.len() > 1;
        let propose = async {
            let positions: Vec<u32> = embedded.iter().map(|(position, _)| *position).collect();
            if positions.is_empty() {
                return Ok(Answers::new());
            }
            match self.propose(Batch { session, operations: embedded }).await {
                Ok(outcomes) => Ok(outcomes.into_iter().map(|(position, outcome)| (position, outcome.into_result())).collect()),
                Err(error) if is_split && !is_transient(&error) => {
                    Ok(positions.into_iter().map(|position| (position, Err(error.clone()))).collect())
                }
                Err(error) => Err(error),
            }
        };
        let (proposed, committed) = tokio::join!(propose, join_all(transactions.into_iter().map(Transaction::run)));
        for share in committed.into_iter().chain([proposed]) {
            answers.extend(share.map_err(|error| match error {
                // The other shares may have been applied.
                StoreError::Unavailable(why) if is_split => StoreError::InDoubt(why),
                error => error,
            })?);
        }
        Ok(answers)
    }

    /// Proposes `batch` here or at the leader.
    async fn propose(&self, batch: Batch) -> Result<Outcomes, StoreError> {
        let consensus = self.member.consensus()?;
        while_leader_is(&consensus, async |known| match known {
            Leadership::Leading { .. } => propose_as_leader(&self.member, batch).await,
            Leadership::Following { leader, .. } => self.forward(leader.id, (Lane::StoreWrites, STORAGE_PROPOSE_PATH), &batch).await,
            Leadership::Unknown => Err(no_leader()),
        })
        .await
    }

    pub(super) async fn forward<A: DeserializeOwned>(
        &self,
        leader: u64,
        (lane, path): (Lane, &str),
        message: &impl Serialize,
    ) -> Result<A, StoreError> {
        let peers = &self.member.peers;
        let why = |reason: String| format!("{} does not answer: {reason}", peers.name(leader));
        let request = Request::post(path).body(Body::from(wire::encode(message))).expect("a constant path is one");
        let response = peers.request(leader, lane, request, HANDLER_MAX).await.map_err(|error| match error.delivery() {
            Delivery::NotSent => StoreError::Unavailable(why(chain(&error))),
            Delivery::Unknown => StoreError::InDoubt(why(chain(&error))),
        })?;
        if !response.status().is_success() {
            return Err(StoreError::InDoubt(why(format!("status {}", response.status()))));
        }
        let body = Limited::new(response.into_body(), MESSAGE_BYTES_MAX).collect().await;
        wire::decode(&body.map_err(|error| StoreError::InDoubt(why(error.to_string())))?.to_bytes()).map_err(StoreError::InDoubt)?
    }

    /// `log` is awaited only if the servers hold one of `resources`.
    pub(super) async fn answer_reads(
        &self,
        batch: &ReadBatch,
        resources: Vec<Result<Resource, StoreError>>,
        log: impl Future<Output = Result<StorageConsensus, StoreError>>,
    ) -> ReadAnswer {
        let mut provided = ProvidedReads::new(&self.member.databases, &self.member.replica.consensus.state().0, &resources);
        let has_embedded = resources.iter().enumerate().any(|(position, resource)| resource.is_ok() && !provided.has(position));
        let current = async { if has_embedded { log.await.map(Some) } else { Ok(None) } };
        let (consensus, ()) = tokio::try_join!(current, provided.get_keys(&resources, batch))?;
        let embedded = consensus.map(|consensus| (consensus.state(), leader_time(&consensus), consensus));
        let mut results = Vec::new();
        let mut bytes = 0;
        for (position, (resource, (_, read))) in resources.iter().zip(&batch.requests).enumerate() {
            let result = match (resource, &embedded) {
                (Err(refused), _) => Err(refused.clone()),
                (Ok(resource), Some((stored, now, consensus))) if !provided.has(position) => {
                    read_embedded(consensus, (&stored.0, *now), resource, read).await
                }
                (Ok(resource), _) => match provided.read(position, resource, read).await {
                    Some(Err(error)) if is_transient(&error) && results.is_empty() => return Err(error),
                    // The client asks again for the rest.
                    Some(Err(error)) if is_transient(&error) => break,
                    None => break,
                    Some(result) => result,
                },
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

    /// The resource of each request. Refuses one only by a current state: this server may not have the Store or the placement yet.
    pub(super) async fn resolve<R>(
        &self,
        caller: StoreCaller,
        requests: &[(Arc<Target>, R)],
        access: Access,
    ) -> Result<Vec<Result<Resource, StoreError>>, StoreError> {
        if requests.len() > WRITES_MAX {
            return Err(StoreError::TooLarge(format!("a batch has at most {WRITES_MAX} requests")));
        }
        let resolve_all = || {
            let state = self.member.replica.consensus.state();
            // A batch has few different targets.
            let mut known: Vec<(&Target, Result<Resource, StoreError>)> = Vec::new();
            let mut resources = Vec::with_capacity(requests.len());
            for (target, _) in requests {
                let position = known.iter().position(|(known, _)| *known == &**target).unwrap_or_else(|| {
                    known.push((
                        target,
                        store_access::resolve(&state.0, &|revision| self.member.apps.get(revision), caller, target, access),
                    ));
                    known.len() - 1
                });
                resources.push(known[position].1.clone());
            }
            resources
        };
        let resources = resolve_all();
        if resources.iter().all(Result::is_ok) {
            return Ok(resources);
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

/// Runs `attempt` with the current leader, and gives up when that changes: the old one may never answer.
pub(super) async fn while_leader_is<A>(
    consensus: &StorageConsensus,
    attempt: impl AsyncFnOnce(Leadership) -> Result<A, StoreError>,
) -> Result<A, StoreError> {
    let mut leadership = consensus.leadership();
    let known = leadership.borrow_and_update().clone();
    let replaced = async { leadership.wait_for(|now| *now != known).await.map(drop) };
    tokio::select! {
        biased;
        ended = attempt(known.clone()) => ended,
        _ = replaced => Err(StoreError::InDoubt("the leader changed during the call".to_owned())),
    }
}

pub(super) fn no_leader() -> StoreError {
    StoreError::Unavailable("no server leads the storage group".to_owned())
}

pub(crate) async fn propose_as_leader(member: &StorageMember, batch: Batch) -> Result<Outcomes, StoreError> {
    let proposed = member.consensus()?.propose(Command::BatchV2 { at: clock::now(), batch }).await;
    proposed.map(|(_, outcomes)| outcomes).map_err(|error| match error {
        ProposeError::NotLeader { .. } | ProposeError::Stopped => StoreError::Unavailable(chain(&error)),
        ProposeError::Unknown => StoreError::InDoubt(chain(&error)),
        ProposeError::Failed { message } => StoreError::InDoubt(member.replica.disk_fault(message)),
        // The caller retries: the stall may end, or another server takes over.
        ProposeError::Storage { source } if source.kind() == std::io::ErrorKind::TimedOut => {
            StoreError::Unavailable(member.replica.disk_fault(source))
        }
        ProposeError::Storage { source } => StoreError::NotWritable(member.replica.disk_fault(source)),
        ProposeError::TooLarge { .. } | ProposeError::Encode { .. } => StoreError::TooLarge(chain(&error)),
    })
}

async fn read_embedded(
    consensus: &StorageConsensus,
    (stored, now): (&Storage, Timestamp),
    resource: &Resource,
    read: &Read,
) -> Result<ReadResult, StoreError> {
    match (resource, read) {
        (Resource::Bucket(bucket), Read::Get { key }) => Ok(ReadResult::Entry(stored.get(bucket.id, key, now))),
        (Resource::Bucket(bucket), Read::List { query, wait_ms: 0 }) => stored.list(bucket.id, query, now).map(ReadResult::Page),
        (Resource::Bucket(bucket), Read::List { query, wait_ms }) => {
            watch(consensus, bucket.id, query.clone(), Duration::from_millis(*wait_ms)).await.map(ReadResult::Page)
        }
        (Resource::Topic { settings, .. }, Read::Stats) => Ok(ReadResult::Stats(stored.topic_stats(settings.id, now))),
        _ => Err(store_access::wrong_kind()),
    }
}

/// The time by which keys expire. Writes are judged by the clock of the leader, so reads must not use that of another server.
fn leader_time(consensus: &StorageConsensus) -> Timestamp {
    if consensus.leadership().borrow().is_leading() { clock::now() } else { consensus.state().leader_time() }
}

/// The first page of changes that is not empty, or an empty one after `wait`.
async fn watch(consensus: &StorageConsensus, bucket: u64, mut query: ListQuery, wait: Duration) -> Result<Page, StoreError> {
    let until = Instant::now() + wait.min(STORE_WATCH_ATTEMPT_MAX);
    let mut applied = consensus.applied_index();
    loop {
        applied.mark_unchanged();
        let page = consensus.state().0.list(bucket, &query, leader_time(consensus))?;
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

//! The client of Stores and Queues, for workers and for the API of a server. Joins the calls of many callers into batches, and sends a batch again until a leader has it.
//!
//! Each Store or Queue in a database has batches of its own, so that no other call waits for that database.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
    time::Duration,
};

use antidote::Mutex;
use futures_util::future::join_all;
use model::{
    data_parts::DataKind,
    id::{ComponentId, Name, ObjectId, RevisionNumber},
    limits::BUCKETS_MAX,
    store::Reads,
};
use storage::{
    Entry, KeyValue, ListQuery, Page, StoreError, StoreFuture, check_key,
    command::{Session, Write, Written},
    queue::{NewMessage, TopicStats, Topics},
    wire::{Change, Read, ReadBatch, ReadResult, Target, WriteAnswer, WriteBatch},
};
use tokio::{
    runtime::Handle,
    sync::{Semaphore, mpsc, oneshot},
    time::{Instant, sleep, timeout},
};

use crate::call_queue::{Call, CallQueue, Collected};
use crate::limits::{
    STORE_ATTEMPT_MAX, STORE_CALL_MAX, STORE_LANES, STORE_POLL_EVERY, STORE_QUEUE_MAX, STORE_RETRY_PAUSE, STORE_TRANSIT_PER_MIB,
    STORE_WATCH_ATTEMPT_MAX, STORE_WATCHES_MAX,
};
use crate::store_outages::Outages;

/// Makes one attempt at a server. Dropping the future must be safe.
pub trait StoreTransport: Send + Sync + 'static {
    /// Fails with [`StoreError::InDoubt`] unless it knows that the batch was not applied.
    fn write<'a>(&'a self, batch: &'a WriteBatch) -> StoreFuture<'a, Vec<Result<Vec<Written>, StoreError>>>;

    /// The results of the first requests.
    fn read<'a>(&'a self, batch: &'a ReadBatch) -> StoreFuture<'a, Vec<Result<ReadResult, StoreError>>>;

    /// The same for links with `reads: local`, at a server in this region.
    fn read_local<'a>(&'a self, batch: &'a ReadBatch) -> StoreFuture<'a, Vec<Result<ReadResult, StoreError>>> {
        self.read(batch)
    }
}

/// A Store or a Queue in a database, or none for all that the servers hold.
pub type Backend = Option<(DataKind, ObjectId)>;

type Locate = Box<dyn Fn(&Target) -> Backend + Send + Sync>;

/// Cheap to clone.
#[derive(Clone)]
pub struct StoreClient(Arc<Shared>);

struct Shared {
    transport: Arc<dyn StoreTransport>,
    runtime: Handle,
    locate: OnceLock<Locate>,
    queues: Mutex<BTreeMap<Backend, Arc<Queues>>>,
    watches: Semaphore,
    outages: Outages,
}

/// The calls to one back end. Its lanes end when this is dropped and all are answered.
struct Queues {
    writes: mpsc::Sender<Call<Change, Vec<Written>>>,
    reads: mpsc::Sender<Call<Read, ReadResult>>,
    /// Apart, because the others may wait for a majority.
    local_reads: mpsc::Sender<Call<Read, ReadResult>>,
}

/// One bucket or topic behind a [`StoreClient`].
pub struct TargetClient {
    client: StoreClient,
    target: Arc<Target>,
    session: Option<Session>,
    reads: Reads,
}

/// A link of a component to a Queue.
pub struct QueueLinkClient {
    /// Sends its calls.
    pub client: StoreClient,
    /// The component.
    pub component: ComponentId,
    /// The revision of its app.
    pub revision: RevisionNumber,
    /// The name of the link.
    pub name: Name,
}

impl StoreClient {
    /// Its batches are sent by tasks of the current runtime.
    pub fn new(transport: Arc<dyn StoreTransport>) -> Self {
        let (runtime, watches) = (Handle::current(), Semaphore::new(STORE_WATCHES_MAX));
        Self(Arc::new(Shared {
            transport,
            runtime,
            locate: OnceLock::new(),
            queues: Mutex::default(),
            watches,
            outages: Outages::default(),
        }))
    }

    /// Tells it, once, where each target is. Until then all calls travel together.
    pub fn locate_with(&self, locate: impl Fn(&Target) -> Backend + Send + Sync + 'static) {
        self.0.locate.get_or_init(|| Box::new(locate));
    }

    /// Why a link of `component` has lately failed or hung, after `since` and through no fault of the component.
    pub fn outage_since(&self, component: &ComponentId, since: Instant) -> Option<String> {
        self.0.outages.since(component, since)
    }

    fn queues(&self, target: &Target) -> Arc<Queues> {
        let backend = self.0.locate.get().and_then(|locate| locate(target));
        let mut all = self.0.queues.lock();
        // Most are of deleted Stores then.
        if all.len() > 2 * BUCKETS_MAX {
            all.clear();
        }
        all.entry(backend).or_insert_with(|| Arc::new(self.start_lanes())).clone()
    }

    fn start_lanes(&self) -> Queues {
        let (writes, write_queue) = mpsc::channel(STORE_QUEUE_MAX);
        let (reads, read_queue) = mpsc::channel(STORE_QUEUE_MAX);
        let (local_reads, local_queue) = mpsc::channel(STORE_QUEUE_MAX);
        let transport = self.0.transport.clone();
        // If it fails, calls fail with it.
        self.0.runtime.spawn(async move {
            let write_queue = CallQueue::new(write_queue, Change::size);
            let [read_queue, local_queue] = [read_queue, local_queue].map(|calls| CallQueue::new(calls, |_| (1, 0)));
            let writers = join_all((0..STORE_LANES).map(|_| write_lane(&*transport, &write_queue)));
            let readers = join_all((0..STORE_LANES).map(|_| read_lane(&*transport, &read_queue, Reads::Linearizable)));
            let local_readers = join_all((0..STORE_LANES).map(|_| read_lane(&*transport, &local_queue, Reads::Local)));
            tokio::join!(writers, readers, local_readers);
        });
        Queues { writes, reads, local_reads }
    }

    /// The bucket or topic that `target` names.
    pub fn target(&self, target: Target) -> TargetClient {
        TargetClient { client: self.clone(), target: Arc::new(target), session: None, reads: Reads::Linearizable }
    }
}

impl TargetClient {
    /// For one write that its caller may repeat at any server: it is applied once for each `id`.
    pub fn idempotent(self, id: [u8; 16]) -> Self {
        Self { session: Some(Session { id, sequence: 1 }), ..self }
    }

    /// For a link that says how it reads.
    pub fn with_reads(self, reads: Reads) -> Self {
        Self { reads, ..self }
    }

    async fn read(&self, read: Read) -> Result<ReadResult, StoreError> {
        let queue: fn(&Queues) -> &mpsc::Sender<_> = match self.reads {
            Reads::Linearizable => |queues| &queues.reads,
            Reads::Local => |queues| &queues.local_reads,
        };
        self.call(queue, read).await
    }

    /// Applies `change` at most once.
    ///
    /// # Errors
    /// It was refused, or no leader answered in time.
    pub async fn change(&self, change: Change) -> Result<Vec<Written>, StoreError> {
        change.check()?;
        let Some(session) = self.session else { return self.call(|queues| &queues.writes, change).await };
        let batch = WriteBatch { session, requests: vec![(self.target.clone(), change)] };
        let results = write_batch(&*self.client.0.transport, &batch, Instant::now() + STORE_CALL_MAX).await?;
        results.into_iter().next().unwrap_or_else(|| Err(mismatch()))
    }

    /// The id of the message, and whether its idempotency key was known.
    ///
    /// # Errors
    /// As [`Self::change`].
    pub async fn publish(&self, message: NewMessage) -> Result<(u64, bool), StoreError> {
        match self.change(Change::Publish(message)).await?[..] {
            [Written::Published { id, duplicate }] => Ok((id, duplicate)),
            _ => Err(mismatch()),
        }
    }

    async fn call<Q, A>(&self, queue: fn(&Queues) -> &mpsc::Sender<Call<Q, A>>, request: Q) -> Result<A, StoreError> {
        let (answer, answered) = oneshot::channel();
        let call = Call { request: (self.target.clone(), request), deadline: Instant::now() + STORE_CALL_MAX, answer };
        let queues = self.client.queues(&self.target);
        let exchange = async {
            queue(&queues).send(call).await.map_err(|_| StoreError::Unavailable("this node is shutting down".to_owned()))?;
            answered.await.map_err(|_| StoreError::InDoubt("this node is shutting down".to_owned()))?
        };
        self.client.0.outages.observe(&self.target, exchange).await
    }

    /// One attempt of a list that may wait.
    async fn list_within(&self, query: ListQuery, wait: Duration) -> Result<ReadResult, StoreError> {
        let Some(_permit) = self.client.0.watches.try_acquire().ok().filter(|_| !wait.is_zero()) else {
            sleep(wait.min(STORE_POLL_EVERY)).await;
            return self.read(Read::List { query, wait_ms: 0 }).await;
        };
        let wait = wait.min(STORE_WATCH_ATTEMPT_MAX);
        let batch = ReadBatch { requests: vec![(self.target.clone(), Read::List { query, wait_ms: wait.as_millis() as u64 })] };
        let (results, _) = retry(Instant::now() + STORE_CALL_MAX, wait, || send_reads(&*self.client.0.transport, &batch, self.reads))
            .await
            .map_err(of_read)?;
        results.into_iter().next().unwrap_or_else(|| Err(mismatch()))
    }
}

impl KeyValue for TargetClient {
    fn get(&self, key: String) -> StoreFuture<'_, Option<Entry>> {
        Box::pin(async move {
            check_key(&key)?;
            match self.read(Read::Get { key }).await.map_err(of_read)? {
                ReadResult::Entry(entry) => Ok(entry),
                _ => Err(mismatch()),
            }
        })
    }

    fn get_current(&self, key: String) -> StoreFuture<'_, Option<Entry>> {
        let current = Self { client: self.client.clone(), target: self.target.clone(), session: None, reads: Reads::Linearizable };
        Box::pin(async move { current.get(key).await })
    }

    fn list(&self, mut query: ListQuery, wait: Duration) -> StoreFuture<'_, Page> {
        Box::pin(async move {
            let until = Instant::now() + wait;
            loop {
                let left = until.saturating_duration_since(Instant::now());
                let ReadResult::Page(page) = self.list_within(query.clone(), left).await.map_err(of_read)? else { return Err(mismatch()) };
                if !page.items.is_empty() || query.since.is_none() || Instant::now() >= until {
                    return Ok(page);
                }
                query.since = Some(page.revision);
            }
        })
    }

    fn write(&self, writes: Vec<Write>) -> StoreFuture<'_, Vec<Written>> {
        Box::pin(self.change(Change::Keys(writes)))
    }
}

impl QueueLinkClient {
    fn topic(&self, topic: Name) -> TargetClient {
        self.client.target(Target::QueueLink { component: self.component.clone(), revision: self.revision, name: self.name.clone(), topic })
    }
}

impl Topics for QueueLinkClient {
    fn publish(&self, topic: Name, message: NewMessage) -> StoreFuture<'_, (u64, bool)> {
        Box::pin(async move { self.topic(topic).publish(message).await })
    }

    fn stats(&self, topic: Name) -> StoreFuture<'_, TopicStats> {
        Box::pin(async move {
            match self.topic(topic).read(Read::Stats).await.map_err(of_read)? {
                ReadResult::Stats(stats) => Ok(stats),
                _ => Err(mismatch()),
            }
        })
    }
}

/// A request that is refused after a lost attempt may have been applied by that one: its link, its bucket or its database may have gone in between.
async fn write_batch(transport: &dyn StoreTransport, batch: &WriteBatch, deadline: Instant) -> WriteAnswer {
    let bytes: usize = batch.requests.iter().map(|(_, change)| change.size().1).sum();
    let transit = STORE_TRANSIT_PER_MIB.mul_f64(bytes as f64 / f64::from(1 << 20));
    let (mut results, doubt) = retry(deadline + transit, transit, || transport.write(batch)).await?;
    for result in &mut results {
        if let (Some(doubt), Err(error)) = (&doubt, &result)
            && matches!(
                error,
                StoreError::Denied(_)
                    | StoreError::NotFound(_)
                    | StoreError::DiskFull
                    | StoreError::NotWritable(_)
                    | StoreError::Provider(_)
                    | StoreError::NotOwner(_)
            )
        {
            *result = Err(doubt.clone());
        }
    }
    Ok(results)
}

async fn write_lane(transport: &dyn StoreTransport, queue: &CallQueue<Change, Vec<Written>>) {
    let mut session = Session { id: uuid::Uuid::now_v7().into_bytes(), sequence: 0 };
    while let Some(Collected { requests, answers, deadline }) = queue.collect().await {
        session.sequence += 1;
        let batch = WriteBatch { session, requests };
        match write_batch(transport, &batch, deadline).await {
            Ok(results) => answers.into_iter().zip(results).for_each(|(answer, result)| drop(answer.send(result))),
            Err(error) => answers.into_iter().for_each(|answer| drop(answer.send(Err(error.clone())))),
        }
    }
}

fn send_reads<'a>(
    transport: &'a dyn StoreTransport,
    batch: &'a ReadBatch,
    reads: Reads,
) -> StoreFuture<'a, Vec<Result<ReadResult, StoreError>>> {
    match reads {
        Reads::Linearizable => transport.read(batch),
        Reads::Local => transport.read_local(batch),
    }
}

async fn read_lane(transport: &dyn StoreTransport, queue: &CallQueue<Read, ReadResult>, reads: Reads) {
    while let Some(Collected { requests, mut answers, deadline }) = queue.collect().await {
        let mut batch = ReadBatch { requests };
        while !answers.is_empty() {
            let has_page = batch.requests.iter().any(|(_, read)| matches!(read, Read::List { query, .. } if query.is_bulk()));
            let transit = if has_page { STORE_TRANSIT_PER_MIB } else { Duration::ZERO };
            match retry(deadline + transit, transit, || send_reads(transport, &batch, reads)).await {
                Ok((results, _)) if (1..=answers.len()).contains(&results.len()) => {
                    batch.requests.drain(..results.len());
                    answers.drain(..results.len()).zip(results).for_each(|(answer, result)| drop(answer.send(result)));
                }
                other => {
                    let error = other.err().unwrap_or_else(mismatch);
                    answers.drain(..).for_each(|answer| drop(answer.send(Err(error.clone()))));
                }
            }
        }
    }
}

/// Repeats `attempt` until `deadline` while no leader answers. An attempt may take `wait` longer than usual. Once an attempt may have been applied, only
/// an answer ends the doubt, which is returned with it.
async fn retry<'a, A>(
    deadline: Instant,
    wait: Duration,
    attempt: impl Fn() -> StoreFuture<'a, A>,
) -> Result<(A, Option<StoreError>), StoreError> {
    let mut doubt = None;
    loop {
        let late = |_| StoreError::InDoubt("no majority of the servers answered in time".to_owned());
        let error = match timeout(STORE_ATTEMPT_MAX + wait, attempt()).await.map_err(late).flatten() {
            Ok(answer) => return Ok((answer, doubt)),
            Err(error) => error,
        };
        let is_transient = matches!(error, StoreError::Unavailable(_) | StoreError::InDoubt(_));
        if matches!(error, StoreError::InDoubt(_)) {
            doubt = Some(error.clone());
        }
        if !is_transient || Instant::now() + STORE_RETRY_PAUSE >= deadline {
            return Err(doubt.unwrap_or(error));
        }
        sleep(STORE_RETRY_PAUSE).await;
    }
}

/// A read changes nothing, so it is never in doubt.
fn of_read(error: StoreError) -> StoreError {
    if let StoreError::InDoubt(why) = error { StoreError::Unavailable(why) } else { error }
}

fn mismatch() -> StoreError {
    StoreError::InDoubt("the answer of the server does not match the request".to_owned())
}

#[cfg(test)]
mod tests {
    use model::{id::Name, store::BucketId};

    use super::*;

    /// Fails with the given errors first, and records the session and the size of every attempt. Never answers a batch with a link.
    #[derive(Default)]
    struct Flaky {
        errors: antidote::Mutex<Vec<StoreError>>,
        attempts: antidote::Mutex<Vec<(Session, usize)>>,
        /// The result of each request.
        refusal: antidote::Mutex<Option<StoreError>>,
    }

    impl StoreTransport for Flaky {
        fn write<'a>(&'a self, batch: &'a WriteBatch) -> StoreFuture<'a, Vec<Result<Vec<Written>, StoreError>>> {
            if batch.requests.iter().any(|(target, _)| matches!(**target, Target::Link { .. })) {
                return Box::pin(std::future::pending());
            }
            self.attempts.lock().push((batch.session, batch.requests.len()));
            let error = self.errors.lock().pop();
            let result = self.refusal.lock().clone().map_or(Ok(Vec::new()), Err);
            Box::pin(std::future::ready(error.map_or_else(|| Ok(vec![result; batch.requests.len()]), Err)))
        }

        /// Answers one request at a time, with its key as the value.
        fn read<'a>(&'a self, batch: &'a ReadBatch) -> StoreFuture<'a, Vec<Result<ReadResult, StoreError>>> {
            let Read::Get { key } = batch.requests[0].1.clone() else { panic!("only keys are read") };
            Box::pin(std::future::ready(Ok(vec![Ok(ReadResult::Entry(Some(Entry { value: key.into(), version: 1, expires_at: None })))])))
        }

        /// A copy that has nothing yet.
        fn read_local<'a>(&'a self, _: &'a ReadBatch) -> StoreFuture<'a, Vec<Result<ReadResult, StoreError>>> {
            Box::pin(std::future::ready(Ok(vec![Ok(ReadResult::Entry(None))])))
        }
    }

    /// `errors` are in the order of their attempts.
    fn bucket(mut errors: Vec<StoreError>) -> (TargetClient, Arc<Flaky>) {
        errors.reverse();
        let transport = Arc::new(Flaky { errors: Mutex::new(errors), ..Flaky::default() });
        let client = StoreClient::new(transport.clone());
        (client.target(Target::Bucket(BucketId::parse("a/b", &Name::default_namespace()).unwrap())), transport)
    }

    #[tokio::test]
    async fn sends_waiting_writes_as_one_batch_and_repeats_it_in_the_same_session() {
        let (bucket, transport) = bucket(vec![StoreError::InDoubt(String::new()), StoreError::Unavailable(String::new())]);
        let results = join_all((0..10).map(|_| bucket.write(vec![Write::set("a", "1")]))).await;
        assert!(results.iter().all(Result::is_ok), "{results:?}");
        let attempts = transport.attempts.lock();
        assert_eq!(*attempts, [(attempts[0].0, 10); 3]);
    }

    #[tokio::test]
    async fn a_refusal_does_not_end_the_doubt_of_an_earlier_attempt() {
        let doubt = StoreError::InDoubt("lost".to_owned());
        let (bucket, _) = bucket(vec![doubt.clone(), StoreError::DiskFull, StoreError::DiskFull]);
        assert_eq!(bucket.write(vec![Write::set("a", "1")]).await, Err(doubt));
        assert_eq!(bucket.write(vec![Write::set("a", "1")]).await, Err(StoreError::DiskFull));
    }

    #[tokio::test]
    async fn a_database_that_is_away_does_not_end_the_doubt_either() {
        let (doubt, away) = (StoreError::InDoubt("lost".to_owned()), StoreError::Provider("away".to_owned()));
        let (bucket, transport) = bucket(vec![doubt.clone()]);
        *transport.refusal.lock() = Some(away.clone());
        assert_eq!(bucket.write(vec![Write::set("a", "1")]).await, Err(doubt));
        assert_eq!(bucket.write(vec![Write::set("a", "1")]).await, Err(away));
    }

    #[tokio::test(start_paused = true)]
    async fn a_frozen_database_delays_no_other_store_and_is_known_to_its_user() {
        let ((near, _), begin, component) = (bucket(Vec::new()), Instant::now(), "shop/web".parse::<ComponentId>().unwrap());
        near.client.locate_with(|target| matches!(target, Target::Link { .. }).then(|| (DataKind::Store, "far".parse().unwrap())));
        let far =
            near.client.target(Target::Link { component: component.clone(), revision: RevisionNumber(1), name: "far".parse().unwrap() });
        for _ in 0..=STORE_LANES {
            let write = || vec![Write::set("a", "1")];
            let (far, near) = tokio::join!(
                timeout(Duration::from_millis(1_100), far.write(write())),
                timeout(Duration::from_millis(1), near.write(write()))
            );
            assert!(far.is_err() && near == Ok(Ok(Vec::new())), "{far:?} {near:?}");
        }
        assert!(near.client.outage_since(&component, begin).is_some());
        assert_eq!(near.client.outage_since(&"other/web".parse().unwrap(), begin), None);
        sleep(Duration::from_secs(1)).await;
        assert_eq!(near.client.outage_since(&component, Instant::now()), None);
    }

    #[tokio::test]
    async fn a_compare_and_swap_on_a_local_link_starts_from_the_current_version() {
        let local = bucket(Vec::new()).0.with_reads(Reads::Local);
        assert_eq!(local.get("a".to_owned()).await, Ok(None));
        assert_eq!(local.get_current("a".to_owned()).await.unwrap().map(|entry| entry.version), Some(1));
    }

    #[tokio::test]
    async fn asks_again_for_reads_that_did_not_fit_into_an_answer() {
        let (bucket, _) = bucket(Vec::new());
        let entries = join_all(["a", "b", "c"].map(|key| bucket.get(key.to_owned()))).await;
        assert_eq!(entries.into_iter().map(|entry| entry.unwrap().unwrap().value).collect::<Vec<_>>(), ["a", "b", "c"]);
    }
}

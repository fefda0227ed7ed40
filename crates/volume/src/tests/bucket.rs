//! A bucket of the real state machine, behind a network that delays, loses and repeats messages.

use std::{sync::Arc, time::Duration};

use antidote::Mutex;
use model::id::Timestamp;
use rand::{Rng as _, SeedableRng as _, rngs::SmallRng};
use storage::{
    Entry, KeyValue, ListQuery, Page, Storage, StoreError, StoreFuture, check_writes,
    command::{Batch, BucketSettings, Command, Operation, Session, Write, Written},
};
use tokio::time::sleep;

pub(super) struct Dice(SmallRng);

pub(super) struct TestBucket(Arc<Mutex<State>>);

struct State {
    storage: Storage,
    max_bytes: u64,
    /// `None` for a perfect network.
    faults: Option<Dice>,
    is_down: bool,
    calls: u64,
    batches: u64,
    last_batch_keys: usize,
}

impl Dice {
    pub(super) fn new(seed: u64) -> Self {
        Self(SmallRng::seed_from_u64(seed))
    }

    pub(super) fn below(&mut self, end: u64) -> u64 {
        self.0.next_u64() % end
    }

    pub(super) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len() as u64) as usize]
    }

    /// An offset or a size of up to `blocks` blocks, often at or next to a boundary.
    pub(super) fn size(&mut self, blocks: u64) -> u64 {
        let within = self.below(4_096);
        self.below(blocks) * 4_096 + self.pick(&[0, 0, 1, 4_095, within, within])
    }

    /// Never zero, so that it differs from a hole.
    pub(super) fn data(&mut self, blocks: u64) -> Vec<u8> {
        vec![1 + self.below(255) as u8; 1 + self.size(blocks) as usize]
    }
}

impl TestBucket {
    pub(super) fn new(max_bytes: u64) -> Arc<Self> {
        let state =
            State { storage: Storage::default(), max_bytes, faults: None, is_down: false, calls: 0, batches: 0, last_batch_keys: 0 };
        Arc::new(Self(Arc::new(Mutex::new(state))))
    }

    pub(super) fn add_faults(&self, seed: u64) {
        self.0.lock().faults = Some(Dice::new(seed));
    }

    pub(super) fn set_down(&self, is_down: bool) {
        self.0.lock().is_down = is_down;
    }

    pub(super) fn set_max_bytes(&self, max_bytes: u64) {
        self.0.lock().max_bytes = max_bytes;
    }

    pub(super) fn max_bytes(&self) -> u64 {
        self.0.lock().max_bytes
    }

    pub(super) fn used_bytes(&self) -> u64 {
        self.0.lock().storage.usage(1).bytes
    }

    pub(super) fn calls(&self) -> u64 {
        self.0.lock().calls
    }

    pub(super) fn last_batch_keys(&self) -> usize {
        self.0.lock().last_batch_keys
    }

    pub(super) fn keys(&self) -> Vec<String> {
        let page = self.0.lock().storage.list(1, &ListQuery::default(), Timestamp(0)).unwrap();
        page.items.into_iter().map(|item| item.key).collect()
    }

    pub(super) fn clear(&self) {
        self.0.lock().apply(vec![Write::Clear]).unwrap();
    }

    /// 0 for a perfect network.
    fn roll(&self, end: u64) -> u64 {
        self.0.lock().faults.as_mut().map_or(0, |dice| dice.below(end))
    }

    fn delay(&self, end_ms: u64) -> Duration {
        Duration::from_millis(self.roll(end_ms))
    }

    fn begin_call(&self) -> Result<(), StoreError> {
        self.0.lock().calls += 1;
        let is_refused = self.roll(20) == 1;
        if is_refused || self.0.lock().is_down { Err(StoreError::Unavailable("an outage".to_owned())) } else { Ok(()) }
    }

    async fn read<T>(&self, read: impl FnOnce(&Storage) -> Result<T, StoreError>) -> Result<T, StoreError> {
        self.begin_call()?;
        sleep(self.delay(5)).await;
        let answer = read(&self.0.lock().storage);
        sleep(self.delay(5)).await;
        answer
    }

    /// The request arrives even if its sender has died.
    fn send(&self, writes: Vec<Write>, delay: Duration) -> tokio::task::JoinHandle<Result<Vec<Written>, StoreError>> {
        let state = Arc::clone(&self.0);
        tokio::spawn(async move {
            sleep(delay).await;
            state.lock().apply(writes)
        })
    }
}

impl State {
    fn apply(&mut self, writes: Vec<Write>) -> Result<Vec<Written>, StoreError> {
        self.batches += 1;
        self.last_batch_keys = writes.len();
        let operation = Operation::Write { bucket: BucketSettings { id: 1, ttl_ms: None, max_bytes: self.max_bytes }, writes };
        let batch = Batch { session: Session { id: [0; 16], sequence: self.batches }, operations: vec![(0, operation)] };
        self.storage.apply(&Command::BatchV2 { at: Timestamp(0), batch }).remove(0).1.into_result()
    }
}

impl KeyValue for TestBucket {
    fn get(&self, key: String) -> StoreFuture<'_, Option<Entry>> {
        Box::pin(self.read(move |storage| Ok(storage.get(1, &key, Timestamp(0)))))
    }

    fn list(&self, mut query: ListQuery, _: Duration) -> StoreFuture<'_, Page> {
        // A page may end early.
        query.limit = Some(self.roll(3) as u32 * 2).filter(|limit| *limit > 0).into_iter().chain(query.limit).min();
        Box::pin(self.read(move |storage| storage.list(1, &query, Timestamp(0))))
    }

    fn write(&self, writes: Vec<Write>) -> StoreFuture<'_, Vec<Written>> {
        Box::pin(async move {
            check_writes(&writes).expect("a batch is within the limits of a request");
            self.begin_call()?;
            let fault = self.roll(12);
            if fault == 1 || fault == 2 {
                self.send(writes.clone(), self.delay(300));
            }
            let doubt = Err(StoreError::InDoubt("no answer".to_owned()));
            if fault == 1 {
                return doubt;
            }
            let answer = self.send(writes, self.delay(5)).await.unwrap();
            sleep(self.delay(5)).await;
            if fault == 3 { doubt } else { answer }
        })
    }
}

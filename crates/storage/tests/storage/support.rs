//! A bucket in memory with a clock that tests set.

use std::{sync::Mutex, time::Duration};

use model::id::Timestamp;
use storage::{
    Entry, KeyValue, ListQuery, Page, Storage, StoreError, StoreFuture,
    command::{Batch, BucketSettings, Command, Operation, Outcome, Session, Write, Written},
};

pub const BUCKET: BucketSettings = BucketSettings { id: 7, ttl_ms: None, max_bytes: 64 << 20 };

/// A batch of the session `client` with one request.
pub fn batch(at: u64, (client, sequence): (u8, u64), bucket: BucketSettings, writes: Vec<Write>) -> Command {
    let batch = Batch { session: Session { id: [client; 16], sequence }, operations: vec![(0, Operation::Write { bucket, writes })] };
    Command::Batch { at: Timestamp(at), batch }
}

pub struct Fixture {
    pub storage: Storage,
    pub settings: BucketSettings,
    pub now: u64,
    sequence: u64,
}

impl Fixture {
    pub fn new(settings: BucketSettings) -> Self {
        Self { storage: Storage::default(), settings, now: 1_000, sequence: 0 }
    }

    pub fn write(&mut self, writes: Vec<Write>) -> Result<Vec<Written>, StoreError> {
        storage::check_writes(&writes)?;
        self.sequence += 1;
        match self.storage.apply(&batch(self.now, (0, self.sequence), self.settings, writes)).remove(0).1 {
            Outcome::Written(written) => Ok(written),
            Outcome::Refused(refusal) => Err(StoreError::Refused(refusal)),
        }
    }

    pub fn get(&self, key: &str) -> Option<Entry> {
        self.storage.get(self.settings.id, key, Timestamp(self.now))
    }

    pub fn list(&self, query: &ListQuery) -> Result<Page, StoreError> {
        self.storage.list(self.settings.id, query, Timestamp(self.now))
    }
}

pub struct SharedFixture(pub Mutex<Fixture>);

impl KeyValue for SharedFixture {
    fn get(&self, key: String) -> StoreFuture<'_, Option<Entry>> {
        Box::pin(std::future::ready(Ok(self.0.lock().unwrap().get(&key))))
    }

    fn list(&self, query: ListQuery, _: Duration) -> StoreFuture<'_, Page> {
        Box::pin(std::future::ready(self.0.lock().unwrap().list(&query)))
    }

    fn write(&self, writes: Vec<Write>) -> StoreFuture<'_, Vec<Written>> {
        Box::pin(std::future::ready(self.0.lock().unwrap().write(writes)))
    }
}

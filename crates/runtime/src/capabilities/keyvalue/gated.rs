//! A bucket of a program with a Volume. Each call first waits at the gate.

use std::{sync::Arc, time::Duration};

use storage::{
    Entry, KeyValue, ListQuery, Page, StoreError, StoreFuture,
    command::{Write, Written},
};
use volume::Volume;

pub(super) struct GatedBucket {
    pub(super) bucket: Arc<dyn KeyValue>,
    pub(super) volume: Volume,
}

impl GatedBucket {
    fn call<'a, T>(&'a self, call: impl FnOnce(&'a dyn KeyValue) -> StoreFuture<'a, T> + Send + 'a) -> StoreFuture<'a, T> {
        Box::pin(async move {
            self.volume.commit().await.map_err(|loss| StoreError::Unavailable(loss.to_string()))?;
            call(&*self.bucket).await
        })
    }
}

impl KeyValue for GatedBucket {
    fn get(&self, key: String) -> StoreFuture<'_, Option<Entry>> {
        self.call(|bucket| bucket.get(key))
    }

    fn get_current(&self, key: String) -> StoreFuture<'_, Option<Entry>> {
        self.call(|bucket| bucket.get_current(key))
    }

    fn list(&self, query: ListQuery, wait: Duration) -> StoreFuture<'_, Page> {
        self.call(move |bucket| bucket.list(query, wait))
    }

    fn write(&self, writes: Vec<Write>) -> StoreFuture<'_, Vec<Written>> {
        self.call(|bucket| bucket.write(writes))
    }
}

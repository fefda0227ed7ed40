//! A bucket of a program with a Volume. Each call first waits at the gate.

use std::{sync::Arc, time::Duration};

use storage::{
    Entry, KeyValue, ListQuery, Page, StoreError, StoreFuture, check_key, check_writes,
    command::{Write, Written},
};
use volume::Volume;

pub(super) struct GatedBucket {
    pub(super) bucket: Arc<dyn KeyValue>,
    pub(super) volume: Volume,
}

impl GatedBucket {
    /// A call with oversized arguments fails at once, so that they take no memory at the gate.
    fn call<'a, T: Send + 'a>(
        &'a self,
        checked: Result<(), StoreError>,
        call: impl FnOnce(&'a dyn KeyValue) -> StoreFuture<'a, T> + Send + 'a,
    ) -> StoreFuture<'a, T> {
        if let Err(error) = checked {
            return Box::pin(std::future::ready(Err(error)));
        }
        Box::pin(async move {
            self.volume.commit().await.map_err(|loss| StoreError::Unavailable(loss.to_string()))?;
            call(&*self.bucket).await
        })
    }
}

impl KeyValue for GatedBucket {
    fn get(&self, key: String) -> StoreFuture<'_, Option<Entry>> {
        self.call(check_key(&key), |bucket| bucket.get(key))
    }

    fn get_current(&self, key: String) -> StoreFuture<'_, Option<Entry>> {
        self.call(check_key(&key), |bucket| bucket.get_current(key))
    }

    fn list(&self, query: ListQuery, wait: Duration) -> StoreFuture<'_, Page> {
        self.call(Ok(()), move |bucket| bucket.list(query, wait))
    }

    fn write(&self, writes: Vec<Write>) -> StoreFuture<'_, Vec<Written>> {
        self.call(check_writes(&writes), |bucket| bucket.write(writes))
    }
}

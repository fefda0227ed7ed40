//! Key-value calls with more data than the host copies.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use runtime::{ProgramConfig, SandboxError};
use storage::{
    Entry, KeyValue, ListQuery, Page, StoreError, StoreFuture,
    command::{Write, Written},
};

use crate::support::{TestRuntime, config, fetch};

/// An empty bucket that counts writes.
#[derive(Default)]
struct CountedWrites(AtomicUsize);

impl KeyValue for CountedWrites {
    fn get(&self, _: String) -> StoreFuture<'_, Option<Entry>> {
        Box::pin(async { Ok(None) })
    }

    fn list(&self, _: ListQuery, _: Duration) -> StoreFuture<'_, Page> {
        Box::pin(async { Err(StoreError::Invalid("it has no keys".to_owned())) })
    }

    fn write(&self, writes: Vec<Write>) -> StoreFuture<'_, Vec<Written>> {
        self.0.fetch_add(writes.len(), Relaxed);
        Box::pin(async { Ok(Vec::new()) })
    }
}

#[tokio::test]
async fn set_many_above_the_limit_is_an_error_and_writes_nothing() {
    let bench = TestRuntime::new();
    let check = async |pairs: usize, value_bytes: usize, is_error: bool| {
        let guest = include_str!("set_many.wat")
            .replace("PAIRS", &pairs.to_string())
            .replace("VALUE_BYTES", &value_bytes.to_string())
            .replace("IS_ERROR", &u8::from(is_error).to_string());
        let bucket = Arc::new(CountedWrites::default());
        let buckets = [("default".parse().unwrap(), Arc::clone(&bucket) as Arc<dyn KeyValue>)].into();
        let program = bench.program_from_wat_with(&guest, ProgramConfig { buckets, ..config() });
        assert_eq!(fetch(&program, "/").await, Err(SandboxError::NoResponse), "{pairs} of {value_bytes} bytes");
        assert_eq!(bucket.0.load(Relaxed), if is_error { 0 } else { pairs });
    };
    check(3, 600_000, false).await;
    check(4, 600_000, true).await;
    check(1, 3_000_000, true).await;
    check(50_000, 1, true).await;
}

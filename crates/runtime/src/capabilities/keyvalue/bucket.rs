//! An open bucket, with the operations that all key-value interfaces share.

use std::{sync::Arc, time::Duration};

use futures_util::future::try_join_all;
use storage::{
    Entry, KeyValue, ListQuery, StoreError,
    command::{Condition, Write, Written},
    limits::{VALUE_BYTES_MAX, WRITES_MAX},
};

use crate::limits::{KEY_VALUE_CURSORS_MAX, KEY_VALUE_READS_AT_ONCE, KEY_VALUE_RESULT_BYTES_MAX};

/// The resource of a guest.
pub(super) struct Bucket {
    store: Arc<dyn KeyValue>,
    /// The keys behind the numeric cursors of the older draft, newest last.
    cursors: Vec<(u64, String)>,
}

/// A bucket outside of the resource table, for the time of a call.
#[derive(Clone)]
pub(super) struct BucketHandle(Arc<dyn KeyValue>);

impl Bucket {
    pub(super) fn new(store: Arc<dyn KeyValue>) -> Self {
        Self { store, cursors: Vec::new() }
    }

    pub(super) fn handle(&self) -> BucketHandle {
        BucketHandle(Arc::clone(&self.store))
    }

    pub(super) fn number_cursor(&mut self, key: String) -> u64 {
        let number = self.cursors.last().map_or(1, |(last, _)| last + 1);
        self.cursors.push((number, key));
        self.cursors.drain(..self.cursors.len().saturating_sub(KEY_VALUE_CURSORS_MAX));
        number
    }

    /// 0 is the beginning.
    pub(super) fn cursor(&self, number: Option<u64>) -> Result<Option<String>, StoreError> {
        let Some(number) = number.filter(|number| *number != 0) else { return Ok(None) };
        let key = self.cursors.iter().find(|(known, _)| *known == number).map(|(_, key)| Some(key.clone()));
        key.ok_or_else(|| StoreError::Invalid("a cursor is valid only for the open bucket that has just returned it".to_owned()))
    }
}

impl BucketHandle {
    /// For a compare-and-swap, which would fail with an older version.
    pub(super) async fn entry(self, key: String) -> Result<Option<Entry>, StoreError> {
        self.0.get_current(key).await
    }

    pub(super) async fn get<E: From<StoreError>>(self, key: String) -> Result<Option<Vec<u8>>, E> {
        Ok(self.0.get(key).await?.map(|entry| entry.value.into()))
    }

    pub(super) async fn exists<E: From<StoreError>>(self, key: String) -> Result<bool, E> {
        Ok(self.0.get(key).await?.is_some())
    }

    pub(super) async fn write<E: From<StoreError>>(self, write: Write) -> Result<(), E> {
        self.0.write(vec![write]).await?;
        Ok(())
    }

    pub(super) async fn add(self, key: String, delta: i64) -> Result<i64, StoreError> {
        match self.0.write(vec![Write::Add { key, delta, ttl_ms: None, condition: Condition::Always }]).await?.as_slice() {
            [Written::Added { sum, .. }] => Ok(*sum),
            _ => Err(StoreError::InDoubt("the response does not contain the incremented value".to_owned())),
        }
    }

    /// A page of keys, and the cursor of the next one.
    pub(super) async fn keys(self, cursor: Option<String>) -> Result<(Vec<String>, Option<String>), StoreError> {
        if let Some(cursor) = cursor.as_deref().filter(|cursor| !cursor.is_empty()) {
            storage::check_key(cursor)?;
        }
        let page = self.0.list(ListQuery { cursor, ..ListQuery::default() }, Duration::ZERO).await?;
        Ok((page.items.into_iter().map(|item| item.key).collect(), page.cursor))
    }

    pub(super) async fn all_keys<E: From<StoreError>>(self) -> Result<Vec<String>, E> {
        let mut all = Vec::new();
        let mut bytes = 0;
        let mut cursor = None;
        loop {
            let (keys, next) = self.clone().keys(cursor).await?;
            bytes += keys.iter().map(|key| key.len() + size_of::<String>()).sum::<usize>();
            check_result_size(bytes)?;
            all.extend(keys);
            cursor = next;
            if cursor.is_none() {
                return Ok(all);
            }
        }
    }

    pub(super) async fn get_many(self, keys: Vec<String>) -> Result<Vec<(String, Option<Vec<u8>>)>, StoreError> {
        let mut values: Vec<Option<Vec<u8>>> = Vec::new();
        let mut bytes = 0;
        for keys in keys.chunks(KEY_VALUE_READS_AT_ONCE) {
            let entries = try_join_all(keys.iter().map(|key| self.0.get(key.clone()))).await?;
            bytes += entries.iter().flatten().map(|entry| entry.value.len()).sum::<usize>();
            check_result_size(bytes)?;
            values.extend(entries.into_iter().map(|entry| entry.map(|entry| entry.value.into())));
        }
        Ok(keys.into_iter().zip(values).collect())
    }

    /// Writes in as many requests as the limits require. The interfaces do not promise that a batch is atomic.
    pub(super) async fn write_many<E: From<StoreError>>(self, writes: Vec<Write>) -> Result<(), E> {
        let mut request = Vec::new();
        let mut bytes = 0;
        for write in writes {
            if !request.is_empty() && (request.len() == WRITES_MAX || bytes + write.value_bytes() > VALUE_BYTES_MAX) {
                self.0.write(std::mem::take(&mut request)).await?;
                bytes = 0;
            }
            bytes += write.value_bytes();
            request.push(write);
        }
        if !request.is_empty() {
            self.0.write(request).await?;
        }
        Ok(())
    }
}

fn check_result_size(bytes: usize) -> Result<(), StoreError> {
    match bytes {
        0..=KEY_VALUE_RESULT_BYTES_MAX => Ok(()),
        _ => Err(StoreError::TooLarge(format!("one call returns at most {KEY_VALUE_RESULT_BYTES_MAX} bytes"))),
    }
}

/// The text of an error for a guest, whose interface has no place for the code and the remedy.
pub(super) fn error_text(error: &StoreError) -> String {
    match error.help().as_str() {
        "" => format!("{}: {error}", error.code()),
        help => format!("{}: {error}; {help}", error.code()),
    }
}

//! One bucket: its entries by key, by version and by expiry.

use std::{ops::Bound, sync::Arc};

use bytes::Bytes;
use model::id::Timestamp;
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};

use crate::{
    command::{Condition, Refusal, Write, Written, add_to},
    keyvalue::{Entry, Item, ListQuery, Page},
    limits::{ENTRY_OVERHEAD_BYTES, PAGE_BYTES, PAGE_ITEMS_MAX, PAGE_SCAN_MAX, TOMBSTONE_BYTES_MAX},
};

/// Clones share their data.
#[derive(Clone, Default)]
pub(crate) struct Bucket {
    pub(crate) entries: RedBlackTreeMapSync<Arc<str>, Entry>,
    /// The key of each entry and each tombstone, by version.
    changes: RedBlackTreeMapSync<u64, Arc<str>>,
    /// The versions of deletions.
    tombstones: RedBlackTreeSetSync<u64>,
    /// Expiry and version of the entries that have a time to live.
    expiries: RedBlackTreeSetSync<(Timestamp, u64)>,
    /// Deletions up to this version may be forgotten.
    pub(crate) compacted: u64,
    bytes: u64,
    tombstone_bytes: u64,
    /// Sum of the checksums of all entries.
    pub(crate) checksum: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct BucketUsage {
    pub keys: u64,
    /// As counted against `maxBytes`.
    pub bytes: u64,
}

/// What a write needs beside its bucket.
pub(crate) struct WriteContext<'a> {
    pub(crate) at: Timestamp,
    pub(crate) ttl_ms: Option<u64>,
    /// The last version that was given out.
    pub(crate) revision: &'a mut u64,
}

impl WriteContext<'_> {
    fn next_version(&mut self) -> u64 {
        *self.revision += 1;
        *self.revision
    }

    fn expiry(&self, own_ms: Option<u64>) -> Option<Timestamp> {
        own_ms.into_iter().chain(self.ttl_ms).min().map(|ttl_ms| Timestamp(self.at.0.saturating_add(ttl_ms)))
    }
}

impl Bucket {
    /// An empty bucket that knows no deletions up to the version `compacted`.
    pub(crate) fn empty_since(compacted: u64) -> Self {
        Self { compacted, ..Self::default() }
    }

    pub(crate) fn usage(&self) -> BucketUsage {
        BucketUsage { keys: self.entries.size() as u64, bytes: self.bytes }
    }

    pub(crate) fn get(&self, key: &str, now: Timestamp) -> Option<&Entry> {
        self.entries.get(key).filter(|entry| is_live(entry, now))
    }

    pub(crate) fn write(&mut self, write: &Write, context: &mut WriteContext<'_>) -> Result<Written, Refusal> {
        match write {
            Write::Set { key, value, ttl_ms, condition } => {
                let created = self.check(key, *condition, context.at)?.is_none();
                let version = context.next_version();
                self.insert(key, Entry { value: value.clone(), version, expires_at: context.expiry(*ttl_ms) });
                Ok(Written::Set { version, created })
            }
            Write::Delete { key, condition } => {
                let existed = self.check(key, *condition, context.at)?.is_some();
                if let Some(key) = self.remove(key) {
                    self.add_tombstone(key, context.next_version());
                }
                Ok(Written::Deleted { existed })
            }
            Write::Add { key, delta, ttl_ms, condition } => {
                let before = self.check(key, *condition, context.at)?;
                let sum = add_to(before.map(|entry| &*entry.value), *delta)?;
                let expires_at = before.map_or(context.expiry(*ttl_ms), |entry| entry.expires_at);
                let version = context.next_version();
                self.insert(key, Entry { value: Bytes::from(sum.to_string()), version, expires_at });
                Ok(Written::Added { version, sum })
            }
            Write::Clear => {
                let keys = self.usage().keys;
                *self = Self::empty_since(context.next_version());
                Ok(Written::Cleared { keys })
            }
        }
    }

    /// The live entry of `key`, if `condition` holds for it.
    fn check(&self, key: &str, condition: Condition, now: Timestamp) -> Result<Option<&Entry>, Refusal> {
        let entry = self.get(key, now);
        condition.check(entry.map(|entry| entry.version)).map(|()| entry)
    }

    pub(crate) fn insert(&mut self, key: &str, entry: Entry) {
        let key = self.unindex(key).unwrap_or_else(|| key.into());
        self.bytes += entry_bytes(&key, &entry);
        self.checksum = self.checksum.wrapping_add(checksum(&key, &entry));
        self.changes.insert_mut(entry.version, key.clone());
        if let Some(at) = entry.expires_at {
            self.expiries.insert_mut((at, entry.version));
        }
        self.entries.insert_mut(key, entry);
    }

    fn remove(&mut self, key: &str) -> Option<Arc<str>> {
        let key = self.unindex(key)?;
        self.entries.remove_mut(&key);
        Some(key)
    }

    /// Returns false if it is empty. Leaves no tombstone.
    pub(crate) fn remove_first(&mut self) -> bool {
        self.entries.first().map(|(key, _)| key.clone()).and_then(|key| self.remove(&key)).is_some()
    }

    /// Takes the entry of `key` out of the sums and indexes, and returns the stored key.
    fn unindex(&mut self, key: &str) -> Option<Arc<str>> {
        let (key, entry) = self.entries.get_key_value(key)?;
        self.bytes -= entry_bytes(key, entry);
        self.checksum = self.checksum.wrapping_sub(checksum(key, entry));
        self.changes.remove_mut(&entry.version);
        if let Some(at) = entry.expires_at {
            self.expiries.remove_mut(&(at, entry.version));
        }
        Some(key.clone())
    }

    /// Records a deletion, and forgets the oldest ones beyond the limit.
    pub(crate) fn add_tombstone(&mut self, key: Arc<str>, version: u64) {
        self.tombstone_bytes += key.len() as u64 + ENTRY_OVERHEAD_BYTES;
        self.changes.insert_mut(version, key);
        self.tombstones.insert_mut(version);
        while self.tombstone_bytes > TOMBSTONE_BYTES_MAX {
            let oldest = *self.tombstones.first().expect("their bytes are counted");
            self.tombstone_bytes -= self.changes[&oldest].len() as u64 + ENTRY_OVERHEAD_BYTES;
            self.tombstones.remove_mut(&oldest);
            self.changes.remove_mut(&oldest);
            self.compacted = oldest;
        }
    }

    /// Oldest first.
    pub(crate) fn tombstones(&self) -> impl Iterator<Item = (&str, u64)> {
        self.tombstones.iter().map(|version| (&*self.changes[version], *version))
    }

    pub(crate) fn next_expiry(&self) -> Option<Timestamp> {
        self.expiries.first().map(|(at, _)| *at)
    }

    /// Removes the entry that expires first, if it has expired at `now`.
    pub(crate) fn expire_one(&mut self, now: Timestamp, revision: &mut u64) -> bool {
        let Some((_, version)) = self.expiries.first().filter(|(at, _)| *at <= now) else { return false };
        let key = self.changes[version].clone();
        self.remove(&key);
        *revision += 1;
        self.add_tombstone(key, *revision);
        true
    }

    /// A page of keys in order.
    pub(crate) fn keys(&self, query: &ListQuery, now: Timestamp, revision: u64) -> Page {
        let from = match query.cursor.as_deref() {
            Some(cursor) if cursor >= query.prefix.as_str() => Bound::Excluded(cursor),
            _ => Bound::Included(query.prefix.as_str()),
        };
        let mut entries = self.entries.range::<str, _>((from, Bound::Unbounded)).take_while(|(key, _)| key.starts_with(&query.prefix));
        let mut page = PageBuilder::new(query);
        while let Some((key, entry)) = entries.next() {
            if page.add(is_live(entry, now).then(|| item(key, entry, query))) {
                return Page { items: page.items, cursor: entries.next().map(|_| key.to_string()), revision };
            }
        }
        Page { items: page.items, cursor: None, revision }
    }

    /// A page of the changes after `since`. A key that was set several times appears with its last value only.
    pub(crate) fn changes(&self, since: u64, query: &ListQuery, now: Timestamp, revision: u64) -> Page {
        let mut page = PageBuilder::new(query);
        for (version, key) in self.changes.range((Bound::Excluded(since), Bound::Unbounded)) {
            let change = match self.entries.get(key).filter(|entry| entry.version == *version) {
                _ if !key.starts_with(&query.prefix) => None,
                Some(entry) => is_live(entry, now).then(|| item(key, entry, query)),
                None => Some(Item { key: key.to_string(), version: *version, size: None, expires_at: None, value: None }),
            };
            if page.add(change) {
                return Page { items: page.items, cursor: None, revision: *version };
            }
        }
        Page { items: page.items, cursor: None, revision }
    }
}

struct PageBuilder {
    items: Vec<Item>,
    items_max: usize,
    bytes: usize,
    scanned: usize,
}

impl PageBuilder {
    fn new(query: &ListQuery) -> Self {
        let items_max = query.limit.map_or(PAGE_ITEMS_MAX, |limit| (limit as usize).min(PAGE_ITEMS_MAX));
        Self { items: Vec::new(), items_max, bytes: 0, scanned: 0 }
    }

    /// Counts an examined entry, and returns whether the page is full.
    fn add(&mut self, item: Option<Item>) -> bool {
        self.scanned += 1;
        self.bytes += item.as_ref().map_or(0, Item::bytes);
        self.items.extend(item);
        self.items.len() >= self.items_max || self.bytes >= PAGE_BYTES || self.scanned >= PAGE_SCAN_MAX
    }
}

fn item(key: &str, entry: &Entry, query: &ListQuery) -> Item {
    let value = query.with_values.then(|| entry.value.clone());
    Item { key: key.to_owned(), version: entry.version, size: Some(entry.value.len() as u64), expires_at: entry.expires_at, value }
}

fn is_live(entry: &Entry, now: Timestamp) -> bool {
    entry.expires_at.is_none_or(|at| now < at)
}

fn entry_bytes(key: &str, entry: &Entry) -> u64 {
    (key.len() + entry.value.len()) as u64 + ENTRY_OVERHEAD_BYTES
}

/// Part of the format.
fn checksum(key: &str, entry: &Entry) -> u64 {
    let head = [entry.version, entry.expires_at.map_or(0, |at| at.0)].map(u64::to_le_bytes);
    let of_key = crc32c::crc32c_append(crc32c::crc32c(head.as_flattened()), key.as_bytes());
    u64::from(of_key) << 32 | u64::from(crc32c::crc32c_append(of_key, &entry.value))
}

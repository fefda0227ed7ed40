//! The keys of a bucket that one transaction touches: read under its lock, changed in memory, and written back together.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use storage::{
    command::{BucketSettings, Refusal, Write, Written, add_to},
    limits::ENTRY_OVERHEAD_BYTES,
};
use tokio_postgres::Row;

use crate::{
    part::{Head, Part, space},
    statement::{Statement, delete_found, key, look_up, number, optional_number, signed, sql},
};

pub(crate) struct Bucket {
    head: Head,
    now_us: u64,
    /// As they are in the database.
    stored: BTreeMap<String, Slot>,
    changes: Changes,
}

#[derive(Default)]
struct Changes {
    /// None for a deleted key.
    entries: BTreeMap<String, Option<Slot>>,
    tombstones: Vec<(u64, String)>,
    /// Nothing from before counts.
    is_cleared: bool,
}

#[derive(Clone)]
struct Slot {
    version: u64,
    expires_at: Option<u64>,
    size: u64,
    /// Of a stored key only if something is added to it.
    value: Bytes,
}

/// The writes of one request, which a refusal discards.
struct Draft<'a> {
    bucket: &'a Bucket,
    head: Head,
    changes: Changes,
}

impl Bucket {
    /// Reads what `writes` need.
    pub(crate) fn select<'a>(part: &Part, writes: impl Iterator<Item = &'a Write>) -> Statement {
        let (mut keys, mut numbers) = (BTreeSet::new(), BTreeSet::new());
        for write in writes {
            keys.extend(write.key());
            numbers.extend(write.key().filter(|_| matches!(write, Write::Add { .. })));
        }
        let text = concat!(
            "SELECT key, version, expires_at, octet_length(value)::bigint AS size, CASE WHEN key = ANY($4) THEN value END AS value FROM ",
            look_up!("entries", "key", "$3", "space = ", space!())
        );
        let bytes = |keys: BTreeSet<&str>| keys.into_iter().map(|key| key.as_bytes().to_vec()).collect::<Vec<_>>();
        part.sql(text).with(bytes(keys)).with(bytes(numbers))
    }

    /// `head` was read under its lock.
    pub(crate) fn new(mut head: Head, rows: &[Row], now_us: u64) -> Self {
        // The database went back to a backup. Watches have seen changes that are gone, and must list again.
        if head.revision < head.watermark {
            head.revision = head.watermark.max(now_us) + 1;
            head.compacted = head.revision;
        }
        let slot = |row: &Row| Slot {
            version: number(row, "version"),
            expires_at: optional_number(row, "expires_at"),
            size: number(row, "size"),
            value: row.get::<_, Option<Vec<u8>>>("value").unwrap_or_default().into(),
        };
        Self { head, now_us, stored: rows.iter().map(|row| (key(row), slot(row))).collect(), changes: Changes::default() }
    }

    /// Applies all writes or none.
    pub(crate) fn write(&mut self, settings: BucketSettings, writes: &[Write]) -> Result<Vec<Written>, Refusal> {
        let mut draft = Draft { bucket: self, head: self.head.clone(), changes: Changes::default() };
        let written = writes.iter().map(|write| draft.write(write, settings.ttl_ms)).collect::<Result<_, _>>()?;
        let Draft { head, changes, .. } = draft;
        // A bucket above a lowered limit still accepts writes that do not make it larger.
        if head.bytes > settings.max_bytes.max(self.head.bytes) {
            return Err(Refusal::BucketFull { needed_bytes: head.bytes, max_bytes: settings.max_bytes });
        }
        self.head = head;
        if changes.is_cleared {
            self.changes = changes;
        } else {
            self.changes.entries.extend(changes.entries);
            self.changes.tombstones.extend(changes.tombstones);
        }
        Ok(written)
    }

    /// Returns whether anything has changed.
    pub(crate) fn store(self, statements: &mut Vec<Statement>) -> bool {
        let Changes { entries, tombstones, is_cleared } = self.changes;
        let space = self.head.space();
        let set: Vec<(&String, &Slot)> = entries.iter().filter_map(|(key, slot)| Some((key, slot.as_ref()?))).collect();
        if !set.is_empty() {
            let text = "INSERT INTO shoal.entries SELECT $1, * FROM unnest($2, $3, $4, $5) ON CONFLICT (space, key) \
                        DO UPDATE SET version = excluded.version, expires_at = excluded.expires_at, value = excluded.value";
            let insert = sql(text).with(space).column(&set, |(key, _)| key.as_bytes().to_vec());
            let insert = insert.column(&set, |(_, slot)| signed(slot.version)).column(&set, |(_, slot)| slot.expires_at.map(signed));
            statements.push(insert.column(&set, |(_, slot)| slot.value.to_vec()));
        }
        if !tombstones.is_empty() {
            let deleted: Vec<Vec<u8>> = entries.iter().filter(|(_, slot)| slot.is_none()).map(|(key, _)| key.as_bytes().to_vec()).collect();
            statements.push(sql(delete_found!("entries", "key", "$2", "space = $1")).with(space).with(deleted));
            let insert = sql("INSERT INTO shoal.tombstones SELECT $1, * FROM unnest($2, $3)").with(space);
            let insert = insert.column(&tombstones, |(version, _)| signed(*version));
            statements.push(insert.column(&tombstones, |(_, key)| key.as_bytes().to_vec()));
        }
        let has_changed = is_cleared || !entries.is_empty();
        if has_changed {
            self.head.store(statements);
        }
        has_changed
    }
}

impl Draft<'_> {
    fn write(&mut self, write: &Write, bucket_ttl_ms: Option<u64>) -> Result<Written, Refusal> {
        let now = self.bucket.now_us / 1_000;
        let expiry = |own_ms: Option<u64>| own_ms.into_iter().chain(bucket_ttl_ms).min().map(|ttl_ms| now.saturating_add(ttl_ms));
        let live = write.key().and_then(|key| self.slot(key)).filter(|slot| slot.expires_at.is_none_or(|at| now < at)).cloned();
        let found = live.as_ref().map(|slot| slot.version);
        match write {
            Write::Set { key, value, ttl_ms, condition } => {
                condition.check(found)?;
                Ok(Written::Set { version: self.set(key, value.clone(), expiry(*ttl_ms)), created: found.is_none() })
            }
            Write::Delete { key, condition } => {
                condition.check(found)?;
                if self.remove(key) {
                    let version = self.next_version();
                    self.changes.tombstones.push((version, key.clone()));
                }
                Ok(Written::Deleted { existed: found.is_some() })
            }
            Write::Add { key, delta, ttl_ms, condition } => {
                condition.check(found)?;
                let sum = add_to(live.as_ref().map(|slot| &*slot.value), *delta)?;
                let expires_at = live.map_or(expiry(*ttl_ms), |slot| slot.expires_at);
                Ok(Written::Added { version: self.set(key, sum.to_string().into(), expires_at), sum })
            }
            Write::Clear => {
                let keys = self.head.items;
                self.head.empty();
                self.head.compacted = self.next_version();
                self.changes = Changes { is_cleared: true, ..Changes::default() };
                Ok(Written::Cleared { keys })
            }
        }
    }

    /// Also one that has expired.
    fn slot(&self, key: &str) -> Option<&Slot> {
        for changes in [&self.changes, &self.bucket.changes] {
            match changes.entries.get(key) {
                Some(slot) => return slot.as_ref(),
                None if changes.is_cleared => return None,
                None => {}
            }
        }
        self.bucket.stored.get(key)
    }

    /// Never below the time, so that a database that went back to a backup gives out no version twice.
    fn next_version(&mut self) -> u64 {
        self.head.revision = (self.head.revision + 1).max(self.bucket.now_us);
        self.head.revision
    }

    fn set(&mut self, key: &str, value: Bytes, expires_at: Option<u64>) -> u64 {
        self.remove(key);
        let (version, size) = (self.next_version(), value.len() as u64);
        self.head.items += 1;
        self.head.bytes += entry_bytes(key, size);
        self.changes.entries.insert(key.to_owned(), Some(Slot { version, expires_at, size, value }));
        version
    }

    fn remove(&mut self, key: &str) -> bool {
        let Some(size) = self.slot(key).map(|slot| slot.size) else { return false };
        self.head.items = self.head.items.saturating_sub(1);
        self.head.bytes = self.head.bytes.saturating_sub(entry_bytes(key, size));
        self.changes.entries.insert(key.to_owned(), None);
        true
    }
}

fn entry_bytes(key: &str, size: u64) -> u64 {
    key.len() as u64 + size + ENTRY_OVERHEAD_BYTES
}

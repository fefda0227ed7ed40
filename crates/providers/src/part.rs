//! The row that a bucket or a topic has in `shoal.parts`: its owner, its sums, and the lock of its data.

use std::{collections::BTreeMap, time::Duration};

use model::id::Timestamp;
use serde::{Deserialize, Serialize};
use storage::{
    DeclaredAt, StoreError,
    queue::{BulkCounters, FailedStats, TopicCounters},
};
use tokio_postgres::Row;

use crate::{
    database::{Call, Database},
    limits::CALL_MAX,
    statement::{Statement, number, signed, sql},
};

/// A bucket or a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part {
    /// The cluster that declared it. Several may share a database.
    pub origin: [u8; 16],
    /// Its id there.
    pub id: u64,
    /// See [`Part::named`].
    pub name: String,
}

/// The space of the part in the parameters 1 and 2, as a subquery.
macro_rules! space {
    () => {
        "(SELECT space FROM shoal.parts WHERE origin = $1 AND part = $2)"
    };
}

/// The space of the failed messages of a row of `shoal.parts`. See [`Head::failed_space`].
macro_rules! failed_space {
    ($row:literal) => {
        concat!("-((", $row, ".id << 32) + coalesce((", $row, ".topic::json #>> '{failed,generation}')::bigint, 0))")
    };
    () => {
        concat!("(SELECT ", $crate::part::failed_space!("p"), " FROM shoal.parts p WHERE origin = $1 AND part = $2)")
    };
}
pub(crate) use {failed_space, space};

#[derive(Clone)]
pub(crate) struct Head {
    pub(crate) row: i64,
    pub(crate) part: u64,
    /// The space of its data when it was read.
    first_space: i64,
    /// Spaces of failed messages that were purged since.
    purged_spaces: Vec<i64>,
    generation: i64,
    pub(crate) revision: u64,
    /// Above `revision` under the lock only if the database went back in time.
    pub(crate) watermark: u64,
    pub(crate) compacted: u64,
    pub(crate) items: u64,
    pub(crate) bytes: u64,
    /// None for a bucket, and for a topic that was never used.
    pub(crate) topic: Option<TopicState>,
}

/// Stored as JSON: part of the format.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct TopicState {
    pub(crate) last_id: u64,
    pub(crate) retention_ms: Option<u64>,
    pub(crate) max_bytes: u64,
    /// The index of the control plane that the consumers are from.
    pub(crate) configured_as_of: u64,
    pub(crate) counters: TopicCounters,
    pub(crate) bulk_counters: BulkCounters,
    pub(crate) consumers: BTreeMap<String, Backlog>,
    /// Release 0.2 neither writes nor keeps it.
    #[serde(default)]
    pub(crate) declared_at: DeclaredAt,
    #[serde(default)]
    pub(crate) failed: Failed,
}

/// The failed messages of a topic: rows of `shoal.messages` in a space of their own.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Failed {
    generation: i64,
    pub(crate) messages: u64,
    pub(crate) bytes: u64,
    #[serde(default)]
    pub(crate) warned_at: Option<Timestamp>,
}

impl TopicState {
    /// `oldest_at` is not among the sums. The size limit does not depend on it.
    pub(crate) fn failed_stats(&self, oldest_at: Option<Timestamp>) -> FailedStats {
        let Failed { messages, bytes, warned_at, .. } = self.failed;
        FailedStats { messages, bytes, max_bytes: self.max_bytes, oldest_at, warned_at }
    }

    /// For a `change` that may bring the failed messages near their limit.
    pub(crate) fn change_failed(&mut self, change: impl FnOnce(&mut Self)) {
        let before = self.failed_stats(None);
        change(self);
        self.failed.warned_at = self.failed_stats(None).warning_after(before);
    }
}

impl Failed {
    /// Takes one message of `bytes` off the sums.
    pub(crate) fn subtract(&mut self, bytes: u64) {
        (self.messages, self.bytes) = (self.messages.saturating_sub(1), self.bytes.saturating_sub(bytes));
    }
}

/// The rows of a consumer in `shoal.pending`, which are too many to count at each look.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Backlog {
    pub(crate) ready: u64,
    /// Those with a time, whether it has come or not.
    pub(crate) timed: u64,
}

impl Part {
    /// `name` is `[NAMESPACE/]OBJECT/PART`. Its form in the tables is part of the format: data is adopted by it.
    pub fn named(origin: [u8; 16], id: u64, is_topic: bool, name: &str) -> Self {
        Self { origin, id, name: format!("{} `{name}`", if is_topic { "topic" } else { "bucket" }) }
    }

    /// `text` with this part as its parameters 1 and 2.
    pub(crate) fn sql(&self, text: &'static str) -> Statement {
        sql(text).with(self.origin.to_vec()).with(signed(self.id))
    }

    pub(crate) fn select(&self) -> Statement {
        self.sql("SELECT * FROM shoal.parts WHERE origin = $1 AND part = $2")
    }

    /// The error for its `row`, which this cluster does not own.
    pub(crate) fn foreign(&self, row: &Row) -> StoreError {
        let is_lost = row.get::<_, &[u8]>("owner").is_empty();
        let fate = if is_lost { "has disappeared from its database" } else { "belongs to another cluster" };
        StoreError::NotOwner(format!("the data of the {} {fate}", self.name))
    }
}

/// `text` with the origins and the ids of `parts` as its parameters 1 and 2.
pub(crate) fn of_parts(text: &'static str, parts: &[&Part]) -> Statement {
    sql(text).column(parts, |part| part.origin.to_vec()).column(parts, |part| signed(part.id))
}

/// Always in the same order, so that two transactions never wait for each other.
pub(crate) fn lock(parts: &[&Part]) -> Statement {
    let text = "SELECT * FROM shoal.parts WHERE id = ANY(ARRAY(\
                SELECT id FROM shoal.parts WHERE (origin, part) IN (SELECT * FROM unnest($1, $2)))) ORDER BY id FOR UPDATE";
    of_parts(text, parts)
}

impl Head {
    pub(crate) fn space(&self) -> i64 {
        (self.row << 32) + self.generation
    }

    pub(crate) fn failed(&self) -> Failed {
        self.topic.as_ref().map(|topic| topic.failed).unwrap_or_default()
    }

    /// Negative, so that it is no other space.
    pub(crate) fn failed_space(&self) -> i64 {
        -((self.row << 32) + self.failed().generation)
    }

    /// Its keys, or its messages including the failed ones.
    pub(crate) fn all_items(&self) -> u64 {
        self.items + self.failed().messages
    }

    /// As [`Self::empty`], for the failed messages. Returns how many there were.
    pub(crate) fn empty_failed(&mut self) -> u64 {
        let (space, Failed { generation, messages, .. }) = (self.failed_space(), self.failed());
        if let Some(topic) = self.topic.as_mut().filter(|_| messages > 0) {
            topic.failed = Failed { generation: generation + 1, ..Failed::default() };
            self.purged_spaces.push(space);
        }
        messages
    }

    /// Takes no time for the data, which the upkeep removes.
    pub(crate) fn empty(&mut self) {
        (self.generation, self.items, self.bytes) = (self.generation + 1, 0, 0);
    }

    /// Deletes the row, and leaves the data to the upkeep.
    pub(crate) fn remove(&self, statements: &mut Vec<Statement>) {
        statements.push(sql("INSERT INTO shoal.garbage VALUES ($1)").with(self.space()));
        if self.failed().messages > 0 {
            statements.push(sql("INSERT INTO shoal.garbage VALUES ($1)").with(self.failed_space()));
        }
        statements.push(sql("DELETE FROM shoal.parts WHERE id = $1").with(self.row));
    }

    pub(crate) fn store(&self, statements: &mut Vec<Statement>) {
        for space in (self.space() != self.first_space).then_some(&self.first_space).into_iter().chain(&self.purged_spaces) {
            statements.push(sql("INSERT INTO shoal.garbage VALUES ($1)").with(*space));
        }
        let text =
            "UPDATE shoal.parts SET generation = $2, revision = $3, compacted = $4, items = $5, bytes = $6, topic = $7 WHERE id = $1";
        let numbers = [self.revision, self.compacted, self.items, self.bytes].map(signed);
        let update = numbers.into_iter().fold(sql(text).with(self.row).with(self.generation), Statement::with);
        statements.push(update.with(self.topic.as_ref().map(|topic| serde_json::to_string(topic).expect("its keys are text"))));
    }
}

impl Database {
    /// An error if one transaction has held the lock of `part` for `time`.
    pub(crate) fn long_lock(&self, part: &Part, time: Duration) -> Option<StoreError> {
        let transaction = self.stalls.locked_for(part.id, time)?;
        Some(self.failed(&format!("transaction {transaction} keeps the {} locked, or its commit waits for a standby", part.name)))
    }

    pub(crate) fn owns(&self, row: &Row) -> bool {
        row.get::<_, &[u8]>("owner") == self.monitor.dialer.settings.cluster
    }

    pub(crate) fn head(&self, row: &Row) -> Result<Head, StoreError> {
        let topic = row.get::<_, Option<&str>>("topic").map(serde_json::from_str).transpose();
        let key = (row.get::<_, &[u8]>("origin").try_into().unwrap_or_default(), number(row, "part"));
        Ok(Head {
            row: row.get("id"),
            part: number(row, "part"),
            first_space: row.get("space"),
            purged_spaces: Vec::new(),
            generation: row.get("generation"),
            revision: number(row, "revision"),
            watermark: if self.owns(row) { self.watermarks().raise(key, number(row, "revision")) } else { 0 },
            compacted: number(row, "compacted"),
            items: number(row, "items"),
            bytes: number(row, "bytes"),
            topic: topic.map_err(|error| self.failed(&format!("a row of shoal.parts is damaged: {error}")))?,
        })
    }

    /// The head of `part` in `rows`, unless it was never used.
    pub(crate) fn own_head(&self, part: &Part, rows: &[Row]) -> Result<Option<Head>, StoreError> {
        rows.first().map(|row| if self.owns(row) { self.head(row) } else { Err(part.foreign(row)) }).transpose()
    }

    /// Gives `part` its row, so that a restored copy of this cluster cannot take it by writing first.
    ///
    /// # Errors
    /// The database cannot be used.
    pub async fn claim(&self, part: &Part) -> Result<(), StoreError> {
        self.call(CALL_MAX).await?.create(part).await
    }
}

impl Call<'_> {
    /// Gives `part` a row unless it has one. If it had one before, the new row has no owner: an empty bucket must not pass for the lost one.
    /// Outside of a transaction.
    pub(crate) async fn create(&mut self, part: &Part) -> Result<(), StoreError> {
        let is_lost = self.database.watermarks().has((part.origin, part.id));
        let text = "INSERT INTO shoal.parts (origin, part, owner, name) SELECT $1, $2, $3, $4 \
                    WHERE NOT EXISTS (SELECT FROM shoal.parts WHERE origin = $1 AND part = $2) ON CONFLICT DO NOTHING RETURNING id";
        let owner = if is_lost { Vec::new() } else { self.database.cluster() };
        // In a transaction for its time limits: the row may be that of a commit that hangs.
        let is_new = !self.begin(vec![part.sql(text).with(owner).with(part.name.clone())]).await?.rows().is_empty();
        self.commit(Vec::new()).await?;
        if is_new && is_lost {
            tracing::error!(
                part = part.name,
                "data has disappeared from its database; restore it, or continue without it: shoal store adopt"
            );
        }
        Ok(())
    }
}

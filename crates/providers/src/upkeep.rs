//! What is in a database, and the work that one server does for all: consumers, expiry, and deleted data.

use std::collections::BTreeMap;

use model::id::Timestamp;
use storage::{
    BucketUsage, Holding, PartSummary, StoreError, Summary, TopicConfiguration,
    command::{BucketSettings, TopicSettings, Write},
    limits::PAGE_SCAN_MAX,
    queue::{ConsumerStats, FailedStats, TopicStats},
};
use tokio_postgres::Row;

use crate::{
    bucket::Bucket,
    database::{Call, Database},
    inventory::holding,
    limits::{CALL_MAX, LOCKED_MAX, REMOVED_PER_STEP, SESSION_MINUTES, TOMBSTONE_US, UPKEEP_MAX},
    part::{self, Backlog, Head, Part, TopicState, failed_space},
    statement::{Statement, delete_found, key, number, optional_number, signed, sql},
    topic::{Needs, Topic},
};

/// Buckets and topics at one moment. One that was never used is missing.
#[derive(Default)]
pub struct Survey {
    pub summary: Summary,
    /// Those that belong to another cluster, by id.
    pub foreign: BTreeMap<u64, StoreError>,
    /// The others, by id.
    pub holdings: BTreeMap<u64, Holding>,
    /// Those of them that take no writes.
    pub stalled: BTreeMap<u64, StoreError>,
    /// The limits of each topic, and the index that they and its consumers are from.
    configured: BTreeMap<u64, (TopicSettings, u64)>,
}

/// What there is to do.
pub struct Chores {
    /// All that this cluster owns, each with whether something in it has expired.
    pub parts: Vec<(Part, bool)>,
    /// Rows that belong to nothing any more.
    pub has_garbage: bool,
}

/// As a column: when the oldest failed message of the part `p` failed.
macro_rules! oldest_failed {
    () => {
        concat!("(SELECT at FROM shoal.messages WHERE space = ", failed_space!("p"), " ORDER BY id LIMIT 1) AS oldest_failed")
    };
}

/// `xmax` of a row is the last transaction that has locked it. Reading it writes nothing, unlike an attempt to take the lock.
const HEADS: &str = concat!(
    "SELECT *, CASE WHEN xmax = ANY(ARRAY(SELECT transactionid FROM pg_locks WHERE granted)) THEN xmax::text END AS holder, ",
    oldest_failed!(),
    " FROM shoal.parts p WHERE (origin, part) IN (SELECT * FROM unnest($1, $2))"
);

const TIMED_DUE: &str = "SELECT p.part, c.name, (SELECT count(*) FROM (SELECT FROM shoal.pending \
    WHERE space = p.space AND consumer = c.name AND due BETWEEN 1 AND shoal.now_ms() ORDER BY due LIMIT $3) due) AS count \
    FROM shoal.parts p, json_each(p.topic::json -> 'consumers') AS c (name, backlog) \
    WHERE (p.origin, p.part) IN (SELECT * FROM unnest($1, $2)) AND c.backlog ->> 'timed' <> '0'";

const CHORES: &str = concat!(
    "SELECT p.*, shoal.now_ms() AS now, \
    (SELECT at FROM shoal.messages WHERE space = p.space ORDER BY id LIMIT 1) AS oldest, \
    coalesce((SELECT expires_at FROM shoal.entries WHERE space = p.space AND expires_at IS NOT NULL ORDER BY expires_at LIMIT 1) \
    <= shoal.now_ms() \
    OR (SELECT version FROM shoal.tombstones WHERE space = p.space ORDER BY version LIMIT 1) \
    < shoal.now_us() - $2, false) AS has_expired, ",
    oldest_failed!(),
    " FROM shoal.parts p WHERE owner = $1"
);

const HAS_GARBAGE: &str = "SELECT coalesce(EXISTS (SELECT FROM shoal.garbage) \
    OR (SELECT until FROM shoal.recent_keys ORDER BY until LIMIT 1) <= shoal.now_ms() \
    OR (SELECT minute FROM shoal.sessions ORDER BY minute LIMIT 1) < shoal.now_ms() / 60000 - $1, false) AS found";

/// Deletes the backlog of the consumer `$2`, and with `$3` the messages that no other waits for.
const REMOVE_CONSUMER: &str = concat!(
    "WITH freed AS (DELETE FROM shoal.pending WHERE ctid = ANY(ARRAY(\
     SELECT ctid FROM shoal.pending WHERE space = $1 AND consumer = $2 ORDER BY due)) RETURNING id), gone AS (",
    delete_found!(
        "messages",
        "id",
        "ARRAY(SELECT id FROM freed WHERE $3 AND (SELECT id FROM shoal.pending \
         WHERE space = $1 AND id BETWEEN freed.id AND freed.id AND consumer <> $2 ORDER BY id LIMIT 1) IS NULL)",
        "space = $1"
    ),
    " RETURNING bytes) SELECT count(*), sum(bytes)::bigint AS bytes FROM gone"
);

/// Removes up to `$1` rows for which the condition holds. Waits for no other transaction.
macro_rules! remove_some {
    ($table:literal, $condition:literal) => {
        concat!(
            "DELETE FROM shoal.",
            $table,
            " WHERE ctid = ANY(ARRAY(SELECT ctid FROM shoal.",
            $table,
            " WHERE ",
            $condition,
            " LIMIT $1 FOR UPDATE SKIP LOCKED))"
        )
    };
}

impl Survey {
    /// Whether `part` has a row.
    pub fn has(&self, part: &Part) -> bool {
        self.summary.0.contains_key(&part.id) || self.foreign.contains_key(&part.id)
    }

    /// Whether a topic of this cluster has other limits or consumers than these.
    pub fn needs_configuration(&self, TopicConfiguration { settings, consumers, declared_at }: &TopicConfiguration) -> bool {
        let has_them =
            self.holdings.get(&settings.id).is_some_and(|topic| topic.backlogs.keys().eq(consumers) && topic.declared_at == *declared_at);
        !self.foreign.contains_key(&settings.id)
            && self.configured.get(&settings.id).is_none_or(|(known, _)| known != settings || !has_them)
    }

    /// The `as_of` of the last [`Database::configure`] of `topic`.
    pub fn configured_as_of(&self, topic: u64) -> u64 {
        self.configured.get(&topic).map_or(0, |(_, as_of)| *as_of)
    }

    fn add(&mut self, head: Head, row: &Row, timed_due: &[Row]) {
        let mut part = PartSummary { usage: BucketUsage { keys: head.items, bytes: head.bytes }, ..PartSummary::default() };
        if let Some(topic) = head.topic {
            part.failed = failed_stats(&topic, row);
            let stats = |(name, backlog): (String, Backlog)| {
                let row = timed_due.iter().find(|row| number(row, "part") == head.part && row.get::<_, &str>("name") == name);
                let due = row.map_or(0, |row| number(row, "count"));
                (name, ConsumerStats { lag: backlog.ready + due, delayed: backlog.timed.saturating_sub(due) })
            };
            let consumers = topic.consumers.into_iter().map(stats).collect();
            part.stats = TopicStats { messages: head.items, bytes: head.bytes, counters: topic.counters, consumers };
            part.bulk_counters = topic.bulk_counters;
            let settings = TopicSettings { id: head.part, retention_ms: topic.retention_ms, max_bytes: topic.max_bytes };
            self.configured.insert(head.part, (settings, topic.configured_as_of));
        }
        self.summary.0.insert(head.part, part);
    }
}

/// For all of these, see the [crate] for their errors.
impl Database {
    /// Takes time for each of `parts`, not for their data.
    pub async fn survey(&self, parts: &[&Part]) -> Result<Survey, StoreError> {
        let heads = part::of_parts(HEADS, parts);
        let timed_due = part::of_parts(TIMED_DUE, parts).with(PAGE_SCAN_MAX as i64);
        let mut results = self.call(CALL_MAX).await?.read(vec![heads, timed_due]).await?;
        let (heads, timed_due) = (results.rows(), results.rows());
        let mut survey = Survey::default();
        for row in &heads {
            let Some(part) = parts.iter().find(|part| part.id == number(row, "part")) else { continue };
            if !self.owns(row) {
                survey.foreign.insert(part.id, part.foreign(row));
                continue;
            }
            self.stalls.observe_lock(part.id, row.get("holder"));
            let stall = self.long_lock(part, LOCKED_MAX).or_else(|| self.stalls.last_failure(part.id));
            survey.stalled.extend(stall.map(|error| (part.id, error)));
            let head = self.head(row)?;
            survey.holdings.insert(part.id, holding(row, &head));
            survey.add(head, row, &timed_due);
        }
        Ok(survey)
    }

    pub async fn chores(&self) -> Result<Chores, StoreError> {
        let statements = vec![sql(CHORES).with(self.cluster()).with(TOMBSTONE_US), sql(HAS_GARBAGE).with(SESSION_MINUTES)];
        let mut results = self.call(CALL_MAX).await?.read(statements).await?;
        let part = |row: &Row| {
            let topic = row.get::<_, Option<&str>>("topic").and_then(|text| serde_json::from_str(text).ok());
            let has_expired = row.get::<_, bool>("has_expired") || topic.is_some_and(|topic| has_expired_messages(&topic, row));
            let origin = row.get::<_, &[u8]>("origin").try_into().ok()?;
            Some((Part { origin, id: number(row, "part"), name: row.get("name") }, has_expired))
        };
        let parts = results.rows().iter().filter_map(part).collect();
        Ok(Chores { parts, has_garbage: results.rows().first().is_some_and(|row| row.get("found")) })
    }

    /// Sets the limits and the consumers of a topic, unless it has those of a later state than `as_of`. A new consumer gets the messages that the topic
    /// holds. Those of a removed one stay if it was the last.
    pub async fn configure(
        &self,
        part: &Part,
        TopicConfiguration { settings, consumers, declared_at }: &TopicConfiguration,
        as_of: u64,
    ) -> Result<(), StoreError> {
        let mut call = self.call(UPKEEP_MAX).await?;
        call.create(part).await?;
        let Some(mut head) = call.lock_own(part).await? else { return Ok(()) };
        let mut topic = head.topic.take().unwrap_or_default();
        if as_of < topic.configured_as_of {
            return call.commit(Vec::new()).await;
        }
        (topic.retention_ms, topic.configured_as_of) = (settings.retention_ms, as_of);
        topic.change_failed(|topic| topic.max_bytes = settings.max_bytes);
        topic.declared_at = declared_at.clone();
        let had_consumers = !topic.consumers.is_empty();
        for name in consumers {
            if topic.consumers.contains_key(name) {
                continue;
            }
            let text = "WITH added AS (INSERT INTO shoal.pending SELECT space, id, $2, due, 0 FROM shoal.messages WHERE space = $1 RETURNING due) \
                        SELECT count(*) FROM added WHERE due > 0";
            let timed = call.one(sql(text).with(head.space()).with(name.clone())).await?.first().map_or(0, |row| number(row, "count"));
            topic.consumers.insert(name.clone(), Backlog { ready: head.items.saturating_sub(timed), timed });
            topic.bulk_counters.replayed += if had_consumers { head.items } else { 0 };
        }
        let removed: Vec<(String, Backlog)> = topic.consumers.extract_if(.., |name, _| !consumers.contains(name)).collect();
        for (name, backlog) in removed {
            topic.counters.dropped += if consumers.is_empty() { 0 } else { backlog.ready + backlog.timed };
            for gone in call.one(sql(REMOVE_CONSUMER).with(head.space()).with(name).with(!consumers.is_empty())).await? {
                head.items = head.items.saturating_sub(number(&gone, "count"));
                head.bytes = head.bytes.saturating_sub(number(&gone, "bytes"));
            }
        }
        head.topic = Some(topic);
        let mut statements = Vec::new();
        head.store(&mut statements);
        call.commit(statements).await?;
        self.monitor.announce(part.id);
        Ok(())
    }

    /// Removes some of the keys, tombstones or messages of `part` whose time is over.
    pub async fn expire(&self, part: &Part) -> Result<(), StoreError> {
        let mut call = self.call(CALL_MAX).await?;
        let Some(head) = call.lock_own(part).await? else { return Ok(()) };
        let statements =
            if head.topic.is_some() { expire_messages(&mut call, part, head).await? } else { expire_keys(&mut call, head).await? };
        call.commit(statements).await?;
        self.monitor.announce(part.id);
        Ok(())
    }

    /// Deletes a bucket or a topic, and returns how many messages it had.
    pub async fn remove(&self, part: &Part) -> Result<u64, StoreError> {
        let mut call = self.call(CALL_MAX).await?;
        let Some(head) = call.lock_own(part).await? else { return Ok(0) };
        let mut statements = Vec::new();
        head.remove(&mut statements);
        call.commit(statements).await?;
        self.watermarks().forget((part.origin, part.id));
        Ok(if head.topic.is_some() { head.all_items() } else { 0 })
    }

    /// Removes some of the rows that belong to nothing any more.
    pub async fn collect_garbage(&self) -> Result<(), StoreError> {
        let of_spaces = [
            remove_some!("entries", "space = (SELECT min(space) FROM shoal.garbage) ORDER BY key"),
            remove_some!("tombstones", "space = (SELECT min(space) FROM shoal.garbage) ORDER BY version"),
            remove_some!("messages", "space = (SELECT min(space) FROM shoal.garbage) ORDER BY id"),
            remove_some!("pending", "space = (SELECT min(space) FROM shoal.garbage) ORDER BY id"),
            remove_some!("recent_keys", "until <= shoal.now_ms() ORDER BY until"),
        ];
        let mut statements: Vec<Statement> = of_spaces.into_iter().map(|text| sql(text).with(REMOVED_PER_STEP)).collect();
        statements.push(
            sql(remove_some!("sessions", "minute < shoal.now_ms() / 60000 - $2 ORDER BY minute"))
                .with(REMOVED_PER_STEP)
                .with(SESSION_MINUTES),
        );
        statements.push(sql("DELETE FROM shoal.garbage g WHERE space = (SELECT min(space) FROM shoal.garbage) \
             AND (SELECT key FROM shoal.entries WHERE space = g.space ORDER BY key LIMIT 1) IS NULL \
             AND (SELECT version FROM shoal.tombstones WHERE space = g.space ORDER BY version LIMIT 1) IS NULL \
             AND (SELECT id FROM shoal.messages WHERE space = g.space ORDER BY id LIMIT 1) IS NULL \
             AND (SELECT id FROM shoal.pending WHERE space = g.space ORDER BY id LIMIT 1) IS NULL"));
        let mut call = self.call(UPKEEP_MAX).await?;
        call.begin(statements).await?;
        call.commit(Vec::new()).await
    }
}

impl Call<'_> {
    /// Begins a transaction with the lock of `part`. None if it has no row.
    async fn lock_own(&mut self, part: &Part) -> Result<Option<Head>, StoreError> {
        let rows = self.begin(vec![part::lock(&[part])]).await?.rows();
        self.database.own_head(part, &rows)
    }
}

/// `row` has the column of `oldest_failed!`.
fn failed_stats(topic: &TopicState, row: &Row) -> FailedStats {
    topic.failed_stats(optional_number(row, "oldest_failed").map(Timestamp))
}

/// `row` is of [`CHORES`].
fn has_expired_messages(topic: &TopicState, row: &Row) -> bool {
    let failed = failed_stats(topic, row);
    let ends_at = optional_number(row, "oldest").zip(topic.retention_ms).map(|(at, retention_ms)| at.saturating_add(retention_ms));
    let mut ends = ends_at.into_iter().chain(failed.deleted_at().map(|at| at.0));
    ends.any(|at| at <= number(row, "now"))
}

/// Removes some of the failed messages that are too old, or that have to make room.
async fn expire_failed(call: &mut Call<'_>, head: &mut Head) -> Result<Vec<Statement>, StoreError> {
    let space = head.failed_space();
    let Some(topic) = head.topic.as_mut().filter(|topic| topic.failed.messages > 0) else { return Ok(Vec::new()) };
    let text = "SELECT id, bytes, at AS oldest_failed, shoal.now_ms() AS now FROM shoal.messages WHERE space = $1 ORDER BY id LIMIT $2";
    let mut removed: Vec<i64> = Vec::new();
    for row in call.one(sql(text).with(space).with(REMOVED_PER_STEP)).await? {
        let stats = failed_stats(topic, &row);
        if stats.deleted_at().is_none_or(|at| at.0 > number(&row, "now")) {
            break;
        }
        topic.counters.count_removal_of_oldest(stats);
        topic.failed.subtract(number(&row, "bytes"));
        removed.push(row.get("id"));
    }
    Ok(vec![sql(delete_found!("messages", "id", "$2", "space = $1")).with(space).with(removed)])
}

async fn expire_keys(call: &mut Call<'_>, mut head: Head) -> Result<Vec<Statement>, StoreError> {
    let expired = "SELECT key, version, expires_at, octet_length(value)::bigint AS size, NULL::bytea AS value FROM shoal.entries \
                   WHERE space = $1 AND expires_at <= shoal.now_ms() ORDER BY expires_at LIMIT $2";
    // A version is at least the time of its write.
    let forget = "WITH gone AS (DELETE FROM shoal.tombstones WHERE ctid = ANY(ARRAY(SELECT ctid FROM shoal.tombstones \
                  WHERE space = $1 AND version < shoal.now_us() - $3 ORDER BY version LIMIT $2)) RETURNING version) \
                  SELECT max(version) AS last, shoal.now_us() AS now FROM gone";
    let step = |text| sql(text).with(head.space()).with(REMOVED_PER_STEP);
    let mut results = call.run(vec![step(expired), step(forget).with(TOMBSTONE_US)]).await?;
    let (expired, forgotten) = (results.rows(), results.rows());
    let (last, now_us) = forgotten.first().map_or((0, 0), |row| (number(row, "last"), number(row, "now")));
    head.compacted = head.compacted.max(last);
    let mut statements = Vec::new();
    head.store(&mut statements);
    let settings = BucketSettings { id: head.part, ttl_ms: None, max_bytes: u64::MAX };
    let mut bucket = Bucket::new(head, &expired, now_us);
    let deletions: Vec<Write> = expired.iter().map(|row| Write::delete(key(row))).collect();
    bucket.write(settings, &deletions).expect("a deletion without a condition is never refused");
    bucket.store(&mut statements);
    Ok(statements)
}

async fn expire_messages(call: &mut Call<'_>, part: &Part, mut head: Head) -> Result<Vec<Statement>, StoreError> {
    let mut statements = expire_failed(call, &mut head).await?;
    let Some(retention_ms) = head.topic.as_ref().and_then(|topic| topic.retention_ms) else {
        head.store(&mut statements);
        return Ok(statements);
    };
    let text =
        "SELECT id FROM (SELECT id, at FROM shoal.messages WHERE space = $1 ORDER BY id LIMIT $2) oldest WHERE at <= shoal.now_ms() - $3";
    let rows = call.one(sql(text).with(head.space()).with(REMOVED_PER_STEP).with(signed(retention_ms))).await?;
    let needs = Needs { ids: rows.iter().map(|row| row.get("id")).collect(), ..Needs::default() };
    let mut reads = Vec::new();
    needs.select(part, &mut reads);
    let mut results = call.run(reads).await?;
    let mut topic = Topic::new(call.database, head, &needs, &mut results)?;
    rows.iter().for_each(|row| topic.remove(number(row, "id")));
    topic.state().counters.expired += rows.len() as u64;
    // Only new idempotency keys need the time.
    topic.store(Timestamp::default(), &mut statements);
    Ok(statements)
}

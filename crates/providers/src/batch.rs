//! A batch of writes as one transaction in two round trips: lock and read, then write and commit.
//!
//! The outcomes are stored with each bucket or topic, so a batch that is sent again is applied once, however it is split among connections.

use std::collections::{BTreeMap, BTreeSet};

use model::id::Timestamp;
use storage::{
    StoreError,
    command::{Batch, Operation, Outcome, Outcomes, Refusal, Session, Write, Written},
    queue::{FailurePolicy, Settlement},
    wire,
};
use tokio::time::{Instant, timeout_at};
use tokio_postgres::Row;

use crate::{
    bucket::Bucket,
    database::{Call, Database, Results},
    limits::{CALL_MAX, LOCK_WAITED_MAX, TRANSIT_PER_MIB},
    part::{self, Part},
    statement::{Statement, number, signed, sql},
    topic::{Needs, Topic, Topics},
};

/// The results by position. One is missing if an earlier attempt of its batch was applied without it.
type Answers = Vec<(u32, Result<Vec<Written>, StoreError>)>;

/// The locked buckets and topics of a transaction.
struct Locked {
    buckets: BTreeMap<u64, Bucket>,
    topics: Topics,
    /// The rows in `shoal.parts` of those that this cluster owns.
    rows: BTreeMap<u64, i64>,
    /// Why each of the others is refused.
    foreign: BTreeMap<u64, StoreError>,
    /// Those that have seen this batch or a later one, with its outcomes.
    seen: BTreeMap<u64, Outcomes>,
}

/// What is read of one part.
enum Reading<'a> {
    Keys(Vec<&'a Write>),
    Messages(Needs),
}

impl Database {
    /// Applies `batch` once. `parts` are the buckets and topics that it names; with a redrive, all topics of its Queue.
    ///
    /// # Errors
    /// See the [crate].
    pub async fn write(&self, parts: &[&Part], batch: &Batch) -> Result<Answers, StoreError> {
        if let Some(error) = parts.iter().find_map(|part| self.long_lock(part, LOCK_WAITED_MAX)) {
            return Err(error);
        }
        self.until_connected(Instant::now() + CALL_MAX).await?;
        let answers = self.write_in_turn(parts, batch).await;
        let failure = answers.as_ref().err().map(|error| match error {
            StoreError::Unavailable(why) | StoreError::InDoubt(why) => StoreError::Provider(why.clone()),
            error => error.clone(),
        });
        parts.iter().for_each(|part| self.stalls.observe_write(part.id, failure.clone()));
        answers
    }

    async fn write_in_turn(&self, parts: &[&Part], batch: &Batch) -> Result<Answers, StoreError> {
        let bytes: usize = batch.operations.iter().map(|(_, operation)| size(operation)).sum();
        let deadline = Instant::now() + CALL_MAX + TRANSIT_PER_MIB.mul_f64(bytes as f64 / f64::from(1 << 20));
        let mut turns = Vec::new();
        for id in parts.iter().map(|part| part.id).collect::<BTreeSet<_>>() {
            turns.push(timeout_at(deadline, self.stalls.turn(id)).await.map_err(|_| self.interrupted("earlier writes take too long"))?);
        }
        let mut call = self.call(deadline.saturating_duration_since(Instant::now())).await?;
        let mut locked = loop {
            if let Some(locked) = lock(&mut call, parts, batch).await? {
                break locked;
            }
            call.commit(Vec::new()).await?;
            for part in parts {
                call.create(part).await?;
            }
        };
        let mut answers = Answers::new();
        let mut fresh: BTreeMap<u64, Outcomes> = BTreeMap::new();
        for (position, operation) in &batch.operations {
            let id = operation.part();
            let outcome = if !locked.rows.contains_key(&id) {
                let error = locked.foreign.get(&id).cloned().unwrap_or(StoreError::Refused(Refusal::Deleted));
                answers.push((*position, Err(error)));
                continue;
            } else if let Some(seen) = locked.seen.get(&id) {
                seen.iter().find(|(known, _)| known == position).map(|(_, outcome)| outcome.clone())
            } else {
                let outcome = locked.operate(operation).map_or_else(Outcome::Refused, Outcome::Written);
                fresh.entry(id).or_default().push((*position, outcome.clone()));
                Some(outcome)
            };
            answers.extend(outcome.map(|outcome| (*position, outcome.into_result())));
        }
        let owns_any = !locked.rows.is_empty();
        let (statements, changed) = locked.store(batch.session, &fresh);
        let committed = call.commit(statements).await;
        // A transaction on the data of another cluster writes nothing, so its outcome is known even if the commit times out.
        if owns_any {
            committed?;
        }
        changed.into_iter().for_each(|part| self.monitor.announce(part));
        Ok(answers)
    }
}

/// Begins the transaction. None if a part has no row yet.
async fn lock(call: &mut Call<'_>, parts: &[&Part], batch: &Batch) -> Result<Option<Locked>, StoreError> {
    let database = call.database;
    let sessions = "SELECT p.part, s.sequence, s.outcomes FROM shoal.parts p \
                    CROSS JOIN LATERAL (SELECT * FROM shoal.sessions WHERE part = p.id AND session = $3 LIMIT 1) s \
                    WHERE (p.origin, p.part) IN (SELECT * FROM unnest($1, $2)) AND s.sequence >= $4";
    let sessions = part::of_parts(sessions, parts).with(batch.session.id.to_vec()).with(signed(batch.session.sequence));
    // Each statement sees what was committed before it began, so these see all that the last holder of the locks wrote.
    let mut statements = vec![part::lock(parts), sql("SELECT shoal.now_us() AS now"), sessions];
    let readings: Vec<Reading<'_>> = parts.iter().map(|part| reading(part.id, batch)).collect();
    for (part, reading) in parts.iter().zip(&readings) {
        match reading {
            Reading::Keys(writes) => statements.push(Bucket::select(part, writes.iter().copied())),
            Reading::Messages(needs) => needs.select(part, &mut statements),
        }
    }
    let mut results = call.begin(statements).await?;
    let heads = results.rows();
    if heads.len() < parts.len() {
        return Ok(None);
    }
    Locked::new(database, (parts, &readings), &heads, batch.session, &mut results).map(Some)
}

fn reading(part: u64, batch: &Batch) -> Reading<'_> {
    let (mut keys, mut needs) = (None::<Vec<&Write>>, Needs::default());
    for (_, operation) in batch.operations.iter().filter(|(_, operation)| operation.part() == part) {
        match operation {
            Operation::Write { writes, .. } => keys.get_or_insert_default().extend(writes),
            Operation::Publish { message, .. } => needs.keys.extend(message.key.map(Vec::from)),
            Operation::Settle { id, settlement, .. } | Operation::SettleOrKeep { id, settlement, .. } => {
                needs.ids.push(signed(*id));
                needs.contents.extend(matches!(settlement, Settlement::Fail { .. }).then_some(signed(*id)));
            }
            Operation::Redrive { ids, .. } | Operation::RedriveTo { ids, .. } => {
                needs.ids.extend(ids.iter().copied().map(signed));
                needs.contents.extend(ids.iter().copied().map(signed));
                needs.failed.extend(ids.iter().copied().map(signed));
            }
            Operation::Purge { .. } | Operation::PurgeFailed { .. } | Operation::WarnFailed { .. } => {}
        }
    }
    keys.map_or(Reading::Messages(needs), Reading::Keys)
}

fn size(operation: &Operation) -> usize {
    match operation {
        Operation::Write { writes, .. } => writes.iter().map(Write::bytes).sum(),
        Operation::Publish { message, .. } => message.bytes(),
        Operation::Settle { .. }
        | Operation::SettleOrKeep { .. }
        | Operation::Redrive { .. }
        | Operation::RedriveTo { .. }
        | Operation::Purge { .. }
        | Operation::PurgeFailed { .. }
        | Operation::WarnFailed { .. } => 0,
    }
}

impl Locked {
    fn new(
        database: &Database,
        (parts, readings): (&[&Part], &[Reading<'_>]),
        heads: &[Row],
        session: Session,
        results: &mut Results,
    ) -> Result<Self, StoreError> {
        let now_us = results.rows().first().map_or(0, |row| number(row, "now"));
        let topics = Topics { all: BTreeMap::new(), now: Timestamp(now_us / 1_000) };
        let mut locked = Self { buckets: BTreeMap::new(), topics, rows: BTreeMap::new(), foreign: BTreeMap::new(), seen: BTreeMap::new() };
        for row in results.rows() {
            // A client that has sent a later batch has given up on this one.
            let outcomes = if number(&row, "sequence") == session.sequence { wire::decode(row.get("outcomes")) } else { Ok(Vec::new()) };
            locked.seen.insert(number(&row, "part"), outcomes.map_err(|_| database.failed("a row of shoal.sessions is damaged"))?);
        }
        for (part, reading) in parts.iter().zip(readings) {
            let row = heads.iter().find(|row| number(row, "part") == part.id).expect("each part has a row");
            let (head, is_own) = (database.head(row)?, database.owns(row));
            if head.revision < head.watermark {
                tracing::warn!(
                    part = part.name,
                    "the database has lost acknowledged writes, as after a restore or a failover to a lagging standby"
                );
            }
            locked.rows.extend(is_own.then_some((part.id, head.row)));
            locked.foreign.extend((!is_own).then(|| (part.id, part.foreign(row))));
            match reading {
                Reading::Keys(_) => locked.buckets.extend(is_own.then_some((part.id, Bucket::new(head, &results.rows(), now_us)))),
                Reading::Messages(needs) => {
                    locked.topics.all.extend(is_own.then_some((part.id, Topic::new(database, head, needs, results)?)))
                }
            }
        }
        Ok(locked)
    }

    fn operate(&mut self, operation: &Operation) -> Result<Vec<Written>, Refusal> {
        let count = match operation {
            Operation::Write { bucket, writes } => return self.buckets.get_mut(&bucket.id).ok_or(Refusal::Deleted)?.write(*bucket, writes),
            Operation::Publish { topic, message } => return Ok(vec![self.topics.publish(*topic, message)?]),
            Operation::Settle { topic, consumer, id, settlement, dead_letter }
            | Operation::SettleOrKeep { topic, consumer, id, settlement, dead_letter } => {
                let policy = FailurePolicy { dead_letter: *dead_letter, keeps: matches!(operation, Operation::SettleOrKeep { .. }) };
                return self.topics.settle((*topic, consumer, *id), settlement, policy);
            }
            Operation::Redrive { topic, ids } => self.topics.redrive(*topic, ids, None),
            Operation::RedriveTo { topic, ids, consumer } => self.topics.redrive(*topic, ids, Some(consumer)),
            Operation::Purge { topic } => self.topics.purge_failed(*topic) + self.topics.purge(*topic),
            Operation::PurgeFailed { topic } => self.topics.purge_failed(*topic),
            Operation::WarnFailed { topic } => self.topics.warn_failed(*topic),
        };
        Ok(vec![Written::Messages { count }])
    }

    /// The statements that write the changes and the `fresh` outcomes, and the parts with something new.
    fn store(self, session: Session, fresh: &BTreeMap<u64, Outcomes>) -> (Vec<Statement>, Vec<u64>) {
        let (mut statements, mut changed) = (Vec::new(), Vec::new());
        if fresh.is_empty() {
            return (statements, changed);
        }
        for (id, bucket) in self.buckets {
            changed.extend(bucket.store(&mut statements).then_some(id));
        }
        let now = self.topics.now;
        for (id, topic) in self.topics.all {
            changed.extend(topic.store(now, &mut statements).then_some(id));
        }
        let text = "INSERT INTO shoal.sessions SELECT part, $1, $2, $3, outcomes FROM unnest($4, $5) AS given (part, outcomes) \
                    ON CONFLICT (part, session) DO UPDATE SET sequence = $2, minute = $3, outcomes = excluded.outcomes";
        let fresh: Vec<_> = fresh.iter().collect();
        let insert = sql(text).with(session.id.to_vec()).with(signed(session.sequence)).with(signed(now.0 / 60_000));
        statements.push(insert.column(&fresh, |(id, _)| self.rows[*id]).column(&fresh, |(_, outcomes)| wire::encode(outcomes).to_vec()));
        (statements, changed)
    }
}

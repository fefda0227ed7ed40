//! The messages of topics that one transaction touches: read under their locks, changed in memory, and written back together.

use std::collections::BTreeMap;

use model::id::Timestamp;
use storage::{
    StoreError,
    command::{Refusal, TopicSettings, Written},
    limits::{DEAD_LETTER_FULL_DELAY_MS, DEDUPLICATION_MS},
    queue::{DeadLetter, Destination, FailurePolicy, Message, NewMessage, Settlement, TopicCounters},
    wire,
};
use tokio_postgres::Row;

use crate::{
    database::{Database, Results},
    part::{Backlog, Head, Part, TopicState, failed_space, space},
    statement::{Statement, delete_found, look_up, number, signed, sql},
};

/// What a transaction must read of one topic.
#[derive(Default)]
pub(crate) struct Needs {
    pub(crate) ids: Vec<i64>,
    /// Those of `ids` that may move to another topic.
    pub(crate) contents: Vec<i64>,
    pub(crate) keys: Vec<Vec<u8>>,
    /// Failed messages, with their content.
    pub(crate) failed: Vec<i64>,
}

/// By id.
pub(crate) struct Topics {
    pub(crate) all: BTreeMap<u64, Topic>,
    pub(crate) now: Timestamp,
}

pub(crate) struct Topic {
    head: Head,
    messages: BTreeMap<u64, Held>,
    /// By message and consumer, as they are now and as they are in the database.
    pending: BTreeMap<u64, BTreeMap<String, Turn>>,
    stored_pending: BTreeMap<u64, BTreeMap<String, Turn>>,
    removed: Vec<i64>,
    failed: BTreeMap<u64, Held>,
    removed_failed: Vec<i64>,
    /// The message of each idempotency key, and whether the database lacks it.
    keys: BTreeMap<Vec<u8>, (u64, bool)>,
}

struct Held {
    bytes: u64,
    content: Option<Message>,
    is_new: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Turn {
    /// 0 for at once.
    due: u64,
    attempts: u64,
}

impl Needs {
    /// For [`Topic::new`].
    pub(crate) fn select(&self, part: &Part, statements: &mut Vec<Statement>) {
        if !self.ids.is_empty() {
            let text = concat!(
                "SELECT id, bytes, CASE WHEN id = ANY($4) THEN content END AS content FROM ",
                look_up!("messages", "id", "$3", "space = ", space!())
            );
            statements.push(part.sql(text).with(self.ids.clone()).with(self.contents.clone()));
            let text = concat!("SELECT id, consumer, due, attempts FROM ", look_up!("pending", "id", "$3", "space = ", space!()));
            statements.push(part.sql(text).with(self.ids.clone()));
        }
        if !self.keys.is_empty() {
            let text = concat!(
                "SELECT key, id FROM ",
                look_up!("recent_keys", "key", "$3", "part = (SELECT id FROM shoal.parts WHERE origin = $1 AND part = $2)"),
                " WHERE until > shoal.now_ms()"
            );
            statements.push(part.sql(text).with(self.keys.clone()));
        }
        if !self.failed.is_empty() {
            let text = concat!("SELECT id, bytes, content FROM ", look_up!("messages", "id", "$3", "space = ", failed_space!()));
            statements.push(part.sql(text).with(self.failed.clone()));
        }
    }
}

impl Database {
    pub(crate) fn message(&self, content: &[u8]) -> Result<Message, StoreError> {
        wire::decode(content).map_err(|_| self.failed("a row of shoal.messages is damaged"))
    }

    fn held(&self, rows: &[Row]) -> Result<BTreeMap<u64, Held>, StoreError> {
        let read = |row: &Row| {
            let content = row.get::<_, Option<&[u8]>>("content").map(|content| self.message(content)).transpose()?;
            Ok((number(row, "id"), Held { bytes: number(row, "bytes"), content, is_new: false }))
        };
        rows.iter().map(read).collect()
    }
}

impl Topic {
    /// Takes the results of [`Needs::select`].
    pub(crate) fn new(database: &Database, head: Head, needs: &Needs, results: &mut Results) -> Result<Self, StoreError> {
        let (mut messages, mut keys) = (BTreeMap::new(), BTreeMap::new());
        let mut pending: BTreeMap<u64, BTreeMap<String, Turn>> = BTreeMap::new();
        if !needs.ids.is_empty() {
            messages = database.held(&results.rows())?;
            for row in results.rows() {
                let turn = Turn { due: number(&row, "due"), attempts: number(&row, "attempts") };
                pending.entry(number(&row, "id")).or_default().insert(row.get("consumer"), turn);
            }
        }
        if !needs.keys.is_empty() {
            keys.extend(results.rows().iter().map(|row| (row.get("key"), (number(row, "id"), false))));
        }
        let failed = if needs.failed.is_empty() { BTreeMap::new() } else { database.held(&results.rows())? };
        Ok(Self { head, messages, stored_pending: pending.clone(), pending, removed: Vec::new(), failed, removed_failed: Vec::new(), keys })
    }

    pub(crate) fn state(&mut self) -> &mut TopicState {
        self.head.topic.get_or_insert_default()
    }

    /// Adds `message` for all consumers, or for `only` one. A topic that is used before it is configured starts with `settings`.
    fn append(&mut self, message: Message, settings: TopicSettings, only: Option<&str>) -> Result<u64, Refusal> {
        let TopicSettings { retention_ms, max_bytes, .. } = settings;
        let state = self.head.topic.get_or_insert_with(|| TopicState { retention_ms, max_bytes, ..TopicState::default() });
        let (bytes, turn) = (message.bytes(), Turn { due: message.due.map_or(0, |due| due.0), attempts: 0 });
        let needed_bytes = self.head.bytes + bytes;
        if needed_bytes > max_bytes {
            return Err(Refusal::TopicFull { needed_bytes, max_bytes });
        }
        state.counters.published += 1;
        let id = self.next_id(message.at);
        let state = self.head.topic.get_or_insert_default();
        let consumers = state.consumers.keys().filter(|name| only.is_none_or(|only| only == *name));
        self.pending.insert(id, consumers.map(|name| (name.clone(), turn)).collect());
        self.messages.insert(id, Held { bytes, content: Some(message), is_new: true });
        (self.head.items, self.head.bytes) = (self.head.items + 1, needed_bytes);
        Ok(id)
    }

    /// Never below the time: a database that lost its last commits must not give out an id that a handler still holds.
    fn next_id(&mut self, now: Timestamp) -> u64 {
        let id = (self.state().last_id.max(self.head.watermark) + 1).max(now.0.saturating_mul(1_000));
        self.state().last_id = id;
        self.head.revision = id;
        id
    }

    /// Adds `letter` to the failed messages, and returns its id. The upkeep makes room for it.
    fn keep(&mut self, letter: Message) -> u64 {
        let (id, bytes) = (self.next_id(letter.at), letter.bytes());
        self.state()
            .change_failed(|TopicState { failed, .. }| (failed.messages, failed.bytes) = (failed.messages + 1, failed.bytes + bytes));
        self.failed.insert(id, Held { bytes, content: Some(letter), is_new: true });
        id
    }

    fn remove_failed(&mut self, id: u64) {
        let Some(held) = self.failed.remove(&id) else { return };
        self.state().failed.subtract(held.bytes);
        self.removed_failed.push(signed(id));
    }

    /// Ends the message for `consumer`, and removes it after the last one.
    fn finish(&mut self, consumer: &str, id: u64, count: impl FnOnce(&mut TopicCounters)) -> Vec<Written> {
        count(&mut self.state().counters);
        let turns = self.pending.entry(id).or_default();
        turns.remove(consumer);
        if turns.is_empty() {
            self.remove(id);
        }
        vec![Written::Messages { count: 1 }]
    }

    fn retry(&mut self, now: Timestamp, (consumer, id): (&str, u64), attempts: u32, delay_ms: u64) -> Vec<Written> {
        self.state().counters.retried += 1;
        let turn = Turn { due: now.0.saturating_add(delay_ms), attempts: attempts.into() };
        self.pending.entry(id).or_default().insert(consumer.to_owned(), turn);
        vec![Written::Messages { count: 1 }]
    }

    /// Removes the message for all consumers.
    pub(crate) fn remove(&mut self, id: u64) {
        let Some(held) = self.messages.remove(&id) else { return };
        self.pending.remove(&id);
        self.head.items = self.head.items.saturating_sub(1);
        self.head.bytes = self.head.bytes.saturating_sub(held.bytes);
        self.removed.push(signed(id));
    }

    fn content(&self, id: u64) -> Option<Message> {
        self.failed.get(&id).or(self.messages.get(&id))?.content.clone()
    }

    /// Returns whether a consumer may have something new.
    pub(crate) fn store(mut self, now: Timestamp, statements: &mut Vec<Statement>) -> bool {
        let space = self.head.space();
        let has_new = store_messages(space, &self.messages, &self.removed, statements);
        store_messages(self.head.failed_space(), &self.failed, &self.removed_failed, statements);
        let keys: Vec<_> = self.keys.iter().filter(|(_, (_, is_new))| *is_new).collect();
        if !keys.is_empty() {
            let text = "INSERT INTO shoal.recent_keys SELECT $1, *, $2 FROM unnest($3, $4) \
                        ON CONFLICT (part, key) DO UPDATE SET id = excluded.id, until = excluded.until";
            let insert = sql(text).with(self.head.row).with(signed(now.0 + DEDUPLICATION_MS));
            statements.push(insert.column(&keys, |(key, _)| (*key).clone()).column(&keys, |(_, (id, _))| signed(*id)));
        }
        self.store_pending(statements);
        self.head.store(statements);
        has_new
    }

    fn store_pending(&mut self, statements: &mut Vec<Statement>) {
        let space = self.head.space();
        let (gone, added) = (difference(&self.stored_pending, &self.pending), difference(&self.pending, &self.stored_pending));
        for (rows, change) in [(&gone, -1), (&added, 1)] {
            for (_, consumer, turn) in rows {
                if let Some(backlog) = self.head.topic.as_mut().and_then(|state| state.consumers.get_mut(*consumer)) {
                    let count = if turn.due == 0 { &mut backlog.ready } else { &mut backlog.timed };
                    *count = count.saturating_add_signed(change);
                }
            }
        }
        let rows = |text, rows: &[(u64, &String, Turn)]| {
            sql(text).with(space).column(rows, |(id, ..)| signed(*id)).column(rows, |(_, consumer, _)| (*consumer).clone())
        };
        if !gone.is_empty() {
            let text = delete_found!("pending", "id", "$2", "space = $1 AND consumer = ($3)[wanted.position]");
            statements.push(rows(text, &gone));
        }
        if !added.is_empty() {
            let insert = rows("INSERT INTO shoal.pending SELECT $1, * FROM unnest($2, $3, $4, $5)", &added);
            statements.push(insert.column(&added, |(.., turn)| signed(turn.due)).column(&added, |(.., turn)| signed(turn.attempts)));
        }
    }
}

/// Inserts the new ones of `messages` and deletes the `removed` ones. Returns whether there are new ones.
fn store_messages(space: i64, messages: &BTreeMap<u64, Held>, removed: &[i64], statements: &mut Vec<Statement>) -> bool {
    let new = messages.iter().filter(|(_, held)| held.is_new);
    let new: Vec<(u64, &Message)> = new.filter_map(|(id, held)| Some((*id, held.content.as_ref()?))).collect();
    if !new.is_empty() {
        let insert = sql("INSERT INTO shoal.messages SELECT $1, * FROM unnest($2, $3, $4, $5, $6)").with(space);
        let insert = insert.column(&new, |(id, _)| signed(*id)).column(&new, |(_, message)| signed(message.at.0));
        let insert = insert.column(&new, |(_, message)| signed(message.due.map_or(0, |due| due.0)));
        let insert = insert.column(&new, |(_, message)| signed(message.bytes()));
        statements.push(insert.column(&new, |(_, message)| wire::encode(message).to_vec()));
    }
    if !removed.is_empty() {
        statements.push(sql(delete_found!("messages", "id", "$2", "space = $1")).with(space).with(removed.to_vec()));
    }
    !new.is_empty()
}

/// The rows of `these` that `others` lack.
fn difference<'a>(
    these: &'a BTreeMap<u64, BTreeMap<String, Turn>>,
    others: &BTreeMap<u64, BTreeMap<String, Turn>>,
) -> Vec<(u64, &'a String, Turn)> {
    let rows = these.iter().flat_map(|(id, turns)| turns.iter().map(move |(consumer, turn)| (*id, consumer, *turn)));
    rows.filter(|(id, consumer, turn)| others.get(id).and_then(|turns| turns.get(*consumer)) != Some(turn)).collect()
}

impl Topics {
    fn topic(&mut self, id: u64) -> Result<&mut Topic, Refusal> {
        self.all.get_mut(&id).ok_or(Refusal::Deleted)
    }

    pub(crate) fn publish(&mut self, settings: TopicSettings, new: &NewMessage) -> Result<Written, Refusal> {
        let now = self.now;
        let topic = self.topic(settings.id)?;
        if let Some((id, _)) = new.key.and_then(|key| topic.keys.get(key.as_slice())) {
            return Ok(Written::Published { id: *id, duplicate: true });
        }
        let due = (new.delay_ms > 0).then(|| Timestamp(now.0.saturating_add(new.delay_ms)));
        let message = Message { at: now, due, headers: new.headers.clone(), body: new.body.clone(), dead_letter: None };
        let id = topic.append(message, settings, None)?;
        topic.keys.extend(new.key.map(|key| (key.to_vec(), (id, true))));
        Ok(Written::Published { id, duplicate: false })
    }

    /// Counts 0 for a message that is not pending: it was delivered twice, or has expired.
    pub(crate) fn settle(
        &mut self,
        (topic, consumer, id): (u64, &str, u64),
        settlement: &Settlement,
        policy: FailurePolicy,
    ) -> Result<Vec<Written>, Refusal> {
        let now = self.now;
        let source = self.topic(topic)?;
        if !source.pending.get(&id).is_some_and(|turns| turns.contains_key(consumer)) {
            return Ok(vec![Written::Messages { count: 0 }]);
        }
        let (attempt, reason) = match settlement {
            Settlement::Done => return Ok(source.finish(consumer, id, |counters| counters.handled += 1)),
            Settlement::Retry { attempt, delay_ms } => return Ok(source.retry(now, (consumer, id), *attempt, *delay_ms)),
            Settlement::Fail { attempt, reason } => (*attempt, reason.clone()),
        };
        let Some(message) = source.content(id) else { return Ok(source.finish(consumer, id, |counters| counters.dropped += 1)) };
        let (destination, arrival) = (policy.destination(topic, &message), message.arrival(id));
        let origin = DeadLetter { topic, id, consumer: consumer.to_owned(), attempts: attempt, reason };
        let mut letter = Message { at: now, due: None, dead_letter: Some(Box::new(origin)), ..message };
        letter.extend_trail(topic, arrival);
        Ok(match destination {
            Destination::DeadLetter(target) => match self.topic(target.id).and_then(|dead| dead.append(letter, target, None)) {
                Ok(_) => self.topic(topic)?.finish(consumer, id, |counters| counters.dead_lettered += 1),
                Err(_) => self.topic(topic)?.retry(now, (consumer, id), attempt, DEAD_LETTER_FULL_DELAY_MS),
            },
            Destination::Kept => {
                source.finish(consumer, id, |counters| counters.dead_lettered += 1);
                vec![Written::Published { id: source.keep(letter), duplicate: false }]
            }
            Destination::Dropped => {
                source.finish(consumer, id, |counters| counters.dropped += 1).repeat(1 + usize::from(policy.dead_letter.is_some()))
            }
        })
    }

    /// Returns how many were given back. A letter stays if its topic is full or deleted, or if that has other consumers and no longer its own.
    pub(crate) fn redrive(&mut self, topic: u64, ids: &[u64], to: Option<&str>) -> u64 {
        let mut give_back = |id: u64| {
            let mut message = self.all.get(&topic)?.content(id)?;
            let origin = message.dead_letter.take()?;
            let source = self.all.get_mut(&origin.topic)?;
            let state = source.head.topic.as_ref()?;
            let consumer = to.unwrap_or(&origin.consumer);
            if !state.consumers.is_empty() && !state.consumers.contains_key(consumer) {
                return None;
            }
            let settings = TopicSettings { id: origin.topic, retention_ms: state.retention_ms, max_bytes: state.max_bytes };
            message.return_to(origin.topic);
            source.append(Message { at: self.now, ..message }, settings, Some(consumer)).ok()?;
            source.state().bulk_counters.redriven += 1;
            let holder = self.all.get_mut(&topic)?;
            holder.remove_failed(id);
            holder.remove(id);
            Some(())
        };
        ids.iter().filter_map(|id| give_back(*id)).count() as u64
    }

    /// Returns how many there were.
    pub(crate) fn purge_failed(&mut self, topic: u64) -> u64 {
        let Some(topic) = self.all.get_mut(&topic).filter(|topic| topic.head.failed().messages > 0) else { return 0 };
        let count = topic.head.empty_failed();
        (topic.failed, topic.removed_failed) = Default::default();
        topic.state().bulk_counters.purged += count;
        count
    }

    /// Returns how many failed messages there are.
    pub(crate) fn warn_failed(&mut self, topic: u64) -> u64 {
        let Some(topic) = self.all.get_mut(&topic).filter(|topic| topic.head.failed().messages > 0) else { return 0 };
        topic.state().failed.warned_at = Some(self.now);
        topic.head.failed().messages
    }

    /// Leaves the failed messages. Returns how many others there were.
    pub(crate) fn purge(&mut self, topic: u64) -> u64 {
        let Some(topic) = self.all.get_mut(&topic).filter(|topic| topic.head.items > 0) else { return 0 };
        let count = topic.head.items;
        topic.head.empty();
        (topic.messages, topic.pending, topic.stored_pending, topic.removed) = Default::default();
        let state = topic.state();
        state.bulk_counters.purged += count;
        state.consumers.values_mut().for_each(|backlog| *backlog = Backlog::default());
        count
    }
}

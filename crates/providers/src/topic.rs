//! The messages of topics that one transaction touches: read under their locks, changed in memory, and written back together.

use std::collections::BTreeMap;

use model::id::Timestamp;
use storage::{
    StoreError,
    command::{Refusal, TopicSettings, Written},
    limits::{DEAD_LETTER_FULL_DELAY_MS, DEDUPLICATION_MS},
    queue::{DeadLetter, Message, NewMessage, Settlement},
    wire,
};

use crate::{
    database::{Database, Results},
    part::{Backlog, Head, Part, TopicState, space},
    statement::{Statement, delete_found, look_up, number, signed, sql},
};

/// What a transaction must read of one topic.
#[derive(Default)]
pub(crate) struct Needs {
    pub(crate) ids: Vec<i64>,
    /// Those of `ids` that may move to another topic.
    pub(crate) contents: Vec<i64>,
    pub(crate) keys: Vec<Vec<u8>>,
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
    }
}

impl Database {
    pub(crate) fn message(&self, content: &[u8]) -> Result<Message, StoreError> {
        wire::decode(content).map_err(|_| self.failed("a row of shoal.messages is damaged"))
    }
}

impl Topic {
    /// Takes the results of [`Needs::select`].
    pub(crate) fn new(database: &Database, head: Head, needs: &Needs, results: &mut Results) -> Result<Self, StoreError> {
        let (mut messages, mut keys) = (BTreeMap::new(), BTreeMap::new());
        let mut pending: BTreeMap<u64, BTreeMap<String, Turn>> = BTreeMap::new();
        if !needs.ids.is_empty() {
            for row in results.rows() {
                let content = row.get::<_, Option<&[u8]>>("content").map(|content| database.message(content)).transpose()?;
                messages.insert(number(&row, "id"), Held { bytes: number(&row, "bytes"), content, is_new: false });
            }
            for row in results.rows() {
                let turn = Turn { due: number(&row, "due"), attempts: number(&row, "attempts") };
                pending.entry(number(&row, "id")).or_default().insert(row.get("consumer"), turn);
            }
        }
        if !needs.keys.is_empty() {
            keys.extend(results.rows().iter().map(|row| (row.get("key"), (number(row, "id"), false))));
        }
        Ok(Self { head, messages, stored_pending: pending.clone(), pending, removed: Vec::new(), keys })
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
        // Never below the time: a database that lost its last commits must not give out an id that a handler still holds.
        state.last_id = (state.last_id.max(self.head.watermark) + 1).max(message.at.0.saturating_mul(1_000));
        self.head.revision = state.last_id;
        state.counters.published += 1;
        let id = state.last_id;
        let consumers = state.consumers.keys().filter(|name| only.is_none_or(|only| only == *name));
        self.pending.insert(id, consumers.map(|name| (name.clone(), turn)).collect());
        self.messages.insert(id, Held { bytes, content: Some(message), is_new: true });
        (self.head.items, self.head.bytes) = (self.head.items + 1, needed_bytes);
        Ok(id)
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
        self.messages.get(&id)?.content.clone()
    }

    /// Returns whether a consumer may have something new.
    pub(crate) fn store(mut self, now: Timestamp, statements: &mut Vec<Statement>) -> bool {
        let space = self.head.space();
        let new = self.messages.iter().filter(|(_, held)| held.is_new);
        let new: Vec<(u64, &Message)> = new.filter_map(|(id, held)| Some((*id, held.content.as_ref()?))).collect();
        let has_new = !new.is_empty();
        if has_new {
            let insert = sql("INSERT INTO shoal.messages SELECT $1, * FROM unnest($2, $3, $4, $5, $6)").with(space);
            let insert = insert.column(&new, |(id, _)| signed(*id)).column(&new, |(_, message)| signed(message.at.0));
            let insert = insert.column(&new, |(_, message)| signed(message.due.map_or(0, |due| due.0)));
            let insert = insert.column(&new, |(_, message)| signed(message.bytes()));
            statements.push(insert.column(&new, |(_, message)| wire::encode(message).to_vec()));
        }
        if !self.removed.is_empty() {
            let removed = std::mem::take(&mut self.removed);
            statements.push(sql(delete_found!("messages", "id", "$2", "space = $1")).with(space).with(removed));
        }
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
        dead_letter: Option<TopicSettings>,
    ) -> Result<Vec<Written>, Refusal> {
        let now = self.now;
        let source = self.topic(topic)?;
        if !source.pending.get(&id).is_some_and(|turns| turns.contains_key(consumer)) {
            return Ok(vec![Written::Messages { count: 0 }]);
        }
        let failed = dead_letter.zip(source.content(id)).filter(|_| matches!(settlement, Settlement::Fail { .. }));
        let ends_in_ring = failed.as_ref().is_some_and(|(target, message)| message.has_gone(topic, target.id));
        let is_kept = failed.is_some() && !ends_in_ring;
        let retry = match (settlement, failed) {
            (Settlement::Retry { attempt, delay_ms }, _) => Some((*attempt, *delay_ms)),
            (Settlement::Fail { attempt, reason }, Some((target, message))) if is_kept => {
                let origin = DeadLetter { topic, id, consumer: consumer.to_owned(), attempts: *attempt, reason: reason.clone() };
                let arrival = message.arrival(id);
                let mut letter = Message { at: now, due: None, dead_letter: Some(Box::new(origin)), ..message };
                letter.extend_trail(topic, arrival);
                let moved = self.topic(target.id).and_then(|dead| dead.append(letter, target, None));
                moved.is_err().then_some((*attempt, DEAD_LETTER_FULL_DELAY_MS))
            }
            _ => None,
        };
        let source = self.topic(topic)?;
        let counters = &mut source.state().counters;
        match (retry, settlement) {
            (Some(_), _) => counters.retried += 1,
            (None, Settlement::Fail { .. }) if is_kept => counters.dead_lettered += 1,
            (None, Settlement::Fail { .. }) => counters.dropped += 1,
            (None, _) => counters.handled += 1,
        }
        let turns = source.pending.entry(id).or_default();
        turns.remove(consumer);
        let next = retry.map(|(attempts, delay_ms)| Turn { due: now.0.saturating_add(delay_ms), attempts: attempts.into() });
        turns.extend(next.map(|turn| (consumer.to_owned(), turn)));
        if turns.is_empty() {
            source.remove(id);
        }
        Ok(vec![Written::Messages { count: 1 }; if ends_in_ring { 2 } else { 1 }])
    }

    /// Returns how many were given back. A letter stays if its topic is full or deleted, or if that has other consumers and no longer its own.
    pub(crate) fn redrive(&mut self, topic: u64, ids: &[u64]) -> u64 {
        let mut give_back = |id: u64| {
            let mut message = self.all.get(&topic)?.content(id)?;
            let origin = message.dead_letter.take()?;
            let source = self.all.get_mut(&origin.topic)?;
            let state = source.head.topic.as_ref()?;
            if !state.consumers.is_empty() && !state.consumers.contains_key(&origin.consumer) {
                return None;
            }
            let settings = TopicSettings { id: origin.topic, retention_ms: state.retention_ms, max_bytes: state.max_bytes };
            message.return_to(origin.topic);
            source.append(Message { at: self.now, ..message }, settings, Some(&origin.consumer)).ok()?;
            source.state().bulk_counters.redriven += 1;
            self.all.get_mut(&topic).map(|dead| dead.remove(id))
        };
        ids.iter().filter_map(|id| give_back(*id)).count() as u64
    }

    /// Returns how many messages there were.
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

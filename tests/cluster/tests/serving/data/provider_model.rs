//! Random operations have the same outcomes in PostgreSQL as in the state machine of the servers, versions and times aside.

use std::{
    collections::BTreeSet,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use cluster_tests::{
    eventually,
    postgres::{PASSWORD, Postgres},
    seeded::Seeded,
};
use model::id::Timestamp;
use providers::{Database, Part, Settings};
use storage::{
    Contents as _, ListQuery, Page, Storage, StoreError, TopicConfiguration,
    command::{Batch, BucketSettings, Command, Condition, Operation, Refusal, Session, TopicSettings, Write, Written},
    queue::{Leases, NewMessage, Pull, Settlement},
};

const STEPS: u64 = 400;

/// No test takes as long, so nothing expires or becomes due.
const DAY_MS: u64 = 86_400_000;

const BUCKET: BucketSettings = BucketSettings { id: 1, ttl_ms: None, max_bytes: 2_600 };
const TOPICS: [TopicSettings; 2] =
    [TopicSettings { id: 2, retention_ms: None, max_bytes: 6_000 }, TopicSettings { id: 3, retention_ms: None, max_bytes: 2_500 }];
const KEYS: [&str; 8] = ["a", "a\0", "a/1", "a/ü", "B", "b'; --", "%", "\u{10ffff}"];
const CONSUMERS: [&str; 3] = ["app/a", "app/b", "app/c"];

struct Pair {
    storage: Storage,
    database: Database,
    parts: [Part; 3],
    now: Timestamp,
    random: Seeded,
    /// The kinds of outcomes so far.
    seen: BTreeSet<String>,
}

/// Repeats a call, as the client of a worker does, if the machine has stalled.
pub async fn answer<A, F: Future<Output = Result<A, StoreError>>>(call: impl Fn() -> F) -> Result<A, StoreError> {
    let is_final = |ended: &Result<A, StoreError>| match ended {
        Err(StoreError::Provider(why)) => !why.contains("no answer in"),
        Err(StoreError::Unavailable(_) | StoreError::InDoubt(_)) => false,
        _ => true,
    };
    match call().await {
        ended if is_final(&ended) => ended,
        _ => eventually("an answer of the database", || async { Some(call().await).filter(is_final) }).await,
    }
}

pub fn open(postgres: &Postgres) -> Database {
    let url = postgres.url().parse().expect("a URL");
    let settings = Settings {
        url,
        username: "shoal".to_owned(),
        password: PASSWORD.to_owned(),
        authority: None,
        cluster: [1; 16],
        watermarks: Default::default(),
    };
    Database::open(settings)
}

fn without_versions(result: Result<Vec<Written>, StoreError>) -> Result<Vec<Written>, StoreError> {
    let plain = |written| match written {
        Written::Set { created, .. } => Written::Set { version: 0, created },
        Written::Added { sum, .. } => Written::Added { version: 0, sum },
        other => other,
    };
    match result {
        Err(StoreError::Refused(Refusal::ConditionFailed { found })) => {
            Err(StoreError::Refused(Refusal::ConditionFailed { found: found.map(|_| 0) }))
        }
        result => result.map(|written| written.into_iter().map(plain).collect()),
    }
}

fn shown(page: &Page) -> Vec<String> {
    page.items.iter().map(|item| format!("{:?} {:?} {:?} {}", item.key, item.size, item.value, item.expires_at.is_some())).collect()
}

impl Pair {
    fn new(postgres: &Postgres) -> Self {
        // The trail of a dead letter has the time in digits, which count against `maxBytes`.
        let now = Timestamp(SystemTime::now().duration_since(UNIX_EPOCH).expect("a later time").as_millis() as u64);
        let parts = [1, 2, 3].map(|id| Part { origin: [1; 16], id, name: format!("part {id}") });
        Self { storage: Storage::default(), database: open(postgres), parts, now, random: Seeded(1), seen: BTreeSet::new() }
    }

    fn below(&mut self, end: u64) -> u64 {
        self.random.below(end as usize) as u64
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len() as u64) as usize]
    }

    /// A version is that of the state machine.
    fn write(&mut self) -> Write {
        let key = self.pick(&KEYS).to_owned();
        let version = self.storage.get(BUCKET.id, &key, self.now).map_or(0, |entry| entry.version);
        let conditions = [Condition::Absent, Condition::Present, Condition::Version(version), Condition::Version(u64::MAX)];
        let condition = conditions.get(self.below(14) as usize).copied().unwrap_or(Condition::Always);
        let ttl_ms = self.pick(&[None, None, Some(DAY_MS), Some(u64::MAX)]);
        match self.below(50) {
            0 => Write::Clear,
            1..12 => Write::Delete { key, condition },
            12..24 => Write::Add { key, delta: self.pick(&[1, -3, i64::MAX]), ttl_ms, condition },
            _ => Write::Set { key, value: self.pick(&["", " 7\n", "\0text", "a longer value than the others"]).into(), ttl_ms, condition },
        }
    }

    fn operation(&mut self) -> Operation {
        let position = self.pick(&[0, 0, 1]);
        let (topic, other) = (TOPICS[position], TOPICS[1 - position]);
        let held: Vec<u64> = self.storage.messages(topic.id, 0).map(|(id, _)| id).collect();
        let failed: Vec<u64> = self.storage.failed_messages(topic.id, 0).map(|(id, _)| id).collect();
        let id = self.pick(&[&held[..], &[held.last().map_or(1, |last| last + 1)]].concat());
        let delay_ms = self.pick(&[0, 0, DAY_MS]);
        match self.below(100) {
            0..35 => Operation::Write { bucket: BUCKET, writes: (0..=self.below(2)).map(|_| self.write()).collect() },
            35..53 => {
                let key = (self.below(3) == 0).then(|| [self.below(30) as u8; 16]);
                Operation::Publish {
                    topic,
                    message: NewMessage { body: self.random.0.to_string().into(), delay_ms, key, headers: Vec::new() },
                }
            }
            53 => Operation::Purge { topic: topic.id },
            54..59 => Operation::Redrive { topic: topic.id, ids: [id, id, id + 1].into_iter().chain(failed.first().copied()).collect() },
            59 => Operation::PurgeFailed { topic: topic.id },
            kind => {
                let settlement = match kind % 4 {
                    0 => Settlement::Done,
                    1 => Settlement::Retry { attempt: 2, delay_ms },
                    _ => Settlement::Fail { attempt: 3, reason: "broken".to_owned() },
                };
                let dead_letter = self.pick(&[None, Some(other), Some(other), Some(other)]);
                Operation::Settle { topic: topic.id, consumer: self.pick(&CONSUMERS).to_owned(), id, settlement, dead_letter }
            }
        }
    }

    async fn apply_batch(&mut self, sequence: u64) {
        let operations = (0..=self.below(6) as u32).map(|position| (position, self.operation())).collect();
        self.apply(sequence, operations).await;
    }

    /// Stays below the limit of failed messages: above it, only the servers are short of memory.
    async fn fail_message(&mut self, sequence: u64) {
        let position = self.pick(&[0, 1]);
        let (topic, dead_letter) = (TOPICS[position].id, self.pick(&[None, Some(TOPICS[1 - position])]));
        let has_room = self.storage.failed_stats(topic).bytes < TOPICS[position].max_bytes / 2;
        let Some((id, _)) = self.storage.messages(topic, 0).last().filter(|_| has_room) else { return };
        let settlement = Settlement::Fail { attempt: 1, reason: "x".repeat(250) };
        let consumer = self.pick(&CONSUMERS).to_owned();
        self.apply(sequence, vec![(0, Operation::SettleOrKeep { topic, consumer, id, settlement, dead_letter })]).await;
    }

    async fn apply(&mut self, sequence: u64, operations: Vec<(u32, Operation)>) {
        let batch = Batch { session: Session { id: [7; 16], sequence }, operations };
        let mut own = batch.clone();
        for (_, operation) in &mut own.operations {
            let Operation::Write { writes, .. } = operation else { continue };
            for write in writes {
                let (Write::Set { key, condition, .. } | Write::Delete { key, condition } | Write::Add { key, condition, .. }) = write
                else {
                    continue;
                };
                if let Condition::Version(version) = condition
                    && ![0, u64::MAX].contains(version)
                {
                    let asked = [(&self.parts[0], key.as_str())];
                    let entry = answer(|| self.database.get(&asked)).await.expect("an answer").remove(0);
                    *version = entry.expect("its own").expect("both have the key").version;
                }
            }
        }
        let expected = self.storage.apply(&Command::BatchV2 { at: self.now, batch });
        let expected: Vec<_> =
            expected.into_iter().map(|(position, outcome)| (position, without_versions(outcome.into_result()))).collect();
        let parts = self.parts.each_ref();
        let found = answer(|| self.database.write(&parts, &own)).await.expect("an answer");
        if sequence % 8 < 2 {
            assert_eq!(answer(|| self.database.write(&parts, &own)).await.as_ref(), Ok(&found), "a repeated batch");
        }
        let found: Vec<_> = found.into_iter().map(|(position, result)| (position, without_versions(result))).collect();
        assert_eq!(found, expected, "{own:?}");
        self.seen.extend(found.iter().flat_map(|(_, result)| {
            format!("{result:?}").split(|letter: char| !letter.is_alphabetic()).map(str::to_owned).collect::<Vec<_>>()
        }));
    }

    /// The ids in a database are at least the time. From a later time on, both count alike.
    async fn align_ids(&mut self, postgres: &Postgres) {
        let (later, consumers) = (Timestamp(self.now.0 + DAY_MS), BTreeSet::new());
        for (part, topic) in self.parts[1..].iter().zip(TOPICS) {
            let configuration = TopicConfiguration::new(topic, consumers.clone());
            answer(|| self.database.configure(part, &configuration, 0)).await.expect("an answer");
            self.storage.apply(&Command::ConfigureTopicV2 { topic, consumers: consumers.clone(), as_of: 0 });
        }
        self.storage.mark_recovered(later);
        postgres.sql(&format!("UPDATE shoal.parts SET topic = jsonb_set(topic::jsonb, '{{last_id}}', '{}')", later.0 * 1_000));
    }

    async fn configure(&mut self, as_of: u64) {
        let position = self.below(2) as usize;
        let consumers: BTreeSet<String> = CONSUMERS.into_iter().filter(|_| self.below(3) > 0).map(str::to_owned).collect();
        let configuration = TopicConfiguration::new(TOPICS[position], consumers.clone());
        answer(|| self.database.configure(&self.parts[1 + position], &configuration, as_of)).await.expect("an answer");
        self.storage.apply(&Command::ConfigureTopicV2 { topic: TOPICS[position], consumers, as_of });
    }

    /// Pages through the keys, or through the changes after the revisions `since` of the two. Returns their revisions.
    async fn compare_lists(&mut self, since: Option<[u64; 2]>) -> [u64; 2] {
        let query = ListQuery {
            prefix: self.pick(&["", "", "a", "a/", "%"]).to_owned(),
            limit: Some(3),
            with_values: self.below(2) == 0,
            ..ListQuery::default()
        };
        let [mut expected, mut found] = [0, 1].map(|side| ListQuery { since: since.map(|since| since[side]), ..query.clone() });
        loop {
            let listed = answer(|| self.database.list(&self.parts[0], &found, Duration::ZERO)).await;
            let pages = match (self.storage.list(BUCKET.id, &expected, self.now), listed) {
                (Ok(expected), Ok(found)) => [expected, found],
                (Err(StoreError::Compacted(_)), Err(StoreError::Compacted(_))) => return [0, 0],
                other => panic!("{other:?}"),
            };
            assert_eq!((shown(&pages[1]), &pages[1].cursor), (shown(&pages[0]), &pages[0].cursor), "{found:?}");
            if pages[0].cursor.is_none() && (since.is_none() || pages[0].items.is_empty()) {
                return pages.map(|page| page.revision);
            }
            for (query, page) in [&mut expected, &mut found].into_iter().zip(pages) {
                (query.cursor, query.since) = (page.cursor, since.map(|_| page.revision));
            }
        }
    }

    async fn compare_topics(&mut self) {
        let (parts, consumer) = (self.parts.clone(), self.pick(&CONSUMERS));
        let named = parts.each_ref();
        let summary = answer(|| self.database.survey(&named)).await.expect("an answer").summary;
        assert_eq!(summary.usage(BUCKET.id), self.storage.usage(BUCKET.id));
        for part in &parts[1..] {
            assert_eq!(summary.topic_stats(part.id, self.now), self.storage.topic_stats(part.id, self.now));
            assert_eq!(summary.bulk_counters(part.id), self.storage.bulk_counters(part.id));
            assert_eq!(summary.failed_stats(part.id).bytes, self.storage.failed_stats(part.id).bytes);
            let (failed, _) = answer(|| self.database.failed_messages(part, 0, 100)).await.expect("an answer");
            assert!(failed.iter().map(|(id, _)| *id).eq(self.storage.failed_messages(part.id, 0).map(|(id, _)| id)));
            let due = answer(|| self.database.due(part, consumer, &[], 100)).await.expect("an answer");
            let ids: Vec<u64> = due.iter().map(|(id, _)| *id).collect();
            let found = answer(|| self.database.deliveries(part, consumer, &ids)).await.expect("an answer");
            let pull = Pull { puller: [1; 16], holding: BTreeSet::new(), free: 100 };
            let expected = Leases::default().take(&self.storage, (part.id, consumer), &pull, self.now);
            // Retries are in the order of their times, which only the database tells apart.
            let [found, expected] = [found, expected].map(|all| {
                all.iter()
                    .map(|one| format!("{} {} {:?} {:?}", one.id, one.attempt, one.message.body, one.message.dead_letter))
                    .collect::<BTreeSet<_>>()
            });
            assert_eq!(found, expected);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn random_operations_end_alike() {
    let Some(postgres) = Postgres::start().await else { return };
    let mut pair = Pair::new(&postgres);
    pair.align_ids(&postgres).await;
    let mut since = pair.compare_lists(None).await;
    for step in 1..=STEPS {
        if step % 15 == 2 {
            let as_of = pair.pick(&[step, step, step, 1]);
            pair.configure(as_of).await;
        }
        pair.apply_batch(2 * step).await;
        if step % 2 == 0 {
            pair.fail_message(2 * step + 1).await;
        }
        pair.compare_topics().await;
        if step % 5 == 0 {
            pair.compare_lists(Some(since)).await;
            since = pair.compare_lists(None).await;
            answer(|| pair.database.collect_garbage()).await.expect("an answer");
        }
    }
    for kind in ["Cleared", "ConditionFailed", "BucketFull", "TopicFull", "NotANumber", "Overflow"] {
        assert!(pair.seen.contains(kind), "no operation ended with {kind}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_from_before_a_forgotten_deletion_must_list_again() {
    let Some(postgres) = Postgres::start().await else { return };
    let Pair { database, parts: [part, ..], .. } = Pair::new(&postgres);
    let list = async |since| {
        let query = ListQuery { since, ..ListQuery::default() };
        answer(|| database.list(&part, &query, Duration::ZERO)).await
    };
    list(None).await.expect("a page");
    postgres.sql("UPDATE shoal.parts SET compacted = 1; INSERT INTO shoal.tombstones SELECT space, 5, 'old' FROM shoal.parts");
    assert_eq!(list(Some(4)).await.map(|page| page.items.len()), Ok(1));
    assert_eq!(answer(|| database.chores()).await.expect("an answer").parts, [(part.clone(), true)]);
    answer(|| database.expire(&part)).await.expect("an answer");
    assert_eq!(list(Some(4)).await, Err(StoreError::Compacted(4)));
    assert_eq!(list(Some(5)).await.map(|page| page.items), Ok(Vec::new()));
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_messages_stay_for_an_hour_after_their_warning_and_for_14_days_below_their_limit() {
    let Some(postgres) = Postgres::start().await else { return };
    let mut pair = Pair::new(&postgres);
    pair.align_ids(&postgres).await;
    let (topic, consumers) = (TOPICS[0], BTreeSet::from(["a".to_owned()]));
    let (part, configuration) = (pair.parts[1].clone(), TopicConfiguration::new(topic, consumers.clone()));
    answer(|| pair.database.configure(&part, &configuration, 1)).await.expect("an answer");
    pair.storage.apply(&Command::ConfigureTopicV2 { topic, consumers, as_of: 1 });
    // Two of these fit into the limit.
    for sequence in [1, 3, 5] {
        let message = NewMessage { body: vec![0; 2_200].into(), ..NewMessage::default() };
        pair.apply(sequence, vec![(0, Operation::Publish { topic, message })]).await;
        let id = pair.storage.messages(topic.id, 0).next().expect("a message").0;
        let settlement = Settlement::Fail { attempt: 1, reason: String::new() };
        let keep = Operation::SettleOrKeep { topic: topic.id, consumer: "a".to_owned(), id, settlement, dead_letter: None };
        pair.apply(sequence + 1, vec![(0, keep)]).await;
    }
    let steps = [
        (false, DAY_MS, false, "3"),
        (true, 0, false, "3"),
        (false, DAY_MS / 24, true, "2"),
        (false, 11 * DAY_MS, false, "2"),
        (false, 3 * DAY_MS, false, "2"),
        (true, DAY_MS / 24, true, "0"),
    ];
    for (sequence, (warns, later_ms, is_due, left)) in (7..).zip(steps) {
        if warns {
            let (session, parts) = (Session { id: [7; 16], sequence }, [&part]);
            let batch = Batch { session, operations: vec![(0, Operation::WarnFailed { topic: topic.id })] };
            answer(|| pair.database.write(&parts, &batch)).await.expect("an answer");
        }
        postgres.sql(&format!(
            "UPDATE shoal.messages SET at = at - {later_ms}; UPDATE shoal.parts SET topic = jsonb_set(topic::jsonb, '{{failed,warned_at}}', \
             to_jsonb((topic::jsonb #>> '{{failed,warned_at}}')::bigint - {later_ms})) WHERE topic::jsonb #>> '{{failed,warned_at}}' IS NOT NULL"
        ));
        assert!(answer(|| pair.database.chores()).await.expect("an answer").parts.contains(&(part.clone(), is_due)));
        answer(|| pair.database.expire(&part)).await.expect("an answer");
        assert_eq!(postgres.sql("SELECT count(*) FROM shoal.messages"), left);
    }
}

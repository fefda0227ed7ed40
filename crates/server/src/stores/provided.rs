//! The share of a batch that is for databases.
//!
//! A batch of a worker has the calls to all its Stores and Queues. A database that is known to be away fails only its own requests, and at once. One that
//! is merely slow fails the attempt, which the client repeats: what the others have applied is not applied again.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use api::limits::STORE_WATCH_ATTEMPT_MAX;
use control::admission::store_access::{Resource, wrong_kind};
use futures_util::future::join_all;
use model::id::Timestamp;
use providers::Part;
use state::State;
use storage::{
    Contents as _, StoreError,
    command::{Batch, Operation, Session, Written},
    wire::{Read, ReadBatch, ReadResult},
};

use super::databases::{Databases, Located, OpenDatabase};

/// The results of requests by their position in a batch.
pub(super) type Answers = Vec<(u32, Result<Vec<Written>, StoreError>)>;

/// The writes of a batch by back end.
#[derive(Default)]
pub(super) struct SplitWrites {
    pub(super) embedded: Vec<(u32, Operation)>,
    pub(super) transactions: Vec<Transaction>,
    /// Those that reach no database.
    pub(super) refused: Answers,
}

pub(super) struct Transaction {
    open: Arc<OpenDatabase>,
    parts: BTreeMap<u64, Part>,
    batch: Batch,
}

/// The reads of a batch that are for databases.
pub(super) struct ProvidedReads {
    /// By position.
    places: Vec<Option<Result<Located, StoreError>>>,
    /// The keys that were read together, by position.
    entries: BTreeMap<usize, Result<ReadResult, StoreError>>,
}

/// Whether the client should send its batch again.
pub(super) fn is_transient(error: &StoreError) -> bool {
    matches!(error, StoreError::Unavailable(_) | StoreError::InDoubt(_))
}

impl SplitWrites {
    pub(super) fn new(databases: &Databases, state: &State, session: Session, operations: Vec<(u32, Operation)>) -> Self {
        let (mut split, mut places) = (Self::default(), BTreeMap::new());
        for (position, operation) in operations {
            match places.entry(operation.part()).or_insert_with(|| databases.of_part(state, operation.part())) {
                None => split.embedded.push((position, operation)),
                Some(Err(error)) => split.refused.push((position, Err(error.clone()))),
                Some(Ok(located)) => split.add(located, session, position, operation),
            }
        }
        split
    }

    fn add(&mut self, located: &Located, session: Session, position: u32, operation: Operation) {
        let index = self.transactions.iter().position(|known| Arc::ptr_eq(&known.open, &located.open)).unwrap_or_else(|| {
            let batch = Batch { session, operations: Vec::new() };
            self.transactions.push(Transaction { open: located.open.clone(), parts: BTreeMap::new(), batch });
            self.transactions.len() - 1
        });
        let is_named = |part: &&Part| match &operation {
            // Each letter says where it goes.
            Operation::Redrive { .. } | Operation::RedriveTo { .. } => true,
            Operation::Settle { dead_letter: Some(dead), settlement: storage::queue::Settlement::Fail { .. }, .. }
            | Operation::SettleOrKeep { dead_letter: Some(dead), .. }
                if dead.id == part.id =>
            {
                true
            }
            _ => part.id == operation.part(),
        };
        let transaction = &mut self.transactions[index];
        for part in located.parts.iter().filter(is_named) {
            transaction.parts.entry(part.id).or_insert_with(|| part.clone());
        }
        transaction.batch.operations.push((position, operation));
    }
}

impl Transaction {
    /// Fails only with a transient error.
    pub(super) async fn run(self) -> Result<Answers, StoreError> {
        let parts: Vec<&Part> = self.parts.values().collect();
        match self.open.database.write(&parts, &self.batch).await {
            Err(error) if !is_transient(&error) => {
                Ok(self.batch.operations.iter().map(|(position, _)| (*position, Err(error.clone()))).collect())
            }
            ended => ended,
        }
    }
}

impl ProvidedReads {
    pub(super) fn new(databases: &Databases, state: &State, resources: &[Result<Resource, StoreError>]) -> Self {
        let mut known = BTreeMap::new();
        let place = |resource: &Result<Resource, StoreError>| {
            let id = resource.as_ref().ok()?.part();
            known.entry(id).or_insert_with(|| databases.of_part(state, id)).clone()
        };
        Self { places: resources.iter().map(place).collect(), entries: BTreeMap::new() }
    }

    pub(super) fn has(&self, position: usize) -> bool {
        self.places[position].is_some()
    }

    /// Reads the single keys, with one statement for each database.
    pub(super) async fn get_keys(&mut self, resources: &[Result<Resource, StoreError>], batch: &ReadBatch) -> Result<(), StoreError> {
        let mut groups: Vec<KeyGroup<'_>> = Vec::new();
        for (position, (place, resource)) in self.places.iter().zip(resources).enumerate() {
            let (Some(Ok(located)), Ok(Resource::Bucket(bucket)), Read::Get { key }) = (place, resource, &batch.requests[position].1)
            else {
                continue;
            };
            let index = groups.iter().position(|group| Arc::ptr_eq(group.open, &located.open)).unwrap_or_else(|| {
                groups.push(KeyGroup { open: &located.open, positions: Vec::new(), keys: Vec::new() });
                groups.len() - 1
            });
            groups[index].positions.push(position);
            groups[index].keys.push((located.part(bucket.id), key));
        }
        let mut reads = Vec::new();
        for group in &groups {
            reads.push(group.open.database.get(&group.keys));
        }
        let answers = join_all(reads).await;
        for (group, answer) in groups.iter().zip(answers) {
            let entries = match answer {
                Err(error) if is_transient(&error) => return Err(error),
                Err(error) => vec![Err(error); group.keys.len()],
                Ok(entries) => entries,
            };
            self.entries.extend(group.positions.iter().copied().zip(entries.into_iter().map(|entry| entry.map(ReadResult::Entry))));
        }
        Ok(())
    }

    /// The result of the request at `position`; none for a key that did not fit into the answer of its database.
    pub(super) async fn read(&mut self, position: usize, resource: &Resource, read: &Read) -> Option<Result<ReadResult, StoreError>> {
        let located = match self.places[position].as_ref()? {
            Ok(located) => located,
            Err(error) => return Some(Err(error.clone())),
        };
        let (database, part) = (&located.open.database, located.part(resource.part()));
        Some(match (resource, read) {
            (Resource::Bucket(_), Read::Get { .. }) => self.entries.remove(&position)?,
            (Resource::Bucket(_), Read::List { query, wait_ms }) => {
                database.list(part, query, Duration::from_millis(*wait_ms).min(STORE_WATCH_ATTEMPT_MAX)).await.map(ReadResult::Page)
            }
            (Resource::Topic { .. }, Read::Stats) => {
                database.survey(&[part]).await.and_then(|mut survey| match survey.foreign.remove(&part.id) {
                    Some(error) => Err(error),
                    None => Ok(ReadResult::Stats(survey.summary.topic_stats(part.id, Timestamp::default()))),
                })
            }
            _ => Err(wrong_kind()),
        })
    }
}

struct KeyGroup<'a> {
    open: &'a Arc<OpenDatabase>,
    positions: Vec<usize>,
    keys: Vec<(&'a Part, &'a str)>,
}

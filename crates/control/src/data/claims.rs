//! The rule for deleting stored data: it goes only if the ledger has its claim and the same state declares it no more.
//!
//! So the log of this cluster has both the creation and the deletion. Data without a claim comes from another past or another cluster, and stays.

use std::collections::{BTreeMap, BTreeSet};

use model::{
    data_parts::{DataKind, Part},
    id::ComponentId,
};
use state::{
    ProviderRecord, State,
    command::{Claim, Place, UpdateLedger},
};
use storage::{DeclaredAt, Holding, TopicConfiguration};

use crate::views::subscriptions::{Subscriptions, consumer_name};

/// Deletions that wait for a database. Further ones are forgotten, and their data is kept as unknown.
const WAITING_DELETIONS_MAX: usize = 4_096;

/// Claims that one entry of the log adds or drops.
const UPDATED_MAX: usize = 256;

/// The claims of one state.
#[derive(Debug, Default)]
pub struct Claims {
    declared: BTreeMap<Claim, Place>,
    deleted: BTreeMap<Claim, Place>,
    topics: BTreeMap<u64, DeclaredTopic>,
}

#[derive(Debug)]
struct DeclaredTopic {
    configuration: TopicConfiguration,
    /// The consumers that a rollback of their release would remove.
    on_trial: BTreeSet<String>,
}

/// All that one place holds.
#[derive(Debug, Clone)]
pub struct Inventory {
    pub place: Place,
    pub holdings: Vec<Holding>,
}

/// A bucket or a topic of the state.
#[derive(Debug, Clone)]
pub struct DeclaredPart {
    pub part: Part,
    pub origin: [u8; 16],
    pub id: u64,
    pub place: Place,
}

impl Claims {
    pub fn new(state: &State, subscriptions: &[Subscriptions]) -> Self {
        let (mut declared, mut topics) = (BTreeMap::new(), BTreeMap::new());
        for DeclaredPart { origin, id, place, .. } in declared_parts(state) {
            if let Some(topic) = subscriptions.iter().find(|topic| topic.settings.id == id) {
                let mut configuration = TopicConfiguration::new(topic.settings, topic.names());
                if place.is_some() {
                    configuration.declared_at = topic.declared_at.clone();
                }
                let claims = topic_claims(id, topic.settings.retention_ms, configuration.consumers.iter(), &configuration.declared_at);
                declared.extend(claims.map(|claim| (claim, place.clone())));
                topics.insert(id, DeclaredTopic { configuration, on_trial: consumers_on_trial(state, topic) });
            }
            declared.insert(Claim::Part { origin, id }, place);
        }
        let mut deleted = state.ledger().claims.clone();
        deleted.retain(|claim, _| !declared.contains_key(claim));
        Self { declared, deleted, topics }
    }

    /// A bucket or a topic is deleted only where it was last declared. Another database has a copy, such as a restored backup.
    pub fn is_deleted(&self, stored: &Claim, place: &Place) -> bool {
        self.deleted.get(stored).is_some_and(|own| own == place || !matches!(stored, Claim::Part { .. }))
    }

    /// The places in which something is to be deleted.
    pub fn places_with_deletions(&self) -> BTreeSet<&Place> {
        self.deleted.values().collect()
    }

    /// What the topic `id` should have, where it is stored as `stored`. None unless it is declared.
    pub fn configuration(&self, id: u64, stored: Option<&Holding>) -> Option<TopicConfiguration> {
        let topic = self.topics.get(&id)?;
        let mut wanted = topic.configuration.clone();
        let Some((stored, place)) = stored.and_then(|stored| Some((stored, self.declared.get(&part_claim(stored))?))) else {
            return Some(wanted);
        };
        // A release makes a backlog its own only when it has passed, so a rollback deletes none that was there before.
        let borrowed =
            claims_of(stored).filter(|claim| matches!(claim, Claim::Backlog { consumer, .. } if topic.on_trial.contains(consumer)));
        let borrowed = borrowed.filter(|claim| !self.is_deleted(claim, place) && !self.declared.contains_key(claim));
        for claim in self.unknown_in(stored, place).into_iter().chain(borrowed) {
            match claim {
                Claim::Backlog { consumer, declared_at, .. } => {
                    wanted.declared_at.consumers.insert(consumer.clone(), declared_at);
                    wanted.consumers.insert(consumer);
                }
                Claim::Retention { ms, declared_at, .. } => {
                    (wanted.settings.retention_ms, wanted.declared_at.retention) = (ms, declared_at)
                }
                Claim::Part { .. } => {}
            }
        }
        Some(wanted)
    }

    /// The claims that keep data of `stored`, and that are neither declared nor deleted.
    pub fn unknown_in(&self, stored: &Holding, place: &Place) -> Vec<Claim> {
        let is_declared = self.declared.contains_key(&part_claim(stored));
        let topic = self.topics.get(&stored.id).filter(|_| is_declared).map(|topic| &topic.configuration);
        let keeps_data = |claim: &Claim| match (claim, topic) {
            (Claim::Part { .. }, _) => !is_declared && stored.items > 0,
            (_, None) => false,
            (Claim::Backlog { consumer, .. }, Some(topic)) => !topic.consumers.contains(consumer),
            (Claim::Retention { ms, .. }, Some(topic)) => {
                stored.items > 0 && topic.settings.retention_ms.is_some_and(|own| ms.is_none_or(|ms| ms > own))
            }
        };
        claims_of(stored).filter(|claim| !self.is_deleted(claim, place)).filter(keeps_data).collect()
    }

    /// The deleted claims whose data `inventories` still have.
    pub(super) fn awaiting_deletion(&self, state: &State, inventories: &[Inventory]) -> BTreeSet<Claim> {
        inventories.iter().flat_map(|one| one.owned(state).flat_map(claims_of).filter(|claim| self.is_deleted(claim, &one.place))).collect()
    }

    /// What the ledger of `state` lacks, and the deletions that `inventories` show as done. A deletion counts once: data that comes back with a
    /// backup of its database is unknown.
    pub fn update(&self, state: &State, inventories: &[Inventory]) -> Option<UpdateLedger> {
        let ledger = state.ledger();
        let entered = self.declared.iter().filter(|(claim, place)| ledger.claims.get(claim) != Some(place));
        let entered: Vec<_> = entered.take(UPDATED_MAX).map(|(claim, place)| (claim.clone(), place.clone())).collect();
        let held = self.awaiting_deletion(state, inventories);
        let (done, waiting): (Vec<_>, Vec<_>) =
            self.deleted.iter().partition(|(claim, place)| !held.contains(claim) && inventories.iter().any(|one| one.place == **place));
        let dropped = done.into_iter().chain(waiting.into_iter().skip(WAITING_DELETIONS_MAX));
        let dropped: Vec<Claim> = dropped.take(UPDATED_MAX).map(|(claim, _)| claim.clone()).collect();
        (!entered.is_empty() || !dropped.is_empty()).then_some(UpdateLedger { version: ledger.version, entered, dropped })
    }
}

impl Inventory {
    /// What the cluster of `state` may use.
    fn owned<'a>(&'a self, state: &'a State) -> impl Iterator<Item = &'a Holding> {
        self.holdings.iter().filter(|holding| self.is_owned(state, holding))
    }

    pub(super) fn is_owned(&self, state: &State, holding: &Holding) -> bool {
        self.place.is_none() || holding.owner == state.cluster().map(|cluster| cluster.id)
    }
}

impl DeclaredPart {
    /// As [`Holding::name`].
    pub fn name(&self) -> String {
        self.part.kind.stored_name(&self.part.object, &self.part.name)
    }

    pub(super) fn is(&self, holding: &Holding) -> bool {
        (self.origin, self.id) == (holding.origin, holding.id)
    }
}

pub fn part_claim(stored: &Holding) -> Claim {
    Claim::Part { origin: stored.origin, id: stored.id }
}

fn consumers_on_trial(state: &State, topic: &Subscriptions) -> BTreeSet<String> {
    let is_new = |component: &&ComponentId| {
        let app = state.app(&component.app).filter(|app| app.fallback().is_some());
        app.and_then(|app| state.revision(&app.id, app.wanted))
            .is_some_and(|wanted| wanted.at == topic.declared_at.of(&consumer_name(component)))
    };
    let consumers = topic.consumers.keys().filter(is_new);
    consumers.map(consumer_name).collect()
}

fn claims_of(stored: &Holding) -> impl Iterator<Item = Claim> {
    let of_topic = topic_claims(stored.id, stored.retention_ms, stored.backlogs.keys(), &stored.declared_at);
    [part_claim(stored)].into_iter().chain(of_topic.filter(|_| stored.is_topic))
}

fn topic_claims<'a>(
    topic: u64,
    ms: Option<u64>,
    consumers: impl Iterator<Item = &'a String>,
    times: &DeclaredAt,
) -> impl Iterator<Item = Claim> {
    let backlogs = consumers.map(move |consumer| Claim::Backlog { topic, consumer: consumer.clone(), declared_at: times.of(consumer) });
    backlogs.chain([Claim::Retention { topic, ms, declared_at: times.retention }])
}

pub(super) fn declared_parts(state: &State) -> Vec<DeclaredPart> {
    let declared = |part, id, provider: Option<&ProviderRecord>| DeclaredPart {
        part,
        origin: provider.map(|provider| provider.origin).unwrap_or_default(),
        id,
        place: provider.map(|provider| provider.url.clone()),
    };
    let mut parts = Vec::new();
    for store in state.stores() {
        for (name, bucket) in &store.buckets {
            let part = Part { kind: DataKind::Store, object: store.id.clone(), name: name.clone() };
            parts.push(declared(part, bucket.id, store.provider.as_ref()));
        }
    }
    for queue in state.queues() {
        for (name, topic) in &queue.topics {
            let part = Part { kind: DataKind::Queue, object: queue.id.clone(), name: name.clone() };
            parts.push(declared(part, topic.id, queue.provider.as_ref()));
        }
    }
    parts.extend(state.volumes().map(|volume| declared(Part::of_volume(volume.id.clone()), volume.bucket, volume.provider.as_ref())));
    parts
}

//! The rule for deleting stored data: it goes only if the ledger has its claim and the same state declares it no more.
//!
//! So the log of this cluster has both the creation and the deletion. Data without a claim comes from another past or another cluster, and stays.

use std::collections::{BTreeMap, BTreeSet};

use model::data_parts::{DataKind, Part};
use state::{
    AppRecord, ProviderRecord, State,
    command::{Claim, Place, UpdateLedger},
};
use storage::{Holding, command::TopicSettings};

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
    /// The backlogs of apps whose release may still be rolled back.
    on_trial: BTreeSet<Claim>,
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
    /// `ledger` is that of `state`.
    pub fn new(state: &State, topics: &[Subscriptions], ledger: &BTreeMap<Claim, Place>) -> Self {
        let mut declared = BTreeMap::new();
        for DeclaredPart { origin, id, place, .. } in declared_parts(state) {
            if let Some(topic) = topics.iter().find(|topic| topic.settings.id == id) {
                declared.extend(topic.names().into_iter().map(|consumer| (Claim::Backlog { topic: id, consumer }, place.clone())));
                declared.insert(Claim::Retention { topic: id, ms: topic.settings.retention_ms }, place.clone());
            }
            declared.insert(Claim::Part { origin, id }, place);
        }
        let mut deleted = ledger.clone();
        deleted.retain(|claim, _| !declared.contains_key(claim));
        Self { declared, deleted, on_trial: topics.iter().flat_map(|topic| backlogs_on_trial(state, topic)).collect() }
    }

    /// A bucket or a topic is deleted only where it was last declared. Another database has a copy, such as a restored backup.
    pub fn is_deleted(&self, stored: &Claim, place: &Place) -> bool {
        self.deleted.get(stored).is_some_and(|own| own == place || !matches!(stored, Claim::Part { .. }))
    }

    pub fn is_declared(&self, claim: &Claim) -> bool {
        self.declared.contains_key(claim)
    }

    /// The places in which something is to be deleted.
    pub fn places_with_deletions(&self) -> BTreeSet<&Place> {
        self.deleted.values().collect()
    }

    /// The ledger of a cluster whose schema has none: what one server has seen since its start.
    pub fn witnessed(&self) -> BTreeMap<Claim, Place> {
        let all = self.declared.iter().chain(self.deleted.iter().take(WAITING_DELETIONS_MAX));
        all.map(|(claim, place)| (claim.clone(), place.clone())).collect()
    }

    /// The limits and the consumers that `topic` should have, where it is stored as `stored`.
    pub fn configuration(&self, topic: &Subscriptions, stored: Option<&Holding>) -> (TopicSettings, BTreeSet<String>) {
        let (mut settings, mut consumers) = (topic.settings, topic.names());
        let placed = stored.and_then(|stored| Some((stored, self.declared.get(&part_claim(stored))?)));
        for claim in placed.into_iter().flat_map(|(stored, place)| self.unknown_in(stored, place)) {
            match claim {
                Claim::Backlog { consumer, .. } => drop(consumers.insert(consumer)),
                Claim::Retention { ms, .. } => settings.retention_ms = ms,
                Claim::Part { .. } => {}
            }
        }
        (settings, consumers)
    }

    /// The claims that keep data of `stored`, and that are neither declared nor deleted.
    pub fn unknown_in(&self, stored: &Holding, place: &Place) -> Vec<Claim> {
        let part = part_claim(stored);
        let keeps_data = |claim: &Claim| match *claim {
            Claim::Part { .. } => stored.items > 0,
            _ if !self.is_declared(&part) => false,
            Claim::Backlog { .. } => true,
            Claim::Retention { topic, ms } => stored.items > 0 && self.retention_of(topic).is_some_and(|own| ms.is_none_or(|ms| ms > own)),
        };
        claims_of(stored).filter(|claim| !self.is_declared(claim) && !self.is_deleted(claim, place)).filter(keeps_data).collect()
    }

    fn retention_of(&self, topic: u64) -> Option<u64> {
        match self.declared.range(Claim::Retention { topic, ms: None }..).next()? {
            (Claim::Retention { topic: found, ms }, _) if *found == topic => *ms,
            _ => None,
        }
    }

    /// The deleted claims whose data `inventories` still have.
    pub(super) fn awaiting_deletion(&self, state: &State, inventories: &[Inventory]) -> BTreeSet<Claim> {
        inventories.iter().flat_map(|one| one.owned(state).flat_map(claims_of).filter(|claim| self.is_deleted(claim, &one.place))).collect()
    }

    /// What the ledger of `state` lacks, and the deletions that `inventories` show as done. A deletion counts once: data that comes back with a
    /// backup of its database is unknown. A backlog that was `kept` as unknown is entered only after its release, so that no rollback deletes it.
    pub fn update(&self, state: &State, inventories: &[Inventory], kept: &BTreeSet<Claim>) -> Option<UpdateLedger> {
        let ledger = state.ledger();
        let entered = self.declared.iter().filter(|(claim, place)| ledger.claims.get(claim) != Some(place));
        let entered = entered.filter(|(claim, _)| !(kept.contains(claim) && self.on_trial.contains(claim)));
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
        format!("{}/{}", self.part.object, self.part.name)
    }

    pub(super) fn is(&self, holding: &Holding) -> bool {
        (self.origin, self.id) == (holding.origin, holding.id)
    }
}

pub fn part_claim(stored: &Holding) -> Claim {
    Claim::Part { origin: stored.origin, id: stored.id }
}

fn backlogs_on_trial(state: &State, topic: &Subscriptions) -> Vec<Claim> {
    let may_roll_back = |app: &AppRecord| app.serving.is_some_and(|serving| serving != app.wanted) || app.standby().is_some();
    let consumers = topic.consumers.keys().filter(|component| state.app(&component.app).is_some_and(may_roll_back));
    consumers.map(|component| Claim::Backlog { topic: topic.settings.id, consumer: consumer_name(component) }).collect()
}

fn claims_of(stored: &Holding) -> impl Iterator<Item = Claim> {
    let backlogs = stored.backlogs.keys().map(|consumer| Claim::Backlog { topic: stored.id, consumer: consumer.clone() });
    let retention = stored.is_topic.then_some(Claim::Retention { topic: stored.id, ms: stored.retention_ms });
    [part_claim(stored)].into_iter().chain(backlogs).chain(retention)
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
    parts
}

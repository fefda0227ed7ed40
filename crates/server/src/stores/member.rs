//! This server as a member of the storage group.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};

use antidote::Mutex;
use api::v1::StorageStatus;
use arc_swap::ArcSwapOption;
use bootstrap::founding::storage_group::ReplicatedStorage;
use consensus::{Consensus, Leadership, Peer};
use control::admission::store_access::linked_parts;
use control::data::claims::{Claims, Inventory};
use control::membership::replication_deadline::ReplicationDeadline;
use control::views::{
    app_cache::AppCache,
    subscriptions::{self, Subscriptions},
};
use futures_util::future::join_all;
use model::{
    id::{ComponentId, Index, NodeId, RevisionNumber, Timestamp},
    problem::chain,
};
use scheduler::autoscaler::LoadTotals;
use state::{State, command::Place};
use storage::{Contents as _, StoreError, Summary, queue::Leases};
use tokio::time::{Instant, sleep, timeout_at};

use super::databases::{Databases, Surveyed, patiently};
use crate::{
    clock,
    limits::{STORAGE_BARRIER_MAX, STORAGE_FOUNDING_CHECK_EVERY, STORAGE_REMOVAL_HOLD},
    peers::Peers,
    raft::{group_view::GroupView, replica::Replica},
};

pub(crate) type StorageConsensus = Consensus<ReplicatedStorage>;

pub(crate) struct StorageMember {
    /// Of the control plane.
    pub(crate) replica: Replica,
    pub(crate) peers: Arc<Peers>,
    pub(crate) apps: Arc<AppCache>,
    pub(crate) databases: Databases,
    /// Used while this server leads.
    pub(super) leases: Mutex<Leases>,
    /// Messages that were deleted with their topic while this server led.
    pub(crate) deleted_messages: AtomicU64,
    declared: Mutex<Arc<Declared>>,
    /// The open log with its generation.
    open: ArcSwapOption<(Index, StorageConsensus)>,
    /// The open log has every write that was acknowledged before this time.
    pub(super) confirmed_at: ArcSwapOption<Instant>,
    /// Servers that left this group ahead of their removal from the control plane, and when.
    leaving: Mutex<BTreeMap<NodeId, Instant>>,
    replication_deadline: ReplicationDeadline,
}

/// What one state of the control plane says about stored data.
#[derive(Default)]
pub(crate) struct Declared {
    pub(crate) state: State,
    /// All topics with their consumers.
    pub(crate) topics: Vec<Subscriptions>,
    pub(crate) claims: Claims,
}

/// What some places hold, and why others do not tell.
#[derive(Default)]
pub(crate) struct Inventories {
    pub(crate) found: Vec<Inventory>,
    pub(crate) failed: Vec<(Place, StoreError)>,
}

impl StorageMember {
    pub(crate) fn new(replica: Replica, peers: Arc<Peers>, apps: Arc<AppCache>, databases: Databases) -> Self {
        Self {
            replica,
            peers,
            apps,
            databases,
            leases: Mutex::default(),
            deleted_messages: AtomicU64::default(),
            declared: Mutex::default(),
            open: ArcSwapOption::empty(),
            confirmed_at: ArcSwapOption::empty(),
            leaving: Mutex::default(),
            replication_deadline: ReplicationDeadline::default(),
        }
    }

    pub(crate) fn declared(&self) -> Arc<Declared> {
        let mut cached = self.declared.lock();
        let state = &self.replica.consensus.state().0;
        if cached.state.index() != state.index() {
            let topics = subscriptions::of_all_topics(state, &|revision| self.apps.get(revision));
            let claims = Claims::new(state, &topics);
            *cached = Arc::new(Declared { state: state.clone(), topics, claims });
        }
        cached.clone()
    }

    /// Asks the servers and each open database, as far as `is_wanted`.
    pub(crate) async fn inventories(&self, state: &State, is_wanted: impl Fn(&Place) -> bool) -> Inventories {
        let mut all = Inventories::default();
        // The current login of a URL replaces an earlier one.
        let mut databases: BTreeMap<Place, _> =
            self.databases.all().into_iter().map(|open| (Some(open.login.url.clone()), Ok(open))).collect();
        for provided in state.provided() {
            databases.insert(Some(provided.provider.url.clone()), self.databases.at(state, &provided.provider.url));
        }
        databases.retain(|place, _| is_wanted(place));
        let mut asked = Vec::new();
        for (place, open) in databases {
            match open {
                Ok(open) => asked.push(async move { (place, patiently(|| open.database.inventory()).await) }),
                Err(error) => all.failed.push((place, error)),
            }
        }
        let mut answers = join_all(asked).await;
        if self.is_established() && is_wanted(&None) {
            answers.push((None, self.current_within(STORAGE_BARRIER_MAX).await.map(|log| log.state().0.holdings())));
        }
        for (place, answer) in answers {
            match answer {
                Ok(holdings) => all.found.push(Inventory { place, holdings }),
                Err(error) => all.failed.push((place, error)),
            }
        }
        all
    }

    /// Why a database that `revision` of `component` links to cannot be used.
    pub(crate) fn linked_failure(&self, component: &ComponentId, revision: RevisionNumber) -> Option<StoreError> {
        let state = &self.replica.consensus.state().0;
        let parts = linked_parts(state, &|revision| self.apps.get(revision), component, revision);
        parts.into_iter().find_map(|part| self.databases.failure(state, part))
    }

    /// Adds the lag of consumers to their `loads`.
    pub(crate) fn add_lag(&self, loads: &mut BTreeMap<ComponentId, LoadTotals>, now: Timestamp) {
        let Some(stored) = self.open_log().map(|log| log.state()) else { return };
        for topic in self.declared().topics.iter().filter(|topic| !topic.consumers.is_empty()) {
            let id = topic.settings.id;
            let surveyed = self.databases.surveyed(&self.replica.consensus.state().0, id, |surveyed| match surveyed {
                Surveyed::Found(summary) => summary.topic_stats(id, now),
                Surveyed::Unknown | Surveyed::Failed => Default::default(),
            });
            let stats = surveyed.unwrap_or_else(|| stored.0.topic_stats(id, now));
            for (component, slots) in &topic.consumers {
                if let Some(lag @ 1..) = stats.consumers.get(&subscriptions::consumer_name(component)).map(|stats| stats.lag) {
                    let load = loads.entry(component.clone()).or_default();
                    load.lag += lag as f64;
                    load.message_slots = *slots;
                }
            }
        }
    }

    /// Waits for a state of the control plane.
    pub(crate) async fn wait_until(&self, condition: impl Fn(&State) -> bool) {
        let control = &self.replica.consensus;
        if control.applied_index().wait_for(|_| condition(&control.state().0)).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    pub(super) fn set_open(&self, generation: Index, consensus: StorageConsensus) {
        self.open.store(Some(Arc::new((generation, consensus))));
    }

    pub(crate) async fn close(&self) {
        self.confirmed_at.store(None);
        if let Some(open) = self.open.swap(None) {
            open.1.shutdown().await;
        }
    }

    /// The open log, which may be of a group that is not established.
    pub(crate) fn open_log(&self) -> Option<StorageConsensus> {
        self.open.load().as_ref().map(|open| open.1.clone())
    }

    pub(super) fn log_of(&self, generation: Index) -> Option<StorageConsensus> {
        self.open.load().as_ref().filter(|open| open.0 == generation).map(|open| open.1.clone())
    }

    /// Whether the cluster may have stored data.
    pub(crate) fn is_established(&self) -> bool {
        self.replica.consensus.state().0.storage_group().is_some_and(|group| group.is_established)
    }

    /// The log of the established group.
    pub(crate) fn consensus(&self) -> Result<StorageConsensus, StoreError> {
        let group = self.replica.consensus.state().0.storage_group().filter(|group| group.is_established);
        let group = group.ok_or_else(|| StoreError::Unavailable("the servers have not formed the storage group yet".to_owned()))?;
        self.log_of(group.generation).ok_or_else(|| StoreError::Unavailable("this server has not opened the log of the stores".to_owned()))
    }

    /// The log, once it has every write that was acknowledged before this call.
    pub(crate) async fn current(&self) -> Result<StorageConsensus, StoreError> {
        let consensus = self.consensus()?;
        consensus.read_barrier(STORAGE_BARRIER_MAX).await.map_err(|error| StoreError::Unavailable(chain(&error)))?;
        Ok(consensus)
    }

    /// As [`Self::current`], with further attempts for `patience`.
    pub(crate) async fn current_within(&self, patience: Duration) -> Result<StorageConsensus, StoreError> {
        let until = Instant::now() + patience;
        loop {
            match self.current().await {
                Err(_) if timeout_at(until, sleep(STORAGE_FOUNDING_CHECK_EVERY)).await.is_ok() => {}
                ended => return ended,
            }
        }
    }

    /// The current numbers of the buckets and topics `ids`, wherever they are kept. Waits `patience` for the storage group.
    pub(crate) async fn summary(&self, state: &State, ids: &[u64], patience: Duration) -> Result<Summary, StoreError> {
        let mut summary = Summary::default();
        let mut embedded = ids.to_vec();
        let all: Vec<_> = state.provided().collect();
        for provided in &all {
            let before = embedded.len();
            embedded.retain(|id| provided.parts.iter().all(|(_, own)| own != id));
            if embedded.len() < before {
                summary.0.extend(self.databases.summary(state, provided).await?.0);
            }
        }
        if !embedded.is_empty() {
            let stored = self.current_within(patience).await?.state();
            embedded.into_iter().for_each(|id| summary.add(&stored.0, id, clock::now()));
        }
        Ok(summary)
    }

    /// Reads the numbers of the bucket or topic `id` without waiting: from this server's copy, or from the last survey of its database.
    /// None while this server does not know them.
    pub(crate) fn read_known<T>(&self, state: &State, id: u64, read: impl Fn(&dyn storage::Contents) -> T) -> Option<T> {
        let surveyed = self.databases.surveyed(state, id, |surveyed| match surveyed {
            Surveyed::Found(summary) => Some(read(summary)),
            Surveyed::Unknown | Surveyed::Failed => None,
        });
        surveyed.unwrap_or_else(|| Some(read(&self.open_log()?.state().0)))
    }

    pub(crate) fn group_view<'a>(&'a self, consensus: &'a StorageConsensus) -> GroupView<'a, ReplicatedStorage> {
        GroupView { consensus, deadline: &self.replication_deadline }
    }

    pub(crate) fn status(&self, consensus: &StorageConsensus) -> StorageStatus {
        let names = |peers: &[Peer]| peers.iter().map(|peer| self.peers.name(peer.id)).collect();
        let membership = consensus.membership().borrow().clone();
        let committed = consensus.committed_voters();
        let (voters, joining): (Vec<_>, Vec<_>) = membership.voters.into_iter().partition(|peer| committed.contains(&peer.id));
        StorageStatus {
            leader: self.leader(consensus).map(|id| self.peers.name(id)),
            voters: names(&voters),
            learners: names(&[joining, membership.learners].concat()),
        }
    }

    pub(crate) fn leader(&self, consensus: &StorageConsensus) -> Option<u64> {
        match &*consensus.leadership().borrow() {
            Leadership::Leading { .. } => Some(self.replica.node.0),
            Leadership::Following { leader, .. } => Some(leader.id),
            Leadership::Unknown => None,
        }
    }

    pub(super) fn mark_leaving(&self, node: NodeId) {
        self.leaving.lock().insert(node, Instant::now());
    }

    pub(crate) fn leaving(&self) -> BTreeSet<NodeId> {
        let mut leaving = self.leaving.lock();
        leaving.retain(|_, since| since.elapsed() < STORAGE_REMOVAL_HOLD);
        leaving.keys().copied().collect()
    }

    pub(super) fn control_voters(&self) -> BTreeSet<NodeId> {
        self.replica.consensus.membership().borrow().voters.iter().map(|peer| NodeId(peer.id)).collect()
    }
}

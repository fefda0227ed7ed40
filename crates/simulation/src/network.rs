//! The simulated network: delays, losses, duplicates, partitions and limited bandwidth. Never changes a message.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    ops::Deref,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use consensus::{
    Consensus, InitializeError, MemberIdentity, MembershipError, Network, OpenError, Peer, ProposeError, ReadError, Storage, TrafficClass,
    TransferError, Tuning,
};
use futures_util::future::BoxFuture;
use tokio::sync::oneshot;

use crate::{
    Random, Subject,
    oracle::Oracle,
    process::{self, Process},
    virtual_time::{SimInstant, SimRuntime},
};

/// A member and its process. Derefs to [`Consensus`] for calls that do not wait.
pub(crate) struct Member<S: Subject> {
    consensus: Consensus<S>,
    process: Process,
}

impl<S: Subject> Clone for Member<S> {
    fn clone(&self) -> Self {
        Self { consensus: self.consensus.clone(), process: self.process.clone() }
    }
}

impl<S: Subject> Deref for Member<S> {
    type Target = Consensus<S>;

    fn deref(&self) -> &Self::Target {
        &self.consensus
    }
}

/// These calls run in the process, so they wait while it is paused.
impl<S: Subject> Member<S> {
    pub(crate) async fn start(
        process: Process,
        identity: MemberIdentity,
        tuning: Tuning,
        storage: Storage,
        way: Arc<dyn Network>,
    ) -> Result<Self, OpenError> {
        let consensus = process.run(Consensus::start_in(process::runtime(), identity, tuning, storage, S::empty(), way)).await?;
        Ok(Self { consensus, process })
    }

    pub(crate) fn process(&self) -> &Process {
        &self.process
    }

    pub(crate) async fn initialize(&self, first: Peer) -> Result<(), InitializeError> {
        self.process.run(self.consensus.initialize(first)).await
    }

    pub(crate) async fn propose(&self, command: S::Command) -> Result<(u64, S::Response), ProposeError> {
        self.process.run(self.consensus.propose(command)).await
    }

    pub(crate) async fn read_barrier(&self, within: Duration) -> Result<u64, ReadError> {
        self.process.run(self.consensus.read_barrier(within)).await
    }

    pub(crate) async fn receive(&self, from: u64, message: Bytes) -> io::Result<Bytes> {
        self.process.run(self.consensus.handle_message(from, message)).await
    }

    pub(crate) async fn snapshot(&self) -> Option<u64> {
        self.process.run(self.consensus.snapshot()).await
    }

    pub(crate) async fn transfer_leadership(&self, to: Option<u64>, within: Duration) -> Result<(), TransferError> {
        self.process.run(self.consensus.transfer_leadership(to, within)).await
    }

    pub(crate) async fn add_learner(&self, peer: Peer) -> Result<(), MembershipError> {
        self.process.run(self.consensus.add_learner(peer)).await
    }

    pub(crate) async fn promote(&self, id: u64) -> Result<(), MembershipError> {
        self.process.run(self.consensus.promote(id)).await
    }

    pub(crate) async fn demote(&self, id: u64) -> Result<(), MembershipError> {
        self.process.run(self.consensus.demote(id)).await
    }

    pub(crate) async fn remove(&self, id: u64) -> Result<(), MembershipError> {
        self.process.run(self.consensus.remove(id)).await
    }

    pub(crate) async fn shutdown(&self) {
        self.process.run(self.consensus.shutdown()).await;
    }
}

/// Clones share the network.
pub(crate) struct SimulatedNetwork<S: Subject>(Arc<Mutex<NetworkState<S>>>);

struct NetworkState<S: Subject> {
    running: BTreeMap<u64, Member<S>>,
    /// Blocked links, as (from, to).
    cut: BTreeSet<(u64, u64)>,
    quality: LinkQuality,
    /// Bytes per second that each member can send; `None` is unlimited.
    bandwidth: Option<u64>,
    /// When each member has sent what is in its queue.
    busy_until: BTreeMap<u64, SimInstant>,
    random: Random,
    oracle: Oracle,
    /// The id of the next write that belongs to no client.
    next_write_id: u64,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct LinkQuality {
    pub(crate) lost_permille: u64,
    pub(crate) twice_permille: u64,
    pub(crate) delay_us_max: u64,
}

impl LinkQuality {
    pub(crate) const GOOD: Self = Self { lost_permille: 0, twice_permille: 0, delay_us_max: 2_000 };
    pub(crate) const BAD: Self = Self { lost_permille: 150, twice_permille: 50, delay_us_max: 40_000 };
}

impl<S: Subject> Clone for SimulatedNetwork<S> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<S: Subject> SimulatedNetwork<S> {
    pub(crate) fn new(random: Random, oracle: Oracle) -> Self {
        let state = NetworkState {
            running: BTreeMap::new(),
            cut: BTreeSet::new(),
            quality: LinkQuality::GOOD,
            bandwidth: None,
            busy_until: BTreeMap::new(),
            random,
            oracle,
            next_write_id: 1 << 60,
        };
        Self(Arc::new(Mutex::new(state)))
    }

    /// The network as member `own` sees it.
    pub(crate) fn for_member(&self, own: u64) -> Arc<dyn Network> {
        Arc::new(MemberNetwork { network: self.clone(), own })
    }

    pub(crate) fn connect(&self, id: u64, member: Member<S>) {
        self.state().running.insert(id, member);
    }

    pub(crate) fn disconnect(&self, id: u64) {
        self.state().running.remove(&id);
    }

    /// Running members, in order of id.
    pub(crate) fn running(&self) -> Vec<(u64, Member<S>)> {
        self.state().running.iter().map(|(id, member)| (*id, member.clone())).collect()
    }

    /// An id for a write that belongs to no client.
    pub(crate) fn next_write_id(&self) -> u64 {
        let mut state = self.state();
        state.next_write_id += 1;
        state.next_write_id
    }

    pub(crate) fn leader(&self) -> Option<(u64, Member<S>)> {
        self.running().into_iter().find(|(_, member)| member.leadership().borrow().is_leading())
    }

    pub(crate) fn cut(&self, from: u64, to: u64) {
        self.state().cut.insert((from, to));
    }

    pub(crate) fn set_quality(&self, quality: LinkQuality) {
        self.state().quality = quality;
    }

    /// All messages of a member share one queue without a limit, as behind a router with a large buffer.
    #[cfg(test)]
    pub(crate) fn set_bandwidth(&self, bytes_per_second: Option<u64>) {
        self.state().bandwidth = bytes_per_second;
    }

    /// Opens all links and restores their quality.
    pub(crate) fn restore(&self) {
        let mut state = self.state();
        state.cut.clear();
        state.quality = LinkQuality::GOOD;
    }

    fn state(&self) -> MutexGuard<'_, NetworkState<S>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The delay of a message; `None` if it is lost.
    fn transit_delay(&self, from: u64, to: u64, bytes: usize) -> Option<Duration> {
        let mut state = self.state();
        state.oracle.message();
        let LinkQuality { lost_permille, delay_us_max, .. } = state.quality;
        let lost = state.random.chance(lost_permille) || state.cut.contains(&(from, to));
        let delay = Duration::from_micros(state.random.between(100, delay_us_max));
        let queued = state.bandwidth.map_or(Duration::ZERO, |bandwidth| {
            let now = SimInstant::now();
            let busy_until = state.busy_until.entry(from).or_insert(now);
            *busy_until = now.max(*busy_until) + Duration::from_micros(bytes as u64 * 1_000_000 / bandwidth);
            *busy_until - now
        });
        (!lost).then_some(queued + delay)
    }

    fn is_duplicated(&self) -> bool {
        let mut state = self.state();
        let permille = state.quality.twice_permille;
        state.random.chance(permille)
    }

    fn at(&self, id: u64) -> Option<Member<S>> {
        self.state().running.get(&id).cloned()
    }

    /// Reports the leader named in a message, which was elected even if it never writes an entry.
    fn check_leader_claim(&self, message: &[u8]) {
        let state = self.state();
        match consensus::leader_of_message(message) {
            Ok(Some((term, leader))) => state.oracle.leads(leader, term),
            Ok(None) => {}
            Err(error) => state.oracle.violation(format!("a message cannot be read: {error}")),
        }
    }

    /// Delivers a message and returns the response.
    async fn deliver_with_reply(&self, from: u64, to: u64, message: Bytes, within: Duration) -> io::Result<Bytes> {
        self.check_leader_claim(&message);
        let silence = || async move {
            SimRuntime::sleep(within).await;
            Err(io::Error::from(io::ErrorKind::TimedOut))
        };
        let Some(there) = self.transit_delay(from, to, message.len()) else { return silence().await };
        SimRuntime::sleep(there).await;
        let Some(receiver) = self.at(to) else { return Err(io::ErrorKind::ConnectionRefused.into()) };
        if self.is_duplicated() {
            drop(deliver(receiver.clone(), from, message.clone()));
        }
        // The recipient continues after the sender's timeout.
        let response = deliver(receiver, from, message).await.map_err(io::Error::other)??;
        let Some(back) = self.transit_delay(to, from, response.len()) else { return silence().await };
        SimRuntime::sleep(back).await;
        Ok(response)
    }
}

fn deliver<S: Subject>(receiver: Member<S>, from: u64, message: Bytes) -> oneshot::Receiver<io::Result<Bytes>> {
    let (response, responded) = oneshot::channel();
    // The sender may have timed out.
    drop(SimRuntime::spawn(async move { drop(response.send(receiver.receive(from, message).await)) }));
    responded
}

struct MemberNetwork<S: Subject> {
    network: SimulatedNetwork<S>,
    own: u64,
}

impl<S: Subject> Network for MemberNetwork<S> {
    fn call(&self, to: &Peer, class: TrafficClass, message: Bytes, within: Duration) -> BoxFuture<'_, io::Result<Bytes>> {
        let to = to.id;
        Box::pin(async move {
            let reply = self.network.deliver_with_reply(self.own, to, message, within).await?;
            if class == TrafficClass::Snapshots {
                self.network.state().oracle.snapshot_message();
            }
            Ok(reply)
        })
    }
}

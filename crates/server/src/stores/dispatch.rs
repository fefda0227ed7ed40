//! Answers the pulls and watches of workers. The leader of the storage group decides which worker gets which message.

use std::{
    sync::{MutexGuard, PoisonError},
    time::Duration,
};

use api::peer::{STORAGE_PULL_PATH, STORAGE_WATCH_PATH};
use consensus::Leadership;
use control::{
    admission::store_access::{Resource, StoreCaller, wrong_kind},
    views::subscriptions::consumer_name,
};
use model::{id::NodeId, store::Access};
use storage::{
    Storage, StoreError,
    limits::PULL_WAIT,
    queue::{Leases, WorkerProcess},
    wire::{LeaderPull, PullAnswer, PullNotes, PullRequest, Trailer, WatchAnswer, Watched},
};
use tokio::time::{Instant, sleep, timeout};

use super::service::{StoreService, no_leader, while_leader_is};
use crate::{
    clock,
    limits::{CONSUMER_SCAN_PAUSE_FACTOR, DELAYED_CHECK_EVERY},
    peers::Lane,
};

/// A watch that a server has authorized, for the leader: the id of the node, and its idle consumers.
type LeaderWatch = (u64, Vec<Watched>);

impl StoreService {
    pub(crate) async fn pull(&self, node: NodeId, (target, pull, Trailer(options)): PullRequest) -> PullAnswer {
        let resource = self.resolve(StoreCaller::Worker(node), &[(target, ())], Access::Write).await?.pop();
        let Some(Resource::Subscription { topic, consumer, .. }) = resource.transpose()? else { return Err(wrong_kind()) };
        let options = options.map(|options| (WorkerProcess { node: node.0, id: options.process }, options.may_wait));
        let pull = (topic, consumer, pull, Trailer(options));
        while_leader_is(&self.member.consensus()?, async |known| match known {
            Leadership::Leading { .. } => self.pull_as_leader(&pull).await,
            Leadership::Following { leader, .. } => self.forward(leader.id, (Lane::Pulls, STORAGE_PULL_PATH), &pull).await,
            Leadership::Unknown => Err(no_leader()),
        })
        .await
    }

    pub(crate) async fn pull_as_leader(&self, (topic, consumer, pull, Trailer(options)): &LeaderPull) -> PullAnswer {
        let process = options.map(|(process, _)| process);
        let may_wait = pull.free > 0 && options.is_none_or(|(_, may_wait)| may_wait);
        if let Some(process) = process {
            self.leases().observe(process, clock::now());
        }
        self.wait_for(|leases, stored, is_last| {
            let (deliveries, crashes) = match process {
                Some(process) => leases.take_for(process, stored, (*topic, consumer), pull, clock::now()),
                None => (leases.take(stored, (*topic, consumer), pull, clock::now()), Default::default()),
            };
            (!deliveries.is_empty() || !may_wait || is_last).then_some((deliveries, Trailer(Some(PullNotes { topic: *topic, crashes }))))
        })
        .await
    }

    /// Ignores consumers that are not placed on `node`.
    pub(crate) async fn watch_messages(&self, node: NodeId, mut consumers: Vec<Watched>) -> WatchAnswer {
        let state = self.member.replica.state();
        consumers.retain(|(_, component)| {
            state.placements_of(&component.app).any(|placement| placement.node == node && placement.instance.component == *component)
        });
        let watch = (node.0, consumers);
        while_leader_is(&self.member.consensus()?, async |known| match known {
            Leadership::Leading { .. } => self.watch_as_leader(&watch).await,
            Leadership::Following { leader, .. } => self.forward(leader.id, (Lane::Pulls, STORAGE_WATCH_PATH), &watch).await,
            Leadership::Unknown => Err(no_leader()),
        })
        .await
    }

    pub(crate) async fn watch_as_leader(&self, (node, consumers): &LeaderWatch) -> WatchAnswer {
        let names: Vec<String> = consumers.iter().map(|(_, component)| consumer_name(component)).collect();
        self.wait_for(|leases, stored, is_last| {
            let now = clock::now();
            let named = || consumers.iter().zip(&names);
            let has_free = named().filter(|((topic, _), name)| leases.has_free(*node, stored, (*topic, name), now));
            let mut due: Vec<Watched> = has_free.map(|(watched, _)| watched.clone()).collect();
            // Their pulls look the topic up again. Only with an answer that is due anyway: a topic may not have its consumers yet.
            if is_last || !due.is_empty() {
                let unknown = named().filter(|((topic, _), name)| !stored.has_consumer(*topic, name));
                due.extend(unknown.map(|(watched, _)| watched.clone()));
            }
            (!due.is_empty() || is_last).then_some(due)
        })
        .await
    }

    /// Calls `look` after each change until it has an answer, which it must have when it is told that the wait is over. Needs no read barrier: a stale
    /// state only delivers a message again.
    async fn wait_for<A>(&self, mut look: impl FnMut(&mut Leases, &Storage, bool) -> Option<A>) -> Result<A, StoreError> {
        let consensus = self.member.consensus()?;
        let until = Instant::now() + PULL_WAIT;
        let mut applied = consensus.applied_index();
        loop {
            if !consensus.leadership().borrow().is_leading() {
                return Err(no_leader());
            }
            applied.mark_unchanged();
            let (answer, took) = {
                let mut leases = self.leases();
                let begin = Instant::now();
                // Read under the lock: with an older state, a message that another worker has settled and released would look free.
                (look(&mut leases, &consensus.state().0, begin >= until), begin.elapsed())
            };
            if let Some(answer) = answer {
                return Ok(answer);
            }
            // Every write to a Store is a change. Timers are no finer than a millisecond.
            let pause = (took * CONSUMER_SCAN_PAUSE_FACTOR).min(DELAYED_CHECK_EVERY);
            if pause >= Duration::from_millis(1) {
                sleep(pause).await;
            }
            let left = until.saturating_duration_since(Instant::now());
            if let Ok(Err(_)) = timeout(DELAYED_CHECK_EVERY.min(left), applied.changed()).await {
                return Err(StoreError::Unavailable("this server stops".to_owned()));
            }
        }
    }

    fn leases(&self) -> MutexGuard<'_, Leases> {
        self.member.leases.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

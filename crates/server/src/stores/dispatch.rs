//! Answers the pulls and watches of workers. The leader of the storage group decides which worker gets which message.

use std::{collections::BTreeSet, time::Duration};

use api::peer::{STORAGE_PULL_PATH, STORAGE_WATCH_PATH};
use consensus::Leadership;
use control::{
    admission::store_access::{Resource, StoreCaller, wrong_kind},
    views::subscriptions::consumer_name,
};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use model::{id::NodeId, store::Access};
use providers::Survey;
use storage::{
    Storage, StoreError,
    limits::{PULL_WAIT, WRITES_MAX},
    queue::{Leases, Pull, WorkerProcess},
    wire::{LeaderPull, PullAnswer, PullNotes, PullRequest, WatchAnswer, Watched},
};
use tokio::time::{Instant, sleep, timeout};

use super::{
    databases::Located,
    service::{StoreService, no_leader, while_leader_is},
};
use crate::{
    clock,
    limits::{CONSUMER_SCAN_PAUSE_FACTOR, DELAYED_CHECK_EVERY, PULL_SPARE_MESSAGES},
    peers::Lane,
};

/// A watch that a server has authorized, for the leader: the id of the node, and its idle consumers.
type LeaderWatch = (u64, Vec<Watched>);

impl StoreService {
    pub(crate) async fn pull(&self, node: NodeId, (target, pull, options): PullRequest) -> PullAnswer {
        let resource = self.resolve(StoreCaller::Worker(node), &[(target, ())], Access::Write).await?.pop();
        let Some(Resource::Subscription { topic, consumer, .. }) = resource.transpose()? else { return Err(wrong_kind()) };
        let pull = (topic, consumer, pull, (WorkerProcess { node: node.0, id: options.process }, options.may_wait));
        while_leader_is(&self.member.consensus()?, async |known| match known {
            Leadership::Leading { .. } => self.pull_as_leader(&pull).await,
            Leadership::Following { leader, .. } => self.forward(leader.id, (Lane::Pulls, STORAGE_PULL_PATH), &pull).await,
            Leadership::Unknown => Err(no_leader()),
        })
        .await
    }

    pub(crate) async fn pull_as_leader(&self, (topic, consumer, pull, (process, may_wait)): &LeaderPull) -> PullAnswer {
        let (process, may_wait) = (*process, pull.free > 0 && *may_wait);
        self.member.leases.lock().observe(process, clock::now());
        let located = self.member.databases.of_part(&self.member.replica.consensus.state().0, *topic);
        if let Some(located) = located {
            return self.pull_provided(&located?, (*topic, consumer), pull, (process, may_wait)).await;
        }
        self.wait_for(|leases, stored, is_last| {
            let (deliveries, crashes) = leases.take_for(process, stored, (*topic, consumer), pull, clock::now());
            (!deliveries.is_empty() || !may_wait || is_last).then_some((deliveries, PullNotes { topic: *topic, crashes }))
        })
        .await
    }

    /// The leases are the same as for the storage group, so that a crash of a worker counts alike against all messages that it held.
    async fn pull_provided(
        &self,
        located: &Located,
        subscription: (u64, &str),
        pull: &Pull,
        (process, may_wait): (WorkerProcess, bool),
    ) -> PullAnswer {
        let (topic, consumer) = subscription;
        let (database, part) = (&located.open.database, located.part(topic));
        let take = |due: &[(u64, u64)]| {
            let bytes = |wanted| due.iter().find(|(id, _)| *id == wanted).map_or(0, |(_, bytes)| *bytes);
            self.member.leases.lock().take_among(Some(process), (due.iter().map(|(id, _)| *id), bytes), subscription, pull, clock::now())
        };
        let of_others = || self.member.leases.lock().leased(subscription, Some(pull.puller), clock::now());
        let until = Instant::now() + PULL_WAIT;
        let mut changes = database.changes(topic);
        loop {
            if !self.member.consensus()?.leadership().borrow().is_leading() {
                return Err(no_leader());
            }
            changes.mark_unchanged();
            // Renews the leases also while the database is away.
            take(&[]);
            let except: Vec<u64> = of_others().union(&pull.holding).copied().collect();
            let most = (pull.free as usize).min(WRITES_MAX) + PULL_SPARE_MESSAGES;
            let due = if pull.free > 0 { database.due(part, consumer, &except, most).await? } else { Vec::new() };
            let (ids, crashes) = take(&due);
            // Read after they are leased: another worker may have settled and released one since it was found.
            let deliveries = if ids.is_empty() { Vec::new() } else { database.deliveries(part, consumer, &ids).await? };
            if deliveries.len() < ids.len() {
                take(&deliveries.iter().map(|delivery| (delivery.id, 0)).collect::<Vec<_>>());
            }
            let left = until.saturating_duration_since(Instant::now());
            if !deliveries.is_empty() || !may_wait || left.is_zero() {
                return Ok((deliveries, PullNotes { topic, crashes }));
            }
            let taken = of_others();
            if ids.is_empty() && due.iter().all(|(id, _)| !taken.contains(id)) {
                let _ = timeout(DELAYED_CHECK_EVERY.min(left), changes.changed()).await;
            }
        }
    }

    /// Returns `watched` when a pull from `node` would get a message; never while its database is away.
    async fn until_free(&self, node: u64, located: Located, watched: Watched) -> Watched {
        let (topic, consumer) = (watched.0, consumer_name(&watched.1));
        let (database, part) = (&located.open.database, located.part(topic));
        let has_lag = || {
            let lag_in = |survey: &Survey| Some(survey.summary.0.get(&topic)?.stats.consumers.get(&consumer)?.lag);
            matches!(located.open.survey.load().as_deref(), Some(Ok(survey)) if lag_in(survey) > Some(0))
        };
        let mut changes = database.changes(topic);
        loop {
            changes.mark_unchanged();
            let except: Vec<u64> = self.member.leases.lock().leased((topic, &consumer), None, clock::now()).into_iter().collect();
            let due = database.due(part, &consumer, &except, PULL_SPARE_MESSAGES).await.unwrap_or_default();
            if self.member.leases.lock().has_free_among(node, due.into_iter().map(|(id, _)| id), (topic, &consumer), clock::now()) {
                return watched;
            }
            // Idle consumers share the survey, which shows when a delay has ended.
            while timeout(DELAYED_CHECK_EVERY, changes.changed()).await.is_err() && !has_lag() {}
        }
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
        let (mut embedded, mut provided) = (Vec::new(), FuturesUnordered::new());
        for watched in consumers.iter().cloned() {
            match self.member.databases.of_part(&self.member.replica.consensus.state().0, watched.0) {
                None => embedded.push(watched),
                Some(located) => provided.extend(located.ok().map(|located| self.until_free(*node, located, watched))),
            }
        }
        tokio::select! {
            answer = self.watch_embedded(*node, &embedded) => answer,
            Some(due) = provided.next() => Ok(vec![due]),
        }
    }

    async fn watch_embedded(&self, node: u64, consumers: &[Watched]) -> WatchAnswer {
        let names: Vec<String> = consumers.iter().map(|(_, component)| consumer_name(component)).collect();
        self.wait_for(|leases, stored, is_last| {
            let now = clock::now();
            let named = || consumers.iter().zip(&names);
            let has_free = named().filter(|((topic, _), name)| leases.has_free(node, stored, (*topic, name), now));
            let mut due: Vec<Watched> = has_free.map(|(watched, _)| watched.clone()).collect();
            // Their pulls look the topic up again. Only with an answer that is due anyway: a topic may not have its consumers yet.
            if is_last || !due.is_empty() {
                let declared: BTreeSet<u64> = self.member.replica.consensus.state().0.part_ids().collect();
                let unknown = named().filter(|((topic, _), name)| !stored.has_consumer(*topic, name) || !declared.contains(topic));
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
                let mut leases = self.member.leases.lock();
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
                return Err(StoreError::Unavailable("this server is shutting down".to_owned()));
            }
        }
    }
}

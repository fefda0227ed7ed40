//! The instances that left the routing table and finish their requests. Owns when these are cut; waits for events only,
//! because a drain may last for days.

use std::{collections::BTreeMap, time::Duration};

use futures_util::{StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use model::id::PlacementId;
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

use crate::assignment::{busy_instances::BusyInstances, state::AssignmentState};

/// The drains of this node. They advance only in [`Drains::next_ended`].
pub struct Drains {
    gateway: gateway::Handle,
    busy: BusyInstances,
    /// How long an instance that has not moved may finish its requests.
    drain_max: Duration,
    /// When the requests of each placement are cut; none while it is marked as moved.
    cut_at: BTreeMap<PlacementId, watch::Sender<Option<Instant>>>,
    running: FuturesUnordered<BoxFuture<'static, PlacementId>>,
}

impl Drains {
    pub fn new(gateway: gateway::Handle, busy: BusyInstances, drain_max: Duration) -> Self {
        Self { gateway, busy, drain_max, cut_at: BTreeMap::new(), running: FuturesUnordered::new() }
    }

    /// Begins the drain of an instance that the next table lacks. It lasts at least `callable_for`.
    pub fn begin(&mut self, placement: PlacementId, target: gateway::Target, is_moved: bool, callable_for: Duration) {
        let now = Instant::now();
        let (sender, cut_at) = watch::channel(cut_time(None, is_moved, now + self.drain_max));
        self.cut_at.insert(placement, sender);
        let (gateway, busy) = (self.gateway.clone(), self.busy.clone());
        let drain_max = self.drain_max;
        self.running.push(Box::pin(async move {
            sleep_until(now + callable_for).await;
            drain(&gateway, &target, cut_at, drain_max).await;
            // A task has its own timeout.
            busy.until_idle(placement).await;
            placement
        }));
    }

    /// Follows the marks of a new assignment.
    pub fn update(&self, state: &AssignmentState) {
        let from_now = Instant::now() + self.drain_max;
        for (placement, cut_at) in &self.cut_at {
            let is_moved = state.placements().get(placement).is_some_and(|local| local.is_moved);
            cut_at.send_modify(|cut_at| *cut_at = cut_time(*cut_at, is_moved, from_now));
        }
    }

    /// The next placement without requests; none at once if none drains. Cancel safe.
    pub async fn next_ended(&mut self) -> Option<PlacementId> {
        self.running.next().await.inspect(|placement| _ = self.cut_at.remove(placement))
    }
}

/// When requests are cut: the drain timeout runs from the moment at which the instance stops without being moved.
fn cut_time<T>(before: Option<T>, is_moved: bool, from_now: T) -> Option<T> {
    (!is_moved).then(|| before.unwrap_or(from_now))
}

async fn drain(gateway: &gateway::Handle, target: &gateway::Target, mut cut_at: watch::Receiver<Option<Instant>>, drain_max: Duration) {
    loop {
        let due = *cut_at.borrow_and_update();
        tokio::select! {
            biased;
            () = gateway.drained(target) => return,
            Ok(()) = cut_at.changed() => {}
            () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => break,
        }
    }
    let requests = gateway.abort_requests(target);
    tracing::warn!(
        component = %target.component,
        revision = %target.revision,
        requests,
        waited.seconds = drain_max.as_secs(),
        "the drain timeout of an instance has expired; its requests are cancelled"
    );
    gateway.drained(target).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_drain_timeout_runs_only_without_the_mark() {
        for (before, is_moved, expected) in [(None, true, None), (None, false, Some(9)), (Some(5), false, Some(5)), (Some(5), true, None)] {
            assert_eq!(cut_time(before, is_moved, 9), expected, "{before:?} {is_moved}");
        }
    }
}

//! The instances that left the routing table and finish their requests. Owns when these are cut; waits for events only,
//! because a drain may last for days.
//!
//! The transfers of an upstream need no sandbox. Each outlasts its instance for as long as the app has the target of that transfer.

use std::{collections::BTreeMap, time::Duration};

use api::node::Wanted;
use futures_util::{StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use model::{
    id::{AppId, PlacementId},
    upstream::{Upstream, UpstreamTarget},
};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

use crate::assignment::{
    busy_instances::BusyInstances,
    state::{AppAssignment, AssignmentState, LocalPlacement},
};

/// The drains of this node. They advance only in [`Drains::next_ended`].
pub struct Drains {
    gateway: gateway::Handle,
    busy: BusyInstances,
    /// How long an instance that has not moved may finish its requests.
    drain_max: Duration,
    drains: BTreeMap<PlacementId, Drain>,
    running: FuturesUnordered<BoxFuture<'static, Event>>,
}

struct Drain {
    target: gateway::Target,
    upstream: Option<Upstream>,
    terms: watch::Sender<Terms>,
}

#[derive(Default)]
struct Terms {
    /// When the instance stops although it has requests. `None` while it is marked as moved.
    cut_at: Option<Instant>,
    cut: Cut,
}

/// The requests that end with the instance.
#[derive(Debug, Clone, Default, PartialEq)]
enum Cut {
    #[default]
    All,
    /// Only the transfers to these targets. The app still has other targets of the upstream.
    Targets(Vec<String>),
}

enum Event {
    InstanceEnded(PlacementId),
    TransfersEnded(PlacementId),
}

impl Drains {
    pub fn new(gateway: gateway::Handle, busy: BusyInstances, drain_max: Duration) -> Self {
        Self { gateway, busy, drain_max, drains: BTreeMap::new(), running: FuturesUnordered::new() }
    }

    /// Begins the drain of an instance that the next table lacks. It lasts at least `callable_for`, and ends with `stop`.
    pub fn begin(
        &mut self,
        placement: PlacementId,
        local: &LocalPlacement,
        state: &AssignmentState,
        callable_for: Duration,
        stop: impl Future<Output = ()> + Send + 'static,
    ) {
        let now = Instant::now();
        let target = local.target();
        let upstream = state.program(&local.key).and_then(|program| program.upstream.clone());
        let (sender, terms) = watch::channel(Terms::default());
        let new = Drain { target: target.clone(), upstream, terms: sender };
        new.update(placement, state, now + self.drain_max);
        self.drains.insert(placement, new);
        let gateway = self.gateway.clone();
        let busy = self.busy.clone();
        let drain_max = self.drain_max;
        self.running.push(Box::pin(async move {
            sleep_until(now + callable_for).await;
            drain(&gateway, &target, terms, drain_max).await;
            // A task has its own timeout.
            busy.until_idle(placement).await;
            stop.await;
            Event::InstanceEnded(placement)
        }));
    }

    /// Follows a new assignment.
    pub fn update(&self, state: &AssignmentState) {
        let from_now = Instant::now() + self.drain_max;
        self.drains.iter().for_each(|(placement, drain)| drain.update(*placement, state, from_now));
    }

    /// The next placement that may stop; none at once if none drains. Cancel safe.
    pub async fn next_ended(&mut self) -> Option<PlacementId> {
        loop {
            match self.running.next().await? {
                Event::InstanceEnded(placement) => {
                    self.follow_transfers(placement);
                    return Some(placement);
                }
                Event::TransfersEnded(placement) => drop(self.drains.remove(&placement)),
            }
        }
    }

    /// Cancels the transfers that a stopped instance has left, each when its target is removed.
    fn follow_transfers(&mut self, placement: PlacementId) {
        let Some(drain) = self.drains.remove(&placement).filter(|drain| drain.upstream.is_some()) else { return };
        let gateway = self.gateway.clone();
        let target = drain.target.clone();
        let terms = drain.terms.subscribe();
        self.drains.insert(placement, drain);
        self.running.push(Box::pin(async move {
            drain_transfers(&gateway, &target, terms).await;
            Event::TransfersEnded(placement)
        }));
    }
}

impl Drain {
    fn update(&self, placement: PlacementId, state: &AssignmentState, from_now: Instant) {
        let is_moved = state.placements().get(&placement).is_some_and(|local| local.is_moved);
        let cut = self.upstream.as_ref().map_or(Some(Cut::All), |upstream| known_cut(state, &self.target.component.app, upstream));
        self.terms.send_modify(|terms| {
            *terms = Terms { cut_at: cut_time(terms.cut_at, is_moved, from_now), cut: cut.unwrap_or_else(|| terms.cut.clone()) };
        });
    }
}

/// `None` if a worker without ingress hears no more of `app`. That only means that the app has left this node.
fn known_cut(state: &AssignmentState, app: &AppId, upstream: &Upstream) -> Option<Cut> {
    match state.apps().get(app) {
        Some(app) => Some(cut_of(app, upstream)),
        None => (!state.cluster().is_partial).then_some(Cut::All),
    }
}

fn cut_of(app: &AppAssignment, upstream: &Upstream) -> Cut {
    let removed: Vec<String> = upstream.targets.iter().filter(|target| !has_target(app, target)).map(ToString::to_string).collect();
    if removed.len() == upstream.targets.len() { Cut::All } else { Cut::Targets(removed) }
}

/// Whether `target` is behind a route of `app`, or behind an instance on this node.
fn has_target(app: &AppAssignment, target: &UpstreamTarget) -> bool {
    let url = target.to_string();
    let running = app.programs.iter().filter(|program| program.placements.iter().any(|placement| placement.wanted == Wanted::Run));
    app.all_routes().any(|route| route.targets.contains(&url))
        || app.targets.contains(&url)
        || running.filter_map(|program| program.upstream.as_ref()).any(|upstream| upstream.targets.contains(target))
}

/// When requests are cut: the drain timeout runs from the moment at which the instance stops without being moved.
fn cut_time<T>(before: Option<T>, is_moved: bool, from_now: T) -> Option<T> {
    (!is_moved).then(|| before.unwrap_or(from_now))
}

async fn drain(gateway: &gateway::Handle, target: &gateway::Target, mut terms: watch::Receiver<Terms>, drain_max: Duration) {
    loop {
        let due = terms.borrow_and_update().cut_at;
        tokio::select! {
            biased;
            () = gateway.drained(target) => return,
            Ok(()) = terms.changed() => {}
            () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => break,
        }
    }
    if terms.borrow().cut != Cut::All {
        return;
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

async fn drain_transfers(gateway: &gateway::Handle, target: &gateway::Target, mut terms: watch::Receiver<Terms>) {
    let mut applied = Cut::Targets(Vec::new());
    loop {
        applied = tokio::select! {
            biased;
            () = gateway.drained(target) => return,
            changed = terms.wait_for(|terms| terms.cut != applied) => changed.map(|terms| terms.cut.clone()).unwrap_or_default(),
        };
        let Cut::Targets(removed) = &applied else { break };
        gateway.abort_transfers(target, removed.clone());
        if !removed.is_empty() {
            tracing::warn!(component = %target.component, targets = ?removed, "the transfers to removed targets are cancelled");
        }
    }
    let requests = gateway.abort_requests(target);
    tracing::warn!(component = %target.component, requests, "all targets were removed; the remaining transfers are cancelled");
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

    #[test]
    fn a_worker_without_ingress_cuts_transfers_only_to_targets_that_it_knows_to_be_removed() {
        let upstream: Upstream = serde_json::from_str(r#"{"targets": ["http://a.example", "http://b.example"]}"#).unwrap();
        let (app, [a, b]): (AppId, _) = ("shop".parse().unwrap(), [0, 1].map(|at| upstream.targets[at].to_string()));
        for (is_partial, targets, expected) in [
            (true, Some(vec![a.clone(), b.clone()]), Some(Cut::Targets(Vec::new()))),
            (true, Some(vec![a]), Some(Cut::Targets(vec![b]))),
            (true, None, None),
            (false, None, Some(Cut::All)),
        ] {
            let mut part = api::node::AssignmentPart::from(crate::fixtures::assignment(1, Vec::new()));
            part.cluster = Some(api::node::AssignedCluster { is_partial, ..Default::default() });
            part.apps.extend(targets.map(|targets| api::node::AssignedApp { targets, ..api::node::AssignedApp::empty(app.clone()) }));
            let mut state = AssignmentState::default();
            state.accept(part).unwrap();
            assert_eq!(known_cut(&state, &app, &upstream), expected);
        }
    }
}

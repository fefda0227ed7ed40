//! Chooses the workers that a query asks, and asks them. A small cluster asks all at once. A large one asks those that most likely know
//! the answer, some at a time, and says what the answer covers.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use api::v1::{Coverage, NodeState};
use futures_util::{StreamExt, future::join_all, stream};
use model::id::{AppId, Name, NodeId};
use state::State;
use tokio::time::{Instant, timeout_at};

use crate::{
    api_error::ApiError,
    clock,
    context::ServerContext,
    limits::{ALL_WORKERS_MAX, GATEWAYS_ASKED_MAX, WORKERS_ASKED_AT_ONCE, WORKERS_ASKED_MAX, WORKERS_RESERVED},
    workers::worker_client::WorkerNode,
};

/// What a query is about.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Scope<'a> {
    App(&'a AppId),
    /// The apps of a namespace, or all.
    Busiest(Option<&'a Name>),
    All,
}

#[derive(Debug)]
pub(crate) struct SelectedWorkers {
    pub(crate) workers: Vec<WorkerNode>,
    /// `None` in a small cluster, and for a named node.
    large: Option<ClusterSize>,
}

#[derive(Debug, Clone, Copy)]
struct ClusterSize {
    total: usize,
    silent: usize,
}

/// The nodes that may know about the subject of a query.
#[derive(Debug, Default)]
struct Candidates {
    /// Their gateways report that its requests fail.
    failing: Vec<NodeId>,
    /// They report load of it; the busiest first.
    loaded: Vec<NodeId>,
    /// They have its instances.
    placed: Vec<NodeId>,
    others: Vec<NodeId>,
}

impl SelectedWorkers {
    pub(crate) fn new(context: &ServerContext, state: &State, scope: Scope<'_>) -> Self {
        let mut workers = context.worker_client.workers(state);
        let total = workers.len();
        if total <= WORKERS_ASKED_MAX {
            return Self { workers, large: None };
        }
        let (reports, now) = (context.live.reports(), clock::now());
        workers.retain(|worker| reports.node_state(worker.id, now) != NodeState::Silent);
        let large = Some(ClusterSize { total, silent: total - workers.len() });
        let speaking: BTreeSet<NodeId> = workers.iter().map(|worker| worker.id).collect();
        let chosen = match scope {
            Scope::All => return Self { workers, large },
            Scope::App(app) => {
                let mut candidates = Candidates::reported(context, |id| id == app);
                candidates.placed = state.placements_of(app).map(|placement| placement.node).collect();
                let gateways = busiest(context, |_| true).into_iter().take(GATEWAYS_ASKED_MAX);
                candidates.others = workers.first().map(|nearest| nearest.id).into_iter().chain(gateways).collect();
                candidates.choose(&speaking)
            }
            Scope::Busiest(namespace) => context.worker_client.sample(namespace, || {
                let is_within = |app: &AppId| namespace.is_none_or(|namespace| app.namespace == *namespace);
                let mut candidates = Candidates::reported(context, is_within);
                let placements = state.apps().filter(|app| is_within(&app.id)).flat_map(|app| state.placements_of(&app.id));
                let placed = placements.map(|placement| placement.node);
                // All busy nodes precede the idle ones. Many instances share a node, and some nodes are silent.
                candidates.placed = candidates.loaded.iter().copied().chain(placed.take(WORKERS_ASKED_MAX * 16)).collect();
                candidates.others = workers.iter().map(|worker| worker.id).collect();
                candidates.choose(&speaking)
            }),
        };
        let ranks: BTreeMap<NodeId, usize> = chosen.into_iter().zip(0..).collect();
        workers.retain(|worker| ranks.contains_key(&worker.id));
        workers.sort_by_key(|worker| ranks.get(&worker.id).copied());
        Self { workers, large }
    }

    /// The worker of one node, even a silent one.
    ///
    /// # Errors
    /// E0402 if no worker has this name.
    pub(crate) fn named(context: &ServerContext, state: &State, name: &str) -> Result<Self, ApiError> {
        let worker = context.worker_client.workers(state).into_iter().find(|worker| worker.name == name);
        Ok(Self { workers: vec![worker.ok_or_else(|| ApiError::not_found(&format!("worker `{name}`")))?], large: None })
    }

    pub(crate) fn is_large(&self) -> bool {
        self.large.is_some()
    }

    /// The answer of each worker, in their order. A large cluster ends the query after `within`, or after `ALL_WORKERS_MAX` if it asks
    /// all: the answers that are missing by then are `None`.
    pub(crate) async fn ask<'a, F: Future>(&'a self, within: Duration, ask: impl Fn(&'a WorkerNode) -> F) -> Vec<Option<F::Output>> {
        if !self.is_large() {
            return join_all(self.workers.iter().map(ask)).await.into_iter().map(Some).collect();
        }
        let deadline = Instant::now() + if self.workers.len() > WORKERS_ASKED_MAX { ALL_WORKERS_MAX } else { within };
        let mut calls = Vec::new();
        for (place, worker) in self.workers.iter().enumerate() {
            calls.push(until(deadline, place, ask(worker)));
        }
        let mut answers: Vec<_> = stream::iter(calls).buffer_unordered(WORKERS_ASKED_AT_ONCE).collect().await;
        answers.sort_by_key(|(place, _)| *place);
        answers.into_iter().map(|(_, answer)| answer).collect()
    }

    /// What the answer of a large cluster covers, unless it is complete. `answered` is in the order of the workers.
    pub(crate) fn coverage(&self, answered: impl Iterator<Item = bool>) -> Option<Coverage> {
        let ClusterSize { total, silent } = self.large?;
        let nodes: Vec<_> = self.workers.iter().zip(answered).filter(|(_, answered)| *answered).map(|(one, _)| one.name.clone()).collect();
        (nodes.len() < total).then_some(Coverage { nodes, total, silent })
    }
}

async fn until<F: Future>(deadline: Instant, place: usize, call: F) -> (usize, Option<F::Output>) {
    // A timeout polls its future once, which would open a connection.
    (place, if Instant::now() < deadline { timeout_at(deadline, call).await.ok() } else { None })
}

impl Candidates {
    fn reported(context: &ServerContext, is_subject: impl Fn(&AppId) -> bool) -> Self {
        let reports = context.live.reports();
        let failing = reports.last.iter().filter(|(_, seen)| seen.failing.iter().any(|component| is_subject(&component.app)));
        Self { failing: failing.map(|(node, _)| *node).collect(), loaded: busiest(context, &is_subject), ..Self::default() }
    }

    /// At most `WORKERS_ASKED_MAX` of `speaking`, the most telling first. Some failing and loaded nodes precede those with instances,
    /// which could take all places and hide the failures.
    fn choose(&self, speaking: &BTreeSet<NodeId>) -> Vec<NodeId> {
        let all = usize::MAX;
        let Self { failing, loaded, placed, others } = self;
        let ranks = [(failing, WORKERS_RESERVED), (loaded, WORKERS_RESERVED), (placed, all), (loaded, all), (failing, all), (others, all)];
        let nodes = ranks.into_iter().flat_map(|(nodes, most)| nodes.iter().filter(|node| speaking.contains(node)).take(most));
        let mut seen = BTreeSet::new();
        nodes.copied().filter(|node| seen.insert(*node)).take(WORKERS_ASKED_MAX).collect()
    }
}

/// The nodes that report load of the subject, the one with the most requests first.
fn busiest(context: &ServerContext, is_subject: impl Fn(&AppId) -> bool) -> Vec<NodeId> {
    let load = context.loads.reports.current_of(|_| false, clock::now());
    let mut nodes = Vec::new();
    for report in load.reports() {
        let loads = report.components.iter().filter(|load| is_subject(&load.component.app));
        let requests = loads.map(|load| load.finished + load.in_flight_10s + f64::from(load.waiting)).reduce(|sum, one| sum + one);
        nodes.extend(requests.map(|requests| (report.node, requests)));
    }
    nodes.sort_by(|left, right| right.1.total_cmp(&left.1));
    nodes.into_iter().map(|(node, _)| node).collect()
}

#[cfg(test)]
mod tests {
    use std::{
        ops::Range,
        sync::atomic::{AtomicUsize, Ordering},
    };

    use super::*;

    fn nodes(ids: Range<u64>) -> Vec<NodeId> {
        ids.map(NodeId).collect()
    }

    #[test]
    fn chooses_a_bounded_number_of_speaking_nodes() {
        let speaking = nodes(10..5_000).into_iter().collect();
        let check = |[failing, loaded, placed, others]: [Range<u64>; 4], expected: &[Range<u64>]| {
            let candidates = Candidates { failing: nodes(failing), loaded: nodes(loaded), placed: nodes(placed), others: nodes(others) };
            assert_eq!(candidates.choose(&speaking), expected.iter().cloned().flat_map(nodes).collect::<Vec<_>>());
        };
        check([0..0, 0..0, 5..20, 15..30], &[10..20, 20..30]);
        check([4_000..4_001, 3_000..3_002, 0..5_000, 0..0], &[4_000..4_001, 3_000..3_002, 10..207]);
        check([1_000..5_000, 0..0, 20..30, 0..0], &[1_000..1_050, 20..30, 1_050..1_190]);
        check([0..12, 100..5_000, 20..30, 0..0], &[10..12, 100..150, 20..30, 150..288]);
    }

    #[tokio::test]
    async fn asks_some_at_a_time_and_says_who_answered() {
        let workers = nodes(0..300).into_iter().map(|id| WorkerNode { id, name: id.to_string() }).collect();
        let selected = SelectedWorkers { workers, large: Some(ClusterSize { total: 302, silent: 2 }) };
        let (open, most) = (&AtomicUsize::new(0), &AtomicUsize::new(0));
        let answers = selected.ask(Duration::ZERO, |worker| async move {
            most.fetch_max(open.fetch_add(1, Ordering::Relaxed) + 1, Ordering::Relaxed);
            tokio::task::yield_now().await;
            open.fetch_sub(1, Ordering::Relaxed);
            worker.id
        });
        let answers = answers.await;
        assert_eq!(answers.iter().flatten().copied().collect::<Vec<_>>(), nodes(0..300));
        assert!(most.load(Ordering::Relaxed) <= WORKERS_ASKED_AT_ONCE);
        let coverage = selected.coverage(answers.iter().map(|answer| *answer != Some(NodeId(7)))).expect("three are missing");
        assert_eq!(coverage.to_string(), "299 of 302 nodes (2 silent)");
    }
}

//! The health of an app's requests, from the reports of all gateways.

use std::collections::BTreeMap;

use api::{
    node::{RecentFailures, RequestCounts},
    v1::{AppStatus, ComponentStatus, HealthLevel, HealthReason, HealthSubject, NodeState},
};
use model::id::{AppId, ComponentId, Timestamp};
use state::State;

use super::{is_rolled_back, reason};
use crate::views::{limits::FAILURE_REPORT_DELAY_MS, reports::WorkerReports};

/// What the nodes that report say about each component, with their names.
#[derive(Default)]
pub(crate) struct ReportedFailures<'a> {
    /// Every recent request has failed there.
    failing: BTreeMap<&'a ComponentId, Vec<String>>,
    recent: BTreeMap<&'a AppId, Vec<(&'a str, &'a RecentFailures)>>,
}

impl<'a> ReportedFailures<'a> {
    pub(crate) fn of(state: &'a State, all: &'a WorkerReports, now: Timestamp) -> Self {
        let mut found = Self::default();
        let reports = all.last.iter().filter(|(_, seen)| !seen.failing.is_empty() || !seen.requests.failures.is_empty());
        for (node, seen) in reports.filter(|(node, _)| all.node_state(**node, now) == NodeState::Ready) {
            let Some(node) = state.node(*node) else { continue };
            seen.failing.iter().for_each(|component| found.failing.entry(component).or_default().push(node.name.clone()));
            seen.requests.failures.iter().for_each(|one| found.recent.entry(&one.component.app).or_default().push((&node.name, one)));
        }
        found
    }

    /// The nodes where every recent request to `component` has failed. Until its next sample, a node reports the failures of a deleted
    /// app with the same name.
    pub(crate) fn failing_nodes(&self, component: &ComponentId, created_at: Timestamp, now: Timestamp) -> Vec<String> {
        self.failing.get(component).filter(|_| now.millis_since(created_at) >= FAILURE_REPORT_DELAY_MS).cloned().unwrap_or_default()
    }

    pub(crate) fn reasons(&self, app: &AppId, status: &AppStatus) -> Vec<HealthReason> {
        // The failures up to a rollback belong to a revision that is gone.
        let rollback = status.release.as_ref().filter(|_| is_rolled_back(status));
        let since = rollback.map_or(status.created_at.millis(), |release| release.since.millis() + FAILURE_REPORT_DELAY_MS);
        let reports =
            self.recent.get(app).into_iter().flatten().filter(|(_, one)| one.serving == status.serving && one.at.millis() >= since);
        let mut by_component: BTreeMap<_, Vec<_>> = BTreeMap::new();
        reports.for_each(|report| by_component.entry(&report.1.component.component).or_default().push(*report));
        // The gateway refuses the requests of a stopped component, as its owner has asked.
        let stopped = |component: &&ComponentStatus| component.wanted == 0 && !component.idle;
        status.components.iter().filter(stopped).for_each(|component| drop(by_component.remove(&component.name)));
        let is_only_failing = |component: &&ComponentStatus| !component.failing.is_empty() && !by_component.contains_key(&component.name);
        let failing = status.components.iter().filter(is_only_failing).map(|ComponentStatus { name, failing, .. }| {
            let message = format!("{app}/{name} is failing: all of the latest requests through {} ended with an error", nodes(failing));
            reason(HealthSubject::Requests, HealthLevel::Critical, name, message)
        });
        let is_failing = |name| status.components.iter().any(|component| component.name == name && !component.failing.is_empty());
        by_component.iter().map(|(name, reports)| of_component(reports, is_failing((*name).clone()))).chain(failing).collect()
    }
}

/// `reports` are about one component, and not empty.
fn of_component(reports: &[(&str, &RecentFailures)], is_failing: bool) -> HealthReason {
    let sum =
        |counts: fn(&RecentFailures) -> RequestCounts| reports.iter().fold(RequestCounts::default(), |sum, (_, one)| sum.and(counts(one)));
    let (minute, latest) = (sum(|one| one.minute), sum(|one| one.latest));
    let (_, worst) = reports.iter().max_by_key(|(_, one)| one.minute.failed).expect("a component has a report");
    let (id, through) = (&worst.component, nodes(&reports.iter().map(|(node, _)| node).collect::<Vec<_>>()));
    let (level, words) =
        if is_failing || latest.is_severe() { (HealthLevel::Critical, "is failing") } else { (HealthLevel::Warning, "has errors") };
    let RequestCounts { requests, failed, abandoned } = minute;
    let message = match worst.cause {
        Some(cause) => {
            format!("{id} {words}: {failed} of {requests} requests through {through} failed in the last minute, because {}", cause.clause())
        }
        None => format!("{id} answers no client: {abandoned} requests through {through} were abandoned in the last minute"),
    };
    reason(HealthSubject::Requests, level, &id.component, message)
}

fn nodes(names: &[impl std::fmt::Display]) -> String {
    match names {
        [] => String::new(),
        [only] => only.to_string(),
        [first, _] => format!("{first} and 1 more node"),
        [first, others @ ..] => format!("{first} and {} more nodes", others.len()),
    }
}

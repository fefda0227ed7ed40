//! What `why` adds about upstreams: the state of each target.

use std::collections::BTreeSet;

use api::v1::{InstancePhase, TargetFailure, WhyAnswer, WhyState, WhyStep};
use model::frozen::ComponentSpecV1;
use state::Revision;

use super::{WhySubject, step};
use crate::views::{state_view::StateView, targets};

/// Adds the step `target` for each target of the active revisions.
pub fn add_targets(answer: &mut WhyAnswer, view: &StateView, subject: &WhySubject) {
    let Some(record) = view.state.app(&subject.app) else { return };
    let failures = targets::failures(&view.state, &view.reports, record, view.now);
    let numbers: BTreeSet<_> = record.active_revisions().collect();
    let mut steps = Vec::new();
    for revision in numbers.into_iter().filter_map(|number| view.state.revision(&record.id, number)) {
        let is_routed = record.routed_revision().is_none_or(|number| number == revision.number);
        let upstreams = || revision.frozen.spec.components.iter().filter(|component| component.is_upstream());
        for component in upstreams().filter(|component| subject.component.as_ref().is_none_or(|name| *name == component.name)) {
            let failures = failures.get(&component.name).into_iter().flatten().filter(|failure| failure.revision == revision.number);
            steps.extend(target_steps(view, revision, component, &failures.collect::<Vec<_>>(), is_routed));
        }
    }
    let first = |state| steps.iter().find(|step| step.state == state).map(|step| step.text.clone());
    match (first(WhyState::Blocks), first(WhyState::Warns)) {
        (Some(text), _) => (answer.works, answer.verdict) = (false, text),
        (None, Some(text)) if answer.works => answer.verdict.push_str(&format!("; {text}")),
        _ => {}
    }
    answer.steps.extend(steps);
}

/// A failure blocks if the revision has the traffic, and no ready instance has a target left.
fn target_steps(
    view: &StateView,
    revision: &Revision,
    component: &ComponentSpecV1,
    failures: &[&TargetFailure],
    is_routed: bool,
) -> Vec<WhyStep> {
    let id = revision.app.component(component.name.clone());
    let placements = view.state.placements_of(&revision.app);
    let running = placements.filter(|one| one.should_run() && one.revision == revision.number && one.instance.component == id);
    let instances = view.instances(running);
    let works = |target: &String| {
        let fails_from =
            |node| failures.iter().any(|failure| failure.target == *target && !failure.partial && failure.nodes.contains(node));
        instances.iter().any(|instance| instance.phase == InstancePhase::Ready && !fails_from(&instance.node))
    };
    let working: Vec<String> = component.egress.iter().map(ToString::to_string).filter(works).collect();
    let state = if is_routed && working.is_empty() { WhyState::Blocks } else { WhyState::Warns };
    let failed = failures.iter().map(|failure| WhyStep {
        code: Some(failure.code.clone()),
        help: Some(format!("`shoal explain {}` lists the causes", failure.code)),
        ..step("target", state, format!("{id} of {}: {}", revision.number, failure.sentence()))
    });
    let healthy = working.iter().filter(|target| failures.iter().all(|failure| failure.target != **target));
    failed
        .chain(healthy.map(|target| step("target", WhyState::Passes, format!("{id} of {}: {target} is in use", revision.number))))
        .collect()
}

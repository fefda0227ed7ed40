//! The faults of the nodes on which a subject runs, or at which its requests enter.

use std::collections::BTreeSet;

use api::v1::{WhyAnswer, WhyState, WhyStep};
use model::node_fault::FaultKind;
use state::{Placement, command::PlacementPhase};

use super::{WhySubject, step};
use crate::views::{node_faults::SUSPECT_MESSAGE, state_view::StateView};

/// A fault blocks while the component has no ready instance on another node.
pub fn add_faults(answer: &mut WhyAnswer, view: &StateView, subject: &WhySubject) {
    let Some(app) = view.state.app(&subject.app) else { return };
    let is_asked = |one: &&Placement| subject.component.as_ref().is_none_or(|name| *name == one.instance.component.component);
    let running = || view.state.placements_of(&app.id).filter(|one| one.should_run() && !app.is_standby(one)).filter(is_asked);
    let serves = |one: &&Placement| *view.observed.phase(one) == PlacementPhase::Ready && view.describe_fault(one).is_none();
    let served: BTreeSet<_> = running().filter(serves).map(|one| &one.instance.component).collect();
    for placement in running() {
        let Some((found, fault)) = view.describe_fault(placement).zip(view.observed.faults.get(&placement.node)) else { continue };
        let component = &placement.instance.component;
        let (mut text, mut help) = (format!("{component} is on {found}"), fault.kind.remedy());
        if fault.suspects.contains(&(component.clone(), placement.revision)) {
            text.push_str(&format!("; {component} {SUSPECT_MESSAGE}"));
            help = "scale the suspected components in `shoal events` to 0, one at a time; a new revision or `shoal node drain` moves it";
        }
        let state = if served.contains(component) { WhyState::Warns } else { WhyState::Blocks };
        add_step(answer, state, text, help);
    }
    let serving = app.serving.and_then(|serving| view.state.revision(&app.id, serving));
    let components = || serving.into_iter().flat_map(|revision| &revision.frozen.spec.components);
    let routed = || components().filter(|spec| !spec.routes.is_empty() && subject.component.as_ref().is_none_or(|name| *name == spec.name));
    for (node, fault) in view.observed.faults.iter().filter_map(|(node, fault)| Some((view.state.node(*node)?, fault))) {
        let local: BTreeSet<_> = running().filter(|one| one.node == node.id).map(|one| &one.instance.component.component).collect();
        let (state, effect) = match fault.kind {
            FaultKind::Isolated if routed().any(|spec| !local.contains(&spec.name)) => (WhyState::Blocks, "requests fail if they enter at"),
            FaultKind::Isolated | FaultKind::Duplicated if !local.is_empty() => (WhyState::Warns, "it runs on"),
            _ => continue,
        };
        add_step(answer, state, format!("{effect} {}: {}", node.name, fault.message), fault.kind.remedy());
    }
}

fn add_step(answer: &mut WhyAnswer, state: WhyState, text: String, help: &str) {
    if state == WhyState::Blocks && answer.works {
        (answer.works, answer.verdict) = (false, text.clone());
    }
    if answer.steps.iter().all(|known| known.text != text) {
        answer.steps.push(WhyStep { help: Some(help.to_owned()), ..step("node", state, text) });
    }
}

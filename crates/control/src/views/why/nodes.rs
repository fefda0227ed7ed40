//! The faults of the nodes on which a subject runs.

use std::collections::BTreeSet;

use api::v1::{WhyAnswer, WhyState, WhyStep};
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
            help = "scale the suspects in `shoal events` to 0, one at a time; a new revision or `shoal node drain` moves it";
        }
        let state = if served.contains(component) { WhyState::Warns } else { WhyState::Blocks };
        if state == WhyState::Blocks && answer.works {
            (answer.works, answer.verdict) = (false, text.clone());
        }
        if answer.steps.iter().all(|known| known.text != text) {
            answer.steps.push(WhyStep { help: Some(help.to_owned()), ..step("node", state, text) });
        }
    }
}

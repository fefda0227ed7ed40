//! Components that ask to be preloaded and start plainly.

use std::collections::BTreeMap;

use api::v1::{WhyAnswer, WhyState, WhyStep};
use state::Placement;

use super::{WhySubject, step};
use crate::views::state_view::StateView;

/// Adds one warning for each component and revision, with the reason that its first node reports.
pub fn add_plain_starts(answer: &mut WhyAnswer, view: &StateView, subject: &WhySubject) {
    let Some(app) = view.state.app(&subject.app) else { return };
    let is_asked = |one: &&Placement| subject.component.as_ref().is_none_or(|name| *name == one.instance.component.component);
    let mut programs: BTreeMap<_, BTreeMap<&str, &str>> = BTreeMap::new();
    for placement in view.state.placements_of(&app.id).filter(|one| one.should_run() && !app.is_standby(one)).filter(is_asked) {
        let reported = view.reports.last.get(&placement.node).and_then(|report| report.not_preloaded.get(&placement.id));
        if let Some((node, text)) = view.state.node(placement.node).zip(reported) {
            programs.entry((&placement.instance.component, placement.revision)).or_default().insert(&node.name, text);
        }
    }
    for ((component, revision), nodes) in programs {
        let Some((first, &text)) = nodes.first_key_value() else { continue };
        let more = match nodes.len() - 1 {
            0 => String::new(),
            1 => " and 1 more node".to_owned(),
            count => format!(" and {count} more nodes"),
        };
        let (reason, help) = text.split_once("; ").map_or((text, None), |(reason, fix)| (reason, Some(fix.to_owned())));
        let text = format!("{component} of {revision} on {first}{more} is not preloaded: {reason}");
        answer.steps.push(WhyStep { help, ..step("preload", WhyState::Warns, text) });
    }
}

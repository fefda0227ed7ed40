//! Warnings about dead-letter topics that lead back to each other.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
};

use model::{
    Code,
    app::App,
    id::{AppId, Name},
    problem::Problem,
    queue::MessageTrigger,
};
use state::State;

use crate::{
    admission::parse_revision::ParseRevision,
    views::subscriptions::{lasting_revision, of_all_topics},
};

/// Whether a component of `app` has a dead-letter topic.
pub fn has_dead_letters(app: &App) -> bool {
    app.spec.components.values().filter_map(|component| component.message_trigger()).any(|trigger| trigger.dead_letter.is_some())
}

/// The apps that consume a topic, as they are after their rollouts.
pub fn consuming_apps(state: &State, parsed: ParseRevision<'_>) -> Vec<Arc<App>> {
    let topics = of_all_topics(state, parsed);
    let apps: BTreeSet<&AppId> = topics.iter().flat_map(|topic| topic.consumers.keys()).map(|component| &component.app).collect();
    apps.into_iter().filter_map(|app| state.revision(app, lasting_revision(state.app(app)?)?)).filter_map(parsed).collect()
}

/// E0434 for each ring that a component of `app` is part of. `all` are the apps that may form it, also `app`.
pub fn warnings<'a>(app: &App, all: impl Iterator<Item = &'a App>) -> Vec<Problem> {
    let near = all.filter(|other| other.metadata.namespace == app.metadata.namespace);
    let triggers: Vec<&MessageTrigger> =
        near.flat_map(|other| other.spec.components.values()).filter_map(|one| one.message_trigger()).collect();
    let mut known = BTreeSet::new();
    let mut warnings = Vec::new();
    for (name, component) in &app.spec.components {
        let Some(trigger) = component.message_trigger() else { continue };
        let Some(ring) = ring(trigger, &triggers) else { continue };
        if known.insert((&trigger.from, ring.iter().copied().collect::<BTreeSet<_>>())) {
            let ring = ring.iter().map(|topic| topic.as_str()).collect::<Vec<_>>().join(" -> ");
            let message = format!(
                "`deadLetter` of component `{name}` is part of a ring in the Queue `{}`, {ring}: a message is dropped at its second turn",
                trigger.from
            );
            let help =
                "to keep such messages, give one of these consumers a `deadLetter` that nothing consumes; `retries` repeats a message";
            warnings.push(Problem::new(Code::E0434, message).at(format!("spec.components.{name}.triggers.messages.deadLetter")).help(help));
        }
    }
    warnings
}

/// The shortest way from the topic of `first` over its dead-letter topic back to it.
fn ring<'a>(first: &'a MessageTrigger, triggers: &[&'a MessageTrigger]) -> Option<Vec<&'a Name>> {
    let mut ways = VecDeque::from([vec![&first.topic, first.dead_letter.as_ref()?]]);
    let mut seen = BTreeSet::new();
    while let Some(way) = ways.pop_front() {
        let last = way[way.len() - 1];
        if *last == first.topic {
            return Some(way);
        }
        let next = triggers.iter().filter(|one| one.from == first.from && one.topic == *last).filter_map(|one| one.dead_letter.as_ref());
        ways.extend(next.filter(|topic| seen.insert(*topic)).map(|topic| [way.as_slice(), &[topic]].concat()));
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admission::links::tests::app;

    /// Each app is a list of `QUEUE TOPIC DEAD_LETTER`. Expects the rings of the first one.
    fn check(apps: &[&[&str]], expected: &[&str]) {
        let component = |(number, words): (usize, &&str)| {
            let [from, topic, dead] = words.split(' ').collect::<Vec<_>>()[..] else { panic!("{words}") };
            format!("c{number}: {{source: \"SOURCE\", triggers: {{messages: {{from: {from}, topic: {topic}, deadLetter: {dead}}}}}}}")
        };
        let apps: Vec<App> =
            apps.iter().map(|one| app("shop", &one.iter().enumerate().map(component).collect::<Vec<_>>().join(", "))).collect();
        let found = warnings(&apps[0], apps.iter());
        let rings: Vec<&str> = found.iter().filter_map(|problem| problem.message.split([',', ':']).nth(1)).map(str::trim).collect();
        assert_eq!(rings, expected);
    }

    #[test]
    fn finds_each_ring_once_also_over_several_apps() {
        check(&[&["q a b", "q b a"]], &["a -> b -> a"]);
        check(&[&["q a b"], &["q b c", "q b d"], &["q c a"]], &["a -> b -> c -> a"]);
        check(&[&["q a b", "q b c"]], &[]);
        check(&[&["q a b", "other b a"]], &[]);
        check(&[&["q a b"], &["q b c", "q c b"]], &[]);
    }
}

//! Warnings about dead-letter topics that lead back to each other.

use std::collections::{BTreeSet, VecDeque};

use crate::{Code, app::App, id::Name, problem::Problem, queue::MessageTrigger};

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
                "`deadLetter` of component `{name}` is part of a cycle in the Queue `{}`, {ring}: a message is dropped on its second pass",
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
    use crate::manifest::{Document, parse};

    fn app(components: &str) -> App {
        let text = format!("apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: shop}}\nspec: {{components: {{{components}}}}}\n");
        let documents = parse(&text, "app.yaml", &Default::default()).expect("a valid manifest");
        let Some(Document::App(app)) = documents.into_iter().next() else { panic!("{text} is an app") };
        app
    }

    /// Each app is a list of `QUEUE TOPIC DEAD_LETTER`. Expects the rings of the first one.
    fn check(apps: &[&[&str]], expected: &[&str]) {
        let component = |(number, words): (usize, &&str)| {
            let [from, topic, dead] = words.split(' ').collect::<Vec<_>>()[..] else { panic!("{words}") };
            format!("c{number}: {{source: ./a.wasm, triggers: {{messages: {{from: {from}, topic: {topic}, deadLetter: {dead}}}}}}}")
        };
        let apps: Vec<App> = apps.iter().map(|one| app(&one.iter().enumerate().map(component).collect::<Vec<_>>().join(", "))).collect();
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

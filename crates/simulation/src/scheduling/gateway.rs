//! The modelled gateway of a worker during releases: splits requests as its rule says, and counts them with the real gate.

use std::collections::BTreeMap;

use model::{
    gate::{Answer, Evidence, FailedRequest, Verdict},
    id::{AppId, ComponentId, Name, RevisionNumber, Timestamp},
    release::{ReleaseReport, ReleaseRule},
    rollout::Split,
};
use state::State;

use crate::{random::Random, scheduling::manifests::failing_artifact};

/// Requests of a busy component between two load reports.
const REQUESTS: u32 = 6;

#[derive(Debug, Default)]
pub(super) struct Gateway {
    releases: BTreeMap<AppId, (ReleaseRule, BTreeMap<Name, Evidence>)>,
    /// When it first condemned the release of an app.
    pub(super) condemned: BTreeMap<AppId, Timestamp>,
}

/// Whether `component` fails every request in `revision`. `None` if the revision does not have it.
fn fails(state: &State, component: &ComponentId, revision: RevisionNumber) -> Option<bool> {
    Some(state.revision(&component.app, revision)?.component(component.component.as_str())?.digest == failing_artifact())
}

impl Gateway {
    pub(super) fn accept(&mut self, app: &AppId, rule: Option<&ReleaseRule>) {
        let known = self.releases.remove(app).filter(|(known, _)| rule.is_some_and(|rule| rule.id == known.id));
        if known.is_none() {
            self.condemned.remove(app);
        }
        self.releases.extend(rule.map(|rule| (app.clone(), (rule.clone(), known.map(|(_, counts)| counts).unwrap_or_default()))));
    }

    pub(super) fn serve(&mut self, state: &State, id: &ComponentId, now: Timestamp, random: &mut Random) {
        let Some((rule, counts)) = self.releases.get_mut(&id.app) else { return };
        let Some(new_fails) = fails(state, id, rule.new).filter(|_| rule.split != Split::Weight(0)) else { return };
        let old_fails = fails(state, id, rule.old);
        let is_tripped = rule.falls_back && counts.values().any(|evidence| evidence.verdict != Verdict::Passing);
        let evidence = counts.entry(id.component.clone()).or_default();
        for number in 0..REQUESTS {
            let is_new = match rule.split {
                Split::Trial => number % 2 == 0,
                Split::Weight(weight) => random.below(100) < u64::from(weight),
                Split::Watch => true,
            };
            let (is_safe, failure) =
                (random.chance(500), FailedRequest { id: String::new(), request: "GET /".into(), result: "500".into() });
            let answer = match old_fails {
                None if rule.split != Split::Watch => continue,
                Some(failed) if !is_new || is_tripped => Answer::Old { failed, is_safe },
                _ if !new_fails => Answer::New { is_safe },
                Some(_) if !is_safe || !rule.falls_back => Answer::Unconfirmed { failure, is_safe, was_counted: false },
                Some(true) => Answer::Shared,
                Some(false) | None => Answer::Confirmed { failure, has_hung: false },
            };
            evidence.record(&rule.gate, 0, answer);
        }
        if evidence.verdict == Verdict::Bad {
            self.condemned.entry(id.app.clone()).or_insert(now);
        }
    }

    pub(super) fn reports(&self) -> Vec<ReleaseReport> {
        let counted = self.releases.iter().filter(|(_, (_, counts))| !counts.is_empty());
        counted.map(|(app, (rule, counts))| ReleaseReport { app: app.clone(), id: rule.id, components: counts.clone() }).collect()
    }
}

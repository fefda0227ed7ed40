//! The commands of scripts that concern releases.

use model::{
    gate::{Answer, FailedRequest},
    id::ComponentId,
    quantity::Millis,
    rollout::{RolloutSpec, Step, Strategy},
};
use state::command::{Change, SteerAction, SteerRollout};

use crate::support::TestCluster;

pub fn rollout(options: &[&str]) -> RolloutSpec {
    let value = |name: &str| options.iter().find_map(|option| option.strip_prefix(name));
    let step = |text: &str| {
        let (weight, hold) = text.split_once('/').map_or((text, None), |(weight, hold)| (weight, Some(hold.parse().expect("a duration"))));
        Step { weight: weight.parse().expect("a weight"), hold }
    };
    let steps: Vec<Step> = value("steps=").into_iter().flat_map(|steps| steps.split(',')).map(step).collect();
    RolloutSpec {
        strategy: if steps.is_empty() { Strategy::Rolling } else { Strategy::Canary },
        steps,
        watch: value("watch=").map_or(Millis(0), |watch| watch.parse().expect("a duration")),
        auto_rollback: !options.contains(&"manual"),
        ..RolloutSpec::default()
    }
}

/// Adds answers to the evidence: `.` a success, `G` a failed `GET` that the old revision answered, `H` the same with a
/// timeout, `P` a failed `POST`,
/// `o` a `POST` that the old revision answered, `?` a request without an answer yet.
pub fn answers(cluster: &mut TestCluster, component: &ComponentId, letters: &str) {
    let evidence =
        cluster.observed.releases.evidence.entry(component.app.clone()).or_default().entry(component.component.clone()).or_default();
    evidence.outstanding = letters.matches('?').count() as u32;
    let failure = |request: &str| FailedRequest { id: "7".into(), request: request.into(), result: "500".into() };
    for letter in letters.chars().filter(|letter| *letter != '?') {
        let answer = match letter {
            '.' => Answer::New { is_safe: true },
            'G' | 'H' => Answer::Confirmed { failure: failure("GET /"), has_hung: letter == 'H' },
            'P' => Answer::Unconfirmed { failure: failure("POST /"), is_safe: false, was_counted: false },
            _ => Answer::Old { failed: false, is_safe: false },
        };
        evidence.record(&cluster.rollout.gate, 0, answer);
    }
    evidence.is_untested =
        model::gate::combine(&cluster.rollout.gate, &[(&component.component, evidence)])[&component.component].is_untested;
}

pub fn steer(verb: &str, app: &str, flags: &[&str]) -> Change {
    let action = match (verb, flags) {
        ("promote", []) => SteerAction::Promote,
        ("promote", _) => SteerAction::PromoteFully,
        ("pause", _) => SteerAction::Pause,
        ("resume", _) => SteerAction::Resume,
        _ => SteerAction::Abort,
    };
    Change::SteerRollout(SteerRollout { app: app.parse().expect("an app"), revision: None, action })
}

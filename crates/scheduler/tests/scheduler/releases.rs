//! The commands of scripts that concern releases, and the rules of a release that need a whole manifest.

use model::{
    gate::{Answer, Evidence, FailedRequest},
    id::{ComponentId, Digest, RevisionNumber},
    manifest::{self, Document},
    quantity::Millis,
    rollout::{RolloutSpec, Step, Strategy},
};
use state::command::{Change, Deploy, SteerAction, SteerRollout};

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

/// Deploys the app `web`, and plans until nothing is left to do.
fn deploy_with(cluster: &mut TestCluster, version: u8, fields: &str) {
    let component = format!("{{source: '{}', {fields}}}", Digest([version; 32]));
    let text = format!("apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: web}}\nspec: {{components: {{web: {component}}}}}\n");
    let documents = manifest::parse(&text, "app.yaml", &Default::default()).expect("a manifest");
    let [Document::App(app)] = documents.as_slice() else { panic!("one app") };
    cluster.request(Change::Deploy(Deploy::of(app).expect("the source is a digest"))).expect("the app is accepted");
    cluster.settle();
}

#[test]
fn a_lasting_overload_rolls_back_only_a_revision_with_less_room() {
    for (resources, stays_overloaded, serving, is_watched) in
        [("maxInFlight: 2", true, 1, false), ("maxInFlight: 2", false, 2, true), ("maxInFlight: 200", true, 2, true), ("", true, 2, false)]
    {
        let (mut cluster, web) = (TestCluster::new(), "default/web/web".parse::<ComponentId>().expect("a component"));
        cluster.join("one", 1 << 30);
        deploy_with(&mut cluster, 1, "");
        deploy_with(&mut cluster, 2, &format!("resources: {{{resources}}}"));
        let mut evidence = Evidence::default();
        (evidence.is_overloaded, evidence.stays_overloaded) = (true, stays_overloaded);
        cluster.observed.releases.evidence.insert(web.app.clone(), [(web.component, evidence)].into());
        cluster.now.0 += RolloutSpec::usual().watch.0;
        cluster.settle();
        let app = cluster.state.app(&web.app).expect("the app exists");
        assert_eq!((app.serving, app.standby().is_some()), (Some(RevisionNumber(serving)), is_watched), "{resources} {stays_overloaded}");
    }
}

#[test]
fn a_lone_revision_that_has_only_hung_stays_watched() {
    for (answered, failed, is_watched) in [(2, 2, true), (2, 1, false), (0, 0, false)] {
        let (mut cluster, web) = (TestCluster::new(), "default/web/web".parse::<ComponentId>().expect("a component"));
        cluster.join("one", 1 << 30);
        for version in [1, 2] {
            deploy_with(
                &mut cluster,
                version,
                "scale: {replicas: 1}, reuse: {mode: concurrent, sandboxes: 1, maxRequests: 0, keepRunning: true}",
            );
        }
        let mut evidence = Evidence::default();
        (evidence.is_stalled, evidence.new_total) = (true, model::gate::Tally { answered, failed });
        cluster.observed.releases.evidence.insert(web.app.clone(), [(web.component, evidence)].into());
        cluster.now.0 += 600_000;
        cluster.settle();
        assert_eq!(cluster.state.app(&web.app).expect("the app exists").standby().is_some(), is_watched, "{answered} {failed}");
    }
}

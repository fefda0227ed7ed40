//! The result of a rollout that passes the stages of a release, for a command that waits for one of them. Pure.

use std::time::Duration;

use api::{
    node::Wanted,
    v1::{AppView, InstancePhase, ReleaseStage, ReleaseView, RolloutPhase},
};
use model::id::{Index, RevisionNumber};

use crate::{
    output::release,
    verdict::{self, Verdict},
};

/// Stopping instances of other apps free their capacity within this time, and workers apply a rollback.
const STUCK_TIMEOUT: Duration = Duration::from_secs(2);

/// Gateways get a stage within this time. The status does not always show that they have it.
const PROPAGATION_TIMEOUT: Duration = Duration::from_millis(250);

/// How far a command follows a release.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Goal {
    /// Until the revision serves, or waits for a person.
    Switch,
    /// The same, or until a step after this one has begun. Steps count from 1.
    StepAfter(u32),
    /// Until the instances of a new scale are there, long before the steps of a release have ended. After a rollback those of the serving revision.
    Size,
    /// Until the watch has ended, whoever has to promote before.
    Stable,
}

/// Evaluates the release of `revision`; none while it has not reached `goal`.
pub fn evaluate(app: &AppView, revision: RevisionNumber, goal: Goal) -> Option<Verdict> {
    let status = &app.status;
    if goal == Goal::Size
        && status.rollout.phase == RolloutPhase::Failed
        && status.wanted == revision
        && !status.deleting
        && let Some(serving) = status.serving.filter(|serving| *serving != revision)
    {
        return verdict::evaluate_size(app, serving);
    }
    let plain = verdict::evaluate(app, revision);
    match (plain, &status.release) {
        (ended @ Some(Verdict::Deleted | Verdict::Replaced { .. }), _) => ended,
        _ if release::is_rolled_back(status) => {
            Some(Verdict::RolledBack { reason: status.rollout.message.clone(), serving: status.serving })
        }
        // The cluster decides whether an instance that fails now ends the release.
        (_, Some(release)) if goal == Goal::Stable && release.stage == ReleaseStage::Watch => None,
        (Some(Verdict::Done { .. }), Some(release)) if goal == Goal::Stable => Some(Verdict::Stable { message: release.message.clone() }),
        (None, Some(release)) if is_held(app, release, goal) => Some(Verdict::Held { position: release::position(release) }),
        (plain, _) => plain,
    }
}

fn is_held(app: &AppView, release: &ReleaseView, goal: Goal) -> bool {
    let is_starting = app.status.instances.iter().any(|instance| {
        use InstancePhase::{Assigned, Compiling, Fetching, Starting};
        instance.wanted == Wanted::Run && matches!(instance.phase, Assigned | Fetching | Compiling | Starting)
    });
    match goal {
        _ if app.status.serving == Some(release.revision) => false,
        Goal::Stable => false,
        _ if release.paused || release.awaits_promotion && goal == Goal::Switch => true,
        Goal::Switch => false,
        Goal::Size => is_held(app, release, Goal::StepAfter(0)),
        Goal::StepAfter(earlier) => !is_starting && (release.awaits_promotion || release.step.is_some_and(|step| step > earlier)),
    }
}

/// How long `verdict` must last before it is final. `index` is that of the view.
pub fn settling_time(verdict: &Verdict, app: &AppView, index: Index) -> Option<Duration> {
    let status = &app.status;
    match verdict {
        // The server may still place the instances or retry the failed ones.
        Verdict::CannotPlace { .. } => Some(STUCK_TIMEOUT),
        Verdict::Failed { .. } if status.rollout.phase == RolloutPhase::Progressing => Some(STUCK_TIMEOUT),
        Verdict::RolledBack { .. } => {
            let may_answer = status.instances.iter().any(|one| one.revision == status.wanted && one.phase == InstancePhase::Ready);
            (may_answer || !status.routed).then_some(STUCK_TIMEOUT)
        }
        Verdict::Held { .. } if status.observed_generation.0 < index.0 => Some(PROPAGATION_TIMEOUT),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};
    use serde_json::{Value, json};

    use super::*;
    use crate::output::samples;

    /// One line for each goal.
    fn check(app: &AppView, expected: Expect) {
        let line = |goal| {
            let text = evaluate(app, RevisionNumber(2), goal).map_or_else(
                || format!("on its way: {}", verdict::pending_summary(app)),
                |verdict| format!("{} {}", verdict.exit() as u8, verdict.sentence(&app.id(), RevisionNumber(2), Duration::ZERO)),
            );
            format!("{goal:?}: {text}\n")
        };
        expected.assert_eq(&[Goal::Switch, Goal::StepAfter(1), Goal::Stable].map(line).concat());
    }

    fn step(number: u32, more: Value) -> AppView {
        let mut fields = json!({"stage": "step", "step": number, "steps": 2, "weight": 10, "previewUrl": "http://a/?shoal-preview=9f"});
        fields.as_object_mut().expect("an object").extend(more.as_object().expect("fields").clone());
        samples::releasing(fields)
    }

    #[test]
    fn only_stable_waits_for_the_watch() {
        check(
            &samples::releasing(json!({"stage": "watch", "message": "r2 is watched for 1m"})),
            expect![[r#"
            Switch: 0 hello r2 is done: 2 instances ready in 0.0s
            StepAfter(1): 0 hello r2 is done: 2 instances ready in 0.0s
            Stable: on its way: r2 is watched for 1m
        "#]],
        );
        check(
            &samples::releasing(json!({"stage": "watch", "paused": true, "message": "r2 is watched until it is resumed"})),
            expect![[r#"
            Switch: 0 hello r2 is done: 2 instances ready in 0.0s
            StepAfter(1): 0 hello r2 is done: 2 instances ready in 0.0s
            Stable: on its way: r2 is watched until it is resumed
        "#]],
        );
        check(
            &samples::releasing(json!({"stage": "stable", "message": "r2 is stable: unproven (3 requests)"})),
            expect![[r#"
            Switch: 0 hello r2 is done: 2 instances ready in 0.0s
            StepAfter(1): 0 hello r2 is done: 2 instances ready in 0.0s
            Stable: 0 hello r2 is stable: unproven (3 requests)
        "#]],
        );
        check(
            &samples::app("hello", json!({})),
            expect![[r#"
            Switch: 0 hello r2 is done: 2 instances ready in 0.0s
            StepAfter(1): 0 hello r2 is done: 2 instances ready in 0.0s
            Stable: 0 hello r2 is done: 2 instances ready in 0.0s
        "#]],
        );
    }

    #[test]
    fn ends_where_a_person_must_act() {
        check(
            &step(1, json!({"awaitsPromotion": true, "weight": 0})),
            expect![[r#"
            Switch: 0 hello r2 waits at 0%: http://a/?shoal-preview=9f
            StepAfter(1): 0 hello r2 waits at 0%: http://a/?shoal-preview=9f
            Stable: on its way: the stage
        "#]],
        );
        check(
            &step(1, json!({"paused": true, "gateFailed": true})),
            expect![[r#"
            Switch: 0 hello r2 failed its gate and is paused at 10%: http://a/?shoal-preview=9f
            StepAfter(1): 0 hello r2 failed its gate and is paused at 10%: http://a/?shoal-preview=9f
            Stable: on its way: the stage
        "#]],
        );
        check(
            &samples::releasing(json!({"stage": "preparing", "paused": true})),
            expect![[r#"
            Switch: 0 hello r2 is paused before its first request
            StepAfter(1): 0 hello r2 is paused before its first request
            Stable: on its way: the stage
        "#]],
        );
    }

    #[test]
    fn waits_for_trial_and_holds() {
        check(
            &samples::releasing(json!({"stage": "trial"})),
            expect![[r#"
            Switch: on its way: the stage
            StepAfter(1): on its way: the stage
            Stable: on its way: the stage
        "#]],
        );
        check(
            &step(1, json!({"endsAt": "2026-01-01T00:01:10.000Z"})),
            expect![[r#"
            Switch: on its way: the stage
            StepAfter(1): on its way: the stage
            Stable: on its way: the stage
        "#]],
        );
        check(
            &step(2, json!({"endsAt": "2026-01-01T00:01:10.000Z"})),
            expect![[r#"
            Switch: on its way: the stage
            StepAfter(1): 0 hello r2 is at 10% for 1m: http://a/?shoal-preview=9f
            Stable: on its way: the stage
        "#]],
        );
    }

    #[test]
    fn gate_and_abort_end_with_3() {
        check(
            &samples::releasing(json!({"stage": "rolledBack", "message": "web failed 3 of 3 requests"})),
            expect![[r#"
            Switch: 3 hello r2 was rolled back: web failed 3 of 3 requests; r1 serves
            StepAfter(1): 3 hello r2 was rolled back: web failed 3 of 3 requests; r1 serves
            Stable: 3 hello r2 was rolled back: web failed 3 of 3 requests; r1 serves
        "#]],
        );
        let rollout = json!({"phase": "failed", "code": "E0436", "message": "ann aborted the release"});
        check(
            &samples::app("hello", json!({"serving": 1, "rollout": rollout})),
            expect![[r#"
            Switch: 3 hello r2 was rolled back: ann aborted the release; r1 serves
            StepAfter(1): 3 hello r2 was rolled back: ann aborted the release; r1 serves
            Stable: 3 hello r2 was rolled back: ann aborted the release; r1 serves
        "#]],
        );
    }

    #[test]
    fn rollback_is_final_when_the_workers_have_it() {
        let is_final = |routed: bool, phase: InstancePhase| {
            let mut app = samples::releasing(json!({"stage": "rolledBack"}));
            app.status.routed = routed;
            app.status.instances.iter_mut().for_each(|instance| instance.phase = phase);
            let verdict = evaluate(&app, RevisionNumber(2), Goal::Switch).expect("rolled back");
            settling_time(&verdict, &app, Index(9)).is_none()
        };
        assert!(is_final(true, InstancePhase::Draining));
        assert!(!is_final(false, InstancePhase::Draining) && !is_final(true, InstancePhase::Ready));
    }
}

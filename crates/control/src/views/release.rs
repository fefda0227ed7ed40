//! The release of an app as the API shows it.

use api::v1::{FailedRequestView, ReleaseCounts, ReleaseStage, ReleaseView};
use model::{
    id::Timestamp,
    quantity::Millis,
    rollout::{RolloutSpec, Step},
};
use scheduler::{
    ObservedState,
    release::{describe_result, duration_millis, is_proven, result_of},
};
use state::{
    AppRecord, Release, State,
    command::{ComponentResult, ReleaseResult, Stage},
};

/// `None` for a rollout without stages. `url` is the address of the app.
pub(crate) fn view(state: &State, observed: &ObservedState, app: &AppRecord, url: Option<&str>) -> Option<ReleaseView> {
    let release = app.release.as_deref()?;
    let spec = state.revision(&app.id, app.wanted)?.frozen.rollout();
    let result = match &release.stage {
        Stage::Ended(result) => result.clone(),
        _ => result_of(app.fallback()?, &observed.releases.evidence.get(&app.id).cloned().unwrap_or_default()),
    };
    let (stage, number) = match release.stage {
        Stage::Ungated if !release.is_paused => return None,
        Stage::Preparing | Stage::Ungated => (ReleaseStage::Preparing, None),
        Stage::Step(number) => (ReleaseStage::Step, Some(number)),
        Stage::Trial => (ReleaseStage::Trial, None),
        Stage::Watch { .. } => (ReleaseStage::Watch, None),
        Stage::Ended(_) if app.serving == Some(app.wanted) => (ReleaseStage::Stable, None),
        Stage::Ended(_) => (ReleaseStage::RolledBack, None),
    };
    let step = number.and_then(|number| spec.effective_steps().get(number as usize));
    let duration = duration_millis(spec, &release.stage).filter(|_| !release.is_paused && stage != ReleaseStage::Trial);
    let preview_token = step.map(|_| release.preview.clone());
    let evidence = observed.releases.evidence.get(&app.id).into_iter().flatten();
    let warning = evidence.clone().find(|(_, one)| release.is_gated() && one.refuses_everybody()).map(|(name, one)| {
        format!("{name} of {} refuses {} of {} requests with 401, 403, 404 or 429", app.wanted, one.refused.failed, one.refused.answered)
    });
    let stalled = evidence.filter_map(|(name, one)| match () {
        () if one.is_untested => Some(format!(
            "; one path of {name} may be failing; the release waits for more requests to it, `rollout promote` or `rollout abort`"
        )),
        () if scheduler::release::is_starved(state, app, name, one) => {
            Some(format!("; {name} rejects requests with its new `resources`: raise `scale`, or `rollout abort`"))
        }
        () => one.is_stalled.then(|| format!("; {name} does not answer")),
    });
    let stalled: String = stalled.collect();
    Some(ReleaseView {
        revision: app.wanted,
        previous: result.previous,
        stage,
        step: number.map(|number| number + 1),
        steps: spec.effective_steps().len() as u32,
        weight: step.map(|step| step.weight),
        since: release.since.into(),
        ends_at: duration.map(|millis| Timestamp(release.since.0.saturating_add(millis)).into()),
        awaits_promotion: step.is_some_and(|step| step.hold.is_none()) && !release.is_promoted,
        paused: release.is_paused,
        gate_failed: release.has_failed_gate,
        stalled: !stalled.is_empty(),
        proven: is_proven(spec, &result),
        preview_url: url.zip(preview_token.as_ref()).map(|(url, token)| format!("{url}?shoal-preview={token}")),
        preview_token,
        warning,
        standby: state.placements_of(&app.id).filter(|placement| app.is_standby(placement)).count() as u32,
        message: sentence(app, release, (stage, step), spec, &result) + &stalled,
        components: result.components.into_iter().map(counts).collect(),
        failure: result.failure.map(|one| FailedRequestView {
            component: one.component,
            request_id: one.id,
            request: one.request,
            result: one.result,
        }),
    })
}

fn sentence(app: &AppRecord, release: &Release, at: (ReleaseStage, Option<&Step>), spec: &RolloutSpec, result: &ReleaseResult) -> String {
    let (wanted, previous) = (app.wanted, result.previous);
    let lasts = |hold: Option<Millis>| match hold {
        _ if release.is_paused => "until it is resumed".to_owned(),
        Some(hold) => format!("for {hold}"),
        None => "until it is promoted".to_owned(),
    };
    let what = match at {
        (_, Some(step)) => format!("gets {}% of the requests {}", step.weight, lasts(step.hold)),
        (ReleaseStage::Trial, _) if release.is_paused => format!("is being tested on single requests {}", lasts(None)),
        (ReleaseStage::Trial, _) => "is being tested on single requests".to_owned(),
        (ReleaseStage::Watch, _) => format!("is watched {}, with {previous} as the standby", lasts(Some(spec.watch))),
        (ReleaseStage::Stable, _) if release.has_failed_gate => "is no longer watched".to_owned(),
        (ReleaseStage::Stable, _) => "is stable".to_owned(),
        (ReleaseStage::RolledBack, _) => return format!("{wanted} was rolled back to {previous}"),
        _ if release.is_paused => return format!("{wanted} gets no requests until it is resumed"),
        _ => return format!("{wanted} gets no requests until its instances are ready"),
    };
    let alarm = if release.has_failed_gate { "; it failed its gate" } else { "" };
    format!("{wanted} {what}: {}{alarm}", describe_result(spec, result))
}

fn counts(one: ComponentResult) -> ReleaseCounts {
    ReleaseCounts {
        name: one.name,
        requests: one.answered,
        failed: one.failed,
        previous_requests: one.old_answered,
        previous_failed: one.old_failed,
        excused: one.shared,
    }
}

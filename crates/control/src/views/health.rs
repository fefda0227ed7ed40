//! Decides the health of an app, with its reasons. The CLI and the dashboard only display it.

pub mod messages;
pub(crate) mod requests;

use api::{
    node::Wanted,
    v1::{
        AppStatus, ComponentStatus, Health, HealthLevel, HealthReason, HealthSubject, InstancePhase, InstanceView, ReleaseStage,
        RolloutPhase, WaitCause, Waiting,
    },
};
use model::{
    Code,
    app::App,
    id::{Name, Timestamp},
};

use crate::views::limits::{HEALTH_REASONS_MAX, STALLED_AFTER_MS};

/// `observed` are the reasons that the status does not show: failed requests and messages.
pub(crate) fn assess(app: &App, status: &AppStatus, observed: Vec<HealthReason>, now: Timestamp) -> Health {
    if status.deleting {
        return Health { status: "deleting".to_owned(), level: HealthLevel::Inactive, reasons: Vec::new() };
    }
    let mut reasons: Vec<_> = rollout_reasons(status).collect();
    reasons.extend(status.instances.iter().filter_map(|instance| instance_reason(status, instance, now)));
    let has_reason =
        |wait: &Waiting| status.instances.iter().any(|one| one.instance == wait.instance && one.phase == InstancePhase::Failed);
    let blocked = status.waits.iter().filter(|wait| wait.cause != Some(WaitCause::Preparation) && !has_reason(wait));
    reasons.extend(blocked.map(wait_reason));
    reasons.extend(status.components.iter().flat_map(|component| target_reasons(app, component)));
    reasons.extend(observed);
    let word = status_word(status, &reasons, now);
    let level = match word {
        "stopped" => HealthLevel::Inactive,
        "degraded" => HealthLevel::Warning,
        _ if status.rollout.phase == RolloutPhase::Progressing || is_releasing(status) => HealthLevel::Changing,
        _ => HealthLevel::Healthy,
    };
    let level = reasons.iter().map(|reason| reason.level).fold(level, Ord::max);
    // Many instances with the same problem must not hide a problem of another kind.
    let mut instances = 0;
    reasons.retain(|reason| {
        instances += usize::from(reason.subject == HealthSubject::Instance);
        reason.subject != HealthSubject::Instance || instances <= HEALTH_REASONS_MAX / 2
    });
    reasons.truncate(HEALTH_REASONS_MAX);
    Health { status: word.to_owned(), level, reasons }
}

fn status_word(status: &AppStatus, reasons: &[HealthReason], now: Timestamp) -> &'static str {
    let all = |holds: fn(&ComponentStatus) -> bool| !status.components.is_empty() && status.components.iter().all(holds);
    let is_complete = status.components.iter().all(|component| component.ready >= component.wanted);
    let fails = |reason: &HealthReason| reason.level == HealthLevel::Critical && reason.subject != HealthSubject::Instance;
    let release = status.release.as_ref().filter(|release| status.serving != Some(release.revision));
    match status.rollout.phase {
        RolloutPhase::Failed => "failed",
        _ if status.waits.iter().any(|wait| lacks_capacity(status, wait)) => "waiting",
        RolloutPhase::Progressing => match release.map(|release| (release.paused, release.weight)) {
            // Such a release may last for days.
            Some((true, _) | (_, Some(_))) if reasons.iter().any(|one| one.subject == HealthSubject::Requests && fails(one)) => "failing",
            Some((true, _)) => "paused",
            _ if status.instances.iter().any(|instance| is_stalled(status, instance, now)) => "stalled",
            Some((_, Some(0))) => "preview",
            Some((_, Some(_))) => "canary",
            Some((_, None)) | None => "progressing",
        },
        RolloutPhase::Done if !is_complete => "degraded",
        RolloutPhase::Done if reasons.iter().any(fails) => "failing",
        RolloutPhase::Done if reasons.iter().any(|reason| reason.level >= HealthLevel::Warning) => "degraded",
        RolloutPhase::Done if all(|component| component.idle) => "idle",
        RolloutPhase::Done if all(|component| component.wanted == 0) => "stopped",
        RolloutPhase::Done => "ready",
    }
}

/// Whether the old revision serves, because the new one has failed its gate or was aborted.
pub(crate) fn is_rolled_back(status: &AppStatus) -> bool {
    status.serving.is_some() && matches!(status.rollout.code.as_deref().and_then(Code::parse), Some(Code::E0435 | Code::E0436))
}

fn is_releasing(status: &AppStatus) -> bool {
    status.release.as_ref().is_some_and(|release| !matches!(release.stage, ReleaseStage::Stable | ReleaseStage::RolledBack))
}

fn lacks_capacity(status: &AppStatus, wait: &Waiting) -> bool {
    matches!(wait.cause, Some(WaitCause::Node | WaitCause::Memory | WaitCause::Cpu | WaitCause::Places))
        && !status.instances.iter().any(|instance| instance.instance == wait.instance && instance.revision == status.wanted)
}

/// A starting instance has a message only while it waits for something, such as its health check.
fn is_waiting(instance: &InstanceView) -> bool {
    instance.wanted == Wanted::Run && instance.phase == InstancePhase::Starting && !instance.message.is_empty()
}

fn is_stalled(status: &AppStatus, instance: &InstanceView, now: Timestamp) -> bool {
    let is_new = status.rollout.phase == RolloutPhase::Progressing && instance.revision == status.wanted;
    is_new && is_waiting(instance) && now.millis_since(instance.since.0) >= STALLED_AFTER_MS
}

fn rollout_reasons(status: &AppStatus) -> impl Iterator<Item = HealthReason> {
    let reason = |level, code, message| HealthReason { subject: HealthSubject::Rollout, level, component: None, code, message };
    let rollout = &status.rollout;
    let failed = (rollout.phase == RolloutPhase::Failed).then(|| match status.serving.filter(|_| is_rolled_back(status)) {
        Some(serving) => {
            let message = format!("{serving} serves; {} was rolled back: {}", status.wanted, rollout.message);
            reason(HealthLevel::Warning, rollout.code.clone(), message)
        }
        None => reason(HealthLevel::Critical, rollout.code.clone(), rollout.message.clone()),
    });
    let gate = status.release.iter().filter(|release| (release.gate_failed || release.stalled) && is_releasing(status));
    let level = |release: &api::v1::ReleaseView| if release.gate_failed { HealthLevel::Critical } else { HealthLevel::Warning };
    failed.into_iter().chain(gate.map(move |release| reason(level(release), None, release.message.clone())))
}

fn instance_reason(status: &AppStatus, instance: &InstanceView, now: Timestamp) -> Option<HealthReason> {
    let InstanceView { instance: id, node, message, .. } = instance;
    let is_serving = status.serving == Some(instance.revision);
    let is_ready_sibling = |other: &InstanceView| {
        other.instance.component == id.component && other.revision == instance.revision && other.phase == InstancePhase::Ready
    };
    let (level, message) = match instance.phase {
        _ if is_rolled_back(status) && !is_serving => return None,
        InstancePhase::Failed => (HealthLevel::Critical, format!("{id} failed on {node}: {message}")),
        _ if !is_waiting(instance) => return None,
        _ if is_stalled(status, instance, now) => (HealthLevel::Critical, format!("{id} on {node} {message}")),
        _ if status.rollout.phase == RolloutPhase::Progressing => (HealthLevel::Changing, format!("{id} on {node} {message}")),
        _ if status.instances.iter().any(is_ready_sibling) => (HealthLevel::Warning, format!("{id} on {node} {message}")),
        _ => (HealthLevel::Critical, format!("{id} on {node} {message}")),
    };
    let component = Some(id.component.component.clone());
    Some(HealthReason { subject: HealthSubject::Instance, level, component, code: instance.code.clone(), message })
}

fn wait_reason(wait: &Waiting) -> HealthReason {
    let component = Some(wait.instance.component.component.clone());
    HealthReason { subject: HealthSubject::Instance, level: HealthLevel::Critical, component, code: None, message: wait.sentence() }
}

fn target_reasons<'a>(app: &App, component: &'a ComponentStatus) -> impl Iterator<Item = HealthReason> + use<'a> {
    let fails = |target: String| component.failed_targets.iter().any(|failure| failure.target == target && !failure.partial);
    let upstream = app.spec.components.get(&component.name).and_then(|own| own.upstream.as_ref());
    let all_fail = upstream.is_some_and(|upstream| upstream.targets.iter().map(ToString::to_string).all(fails));
    let level = if all_fail { HealthLevel::Critical } else { HealthLevel::Warning };
    component.failed_targets.iter().map(move |failure| HealthReason {
        code: Some(failure.code.clone()),
        ..reason(HealthSubject::Target, level, &component.name, failure.sentence())
    })
}

fn reason(subject: HealthSubject, level: HealthLevel, component: &Name, message: String) -> HealthReason {
    HealthReason { subject, level, component: Some(component.clone()), code: None, message }
}

#[cfg(test)]
mod tests;

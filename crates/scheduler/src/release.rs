//! The stages of a release: steps of weight 0, the trial, the other steps, the switch, the watch.
//!
//! The stage is in the log and the counts are in the gateways, so a new leader continues where the last one stopped. A
//! stage ends only when every living node has reported, because one of them may hold a verdict.

use std::collections::BTreeMap;

use model::{
    Code,
    app::Resources,
    gate::{Evidence, Tally, Verdict},
    id::{Digest, Name, RevisionNumber, Timestamp},
    rollout::RolloutSpec,
    routing::route::certificate_secret,
};
use state::{
    AppFeature, AppRecord, Placement, Release, State,
    command::{ComponentResult, FailedRequestV1, PlacementPhase, ReleaseResult, ReleaseStep, Stage},
};

use crate::{
    cutover,
    limits::{SUSPICION_MILLIS, TRIAL_MILLIS, UNANSWERED_MILLIS_MAX, UNREADY_MILLIS, UNTESTED_MILLIS_MAX},
    observed_state::{ObservedState, is_failed},
};

/// Hexadecimal digits of a preview token: 128 bits.
const PREVIEW_DIGITS: usize = 32;

/// What a release needs now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Action {
    /// A switch without a watch.
    Serve,
    Step(ReleaseStep),
}

/// The release of one app at one moment.
pub(crate) struct ReleasePlanner<'a> {
    state: &'a State,
    observed: &'a ObservedState,
    app: &'a AppRecord,
    now: Timestamp,
    spec: &'a RolloutSpec,
    /// Whether the old revision can get requests beside the new one, and so show that it does better.
    falls_back: bool,
    evidence: &'a BTreeMap<Name, Evidence>,
}

/// Whether a stage has ended or a gate has failed, for any app. Load reports alone can cause that.
pub fn is_any_release_due(state: &State, observed: &ObservedState, now: Timestamp) -> bool {
    state.apps_with(AppFeature::GatedRelease).any(|app| is_due(state, observed, app, now))
}

pub(crate) fn is_due(state: &State, observed: &ObservedState, app: &AppRecord, now: Timestamp) -> bool {
    app.release.as_ref().is_some_and(|release| release.is_gated()) && ReleasePlanner::new(state, observed, app, now).next(|| true).is_some()
}

/// Whether the wanted revision of `app` only has to be ready to get the traffic.
pub(crate) fn is_ungated(state: &State, app: &AppRecord) -> bool {
    match app.release.as_deref() {
        Some(release) if release.is_paused || release.is_gated() => false,
        Some(Release { stage: Stage::Ungated, .. }) => true,
        _ => {
            // Only one revision can hold a Volume, so the two cannot share the traffic.
            let has_volume = state.revision(&app.id, app.wanted).is_some_and(|wanted| !wanted.frozen.volumes().is_empty());
            app.serving.is_none() || has_volume || cutover::stopped_writers(state, app).next().is_some()
        }
    }
}

/// How long `stage` lasts. `None` for a step that waits for a promotion, and for stages that do not end by time.
pub fn duration_millis(spec: &RolloutSpec, stage: &Stage) -> Option<u64> {
    match stage {
        Stage::Step(number) => spec.effective_steps().get(*number as usize)?.hold.map(|hold| hold.0),
        Stage::Trial => Some(TRIAL_MILLIS),
        Stage::Watch { .. } => Some(spec.watch.0),
        Stage::Preparing | Stage::Ungated | Stage::Ended(_) => None,
    }
}

/// The counts in `evidence`, with a failed request of the component that did worst.
pub fn result_of(previous: RevisionNumber, evidence: &BTreeMap<Name, Evidence>) -> ReleaseResult {
    let component = |(name, one): (&Name, &Evidence)| ComponentResult {
        name: name.clone(),
        answered: one.new_total.answered,
        failed: one.new_total.failed,
        old_answered: one.old_total.answered,
        old_failed: one.old_total.failed,
        shared: one.shared.saturating_add(one.inherited),
    };
    let failure = worst(evidence).and_then(|(name, one)| {
        let failure = one.failure.clone()?;
        Some(FailedRequestV1 { component: name.clone(), id: failure.id, request: failure.request, result: failure.result })
    });
    ReleaseResult { previous, components: evidence.iter().map(component).collect(), failure }
}

/// `1200 requests, 3 failed`, or `unproven (3 requests)`.
pub fn describe_result(spec: &RolloutSpec, result: &ReleaseResult) -> String {
    let sum = |of: fn(&ComponentResult) -> u32| result.components.iter().map(of).fold(0, u32::saturating_add);
    let (answered, failed) = (sum(|one| one.answered), sum(|one| one.failed));
    let requests = format!("{answered} request{}", if answered == 1 { "" } else { "s" });
    let counted = match (is_proven(spec, result), failed) {
        (true, _) => format!("{requests}, {failed} failed"),
        (false, 0) => format!("unproven ({requests})"),
        (false, _) => format!("unproven ({requests}, {failed} failed)"),
    };
    if sum(|one| one.shared) > 0 { format!("{counted}; failures that {} has too are excused", result.previous) } else { counted }
}

/// Whether the new revision has answered enough requests to be judged.
pub fn is_proven(spec: &RolloutSpec, result: &ReleaseResult) -> bool {
    result.components.iter().map(|one| one.answered).fold(0, u32::saturating_add) >= spec.gate.requests
}

fn worst(evidence: &BTreeMap<Name, Evidence>) -> Option<(&Name, &Evidence)> {
    evidence.iter().max_by_key(|(_, one)| (one.verdict, !one.is_untested, one.new_total.failed))
}

impl<'a> ReleasePlanner<'a> {
    pub(crate) fn new(state: &'a State, observed: &'a ObservedState, app: &'a AppRecord, now: Timestamp) -> Self {
        static NONE: BTreeMap<Name, Evidence> = BTreeMap::new();
        let wanted = state.revision(&app.id, app.wanted).map(|revision| &revision.frozen);
        let (spec, falls_back) = wanted.map_or((RolloutSpec::usual(), true), |frozen| (frozen.rollout(), frozen.falls_back()));
        let old = app.standby().or(app.serving).and_then(|number| state.revision(&app.id, number));
        let falls_back = falls_back && old.is_none_or(|old| !old.frozen.serves_alone());
        Self { state, observed, app, now, spec, falls_back, evidence: observed.releases.evidence.get(&app.id).unwrap_or(&NONE) }
    }

    /// `is_ready` says whether the wanted revision has its instances.
    pub(crate) fn next(&self, is_ready: impl FnOnce() -> bool) -> Option<Action> {
        match self.app.release.as_deref() {
            Some(release) if release.is_gated() => self.continue_stage(release, is_ready),
            Some(release) if release.is_paused => None,
            _ if !self.app.is_switching() || !is_ready() => None,
            _ if is_ungated(self.state, self.app) => Some(Action::Serve),
            _ => self.after(None),
        }
    }

    fn continue_stage(&self, release: &Release, is_ready: impl FnOnce() -> bool) -> Option<Action> {
        let (is_watched, is_over) = (self.app.standby().is_some(), self.is_over(release));
        if !release.has_failed_gate {
            let elapsed = self.now.millis_since(release.since);
            let is_overdue = duration_millis(self.spec, &release.stage).is_some_and(|millis| elapsed >= millis + SUSPICION_MILLIS);
            // Without a fallback the standby gets no request that could decide a suspicion.
            let is_decided = is_over && (is_overdue || release.is_promoted) || is_watched && !self.falls_back;
            match worst(self.evidence) {
                Some((_, one)) if one.verdict == Verdict::Suspect && one.is_untested && is_decided && self.can_wait() => {}
                Some((name, one))
                    if one.verdict == Verdict::Bad
                        || one.verdict == Verdict::Suspect && (is_decided || !one.is_untested && self.has_lost_standby(name)) =>
                {
                    return Some(self.fail(describe_failures(name, one, self.evidence)));
                }
                Some((_, one)) if one.verdict == Verdict::Suspect => return None,
                _ => {}
            }
            if let Some(host) = self.awaited_host().filter(|_| is_over && release.stage == Stage::Trial && !release.is_promoted) {
                let cause = self.state.acme_failure(host).map(|failure| format!(": {}", failure.message)).unwrap_or_default();
                return Some(self.fail(format!("it redirects to {host}, which has got no certificate{cause}")));
            }
            if let Some(name) = self.shrunk_component() {
                return Some(self.fail(format!("{name} keeps turning requests away with its smaller `resources`")));
            }
            if let Some(name) = self.unready_component() {
                return Some(self.fail(format!("{name} had no ready instance for {}s", UNREADY_MILLIS / 1_000)));
            }
        }
        if !is_over {
            return None;
        }
        if !is_watched {
            return is_ready().then(|| self.after(Some(&release.stage))).flatten();
        }
        let result = ReleaseResult { failure: None, ..self.result() };
        let message = format!("the watch of {} has ended: {}", self.app.wanted, describe_result(self.spec, &result));
        Some(Action::Step(ReleaseStep::End { result, message }))
    }

    /// Whether a standby can take a path in doubt until its requests decide.
    fn can_wait(&self) -> bool {
        self.falls_back && self.spec.watch.0 > 0
    }

    fn needs_standby(&self) -> bool {
        let is_in_doubt = |(name, one): (&Name, &Evidence)| match self.falls_back {
            true => self.can_wait() && (one.is_untested || is_starved(self.state, self.app, name, one)),
            // Rare requests take long to fail three times.
            false => one.is_stalled && one.new_total.failed > 0 && one.new_total.has_no_success(),
        };
        self.app.standby().is_some() && self.evidence.iter().any(is_in_doubt)
    }

    /// Then no request can decide a suspicion of `component`.
    fn has_lost_standby(&self, component: &Name) -> bool {
        let mut own = self.state.placements_of(&self.app.id).filter(|one| one.instance.component.component == *component);
        self.app.standby().is_some()
            && !own.any(|one| self.app.is_standby(one) && one.should_run() && !self.observed.silent.contains(&one.node))
    }

    fn is_over(&self, release: &Release) -> bool {
        let elapsed = self.now.millis_since(release.since);
        let millis = duration_millis(self.spec, &release.stage).unwrap_or(u64::MAX);
        match () {
            () if release.is_paused || !self.observed.releases.is_complete => false,
            () if !release.is_promoted && self.needs_standby() && elapsed < millis.saturating_add(UNTESTED_MILLIS_MAX) => false,
            () if release.is_promoted || elapsed >= millis.saturating_add(UNANSWERED_MILLIS_MAX) => true,
            () if release.stage == Stage::Trial && self.awaited_host().is_some() => false,
            () if self.awaits_success() && !release.has_failed_gate => false,
            () => elapsed >= millis || release.stage == Stage::Trial && self.is_flawless() && !self.has_new_issuer(),
        }
    }

    /// Whether a component may hang or fail everything, and further requests will tell.
    fn awaits_success(&self) -> bool {
        self.evidence.iter().any(|(name, one)| {
            let may_tell = one.outstanding > 0 || one.new.failed > 0 && self.busy_components().any(|busy| busy == name);
            one.is_stalled || one.new.has_no_success() && one.shared == 0 && may_tell
        })
    }

    /// Whether every busy component has answered enough requests, and failed none.
    fn is_flawless(&self) -> bool {
        let is_enough = |one: &Evidence| one.new_total.answered >= self.spec.gate.requests && one.new_total.failed == 0;
        self.busy_components().all(|name| self.evidence.get(name).is_some_and(is_enough))
    }

    /// A new host that would refuse the handshake of redirected visitors. The trial shows no redirect, and lasts until it has its certificate.
    fn awaited_host(&self) -> Option<&'a String> {
        let frozen = |number| self.state.revision(&self.app.id, number).map(|revision| &revision.frozen);
        let serving = frozen(self.app.serving?).filter(|_| !self.state.is_drill())?;
        let has_stored = |host: &str| serving.spec.components.iter().flat_map(|one| &one.certificates).any(|used| used.host == host);
        let has_ordered = |host: &str| self.state.secret(&certificate_secret(&self.app.id.namespace, host)).is_some();
        frozen(self.app.wanted)?.new_redirect_hosts(serving).find(|host| !has_ordered(host) && !has_stored(host))
    }

    /// Such a release has its whole trial also without requests: gateways fetch the keys in it.
    fn has_new_issuer(&self) -> bool {
        let frozen = |number| self.state.revision(&self.app.id, number).map(|revision| &revision.frozen);
        frozen(self.app.wanted).zip(self.app.serving.and_then(frozen)).is_some_and(|(wanted, serving)| wanted.has_new_issuer_since(serving))
    }

    /// The components of the wanted revision that had requests lately. A component with a new name has had none, and counts if any
    /// component of the serving revision has.
    fn busy_components(&self) -> impl Iterator<Item = &'a Name> {
        let names = |number: Option<RevisionNumber>| {
            let revision = number.and_then(|number| self.state.revision(&self.app.id, number));
            revision.into_iter().flat_map(|revision| &revision.frozen.spec.components).map(|component| &component.name)
        };
        let is_busy = |name: &Name| self.observed.releases.busy.contains(&self.app.id.component(name.clone()));
        let is_successor = move |name: &Name| names(self.app.serving).all(|old| old != name) && names(self.app.serving).any(is_busy);
        names(Some(self.app.wanted)).filter(move |name| is_busy(name) || is_successor(name))
    }

    /// What follows `stage`, or the preparation.
    fn after(&self, stage: Option<&Stage>) -> Option<Action> {
        let steps = self.spec.effective_steps();
        let previews = steps.iter().take_while(|step| step.weight == 0).count();
        let next = match stage {
            Some(Stage::Step(number)) => *number as usize + 1,
            Some(_) => previews,
            None => 0,
        };
        // A revision without a ready instance is nothing to fall back to, nor is one that writes to another Store.
        let can_fall_back = self.app.serving.is_some_and(|serving| self.placements(serving).any(|placement| self.is_ready(placement)))
            && cutover::moved_links(self.state, self.app).next().is_none();
        let is_tried = self.falls_back
            && can_fall_back
            && (self.busy_components().next().is_some() || self.has_new_issuer() || self.awaited_host().is_some());
        let wanted = self.app.wanted;
        let (stage, preview, message) = match steps.get(next) {
            _ if next == previews && stage != Some(&Stage::Trial) && is_tried => {
                let until = self.awaited_host().map(|host| format!(" until {host} has its certificate")).unwrap_or_default();
                (Stage::Trial, String::new(), format!("{wanted} is being tested on single requests{until}"))
            }
            Some(step) => {
                let until = step.hold.map_or_else(|| "until it is promoted".to_owned(), |hold| format!("for {hold}"));
                (Stage::Step(next as u32), self.preview_token()?, format!("{wanted} gets {}% of the requests {until}", step.weight))
            }
            None if can_fall_back && self.spec.watch.0 > 0 => return Some(Action::Step(ReleaseStep::Watch)),
            None => return Some(Action::Serve),
        };
        Some(Action::Step(ReleaseStep::Enter { stage, preview, message }))
    }

    fn preview_token(&self) -> Option<String> {
        let seed = format!("{} {} {}", self.observed.releases.preview_secret?, self.app.id, self.app.version);
        let digest = Digest::of(seed.as_bytes()).to_string();
        Some(digest[digest.len() - PREVIEW_DIGITS..].to_owned())
    }

    /// A component that has lost room which it needs.
    fn shrunk_component(&self) -> Option<&'a Name> {
        let has_shrunk = |name: &Name| resources(self.state, self.app, name).is_some_and(|(new, old)| new.has_less_room_than(&old));
        self.evidence.iter().filter(|(_, one)| one.stays_overloaded).map(|(name, _)| name).find(|name| has_shrunk(name))
    }

    /// A component that has been without a ready instance for long during the watch, while the standby has one. Only
    /// instances from before the switch and failed ones count: a replacement for a lost node may still compile.
    fn unready_component(&self) -> Option<&'a Name> {
        let standby = self.app.standby()?;
        let unready = self.placements(self.app.wanted).filter(|placement| !self.is_ready(placement));
        let mut names = unready.map(|placement| &placement.instance.component.component);
        names.find(|name| {
            let of = |revision| self.placements(revision).filter(|placement| placement.instance.component.component == **name);
            let is_broken = |placement: &Placement| {
                let is_judged = placement.decided_at_index < self.app.serving_since || is_failed(&placement.phase);
                let is_lasting = placement.phase != PlacementPhase::Ready && self.now.millis_since(placement.since) >= UNREADY_MILLIS;
                is_judged
                    && is_lasting
                    && !self.is_ready(placement)
                    && self.observed.keeps_scaled(placement.node)
                    && crate::faults::affecting(self.observed, placement).is_none()
            };
            let is_renamed = self.state.revision(&self.app.id, standby).is_some_and(|old| old.component(name.as_str()).is_none());
            let mut fallbacks = self.placements(standby).filter(|placement| is_renamed || placement.instance.component.component == **name);
            of(self.app.wanted).all(is_broken) && fallbacks.any(|placement| self.is_ready(placement))
        })
    }

    fn placements(&self, revision: RevisionNumber) -> impl Iterator<Item = &'a Placement> + use<'a> {
        self.state.placements_of(&self.app.id).filter(move |placement| placement.should_run() && placement.revision == revision)
    }

    fn is_ready(&self, placement: &Placement) -> bool {
        *self.observed.phase(placement) == PlacementPhase::Ready
    }

    fn fail(&self, message: String) -> Action {
        let obstacle = match self.state.refuse_rollback(self.app) {
            Ok(())
                if self.spec.auto_rollback
                    && let Some(lost) = self.protection_lost_by_rollback() =>
            {
                format!("the old revision would serve a route without {lost}, so the rollback waits for   shoal rollout abort")
            }
            Ok(()) if self.spec.auto_rollback => {
                return Action::Step(ReleaseStep::RollBack { result: self.result(), code: Code::E0435.into(), message });
            }
            Ok(()) => "`autoRollback` is off".to_owned(),
            Err(refused) => format!("the standby cannot return: {refused}"),
        };
        Action::Step(ReleaseStep::Alarm { message: format!("{} failed its gate: {message}; {obstacle}", self.app.wanted) })
    }

    /// During the trial `apply` still waits, and reports the rollback. After that, only a person opens a route again.
    fn protection_lost_by_rollback(&self) -> Option<&'static str> {
        let frozen = |number| self.state.revision(&self.app.id, number).map(|revision| &revision.frozen);
        let is_trial = self.app.release.as_ref().is_some_and(|release| release.stage == Stage::Trial);
        let fallback = self.app.fallback().filter(|_| !is_trial).and_then(frozen);
        let (wanted, fallback) = frozen(self.app.wanted).zip(fallback)?;
        wanted.loses_auth_in(fallback).then_some("`auth`").or_else(|| wanted.loses_middleware_in(fallback).then_some("its middleware"))
    }

    fn result(&self) -> ReleaseResult {
        result_of(self.app.fallback().unwrap_or(self.app.wanted), self.evidence)
    }
}

/// Whether `component` lacks room that it may have had before. With the same `resources`, an overload says nothing about a revision.
pub fn is_starved(state: &State, app: &AppRecord, component: &Name, evidence: &Evidence) -> bool {
    evidence.is_overloaded && resources(state, app, component).is_some_and(|(new, old)| new != old)
}

/// The `resources` of `component` in the wanted revision, and in the one to which a rollback returns.
fn resources(state: &State, app: &AppRecord, component: &Name) -> Option<(Resources, Resources)> {
    let of = |number| state.revision(&app.id, number)?.frozen.resources(component);
    of(app.wanted).zip(of(app.fallback()?))
}

/// Also names the other components that fail: the fault of a caller is often that of its callee.
fn describe_failures(component: &Name, evidence: &Evidence, all: &BTreeMap<Name, Evidence>) -> String {
    if let Some(fault) = &evidence.fault {
        return format!("{component} {fault}");
    }
    let example = evidence.failure.as_ref().map(|failure| format!(", such as {} ({})", failure.request, failure.result));
    let Tally { failed, answered } = evidence.new_total;
    let others = all.iter().filter(|(name, one)| *name != component && one.new_total.failed > 0);
    let others: String = others.map(|(name, one)| format!(", and {name} {} of {}", one.new_total.failed, one.new_total.answered)).collect();
    format!(
        "{component} failed {failed} of {answered} request{}{}{others}",
        if answered == 1 { "" } else { "s" },
        example.unwrap_or_default()
    )
}

//! The stages of a release: the steps of the scheduler, and the requests of users. The scheduler knows the strategy, so a
//! promotion only marks the stage as ended.

use model::{
    Code,
    id::{AppId, Index, Name, RevisionNumber, Timestamp},
};

use crate::{
    app_scale::AppScale,
    applied::Applied,
    command::{ReleaseStep, Stage, SteerAction, SteerRollout, UserCommand},
    event::EventKind,
    limits::truncated,
    record::{AppRecord, Placement, Release, Rollout},
    refused::Refused,
    route_ownership,
    state::State,
};

impl State {
    /// Returns false if the step is stale.
    pub(super) fn advance_release(
        &mut self,
        at: Timestamp,
        app: &AppId,
        revision: RevisionNumber,
        expected: Index,
        step: &ReleaseStep,
    ) -> bool {
        let is_current =
            |record: &&AppRecord| record.wanted == revision && record.release.as_ref().map_or(Index(0), |one| one.version) == expected;
        let Some(record) = self.apps.get(app).filter(is_current) else { return false };
        let (Some(previous), is_watched) = (record.fallback(), record.standby().is_some()) else { return false };
        let (kind, message) = match step {
            ReleaseStep::Enter { stage: stage @ (Stage::Step(_) | Stage::Trial | Stage::Ungated), preview, message } if !is_watched => {
                self.set_stage(at, app, stage.clone());
                self.update_release(at, app, |release| {
                    if release.preview.is_empty() {
                        release.preview = truncated(preview);
                    }
                });
                (EventKind::ReleaseAdvanced, message)
            }
            ReleaseStep::Watch if self.may_serve(&[(app.clone(), revision)]) => {
                self.set_stage(at, app, Stage::Watch { standby: previous });
                self.switch_traffic(at, app, revision);
                return true;
            }
            ReleaseStep::Alarm { message } if record.release.is_some() => {
                self.update_release(at, app, |release| {
                    (release.has_failed_gate, release.is_promoted) = (true, false);
                    release.is_paused |= !is_watched;
                });
                (EventKind::GateFailed, message)
            }
            ReleaseStep::End { result, message } if is_watched => {
                self.set_stage(at, app, Stage::Ended(result.clone()));
                self.prune_revisions(app);
                (EventKind::ReleaseEnded, message)
            }
            ReleaseStep::RollBack { result, code, message } => {
                let is_done = self.roll_back(at, app, code, message).is_ok();
                if is_done {
                    self.set_stage(at, app, Stage::Ended(result.clone()));
                }
                return is_done;
            }
            _ => return false,
        };
        self.record_event(at, kind, Some(app), app.to_string(), truncated(message));
        true
    }

    pub(super) fn steer_rollout(&mut self, user: &UserCommand, steer: &SteerRollout) -> Result<Applied, Refused> {
        let SteerRollout { app, action, .. } = steer;
        self.refuse_deleting(app)?;
        let record = self.apps.get(app).ok_or_else(|| Refused::UnknownApp { app: app.clone() })?;
        let (revision, by) = (record.wanted, truncated(&user.by));
        if let Some(why) = obstacle(record, steer) {
            return Err(Refused::NoSuchStage { app: app.clone(), action: action.verb(), why });
        }
        let is_paused = record.release.as_ref().is_some_and(|release| release.is_paused);
        let done = match action {
            SteerAction::Abort => {
                self.roll_back(user.at, app, Code::E0436.as_str(), &format!("{by} aborted the release"))?;
                return Ok(Applied::Steered { app: app.clone(), revision, changed: true });
            }
            SteerAction::PromoteFully => self.skip_stages(user.at, app).then_some("promoted without further checks"),
            SteerAction::Promote => {
                self.update_release(user.at, app, |release| (release.is_promoted, release.is_paused) = (true, false));
                Some("promoted")
            }
            SteerAction::Pause if !is_paused => {
                self.update_release(user.at, app, |release| (release.is_paused, release.is_promoted) = (true, false));
                Some("paused")
            }
            SteerAction::Resume if is_paused => {
                self.update_release(user.at, app, |release| (release.is_paused, release.since) = (false, user.at));
                Some("resumed")
            }
            SteerAction::Pause | SteerAction::Resume => None,
        };
        if let Some(done) = done {
            self.record_event(user.at, EventKind::ReleaseAdvanced, Some(app), app.to_string(), format!("{revision} is {done} by {by}"));
        }
        Ok(Applied::Steered { app: app.clone(), revision, changed: done.is_some() })
    }

    /// Returns whether there were stages to skip.
    fn skip_stages(&mut self, at: Timestamp, app: &AppId) -> bool {
        let record = self.apps.get(app).expect("the caller found the app");
        let was_rolled_back = matches!(&record.rollout, Rollout::Failed { code, .. } if [Code::E0435, Code::E0436].iter().any(|known| known.as_str() == code));
        if record.standby().is_some() {
            self.update_app(app, |record| record.release = None);
            self.prune_revisions(app);
            return true;
        }
        let is_ungated = record.release.as_ref().is_some_and(|release| release.stage == Stage::Ungated && !release.is_paused);
        if was_rolled_back {
            self.update_app_spec(at, app, |record| (record.rollout, record.release) = (Rollout::Progressing, None));
        } else if record.fallback().is_none() || is_ungated {
            return false;
        }
        self.set_stage(at, app, Stage::Ungated);
        true
    }

    /// See [`AppRecord::is_standby`].
    pub fn is_standby(&self, placement: &Placement) -> bool {
        self.apps.get(&placement.instance.component.app).is_some_and(|app| app.is_standby(placement))
    }

    /// Whether `revision` of `app` is retired, and the serving revision lacks `component`. Its callers then have no other target.
    pub fn is_removed(&self, app: &AppRecord, revision: RevisionNumber, component: &Name) -> bool {
        let serving = || self.revision(&app.id, app.serving?);
        app.is_retired(revision) && serving().is_some_and(|serving| serving.component(component.as_str()).is_none())
    }

    /// Whether `placement` of `app` would answer calls over links. That outlasts its routes, because its callers stop first.
    pub fn serves_links(&self, app: &AppRecord, placement: &Placement) -> bool {
        let is_active = app.active_revisions().any(|number| number == placement.revision);
        placement.should_run() && (is_active || self.is_removed(app, placement.revision, &placement.instance.component.component))
    }

    /// Refuses where the standby of `app` cannot get the traffic back, because what it needs is gone or taken.
    pub fn refuse_rollback(&self, app: &AppRecord) -> Result<(), Refused> {
        let Some(standby) = app.standby().and_then(|number| self.revision(&app.id, number)) else { return Ok(()) };
        route_ownership::refuse_rollback_collisions(self, standby)?;
        self.refuse_missing_references(&app.id, &standby.frozen.spec)?;
        self.refuse_policy_violation(&app.id, &standby.frozen.spec, &AppScale::of(Some(app)))
    }

    /// Leaves the state of a rollout that failed before the switch, so that history, undo and retry work alike.
    fn roll_back(&mut self, at: Timestamp, app: &AppId, code: &str, message: &str) -> Result<(), Refused> {
        let record = self.apps.get(app).expect("the caller found the app");
        self.refuse_rollback(record)?;
        let (revision, index) = (record.wanted, self.index);
        if let Some(standby) = record.standby() {
            self.update_app(app, |record| {
                (record.serving, record.serving_since) = (Some(standby), index);
                (record.rollout, record.release) = (Rollout::Progressing, None);
            });
            self.record_event(
                at,
                EventKind::RolledBack,
                Some(app),
                app.to_string(),
                format!("{standby} has the traffic, {revision} had it"),
            );
        }
        self.fail_rollout(at, app, revision, code, message);
        Ok(())
    }

    /// Records an event if `app` has a standby, which the caller drops. `why` gets the watched revision.
    pub(super) fn record_end_of_watch(&mut self, at: Timestamp, app: &AppId, why: impl FnOnce(RevisionNumber) -> String) {
        let Some(watched) = self.apps.get(app).filter(|record| record.standby().is_some()).map(|record| record.wanted) else { return };
        self.record_event(at, EventKind::ReleaseEnded, Some(app), app.to_string(), why(watched));
    }

    pub(super) fn set_stage(&mut self, at: Timestamp, app: &AppId, stage: Stage) {
        self.update_release(at, app, |release| {
            (release.stage, release.since, release.is_paused, release.is_promoted) = (stage, at, false, false)
        });
    }

    /// Leaves the version of the app as it is: a higher one would hide failed instances from the scheduler.
    fn update_release(&mut self, at: Timestamp, app: &AppId, change: impl FnOnce(&mut Release)) {
        let index = self.index;
        self.update_app(app, |record| {
            let release = record.release.get_or_insert_with(|| Box::new(Release::new(index, at, Stage::Preparing)));
            change(release);
            release.version = index;
        });
    }
}

/// Why `steer` does not apply to `record`.
fn obstacle(record: &AppRecord, steer: &SteerRollout) -> Option<String> {
    let wanted = record.wanted;
    if let Some(other) = steer.revision.filter(|revision| *revision != wanted) {
        return Some(format!("its newest revision is {wanted}, not {other}"));
    }
    if steer.action == SteerAction::PromoteFully {
        return None;
    }
    if record.fallback().is_none() {
        return Some(match record.serving {
            Some(serving) if serving != wanted => format!("the release of {wanted} has failed, and {serving} serves"),
            _ if record.rollout == Rollout::Done || record.newest.0 > 1 => format!("it has no release under way, and {wanted} serves"),
            _ => format!("{wanted} is its first revision"),
        });
    }
    let is_gated = record.release.as_ref().is_some_and(|release| release.is_gated());
    (steer.action == SteerAction::Promote && !is_gated).then(|| format!("{wanted} is at no step yet"))
}

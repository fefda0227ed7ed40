//! The first batch of a refresh. No other app gets the new version until requests have tested it here.

use std::time::Duration;

use api::v1::{ApplyAnswer, DataCheck, ObjectAnswer, ReleaseStage, ReleaseView, RolloutAction, SteerRequest};
use model::{
    Code,
    app::{App, AppSpec},
};
use tokio::time::{Instant, sleep};

use crate::{
    commands::steer,
    failure::{Exit, Failure, Outcome},
    output::sanitize::sanitize_line,
    rollout_watch::{Deadline, ExpectedRollout, Goal},
    session::Session,
};

/// The counts of a release are not part of the replicated state, so no watch reports them.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Whether a release of `app` has a watch, in which failing requests undo it.
pub fn can_roll_back(app: &App) -> bool {
    let AppSpec { job, rollout, components } = &app.spec;
    job.is_none() && rollout.auto_rollback && rollout.watch.0 > 0 && components.values().all(|component| component.volume.is_none())
}

/// Whether the new revision serves, and has answered requests well.
pub fn is_tested(release: &ReleaseView) -> bool {
    let is_flawless = release.components.iter().any(|one| one.requests > 0) && release.components.iter().all(|one| one.failed == 0);
    matches!(release.stage, ReleaseStage::Watch | ReleaseStage::Stable) && !release.gate_failed && (release.proven || is_flawless)
}

/// Waits for as long as the watch of `apps` lasts. Without requests, the watches stay paused: a later failure is then still rolled back.
pub async fn wait_for_requests(answer: &ApplyAnswer, apps: &[&App], session: &Session) -> Outcome {
    let watch = apps.iter().map(|app| Duration::from_millis(app.spec.rollout.watch.0)).max().unwrap_or_default();
    let (end, mut is_paused) = (Instant::now() + watch, false);
    loop {
        let releases = releases(answer, session).await?;
        if let Some((object, release)) = releases.iter().find(|(_, one)| one.gate_failed || one.stage == ReleaseStage::RolledBack) {
            session.terminal.eprint(sanitize_line(&format!("{} {}", object.app, release.message)));
            return Ok(Exit::RolledBack);
        }
        // The caller follows a release that waits for a person.
        if releases.iter().any(|(_, one)| is_tested(one) || !matches!(one.stage, ReleaseStage::Watch | ReleaseStage::Stable)) {
            return Ok(Exit::Done);
        }
        if !std::mem::replace(&mut is_paused, true) {
            steer_watches(answer, RolloutAction::Pause, session).await?;
            session.terminal.hint("waiting for a request to the first batch");
        }
        if Instant::now() >= end {
            session.terminal.eprint(
                "no request has tested the new version, so the watch of the first batch stays paused; \
                 send it requests and run this command again, or add --untested",
            );
            return Ok(Exit::Conflict);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// `action` is `Pause` or `Resume`.
pub async fn steer_watches(answer: &ApplyAnswer, action: RolloutAction, session: &Session) -> Result<(), Failure> {
    let is_due = |release: &ReleaseView| release.stage == ReleaseStage::Watch && release.paused == (action == RolloutAction::Resume);
    for (object, _) in releases(answer, session).await?.into_iter().filter(|(_, release)| is_due(release)) {
        let request = SteerRequest { action, revision: Some(object.revision) };
        match session.client().await?.steer(&object.app, &request, DataCheck::default()).await {
            // The watch has ended since.
            Err(error) if Code::parse(error.code()) == Some(Code::E0437) => {}
            steered => drop(steered?),
        }
    }
    Ok(())
}

pub async fn wait_until_stable(answer: &ApplyAnswer, timeout: Option<Duration>, session: &Session) -> Outcome {
    for object in answer.objects.iter().filter(|object| !object.is_job) {
        let expected = ExpectedRollout::new(object.app.clone(), object.revision, answer.index, Goal::Stable);
        let exit = steer::follow(&expected, &Deadline::after(timeout), session).await?.release_exit();
        if exit != Exit::Done {
            return Ok(exit);
        }
    }
    Ok(Exit::Done)
}

async fn releases<'a>(answer: &'a ApplyAnswer, session: &Session) -> Result<Vec<(&'a ObjectAnswer, ReleaseView)>, Failure> {
    let mut releases = Vec::new();
    for object in answer.objects.iter().filter(|object| !object.is_job) {
        let release = session.client().await?.app(&object.app).await?.status.release;
        releases.extend(release.filter(|release| release.revision == object.revision).map(|release| (object, release)));
    }
    Ok(releases)
}

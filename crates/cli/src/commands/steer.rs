//! `shoal rollout promote`, `pause`, `resume` and `abort`, and what other commands do to a release.

use std::time::Duration;

use api::v1::{
    AppView, ApplyAnswer, DataCheck, EventQuery, ObjectAnswer, Outcome as Written, ReleaseStage, RolloutAction, SteerRequest, Steered,
};
use futures_util::{StreamExt, stream};
use model::{Code, id::Index, problem::Problem};

use super::data::announce;
use crate::{
    failure::{Exit, Failure, Outcome},
    input::target::Target,
    output::{age, release, sanitize::sanitize_line, style::Style},
    rollout_report,
    rollout_watch::{self, Deadline, ExpectedRollout, Goal, RolloutEnd},
    session::Session,
    verdict::Verdict,
};

/// Requests that skip the gates of one apply at the same time.
const CONCURRENT_REQUESTS_MAX: usize = 16;

/// A hint must not hold up a deploy.
const HINT_TIMEOUT: Duration = Duration::from_secs(2);

/// `action` is `Promote` or `PromoteFull`. Waits for the next stage if there is a `deadline`.
pub async fn promote(app: &str, action: RolloutAction, deadline: Option<Deadline>, session: &Session) -> Outcome {
    let before = read(app, session).await?;
    let steered = send(&before, action, false, session).await?;
    let said = match (steered.changed, action) {
        (false, _) => "has no stage to skip",
        (true, RolloutAction::PromoteFull) => "is promoted without further checks",
        (true, _) => "is promoted",
    };
    let Some(deadline) = deadline else { return Ok(print_detached(&steered, said, session)) };
    session.terminal.hint(format!("{} {} {said}", steered.app, steered.revision));
    let goal = match &before.status.release {
        Some(release) if release.stage == ReleaseStage::Watch => Goal::Stable,
        release => Goal::StepAfter(release.as_ref().and_then(|release| release.step).unwrap_or(0)),
    };
    let expected = ExpectedRollout::new(steered.app, steered.revision, steered.index, goal);
    Ok(follow(&expected, &deadline, session).await?.verdict.exit())
}

/// `action` is `Pause` or `Resume`.
pub async fn pause_or_resume(app: &str, action: RolloutAction, session: &Session) -> Outcome {
    let steered = send(&read(app, session).await?, action, false, session).await?;
    let said = match (action, steered.changed) {
        (RolloutAction::Pause, true) => "is paused",
        (RolloutAction::Pause, false) => "is paused already",
        (_, true) => "is resumed",
        (_, false) => "is not paused",
    };
    let terminal = &session.terminal;
    terminal.print(format!("{} {} {said}", steered.app, steered.revision));
    if let Ok(after) = read(app, session).await {
        after.status.release.iter().for_each(|release| terminal.hint(sanitize_line(&release::summary(release, age::now()))));
        let within = session.namespace_flag(&steered.app.namespace);
        release::next_command(&after).into_iter().for_each(|next| terminal.hint(format!("next: {next}{within}")));
    }
    Ok(Exit::Done)
}

/// Ends with 0 when the old revision serves, also if it did before. Waits for that if there is a `deadline`.
pub async fn abort(app: &str, deadline: Option<Deadline>, yes: bool, session: &Session) -> Outcome {
    let before = read(app, session).await?;
    let (id, revision) = (before.id(), before.status.wanted);
    let min_index = if release::is_rolled_back(&before.status) {
        session.terminal.hint(format!("{id} {revision} is rolled back already"));
        Index::default()
    } else {
        let steered = send(&before, RolloutAction::Abort, !yes, session).await?;
        if deadline.is_none() {
            return Ok(print_detached(&steered, "is aborted", session));
        }
        steered.index
    };
    let expected = ExpectedRollout::new(id, revision, min_index, Goal::Switch);
    let ended = rollout_watch::until_verdict(session, &expected, &deadline.unwrap_or_default()).await?;
    let (style, exit) = match ended.verdict {
        Verdict::RolledBack { .. } => (Style::Success, Exit::Done),
        Verdict::TimedOut { .. } => (Style::Error, Exit::TimedOut),
        // Someone has applied or deleted the app since.
        _ => (Style::Error, Exit::Conflict),
    };
    session.terminal.print(session.terminal.out(style, &ended.verdict.sentence(&expected.app, revision, ended.took)));
    hint_next(&ended, session);
    Ok(exit)
}

/// Waits for `expected`, and prints its result and the command that continues its release.
pub async fn follow(expected: &ExpectedRollout, deadline: &Deadline, session: &Session) -> Result<RolloutEnd, Failure> {
    let ended = rollout_watch::until_verdict(session, expected, deadline).await?;
    rollout_report::print(&ended, &ended.verdict.sentence(&expected.app, expected.revision, ended.took), session).await;
    hint_next(&ended, session);
    Ok(ended)
}

/// Lets the revisions of `answer` switch without steps, trial and watch, and raises its index to these writes.
///
/// # Errors
/// A server that has gates did not take the request.
pub async fn skip_gates(answer: &mut ApplyAnswer, session: &Session) -> Result<(), Failure> {
    let client = session.client().await?;
    let skips = answer.objects.iter().filter(|object| object.outcome != Written::Created && !object.is_job).map(|object| async move {
        let request = SteerRequest { action: RolloutAction::PromoteFull, revision: Some(object.revision) };
        (&object.app, client.steer(&object.app, &request, DataCheck::default()).await)
    });
    let mut results = stream::iter(skips).buffered(CONCURRENT_REQUESTS_MAX);
    while let Some((app, result)) = results.next().await {
        match result {
            Ok(steered) => answer.index = answer.index.max(steered.index),
            // The wait reports an app that was deleted or applied again since.
            Err(error) if matches!(Code::parse(error.code()), Some(Code::E0402 | Code::E0437)) => {}
            Err(error) => {
                let command = format!("shoal rollout promote --full app/{}{}", app.name, session.namespace_flag(&app.namespace));
                session.terminal.eprint(format!("{app} was written, but its gate may still be enabled; `{command}` skips it"));
                return Err(error.into());
            }
        }
    }
    Ok(())
}

/// Says which watches the new revisions among `objects` have ended.
pub async fn hint_ended_watches(objects: &[ObjectAnswer], session: &Session) {
    let changed: Vec<_> = objects.iter().filter(|object| object.outcome == Written::Changed).collect();
    let app = match changed.as_slice() {
        _ if session.terminal.quiet => return,
        [] => return,
        [one] => Some(one.app.to_string()),
        _ => None,
    };
    let Ok(client) = session.client().await else { return };
    let query = EventQuery { app, ..EventQuery::default() };
    let Ok(Ok(events)) = tokio::time::timeout(HINT_TIMEOUT, client.events(&query)).await else { return };
    for event in changed.iter().filter_map(|object| release::ended_watch(&events.items, &object.app, object.revision)) {
        session.terminal.hint(sanitize_line(&format!("{} {}", event.object, event.message)));
    }
}

async fn read(app: &str, session: &Session) -> Result<AppView, Failure> {
    let id = Target::app(app, &session.namespace())?;
    Ok(session.client().await?.app(&id).await?)
}

/// Steers the revision that `app` showed, and never a later one. With `ask`, the end of a protection needs a confirmation.
async fn send(app: &AppView, action: RolloutAction, ask: bool, session: &Session) -> Result<Steered, Failure> {
    let (id, client) = (app.id(), session.client().await?);
    let request = SteerRequest { action, revision: Some(app.status.wanted) };
    match announce::send_announced(async |check| client.steer(&id, &request, check).await, ask, session).await {
        // It lacks the endpoint.
        Err(error) if error.code() == Code::E0402 && client.version().await.is_ok_and(|server| server.version.starts_with("0.1.")) => {
            let undo = format!("shoal rollout undo app/{}{}", id.name, session.namespace_flag(&id.namespace));
            let problem =
                Problem::new(Code::E0414, format!("cannot control the release of app `{id}`: the server is older than this command"));
            Err(Failure::from_problem(problem.help(format!("its rollouts have no stages; upgrade it, or roll back with `{undo}`"))))
        }
        answer => Ok(answer?),
    }
}

fn print_detached(Steered { app, revision, .. }: &Steered, said: &str, session: &Session) -> Exit {
    session.terminal.print(format!("{app} {revision} {said}"));
    session.terminal.hint(format!("next: shoal rollout status app/{}{}", app.name, session.namespace_flag(&app.namespace)));
    Exit::Done
}

fn hint_next(ended: &RolloutEnd, session: &Session) {
    if let Some(next) = rollout_report::next_command(ended, session) {
        session.terminal.hint(format!("next: {next}"));
    }
}

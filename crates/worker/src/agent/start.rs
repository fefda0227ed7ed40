//! The job that starts a program, and the message for a program that does not start.

use std::{sync::Arc, time::Duration};

use api::node::{AssignedProgram, Wanted};
use model::{Code, start::StartRetries};
use runtime::{SandboxError, StartFailure};

use crate::{
    assignment::{
        next_step::StartObstacle,
        secrets::{MissingSecret, SecretValues},
        state::{AssignmentState, ProgramKey},
    },
    programs::{
        ProgramSlot, Programs,
        engine::{Engine, JobError, RetryPolicy},
        prepare::{JobOutput, Jobs},
    },
};

/// Each attempt runs the top level of the program, which takes about a second of CPU time.
pub(super) const BLOCKED_RETRY_DELAY: Duration = Duration::from_secs(5);

/// A database that is starting accepts connections and rejects logins for a few seconds.
const UNCERTAIN_FAILURES_MAX: u32 = 3;

/// The servers keep 320 bytes of a message, and the last line of the output must be among them.
const OUTPUT_BYTES_MAX: usize = 200;

/// How the start check of `key` is repeated. `None` if the program is not checked.
pub(super) fn retries(state: &AssignmentState, key: &ProgramKey) -> Option<StartRetries> {
    state.program(key)?.start_retries
}

/// The result of the earlier attempts to start the wanted instances of `key`.
pub(super) fn obstacle<'a>(state: &'a AssignmentState, key: &ProgramKey) -> Option<&'a StartObstacle> {
    let placements = state.placements_of_program(key).into_iter().filter_map(|id| state.placements().get(&id));
    placements.filter(|local| local.wanted == Wanted::Run).find_map(|local| local.start_obstacle.as_ref())
}

/// Whether a start check has failed, and must not be repeated now.
pub(super) fn is_paused(state: &AssignmentState, key: &ProgramKey) -> bool {
    retries(state, key) == Some(StartRetries::Paused) && obstacle(state, key).is_some()
}

/// Makes one attempt.
pub(super) async fn run<E: Engine>(
    assigned: Arc<AssignedProgram>,
    secrets: Result<SecretValues, MissingSecret>,
    check: Option<StartRetries>,
    earlier: StartObstacle,
    jobs: &Jobs<E>,
    programs: &Arc<Programs<E>>,
) -> Result<JobOutput<Arc<ProgramSlot<E>>>, JobError> {
    let secrets = secrets?;
    jobs.fetch_earlier_sites(&assigned).await;
    let turn = jobs.start_permit().await?;
    jobs.install_files(&assigned.files).await?;
    let mut slot = programs.start(assigned.clone(), secrets.clone()).await?;
    // A slow top level must not delay the starts of other programs.
    drop(turn);
    let ordinal = assigned.placements.iter().find(|placement| placement.wanted == Wanted::Run).map(|placement| placement.ordinal);
    if let (Some(retries), Some(guest), Some(ordinal)) = (check, slot.guest().filter(|guest| guest.has_start_check()), ordinal) {
        if let Err(failure) = guest.check_start(ordinal).await {
            let next = next_attempt(&failure, describe(&failure), retries, &earlier);
            return next.map(JobOutput::Blocked).map_err(|cause| {
                let name = &assigned.component.component;
                JobError::new(RetryPolicy::Never, Code::E0303, format!("component `{name}` cannot start: {cause}"))
            });
        }
        // Linked components may not serve yet, so the image that the check has made is discarded.
        if !assigned.links.is_empty() && !slot.keeps_running() {
            slot = programs.start(assigned.clone(), secrets).await?;
        }
    }
    programs.preload(&slot).await;
    Ok(JobOutput::Started(slot))
}

/// What the instance waits for until its next attempt, or the cause of its final failure.
fn next_attempt(failure: &StartFailure, cause: String, retries: StartRetries, earlier: &StartObstacle) -> Result<StartObstacle, String> {
    let limit = match failure.error {
        SandboxError::Timeout { .. } => Some("resources.timeout"),
        SandboxError::CpuTime { .. } => Some("resources.cpuTime"),
        SandboxError::Memory { .. } => Some("resources.memory"),
        _ => None,
    };
    let cause = match earlier.cut_off_at.filter(|setting| Some(*setting) != limit) {
        Some(setting) => format!("an attempt was cut off at `{setting}`; then: {cause}"),
        None => cause,
    };
    let uncertain_failures = earlier.uncertain_failures.saturating_add(u32::from(failure.unreachable.is_none()));
    let message = match &failure.unreachable {
        Some(server) => format!("waits for {server}, without which it cannot start: {cause}"),
        None if failure.is_certain || (retries == StartRetries::Limited && uncertain_failures >= UNCERTAIN_FAILURES_MAX) => {
            return Err(cause);
        }
        None => format!("waits for its program, which cannot start yet: {cause}"),
    };
    Ok(StartObstacle { message, uncertain_failures, cut_off_at: earlier.cut_off_at.or(limit) })
}

/// The program's own error, and how it ended.
fn describe(failure: &StartFailure) -> String {
    let printable = |line: &str| line.replace(char::is_control, " ");
    let end = match &failure.error {
        SandboxError::Exit { code } => format!("exit code {code}"),
        SandboxError::Timeout { .. } => "not ready within `resources.timeout`".to_owned(),
        SandboxError::CpuTime { .. } => "out of CPU time; raise `resources.cpuTime`".to_owned(),
        SandboxError::Memory { .. } => "out of memory; raise `resources.memory`".to_owned(),
        error => printable(&error.to_string()),
    };
    // A hint of the language runtime must not displace the error.
    let (hints, mut lines): (Vec<_>, Vec<_>) =
        failure.output.iter().map(|line| printable(line)).partition(|line| line.starts_with("hint: "));
    while lines.len() > 1 && lines.join("; ").len() > OUTPUT_BYTES_MAX {
        lines.remove(0);
    }
    let mut output = lines.join("; ");
    if output.len() > OUTPUT_BYTES_MAX {
        // An error begins with its cause, and ends with its remedy.
        let half = OUTPUT_BYTES_MAX / 2;
        output.replace_range(output.floor_char_boundary(half)..output.ceil_char_boundary(output.len() - half), "…");
    }
    if let Some(hint) = hints.last() {
        let separator = if output.is_empty() { "" } else { "; " };
        output = format!("{output}{separator}{}", &hint[..hint.floor_char_boundary(OUTPUT_BYTES_MAX)]);
    }
    if output.is_empty() { end } else { format!("{output} ({end})") }
}

#[cfg(test)]
mod tests {
    use model::id::PlacementId;

    use super::*;
    use crate::fixtures::{assignment, place};

    #[test]
    fn a_blocked_start_pauses_if_the_servers_say_so() {
        let (paused, limited) = (StartRetries::Paused, StartRetries::Limited);
        for (is_blocked, retries, expected) in [(true, limited, false), (false, paused, false), (true, paused, true)] {
            let first = AssignedProgram { checks_start: true, start_retries: Some(retries), ..place("hello/web", 1, 1, Wanted::Run) };
            let (key, mut state) = (ProgramKey::of(&first), AssignmentState::default());
            state.accept(assignment(1, vec![first]).into()).unwrap();
            if is_blocked {
                state.set_start_obstacle(&[PlacementId(1)], &StartObstacle::default());
            }
            assert_eq!(is_paused(&state, &key), expected);
        }
    }

    #[test]
    fn a_candidate_fails_after_three_attempts_and_names_an_earlier_timeout() {
        let failure = |error, unreachable| StartFailure { error, output: Vec::new(), unreachable, is_certain: false };
        let timeout = failure(SandboxError::Timeout { after: Duration::ZERO }, Some("a server".to_owned()));
        let exit = failure(SandboxError::Exit { code: 1 }, None);
        let mut earlier = next_attempt(&timeout, "slow".to_owned(), StartRetries::Limited, &StartObstacle::default()).unwrap();
        assert_eq!(next_attempt(&timeout, "slow".to_owned(), StartRetries::Limited, &earlier), Ok(earlier.clone()));
        for _ in 0..2 {
            earlier = next_attempt(&exit, "locked".to_owned(), StartRetries::Limited, &earlier).unwrap();
        }
        let cause = "an attempt was cut off at `resources.timeout`; then: locked";
        assert_eq!(next_attempt(&exit, "locked".to_owned(), StartRetries::Limited, &earlier).unwrap_err(), cause);
        assert!(next_attempt(&exit, "locked".to_owned(), StartRetries::Unlimited, &earlier).unwrap().message.ends_with(cause));
    }

    #[test]
    fn the_message_keeps_the_last_line() {
        let check = |output: &[&str], expected: &str| {
            let output = output.iter().map(|line| (*line).to_owned()).collect();
            let failure = StartFailure { error: SandboxError::Exit { code: 1 }, output, unreachable: None, is_certain: true };
            assert_eq!(describe(&failure), expected);
        };
        check(&[], "exit code 1");
        check(&["1 error", "invalid URL"], "1 error; invalid URL (exit code 1)");
        check(&[&"warning ".repeat(30), "no key"], "no key (exit code 1)");
        check(&[&"e".repeat(199), "hint: add files"], &format!("{}; hint: add files (exit code 1)", "e".repeat(199)));
        check(&[&format!("cause{}remedy", "€".repeat(100))], &format!("cause{0}…{0}remedy (exit code 1)", "€".repeat(31)));
    }
}

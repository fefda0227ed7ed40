//! The modification times of guest files only move forward. After a rollback, a server would otherwise answer 304 to a client that has
//! cached a file of the withdrawn revision.

use api::node::{AssignedApp, AssignedFile, AssignedProgram};

use crate::assignment::state::AppAssignment;

/// The lists of files that may take over from other files when `offered` follows `before`. Those may have been on another node.
pub(super) fn taking_over(before: &AppAssignment, offered: &AssignedApp) -> Vec<Vec<AssignedFile>> {
    let withdrawn = match &before.release {
        _ if before.serving != offered.serving => before.serving,
        Some(release) if offered.release.is_none() => Some(release.rule.new).filter(|new| Some(*new) != offered.serving),
        _ => None,
    };
    let Some(withdrawn) = withdrawn else { return Vec::new() };
    let is_unchanged = |program: &AssignedProgram| {
        before.programs.iter().any(|old| (&old.component, old.revision, &old.files) == (&program.component, withdrawn, &program.files))
    };
    let serving = offered.programs.iter().filter(|program| Some(program.revision) == offered.serving && !program.files.is_empty());
    serving.filter(|program| !is_unchanged(program)).map(|program| program.files.clone()).collect()
}

//! The modification times of guest files only move forward. After a rollback, a server would otherwise answer 304 to a client that has
//! cached a file of the withdrawn revision.

use api::node::{AssignedApp, AssignedFile, AssignedProgram};

use crate::assignment::state::AppAssignment;

/// The lists of files that take over from other files when `offered` follows `before`.
pub(super) fn taking_over(before: &AppAssignment, offered: &AssignedApp) -> Vec<Vec<AssignedFile>> {
    let takes_over = before.serving != offered.serving || (before.release.is_some() && offered.release.is_none());
    let serving = offered.programs.iter().filter(|program| takes_over && Some(program.revision) == offered.serving);
    let differs =
        |program: &&AssignedProgram| before.programs.iter().any(|old| old.component == program.component && old.files != program.files);
    serving.filter(differs).map(|program| program.files.clone()).collect()
}

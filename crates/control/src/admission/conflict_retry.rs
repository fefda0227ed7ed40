//! Retries of changes that lost a race against a concurrent write.

use std::collections::BTreeSet;

use api::{limits::CONFLICT_TRIES_MAX, v1::ErrorDetail};
use model::Code;

/// The retry budget of one request. The default allows none.
#[derive(Debug, Clone, Default)]
pub struct ConflictRetry {
    /// Documents without an expected version.
    unversioned_documents: BTreeSet<usize>,
    retries_left: usize,
}

impl ConflictRetry {
    /// For a request without expected versions for `any_version`.
    pub fn of(any_version: impl IntoIterator<Item = usize>) -> Self {
        Self { unversioned_documents: any_version.into_iter().collect(), retries_left: CONFLICT_TRIES_MAX - 1 }
    }

    /// Whether to retry after `refused`: a conflict (E0403) in a document without an expected version. The conflict
    /// comes from the version that this server read itself.
    pub fn should_retry(&self, refused: &ErrorDetail) -> bool {
        let mut problems = refused.details.problems.iter();
        self.retries_left > 0
            && problems.any(|found| found.problem.code == Code::E0403 && self.unversioned_documents.contains(&found.document))
    }

    pub fn count_retry(&mut self) {
        self.retries_left = self.retries_left.saturating_sub(1);
    }
}

#[cfg(test)]
mod tests {
    use model::problem::Problem;

    use super::*;

    #[test]
    fn retries_conflicts_of_unversioned_documents_up_to_limit() {
        let check = |any_version: &[usize], problems: &[(usize, &str)], expected: usize| {
            let refusals =
                problems.iter().map(|(document, code)| (*document, Problem::new(Code::parse(code).expect("a code"), "no"))).collect();
            let mut tries = ConflictRetry::of(any_version.iter().copied());
            let refused = ErrorDetail::problems(refusals);
            let mut made = 1;
            while tries.should_retry(&refused) {
                tries.count_retry();
                made += 1;
            }
            assert_eq!(made, expected, "{any_version:?} {problems:?}");
        };
        check(&[0, 2], &[(2, "E0403")], CONFLICT_TRIES_MAX);
        check(&[0, 2], &[(1, "E0403")], 1);
        check(&[0, 2], &[(0, "E0418")], 1);
        check(&[0, 2], &[(0, "E0418"), (1, "E0403"), (2, "E0403")], CONFLICT_TRIES_MAX);
        check(&[], &[(0, "E0403")], 1);
    }
}

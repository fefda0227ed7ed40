//! The indexes in the assignment of a worker of release 0.3 that has followed a lost history.

use api::node::AssignmentPart;
use model::id::Index;

/// `floor` is the lowest index that such a worker accepts.
pub(crate) fn raised<App>(mut part: AssignmentPart<App>, floor: Option<Index>) -> AssignmentPart<App> {
    floor.into_iter().for_each(|floor| part.raise_indexes(floor));
    part
}

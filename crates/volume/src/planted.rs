//! Bugs that the simulation plants to show that it notices a broken invariant. They exist only in this crate's tests.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Bug {
    /// Invariant 1: a batch may end within an operation.
    SplitOperations,
    /// Invariant 2: a batch does not depend on the version of `head`.
    UnconditionalBatches,
    /// Invariant 3: output does not wait for earlier changes.
    OpenGate,
    /// Invariant 4: output does not confirm ownership.
    UnconfirmedOutput,
    /// Invariant 4: fetched blocks are used without a confirmation.
    UnconfirmedFetches,
    /// Invariant 5: blocks are deleted before their inode changes.
    BlocksDeletedFirst,
    /// Invariant 5: a file grows over its truncated blocks before they are deleted.
    GarbageReturns,
    /// Invariant 6: a refused repetition of a batch counts as applied.
    DoubtMeansApplied,
    /// Invariant 6: a refused repetition of a batch counts as a takeover.
    DoubtMeansLost,
    /// Invariant 7: an older grant may take the Volume back.
    OlderGrantsReturn,
    /// Invariant 8: a missing `head` is created again.
    MissingMeansEmpty,
}

#[cfg(test)]
thread_local!(pub(crate) static PLANTED: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) });

#[cfg(test)]
pub(crate) fn has(bug: Bug) -> bool {
    PLANTED.get() == Some(bug)
}

#[cfg(not(test))]
pub(crate) const fn has(_: Bug) -> bool {
    false
}

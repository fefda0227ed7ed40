//! Bugs that a test can plant.

/// A planted bug, which shows that a guarantee is checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SchedulingBug {
    /// A new leader forgets which nodes are dead.
    ForgetsDeadNodes,
    /// The workers of a lost server get no time to reach another one.
    NoGrace,
    /// Workers report no requests that wait for a sandbox or for memory.
    HiddenWaiting,
    /// A missing load report counts as no load.
    MissingLoadIsZero,
    /// No node is ever steady enough for a move.
    NoRebalancing,
    /// The leader stops an instance after every second.
    Restless,
    /// Workers do not report what their gateways count during a release.
    LostVerdicts,
    /// The leader places every instance of a component with a scale on the first node.
    IgnoresRules,
    /// The leader never stops a victim.
    NoPreemption,
    /// The leader preempts an instance after every second.
    Preempts,
}

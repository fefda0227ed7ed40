//! The faults of the robustness test, and their order for a seed.

use std::fmt;

use cluster_tests::seeded::Seeded;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Step {
    pub fault: Fault,
    pub target: Target,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// Kills the control plane, which its supervisor restarts.
    Kill,
    /// Kills the worker, which its supervisor restarts.
    KillWorker,
    /// Kills all processes of the server.
    PowerCut,
    /// Kills all servers. The target starts only after the other two accept writes.
    Blackout,
    /// Restarts the server at a new peer address.
    Move,
    Freeze,
    /// Stalls all servers repeatedly.
    Stalls,
    Partition(Direction),
    /// Partitions the server from only one of the other servers.
    BrokenLink,
    /// Delays all connections, and repeatedly resets the connections of the leader.
    Resets,
    FullDisk,
    /// Restarts the server with an older copy of this data.
    Restore(Data),
    /// Restarts the server without this data.
    Delete(Data),
    /// Starts a current copy of the server beside the original.
    Clone,
    /// Transfers leadership to the server.
    Transfer,
    /// Removes the running server, and joins it again with an empty directory.
    Remove,
    /// Loses the machine, and joins a new machine with `--replace`.
    Replace,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    Both,
    Incoming,
    Outgoing,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Data {
    Directory,
    ControlLog,
    StorageLog,
}

/// The role of a server when the step begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    ControlLeader,
    StorageLeader,
    /// Holds the Volume of the bank.
    Holder,
    /// Leads neither group.
    Follower,
    /// [`generate`] replaces it with a leader or a follower.
    Any,
}

impl fmt::Display for Step {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:?} on {:?}", self.fault, self.target)
    }
}

/// The steps of one round.
pub fn catalog() -> Vec<Step> {
    use Target::{Any, ControlLeader, Follower, StorageLeader};
    let steps = [
        (Fault::Kill, StorageLeader),
        (Fault::PowerCut, Any),
        (Fault::Blackout, Any),
        (Fault::Move, Any),
        (Fault::Freeze, StorageLeader),
        (Fault::Stalls, Any),
        (Fault::Partition(Direction::Both), Follower),
        (Fault::Partition(Direction::Both), StorageLeader),
        (Fault::Partition(Direction::Both), ControlLeader),
        (Fault::Partition(Direction::Incoming), ControlLeader),
        (Fault::Partition(Direction::Outgoing), ControlLeader),
        (Fault::BrokenLink, Any),
        (Fault::Resets, ControlLeader),
        (Fault::FullDisk, Any),
        (Fault::Restore(Data::Directory), Follower),
        (Fault::Restore(Data::Directory), StorageLeader),
        (Fault::Restore(Data::ControlLog), Any),
        (Fault::Restore(Data::StorageLog), Any),
        (Fault::Delete(Data::ControlLog), Any),
        (Fault::Delete(Data::StorageLog), Any),
        (Fault::Clone, Any),
        (Fault::Transfer, Follower),
        (Fault::Remove, Any),
        (Fault::Replace, Any),
    ];
    steps.map(|(fault, target)| Step { fault, target }).into()
}

/// The steps of one round with the SQLite workload.
pub fn sqlite_catalog() -> Vec<Step> {
    use Target::{Any, ControlLeader, Holder, StorageLeader};
    let common = [Fault::Kill, Fault::PowerCut, Fault::Freeze, Fault::Partition(Direction::Both)];
    let common = common.into_iter().flat_map(|fault| [Holder, StorageLeader, ControlLeader].map(|target| (fault, target)));
    let others = [
        (Fault::KillWorker, Holder),
        (Fault::Partition(Direction::Incoming), Holder),
        (Fault::Partition(Direction::Outgoing), Holder),
        (Fault::Replace, Holder),
        (Fault::Resets, ControlLeader),
        (Fault::Blackout, Any),
    ];
    common.chain(others).map(|(fault, target)| Step { fault, target }).collect()
}

/// `count` steps, in rounds that each contain the whole `catalog` in random order.
pub fn generate(catalog: &[Step], seed: u64, count: usize) -> Vec<Step> {
    const ROLES: [Target; 3] = [Target::ControlLeader, Target::StorageLeader, Target::Follower];
    let mut random = Seeded(seed);
    let mut round = Vec::new();
    let next = || {
        if round.is_empty() {
            round = catalog.to_vec();
        }
        let step = round.swap_remove(random.below(round.len()));
        if step.target == Target::Any { Step { target: ROLES[random.below(ROLES.len())], ..step } } else { step }
    };
    std::iter::repeat_with(next).take(count).collect()
}

#[test]
fn a_seed_determines_its_schedule_and_each_round_has_every_fault() {
    let catalog = catalog();
    let schedule = generate(&catalog, 1, 2 * catalog.len());
    assert_eq!(generate(&catalog, 1, 5), schedule[..5]);
    assert_ne!(generate(&catalog, 2, 5), schedule[..5]);
    for round in schedule.chunks(catalog.len()) {
        for wanted in &catalog {
            let matches = |step: &Step| step.fault == wanted.fault && [step.target, Target::Any].contains(&wanted.target);
            assert!(round.iter().any(matches), "{wanted}");
        }
    }
}

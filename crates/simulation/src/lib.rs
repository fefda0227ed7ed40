//! Deterministic simulation of a Raft group: simulated disks, network and time, all driven by one seed. Injects faults,
//! checks invariants, and reproduces every failure from its seed.
//!
//! Uses no real clock, disk or network. Start with [`run`]. [`Scenario`] selects the faults, [`BugInjection`] lets a
//! test add a bug, and [`Subject`] is the simulated state machine: [`Replica`] is that of the product, [`Ledger`] a
//! minimal one. [`scheduling`] is a second simulation: of placement, scaling and failover.

mod arguments;
mod client;
mod commands;
#[cfg(test)]
mod group_tests;
mod ledger;
#[cfg(test)]
mod lost_log_tests;
mod member_observer;
mod membership_repair;
mod nemesis;
mod network;
mod oracle;
mod ordered_watch;
mod process;
mod random;
mod replica;
mod scenario;
pub mod scheduling;
#[cfg(test)]
mod slow_link_tests;
#[cfg(test)]
mod stall_tests;
mod virtual_time;
mod watch_history;
mod watcher;
mod world;

pub use crate::{
    arguments::{Arguments, USAGE},
    ledger::{Ledger, Write},
    oracle::Outcome,
    random::Random,
    replica::{Numbered, Replica},
    scenario::{BugInjection, ChangeKind, Fault, Listing, NoBugs, ObjectVersion, ReadMode, Replacement, Scenario, Subject, WatchedChange},
    virtual_time::SimRuntime,
    world::run,
};

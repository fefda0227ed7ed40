//! Cluster membership with real processes: formation, joining, voting, leadership, draining, removal.

mod addresses;
mod autoscaling;
mod clocks;
mod clones;
mod deletion;
mod draining;
mod endpoint_access;
mod failing_disks;
mod failover;
mod faults;
mod formation;
mod history;
mod hollow;
mod installation;
mod join_commands;
mod joining;
mod lost_machine;
mod machine_changes;
mod members;
mod missed_rollout;
mod new_tokens;
mod quiet;
mod rebalancing;
mod regions;
mod revocation;
mod worker_connections;

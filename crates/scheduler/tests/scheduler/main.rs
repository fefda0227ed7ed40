//! Tests the scheduler with a real state and simulated workers: recorded scripts and random actions.

mod convergence;
mod large;
mod machine_changes;
mod node_demand;
mod releases;
mod scripts;
mod stop_order;
mod storage_memory;
mod support;

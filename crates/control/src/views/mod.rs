//! Views of the state for users and nodes: lists, `why`, watches, endpoints and assignments.
//!
//! Computed from the state, the last worker reports and a given time. Start with [`state_view`].

pub mod app_cache;
pub mod assignment;
pub mod assignment_table;
pub mod capacity;
mod change_order;
pub mod endpoints;
mod failed_auth;
pub mod findings;
pub mod gauges;
pub mod health;
pub mod history;
pub mod jobs;
pub mod live_reports;
pub mod liveness;
pub mod load;
mod middleware_changes;
mod node_faults;
pub mod object_views;
mod pinned_links;
pub mod regions;
mod release;
pub mod reports;
pub mod revisions;
pub mod scope;
pub mod sent_assignment;
pub mod sent_endpoints;
mod sent_scope;
mod start_checks;
pub mod state_view;
pub mod subscriptions;
mod targets;
pub mod triggers;
pub mod watch_events;
pub mod why;
mod worker_processes;

mod deletion;
pub(crate) mod limits;

#[cfg(test)]
pub(crate) mod fixture;

//! Commands about the cluster itself: members, nodes, tokens, secrets, the authority and the audit log. Servers check
//! the permissions.

pub mod audit;
mod autoscale;
pub mod ca;
mod drain;
pub mod formation_token;
pub mod join_token;
mod machine_command;
pub mod member;
pub mod node;
pub mod node_details;
pub mod resources;
pub mod secret;
mod secret_values;
pub mod token;
pub mod whoami;

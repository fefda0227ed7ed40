//! One node or cluster as its users see it, with real processes: apps and their values, certificates, egress, observability, and rejected input.

mod bad_input;
mod certificates;
mod consumers;
mod dashboard;
mod databases;
mod drones;
mod egress;
mod full_instances;
mod health;
mod https;
mod idle;
mod languages;
mod limits;
mod links;
mod logs;
mod moved_routes;
mod observability;
mod placement;
mod proxies;
mod queues;
mod replicas;
mod stores;
mod tls;
mod values;
mod walk;
mod web_site;

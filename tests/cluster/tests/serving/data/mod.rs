//! Stores, Queues and Volumes, embedded and in PostgreSQL.

pub(crate) mod consumers;
pub(crate) mod provider_model;
pub(crate) mod provider_plans;
pub(crate) mod providers;
pub(crate) mod queues;
pub(crate) mod sick_database;
pub(crate) mod stores;
pub(crate) mod volume_apps;
pub(crate) mod volume_commands;
pub(crate) mod volume_objects;

//! Stores and Queues, embedded and in PostgreSQL.

pub(crate) mod consumers;
pub(crate) mod provider_model;
pub(crate) mod provider_plans;
pub(crate) mod providers;
pub(crate) mod queues;
pub(crate) mod sick_database;
pub(crate) mod stores;

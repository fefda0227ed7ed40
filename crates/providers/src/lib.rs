//! Stores and Queues in PostgreSQL: the operations of `storage`, with the same outcomes, on the tables of `schema.sql`.
//!
//! Start with [`Database`]; `batch` runs write transactions, `reads` runs queries, and `upkeep` does maintenance. The caller checks
//! access to buckets and topics. User input is always passed as a parameter, never as SQL text.
//!
//! A call that fails with `StoreError::Unavailable` or `StoreError::InDoubt` can be retried. Any other error is final, and nothing was written.

mod batch;
mod bucket;
mod connection;
mod database;
mod inventory;
mod limits;
mod monitor;
mod part;
mod pool;
mod reads;
mod stalls;
mod statement;
mod tls;
mod topic;
mod upkeep;
mod watermarks;

pub use crate::{
    connection::Settings,
    database::Database,
    part::Part,
    upkeep::{Chores, Survey},
    watermarks::Watermarks,
};

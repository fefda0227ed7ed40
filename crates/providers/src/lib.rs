//! Stores and Queues in PostgreSQL: the operations of `storage`, with the same outcomes, on the tables of `schema.sql`.
//!
//! Start with [`Database`]; `batch` has the transaction of a write, `reads` and `upkeep` the rest. Must never decide who may reach a bucket or a
//! topic, and never put text of a user into a statement: that is always a parameter.
//!
//! A call that fails with `StoreError::Unavailable` or `StoreError::InDoubt` is worth another attempt. Any other error is final, and nothing was written.

mod batch;
mod bucket;
mod connection;
mod database;
mod inventory;
mod limits;
mod lock;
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

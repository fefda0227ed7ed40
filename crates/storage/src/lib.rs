//! The data of Stores and Queues: the replicated state machine of all buckets and topics, and the interfaces through which they are used.
//!
//! Must be deterministic: no I/O and no clock. Start with [`KeyValue`] and [`queue::Topics`] for what callers see, [`command`] for what the log
//! holds, and [`Storage`] for the state. [`http`] defines the HTTP interface, and [`wire`] the messages between nodes.

pub mod command;
pub mod http;
pub mod limits;
pub mod queue;
pub mod wire;

mod bucket;
mod contents;
mod error;
mod garbage;
mod keyvalue;
mod machine;
mod sessions;
mod snapshot;

pub use crate::{
    bucket::BucketUsage,
    contents::{Contents, DeclaredAt, Holding, PartSummary, Summary, TopicConfiguration},
    error::StoreError,
    garbage::Garbage,
    keyvalue::{Entry, Item, KeyValue, ListQuery, Page, StoreFuture, check_key, check_writes},
    machine::Storage,
    snapshot::RestoreError,
};

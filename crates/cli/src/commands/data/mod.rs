//! Commands about the data of Stores and Queues.

pub(super) mod announce;
pub mod queue;
pub mod queue_objects;
pub mod store;
pub mod store_objects;

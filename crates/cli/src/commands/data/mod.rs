//! Commands about the data of Stores and Queues.

pub(super) mod announce;
pub(super) mod provider_check;
pub mod queue;
pub mod queue_objects;
pub mod store;
mod store_copy;
pub mod store_objects;
mod unknown_data;
pub mod volume;
pub mod volume_objects;

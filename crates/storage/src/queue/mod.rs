//! Topics. `message` has the stored types, `topic` and `state` what commands do to them, [`delivery`] the rules of a consumer, and [`Leases`] which
//! worker has which message.

pub mod delivery;

mod crashes;
mod deduplication;
mod failed;
mod headers;
mod leases;
pub(crate) mod message;
pub(crate) mod state;
pub(crate) mod topic;

use model::id::Name;

pub use self::{
    failed::{Destination, FailedStats, FailurePolicy},
    headers::Arrival,
    leases::{Leases, Pull, WorkerProcess},
    message::{DeadLetter, Delivery, Message, NewMessage, Settlement},
    topic::{BulkCounters, ConsumerStats, TopicCounters, TopicStats},
};
use crate::keyvalue::StoreFuture;

/// The topics that a caller may publish to.
pub trait Topics: Send + Sync {
    /// Returns when a majority of the servers has the message: its id, and whether its idempotency key was known.
    fn publish(&self, topic: Name, message: NewMessage) -> StoreFuture<'_, (u64, bool)>;

    fn stats(&self, topic: Name) -> StoreFuture<'_, TopicStats>;
}

//! The memory of all sandboxes of a node. They never hold more than its capacity.
//!
//! What a component uses beyond its booking is *borrowed*, also from the unused bookings of others. Whoever finds no memory waits, and `relief.rs`
//! meanwhile takes back what is borrowed.

pub(crate) mod account;
pub(crate) mod image_charge;
pub(crate) mod lease;
pub(crate) mod pool;
mod relief;
#[cfg(test)]
mod tests;
pub(crate) mod volume_caches;

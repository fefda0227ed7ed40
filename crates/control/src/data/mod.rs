//! What becomes of stored data, on the servers and in databases alike.
//!
//! [`claims`] alone decides what is deleted. [`unknown`] lists what is kept although the cluster does not know it, and [`adoption`] decides
//! what `shoal store adopt` takes.

pub mod adoption;
pub mod claims;
pub mod failed_messages;
#[cfg(test)]
mod tests;
pub mod unknown;

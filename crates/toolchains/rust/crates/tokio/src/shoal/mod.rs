//! What Tokio needs in a sandbox, which has one thread and no signals.

// The features of Tokio decide which parts are used.
#![allow(dead_code, missing_docs)]

#[cfg(feature = "rt")]
pub(crate) mod blocking;
pub(crate) mod drain;
#[cfg(feature = "signal")]
pub mod signal;

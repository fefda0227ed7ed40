//! A file system inside one bucket, with one owner at a time. The invariants are in docs/design/volumes.md.
//!
//! Start with [`Volume::attach`], which takes the bucket over. A [`Handle`] reads and changes files in a cache, and a task commits the
//! changes in order. Whoever sends output must first pass the gate with a [`Ticket`]. This crate knows neither guests nor the control plane.

mod attach;
mod cache;
mod commit;
mod error;
mod files;
mod format;
mod gate;
mod handle;
mod journal;
mod limits;
mod planted;
mod shared;
mod snapshot;
mod tree;
mod volume;

pub use crate::{
    attach::Grant,
    cache::{Lender, Loan},
    error::{FileError, Loss},
    files::{OpenOptions, Position},
    format::{STAGING, cost_of_file},
    gate::{Output, Passage, Ticket},
    handle::Handle,
    limits::{INODES_MAX, Limits},
    snapshot::{Contents, Snapshot, SnapshotError},
    tree::{DirectoryEntry, Metadata},
    volume::{Borrower, Usage, Volume},
};

#[cfg(test)]
mod tests;

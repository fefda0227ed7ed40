//! Guest logs and access logs, in size-limited files per component that outlive the instance.
//!
//! This crate manages the files and the single thread that writes them. Producers never wait: when a component exceeds its rate limit or
//! the thread lags, lines are dropped, and their number is written instead. It does not depend on who reads a log. Start with
//! [`LogStore`].

mod access_queue;
mod config;
mod directories;
mod export_queue;
mod file_key;
mod filter;
mod follow_buffer;
mod guest_queue;
mod limits;
mod query;
mod rotating_file;
mod shared;
mod store;
mod writer;

pub use config::LogConfig;
pub use export_queue::{DropReason, ExportBatch, ExportCounts, ExportQueue, ExportStage, RefusedParts};
pub use file_key::LogKind;
pub use filter::LogFilter;
pub use guest_queue::LogRate;
pub use store::LogStore;

#[cfg(test)]
mod tests;

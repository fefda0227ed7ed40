//! Starts a program without a client, and keeps it running between requests. See docs/design/lifecycle.md.

mod crashes;
mod keep_running;
mod limits;
pub(crate) mod start_check;
pub(crate) mod start_record;
pub(crate) mod state;
pub(crate) mod wake;

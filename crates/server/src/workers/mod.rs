//! Communication with workers: assignments, endpoints, reports and queries.

pub(crate) mod assignments;
pub(crate) mod broadcast;
mod build_queue;
pub(crate) mod downloads;
pub(crate) mod endpoints;
pub(crate) mod log_merge;
pub(crate) mod recall;
pub(crate) mod remote_workers;
pub(crate) mod report_fanout;
pub(crate) mod worker_client;
pub(crate) mod worker_selection;

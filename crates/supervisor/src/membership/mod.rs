//! How a node creates, joins or leaves a cluster.

pub(crate) mod contradiction;
pub(crate) mod discovery;
pub(crate) mod enroll;
pub(crate) mod enrollment;
pub(crate) mod form;
pub(crate) mod founder;
pub(crate) mod join;
pub(crate) mod join_instructions;
pub(crate) mod membership_files;
pub(crate) mod other_cluster;
pub(crate) mod removal_watch;

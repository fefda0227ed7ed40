//! The life of a server in its Raft group: founding a cluster, recovery, restore, and the checks before a start.
//!
//! Files in `control/` keep decisions until they are in the log. Start with [`cluster`] (founding),
//! [`membership_check`] (whether a server may continue), [`recovery`] and [`restore`].

pub mod advertised_address;
pub mod audit_progress;
pub mod cluster;
pub mod credentials;
pub mod discovery;
pub mod divergence_record;
pub mod first_entry;
pub mod initial_join_token;
pub mod latency_check;
pub mod log_watermark;
pub mod membership_check;
pub mod node_facts;
pub mod recovery;
pub mod replicated_state;
pub mod restore;
pub mod server_history;
pub mod storage_group;
mod storage_replica;

mod files;
mod limits;

//! What connects the gateway with the programs: its routing table, keys and certificates, and the end of its stack.

pub(crate) mod broadcasts;
pub(crate) mod instance_service;
pub(crate) mod issuers;
pub(crate) mod links;
pub(crate) mod program_kind;
pub(crate) mod rate_sharing;
mod resend;
pub(crate) mod routing_table;
pub(crate) mod sandbox_engine;
pub(crate) mod tls;

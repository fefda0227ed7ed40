//! The data model: identifiers, manifest kinds, and their parsing and validation.
//!
//! Defines the types that users and crates share. It does no I/O, reads no clock, and is independent of scheduling, storage and transport.
//! Start with [`id`] for identifiers, [`app`] for the App type, [`manifest`] for the parser, and [`problem`] for error reports.

#![warn(missing_docs)]

pub mod app;
pub mod backoff;
pub mod booking;
pub mod cluster;
mod codes;
pub mod cron;
pub mod data_parts;
pub mod dependency;
pub mod difference;
pub mod egress;
pub mod frozen;
pub mod gate;
pub mod health;
pub mod history;
pub mod id;
pub mod job;
pub mod kinds;
pub mod limits;
pub mod links;
pub mod listen;
pub mod login;
pub mod machine_name;
pub mod manifest;
pub mod node_fault;
pub mod object;
pub mod omitted;
pub mod outcome;
pub mod placement;
pub mod policy;
pub mod problem;
pub mod provider;
pub mod quantity;
pub mod queue;
pub mod recent;
pub mod redaction;
pub mod release;
pub mod remote;
pub mod reuse;
pub mod rollout;
pub mod routing;
pub mod scale;
pub mod schema;
pub mod selector;
pub mod signature;
pub mod spin;
pub mod start;
pub mod store;
pub mod upstream;
pub mod volume;

pub mod syntax;

pub use codes::Code;

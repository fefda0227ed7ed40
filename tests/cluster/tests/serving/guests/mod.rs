//! Guests in each language: toolchains, templates, and parity with native runs.

pub(crate) mod databases;
mod disconnects;
pub(crate) mod engines;
pub(crate) mod go;
mod grpc;
mod init_trial;
pub(crate) mod javascript;
pub(crate) mod languages;
pub(crate) mod lifecycle;
mod limits;
mod listening;
mod mcp;
pub(crate) mod native_packages;
mod own_spans;
pub(crate) mod parity;
pub(crate) mod preloading;
pub(crate) mod python;
mod realtime;
pub(crate) mod request_ids;
mod rust;
mod services;
pub(crate) mod spellings;
pub(crate) mod templates;
mod volumes;

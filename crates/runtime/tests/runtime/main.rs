//! Tests the runtime with real guests from sample-apps, built by `cargo xtask guests`.

mod after_response;
mod budgets;
mod bursts;
mod code_files;
mod dirty_memory;
mod failures;
mod host_access;
mod instance_memory;
mod key_value;
mod lifecycle;
mod listening;
mod node_memory;
mod preloading;
mod responses;
mod sandbox_replacement;
mod sandbox_reuse;
mod shares;
mod sockets;
mod support;
mod tasks;
mod volumes;
mod wasi_03;
mod worlds;

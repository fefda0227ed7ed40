//! Starts nodes and third-party servers, and sends requests to them. The cluster tests, the benchmarks, the rehearsal and the demo
//! share this library. It is synchronous and depends on no product crate, so `cargo xtask` builds quickly.

pub mod cluster;
pub mod command;
pub mod daemon;
pub mod http;
pub mod load;
pub mod nginx;
pub mod node;
pub mod ports;
pub mod postgres;
pub mod processes;
pub mod registry;
pub mod seaweedfs;
pub mod signals;
pub mod statistics;
pub mod supervisor;
pub mod wait;
pub mod websocket;

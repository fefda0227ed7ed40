//! Runs WebAssembly components: compiler, code store, sandbox pool, limits and host capabilities.
//!
//! This is the only crate that uses wasmtime; its public interface has no wasmtime types. Start with [`Runtime`]: it opens [`Code`] and
//! creates a [`Program`] from it, which handles each request or [`Task`] in a sandbox. [`compile`] and [`code_store`] run in a separate
//! process, because hostile input can exploit or exhaust a compiler.

pub mod code_store;
pub mod compile;
pub mod framing;

mod background_pool;
mod backtrace;
mod body;
mod capabilities;
mod clock;
mod component_metrics;
mod contention;
mod dispatch;
mod engine;
mod epoch_ticker;
mod error;
mod failure_log;
mod fair_queue;
mod guest_task;
mod handler;
mod host_limit;
mod instance_memory;
mod io_budget;
mod lifecycle;
mod limits;
mod lingering;
mod links;
mod listen;
mod logs;
mod memory_budget;
mod memory_limit;
mod meter;
mod metrics;
mod node_memory;
mod passage;
mod pending_response;
mod preload;
mod profile;
mod program;
mod program_config;
mod request;
mod request_mark;
mod response_body;
mod reuse;
mod room;
mod runtime;
mod sandbox;
mod settings;
mod shared_state;
mod task;
mod volumes;

pub use capabilities::http::{
    stream::EgressStream,
    target_connector::{TargetConnector, TargetError},
};
pub use component_metrics::{ComponentMetrics, ComponentMetricsSnapshot, RequestUsage};
pub use engine::{EngineKind, enable_source_lines, has_source_lines};
pub use error::{OpenError, SandboxError, StartError};
pub use lifecycle::start_check::StartFailure;
pub use links::{BoxError, BroadcastError, LinkCall, LinkClient, ResponseFuture};
pub use listen::websocket::{WebSocketHandshake, WebSocketInput};
pub use logs::{LogRecord, LogSink, LogSource, TaskOutput};
pub use memory_budget::InstanceMemories;
pub use metrics::{Histogram, NodeMemoryMetrics, PoolMetrics, RuntimeMetrics};
pub use passage::Passage;
pub use profile::Stack;
pub use program::Program;
pub use program_config::ProgramConfig;
pub use request::{CallSpan, CallTracer, Deadline, OwnSandbox, Purpose, RequestContext, Scheme, Started, TimeoutSetting, Trace};
pub use response_body::ResponseBody;
pub use room::{InstanceLimits, InstanceRoom, SandboxUsage};
pub use runtime::{Code, Runtime};
pub use settings::{Allocator, DirtyPages, Settings, SystemRequirements};
pub use task::Task;
pub use volumes::{SharedVolume, VolumeMounts};

//! Errors between a code file and a response, each with its error code. Contains no types of wasmtime.

use std::{io, path::PathBuf, time::Duration};

use model::Code;

/// The engine of a node cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The settings do not fit this machine.
    #[error("starting the engine with {slots} slots: {reason}")]
    Engine {
        /// Requested slots.
        slots: u32,
        /// wasmtime's message.
        reason: String,
    },
    /// The host capabilities cannot be linked: a bug of this build.
    #[error("linking the host capabilities: {reason}")]
    Link {
        /// wasmtime's message.
        reason: String,
    },
    /// The epoch ticker thread cannot start.
    #[error("starting the ticker thread")]
    Ticker(#[source] io::Error),
}

/// A program cannot be created from a code file.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The file could not be read.
    #[error("reading the code file {}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// A user other than the compiler's can write the file.
    #[error("the code file {} is not protected: {reason}", path.display())]
    Unprotected {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        reason: &'static str,
    },
    /// The file is truncated or modified.
    #[error("the code file {} is damaged: {reason}", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        reason: &'static str,
    },
    /// The file was compiled by another version, with other settings or for another CPU.
    #[error("the code file {} was not made for this engine: {reason}", path.display())]
    Incompatible {
        /// The file.
        path: PathBuf,
        /// wasmtime's message.
        reason: String,
    },
    /// The component imports an interface that the host does not offer.
    #[error("linking the component: {reason}")]
    Import {
        /// wasmtime's message; it names the import.
        reason: String,
    },
    /// The directory with the component's files cannot be opened.
    #[error("opening the files of the component in {}", path.display())]
    Files {
        /// The directory.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The component has no HTTP handler.
    #[error("the component exports no HTTP handler: {reason}")]
    Handler {
        /// wasmtime's message.
        reason: String,
    },
    /// The component of a Job, or with `listen`, is not a program.
    #[error("the component exports no `wasi:cli/run` of WASI 0.2 or 0.3, which a Job and `listen` need: {reason}")]
    NotCommand {
        /// wasmtime's message.
        reason: String,
    },
    /// The engine that the component needs cannot start.
    #[error("starting the engine for the component: {reason}")]
    Engine {
        /// The cause.
        reason: String,
    },
    /// The component exceeds the limits of a slot.
    #[error("the component does not fit into a sandbox: {reason}")]
    TooLarge {
        /// Required and available resources.
        reason: String,
    },
}

impl OpenError {
    /// The error code, see docs/reference/errors.
    pub fn code(&self) -> Code {
        match self {
            Self::Read { .. } | Self::Unprotected { .. } | Self::Damaged { .. } | Self::Incompatible { .. } => Code::E0302,
            Self::Import { .. } => Code::E0204,
            Self::Files { .. } => Code::E0212,
            Self::Handler { .. } | Self::NotCommand { .. } => Code::E0205,
            Self::TooLarge { .. } | Self::Engine { .. } => Code::E0303,
        }
    }
}

/// A request failed, or its response was interrupted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SandboxError {
    /// The guest trapped.
    #[error("the component trapped: {message}")]
    Trap {
        /// The trap in one line.
        message: String,
        /// The guest's functions, innermost first. For logs only, not for clients.
        backtrace: String,
    },
    /// The guest exited.
    #[error("the component exited with code {code}")]
    Exit {
        /// The exit code.
        code: i32,
    },
    /// The guest failed after a memory allocation was denied.
    #[error("the component reached its memory limit of {limit_bytes} bytes, it asked for {wanted_bytes}")]
    Memory {
        /// The limit of the sandbox, in bytes.
        limit_bytes: u64,
        /// What the sandbox would have held, in bytes.
        wanted_bytes: u64,
    },
    /// The memory of the instance is used up: the sandbox could not start, or failed after an allocation was denied.
    #[error("the instance has no memory left: its sandboxes hold {held_bytes} bytes of {limit_bytes}")]
    InstanceMemory {
        /// Memory limit of the instance in bytes.
        limit_bytes: u64,
        /// Memory of its sandboxes at that time, in bytes.
        held_bytes: u64,
    },
    /// The node has no memory for the sandbox.
    #[error("the node has no memory left{}", if *has_begun { " for what the component uses beyond its reservation" } else { "" })]
    NodeMemory {
        /// It was ended while it ran.
        has_begun: bool,
    },
    /// The guest exceeded its processor time.
    #[error("the component used up its CPU time of {} ms", limit.as_millis())]
    CpuTime {
        /// The limit per request.
        limit: Duration,
    },
    /// The guest exceeded a limit that protects the host.
    #[error("the component reached a host limit: {reason}")]
    HostLimit {
        /// The limit in one line.
        reason: String,
    },
    /// The sandbox ended for a reason outside this request.
    #[error("the sandbox was terminated: {reason}")]
    Ended {
        /// The reason.
        reason: &'static str,
    },
    /// The response did not start in time.
    #[error("the component sent no response within {} ms", after.as_millis())]
    Timeout {
        /// The timeout.
        after: Duration,
    },
    /// The guest returned without a response.
    #[error("the component returned without sending a response")]
    NoResponse,
    /// The guest returned an error instead of a response.
    #[error("the component answered with an error: {reason}")]
    GuestError {
        /// The name of the error.
        reason: String,
    },
    /// The response is invalid.
    #[error("the component's response is not valid: {reason}")]
    BadResponse {
        /// What is wrong.
        reason: String,
    },
    /// A program with `listen` has not processed an HTTP/2 request, and has said so.
    #[error("the program refused to process the request")]
    Unprocessed,
    /// A program with `listen` does not serve HTTP on its port.
    #[error("the program {reason}")]
    NotServing {
        /// What it does instead.
        reason: String,
        /// The cause cannot be another server or a busy node.
        is_certain: bool,
    },
    /// The request is invalid for a guest.
    #[error("the request cannot be handed to a component: {reason}")]
    BadRequest {
        /// What is wrong.
        reason: String,
    },
    /// All slots of the node are in use.
    #[error("all {slots} sandboxes of this node are in use")]
    SlotsExhausted {
        /// Slots of the node.
        slots: u32,
    },
    /// All sandboxes of the instance are busy for longer than a request may wait.
    #[error("all {sandboxes} sandboxes of the instance are in use")]
    Busy {
        /// Maximum number of sandboxes per instance.
        sandboxes: u32,
    },
    /// The instance no longer has its Volume.
    #[error("the instance has lost its Volume: {reason}{}", if *has_begun { "; the last changes may or may not be stored" } else { "" })]
    VolumeLost {
        /// The cause.
        reason: String,
        /// The guest has run.
        has_begun: bool,
    },
    /// The sandbox cannot start.
    #[error("starting a sandbox: {reason}")]
    Start {
        /// wasmtime's message.
        reason: String,
    },
}

impl SandboxError {
    /// The error as that of a task, with the setting of the Job that raises the limit.
    pub fn task_message(&self) -> String {
        let text = self.to_string().replacen("the component", "the task", 1);
        let (text, setting) = match self {
            Self::Timeout { after } => (format!("the task did not end within {} ms", after.as_millis()), "timeout"),
            Self::Memory { .. } | Self::InstanceMemory { .. } => (text, "resources.memory"),
            Self::CpuTime { .. } => (text, "resources.cpuTime"),
            _ => return text,
        };
        format!("{text}; raise `{setting}` of the Job")
    }

    /// Whether the same request may succeed later.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::SlotsExhausted { .. } | Self::Busy { .. } | Self::InstanceMemory { .. } | Self::NodeMemory { .. })
    }

    /// The error code, see docs/reference/errors.
    pub fn code(&self) -> Code {
        match self {
            Self::Start { .. } => Code::E0303,
            Self::Trap { .. } | Self::Exit { .. } => Code::E0304,
            Self::Memory { .. } => Code::E0305,
            Self::Timeout { .. } => Code::E0306,
            Self::NoResponse | Self::GuestError { .. } | Self::BadResponse { .. } | Self::Unprocessed => Code::E0307,
            Self::SlotsExhausted { .. } | Self::Busy { .. } => Code::E0308,
            Self::CpuTime { .. } => Code::E0310,
            Self::InstanceMemory { .. } => Code::E0311,
            Self::HostLimit { .. } => Code::E0312,
            Self::Ended { .. } => Code::E0314,
            Self::NodeMemory { .. } => Code::E0315,
            Self::NotServing { .. } => Code::E0319,
            Self::VolumeLost { has_begun: true, .. } => Code::E0431,
            Self::VolumeLost { has_begun: false, .. } => Code::E0444,
            Self::BadRequest { .. } => Code::E0507,
        }
    }
}

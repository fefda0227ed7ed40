//! The state of a sandbox for all capabilities, and the grants of its program.

use std::sync::Arc;

use wasmtime::component::ResourceTable;
use wasmtime_wasi_http::WasiHttpCtxView;

use super::{
    capability::Capability, cli, clocks, config, filesystem, host_context::HostContext, http, io, keyvalue, random,
    retained_memory::RetainedMemory, sockets,
};
use crate::{
    error::OpenError,
    listen::port::Port,
    logs::{GuestOutput, SandboxLog},
    memory_limit::MemoryLimit,
    program_config::ProgramConfig,
    request::{Trace, TraceLookup},
    volumes::turn::{Interruption, Turn},
};

/// The grants of a program for all capabilities.
pub(crate) struct Grants {
    cli: Grant<cli::Cli>,
    clocks: Grant<clocks::Clocks>,
    config: Grant<config::Config>,
    filesystem: Grant<filesystem::Filesystem>,
    http: Grant<http::Http>,
    io: Grant<io::Io>,
    random: Grant<random::Random>,
    keyvalue: Grant<keyvalue::KeyValues>,
    /// Shares the resolver and the limits of `http`.
    sockets: Arc<sockets::TcpEgress>,
}

/// The store data of a sandbox, on which host calls work.
pub(crate) struct HostState {
    pub(crate) memory: MemoryLimit,
    pub(crate) response: http::response_progress::ResponseProgress,
    pub(super) uploads: http::response_progress::OpenUploads,
    pub(super) log: SandboxLog,
    pub(super) table: State<io::Io>,
    pub(super) cli: State<cli::Cli>,
    pub(super) clocks: State<clocks::Clocks>,
    pub(super) config: State<config::Config>,
    pub(super) filesystem: State<filesystem::Filesystem>,
    pub(super) http: State<http::Http>,
    pub(super) random: State<random::Random>,
    pub(super) keyvalue: State<keyvalue::KeyValues>,
    pub(super) sockets: sockets::Sockets,
    retained: RetainedMemory,
    /// Last, so that the next sandbox gets the Volume after all files of this sandbox are closed.
    pub(super) volume: Option<Box<filesystem::mounted::MountedVolume>>,
}

type Grant<C> = <C as Capability>::Grant;
type State<C> = <C as Capability>::State;

impl Grants {
    pub(crate) fn expect_own_file_system(&mut self) {
        self.filesystem.expect_own_file_system();
    }

    pub(crate) fn from_config(config: &ProgramConfig, context: &HostContext) -> Result<Self, OpenError> {
        let http = http::Http::grant(config, context)?;
        Ok(Self {
            cli: cli::Cli::grant(config, context)?,
            clocks: clocks::Clocks::grant(config, context)?,
            config: config::Config::grant(config, context)?,
            filesystem: filesystem::Filesystem::grant(config, context)?,
            io: io::Io::grant(config, context)?,
            random: random::Random::grant(config, context)?,
            keyvalue: keyvalue::KeyValues::grant(config, context)?,
            sockets: Arc::new(sockets::TcpEgress::new(Arc::clone(&http))),
            http,
        })
    }
}

impl HostState {
    pub(crate) fn has_buckets(&self) -> bool {
        !self.keyvalue.is_empty()
    }

    pub(crate) fn build(grants: &Grants, memory: MemoryLimit, log: SandboxLog) -> Self {
        Self {
            table: io::Io::build(&grants.io, &log),
            cli: cli::Cli::build(&grants.cli, &log),
            clocks: clocks::Clocks::build(&grants.clocks, &log),
            config: config::Config::build(&grants.config, &log),
            filesystem: filesystem::Filesystem::build(&grants.filesystem, &log),
            http: http::Http::build(&grants.http, &log),
            random: random::Random::build(&grants.random, &log),
            keyvalue: keyvalue::KeyValues::build(&grants.keyvalue, &log),
            sockets: sockets::Sockets::new(&grants.sockets),
            retained: RetainedMemory::default(),
            response: Default::default(),
            uploads: Default::default(),
            volume: None,
            memory,
            log,
        }
    }

    pub(crate) fn mount(&mut self, turn: Turn) {
        self.volume = Some(Box::new(filesystem::mounted::MountedVolume::new(turn, &self.log)));
    }

    /// `None` without a Volume.
    pub(crate) fn interruption(&self) -> Option<Interruption> {
        self.volume.as_ref().map(|mounted| mounted.turn.interruption())
    }

    /// Lets the guest listen on `port`.
    pub(crate) fn set_port(&mut self, port: Arc<Port>) {
        self.sockets.port = Some(port);
    }

    pub(crate) fn set_clock(&mut self, clock: &clocks::SharedClock) {
        self.clocks = Some(clock.context());
    }

    /// Whether the guest has handles to resources of the host.
    pub(crate) fn has_resources(&self) -> bool {
        !self.table.is_empty() || self.is_table_cleared()
    }

    pub(crate) fn has_sockets(&self) -> bool {
        self.sockets.retained_bytes() > 0
    }

    /// For incoming requests.
    pub(crate) fn http(&mut self) -> WasiHttpCtxView<'_> {
        self.http.view(&mut self.table)
    }

    /// For calls of the guest. Charges the retained host memory from time to time.
    pub(super) fn http_for_guest(&mut self) -> WasiHttpCtxView<'_> {
        self.charge_retained_if_due();
        self.http()
    }

    pub(super) fn charge_retained_if_due(&mut self) {
        // With a Volume, a single call can pass a large value.
        if self.retained.is_due() || self.volume.is_some() {
            self.charge_retained();
        }
    }

    fn charge_retained(&mut self) {
        let bytes = self.retained.measure(self.http.view(&mut self.table)) + self.http.queued_bytes() + self.sockets.retained_bytes();
        if !self.memory.charge_retained(bytes) {
            // Frees the memory at once instead of at the end of the guest. The guest traps at its next use of a
            // resource.
            self.uploads.abort(&mut self.table);
            self.table = ResourceTable::new();
            self.table.set_max_capacity(0);
        }
    }

    /// Whether the resource table was cleared because the memory limit was reached. The guest cannot continue.
    pub(crate) fn is_table_cleared(&self) -> bool {
        self.table.max_capacity() == 0
    }

    /// Whether the guest left so many resources that the next request may fail.
    pub(crate) fn is_nearly_full(&self) -> bool {
        self.is_table_cleared() || self.retained.resources() > self.table.max_capacity() / 4 * 3
    }

    /// Starts a request that has the sandbox alone: sets its trace and resets the limits for outgoing requests.
    pub(crate) fn begin_request(&mut self, trace: Option<Trace>) {
        self.response = Default::default();
        self.http.begin_request(trace);
    }

    /// Gives the sandbox the variables and arguments of its task. Returns its output streams.
    pub(crate) fn begin_task(&mut self, variables: Vec<(String, String)>, arguments: Option<Vec<String>>) -> [GuestOutput; 2] {
        self.cli.begin_task(variables, arguments, &self.log)
    }

    /// Prepares the sandbox for concurrent requests, whose traces `trace_lookup` finds.
    pub(crate) fn set_trace_lookup(&mut self, trace_lookup: Arc<dyn TraceLookup>) {
        self.http.set_trace_lookup(trace_lookup);
    }

    pub(crate) fn log(&self) -> &SandboxLog {
        &self.log
    }

    pub(super) fn table(&mut self) -> &mut ResourceTable {
        &mut self.table
    }
}

impl Drop for HostState {
    fn drop(&mut self) {
        self.uploads.abort(&mut self.table);
    }
}

//! `wasi:cli`: environment, arguments, standard streams and exit. Guests never see those of the host process.

pub(super) mod linker;
mod wasi03;

use std::sync::Arc;

use wasmtime::component::{HasData, Resource, ResourceTable};
use wasmtime_wasi::{
    I32Exit,
    p2::{
        bindings::cli::{
            environment, exit, stderr, stdin, stdout,
            terminal_input::{self, TerminalInput},
            terminal_output::{self, TerminalOutput},
            terminal_stderr, terminal_stdin, terminal_stdout,
        },
        pipe::ClosedInputStream,
    },
};
use wasmtime_wasi_io::streams::{DynInputStream, DynOutputStream};

use super::{capability::Capability, host_context::HostContext};
use crate::{
    error::OpenError,
    logs::{GuestOutput, LogSource, SandboxLog},
    program_config::ProgramConfig,
};

pub(super) struct Cli;

/// Created once per program, copied when a guest reads it.
pub(super) struct Environment {
    variables: Vec<(String, String)>,
    arguments: Vec<String>,
}

/// The environment, and the output streams after their first use.
pub(super) struct Process {
    environment: Arc<Environment>,
    stdout: Option<GuestOutput>,
    stderr: Option<GuestOutput>,
}

pub(super) struct View<'a> {
    process: &'a mut Process,
    table: &'a mut ResourceTable,
    log: &'a SandboxLog,
}

impl HasData for Cli {
    type Data<'a> = View<'a>;
}

impl Capability for Cli {
    type Grant = Arc<Environment>;
    type State = Process;

    fn grant(config: &ProgramConfig, _: &HostContext) -> Result<Arc<Environment>, OpenError> {
        let variables = config.env.iter().map(|(name, value)| (name.clone(), value.clone())).collect();
        // By convention the first argument is the program name.
        let name = config.component.component.to_string();
        let arguments = std::iter::once(name).chain(config.args.iter().cloned()).collect();
        Ok(Arc::new(Environment { variables, arguments }))
    }

    fn build(grant: &Arc<Environment>, _: &SandboxLog) -> Process {
        Process { environment: Arc::clone(grant), stdout: None, stderr: None }
    }
}

impl Process {
    /// Adds `variables` and replaces the `arguments` after the first. Returns standard output and standard error.
    pub(super) fn begin_task(
        &mut self,
        variables: Vec<(String, String)>,
        arguments: Option<Vec<String>>,
        log: &SandboxLog,
    ) -> [GuestOutput; 2] {
        let own = &self.environment;
        let kept: Vec<_> = own.variables.iter().filter(|(name, _)| variables.iter().all(|(added, _)| added != name)).cloned().collect();
        let arguments =
            arguments.map_or_else(|| own.arguments.clone(), |given| own.arguments.iter().take(1).cloned().chain(given).collect());
        self.environment = Arc::new(Environment { variables: kept.into_iter().chain(variables).collect(), arguments });
        [shared_output(&mut self.stdout, log, LogSource::Stdout), shared_output(&mut self.stderr, log, LogSource::Stderr)]
    }
}

impl environment::Host for View<'_> {
    fn get_environment(&mut self) -> wasmtime::Result<Vec<(String, String)>> {
        Ok(self.process.environment.variables.clone())
    }

    fn get_arguments(&mut self) -> wasmtime::Result<Vec<String>> {
        Ok(self.process.environment.arguments.clone())
    }

    fn initial_cwd(&mut self) -> wasmtime::Result<Option<String>> {
        Ok(None)
    }
}

impl exit::Host for View<'_> {
    fn exit(&mut self, status: Result<(), ()>) -> wasmtime::Result<()> {
        Err(I32Exit(status.is_err().into()).into())
    }

    fn exit_with_code(&mut self, code: u8) -> wasmtime::Result<()> {
        Err(I32Exit(code.into()).into())
    }
}

impl stdin::Host for View<'_> {
    fn get_stdin(&mut self) -> wasmtime::Result<Resource<DynInputStream>> {
        let stream: DynInputStream = Box::new(ClosedInputStream);
        Ok(self.table.push(stream)?)
    }
}

impl stdout::Host for View<'_> {
    fn get_stdout(&mut self) -> wasmtime::Result<Resource<DynOutputStream>> {
        push_output(&mut self.process.stdout, self.table, self.log, LogSource::Stdout)
    }
}

impl stderr::Host for View<'_> {
    fn get_stderr(&mut self) -> wasmtime::Result<Resource<DynOutputStream>> {
        push_output(&mut self.process.stderr, self.table, self.log, LogSource::Stderr)
    }
}

fn push_output(
    output: &mut Option<GuestOutput>,
    table: &mut ResourceTable,
    log: &SandboxLog,
    stream: LogSource,
) -> wasmtime::Result<Resource<DynOutputStream>> {
    let output: DynOutputStream = Box::new(self::shared_output(output, log, stream));
    Ok(table.push(output)?)
}

/// Another handle of the stream that the sandbox has for this output.
fn shared_output(output: &mut Option<GuestOutput>, log: &SandboxLog, stream: LogSource) -> GuestOutput {
    output.get_or_insert_with(|| GuestOutput::new(log.clone(), stream)).clone()
}

// There are no terminals; these resources exist because every language runtime imports them.
impl terminal_input::Host for View<'_> {}
impl terminal_input::HostTerminalInput for View<'_> {
    fn drop(&mut self, terminal: Resource<TerminalInput>) -> wasmtime::Result<()> {
        self.table.delete(terminal)?;
        Ok(())
    }
}

impl terminal_output::Host for View<'_> {}
impl terminal_output::HostTerminalOutput for View<'_> {
    fn drop(&mut self, terminal: Resource<TerminalOutput>) -> wasmtime::Result<()> {
        self.table.delete(terminal)?;
        Ok(())
    }
}

impl terminal_stdin::Host for View<'_> {
    fn get_terminal_stdin(&mut self) -> wasmtime::Result<Option<Resource<TerminalInput>>> {
        Ok(None)
    }
}

impl terminal_stdout::Host for View<'_> {
    fn get_terminal_stdout(&mut self) -> wasmtime::Result<Option<Resource<TerminalOutput>>> {
        Ok(None)
    }
}

impl terminal_stderr::Host for View<'_> {
    fn get_terminal_stderr(&mut self) -> wasmtime::Result<Option<Resource<TerminalOutput>>> {
        Ok(None)
    }
}

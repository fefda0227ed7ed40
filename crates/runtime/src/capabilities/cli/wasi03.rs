//! `wasi:cli` of WASI 0.3, whose standard streams are component-model streams. They carry the same output as in WASI
//! 0.2.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use tokio::sync::oneshot;
use wasmtime::{
    StoreContextMut,
    component::{Access, FutureReader, Resource, Source, StreamConsumer, StreamReader, StreamResult},
};
use wasmtime_wasi::{
    I32Exit,
    p3::{
        bindings::cli::{
            environment, exit, stderr, stdin, stdout, terminal_input, terminal_output, terminal_stderr, terminal_stdin, terminal_stdout,
            types::ErrorCode,
        },
        cli::{TerminalInput, TerminalOutput},
    },
};

use super::{Cli, View, shared_output};
use crate::{
    limits,
    logs::{GuestOutput, LogSource},
};

type WriteResult = FutureReader<Result<(), ErrorCode>>;

impl environment::Host for View<'_> {
    fn get_environment(&mut self) -> wasmtime::Result<Vec<(String, String)>> {
        Ok(self.process.environment.variables.clone())
    }

    fn get_arguments(&mut self) -> wasmtime::Result<Vec<String>> {
        Ok(self.process.environment.arguments.clone())
    }

    fn get_initial_cwd(&mut self) -> wasmtime::Result<Option<String>> {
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

impl stdin::Host for View<'_> {}
impl stdout::Host for View<'_> {}
impl stderr::Host for View<'_> {}

impl<T> stdin::HostWithStore<T> for Cli {
    fn read_via_stream(mut store: Access<T, Self>) -> wasmtime::Result<(StreamReader<u8>, WriteResult)> {
        let nothing = StreamReader::new(&mut store, std::iter::empty::<u8>())?;
        let ended = FutureReader::new(&mut store, async { wasmtime::error::Ok(Ok(())) })?;
        Ok((nothing, ended))
    }
}

impl<T> stdout::HostWithStore<T> for Cli {
    fn write_via_stream(mut store: Access<'_, T, Self>, data: StreamReader<u8>) -> wasmtime::Result<WriteResult> {
        let View { process, log, .. } = store.get();
        let output = shared_output(&mut process.stdout, log, LogSource::Stdout);
        write(store, data, output)
    }
}

impl<T> stderr::HostWithStore<T> for Cli {
    fn write_via_stream(mut store: Access<'_, T, Self>, data: StreamReader<u8>) -> wasmtime::Result<WriteResult> {
        let View { process, log, .. } = store.get();
        let output = shared_output(&mut process.stderr, log, LogSource::Stderr);
        write(store, data, output)
    }
}

fn write<T>(mut store: Access<'_, T, Cli>, data: StreamReader<u8>, output: GuestOutput) -> wasmtime::Result<WriteResult> {
    let (written, ended) = oneshot::channel::<()>();
    data.pipe(&mut store, OutputConsumer { output, pause: None, _written: written })?;
    FutureReader::new(&mut store, async move {
        // Resolves when the stream ends and drops the sender.
        let _ = ended.await;
        wasmtime::error::Ok(Ok(()))
    })
}

/// Consumes the output of a guest.
struct OutputConsumer {
    output: GuestOutput,
    /// While the output has no room.
    pause: Option<Pin<Box<tokio::time::Sleep>>>,
    _written: oneshot::Sender<()>,
}

impl<D> StreamConsumer<D> for OutputConsumer {
    type Item = u8;

    fn poll_consume(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        store: StoreContextMut<'_, D>,
        source: Source<'_, u8>,
        is_cancelled: bool,
    ) -> Poll<wasmtime::Result<StreamResult>> {
        let room = loop {
            match self.output.room() {
                0 if is_cancelled => return Poll::Ready(Ok(StreamResult::Cancelled)),
                0 => std::task::ready!(
                    self.pause.get_or_insert_with(|| Box::pin(tokio::time::sleep(limits::TASK_OUTPUT_PAUSE))).as_mut().poll(context)
                ),
                room => break room,
            }
            self.pause = None;
        };
        let mut source = source.as_direct(store);
        let bytes = source.remaining()?;
        let taken = bytes.len().min(room);
        self.output.write_bytes(&bytes[..taken]);
        source.mark_read(taken);
        Poll::Ready(Ok(StreamResult::Completed))
    }
}

// There are no terminals.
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

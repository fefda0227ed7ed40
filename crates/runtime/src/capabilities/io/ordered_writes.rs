//! Orders the stream writes of a program with a Volume. A write to a socket first waits at the gate, and a write to a file is in the
//! Volume when it returns. wasmtime's `write` cannot wait, so these functions replace it.

use wasmtime::{
    StoreContextMut,
    component::{ComponentNamedList, ComponentType, Lift, Linker, LinkerInstance, Lower, Resource, ResourceTable},
};
use wasmtime_wasi_io::{
    bindings::wasi::io::streams::{self, Host as _, HostOutputStream},
    streams::{DynInputStream, DynOutputStream, StreamResult},
};

use super::linker::STREAMS;
use crate::{
    capabilities::{filesystem::mounted::StreamKind, host_state::HostState},
    error::SandboxError,
};

type Stream = Resource<DynOutputStream>;
type Source = Resource<DynInputStream>;
type Write<'a, T> = futures_util::future::BoxFuture<'a, StreamResult<T>>;

/// The arguments of a method of `output-stream`.
trait Arguments: ComponentNamedList + Lift + Send + 'static {
    fn stream(&self) -> u32;
}

impl<A: Lift + Send + Sync + 'static> Arguments for (Stream, A) {
    fn stream(&self) -> u32 {
        self.0.rep()
    }
}

impl Arguments for (Stream, Source, u64) {
    fn stream(&self) -> u32 {
        self.0.rep()
    }
}

/// The linker must allow shadowing.
pub(crate) fn link(linker: &mut Linker<HostState>) -> wasmtime::Result<()> {
    let streams = &mut linker.instance(STREAMS)?;
    define(streams, "write", |table, (stream, data): (Stream, Vec<u8>)| Box::pin(async move { table.write(stream, data) }))?;
    define(streams, "write-zeroes", |table, (stream, length): (Stream, u64)| Box::pin(async move { table.write_zeroes(stream, length) }))?;
    define(streams, "splice", |table, (stream, source, length): (Stream, Source, u64)| {
        Box::pin(async move { table.splice(stream, source, length) })
    })?;
    define(streams, "blocking-write-and-flush", |table, (stream, data): (Stream, Vec<u8>)| {
        Box::pin(table.blocking_write_and_flush(stream, data))
    })?;
    define(streams, "blocking-write-zeroes-and-flush", |table, (stream, length): (Stream, u64)| {
        Box::pin(table.blocking_write_zeroes_and_flush(stream, length))
    })?;
    define(streams, "blocking-splice", |table, (stream, source, length): (Stream, Source, u64)| {
        Box::pin(table.blocking_splice(stream, source, length))
    })
}

fn define<A: Arguments, T: ComponentType + Lower + Send + 'static>(
    streams: &mut LinkerInstance<'_, HostState>,
    method: &str,
    write: for<'a> fn(&'a mut ResourceTable, A) -> Write<'a, T>,
) -> wasmtime::Result<()> {
    streams.func_wrap_async(&format!("[method]output-stream.{method}"), move |mut store: StoreContextMut<'_, HostState>, arguments: A| {
        Box::new(async move { write_in_order(store.data_mut(), arguments, write).await.map(|result| (result,)) })
    })
}

async fn write_in_order<A: Arguments, T>(
    host: &mut HostState,
    arguments: A,
    write: for<'a> fn(&'a mut ResourceTable, A) -> Write<'a, T>,
) -> wasmtime::Result<Result<T, streams::StreamError>> {
    let stream = arguments.stream();
    let kind = host.volume.as_ref().and_then(|mounted| mounted.streams.get(&stream).copied());
    if let (Some(StreamKind::Socket), Some(volume)) = (kind, host.volume.as_ref().map(|mounted| mounted.volume())) {
        volume.commit().await.map_err(SandboxError::from)?;
    }
    let mut result = write(&mut host.table, arguments).await;
    if kind == Some(StreamKind::File) && result.is_ok() {
        let writer = host.table.get_mut(&Stream::new_borrow(stream))?;
        writer.ready().await;
        result = writer.flush().and(result);
    }
    Ok(match result {
        Ok(result) => Ok(result),
        Err(error) => Err(host.table.convert_stream_error(error)?),
    })
}

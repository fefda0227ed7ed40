//! Links `wasi:io`. Replaces the destructors of streams.

use wasmtime::{
    StoreContextMut,
    component::{Linker, ResourceType},
};
use wasmtime_wasi_io::{
    bindings::wasi::io,
    streams::{DynInputStream, DynOutputStream},
};

use super::{Io, drop_resource::delete_resource};
use crate::capabilities::host_state::HostState;

/// The interface name that wasmtime links. A test verifies it.
pub(super) const STREAMS: &str = "wasi:io/streams@0.2.12";

pub(crate) fn link_wasi_02(linker: &mut Linker<HostState>) -> wasmtime::Result<()> {
    io::error::add_to_linker::<_, Io>(linker, HostState::table)?;
    io::poll::add_to_linker::<_, Io>(linker, HostState::table)?;
    io::streams::add_to_linker::<_, Io>(linker, HostState::table)?;
    linker.allow_shadowing(true);
    let mut streams = linker.instance(STREAMS)?;
    let input = ResourceType::host::<DynInputStream>();
    let output = ResourceType::host::<DynOutputStream>();
    streams.resource_async("input-stream", input, |store, dropped| Box::new(drop_input(store, dropped)))?;
    streams.resource_async("output-stream", output, |store, dropped| Box::new(drop_output(store, dropped)))?;
    linker.allow_shadowing(false);
    Ok(())
}

async fn drop_input(mut store: StoreContextMut<'_, HostState>, dropped: u32) -> wasmtime::Result<()> {
    let mut stream: DynInputStream = delete_resource(store.data_mut().table(), dropped)?;
    stream.cancel().await;
    Ok(())
}

async fn drop_output(mut store: StoreContextMut<'_, HostState>, dropped: u32) -> wasmtime::Result<()> {
    if let Some(mounted) = &mut store.data_mut().volume {
        mounted.streams.remove(&dropped);
    }
    let mut stream: DynOutputStream = delete_resource(store.data_mut().table(), dropped)?;
    stream.cancel().await;
    Ok(())
}

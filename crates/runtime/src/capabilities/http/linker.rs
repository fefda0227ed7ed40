//! Links `wasi:http`. Replaces the destructors of futures.

use wasmtime::component::{Linker, ResourceType};
use wasmtime_wasi_http::{
    WasiHttp,
    p2::{
        bindings::http::{outgoing_handler, types},
        body::HostFutureTrailers,
    },
    p3::bindings::http as wasi03,
};

use super::{Http, caller_trace, leniency, next, outgoing_call, progress_hooks};
use crate::capabilities::{host_state::HostState, io::drop_resource::delete_resource};

/// The WASI 0.2 interface name that wasmtime links. A test verifies it.
const HTTP_TYPES: &str = "wasi:http/types@0.2.12";

pub(crate) fn link_wasi_02(linker: &mut Linker<HostState>) -> wasmtime::Result<()> {
    types::add_to_linker::<_, WasiHttp>(linker, &types::LinkOptions::default(), HostState::http_for_guest)?;
    outgoing_handler::add_to_linker::<_, WasiHttp>(linker, HostState::http_for_guest)?;
    linker.allow_shadowing(true);
    caller_trace::link_wasi_02(linker)?;
    let mut instance = linker.instance(HTTP_TYPES)?;
    instance.resource("future-trailers", ResourceType::host::<HostFutureTrailers>(), |mut store, dropped| {
        delete_resource::<HostFutureTrailers>(store.data_mut().table(), dropped).map(drop)
    })?;
    outgoing_call::link_wasi_02(&mut instance)?;
    progress_hooks::link_wasi_02(&mut instance)?;
    leniency::link_wasi_02(&mut instance)?;
    linker.allow_shadowing(false);
    Ok(())
}

pub(crate) fn link_wasi_03(linker: &mut Linker<HostState>) -> wasmtime::Result<()> {
    wasi03::types::add_to_linker::<_, Http>(linker, HostState::http_for_guest)?;
    next::link_wasi_03(linker)?;
    caller_trace::link_wasi_03(linker)
}

//! Links `wasi:clocks`.

use wasmtime::component::Linker;
use wasmtime_wasi::{
    clocks::{HostMonotonicClock, MonotonicClock, WasiClocks, WasiClocksCtxView},
    p2::bindings::clocks::{monotonic_clock, wall_clock},
    p3::bindings::clocks as wasi03,
};

use crate::{capabilities::host_state::HostState, profile};

pub(crate) fn link_wasi_02(linker: &mut Linker<HostState>) -> wasmtime::Result<()> {
    wall_clock::add_to_linker::<_, WasiClocks>(linker, view)?;
    monotonic_clock::add_to_linker::<_, WasiClocks>(linker, view)?;
    link_resolution(linker, "wasi:clocks/monotonic-clock@0.2.12", "resolution")
}

pub(crate) fn link_wasi_03(linker: &mut Linker<HostState>) -> wasmtime::Result<()> {
    wasi03::types::add_to_linker::<_, WasiClocks>(linker, view)?;
    wasi03::system_clock::add_to_linker::<_, WasiClocks>(linker, view)?;
    wasi03::monotonic_clock::add_to_linker::<_, WasiClocks>(linker, view)?;
    link_resolution(linker, "wasi:clocks/monotonic-clock@0.3.0", "get-resolution")
}

/// During a profile, the resolution tells an interpreter when to sample itself. See `profile.rs`.
fn link_resolution(linker: &mut Linker<HostState>, interface: &str, function: &str) -> wasmtime::Result<()> {
    let actual = MonotonicClock::new().resolution();
    linker.allow_shadowing(true);
    linker
        .instance(interface)?
        .func_wrap(function, move |store, ()| Ok((store.data().log().take_samples_due().map_or(actual, profile::resolution_for),)))?;
    linker.allow_shadowing(false);
    Ok(())
}

fn view(host: &mut HostState) -> WasiClocksCtxView<'_> {
    WasiClocksCtxView { ctx: host.clocks.get_or_insert_default(), table: &mut host.table }
}

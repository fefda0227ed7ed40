//! Links `wasi:filesystem`.

use wasmtime::component::Linker;
use wasmtime_wasi::{
    filesystem::{WasiFilesystem, WasiFilesystemCtxView},
    p2::bindings::filesystem::{preopens, types},
    p3::bindings::filesystem as wasi03,
};

use super::descriptors::{View, WithVolume};
use crate::capabilities::host_state::HostState;

pub(crate) fn link_wasi_02(linker: &mut Linker<HostState>) -> wasmtime::Result<()> {
    preopens::add_to_linker::<_, WasiFilesystem>(linker, view)?;
    types::add_to_linker::<_, WasiFilesystem>(linker, view)
}

pub(crate) fn link_wasi_03(linker: &mut Linker<HostState>) -> wasmtime::Result<()> {
    wasi03::types::add_to_linker::<_, WasiFilesystem>(linker, view)?;
    wasi03::preopens::add_to_linker::<_, WasiFilesystem>(linker, view)
}

/// Replaces the functions of WASI 0.2. The linker must allow shadowing.
pub(crate) fn link_volume(linker: &mut Linker<HostState>) -> wasmtime::Result<()> {
    preopens::add_to_linker::<_, WithVolume>(linker, volume_view)?;
    types::add_to_linker::<_, WithVolume>(linker, volume_view)
}

fn volume_view(host: &mut HostState) -> View<'_> {
    View { files: WasiFilesystemCtxView { ctx: &mut host.filesystem, table: &mut host.table }, mounted: host.volume.as_deref_mut() }
}

fn view(host: &mut HostState) -> WasiFilesystemCtxView<'_> {
    WasiFilesystemCtxView { ctx: &mut host.filesystem, table: &mut host.table }
}

//! Links `wasi:filesystem`.

use wasmtime::component::Linker;
use wasmtime_wasi::{
    filesystem::{WasiFilesystem, WasiFilesystemCtxView},
    p2::bindings::filesystem::{preopens, types},
    p3::bindings::filesystem as wasi03,
};

use super::{SandboxFiles, descriptors::Descriptors, view::View};
use crate::capabilities::host_state::HostState;

pub(crate) fn link_wasi_02(linker: &mut Linker<HostState>) -> wasmtime::Result<()> {
    preopens::add_to_linker::<_, Descriptors>(linker, descriptors)?;
    types::add_to_linker::<_, Descriptors>(linker, descriptors)
}

pub(crate) fn link_wasi_03(linker: &mut Linker<HostState>) -> wasmtime::Result<()> {
    wasi03::types::add_to_linker::<_, WasiFilesystem>(linker, view)?;
    wasi03::preopens::add_to_linker::<_, WasiFilesystem>(linker, view)
}

fn descriptors(host: &mut HostState) -> View<'_> {
    let SandboxFiles { granted, refusals } = &mut host.filesystem;
    let files = WasiFilesystemCtxView { ctx: &mut granted.directories, table: &mut host.table };
    View { files, layout: &granted.layout, refusals, log: &host.log, mounted: host.volume.as_deref_mut() }
}

fn view(host: &mut HostState) -> WasiFilesystemCtxView<'_> {
    WasiFilesystemCtxView { ctx: &mut host.filesystem.granted.directories, table: &mut host.table }
}

//! Links the key-value interfaces.

use wasmtime::component::Linker;

use super::{spin, wasi};
use crate::capabilities::host_state::HostState;

pub(crate) fn link_wasi_02(linker: &mut Linker<HostState>) -> wasmtime::Result<()> {
    wasi::link_draft(linker)?;
    wasi::link_draft2(linker)?;
    spin::link_blocking(linker)
}

pub(crate) fn link_wasi_03(linker: &mut Linker<HostState>) -> wasmtime::Result<()> {
    spin::link_concurrent(linker)
}

/// Replaces Spin's form of `get-many` in `0.2.0-draft2` with that of the WASI repository: both have the same name.
pub(crate) fn link_upstream_batch(linker: &mut Linker<HostState>) -> wasmtime::Result<()> {
    linker.allow_shadowing(true);
    wasi::define_get_many_of_optional_pairs(&mut linker.instance(wasi::BATCH_DRAFT2)?)
}

//! Links `wasi:sockets`.

use wasmtime::component::Linker;
use wasmtime_wasi::{
    p2::bindings::sockets::{instance_network, network, tcp, udp},
    p3::bindings::sockets::types,
    sockets::WasiSockets,
};

use super::{
    memory, wasi02,
    wasi03::{self, view},
};
use crate::capabilities::host_state::HostState;

pub(crate) fn link_wasi_02(linker: &mut Linker<HostState>) -> wasmtime::Result<()> {
    instance_network::add_to_linker::<_, WasiSockets>(linker, view)?;
    network::add_to_linker::<_, WasiSockets>(linker, &network::LinkOptions::default(), view)?;
    tcp::add_to_linker::<_, WasiSockets>(linker, view)?;
    udp::add_to_linker::<_, WasiSockets>(linker, view)?;
    linker.allow_shadowing(true);
    memory::link(linker)?;
    linker.allow_shadowing(false);
    wasi02::link(linker)
}

pub(crate) fn link_wasi_03(linker: &mut Linker<HostState>) -> wasmtime::Result<()> {
    types::add_to_linker::<_, WasiSockets>(linker, view)?;
    linker.allow_shadowing(true);
    wasi03::link(linker)?;
    linker.allow_shadowing(false);
    Ok(())
}

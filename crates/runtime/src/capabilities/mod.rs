//! Host capabilities of guests, one directory each. A capability is linked once per engine, granted once per program
//! and built once per sandbox. To add one, add its directory, list it in [`host_state`] and link it here.

mod capability;
mod cli;
pub(crate) mod clocks;
mod config;
pub(crate) mod denial_log;
mod filesystem;
pub(crate) mod host_context;
pub(crate) mod host_state;
pub(crate) mod http;
mod io;
mod keyvalue;
mod logging;
mod random;
mod retained_memory;
mod sockets;
pub(crate) mod variants;

use wasmtime::component::Linker;

use self::host_state::HostState;

/// Links all capabilities for WASI 0.2. Other imports fail to link.
pub(crate) fn link(linker: &mut Linker<HostState>) -> wasmtime::Result<()> {
    io::linker::link_wasi_02(linker)?;
    cli::linker::link_wasi_02(linker)?;
    clocks::linker::link_wasi_02(linker)?;
    config::linker::link_wasi_02(linker)?;
    filesystem::linker::link_wasi_02(linker)?;
    http::linker::link_wasi_02(linker)?;
    keyvalue::linker::link_wasi_02(linker)?;
    logging::linker::link_wasi_02(linker)?;
    random::linker::link_wasi_02(linker)?;
    sockets::linker::link_wasi_02(linker)
}

/// Links all capabilities for WASI 0.3 and 0.2: language runtimes adopt new versions later than handlers do.
pub(crate) fn link_wasi_03(linker: &mut Linker<HostState>) -> wasmtime::Result<()> {
    link(linker)?;
    // `wasi:config` and `wasi:logging` are the same for both. WASI 0.3 has no `wasi:io`: its streams are part of the
    // component model.
    cli::linker::link_wasi_03(linker)?;
    clocks::linker::link_wasi_03(linker)?;
    config::linker::link_wasi_03(linker)?;
    filesystem::linker::link_wasi_03(linker)?;
    http::linker::link_wasi_03(linker)?;
    keyvalue::linker::link_wasi_03(linker)?;
    random::linker::link_wasi_03(linker)?;
    sockets::linker::link_wasi_03(linker)
}

/// A copy of `linker` whose streams know Volumes.
pub(crate) fn with_volume(linker: &Linker<HostState>) -> wasmtime::Result<Linker<HostState>> {
    let mut linker = linker.clone();
    linker.allow_shadowing(true);
    io::ordered_writes::link(&mut linker)?;
    linker.allow_shadowing(false);
    Ok(linker)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_wasi_02_and_03_in_one_linker() {
        let engine = wasmtime::Engine::new(wasmtime::Config::new().wasm_component_model_async(true)).unwrap();
        link_wasi_03(&mut Linker::new(&engine)).unwrap();
    }
}

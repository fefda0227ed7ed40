//! Turns the memory of a guest into a module whose instances map it copy-on-write. The memory holds secrets, so it never leaves this process.

use std::{
    fs::File,
    os::unix::fs::FileExt,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use rustix::fs::{MemfdFlags, SealFlags};
use wasmtime::{Module, component::InstancePre};

use super::obstacle::Obstacle;
use crate::{
    capabilities::host_state::HostState,
    component_metrics::ComponentMetrics,
    engine::{self, EngineKind, Threads},
    handler::Handler,
    node_memory::image_charge::ImageCharge,
};

/// Links a component with the given module in place of its image module.
pub(crate) type Relink = Box<dyn Fn(Module) -> wasmtime::Result<InstancePre<HostState>> + Send + Sync>;

/// A component that asks to be preloaded.
pub(crate) struct Preloadable {
    /// Linked with the image module of the artifact.
    pub(crate) plain: InstancePre<HostState>,
    pub(crate) kind: EngineKind,
    /// Its sandboxes run `wasi:cli/run` under `listen`, instead of the HTTP handler.
    pub(crate) has_port: bool,
    pub(crate) relink: Relink,
}

/// The memory of a program after its top level. Sandboxes may outlive it: each is charged for all the memory that it maps.
pub(super) struct Image {
    /// Starts sandboxes with this memory.
    pub(super) handler: Arc<Handler>,
    charge: ImageCharge,
    metrics: Arc<ComponentMetrics>,
}

impl Preloadable {
    /// The handler of sandboxes that start with these `pages`. Blocks.
    pub(super) fn with_memory(&self, pages: &[&[u8]]) -> Result<Handler, Obstacle> {
        let module = self.compile(pages).map_err(|error| {
            tracing::warn!(error = format!("{error:#}"), "cannot build the image of a program");
            Obstacle::BuildFailed
        })?;
        let linked = (self.relink)(module).map_err(|_| Obstacle::Malformed)?;
        let handler = if self.has_port { Handler::command(linked) } else { Handler::http(linked) };
        handler.map_err(|_| Obstacle::Malformed)
    }

    /// The compiler may run in this process, because the guest supplies only the content of a data segment.
    fn compile(&self, pages: &[&[u8]]) -> wasmtime::Result<Module> {
        let compiled = engine::compiling_engine(self.kind, Threads::One)?.precompile_module(&inspect::image::module(pages))?;
        let file = sealed_file(&compiled)?;
        // SAFETY: the file holds what the compiler has just returned, and its seals forbid any change.
        unsafe { Module::deserialize_open_file(self.plain.engine(), file) }
    }
}

/// A file in memory. Pages of zeros, such as an unused stack, stay holes.
fn sealed_file(content: &[u8]) -> std::io::Result<File> {
    static ZEROS: [u8; 4_096] = [0; 4_096];
    let file = File::from(rustix::fs::memfd_create("shoal-image", MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING)?);
    file.set_len(content.len() as u64)?;
    for (index, page) in content.chunks(ZEROS.len()).enumerate().filter(|(_, page)| **page != ZEROS) {
        file.write_all_at(page, (index * ZEROS.len()) as u64)?;
    }
    rustix::fs::fcntl_add_seals(&file, SealFlags::WRITE | SealFlags::GROW | SealFlags::SHRINK | SealFlags::SEAL)?;
    Ok(file)
}

impl Image {
    pub(super) fn new(handler: Handler, charge: ImageCharge, metrics: Arc<ComponentMetrics>) -> Self {
        metrics.image_bytes.fetch_add(charge.bytes(), Relaxed);
        Self { handler: Arc::new(handler), charge, metrics }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.charge.bytes()
    }
}

impl Drop for Image {
    fn drop(&mut self) {
        self.metrics.image_bytes.fetch_sub(self.bytes(), Relaxed);
    }
}

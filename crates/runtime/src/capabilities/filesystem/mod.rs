//! `wasi:filesystem`: the files of the manifest, read-only, under `/`, the mounts of a Volume, and `/dev/urandom`.

mod descriptors;
pub(super) mod linker;
pub(super) mod mounted;
mod random_device;
mod streams;

use std::io;

use wasmtime_wasi::{FsPerms, WasiCtx, filesystem::WasiFilesystemCtx};

use super::{capability::Capability, host_context::HostContext};
use crate::{error::OpenError, logs::SandboxLog, program_config::ProgramConfig};

pub(super) struct Filesystem;

#[derive(Clone)]
pub(super) struct Files {
    /// Opened once per program.
    directories: WasiFilesystemCtx,
    has_random_device: bool,
}

impl Capability for Filesystem {
    type Grant = Files;
    type State = Files;

    fn grant(config: &ProgramConfig, _: &HostContext) -> Result<Files, OpenError> {
        let mut builder = WasiCtx::builder();
        if let Some(path) = &config.files {
            let opened = builder.preopened_dir(path, "/", FsPerms::ReadOnly);
            opened.map_err(|error| OpenError::Files { path: path.clone(), source: io::Error::other(format!("{error:#}")) })?;
        }
        Ok(Files { directories: builder.build().filesystem().clone(), has_random_device: true })
    }

    fn build(grant: &Files, _: &SandboxLog) -> Files {
        grant.clone()
    }
}

impl Files {
    /// The language runtimes of Shoal have their own file system, and those of 0.5 would take the device for a mount.
    pub(super) fn hide_random_device(&mut self) {
        self.has_random_device = false;
    }
}

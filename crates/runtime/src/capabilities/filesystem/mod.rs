//! `wasi:filesystem`: the files of the manifest, read-only, under `/`, and the mounts of a Volume.

mod descriptors;
pub(super) mod linker;
pub(super) mod mounted;
mod streams;

use std::io;

use wasmtime_wasi::{FsPerms, WasiCtx, filesystem::WasiFilesystemCtx};

use super::{capability::Capability, host_context::HostContext};
use crate::{error::OpenError, logs::SandboxLog, program_config::ProgramConfig};

pub(super) struct Filesystem;

impl Capability for Filesystem {
    /// The directory, opened once per program.
    type Grant = WasiFilesystemCtx;
    type State = WasiFilesystemCtx;

    fn grant(config: &ProgramConfig, _: &HostContext) -> Result<WasiFilesystemCtx, OpenError> {
        let Some(path) = &config.files else { return Ok(WasiFilesystemCtx::default()) };
        let mut builder = WasiCtx::builder();
        let opened = builder.preopened_dir(path, "/", FsPerms::ReadOnly).map(|builder| builder.build());
        let mut context =
            opened.map_err(|error| OpenError::Files { path: path.clone(), source: io::Error::other(format!("{error:#}")) })?;
        Ok(context.filesystem().clone())
    }

    fn build(grant: &WasiFilesystemCtx, _: &SandboxLog) -> WasiFilesystemCtx {
        grant.clone()
    }
}

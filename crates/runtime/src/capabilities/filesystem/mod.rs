//! `wasi:filesystem`: the files of the manifest, read-only, under `/`, the mounts of a Volume above them, and `/dev/urandom`.

mod descriptors;
pub(super) mod linker;
pub(super) mod mounted;
mod overlay;
mod packaged;
mod random_device;
mod refusals;
mod streams;
mod view;

use std::{io, sync::Arc};

use wasmtime_wasi::{FsPerms, WasiCtx, filesystem::WasiFilesystemCtx};

use self::{
    packaged::Packaged,
    view::{Layout, Refusals},
};
use super::{capability::Capability, host_context::HostContext};
use crate::{error::OpenError, logs::SandboxLog, program_config::ProgramConfig};

pub(super) struct Filesystem;

#[derive(Clone)]
pub(super) struct Files {
    /// Opened once per program.
    directories: WasiFilesystemCtx,
    layout: Layout,
}

pub(super) struct SandboxFiles {
    granted: Files,
    refusals: Refusals,
}

impl Capability for Filesystem {
    type Grant = Files;
    type State = SandboxFiles;

    fn grant(config: &ProgramConfig, _: &HostContext) -> Result<Files, OpenError> {
        let mounts: Arc<[String]> = config.volume.iter().flat_map(|volume| volume.paths.values().cloned()).collect();
        let (mut builder, mut packaged) = (WasiCtx::builder(), Packaged::default());
        if let Some(path) = &config.files {
            let failed = |source| OpenError::Files { path: path.clone(), source };
            builder.preopened_dir(path, "/", FsPerms::ReadOnly).map_err(|error| failed(io::Error::other(format!("{error:#}"))))?;
            packaged = Packaged::read(path, &mounts).map_err(failed)?;
        }
        let layout = Layout { mounts, packaged: Arc::new(packaged), has_own_file_system: false };
        Ok(Files { directories: builder.build().filesystem().clone(), layout })
    }

    fn build(grant: &Files, _: &SandboxLog) -> SandboxFiles {
        SandboxFiles { granted: grant.clone(), refusals: Refusals::default() }
    }
}

impl Files {
    /// The language runtimes of Shoal log their refused writes themselves. The runtimes of 0.5 would take the random device for a mount.
    pub(super) fn expect_own_file_system(&mut self) {
        self.layout.has_own_file_system = true;
    }
}

//! What a call of `wasi:filesystem` 0.2 works on, and the kinds of descriptors in the resource table.

use std::{collections::HashMap, sync::Arc};

use volume::FileError;
use wasmtime::component::Resource;
use wasmtime_wasi::{
    filesystem::WasiFilesystemCtxView,
    p2::{
        FsResult,
        bindings::filesystem::types::{Descriptor, ErrorCode},
    },
};

use super::{
    mounted::{ErrorLog, MountedVolume, OpenFile},
    packaged::Packaged,
    random_device::RandomDevice,
};
use crate::logs::SandboxLog;

pub(super) struct View<'a> {
    pub(super) files: WasiFilesystemCtxView<'a>,
    pub(super) layout: &'a Layout,
    pub(super) refusals: &'a mut Refusals,
    pub(super) log: &'a SandboxLog,
    /// `None` without a Volume, and in a probe sandbox, which sees no mounts.
    pub(super) mounted: Option<&'a mut MountedVolume>,
}

pub(super) type Fd = Resource<Descriptor>;

/// Of one program.
#[derive(Clone)]
pub(super) struct Layout {
    /// The paths of the Volume in the guest.
    pub(super) mounts: Arc<[String]>,
    pub(super) packaged: Arc<Packaged>,
    pub(super) has_own_file_system: bool,
}

/// Of one sandbox.
#[derive(Default)]
pub(super) struct Refusals {
    /// The path of each open directory of `files`, by its index in the resource table. The root is the empty path.
    pub(super) directories: HashMap<u32, String>,
    pub(super) logged: Vec<String>,
}

impl<'a> View<'a> {
    /// wasmtime, for a descriptor that is not of a Volume. The random device supports only what its callers have handled before.
    pub(super) fn files_for(&mut self, fd: &Fd) -> FsResult<&mut WasiFilesystemCtxView<'a>> {
        if self.device(fd).is_some() { Err(ErrorCode::NotPermitted.into()) } else { Ok(&mut self.files) }
    }

    pub(super) fn device(&mut self, fd: &Fd) -> Option<RandomDevice> {
        self.files.table.get_any_mut(fd.rep()).ok()?.downcast_ref().copied()
    }

    /// Whether `path` below `fd` is the random device.
    pub(super) fn names_device(&mut self, fd: &Fd, path: &str) -> FsResult<bool> {
        match self.device(fd) {
            Some(_) if path != "." => Err(ErrorCode::NotDirectory.into()),
            device => Ok(device.is_some()),
        }
    }

    /// `None` unless the descriptor is of a Volume.
    pub(super) fn file(&mut self, fd: &Fd) -> Option<OpenFile> {
        self.files.table.get_any_mut(fd.rep()).ok()?.downcast_ref().cloned()
    }

    pub(super) fn mounted(&mut self) -> &mut MountedVolume {
        self.mounted.as_mut().expect("only a mount leads to a file of a Volume")
    }

    pub(super) fn errors(&mut self) -> ErrorLog {
        self.mounted().errors.clone()
    }

    pub(super) fn answer<T>(&mut self, result: Result<T, FileError>) -> FsResult<T> {
        result.map_err(|error| self.mounted().errors.for_call(error))
    }

    /// Stores `value` under a handle of wasmtime's type `T`.
    pub(super) fn push<T: 'static>(&mut self, value: impl Send + 'static) -> FsResult<Resource<T>> {
        Ok(Resource::new_own(self.files.table.push(value)?.rep()))
    }
}

pub(super) fn borrowed(fd: &Fd) -> Fd {
    Resource::new_borrow(fd.rep())
}

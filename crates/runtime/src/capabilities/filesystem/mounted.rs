//! The Volume of one sandbox, and its open files in the resource table.

use std::{collections::HashMap, io, time::SystemTime};

use volume::{FileError, Handle, Metadata, Volume};
use wasmtime_wasi::p2::{
    FsError,
    bindings::{
        clocks::wall_clock::Datetime,
        filesystem::types::{DescriptorFlags, DescriptorStat, DescriptorType, ErrorCode, MetadataHashValue},
    },
};
use wasmtime_wasi_io::streams::StreamError;

use super::packaged::GuestPath;
use crate::{capabilities::denial_log::DenialLog, error::SandboxError, logs::SandboxLog, volumes::turn::Turn};

/// The upper half of every metadata hash. The lower half is the inode number.
const HASH_UPPER: u64 = u64::from_be_bytes(*b"a Volume");

pub(crate) struct MountedVolume {
    pub(crate) turn: Turn,
    /// The output streams whose writes must be ordered, by their index in the resource table.
    pub(crate) streams: HashMap<u32, StreamKind>,
    pub(super) errors: ErrorLog,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum StreamKind {
    File,
    Socket,
}

/// A `descriptor` of a Volume.
#[derive(Clone)]
pub(super) struct OpenFile {
    pub(super) handle: Handle,
    pub(super) flags: DescriptorFlags,
    /// For a directory that `files` has. The Volume may lack it, so `handle` is then its mount.
    pub(super) merged: Option<GuestPath>,
}

/// Converts errors for the guest, and logs the remedy for a full Volume.
#[derive(Clone)]
pub(super) struct ErrorLog {
    name: model::id::Name,
    log: SandboxLog,
    denials: std::sync::Arc<DenialLog>,
}

impl MountedVolume {
    pub(crate) fn new(turn: Turn, log: &SandboxLog) -> Self {
        let errors = ErrorLog { name: turn.program.mounts.shared.name.clone(), log: log.clone(), denials: Default::default() };
        Self { turn, streams: HashMap::new(), errors }
    }

    pub(crate) fn volume(&self) -> &Volume {
        self.turn.program.volume()
    }
}

impl ErrorLog {
    pub(super) fn for_call(&self, error: FileError) -> FsError {
        self.errno(error).map_or_else(FsError::trap, FsError::from)
    }

    /// wasmtime finds the error code of a stream in an [`io::Error`].
    pub(super) fn for_stream(&self, error: FileError) -> StreamError {
        self.errno(error).map_or_else(|lost| StreamError::Trap(lost.into()), |error| StreamError::LastOperationFailed(error.into()))
    }

    /// A lost Volume ends the sandbox, because a program might take an error for a missing file.
    fn errno(&self, error: FileError) -> Result<io::Error, SandboxError> {
        let number = match error {
            FileError::Lost(loss) => return Err(loss.into()),
            FileError::NotFound => libc::ENOENT,
            FileError::Exists => libc::EEXIST,
            FileError::NotDirectory => libc::ENOTDIR,
            FileError::IsDirectory => libc::EISDIR,
            FileError::NotEmpty => libc::ENOTEMPTY,
            FileError::TooLarge => libc::EFBIG,
            FileError::NameTooLong => libc::ENAMETOOLONG,
            FileError::Invalid => libc::EINVAL,
            FileError::Escapes => libc::EPERM,
            FileError::NoSpace => {
                let name = &self.name;
                let line = || format!("E0432: the Volume `{name}` is full, or has 50,000 files; delete files, or raise its `maxBytes`");
                self.denials.log(&self.log, line);
                libc::ENOSPC
            }
        };
        Ok(io::Error::from_raw_os_error(number))
    }
}

impl OpenFile {
    /// The handle of a regular file that was opened with `flag`.
    pub(super) fn opened_for(self, flag: DescriptorFlags) -> Result<Handle, ErrorCode> {
        if self.handle.metadata().is_ok_and(|metadata| metadata.is_directory) {
            return Err(ErrorCode::IsDirectory);
        }
        if self.flags.contains(flag) { Ok(self.handle) } else { Err(ErrorCode::BadDescriptor) }
    }
}

pub(super) fn type_of(is_directory: bool) -> DescriptorType {
    if is_directory { DescriptorType::Directory } else { DescriptorType::RegularFile }
}

/// A Volume stores one time for each file.
pub(super) fn stat_of(metadata: Metadata) -> DescriptorStat {
    let since = metadata.modified.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let time = Some(Datetime { seconds: since.as_secs(), nanoseconds: since.subsec_nanos() });
    DescriptorStat {
        type_: type_of(metadata.is_directory),
        link_count: metadata.is_linked.into(),
        size: metadata.size,
        data_access_timestamp: time,
        data_modification_timestamp: time,
        status_change_timestamp: time,
    }
}

pub(super) fn hash_of(metadata: Metadata) -> MetadataHashValue {
    MetadataHashValue { lower: metadata.inode, upper: HASH_UPPER }
}

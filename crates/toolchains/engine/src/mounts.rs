//! The mounts of a Volume. Each function is a call of `wasi:filesystem`, so no write waits in a buffer.
//!
//! A path is relative to its descriptor and normalized. The empty path names the descriptor itself.

use rquickjs::convert::List;
use wasip2::{
    clocks::wall_clock::Datetime,
    filesystem::{
        preopens,
        types::{Descriptor, DescriptorFlags, DescriptorType, ErrorCode, NewTimestamp, OpenFlags, PathFlags},
    },
};

use crate::binding::{Bytes, Handle, Input, Object, Text, export};

/// The bits of a hash that a number of JavaScript can hold.
const INODE_MASK: u64 = (1 << 53) - 1;

/// Bounds the copy that the host makes of one read or write.
const TRANSFER_BYTES_MAX: usize = 1 << 20;

type File = Handle<Descriptor>;

pub fn install(host: &Object) {
    export!(host, mounts() {
        let mounts = preopens::get_directories().into_iter().filter(|(directory, _)| is_mount(directory));
        mounts.map(|(directory, path)| List((path, Handle::new(directory)))).collect::<Vec<_>>()
    });
    export!(host, fileOpen(mount: File, path: Text, creates: bool) {
        let how = if creates { OpenFlags::CREATE } else { OpenFlags::empty() };
        Handle::new(mount.open_at(PathFlags::empty(), &path.0, how, DescriptorFlags::READ | DescriptorFlags::WRITE).map_err(coded)?)
    });
    export!(host, fileRead(file: File, start: f64, length: f64) { Bytes(read(&file, start as u64, length as usize).map_err(coded)?) });
    export!(host, fileWrite(file: File, start: f64, bytes: Input) { write(&file, start as u64, &bytes).map_err(coded)? });
    export!(host, fileResize(file: File, size: f64) { file.set_size(size as u64).map_err(coded)? });
    export!(host, fileStatus(file: File, path: Text) { List(status(&file, &path.0).map_err(coded)?) });
    export!(host, fileSetTimes(file: File, path: Text, accessed_ms: f64, modified_ms: f64) {
        let (accessed, modified) = (timestamp(accessed_ms), timestamp(modified_ms));
        match path.0.as_str() {
            "" => file.set_times(accessed, modified).map_err(coded)?,
            path => file.set_times_at(PathFlags::empty(), path, accessed, modified).map_err(coded)?,
        }
    });
    export!(host, fileList(mount: File, path: Text) { list(&mount, &path.0).map_err(coded)? });
    export!(host, fileMakeDirectory(mount: File, path: Text) { mount.create_directory_at(&path.0).map_err(coded)? });
    export!(host, fileRemove(mount: File, path: Text, is_directory: bool) {
        if is_directory { mount.remove_directory_at(&path.0) } else { mount.unlink_file_at(&path.0) }.map_err(coded)?
    });
    export!(host, fileRename(mount: File, path: Text, new_mount: File, new_path: Text) {
        mount.rename_at(&path.0, &new_mount, &new_path.0).map_err(coded)?
    });
}

fn is_mount(preopened: &Descriptor) -> bool {
    preopened.get_flags().is_ok_and(|flags| flags.bits() & DescriptorFlags::MUTATE_DIRECTORY.bits() != 0)
}

fn read(file: &Descriptor, start: u64, length: usize) -> Result<Vec<u8>, ErrorCode> {
    let mut bytes = Vec::new();
    while bytes.len() < length {
        let wanted = (length - bytes.len()).min(TRANSFER_BYTES_MAX);
        let (piece, has_ended) = file.read(wanted as u64, start.saturating_add(bytes.len() as u64))?;
        bytes.extend_from_slice(&piece);
        if has_ended || piece.is_empty() {
            break;
        }
    }
    Ok(bytes)
}

fn write(file: &Descriptor, mut start: u64, mut bytes: &[u8]) -> Result<(), ErrorCode> {
    while !bytes.is_empty() {
        let written = file.write(&bytes[..bytes.len().min(TRANSFER_BYTES_MAX)], start)?;
        bytes = bytes.get(written as usize..).filter(|_| written > 0).ok_or(ErrorCode::Io)?;
        start += written;
    }
    Ok(())
}

/// Whether it is a directory, its size, the time of its last change in milliseconds, its inode number and its number of links.
fn status(file: &Descriptor, path: &str) -> Result<(bool, f64, f64, f64, f64), ErrorCode> {
    let (found, hash) = match path {
        "" => (file.stat()?, file.metadata_hash()?),
        _ => (file.stat_at(PathFlags::empty(), path)?, file.metadata_hash_at(PathFlags::empty(), path)?),
    };
    let modified_ms = found.data_modification_timestamp.map_or(0.0, |time| time.seconds as f64 * 1e3 + f64::from(time.nanoseconds) / 1e6);
    Ok((
        found.type_ == DescriptorType::Directory,
        found.size as f64,
        modified_ms,
        (hash.lower & INODE_MASK) as f64,
        found.link_count as f64,
    ))
}

fn list(mount: &Descriptor, path: &str) -> Result<Vec<String>, ErrorCode> {
    let opened =
        (!path.is_empty()).then(|| mount.open_at(PathFlags::empty(), path, OpenFlags::DIRECTORY, DescriptorFlags::READ)).transpose()?;
    let entries = opened.as_ref().unwrap_or(mount).read_directory()?;
    std::iter::from_fn(|| entries.read_directory_entry().transpose()).map(|entry| Ok(entry?.name)).collect()
}

fn timestamp(millis: f64) -> NewTimestamp {
    NewTimestamp::Timestamp(Datetime { seconds: (millis / 1e3) as u64, nanoseconds: (millis % 1e3 * 1e6) as u32 })
}

fn coded(error: ErrorCode) -> &'static str {
    match error {
        ErrorCode::Access | ErrorCode::NotPermitted => "EPERM: operation not permitted",
        ErrorCode::BadDescriptor => "EBADF: bad file descriptor",
        ErrorCode::Busy => "EBUSY: resource busy or locked",
        ErrorCode::CrossDevice => "EXDEV: cross-device link not permitted",
        ErrorCode::Exist => "EEXIST: file already exists",
        ErrorCode::FileTooLarge | ErrorCode::Overflow => "EFBIG: file too large",
        ErrorCode::IllegalByteSequence | ErrorCode::Invalid => "EINVAL: invalid argument",
        ErrorCode::InsufficientSpace | ErrorCode::Quota => "ENOSPC: no space left on device",
        ErrorCode::IsDirectory => "EISDIR: illegal operation on a directory",
        ErrorCode::NameTooLong => "ENAMETOOLONG: name too long",
        ErrorCode::NoEntry => "ENOENT: no such file or directory",
        ErrorCode::NotDirectory => "ENOTDIR: not a directory",
        ErrorCode::NotEmpty => "ENOTEMPTY: directory not empty",
        ErrorCode::ReadOnly => "EROFS: read-only file system",
        _ => "EIO: i/o error",
    }
}

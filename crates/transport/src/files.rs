//! Files with keys and certificates: atomic replacement, and mode 600 for private ones.

use std::{
    fs::File,
    io::{self, Read},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

const GROUP_AND_OTHERS: u32 = 0o077;

#[derive(Debug, thiserror::Error)]
pub enum FileError {
    #[error("cannot {attempt} {}", path.display())]
    Io { attempt: &'static str, path: PathBuf, source: io::Error },
    /// The mode grants access to group or others.
    #[error("other users can read {path}; make it private with: chmod 600 {path}", path = path.display())]
    InsecureMode { path: PathBuf },
    /// The file is too large for its purpose.
    #[error("{} has more than {max} bytes, too many for this file", path.display())]
    TooLarge { path: PathBuf, max: u64 },
}

/// Fails if group or others have access.
pub(crate) fn read_private(path: &Path, max: u64) -> Result<Vec<u8>, FileError> {
    let file = open(path)?;
    let mode = file.metadata().map_err(failed("read", path))?.permissions().mode();
    if mode & GROUP_AND_OTHERS != 0 {
        return Err(FileError::InsecureMode { path: path.to_owned() });
    }
    read_open(file, path, max)
}

pub(crate) fn read(path: &Path, max: u64) -> Result<Vec<u8>, FileError> {
    read_open(open(path)?, path, max)
}

/// Atomically replaces a file of mode 600.
pub(crate) fn write_private(path: &Path, bytes: &[u8]) -> Result<(), FileError> {
    atomic_file::write(path, bytes).map_err(failed("write", path))
}

pub(crate) fn pem(label: &str, der: &[u8]) -> String {
    let text = data_encoding::BASE64.encode(der);
    let mut block = format!("-----BEGIN {label}-----\n");
    for line in text.as_bytes().chunks(64) {
        block.push_str(&String::from_utf8_lossy(line));
        block.push('\n');
    }
    zeroize::Zeroize::zeroize(&mut { text });
    block + &format!("-----END {label}-----\n")
}

fn open(path: &Path) -> Result<File, FileError> {
    File::open(path).map_err(failed("read", path))
}

fn read_open(file: File, path: &Path, max: u64) -> Result<Vec<u8>, FileError> {
    let mut bytes = Vec::new();
    file.take(max + 1).read_to_end(&mut bytes).map_err(failed("read", path))?;
    if bytes.len() as u64 > max {
        return Err(FileError::TooLarge { path: path.to_owned(), max });
    }
    Ok(bytes)
}

fn failed(attempt: &'static str, path: &Path) -> impl FnOnce(io::Error) -> FileError {
    let path = path.to_owned();
    move |source| FileError::Io { attempt, path, source }
}

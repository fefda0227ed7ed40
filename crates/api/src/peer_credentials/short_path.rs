//! Paths for Unix sockets that exceed the kernel's limit.

use std::{
    io,
    os::fd::{AsRawFd, OwnedFd},
    path::{Path, PathBuf},
};

use rustix::fs::{Mode, OFlags};

/// Execute permission is enough to traverse a directory. Other systems have no local server, and no `/proc` for a long path to go through.
#[cfg(target_os = "linux")]
const TRAVERSE: OFlags = OFlags::PATH;
#[cfg(not(target_os = "linux"))]
const TRAVERSE: OFlags = OFlags::RDONLY;

/// The size of `sun_path` without the terminating zero (unix(7)).
const SOCKET_PATH_BYTES_MAX: usize = 107;

/// A short path to a socket with a path of any length.
#[derive(Debug)]
pub struct ShortPath {
    path: PathBuf,
    /// The path goes through this descriptor.
    _directory: Option<OwnedFd>,
}

impl ShortPath {
    /// A path to `socket`. Its directory must exist.
    ///
    /// # Errors
    /// The directory cannot be opened.
    pub fn of(socket: &Path) -> io::Result<Self> {
        if socket.as_os_str().len() <= SOCKET_PATH_BYTES_MAX {
            return Ok(Self { path: socket.to_owned(), _directory: None });
        }
        let (Some(directory), Some(name)) = (socket.parent(), socket.file_name()) else { return Err(io::ErrorKind::InvalidInput.into()) };
        let directory = rustix::fs::open(directory, TRAVERSE | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
        let path = Path::new("/proc/self/fd").join(directory.as_raw_fd().to_string()).join(name);
        Ok(Self { path, _directory: Some(directory) })
    }

    /// Valid as long as this value.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

#[cfg(test)]
mod tests {
    use std::{
        fs,
        os::unix::net::{UnixListener, UnixStream},
    };

    use super::*;

    #[test]
    fn binds_and_connects_long_socket_paths() {
        let directory = tempfile::tempdir().expect("a directory");
        for length in [1, 60, 90, 100, 200] {
            let deep = directory.path().join("d".repeat(length));
            fs::create_dir(&deep).expect("made");
            let socket = deep.join("api.sock");
            assert_eq!(
                ShortPath::of(&socket).map(|short| UnixStream::connect(short.path()).is_ok()).ok(),
                Some(false),
                "it is not there yet"
            );
            let _listener = UnixListener::bind(ShortPath::of(&socket).expect("a directory").path()).expect("bound");
            UnixStream::connect(ShortPath::of(&socket).expect("a directory").path()).expect("reached");
        }
    }
}

//! The storage interface of snapshots: files that are either complete or absent.

use std::io::{self, Read, Seek, Write};

pub trait SnapshotReader: Read + Seek + Send {}

impl<T: Read + Seek + Send> SnapshotReader for T {}

/// Stores named files. Called from any thread.
pub trait SnapshotStore: Send + Sync + 'static {
    /// Published files, unordered.
    fn names(&self) -> io::Result<Vec<String>>;

    fn open(&self, name: &str) -> io::Result<Box<dyn SnapshotReader>>;

    /// Creates an unpublished file. Dropping the writer removes it.
    fn create(&self) -> io::Result<Box<dyn SnapshotWriter>>;

    /// Free bytes of the disk above its reserve.
    fn spare_bytes(&self) -> io::Result<u64>;

    /// Removes a published file. No error if it is missing.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Keeps a damaged file for analysis, under a name that [`Self::names`] does not return.
    fn quarantine(&self, name: &str) -> io::Result<()>;
}

pub trait SnapshotWriter: Write + Send {
    /// Reads the bytes written so far.
    fn read(&mut self) -> io::Result<Box<dyn SnapshotReader>>;

    /// Syncs the file and renames it to `name`, replacing an existing one.
    fn publish(self: Box<Self>, name: &str) -> io::Result<()>;
}

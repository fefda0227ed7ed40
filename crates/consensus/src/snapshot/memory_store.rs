//! Snapshots in memory, for tests and simulation. A simulated crash removes everything that was not published and
//! synced.

use std::{
    collections::BTreeMap,
    io::{self, Cursor, Write},
    sync::Arc,
};

use antidote::Mutex;

use super::store::{SnapshotReader, SnapshotStore, SnapshotWriter};

/// Outlives the members that use it. Clones share the files.
#[derive(Clone, Default)]
pub struct MemorySnapshotStore(Arc<Mutex<Files>>);

#[derive(Default)]
struct Files {
    visible: BTreeMap<String, Arc<[u8]>>,
    /// The files that survive a crash.
    flushed: BTreeMap<String, Arc<[u8]>>,
    publishes_before_flush: bool,
    /// Bytes for all files; `None` is unlimited.
    capacity: Option<u64>,
    /// Bytes of unpublished files.
    unpublished: u64,
}

impl MemorySnapshotStore {
    pub fn new() -> Self {
        Self::default()
    }

    /// An incorrect store that publishes files before they are synced; a later publication syncs them.
    pub fn publishing_before_flush() -> Self {
        Self(Arc::new(Mutex::new(Files { publishes_before_flush: true, ..Files::default() })))
    }

    /// Simulates a disk with `bytes` above its reserve.
    pub fn set_capacity(&self, bytes: u64) {
        self.0.lock().capacity = Some(bytes);
    }

    /// Simulates a power cut: reverts unsynced publications and removals.
    pub fn crash(&self) {
        let mut files = self.0.lock();
        files.visible = files.flushed.clone();
    }

    /// Flips the bits `mask` of byte `at` in the file `name`. No effect beyond the end.
    pub fn damage(&self, name: &str, at: usize, mask: u8) {
        let mut files = self.0.lock();
        let Some(mut bytes) = files.visible.get(name).map(|file| file.to_vec()) else { return };
        if let Some(byte) = bytes.get_mut(at) {
            *byte ^= mask;
        }
        files.flushed.insert(name.to_owned(), bytes.clone().into());
        files.visible.insert(name.to_owned(), bytes.into());
    }
}

impl SnapshotStore for MemorySnapshotStore {
    fn names(&self) -> io::Result<Vec<String>> {
        Ok(self.0.lock().visible.keys().cloned().collect())
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn SnapshotReader>> {
        let file = self.0.lock().visible.get(name).cloned().ok_or(io::ErrorKind::NotFound)?;
        Ok(Box::new(Cursor::new(file)))
    }

    fn create(&self) -> io::Result<Box<dyn SnapshotWriter>> {
        Ok(Box::new(MemorySnapshotWriter { store: self.clone(), bytes: Vec::new() }))
    }

    fn spare_bytes(&self) -> io::Result<u64> {
        let files = self.0.lock();
        let used = files.unpublished + files.visible.values().map(|file| file.len() as u64).sum::<u64>();
        Ok(files.capacity.map_or(u64::MAX, |capacity| capacity.saturating_sub(used)))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.0.lock().visible.remove(name);
        Ok(())
    }

    fn quarantine(&self, name: &str) -> io::Result<()> {
        self.remove(name)
    }
}

struct MemorySnapshotWriter {
    store: MemorySnapshotStore,
    bytes: Vec<u8>,
}

impl Write for MemorySnapshotWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.bytes.extend_from_slice(bytes);
        self.store.0.lock().unpublished += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for MemorySnapshotWriter {
    fn drop(&mut self) {
        self.store.0.lock().unpublished -= self.bytes.len() as u64;
    }
}

impl SnapshotWriter for MemorySnapshotWriter {
    fn read(&mut self) -> io::Result<Box<dyn SnapshotReader>> {
        Ok(Box::new(Cursor::new(self.bytes.clone())))
    }

    fn publish(self: Box<Self>, name: &str) -> io::Result<()> {
        let mut files = self.store.0.lock();
        if files.publishes_before_flush {
            files.flushed = files.visible.clone();
        }
        files.visible.insert(name.to_owned(), self.bytes.as_slice().into());
        if !files.publishes_before_flush {
            // Syncing the directory also persists earlier removals.
            files.flushed = files.visible.clone();
        }
        drop(files);
        Ok(())
    }
}

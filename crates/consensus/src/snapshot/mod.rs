//! The snapshots of a member: write, verify, read, remove old ones.

mod disk_store;
pub(crate) mod format;
mod memory_store;
mod store;

use std::{
    io::{self, Write},
    sync::Arc,
};

use tokio::sync::watch;

pub use self::{
    disk_store::DiskSnapshotStore,
    format::{SnapshotError, SnapshotMeta, read_snapshot, write_snapshot},
    memory_store::MemorySnapshotStore,
    store::{SnapshotReader, SnapshotStore, SnapshotWriter},
};
use crate::{
    any_machine::{AnyMachine, Restore},
    errors::OpenError,
    limits::SNAPSHOTS_KEPT,
    log::LogId,
    machine::StateMachine,
};

/// Clones share the store.
#[derive(Clone)]
pub(crate) struct Snapshots {
    store: Arc<dyn SnapshotStore>,
    /// Spare bytes of the disk below which older snapshots give way, so that the log can grow meanwhile.
    headroom_bytes: u64,
    /// The last entry that no kept snapshot needs; 0 if unknown.
    purgeable: watch::Sender<u64>,
    /// Has a receiver for each snapshot that another member is receiving.
    transfers: watch::Sender<()>,
}

/// A new snapshot file that stays out of the reserve of its disk.
struct ReservingWriter {
    snapshots: Snapshots,
    file: Box<dyn SnapshotWriter>,
}

const SUFFIX: &str = ".snapshot";

impl Snapshots {
    pub(crate) fn new(store: Arc<dyn SnapshotStore>) -> Self {
        Self { store, headroom_bytes: 0, purgeable: watch::Sender::new(0), transfers: watch::Sender::new(()) }
    }

    pub(crate) fn with_headroom(self, headroom_bytes: u64) -> Self {
        Self { headroom_bytes, ..self }
    }

    /// Writes a snapshot, removes old ones, and returns its name.
    pub(crate) fn save(&self, meta: &SnapshotMeta, machine: &dyn AnyMachine) -> io::Result<String> {
        // A write that fails at the reserve would stop the log meanwhile. Measuring encodes the whole state.
        if self.is_short_of(machine.estimated_bytes())? {
            self.make_room(format::measure(machine))?;
        }
        let mut writer = self.create()?;
        format::write_any(meta, machine, &mut writer)?;
        self.publish(meta, writer)
    }

    /// Creates an unpublished file. Its writes fail with `StorageFull` where the reserve of the disk begins.
    pub(crate) fn create(&self) -> io::Result<Box<dyn SnapshotWriter>> {
        Ok(Box::new(ReservingWriter { snapshots: self.clone(), file: self.store.create()? }))
    }

    /// Whether `bytes` more would leave less than the headroom.
    pub(crate) fn is_short_of(&self, bytes: u64) -> io::Result<bool> {
        Ok(self.store.spare_bytes()? < bytes.saturating_add(self.headroom_bytes))
    }

    /// If the disk is short of `bytes`, gives up all but the newest snapshot, and the log behind that one.
    ///
    /// # Errors
    /// `StorageFull` if they still do not fit. They may once the log is purged.
    pub(crate) fn make_room(&self, bytes: u64) -> io::Result<()> {
        if !self.is_short_of(bytes)? {
            return Ok(());
        }
        if let Some((newest, older)) = self.names()?.split_last() {
            for name in older {
                tracing::warn!(snapshot = name, "the disk is nearly full: removing the older snapshot");
                self.store.remove(name)?;
            }
            self.allow_purge(index_of(newest).unwrap_or(0));
        }
        match self.store.spare_bytes()? {
            spare if spare < bytes => Err(io::Error::new(
                io::ErrorKind::StorageFull,
                format!("a snapshot needs at least {} MiB more than the disk has above its reserve", (bytes - spare).div_ceil(1 << 20)),
            )),
            _ => Ok(()),
        }
    }

    /// Notes that no kept snapshot needs the entries up to `index`.
    pub(crate) fn allow_purge(&self, index: u64) {
        self.purgeable.send_if_modified(|before| {
            let grows = index > *before;
            *before = index.max(*before);
            grows
        });
    }

    pub(crate) fn purgeable(&self) -> watch::Receiver<u64> {
        self.purgeable.subscribe()
    }

    /// [`Self::is_sending`] holds until the result is dropped.
    pub(crate) fn mark_sending(&self) -> watch::Receiver<()> {
        self.transfers.subscribe()
    }

    pub(crate) fn is_sending(&self) -> bool {
        self.transfers.receiver_count() > 0
    }

    /// Publishes a verified file, then removes old snapshots.
    pub(crate) fn publish(&self, meta: &SnapshotMeta, writer: Box<dyn SnapshotWriter>) -> io::Result<String> {
        let name = name_of(meta.last);
        writer.publish(&name)?;
        let names = self.names()?;
        for old in names.iter().rev().skip(SNAPSHOTS_KEPT) {
            self.store.remove(old)?;
        }
        Ok(name)
    }

    /// The newest intact snapshot with its state. Corrupt ones are quarantined. A snapshot of another version is an
    /// error and stays in place for that version: the log may not reach back far enough without it.
    pub(crate) fn newest<T>(&self, restore: Restore<T>) -> Result<Option<(SnapshotMeta, T, String)>, OpenError> {
        let failed = |source| OpenError::Snapshots { source };
        for name in self.names().map_err(failed)?.into_iter().rev() {
            let mut file = self.store.open(&name).map_err(failed)?;
            match format::read_with(&mut file, restore) {
                Ok((meta, machine)) => return Ok(Some((meta, machine, name))),
                Err(error) if error.is_corruption() => {
                    tracing::error!(snapshot = name, error = %chain(&error), "a snapshot is damaged; trying the previous one");
                    self.store.quarantine(&name).map_err(failed)?;
                }
                Err(SnapshotError::Read { source }) => return Err(failed(source)),
                Err(source) => return Err(OpenError::Version { snapshot: name, source }),
            }
        }
        Ok(None)
    }

    /// Quarantines the snapshots after entry `upto`, if an earlier snapshot, or none, and a log purged up to `purged`
    /// can restore their state. Returns whether they can.
    pub(crate) fn roll_back<M: StateMachine>(&self, upto: u64, purged: Option<u64>) -> io::Result<bool> {
        let names = self.names()?;
        let next = format!("{:020}", upto + 1);
        let (before, after) = names.split_at(names.partition_point(|name| *name < next));
        let mut begins = None;
        for name in before.iter().rev() {
            if let Ok((meta, _)) = read_snapshot::<M>(self.store.open(name)?) {
                begins = Some(meta.last.index);
                break;
            }
        }
        let reaches = purged.is_none_or(|purged| begins.is_some_and(|begins| begins >= purged));
        if reaches {
            // Newest first, so that an interruption leaves no gap.
            after.iter().rev().try_for_each(|name| self.store.quarantine(name))?;
        }
        Ok(reaches)
    }

    pub(crate) fn remove_all_but(&self, kept: &str) -> io::Result<()> {
        self.names()?.iter().filter(|name| *name != kept).try_for_each(|name| self.store.remove(name))
    }

    pub(crate) fn open(&self, name: &str) -> io::Result<Box<dyn SnapshotReader>> {
        self.store.open(name)
    }

    /// The last entry of the newest snapshot, by its name.
    pub(crate) fn newest_index(&self) -> io::Result<Option<u64>> {
        Ok(self.names()?.last().and_then(|name| index_of(name)))
    }

    /// Published snapshots, oldest first.
    fn names(&self) -> io::Result<Vec<String>> {
        let mut names = self.store.names()?;
        names.retain(|name| name.ends_with(SUFFIX));
        names.sort();
        Ok(names)
    }
}

impl Write for ReservingWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.snapshots.make_room(bytes.len() as u64)?;
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl SnapshotWriter for ReservingWriter {
    fn read(&mut self) -> io::Result<Box<dyn SnapshotReader>> {
        self.file.read()
    }

    fn publish(self: Box<Self>, name: &str) -> io::Result<()> {
        self.file.publish(name)
    }
}

/// Names sort by index.
fn name_of(last: LogId) -> String {
    format!("{:020}-{:020}{SUFFIX}", last.index, last.term)
}

fn index_of(name: &str) -> Option<u64> {
    name.split_once('-')?.0.parse().ok()
}

fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(error) = source {
        text.push_str(": ");
        text.push_str(&error.to_string());
        source = error.source();
    }
    text
}

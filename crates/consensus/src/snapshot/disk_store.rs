//! Snapshots in a directory. A file is synced before it gets its name.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering},
};

use super::store::{SnapshotReader, SnapshotStore, SnapshotWriter};

pub struct DiskSnapshotStore {
    directory: PathBuf,
    created_files: AtomicU64,
    /// Bytes of the disk that snapshots leave free.
    reserve_bytes: u64,
}

const UNFINISHED: &str = "part";
const DAMAGED: &str = "damaged";

impl DiskSnapshotStore {
    /// Opens `directory` and creates it if necessary. Removes unfinished files of an earlier process.
    pub fn open(directory: &Path) -> io::Result<Self> {
        fs::create_dir_all(directory)?;
        for entry in fs::read_dir(directory)? {
            let path = entry?.path();
            if path.extension().is_some_and(|extension| extension == UNFINISHED) {
                fs::remove_file(path)?;
            }
        }
        Ok(Self { directory: directory.to_owned(), created_files: AtomicU64::new(0), reserve_bytes: 0 })
    }

    pub(crate) fn keeping_free(self, reserve_bytes: u64) -> Self {
        Self { reserve_bytes, ..self }
    }
}

impl SnapshotStore for DiskSnapshotStore {
    fn names(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.directory)? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            if !name.ends_with(UNFINISHED) && !name.ends_with(DAMAGED) {
                names.push(name);
            }
        }
        Ok(names)
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn SnapshotReader>> {
        Ok(Box::new(File::open(self.directory.join(name))?))
    }

    fn create(&self) -> io::Result<Box<dyn SnapshotWriter>> {
        let number = self.created_files.fetch_add(1, Ordering::Relaxed);
        let path = self.directory.join(format!("{number}.{UNFINISHED}"));
        let file = File::options().write(true).create(true).truncate(true).open(&path)?;
        Ok(Box::new(DiskSnapshotWriter { file, path, directory: self.directory.clone() }))
    }

    fn spare_bytes(&self) -> io::Result<u64> {
        let disk = rustix::fs::statvfs(&self.directory)?;
        Ok(disk.f_bavail.saturating_mul(disk.f_frsize).saturating_sub(self.reserve_bytes))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        match fs::remove_file(self.directory.join(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    fn quarantine(&self, name: &str) -> io::Result<()> {
        fs::rename(self.directory.join(name), self.directory.join(format!("{name}.{DAMAGED}")))?;
        sync_directory(&self.directory)
    }
}

struct DiskSnapshotWriter {
    file: File,
    path: PathBuf,
    directory: PathBuf,
}

impl Write for DiskSnapshotWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl SnapshotWriter for DiskSnapshotWriter {
    fn read(&mut self) -> io::Result<Box<dyn SnapshotReader>> {
        Ok(Box::new(File::open(&self.path)?))
    }

    fn publish(self: Box<Self>, name: &str) -> io::Result<()> {
        self.file.sync_all()?;
        fs::rename(&self.path, self.directory.join(name))?;
        sync_directory(&self.directory)
    }
}

impl Drop for DiskSnapshotWriter {
    fn drop(&mut self) {
        // Fails after a rename. Leftover files are removed when the store is opened.
        let _ = fs::remove_file(&self.path);
    }
}

fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;

    /// The files of a directory, by name.
    fn files(directory: &Path) -> Vec<String> {
        let entries = fs::read_dir(directory).expect("a directory");
        let mut names: Vec<String> = entries.map(|entry| entry.expect("an entry").file_name().to_string_lossy().into_owned()).collect();
        names.sort();
        names
    }

    fn writer(store: &DiskSnapshotStore, text: &str) -> Box<dyn SnapshotWriter> {
        let mut writer = store.create().expect("a draft");
        writer.write_all(text.as_bytes()).expect("written");
        writer
    }

    fn text(store: &DiskSnapshotStore, name: &str) -> String {
        let mut text = String::new();
        SnapshotStore::open(store, name).expect("published").read_to_string(&mut text).expect("text");
        text
    }

    #[test]
    fn failed_publish_keeps_earlier_snapshots() {
        let directory = tempfile::tempdir().expect("a directory");
        let store = DiskSnapshotStore::open(directory.path()).expect("opens");
        writer(&store, "first").publish("1-9").expect("published");
        // A directory blocks the name.
        fs::create_dir(directory.path().join("1-18")).expect("in the way");
        writer(&store, "second").publish("1-18").expect_err("the name is taken");
        fs::remove_dir(directory.path().join("1-18")).expect("out of the way");
        assert_eq!((files(directory.path()), text(&store, "1-9")), (vec!["1-9".to_owned()], "first".to_owned()));
        writer(&store, "second").publish("1-18").expect("the next try");
        assert_eq!(text(&store, "1-18"), "second");
    }

    #[test]
    fn removes_unfinished_snapshots_on_open() {
        let directory = tempfile::tempdir().expect("a directory");
        let store = DiskSnapshotStore::open(directory.path()).expect("opens");
        writer(&store, "whole").publish("1-9").expect("published");
        writer(&store, "torn").publish("1-18").expect("published");
        store.quarantine("1-18").expect("set aside");
        // A killed process does not run destructors.
        std::mem::forget(writer(&store, "all of it"));
        std::mem::forget(writer(&store, "half"));
        assert_eq!(files(directory.path()).iter().filter(|name| name.ends_with(".part")).count(), 2);
        assert_eq!(store.names().expect("names"), ["1-9"], "unfinished files are not listed");

        let store = DiskSnapshotStore::open(directory.path()).expect("opens again");
        assert_eq!(files(directory.path()), ["1-18.damaged", "1-9"]);
        assert_eq!((store.names().expect("names"), text(&store, "1-9")), (vec!["1-9".to_owned()], "whole".to_owned()));
        writer(&store, "next").publish("1-18").expect("published");
        assert_eq!(text(&store, "1-18"), "next", "file numbers restart");
    }
}

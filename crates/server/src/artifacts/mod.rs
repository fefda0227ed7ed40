//! Stores artifacts on disk by digest.
//!
//! An artifact is written to a temporary file, verified, flushed and renamed, so that a file name always matches its content. Unreferenced
//! artifacts are deleted when the store is full. Start with [`ArtifactStore`].

pub mod limits;
mod upload;

use std::{
    collections::HashMap,
    fs, io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::{Duration, SystemTime},
};

use antidote::Mutex;
use bytes::Bytes;
use futures_util::Stream;
use inspect::{InspectError, Inspection};
use model::id::Digest;
use tokio::{sync::Semaphore, time::timeout};

pub use crate::artifacts::upload::{DISK_HELP, UploadError};
use crate::artifacts::{
    limits::{ARTIFACT_GRACE, ARTIFACTS_MAX, INSPECTIONS_CACHED_MAX, METADATA_WAIT_MAX, UPLOAD_MAX, UPLOADS_MAX},
    upload::{TemporaryFile, receive, unless_stalled},
};

#[derive(Debug)]
pub struct ArtifactStore {
    directory: PathBuf,
    limits: StoreLimits,
    bytes: AtomicU64,
    count: AtomicUsize,
    /// Held while an artifact is deleted or touched, so that one that was just touched is not deleted.
    removing: Arc<Mutex<()>>,
    /// One permit, so that a frozen file system blocks one thread only.
    touching: Arc<Semaphore>,
    uploads: Semaphore,
    next_upload: AtomicU64,
    inspections: Mutex<HashMap<Digest, Arc<Result<Inspection, InspectError>>>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoreLimits {
    /// Bytes above which unreferenced artifacts are deleted.
    pub bytes: u64,
    /// Artifacts above which unreferenced ones are deleted.
    pub count: usize,
    /// How long an artifact is kept after its last use.
    pub grace: Duration,
}

impl StoreLimits {
    /// The default limits with another number of bytes.
    pub fn with_bytes(bytes: u64) -> Self {
        Self { bytes, count: ARTIFACTS_MAX, grace: ARTIFACT_GRACE }
    }
}

impl ArtifactStore {
    /// Opens the store under `directory` and deletes partial uploads of an earlier process.
    ///
    /// # Errors
    /// The directory cannot be created or read.
    pub fn open(directory: &Path, limits: StoreLimits) -> io::Result<Self> {
        let temporary = directory.join("tmp");
        fs::create_dir_all(&temporary)?;
        for leftover in fs::read_dir(&temporary)? {
            fs::remove_file(leftover?.path())?;
        }
        let stored = list_artifacts(directory)?;
        Ok(Self {
            directory: directory.to_owned(),
            limits,
            bytes: AtomicU64::new(stored.iter().map(|artifact| artifact.bytes).sum()),
            count: AtomicUsize::new(stored.len()),
            removing: Arc::default(),
            touching: Arc::new(Semaphore::new(1)),
            uploads: Semaphore::new(UPLOADS_MAX),
            next_upload: AtomicU64::new(1),
            inspections: Mutex::default(),
        })
    }

    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Whether a limit is reached.
    pub fn is_full(&self) -> bool {
        self.bytes() >= self.limits.bytes || self.count.load(Ordering::Relaxed) >= self.limits.count
    }

    /// Marks `digest` as used and returns whether it is stored. It is then kept for the grace period, so that an apply finds it.
    pub async fn touch(&self, digest: &Digest) -> bool {
        if self.size(digest).is_none() {
            return false;
        }
        let (path, removing) = (self.path(digest), self.removing.clone());
        let touch = async {
            let permit = self.touching.clone().acquire_owned().await;
            let set_time = move || {
                let _permit = permit;
                let _removing = removing.lock();
                fs::File::open(path)?.set_modified(SystemTime::now())
            };
            tokio::task::spawn_blocking(set_time).await
        };
        // If the time cannot be set, the remaining grace period applies.
        let _ = timeout(METADATA_WAIT_MAX, touch).await;
        self.size(digest).is_some()
    }

    /// Checks that an artifact of `bytes` leaves the reserve of the log free: a log that runs out of space stops the control plane.
    ///
    /// # Errors
    /// It does not.
    pub fn check_space(&self, bytes: u64) -> io::Result<()> {
        let needed = bytes.saturating_add(consensus::limits::FREE_BYTES_MIN);
        let Some(free) = procfs::free_disk_bytes(&self.directory).filter(|free| *free < needed) else { return Ok(()) };
        let message = format!("it needs {} MiB of free space and has {} MiB", needed.div_ceil(1 << 20), free >> 20);
        Err(io::Error::new(io::ErrorKind::StorageFull, message))
    }

    /// Deletes unreferenced artifacts whose grace period is over, the oldest first, until the store is below its limits. Returns how many
    /// were deleted. A crash in between leaves complete files only. Blocks while it reads the directory.
    ///
    /// # Errors
    /// The directory cannot be read, or a file cannot be deleted.
    pub fn sweep(&self, is_referenced: impl Fn(&Digest) -> bool, now: SystemTime) -> io::Result<usize> {
        if !self.is_full() {
            return Ok(0);
        }
        let is_old = |last_used: SystemTime| now.duration_since(last_used).is_ok_and(|age| age >= self.limits.grace);
        let mut unneeded = list_artifacts(&self.directory)?;
        unneeded.retain(|artifact| is_old(artifact.last_used) && !is_referenced(&artifact.digest));
        unneeded.sort_by_key(|artifact| artifact.last_used);
        let mut removed = 0;
        for artifact in unneeded {
            if !self.is_full() {
                break;
            }
            let _removing = self.removing.lock();
            // It may have been used since the directory was read.
            let last_used = fs::metadata(self.path(&artifact.digest)).and_then(|metadata| metadata.modified());
            if !last_used.is_ok_and(is_old) {
                continue;
            }
            fs::remove_file(self.path(&artifact.digest))?;
            self.inspections.lock().remove(&artifact.digest);
            self.bytes.fetch_sub(artifact.bytes, Ordering::Relaxed);
            self.count.fetch_sub(1, Ordering::Relaxed);
            removed += 1;
        }
        Ok(removed)
    }

    pub fn path(&self, digest: &Digest) -> PathBuf {
        self.directory.join(format!("{}.wasm", digest.hex()))
    }

    /// The size of `digest`; `None` if it is not stored.
    pub fn size(&self, digest: &Digest) -> Option<u64> {
        fs::metadata(self.path(digest)).ok().map(|metadata| metadata.len())
    }

    /// The cached inspection of `digest`; `None` if it is not stored. Marks it as used, like [`Self::touch`].
    ///
    /// # Errors
    /// The file cannot be read.
    pub async fn inspection(&self, digest: &Digest) -> io::Result<Option<Arc<Result<Inspection, InspectError>>>> {
        if !self.touch(digest).await {
            return Ok(None);
        }
        if let Some(known) = self.inspections.lock().get(digest) {
            return Ok(Some(known.clone()));
        }
        let path = self.path(digest);
        let read = tokio::task::spawn_blocking(move || match fs::read(path) {
            Ok(bytes) => Ok(Some(Arc::new(inspect::inspect(&bytes)))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        });
        let Some(inspection) = read.await.map_err(io::Error::other)?? else { return Ok(None) };
        let mut known = self.inspections.lock();
        if known.len() >= INSPECTIONS_CACHED_MAX {
            known.clear();
        }
        known.insert(*digest, inspection.clone());
        Ok(Some(inspection))
    }

    /// Stores an upload. After `Ok` the bytes are on disk under their digest.
    ///
    /// # Errors
    /// Nothing was stored.
    pub async fn store<E>(&self, digest: &Digest, pieces: impl Stream<Item = Result<Bytes, E>>) -> Result<(), UploadError>
    where
        E: std::fmt::Display,
    {
        let _permit = self.uploads.try_acquire().map_err(|_| UploadError::Busy)?;
        if self.is_full() && self.size(digest).is_none() {
            return Err(UploadError::Full { count: self.count.load(Ordering::Relaxed), bytes: self.bytes() });
        }
        let number = self.next_upload.fetch_add(1, Ordering::Relaxed);
        let temporary = TemporaryFile(self.directory.join("tmp").join(format!("{}.{number}", digest.hex())));
        let written = async {
            let mut file = unless_stalled(tokio::fs::File::create(&temporary.0)).await?;
            let late = |_| UploadError::Interrupted { message: format!("it is not complete after {} s", UPLOAD_MAX.as_secs()) };
            let size = timeout(UPLOAD_MAX, receive(pieces, digest, &mut file)).await.map_err(late)??;
            unless_stalled(file.sync_all()).await?;
            let replaced = self.size(digest);
            unless_stalled(tokio::fs::rename(&temporary.0, self.path(digest))).await?;
            Ok::<_, UploadError>((size, replaced))
        }
        .await;
        let (size, replaced) = match written {
            Ok(sizes) => sizes,
            Err(error) => {
                let _ = timeout(METADATA_WAIT_MAX, temporary.remove()).await;
                return Err(error);
            }
        };
        self.bytes.fetch_add(size.saturating_sub(replaced.unwrap_or(0)), Ordering::Relaxed);
        self.count.fetch_add(usize::from(replaced.is_none()), Ordering::Relaxed);
        // Flushes the directory entry as well, so that the file survives a crash.
        unless_stalled(async { tokio::fs::File::open(&self.directory).await?.sync_all().await }).await?;
        Ok(())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct StoredArtifact {
    digest: Digest,
    bytes: u64,
    last_used: SystemTime,
}

fn list_artifacts(directory: &Path) -> io::Result<Vec<StoredArtifact>> {
    let mut stored = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name();
        let digest = name.to_str().and_then(|name| name.strip_suffix(".wasm")).and_then(|hex| format!("sha256:{hex}").parse().ok());
        let Some(digest) = digest else { continue };
        let metadata = entry.metadata()?;
        stored.push(StoredArtifact { digest, bytes: metadata.len(), last_used: metadata.modified()? });
    }
    Ok(stored)
}

/// Whether the error is a full disk or an exceeded quota.
pub fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

#[cfg(test)]
mod tests {
    use futures_util::stream;

    use super::*;

    type Piece = Result<Bytes, io::Error>;

    async fn check_upload(name: &[u8], pieces: Vec<Piece>, expected: Result<(), &str>) {
        let directory = tempfile::tempdir().expect("a directory");
        let artifacts = ArtifactStore::open(directory.path(), StoreLimits::with_bytes(1 << 30)).expect("an empty directory");
        let digest = Digest::of(name);
        let stored = artifacts.store(&digest, stream::iter(pieces)).await;
        assert_eq!(artifacts.size(&digest).is_some(), stored.is_ok(), "a file exists only for a complete upload");
        assert_eq!(stored.map_err(|error| error.code().as_str()), expected);
        let left = fs::read_dir(directory.path().join("tmp")).expect("the directory for partial uploads").count();
        assert_eq!(left, 0, "no partial upload is left");
    }

    #[tokio::test]
    async fn interrupted_upload_stores_nothing() {
        let piece = |text: &'static str| Ok(Bytes::from(text));
        check_upload(b"wasm", vec![piece("wa"), piece("sm")], Ok(())).await;
        check_upload(b"wasm", vec![piece("wa")], Err("E0209")).await;
        check_upload(b"wasm", vec![piece("wa"), Err(io::ErrorKind::ConnectionReset.into())], Err("E0408")).await;
        let mebibyte = Bytes::from(vec![0; 1024 * 1024]);
        check_upload(b"wasm", (0..=256).map(|_| Ok(mebibyte.clone())).collect(), Err("E0409")).await;
    }

    #[tokio::test]
    async fn full_disk_has_its_own_error_code() {
        let mut full = tokio::fs::File::options().write(true).open("/dev/full").await.expect("Linux has this file");
        let pieces = stream::iter([Ok::<_, io::Error>(Bytes::from_static(b"wasm"))]);
        let error = receive(pieces, &Digest::of(b"wasm"), &mut full).await.expect_err("the disk is full");
        assert!(matches!(&error, UploadError::Storage(error) if is_disk_full(error)), "{error:?}");
        assert_eq!(error.code(), "E0406");
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_operation_fails_and_slow_operation_succeeds() {
        let operation = async |seconds| {
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            io::Result::Ok(())
        };
        assert!(unless_stalled(operation(9)).await.is_ok());
        assert_eq!(unless_stalled(operation(3_600)).await.map_err(|error| error.kind()), Err(io::ErrorKind::TimedOut));
    }

    #[test]
    fn open_removes_partial_uploads() {
        let directory = tempfile::tempdir().expect("a directory");
        fs::create_dir(directory.path().join("tmp")).expect("a fresh directory");
        fs::write(directory.path().join("tmp/half"), "ha").expect("a fresh directory");
        ArtifactStore::open(directory.path(), StoreLimits::with_bytes(1 << 30)).expect("a directory of ours");
        assert!(!directory.path().join("tmp/half").exists());
    }

    /// A store with the artifacts `a`, `b` and `c`, the oldest first, and this limit.
    async fn store_with_three(directory: &Path, bytes: u64) -> ArtifactStore {
        let artifacts = ArtifactStore::open(directory, StoreLimits::with_bytes(1 << 30)).expect("an empty directory");
        for (age, name) in [(30, "a"), (20, "b"), (10, "c")] {
            let piece = stream::iter([Ok::<_, io::Error>(Bytes::from(name))]);
            artifacts.store(&Digest::of(name.as_bytes()), piece).await.expect("the store has space");
            let file = fs::File::options().append(true).open(artifacts.path(&Digest::of(name.as_bytes()))).expect("it was stored");
            file.set_modified(SystemTime::now() - Duration::from_secs(age * 3600)).expect("a file of ours");
        }
        let limits = StoreLimits { grace: Duration::from_secs(3600), ..StoreLimits::with_bytes(bytes) };
        ArtifactStore::open(directory, limits).expect("a directory of ours")
    }

    fn stored_names(artifacts: &ArtifactStore) -> Vec<&'static str> {
        ["a", "b", "c"].into_iter().filter(|name| artifacts.size(&Digest::of(name.as_bytes())).is_some()).collect()
    }

    #[tokio::test]
    async fn sweep_removes_oldest_unreferenced_until_below_limit() {
        let directory = tempfile::tempdir().expect("a directory");
        let artifacts = store_with_three(directory.path(), 3).await;
        assert_eq!(artifacts.sweep(|digest| *digest == Digest::of(b"a"), SystemTime::now()).expect("a directory of ours"), 1);
        assert_eq!((stored_names(&artifacts), artifacts.bytes()), (vec!["a", "c"], 2));
        assert_eq!(artifacts.sweep(|_| false, SystemTime::now()).expect("a directory of ours"), 0, "the store is below its limit");
        let artifacts = ArtifactStore::open(directory.path(), StoreLimits::with_bytes(3)).expect("a directory of ours");
        assert_eq!((artifacts.bytes(), artifacts.count.load(Ordering::Relaxed)), (2, 2), "a new process counts the stored artifacts");
    }

    #[tokio::test]
    async fn sweep_keeps_recently_used_artifacts() {
        let directory = tempfile::tempdir().expect("a directory");
        let artifacts = store_with_three(directory.path(), 1).await;
        assert!(artifacts.touch(&Digest::of(b"a")).await && !artifacts.touch(&Digest::of(b"never stored")).await);
        artifacts.sweep(|_| false, SystemTime::now()).expect("a directory of ours");
        assert_eq!(stored_names(&artifacts), ["a"]);
        assert!(
            artifacts.inspection(&Digest::of(b"b")).await.expect("no disk error").is_none(),
            "a deleted artifact has no cached inspection"
        );
    }

    #[tokio::test]
    async fn full_store_rejects_new_artifacts() {
        let directory = tempfile::tempdir().expect("a directory");
        let artifacts = store_with_three(directory.path(), 3).await;
        assert_eq!(artifacts.sweep(|_| true, SystemTime::now()).expect("a directory of ours"), 0);
        let store = async |name: &'static str| {
            let piece = stream::iter([Ok::<_, io::Error>(Bytes::from(name))]);
            artifacts.store(&Digest::of(name.as_bytes()), piece).await
        };
        assert!(store("a").await.is_ok());
        let error = store("d").await.expect_err("it is full");
        assert_eq!(error.code(), "E0405");
    }
}

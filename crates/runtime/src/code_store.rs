//! The directory of compiled code, one file per artifact and engine. Verifies files before use.
//!
//! A file is the engine's code followed by a 16-byte trailer: `SHOALCD1`, a crc32c, and the bytes that the host retains
//! per sandbox. The checksum detects damaged files. File permissions protect against forgery: only the supervisor
//! can write the directory, and a compile process gets one open file of it.
//!
//! With `SHOALCD2` the digests of shared modules, and their number as one byte, stand before the trailer. Each has a file under its digest.
//! Releases that do not know this take the file for damaged, and compile the artifact again.

use std::{
    fs::{self, File},
    io::{self, Read, Write},
    ops::Range,
    os::unix::fs::{FileExt, MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::SystemTime,
};

use atomic_file::AtomicFile;
use model::{Code, id::Digest};

use crate::{
    engine::{self, EngineKind},
    error::OpenError,
};

/// Magic bytes of the trailer; the digit is the format version.
const TRAILER_MAGIC: &[u8; 8] = b"SHOALCD1";

const SHARING_MAGIC: &[u8; 8] = b"SHOALCD2";

const TRAILER_BYTES: usize = 16;

const CODE_SUFFIX: &str = ".code";

const TEMPORARY_SUFFIX: &str = ".tmp";

/// The code files of a node.
#[derive(Debug, Clone)]
pub struct CodeStore {
    directory: PathBuf,
}

/// The result of a compilation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Compiled {
    /// The engine it is for.
    pub kind: EngineKind,
    /// The code.
    pub bytes: Vec<u8>,
    /// Maximum bytes that the host retains per sandbox beyond the free allowance.
    pub host_bytes: u32,
    /// The modules that the code imports, in their order.
    pub shared: Vec<SharedModule>,
}

/// A core module with a code file of its own, which every component with the same bytes uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SharedModule {
    /// Of its bytes, which are all that its code depends on.
    pub digest: Digest,
    /// Where its bytes are in the artifact.
    pub range: Range<u64>,
    /// Whether the store has its code.
    pub is_stored: bool,
}

/// The future code file of one digest. It is not found before [`PendingCode::commit`], and leaves nothing behind.
#[derive(Debug)]
pub struct PendingCode {
    store: CodeStore,
    digest: Digest,
    /// Never committed itself: the final name depends on the engine, which only the compiler finds out.
    temporary: AtomicFile,
}

/// A code file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CodeEntry {
    /// The artifact it was compiled from.
    pub digest: Digest,
    /// The file.
    pub path: PathBuf,
    /// Its size in bytes.
    pub bytes: u64,
    /// Modification time.
    pub written: SystemTime,
}

/// A code file could not be written.
#[derive(Debug, thiserror::Error)]
#[error("{attempt} {}", path.display())]
pub struct CodeStoreError {
    attempt: &'static str,
    path: PathBuf,
    source: io::Error,
}

impl CodeStoreError {
    fn writing(path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self { attempt: "writing the code file", path: path.to_owned(), source }
    }

    /// The error code, see docs/reference/errors.
    pub fn code(&self) -> Code {
        Code::E0406
    }
}

impl PendingCode {
    /// The file for [`Compiled::write_to`].
    pub fn file(&self) -> &File {
        self.temporary.as_file()
    }

    /// Makes it the code for the engine `kind`, with the permissions `mode`. Readers and crashes see either the whole file or none.
    /// Blocks for two fsyncs.
    pub fn commit(self, kind: EngineKind, mode: u32) -> Result<PathBuf, CodeStoreError> {
        let path = self.store.path_for(&self.digest, kind);
        let commit = || {
            self.file().set_permissions(fs::Permissions::from_mode(mode))?;
            self.file().sync_all()?;
            fs::rename(self.temporary.temporary_path(), &path)?;
            atomic_file::sync(&self.store.directory)
        };
        commit().map_err(CodeStoreError::writing(&path))?;
        Ok(path)
    }
}

impl Compiled {
    /// Writes the content of its code file.
    pub fn write_to(&self, mut file: &File) -> io::Result<()> {
        let count = u8::try_from(self.shared.len()).map_err(io::Error::other)?;
        let list: Vec<u8> = self.shared.iter().flat_map(|module| module.digest.0).chain((count > 0).then_some(count)).collect();
        let mut trailer = trailer_of(crc32c::crc32c_append(crc32c::crc32c(&self.bytes), &list), self.host_bytes);
        if count > 0 {
            trailer[..8].copy_from_slice(SHARING_MAGIC);
        }
        [&self.bytes[..], &list[..], &trailer[..]].into_iter().try_for_each(|part| file.write_all(part))
    }
}

impl CodeStore {
    /// Opens the store in an existing `directory`, which only its owner should be able to read.
    pub fn new(directory: impl Into<PathBuf>) -> Self {
        Self { directory: directory.into() }
    }

    /// The code file of `digest` for an engine of this process.
    pub fn path(&self, digest: &Digest) -> Option<PathBuf> {
        EngineKind::ALL.into_iter().map(|kind| self.path_for(digest, kind)).find(|path| path.is_file())
    }

    /// Creates the file to which the code of `digest` is written.
    pub fn begin(&self, digest: &Digest) -> Result<PendingCode, CodeStoreError> {
        // A compile process that was given up may still hold its file.
        static FILES: AtomicU64 = AtomicU64::new(0);
        let path = self.directory.join(digest.hex());
        let suffix = format!(".{}{TEMPORARY_SUFFIX}", FILES.fetch_add(1, Relaxed));
        let temporary = AtomicFile::with_suffix(&path, &suffix).map_err(CodeStoreError::writing(&path))?;
        Ok(PendingCode { store: self.clone(), digest: *digest, temporary })
    }

    /// Stores code that this process has compiled, without its shared modules.
    pub fn put(&self, digest: &Digest, code: &Compiled) -> Result<PathBuf, CodeStoreError> {
        let pending = self.begin(digest)?;
        code.write_to(pending.file()).map_err(CodeStoreError::writing(pending.temporary.temporary_path()))?;
        pending.commit(code.kind, 0o400)
    }

    /// Whether the code of `digest` is stored and undamaged. Reads the whole file.
    pub fn has_intact(&self, digest: &Digest, kind: EngineKind) -> bool {
        verify(&self.path_for(digest, kind)).is_ok()
    }

    fn path_for(&self, digest: &Digest, kind: EngineKind) -> PathBuf {
        self.directory.join(code_file_name(digest, engine::compatibility_key(kind)))
    }

    /// All code files, for any engine.
    pub fn entries(&self) -> io::Result<Vec<CodeEntry>> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(&self.directory)? {
            let entry = entry?;
            let name = entry.file_name();
            let hex = name.to_str().and_then(|name| name.strip_suffix(CODE_SUFFIX)?.split_once('-')).map(|(hex, _)| hex.to_owned());
            let Some(digest) = hex.and_then(|hex| format!("sha256:{hex}").parse().ok()) else { continue };
            // The file was removed in the meantime.
            let Ok(metadata) = entry.metadata() else { continue };
            entries.push(CodeEntry { digest, path: entry.path(), bytes: metadata.len(), written: metadata.modified()? });
        }
        Ok(entries)
    }

    /// Removes all temporary files, so call it before the first [`Self::begin`]. Returns their number.
    pub fn remove_leftovers(&self) -> io::Result<usize> {
        self.remove_where(|name| name.ends_with(TEMPORARY_SUFFIX))
    }

    /// Removes code for other engines and code of artifacts for which `keep` returns false. Open files stay usable.
    /// Returns the number of removed files.
    pub fn retain(&self, keep: impl Fn(&Digest) -> bool) -> io::Result<usize> {
        self.remove_where(|name| match name.strip_suffix(CODE_SUFFIX).and_then(|name| name.split_once('-')) {
            Some((hex, compatibility)) => {
                let digest = format!("sha256:{hex}").parse();
                kind_for_compatibility(compatibility).is_none() || !digest.is_ok_and(|digest| keep(&digest))
            }
            None => false,
        })
    }

    fn remove_where(&self, unwanted: impl Fn(&str) -> bool) -> io::Result<usize> {
        let mut removed = 0;
        for entry in fs::read_dir(&self.directory)? {
            let entry = entry?;
            if unwanted(&entry.file_name().to_string_lossy()) {
                fs::remove_file(entry.path())?;
                removed += 1;
            }
        }
        Ok(removed)
    }
}

/// The file name for code of `digest` and an engine with the key `compatibility`.
pub fn code_file_name(digest: &Digest, compatibility: &str) -> String {
    format!("{}-{compatibility}{CODE_SUFFIX}", digest.hex())
}

/// The engine in a code file's name; none when this process does not have it.
pub(crate) fn kind_of_file(path: &Path) -> Option<EngineKind> {
    let name = path.file_name()?.to_str()?.strip_suffix(CODE_SUFFIX)?;
    kind_for_compatibility(name.split_once('-')?.1)
}

fn kind_for_compatibility(compatibility: &str) -> Option<EngineKind> {
    EngineKind::ALL.into_iter().find(|kind| engine::compatibility_key(*kind) == compatibility)
}

/// Identifies the content of a file: changes when it is written, replaced, or gets other permissions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FileIdentity {
    device: u64,
    inode: u64,
    size: u64,
    written: (i64, i64),
    changed: (i64, i64),
}

impl FileIdentity {
    pub(crate) fn read(path: &Path) -> io::Result<Self> {
        fs::metadata(path).map(|metadata| Self::from(&metadata))
    }
}

impl From<&fs::Metadata> for FileIdentity {
    fn from(metadata: &fs::Metadata) -> Self {
        Self {
            device: metadata.dev(),
            inode: metadata.ino(),
            size: metadata.size(),
            written: (metadata.mtime(), metadata.mtime_nsec()),
            changed: (metadata.ctime(), metadata.ctime_nsec()),
        }
    }
}

/// What is known of a file that was read whole.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Verified {
    pub(crate) identity: FileIdentity,
    /// A sandbox of it must not get a second request.
    pub(crate) is_single_use: bool,
}

/// Checks permissions and checksum, which makes it safe to run the code. Reads the whole file.
pub(crate) fn verify(path: &Path) -> Result<Verified, OpenError> {
    let read = |source| OpenError::Read { path: path.to_owned(), source };
    let damaged = |reason| OpenError::Damaged { path: path.to_owned(), reason };
    let mut file = File::open(path).map_err(read)?;
    let metadata = file.metadata().map_err(read)?;
    let unprotected = |reason| Err(OpenError::Unprotected { path: path.to_owned(), reason });
    if !metadata.is_file() {
        return unprotected("it is not a regular file");
    }
    if metadata.permissions().mode() & 0o222 != 0 {
        return unprotected("it is writable; code files must have mode 0400");
    }
    // The supervisor makes the directory its own, and creates its files.
    let is_supervisor = |user| path.parent().and_then(|directory| fs::metadata(directory).ok()).is_some_and(|found| found.uid() == user);
    if metadata.uid() != 0 && metadata.uid() != rustix::process::geteuid().as_raw() && !is_supervisor(metadata.uid()) {
        return unprotected("it belongs to another user");
    }
    let mut bytes = Vec::with_capacity(usize::try_from(metadata.len()).unwrap_or(0));
    file.read_to_end(&mut bytes).map_err(read)?;
    let (code, trailer) = bytes.split_last_chunk::<TRAILER_BYTES>().ok_or_else(|| damaged("it is truncated"))?;
    if !trailer.starts_with(TRAILER_MAGIC) && !trailer.starts_with(SHARING_MAGIC) {
        return Err(damaged("it is truncated or was not written by this program"));
    }
    if trailer[8..] != trailer_of(crc32c::crc32c(code), host_bytes_in(trailer))[8..] {
        Err(damaged("its checksum does not match"))
    } else {
        Ok(Verified { identity: FileIdentity::from(&metadata), is_single_use: inspect::uses_fetch_event(code) })
    }
}

/// The bytes that the host retains per sandbox, from a verified file.
pub(crate) fn host_bytes(path: &Path) -> io::Result<u32> {
    let file = File::open(path)?;
    let mut trailer = [0; TRAILER_BYTES];
    file.read_exact_at(&mut trailer, file.metadata()?.len().saturating_sub(TRAILER_BYTES as u64))?;
    Ok(host_bytes_in(&trailer))
}

/// The files of the shared modules that the code file at `path` imports, in their order.
pub fn shared_files(path: &Path) -> io::Result<Vec<PathBuf>> {
    let (file, mut end) = (File::open(path)?, [0; 1 + TRAILER_BYTES]);
    let Some(list_end) = file.metadata()?.len().checked_sub(end.len() as u64) else { return Ok(Vec::new()) };
    file.read_exact_at(&mut end, list_end)?;
    let Some(kind) = kind_of_file(path).filter(|_| end[1..].starts_with(SHARING_MAGIC)) else { return Ok(Vec::new()) };
    let mut digests = vec![[0; 32]; end[0].into()];
    let list = digests.as_flattened_mut();
    file.read_exact_at(list, list_end.saturating_sub(list.len() as u64))?;
    Ok(digests.into_iter().map(|digest| path.with_file_name(code_file_name(&Digest(digest), engine::compatibility_key(kind)))).collect())
}

fn host_bytes_in(trailer: &[u8; TRAILER_BYTES]) -> u32 {
    u32::from_le_bytes(*trailer.last_chunk().expect("the trailer has more than four bytes"))
}

fn trailer_of(code_sum: u32, host_bytes: u32) -> [u8; TRAILER_BYTES] {
    let host_bytes = host_bytes.to_le_bytes();
    // Compatible with files from before the field existed: they have zeros that the checksum does not cover.
    let sum = if host_bytes == [0; 4] { code_sum } else { crc32c::crc32c_append(code_sum, &host_bytes) };
    let mut trailer = [0; TRAILER_BYTES];
    trailer[..8].copy_from_slice(TRAILER_MAGIC);
    trailer[8..12].copy_from_slice(&sum.to_le_bytes());
    trailer[12..].copy_from_slice(&host_bytes);
    trailer
}

#[cfg(test)]
mod tests {
    use super::*;

    fn store() -> (tempfile::TempDir, CodeStore, Digest) {
        let directory = tempfile::tempdir().unwrap();
        let store = CodeStore::new(directory.path());
        (directory, store, Digest::of(b"artifact"))
    }

    fn code(kind: EngineKind) -> Compiled {
        Compiled { kind, bytes: b"some code".to_vec(), host_bytes: 0, shared: Vec::new() }
    }

    /// Files written before the field existed are still valid.
    #[test]
    fn trailer_protects_host_bytes() {
        let (_directory, store, digest) = store();
        let path = store.put(&digest, &Compiled { host_bytes: 70_000, ..code(EngineKind::Wasi02) }).unwrap();
        verify(&path).unwrap();
        assert_eq!(host_bytes(&path).unwrap(), 70_000);
        let mut bytes = fs::read(&path).unwrap();
        let end = bytes.len() - 4;
        bytes[end..].fill(0);
        fs::remove_file(&path).unwrap();
        fs::write(&path, &bytes).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o400)).unwrap();
        assert!(verify(&path).is_err());
        assert_eq!(trailer_of(crc32c::crc32c(b"some code"), 0)[8..], [&crc32c::crc32c(b"some code").to_le_bytes()[..], &[0; 4]].concat());
    }

    #[test]
    fn finds_and_verifies_stored_code() {
        let (_directory, store, digest) = store();
        assert_eq!(store.path(&digest), None);
        let path = store.put(&digest, &code(EngineKind::Wasi02)).unwrap();
        assert_eq!(store.path(&digest), Some(path.clone()));
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o400);
        verify(&path).unwrap();
        store.put(&digest, &code(EngineKind::Wasi02)).expect("writing the same code again replaces it");
    }

    #[test]
    fn rejects_damaged_and_writable_files() {
        let (_directory, store, digest) = store();
        let path = store.put(&digest, &code(EngineKind::Wasi02)).unwrap();
        let whole = fs::read(&path).unwrap();
        let check = |bytes: &[u8], mode: u32, words: &str| {
            fs::remove_file(&path).unwrap();
            fs::write(&path, bytes).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
            let error = verify(&path).unwrap_err();
            assert_eq!(error.code(), "E0302");
            assert!(error.to_string().contains(words), "{error}");
        };
        check(&[], 0o400, "truncated");
        check(&whole[..whole.len() - 1], 0o400, "truncated");
        check(&[b"X", &whole[1..]].concat(), 0o400, "checksum");
        check(&whole, 0o600, "is writable");
        check(&whole, 0o420, "is writable");
    }

    #[test]
    fn unfinished_code_is_not_found_and_leaves_nothing() {
        let (directory, store, digest) = store();
        let [dropped, crashed] = [(); 2].map(|()| store.begin(&digest).unwrap());
        assert_eq!(store.path(&digest), None);
        drop(dropped);
        std::mem::forget(crashed);
        store.put(&digest, &code(EngineKind::Wasi02)).unwrap();
        assert_eq!(store.remove_leftovers().unwrap(), 1);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }

    #[test]
    fn removes_unwanted_and_incompatible_code() {
        let (directory, store, digest) = store();
        let other = Digest::of(b"other");
        let wanted = store.put(&digest, &code(EngineKind::Wasi02)).unwrap();
        let unwanted = store.put(&other, &code(EngineKind::Wasi03)).unwrap();
        let foreign = directory.path().join(code_file_name(&digest, "0000000000000000"));
        fs::write(&foreign, b"old").unwrap();
        assert_eq!(store.retain(|kept| *kept == digest).unwrap(), 2);
        assert!(wanted.exists() && !unwanted.exists() && !foreign.exists());
    }
}

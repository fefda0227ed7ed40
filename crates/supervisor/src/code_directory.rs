//! Limits the size of the code directory. Keeps all code that the worker's newest assignment needs, and evicts the rest
//! beyond the limits, the longest unneeded first. Removes nothing before a worker has sent its complete list.
//!
//! Code can be compiled again, so an eviction costs at most a compilation, for example after a rollback.

use std::{
    collections::{HashMap, HashSet},
    fs, io,
    time::{Duration, Instant},
};

use model::id::Digest;
use runtime::code_store::{self, CodeEntry, CodeStore};

use super::limits::{CODE_FILES_MAX, UNNEEDED_CODE_KEPT_FOR};

/// The code directory and its limits.
#[derive(Debug)]
pub struct CodeDirectory {
    store: CodeStore,
    limits: CodeLimits,
    /// The last complete list of needed code; nothing is evicted before the first.
    needed: Option<HashSet<Digest>>,
    /// The parts of the next list that have arrived.
    partial_list: HashSet<Digest>,
    /// When unneeded code was last needed, or compiled.
    last_needed: HashMap<Digest, Instant>,
    /// The time that counts for code without an entry in `last_needed`.
    started_at: Instant,
    /// The size of the directory once it was read; never less than the real one.
    usage: Option<DiskUsage>,
}

/// Limits of the code directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CodeLimits {
    /// Bytes of all files.
    pub bytes: u64,
    /// Number of files.
    pub files: usize,
    /// How long unneeded code is kept in any case.
    pub kept_for: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct DiskUsage {
    bytes: u64,
    files: usize,
}

impl CodeLimits {
    /// The default limits with at most `bytes`.
    pub fn of(bytes: u64) -> Self {
        Self { bytes, files: CODE_FILES_MAX, kept_for: UNNEEDED_CODE_KEPT_FOR }
    }

    fn are_exceeded_by(&self, sum: DiskUsage) -> bool {
        sum.bytes > self.bytes || sum.files > self.files
    }
}

impl CodeDirectory {
    /// Applies `limits` to `store`. Reads nothing yet.
    pub fn new(store: CodeStore, bounds: CodeLimits, now: Instant) -> Self {
        Self {
            store,
            limits: bounds,
            needed: None,
            partial_list: HashSet::new(),
            last_needed: HashMap::new(),
            started_at: now,
            usage: None,
        }
    }

    /// Adds a part of the list of needed code. With the last part the list replaces the former one, and excess code is
    /// evicted.
    pub fn set_needed(&mut self, digests: Vec<Digest>, more: bool, now: Instant) -> io::Result<usize> {
        self.partial_list.extend(digests);
        if more {
            return Ok(0);
        }
        let named = std::mem::take(&mut self.partial_list);
        let before = self.needed.replace(named).unwrap_or_default();
        let left = &mut self.last_needed;
        let named = self.needed.iter().flatten().collect::<HashSet<_>>();
        left.retain(|digest, _| !named.contains(digest));
        left.extend(before.into_iter().filter(|digest| !named.contains(digest)).map(|digest| (digest, now)));
        self.evict(now)
    }

    /// Records new code, of a component or of a shared module.
    pub fn add(&mut self, digest: Digest, now: Instant) -> io::Result<usize> {
        if !self.is_needed(&digest) {
            self.last_needed.insert(digest, now);
        }
        if let Some(metadata) = self.store.path(&digest).and_then(|path| fs::metadata(path).ok()) {
            self.usage = self.usage.map(|sum| DiskUsage { bytes: sum.bytes + metadata.len(), files: sum.files + 1 });
        }
        self.evict(now)
    }

    /// Why no more code may be compiled: all existing code is needed and fills the limits. None while there is room.
    pub fn full_reason(&mut self, now: Instant) -> io::Result<Option<String>> {
        self.evict(now)?;
        let DiskUsage { bytes, files } = self.usage()?;
        let CodeLimits { bytes: bytes_max, files: files_max, .. } = self.limits;
        let words = || {
            format!(
                "the code directory has {bytes} bytes in {files} files that are needed, and its limit is {bytes_max} (`--code-bytes`) in {files_max} files"
            )
        };
        Ok((bytes >= bytes_max || files >= files_max).then(words))
    }

    /// Evicts unneeded code, the longest unneeded first, until the limits are met. Returns the number of removed files.
    fn evict(&mut self, now: Instant) -> io::Result<usize> {
        let sum = self.usage()?;
        if self.needed.is_none() || !self.limits.are_exceeded_by(sum) {
            return Ok(0);
        }
        let entries = self.store.entries()?;
        let mut sum = DiskUsage::of(&entries);
        // A shared module is needed as long as the last component that imports it.
        let mut imported = HashMap::<_, Option<Instant>>::new();
        for entry in &entries {
            let since = self.unneeded_since(&entry.digest);
            for path in code_store::shared_files(&entry.path).unwrap_or_default() {
                imported.entry(path).and_modify(|last| *last = last.and(since).and(since.max(*last))).or_insert(since);
            }
        }
        let since =
            |entry: CodeEntry| Some((imported.get(&entry.path).copied().unwrap_or_else(|| self.unneeded_since(&entry.digest))?, entry));
        let mut unneeded: Vec<(Instant, CodeEntry)> = entries.into_iter().filter_map(since).collect();
        unneeded.retain(|(since, _)| now.saturating_duration_since(*since) >= self.limits.kept_for);
        unneeded.sort_by_key(|(since, entry)| (*since, imported.contains_key(&entry.path), entry.written));
        let mut removed = 0;
        for (_, entry) in unneeded {
            if !self.limits.are_exceeded_by(sum) {
                break;
            }
            fs::remove_file(&entry.path)?;
            self.last_needed.remove(&entry.digest);
            sum = DiskUsage { bytes: sum.bytes.saturating_sub(entry.bytes), files: sum.files.saturating_sub(1) };
            removed += 1;
        }
        self.usage = Some(sum);
        if removed > 0 {
            tracing::info!(removed, code.bytes = sum.bytes, code.files = sum.files, "unneeded code is evicted");
        }
        Ok(removed)
    }

    fn is_needed(&self, digest: &Digest) -> bool {
        self.needed.as_ref().is_some_and(|named| named.contains(digest))
    }

    /// Since when the code of `digest` is not needed; none while it is.
    fn unneeded_since(&self, digest: &Digest) -> Option<Instant> {
        if self.is_needed(digest) { None } else { Some(self.last_needed.get(digest).copied().unwrap_or(self.started_at)) }
    }

    fn usage(&mut self) -> io::Result<DiskUsage> {
        let sum = match self.usage {
            Some(sum) => sum,
            None => DiskUsage::of(&self.store.entries()?),
        };
        self.usage = Some(sum);
        Ok(sum)
    }
}

impl DiskUsage {
    fn of(entries: &[CodeEntry]) -> Self {
        Self { bytes: entries.iter().map(|entry| entry.bytes).sum(), files: entries.len() }
    }
}

#[cfg(test)]
mod tests {
    use std::{os::unix::fs::PermissionsExt, path::Path};

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    /// A directory with 100 bytes of code for each of `names`.
    fn directory(names: &[&str], bytes: u64) -> (tempfile::TempDir, CodeDirectory, Instant) {
        let directory = tempfile::tempdir().unwrap();
        names.iter().for_each(|name| write(directory.path(), name));
        let now = Instant::now();
        let bounds = CodeLimits { bytes, files: 10, kept_for: HOUR };
        let code = CodeDirectory::new(CodeStore::new(directory.path()), bounds, now);
        (directory, code, now)
    }

    fn write(directory: &Path, name: &str) {
        let path = directory.join(format!("{}-0123456789abcdef.code", digest(name).hex()));
        fs::write(&path, [0; 100]).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o400)).unwrap();
    }

    fn digest(name: &str) -> Digest {
        Digest::of(name.as_bytes())
    }

    fn digests(names: &[&str]) -> Vec<Digest> {
        names.iter().map(|name| digest(name)).collect()
    }

    fn check(directory: &tempfile::TempDir, expected: &[&str]) {
        let there: HashSet<_> = CodeStore::new(directory.path()).entries().unwrap().into_iter().map(|entry| entry.digest).collect();
        assert_eq!(there, digests(expected).into_iter().collect());
    }

    #[test]
    fn evicts_nothing_before_the_list_is_complete() {
        let (directory, mut code, now) = directory(&["a", "b", "c"], 100);
        code.add(digest("c"), now + HOUR * 9).unwrap();
        code.set_needed(digests(&["a"]), true, now + HOUR * 9).unwrap();
        check(&directory, &["a", "b", "c"]);
        assert_eq!(code.set_needed(digests(&["b"]), false, now + HOUR * 9).unwrap(), 0, "new code is kept for an hour");
        assert_eq!(code.set_needed(digests(&["a", "b"]), false, now + HOUR * 10).unwrap(), 1);
        check(&directory, &["a", "b"]);
    }

    #[test]
    fn keeps_a_shared_module_until_its_last_component_is_evicted() {
        use runtime::compile::{Compiled, SharedModule};
        let (directory, mut code, now) = directory(&[], 1);
        let shared = vec![SharedModule { digest: digest("engine"), range: 0..1, is_stored: true }];
        let compiled = Compiled { kind: runtime::EngineKind::Wasi02, bytes: vec![0; 100], host_bytes: 0, shared };
        code.store.put(&digest("engine"), &Compiled { shared: Vec::new(), ..compiled.clone() }).unwrap();
        for name in ["a", "b"] {
            code.store.put(&digest(name), &compiled).unwrap();
        }
        for (hours, needed, left) in [(1, &["b"][..], &["b", "engine"][..]), (2, &[], &["b", "engine"]), (3, &[], &[])] {
            code.set_needed(digests(needed), false, now + HOUR * hours).unwrap();
            check(&directory, left);
        }
    }

    #[test]
    fn keeps_needed_code_and_evicts_longest_unneeded_first() {
        let (directory, mut code, now) = directory(&["a", "b", "c", "d"], 250);
        code.set_needed(digests(&["a", "b", "c", "d"]), false, now).unwrap();
        check(&directory, &["a", "b", "c", "d"]);
        assert!(
            code.full_reason(now).unwrap().is_some_and(|words| words.contains("--code-bytes")),
            "all code is needed and exceeds the limits"
        );
        code.set_needed(digests(&["a", "c", "d"]), false, now + HOUR).unwrap();
        code.set_needed(digests(&["a"]), false, now + HOUR * 2).unwrap();
        check(&directory, &["a", "c", "d"]);
        code.set_needed(digests(&["a"]), false, now + HOUR * 3).unwrap();
        let left = CodeStore::new(directory.path()).entries().unwrap().len();
        assert_eq!(left, 2, "`b` and one other are evicted after an hour, and two files are within the limits");
        assert_eq!(code.full_reason(now + HOUR * 3).unwrap(), None);
    }

    #[test]
    fn evicts_nothing_within_limits() {
        let (directory, mut code, now) = directory(&["a", "b"], 1_000);
        code.set_needed(digests(&[]), false, now).unwrap();
        code.set_needed(digests(&[]), false, now + HOUR * 1_000).unwrap();
        check(&directory, &["a", "b"]);
    }

    #[test]
    fn restarted_supervisor_keeps_unneeded_code_for_retention_period() {
        let (directory, code, now) = directory(&["a", "b"], 100);
        drop(code);
        let bounds = CodeLimits { bytes: 100, files: 10, kept_for: HOUR };
        let mut code = CodeDirectory::new(CodeStore::new(directory.path()), bounds, now + HOUR);
        code.set_needed(digests(&["a"]), false, now + HOUR).unwrap();
        check(&directory, &["a", "b"]);
        code.set_needed(digests(&["a"]), false, now + HOUR * 2).unwrap();
        check(&directory, &["a"]);
    }
}

//! Shares the compiled code of the sample guests between tests, because a debug build compiles each guest for seconds.
//!
//! A node that starts without a data directory gets copies of the code of the guests that its test names, and verifies them as it verifies its
//! own files. The cache only contains code that a node of the same binary has compiled. After a cache miss or an I/O error the node compiles.

use std::{
    cell::RefCell,
    collections::BTreeSet,
    fs::{self, File, Permissions},
    io,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
    sync::{Arc, Weak},
};

use model::id::Digest;

use crate::programs::binary;

thread_local! {
    /// Each test has its own thread. Guests and nodes of its other threads are not known here.
    static TEST: RefCell<Test> = RefCell::default();
}

#[derive(Default)]
struct Test {
    is_disabled: bool,
    /// Digests in hexadecimal, with which the names of code files start.
    guests: BTreeSet<String>,
    nodes: Vec<Weak<SharedCode>>,
}

/// Connects the code directory of a node to the cache. Adds the node's code to the cache when dropped.
pub(crate) struct SharedCode {
    cache: PathBuf,
    code: PathBuf,
}

/// Makes all nodes of the calling test download and compile their guests. Call it before the first node starts.
pub fn disable() {
    TEST.with_borrow_mut(|test| {
        assert!(test.nodes.is_empty(), "a node of this test already shares code");
        test.is_disabled = true;
    });
}

/// Gives the code of the guest at `path` to the current and future nodes of the calling test.
pub(crate) fn add_guest(path: &Path) {
    let digest = Digest::of(&fs::read(path).expect("the guest is readable")).hex();
    if TEST.with_borrow_mut(|test| test.guests.insert(digest)) {
        TEST.with_borrow(|test| test.nodes.iter().filter_map(Weak::upgrade).for_each(|node| node.supply()));
    }
}

impl SharedCode {
    /// For a node that is about to start on the directory `data`. None in a benchmark, and if the directory exists (a restart, a restore,
    /// a mounted disk): such a node must work with the files that it has.
    pub(crate) fn for_node(data: &Path) -> Option<Arc<Self>> {
        if TEST.with_borrow(|test| test.is_disabled) || data.exists() {
            return None;
        }
        let cache = open_cache(&test_support::build_directory()?.join("shared-code"), &binary()).ok()?;
        let node = Arc::new(Self { cache, code: data.join("code") });
        TEST.with_borrow_mut(|test| test.nodes.push(Arc::downgrade(&node)));
        Some(node)
    }

    /// Copies the cached code that the node lacks. Does nothing until the node has created its code directory.
    pub(crate) fn supply(&self) {
        let _ = TEST.with_borrow(|test| copy_code(&self.cache, &self.code, &test.guests));
    }
}

impl Drop for SharedCode {
    fn drop(&mut self) {
        let _ = TEST.with_borrow(|test| copy_code(&self.code, &self.cache, &test.guests));
    }
}

/// Returns the directory in `root` for this build of `binary`, and removes the directories of other builds.
fn open_cache(root: &Path, binary: &Path) -> io::Result<PathBuf> {
    let build = fs::metadata(binary)?;
    let cache = root.join(format!("{}-{}-{}.{}", build.ino(), build.size(), build.mtime(), build.mtime_nsec()));
    fs::create_dir_all(&cache)?;
    for other in fs::read_dir(root)?.flatten().filter(|entry| entry.path() != cache) {
        // Another test may be removing it too.
        let _ = fs::remove_dir_all(other.path());
    }
    Ok(cache)
}

/// Each file appears atomically and replaces no other file. Hard links would not do: a node changes the permissions of its files.
fn copy_code(from: &Path, to: &Path, guests: &BTreeSet<String>) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        let digest = name.strip_suffix(".code").and_then(|stem| stem.split('-').next());
        if digest.is_some_and(|digest| guests.contains(digest)) && !to.join(&name).exists() {
            let mut copy = tempfile::NamedTempFile::new_in(to)?;
            io::copy(&mut File::open(from.join(&name))?, copy.as_file_mut())?;
            copy.as_file().set_permissions(Permissions::from_mode(0o444))?;
            // The node or another test may have been faster.
            let _ = copy.persist_noclobber(to.join(&name));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_only_finished_code_of_named_guests_and_replaces_nothing() {
        let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        for name in ["aa-engine.code", "aa.0.tmp", "bb-engine.code", "cc-engine.code"] {
            fs::write(from.path().join(name), "cached").unwrap();
        }
        fs::write(to.path().join("bb-engine.code"), "own").unwrap();
        copy_code(from.path(), to.path(), &["aa".to_owned(), "bb".to_owned()].into()).unwrap();
        assert_eq!(["aa-engine.code", "bb-engine.code"].map(|name| fs::read_to_string(to.path().join(name)).unwrap()), ["cached", "own"]);
        assert_eq!(fs::read_dir(to.path()).unwrap().count(), 2);
    }

    #[test]
    fn another_build_starts_with_an_empty_cache() {
        let directory = tempfile::tempdir().unwrap();
        let (root, binary) = (directory.path().join("cache"), directory.path().join("shoal"));
        let file = || open_cache(&root, &binary).unwrap().join("aa-engine.code");
        fs::write(&binary, "first").unwrap();
        let first = file();
        fs::write(&first, "code").unwrap();
        assert!(file().exists());
        fs::write(&binary, "second").unwrap();
        assert!(!file().exists() && !first.exists());
    }
}

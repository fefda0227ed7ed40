//! Keeps the last artifact of each large site in the user's cache, so that an unchanged site is not compressed again.

use std::{cmp::Reverse, fs, io, path::Path};

use model::id::Digest;
use site::PackError;

/// A smaller site is packed in a moment.
const BYTES_MIN: usize = 1 << 20;

/// Each may be as large as an artifact.
const SITES_MAX: usize = 4;

/// As [`site::pack`] for the `files` of `directory`.
pub(super) fn pack(files: &[(String, Vec<u8>)], directory: &Path, cache: Option<&Path>) -> Result<Vec<u8>, PackError> {
    let Some(cache) = cache.filter(|_| files.iter().map(|(_, bytes)| bytes.len()).sum::<usize>() >= BYTES_MIN) else {
        return site::pack(files);
    };
    // Another version may compress differently.
    let path = cache.join(Digest::of(format!("{} {}", env!("CARGO_PKG_VERSION"), directory.display()).as_bytes()).hex());
    if let Some(packed) = fs::read(&path).ok().filter(|packed| site::is_pack_of(packed, files)) {
        return Ok(packed);
    }
    let packed = site::pack(files)?;
    // Without the cache, the next command only takes longer.
    let _ = keep(&packed, &path, cache);
    Ok(packed)
}

fn keep(packed: &[u8], path: &Path, cache: &Path) -> io::Result<()> {
    // A site may be private.
    std::os::unix::fs::DirBuilderExt::mode(fs::DirBuilder::new().recursive(true), 0o700).create(cache)?;
    let mut others: Vec<_> = fs::read_dir(cache)?.flatten().filter(|entry| entry.path() != path).collect();
    others.sort_by_cached_key(|entry| Reverse(entry.metadata().and_then(|metadata| metadata.modified()).ok()));
    others.iter().skip(SITES_MAX - 1).try_for_each(|entry| fs::remove_file(entry.path()))?;
    atomic_file::write(path, packed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_is_bounded_and_never_changes_a_result() {
        let cache = tempfile::tempdir().unwrap();
        let site = |name: &str, page: &str| vec![("large.png".to_owned(), vec![7; BYTES_MIN]), (name.to_owned(), page.into())];
        let check = |files: Vec<(String, Vec<u8>)>, directory: &str| {
            let packed = pack(&files, Path::new(directory), Some(cache.path())).unwrap();
            assert!(packed == site::pack(&files).unwrap() && site::is_pack_of(&packed, &files));
        };
        for (name, page) in [("a.html", "one"), ("a.html", "one"), ("a.html", "two"), ("b.html", "two")] {
            check(site(name, page), "/site");
        }
        check(site("b.html", "two")[..1].to_vec(), "/site");
        let kept = fs::read_dir(cache.path()).unwrap().next().unwrap().unwrap().path();
        fs::write(&kept, [fs::read(&kept).unwrap(), vec![0]].concat()).unwrap();
        check(site("b.html", "two")[..1].to_vec(), "/site");
        ["/a", "/b", "/c", "/d"].into_iter().for_each(|directory| check(site("a.html", ""), directory));
        assert_eq!(fs::read_dir(cache.path()).unwrap().count(), SITES_MAX);
    }
}

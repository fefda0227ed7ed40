//! The sites of this node on disk. An artifact that turns out to be one is kept as it is, where other artifacts are compiled.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, Read as _},
    path::{Path, PathBuf},
    time::Duration,
};

use model::{Code, id::Digest};
use site::Site;

use crate::programs::engine::{JobError, RetryPolicy};

/// A site that has just arrived may be newer than the list of those that are needed.
const KEPT_MIN: Duration = Duration::from_secs(60);

/// Its methods block.
#[derive(Debug, Clone)]
pub struct SiteFiles {
    directory: PathBuf,
}

impl SiteFiles {
    pub fn new(directory: PathBuf) -> Self {
        Self { directory }
    }

    pub fn has(&self, digest: Digest) -> bool {
        self.path(digest).is_file()
    }

    /// Takes the downloaded artifact at `from` if it is a site. Returns whether it is one.
    pub fn install(&self, digest: Digest, from: &Path) -> Result<bool, JobError> {
        let mut beginning = Vec::new();
        let Ok(file) = File::open(from).and_then(|file| (&file).take(64).read_to_end(&mut beginning).map(|_| file)) else {
            // Another job may have taken it.
            return Ok(self.has(digest));
        };
        if !site::is_site(&beginning) {
            return Ok(false);
        }
        let unwritable =
            |error: io::Error| JobError::new(RetryPolicy::Always, Code::E0406, format!("cannot keep the site {digest}: {error}"));
        if Digest::of(&Site::map(&file).map_err(unwritable)?) != digest {
            let _ = fs::remove_file(from);
            return Err(JobError::new(RetryPolicy::Limited, Code::E0209, format!("the site {digest} was damaged on its way to this node")));
        }
        file.sync_all()
            .and_then(|()| fs::create_dir_all(&self.directory))
            .and_then(|()| fs::rename(from, self.path(digest)))
            .map_err(unwritable)?;
        Ok(true)
    }

    /// Opens a site. Unless this process has done so before, it checks all its bytes, and removes a damaged file for the next download.
    pub fn open(&self, digest: Digest, again: bool) -> Result<Site, JobError> {
        let path = self.path(digest);
        let damaged = |why: &dyn std::fmt::Display| {
            let _ = fs::remove_file(&path);
            JobError::new(RetryPolicy::Recompile, Code::E0213, format!("the site {digest} on this node is damaged: {why}"))
        };
        let mapped = File::open(&path).and_then(|file| Site::map(&file));
        let bytes = mapped
            .map_err(|error| JobError::new(RetryPolicy::Recompile, Code::E0302, format!("cannot open the site {digest}: {error}")))?;
        if !again {
            Site::check(&bytes).map_err(|error| damaged(&error))?;
        }
        Site::open(bytes).map_err(|error| damaged(&error))
    }

    /// Removes all sites but `needed`. Responses under way keep their bytes.
    pub fn remove_unused(&self, needed: &BTreeSet<Digest>) {
        let needed: BTreeSet<PathBuf> = needed.iter().map(|digest| self.path(*digest)).collect();
        for entry in fs::read_dir(&self.directory).into_iter().flatten().flatten().filter(|entry| !needed.contains(&entry.path())) {
            let age = entry.metadata().and_then(|metadata| metadata.modified()).map(|at| at.elapsed().unwrap_or_default());
            if age.is_ok_and(|age| age >= KEPT_MIN)
                && let Err(error) = fs::remove_file(entry.path())
            {
                tracing::warn!(path = %entry.path().display(), error = %error, "cannot remove a site");
            }
        }
    }

    fn path(&self, digest: Digest) -> PathBuf {
        self.directory.join(format!("{}.site", digest.hex()))
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn keeps_a_site_until_it_is_damaged_or_not_needed() {
        let root = tempfile::tempdir().unwrap();
        let (sites, incoming) = (SiteFiles::new(root.path().join("sites")), root.path().join("incoming"));
        let mut bytes = site::pack(&[("index.html".to_owned(), b"page".to_vec())]).unwrap();
        let digest = Digest::of(&bytes);
        let install =
            |bytes: &[u8]| fs::write(&incoming, bytes).map(|()| sites.install(digest, &incoming).map_err(|error| error.code)).unwrap();
        assert_eq!((install(b"\0asm"), install(&bytes[..40]), sites.has(digest)), (Ok(false), Err(Code::E0209), false));
        assert_eq!(install(&bytes), Ok(true));
        sites.remove_unused(&BTreeSet::new());
        File::open(sites.path(digest)).unwrap().set_modified(SystemTime::now() - KEPT_MIN).unwrap();
        sites.remove_unused(&[digest].into());
        assert!(sites.open(digest, false).unwrap().has_file("index.html"));
        sites.remove_unused(&BTreeSet::new());
        assert_eq!((sites.has(digest), install(&bytes)), (false, Ok(true)));
        bytes[70] ^= 1;
        fs::write(sites.path(digest), bytes).unwrap();
        assert_eq!((sites.open(digest, false).map(drop).map_err(|error| error.code), sites.has(digest)), (Err(Code::E0213), false));
    }
}

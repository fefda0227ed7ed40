//! Reads the files of a directory that is served as a site. Never follows a link out of the manifest's directory, so that a foreign
//! manifest cannot publish the user's files.

use std::{
    fs,
    path::{Path, PathBuf},
};

use super::{
    file_error::{FileError, unreadable},
    files::check_inside,
};

/// The only hidden directory that web sites publish (RFC 8615).
const WELL_KNOWN: &str = ".well-known";

/// Entries that are looked at. Links between directories can multiply a few of them without end.
const ENTRIES_MAX: usize = 4 * site::FILES_MAX;

/// Every file of `site` except hidden ones, which `.git` and `.env` are: its path in the site, and on this machine. `root` is the real
/// path of the manifest's directory.
pub(super) fn list(site: &Path, root: &Path) -> Result<Vec<(String, PathBuf)>, FileError> {
    check_inside(site, root)?;
    let mut walk = Walk { root, files: Vec::new(), entries: 0, above: Vec::new() };
    walk.directory(site, "")?;
    Ok(walk.files)
}

/// The contents of `files`.
pub(super) fn read(files: Vec<(String, PathBuf)>) -> Result<Vec<(String, Vec<u8>)>, FileError> {
    let mut total = 0;
    let read = |(name, path): (String, PathBuf)| {
        total += fs::metadata(&path).map_err(|error| unreadable(&path, &error))?.len();
        // Equal files are kept once, so the artifact may be smaller than they.
        if total > 4 * site::BYTES_MAX as u64 {
            return Err(too_much(&site::PackError::TooLarge));
        }
        Ok((name, fs::read(&path).map_err(|error| unreadable(&path, &error))?))
    };
    files.into_iter().map(read).collect()
}

pub(super) fn too_much(error: &site::PackError) -> FileError {
    let help = match error {
        site::PackError::TooManyFiles | site::PackError::TooLarge => "split it into several components, each with a route to its part",
        site::PackError::SameName(_) | site::PackError::Path(_) => "give it another name",
    };
    FileError { message: error.to_string(), help }
}

struct Walk<'a> {
    root: &'a Path,
    files: Vec<(String, PathBuf)>,
    entries: usize,
    /// The real paths of the directories that are being read.
    above: Vec<PathBuf>,
}

impl Walk<'_> {
    fn directory(&mut self, path: &Path, prefix: &str) -> Result<(), FileError> {
        let real = fs::canonicalize(path).map_err(|error| unreadable(path, &error))?;
        if self.above.iter().any(|above| above.starts_with(&real)) {
            return Err(FileError { message: format!("{} is a link to a parent directory", path.display()), help: "remove the link" });
        }
        self.above.push(real);
        for entry in fs::read_dir(path).map_err(|error| unreadable(path, &error))? {
            self.entry(&entry.map_err(|error| unreadable(path, &error))?, prefix)?;
        }
        self.above.pop();
        Ok(())
    }

    fn entry(&mut self, entry: &fs::DirEntry, prefix: &str) -> Result<(), FileError> {
        let path = entry.path();
        let wrong = |what: &str, help| Err(FileError { message: format!("{} {what}", path.display()), help });
        let Ok(name) = entry.file_name().into_string() else { return wrong("has a name that is not UTF-8", "give it another name") };
        if name.starts_with('.') && name != WELL_KNOWN {
            return Ok(());
        }
        self.entries += 1;
        if self.entries > ENTRIES_MAX || self.files.len() > site::FILES_MAX {
            return Err(too_much(&site::PackError::TooManyFiles));
        }
        let mut kind = entry.file_type().map_err(|error| unreadable(&path, &error))?;
        if kind.is_symlink() {
            check_inside(&path, self.root)?;
            kind = fs::metadata(&path).map_err(|error| unreadable(&path, &error))?.file_type();
        }
        if kind.is_dir() {
            return self.directory(&path, &format!("{prefix}{name}/"));
        }
        if !kind.is_file() {
            return wrong("is neither a file nor a directory", "remove it");
        }
        self.files.push((format!("{prefix}{name}"), path));
        Ok(())
    }
}

//! Copies files from a Volume. The destination appears only when it is complete.

use std::{
    fs::{self, File},
    io::{self, BufWriter, IsTerminal as _, Write},
    os::unix::fs::{MetadataExt as _, PermissionsExt as _},
    path::Path,
};

use flate2::{Compression, write::GzEncoder};
use model::data_parts::counted;
use rustix::{
    fs::{CWD, RenameFlags, renameat_with},
    io::Errno,
};
use volume::{Contents, Metadata, Snapshot};

use super::{SQLITE_SUFFIXES, STAGING, archive, location::Location, suffixes_of, transfer, with_suffix};
use crate::{
    failure::{Exit, Failure, Outcome, io_error_text},
    session::Session,
};

pub(super) async fn export(location: &Location, file: &Path, replace: bool, stop: bool, session: &Session) -> Outcome {
    let is_stdout = file == Path::new("-");
    if is_stdout && io::stdout().is_terminal() {
        return Err(Failure::usage("an archive is not written to a terminal", "name a file, or redirect the output"));
    }
    if !is_stdout && file.metadata().is_ok_and(|existing| !existing.is_file()) {
        return Err(Failure::usage(format!("{} is not a regular file", file.display()), "name a file, or `-` for standard output"));
    }
    if !is_stdout && !replace {
        refuse_existing(file)?;
    }
    let staging = (!is_stdout).then(|| staging_beside(file)).transpose()?;
    let snapshot = transfer::snapshot(location, Contents::All, stop, session).await?;
    let entries = entries_below(&snapshot, &snapshot.metadata("").map_err(|error| location.failure(&error))?, "");
    let write = || {
        let Some(staging) = &staging else { return archive::write(&snapshot, &entries, BufWriter::new(io::stdout().lock()))?.flush() };
        let staged = staging.path().join("archive");
        let output = File::create(&staged)?;
        output.set_permissions(fs::Permissions::from_mode(0o600))?;
        if file.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("gz") || extension.eq_ignore_ascii_case("tgz")) {
            archive::write(&snapshot, &entries, GzEncoder::new(&output, Compression::fast()))?.finish()?;
        } else {
            archive::write(&snapshot, &entries, BufWriter::new(&output))?.flush()?;
        }
        output.sync_all()?;
        if replace { fs::rename(staged, file) } else { rename_new(&staged, file) }
    };
    write().map_err(|error| cannot_write(file, &error))?;
    session.terminal.hint(format!("exported {} from {location}", summary(&entries)));
    Ok(Exit::Done)
}

pub(super) async fn copy(source: &Location, destination: &Path, replace: bool, stop: bool, session: &Session) -> Outcome {
    let name = source.path.rsplit('/').next().filter(|name| !name.is_empty()).unwrap_or(source.volume.name.as_str());
    let names_directory = destination.is_dir() || destination.as_os_str().as_encoded_bytes().ends_with(b"/");
    let destination = if names_directory { destination.join(name) } else { destination.to_owned() };
    let check_destination =
        |suffixes: &[&str]| suffixes.iter().filter(|_| !replace).try_for_each(|suffix| refuse_existing(&with_suffix(&destination, suffix)));
    check_destination(&[""])?;
    let staging = staging_beside(&destination)?;
    let path_of = |suffix: &str| format!("{}{suffix}", source.path);
    let paths = SQLITE_SUFFIXES.map(path_of);
    let contents = if source.path.is_empty() { Contents::All } else { Contents::Paths(&paths) };
    let snapshot = transfer::snapshot(source, contents, stop, session).await?;
    let top = snapshot.metadata(&source.path).map_err(|error| source.failure(&error))?;
    let suffixes =
        if top.is_directory { &[""] } else { suffixes_of(snapshot.read(top)).map_err(|error| cannot_write(&destination, &error))? };
    let is_directory = |suffix: &str| {
        with_suffix(&destination, suffix).is_dir() || snapshot.metadata(&path_of(suffix)).is_ok_and(|file| file.is_directory)
    };
    let suffixes: Vec<_> = suffixes.iter().copied().filter(|suffix| suffix.is_empty() || !is_directory(suffix)).collect();
    // A local program may have created its database during the download.
    check_destination(&suffixes)?;
    let mut copied = Vec::new();
    let mut write = || {
        let (new, old) = (staging.path().join("new"), staging.path().join("old"));
        for (suffix, file) in suffixes.iter().filter_map(|suffix| Some((suffix, snapshot.metadata(&path_of(suffix)).ok()?))) {
            let below = entries_below(&snapshot, &file, &source.path);
            write_entry(&snapshot, file, &with_suffix(&new, suffix))?;
            below.iter().try_for_each(|(path, file)| write_entry(&snapshot, *file, &with_suffix(&new, suffix).join(path)))?;
            keep_access(&destination, &with_suffix(&new, suffix))?;
            below.iter().try_for_each(|(path, _)| keep_access(&destination.join(path), &new.join(path)))?;
            copied.extend(below.into_iter().chain([(String::new(), file)]));
        }
        for (from, to) in replace.then_some((&destination, &old)).into_iter().chain([(&new, &destination)]) {
            let moves = suffixes.iter().map(|suffix| (with_suffix(from, suffix), with_suffix(to, suffix)));
            moves.filter(|(from, _)| from.symlink_metadata().is_ok()).try_for_each(|(from, to)| rename_new(&from, &to))?;
        }
        Ok(())
    };
    write().map_err(|error| cannot_write(&destination, &error))?;
    let leftover = staging.path().to_owned();
    if let Err(error) = staging.close() {
        session.terminal.hint(format!("the replaced files remain in {}: {}", leftover.display(), io_error_text(&error)));
    }
    session.terminal.hint(format!("copied {} to {}", summary(&copied), destination.display()));
    Ok(Exit::Done)
}

/// A link counts even if its target is missing.
fn refuse_existing(path: &Path) -> Result<(), Failure> {
    if path.symlink_metadata().is_ok() {
        return Err(Failure::new(Exit::Conflict, format!("{} exists", path.display()), "add --replace, or name another destination"));
    }
    Ok(())
}

/// Fails instead of replacing a file.
fn rename_new(from: &Path, to: &Path) -> io::Result<()> {
    match renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE) {
        // Some file systems, such as NFS, lack the flag.
        Err(Errno::INVAL | Errno::NOSYS | Errno::NOTSUP) if to.symlink_metadata().is_err() => fs::rename(from, to),
        result => Ok(result?),
    }
}

/// Leaves out the remains of an interrupted upload. `path` is the path of `directory`.
fn entries_below(snapshot: &Snapshot, directory: &Metadata, path: &str) -> Vec<(String, Metadata)> {
    let mut entries = snapshot.walk(directory);
    entries.retain(|(below, _)| !path.is_empty() || below.split('/').next() != Some(STAGING));
    entries
}

fn write_entry(snapshot: &Snapshot, file: Metadata, path: &Path) -> io::Result<()> {
    if file.is_directory {
        return fs::create_dir(path);
    }
    let mut output = File::create_new(path)?;
    io::copy(&mut snapshot.read(file), &mut output)?;
    output.set_modified(file.modified)
}

/// Gives `staged` the owner and the permissions of the file that it replaces, so that a private file stays private.
fn keep_access(replaced: &Path, staged: &Path) -> io::Result<()> {
    let Some(old) = replaced.metadata().ok().filter(|old| old.is_dir() == staged.is_dir()) else { return Ok(()) };
    // Only root can give a file away.
    let _ = std::os::unix::fs::chown(staged, Some(old.uid()), Some(old.gid()));
    // A directory must be writable to be moved or removed.
    fs::set_permissions(staged, fs::Permissions::from_mode(old.mode() & 0o777 | if old.is_dir() { 0o700 } else { 0 }))
}

/// A temporary directory from which a rename reaches `path`.
fn staging_beside(path: &Path) -> Result<tempfile::TempDir, Failure> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    tempfile::Builder::new().prefix(".shoal-").tempdir_in(parent).map_err(|error| cannot_write(path, &error))
}

fn summary(entries: &[(String, Metadata)]) -> String {
    let sizes = || entries.iter().filter(|(_, file)| !file.is_directory).map(|(_, file)| file.size);
    format!("{} ({})", counted(Some(sizes().count() as u64), "file"), transfer::mebibytes(sizes().sum()))
}

fn cannot_write(path: &Path, error: &io::Error) -> Failure {
    Failure::new(Exit::Error, format!("cannot write {}: {}", path.display(), io_error_text(error)), "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replacement_keeps_the_permissions_but_no_special_bits() {
        let directory = tempfile::tempdir().unwrap();
        let (replaced, staged) = (directory.path().join("replaced"), directory.path().join("staged"));
        for path in [&replaced, &staged] {
            fs::write(path, "").unwrap();
        }
        fs::set_permissions(&replaced, fs::Permissions::from_mode(0o4700)).unwrap();
        keep_access(&replaced, &staged).unwrap();
        assert_eq!(staged.metadata().unwrap().mode() & 0o7777, 0o700);
    }

    #[test]
    fn keeps_a_file_that_appears_during_the_download() {
        let directory = tempfile::tempdir().unwrap();
        let (staged, destination) = (directory.path().join("staged"), directory.path().join("destination"));
        fs::write(&staged, "downloaded").unwrap();
        fs::write(&destination, "local").unwrap();
        assert_eq!(rename_new(&staged, &destination).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(fs::read_to_string(destination).unwrap(), "local");
    }
}

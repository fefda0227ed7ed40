//! Copies files from a Volume. The destination appears only when it is complete.

use std::{
    fs::{self, File},
    io::{self, BufWriter, IsTerminal as _, Write},
    os::unix::fs::{MetadataExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
};

use flate2::{Compression, write::GzEncoder};
use model::data_parts::counted;
use rustix::{
    fs::{CWD, RenameFlags, renameat_with},
    io::Errno,
};
use volume::{Contents, INODES_MAX, Metadata, Snapshot};

use super::{
    STAGING, archive,
    location::{self, Location},
    replacement::{Consent, Listed, Replacement},
    sqlite_files::{self, JOURNAL_SUFFIXES, Neighbors},
    transfer,
};
use crate::{
    failure::{Exit, Failure, Outcome, io_error_text},
    output::sanitize::sanitize_line,
    session::Session,
};

const STAGING_PREFIX: &str = ".shoal-";

/// What a download does to the entries of one local directory.
struct Download<'a> {
    snapshot: &'a Snapshot,
    directory: PathBuf,
    /// Relative to `directory`. A directory precedes its entries.
    entries: Vec<(String, Metadata)>,
    replacement: Replacement,
}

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

pub(super) async fn copy(source: &Location, destination: &Path, may_replace: bool, stop: bool, session: &Session) -> Outcome {
    let name = source.path.rsplit('/').next().filter(|name| !name.is_empty()).unwrap_or(source.volume.name.as_str());
    let names_directory = destination.is_dir() || destination.as_os_str().as_encoded_bytes().ends_with(b"/");
    let destination = if names_directory && !source.means_entries { destination.join(name) } else { destination.to_owned() };
    // The name of the Volume does not stand for a local directory that happens to have it.
    let consent = Consent { may_replace, may_delete: !source.means_entries && !source.path.is_empty() };
    // The names allow a refusal before the app is stopped.
    let names = transfer::snapshot(source, Contents::Paths(&[]), false, session).await?;
    let planned = Download::new(&names, source, &destination, consent)?;
    planned.check()?;
    let staging = staging_beside(&planned.directory.join(name))?;
    let paths: Vec<_> = [""].into_iter().chain(JOURNAL_SUFFIXES).map(|suffix| format!("{}{suffix}", source.path)).collect();
    let contents = if source.path.is_empty() { Contents::All } else { Contents::Paths(&paths) };
    let snapshot = transfer::snapshot(source, contents, stop, session).await?;
    let mut download = Download::new(&snapshot, source, &destination, consent)?;
    download.add_journals(source, &destination, consent, session).map_err(|error| cannot_write(&destination, &error))?;
    // A local program may have created its database during the download.
    download.check()?;
    if let Err(error) = download.write(staging.path()) {
        if fs::read_dir(staging.path().join("old")).is_ok_and(|mut replaced| replaced.next().is_some()) {
            session.terminal.eprint(format!("the replaced files remain in {}", staging.keep().join("old").display()));
        }
        return Err(cannot_write(&destination, &error));
    }
    let leftover = staging.path().to_owned();
    if let Err(error) = staging.close() {
        session.terminal.hint(format!("the replaced files remain in {}: {}", leftover.display(), io_error_text(&error)));
    }
    session.terminal.hint(format!("copied {} to {}", summary(&download.entries), destination.display()));
    Ok(Exit::Done)
}

impl<'a> Download<'a> {
    /// `source` becomes `destination`.
    fn new(snapshot: &'a Snapshot, source: &Location, destination: &Path, consent: Consent) -> Result<Self, Failure> {
        let top = snapshot.metadata(&source.path).map_err(|error| source.failure(&error))?;
        if source.means_entries && !top.is_directory {
            return Err(Failure::usage(format!("{source} is not a directory"), "leave out the final `/.`"));
        }
        let below = entries_below(snapshot, &top, &source.path);
        // The directory itself stays, because it may be the working directory.
        if source.means_entries && destination.is_dir() {
            let mut replacement = replacement_by(&below, consent);
            for entry in fs::read_dir(destination)
                .and_then(Iterator::collect::<io::Result<Vec<_>>>)
                .map_err(|error| cannot_write(destination, &error))?
            {
                replacement
                    .names
                    .extend(Some(entry.file_name().to_string_lossy().into_owned()).filter(|name| !name.starts_with(STAGING_PREFIX)));
            }
            return Ok(Self { snapshot, directory: destination.to_owned(), entries: below, replacement });
        }
        let nameless = || Failure::usage(format!("{} has no name in UTF-8", destination.display()), "name another destination");
        let name = destination.file_name().and_then(|name| name.to_str()).ok_or_else(nameless)?;
        let below = below.into_iter().map(|(path, file)| (location::join(name, &path), file));
        let entries: Vec<_> = [(name.to_owned(), top)].into_iter().chain(below).collect();
        let directory = destination.parent().unwrap_or(Path::new("")).to_owned();
        Ok(Self { snapshot, directory, replacement: replacement_by(&entries, consent), entries })
    }

    /// A database brings its journals, and displaces the journals of the file that it replaces.
    fn add_journals(&mut self, source: &Location, destination: &Path, consent: Consent, session: &Session) -> io::Result<()> {
        let snapshot = self.snapshot;
        let file_with = |suffix: &str| snapshot.metadata(&format!("{}{suffix}", source.path)).ok().filter(|file| !file.is_directory);
        let (Some(file), Some((name, _))) = (file_with(""), self.entries.first().cloned()) else { return Ok(()) };
        let (new, old) = (Neighbors::read(|suffix| Some(Ok(snapshot.read(file_with(suffix)?))))?, Neighbors::of_local(destination)?);
        let is_database = new.are_journals_of(&sqlite_files::start_of(snapshot.read(file))?);
        if is_database {
            self.entries.extend(new.suffixes().filter_map(|suffix| Some((format!("{name}{suffix}"), file_with(suffix)?))));
            self.replacement = replacement_by(&self.entries, consent);
        } else {
            new.warn_of_unrelated(&source.to_string(), "was not copied", &session.terminal);
        }
        if is_database || old.have_journal() {
            self.replacement.names.extend(old.suffixes().map(|suffix| format!("{name}{suffix}")));
        } else {
            old.warn_of_unrelated(&destination.display().to_string(), "is kept", &session.terminal);
        }
        Ok(())
    }

    fn check(&self) -> Result<(), Failure> {
        let existing = self.existing().map_err(|error| cannot_write(&self.directory.join("."), &error))?;
        let shown = |path: &str| sanitize_line(&self.directory.join(path).display().to_string());
        self.replacement.check(&existing, shown, "or name another destination")
    }

    /// What the download would replace. A link counts as a file, even if its target is missing.
    fn existing(&self) -> io::Result<Vec<Listed>> {
        let (mut found, mut files) = (Vec::new(), 0);
        let mut pending: Vec<PathBuf> = self.replacement.names.iter().rev().map(PathBuf::from).collect();
        // More files than a Volume can have prove that some would be deleted.
        while let Some(path) = pending.pop().filter(|_| files <= INODES_MAX) {
            let is_directory = match self.directory.join(&path).symlink_metadata() {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                metadata => metadata?.is_dir(),
            };
            if is_directory {
                for entry in fs::read_dir(self.directory.join(&path))? {
                    pending.push(path.join(entry?.file_name()));
                }
            }
            files += usize::from(!is_directory);
            found.push((path.to_string_lossy().into_owned(), is_directory));
        }
        found.sort();
        Ok(found)
    }

    fn write(&self, staging: &Path) -> io::Result<()> {
        let (new, old) = (staging.join("new"), staging.join("old"));
        fs::create_dir(&new).and_then(|()| fs::create_dir(&old))?;
        self.entries.iter().try_for_each(|(path, file)| write_entry(self.snapshot, *file, &new.join(path)))?;
        for (path, file) in &self.entries {
            // The journals of a private database are private too.
            let stem = JOURNAL_SUFFIXES.iter().find_map(|suffix| path.strip_suffix(suffix)).filter(|_| !file.is_directory);
            stem.into_iter().chain([path.as_str()]).try_for_each(|model| keep_access(&self.directory.join(model), &new.join(path)))?;
        }
        for (from, to) in [(&self.directory, &old), (&new, &self.directory)] {
            let moves = self.replacement.names.iter().map(|name| (from.join(name), to.join(name)));
            moves.filter(|(from, _)| from.symlink_metadata().is_ok()).try_for_each(|(from, to)| rename_new(&from, &to))?;
        }
        Ok(())
    }
}

fn replacement_by(entries: &[(String, Metadata)], consent: Consent) -> Replacement {
    Replacement::new(entries.iter().map(|(path, file)| (path.clone(), file.is_directory)), consent)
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
    tempfile::Builder::new().prefix(STAGING_PREFIX).tempdir_in(parent).map_err(|error| cannot_write(path, &error))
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

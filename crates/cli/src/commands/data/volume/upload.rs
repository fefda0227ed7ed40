//! Copies files to a Volume. They are staged in the Volume, and then published by one atomic operation.

use std::{collections::BTreeSet, fs::File, os::unix::fs::FileExt as _, path::Path, sync::Arc};

use anyhow::Context as _;
use model::data_parts::counted;
use volume::{Contents, FileError, Grant, Handle, INODES_MAX, Limits, OpenOptions, Position, Volume, cost_of_file};

use super::{
    STAGING,
    archive::{self, Archive, Entry},
    location::{self, Location},
    mounts,
    replacement::{Consent, Listed, Replacement},
    sqlite_files::{self, JOURNAL_SUFFIXES, Neighbors, START_BYTES},
    transfer::{self, Loan},
};
use crate::{
    failure::{Exit, Failure, Outcome},
    output::sanitize::sanitize_line,
    progress_bar::ProgressBar,
    session::Session,
};

/// Bytes that are read from a local file at once.
const CHUNK_BYTES: u64 = 1 << 20;

/// Top-level entries that an upload adds and replaces together. They must fit into one batch.
const MOVES_MAX: usize = 200;

/// What an upload does to the entries of one directory of the Volume.
struct Upload<'a> {
    location: &'a Location,
    directory: String,
    /// Relative to `directory`.
    entries: &'a [Entry],
    replacement: Replacement,
    /// What is uploaded, unless that is a directory or an archive.
    file: Option<SingleFile<'a>>,
}

#[derive(Clone, Copy)]
struct SingleFile<'a> {
    name: &'a str,
    is_database: bool,
}

/// Replaces only the top-level directories that the archive has, so a wrong archive cannot empty the Volume.
pub(super) async fn import(file: &Path, location: &Location, may_replace: bool, session: &Session) -> Outcome {
    let archive = Archive::read(file).with_context(|| format!("cannot import {}", file.display()))?;
    let names = transfer::snapshot(location, Contents::Paths(&[]), false, session).await?;
    let (entries, volume) = (&archive.entries, &location.volume);
    let directories = top_names(entries);
    // An export includes the directories that are no longer mounted, and must remain importable.
    let has_mounted = directories.iter().any(|name| volume.paths.contains_key(name));
    for name in &directories {
        match mounts::check_visible(volume.name.as_str(), &volume.paths, name) {
            Err(_) if has_mounted && names.metadata(name).is_ok() => {
                session.terminal.eprint(format!("warning: no app mounts {}:/{}", volume.name, sanitize_line(name)));
            }
            checked => checked?,
        }
    }
    let replacement = replacement_by(entries, Consent { may_replace, may_delete: true });
    Upload { location, directory: String::new(), entries, replacement, file: None }.run(&names, session).await?;
    let earlier = names.metadata("").map(|root| names.walk(&root)).unwrap_or_default();
    for (name, _) in earlier.iter().filter(|(path, _)| !path.contains('/') && path != STAGING && !directories.contains(path)) {
        session.terminal.hint(format!("kept {}:/{}, which the archive does not have", volume.name, sanitize_line(name)));
    }
    Ok(Exit::Done)
}

pub(super) async fn copy(source: &Path, location: &Location, may_replace: bool, session: &Session) -> Outcome {
    let unreadable = || format!("cannot read {}", source.display());
    let absolute = source.canonicalize().with_context(unreadable)?;
    let names = transfer::snapshot(location, Contents::Paths(&[]), false, session).await?;
    let is_directory = |path: &str| names.metadata(path).is_ok_and(|existing| existing.is_directory);
    let name = source.file_name().or(absolute.file_name()).and_then(|name| name.to_str());
    let name = name.with_context(|| format!("{} has no name in UTF-8", source.display()))?;
    let is_file = !absolute.is_dir();
    // A top-level directory exists as soon as an app has run, so the result must not depend on its existence.
    let is_into = if location.path.contains('/') { is_directory(&location.path) } else { is_file || name != location.path };
    let means_entries = location::means_entries(&source.to_string_lossy());
    let is_itself = means_entries && !location.path.is_empty() && source != Path::new(".");
    let path =
        if (is_into || location.names_directory) && !is_itself { location::join(&location.path, name) } else { location.path.clone() };
    let (directory, name) = path.rsplit_once('/').unwrap_or(("", &path));
    if (is_file && directory.is_empty()) || path.split('/').next() == Some(STAGING) {
        let help = format!("name a key of `volume.paths`, as in `{}:/data`", location.volume.name);
        return Err(Failure::usage(
            format!("no app could see `/{}`: apps mount the top-level directories of a Volume", sanitize_line(&path)),
            help,
        ));
    }
    mounts::check_visible(location.volume.name.as_str(), &location.volume.paths, &path)?;
    let mut entries = Vec::new();
    let (neighbors, is_database) = archive::add_with_companions(&absolute, name, &mut entries)?;
    let replacement = replacement_by(&entries, Consent { may_replace, may_delete: !means_entries && source.file_name().is_some() });
    let file = is_file.then_some(SingleFile { name, is_database });
    Upload { location, directory: directory.to_owned(), entries: &entries, replacement, file }.run(&names, session).await?;
    if !is_database {
        neighbors.warn_of_unrelated(&absolute.display().to_string(), "was not copied", &session.terminal);
    }
    Ok(Exit::Done)
}

fn replacement_by(entries: &[Entry], consent: Consent) -> Replacement {
    Replacement::new(entries.iter().map(|entry| (entry.path.clone(), entry.contents.is_none())), consent)
}

fn top_names(entries: &[Entry]) -> BTreeSet<String> {
    entries.iter().filter_map(|entry| entry.path.split('/').next()).map(str::to_owned).collect()
}

impl Upload<'_> {
    /// `names` allows a refusal before the app is stopped.
    async fn run(&self, names: &volume::Snapshot, session: &Session) -> Result<(), Failure> {
        let existing = names.metadata(&self.directory).map(|directory| names.walk(&directory)).unwrap_or_default();
        let existing: Vec<Listed> = existing.into_iter().map(|(path, file)| (path, file.is_directory)).collect();
        self.check(&self.replacement, &existing)?;
        let mut before = names.metadata("").map(|root| names.walk(&root)).unwrap_or_default();
        before.retain(|(path, _)| path.split('/').next() != Some(STAGING));
        let after = before.len() - existing.iter().filter(|(path, _)| self.replacement.replaces(path)).count() + self.entries.len();
        if after > INODES_MAX {
            let message = format!("{} would have {after} files and directories, and a Volume has at most {INODES_MAX}", self.location);
            return Err(Failure::new(Exit::Error, message, "keep many files in S3"));
        }
        let sizes = || self.entries.iter().filter_map(|entry| Some(entry.contents.as_ref()?.bytes));
        let old_costs = before.iter().map(|(path, file)| cost_of_file(path, file.size));
        let new_costs = self.entries.iter().map(|entry| cost_of_file(&entry.path, entry.contents.as_ref().map_or(0, |file| file.bytes)));
        if old_costs.chain(new_costs).sum::<u64>() > self.location.volume.max_bytes.0 {
            return Err(self.location.failure(&FileError::NoSpace));
        }
        transfer::with_loan(self.location, session, async |loan| self.run_with_loan(loan, sizes().sum(), session).await).await?;
        let files = counted(Some(sizes().count() as u64), "file");
        let places: Vec<_> = self.replacement.names.iter().map(|name| self.shown(name)).collect();
        session.terminal.print(format!("copied {files} ({}) to {}", transfer::mebibytes(sizes().sum()), places.join(", ")));
        self.advise_on_wal(session);
        Ok(())
    }

    fn advise_on_wal(&self, session: &Session) {
        let is_in_wal_mode = |entry: &&Entry| {
            entry.contents.as_ref().is_some_and(|file| file.start().is_ok_and(|start| sqlite_files::is_in_wal_mode(&start)))
        };
        let Some(database) = self.entries.iter().find(is_in_wal_mode) else { return };
        session.terminal.hint(format!(
            "{} is a SQLite database in WAL mode. If the program cannot open it, as with rusqlite, run `PRAGMA journal_mode=DELETE` \
             on the local file and upload it again, or let the program begin with `PRAGMA locking_mode=EXCLUSIVE`",
            self.shown(&database.path)
        ));
    }

    async fn run_with_loan(&self, loan: &Loan, total_bytes: u64, session: &Session) -> Result<(), Failure> {
        let failure = |error: FileError| self.location.failure(&error);
        let bucket = Arc::new(session.client().await?.volume_data(self.location.id(), Some(loan.transfer)));
        let grant = Grant { number: loan.grant.number, max_bytes: loan.grant.max_bytes, is_initialized: loan.grant.is_initialized };
        let volume = Volume::attach(bucket, grant, Limits { inodes: 2 * INODES_MAX, ..Limits::default() })
            .await
            .map_err(|loss| failure(loss.into()))?;
        let root = volume.root();
        // The app has run since the first check.
        let existing = below(&root, &self.directory).await.map_err(failure)?;
        let mut replacement = self.replacement.clone();
        replacement.names.extend(self.stale_journals(&root, session).await.map_err(failure)?);
        self.check(&replacement, &existing)?;
        let result = async {
            root.remove_tree(STAGING).await.map_err(failure)?;
            self.stage(&root, total_bytes, session).await?;
            self.publish(&root, &replacement, &existing).await?;
            volume.commit().await.map_err(|loss| failure(loss.into()))?;
            loan.has_published.set(true);
            Ok(())
        };
        let result = result.await;
        let removed = root.remove_tree(STAGING).await;
        volume.collect_garbage();
        if let Err(error) = removed.and(volume.release().await.map_err(FileError::from)) {
            session.terminal.hint(format!("`/{STAGING}` uses space in the Volume until its app starts: {error}"));
        }
        result
    }

    fn shown(&self, path: &str) -> String {
        format!("{}:/{}", self.location.volume.name, sanitize_line(&location::join(&self.directory, path)))
    }

    fn check(&self, replacement: &Replacement, existing: &[Listed]) -> Result<(), Failure> {
        let volume = &self.location.volume.name;
        let alternative = format!("to keep a copy first:   shoal volume export {volume} {volume}-before-import.tar");
        replacement.check(existing, |path| self.shown(path), &alternative)
    }

    /// The names of the journals at the destination of a single file. SQLite would apply them to the new file.
    async fn stale_journals(&self, root: &Handle, session: &Session) -> Result<Vec<String>, FileError> {
        let Some(SingleFile { name, is_database }) = self.file else { return Ok(Vec::new()) };
        let mut neighbors = Neighbors::default();
        for suffix in JOURNAL_SUFFIXES {
            let path = location::join(&self.directory, &format!("{name}{suffix}"));
            if root.metadata_at(&path).is_ok_and(|file| !file.is_directory) {
                neighbors.0.push((suffix, root.open(&path, OpenOptions::default()).await?.read(0, START_BYTES).await?));
            }
        }
        if is_database || neighbors.have_journal() {
            return Ok(neighbors.suffixes().map(|suffix| format!("{name}{suffix}")).collect());
        }
        neighbors.warn_of_unrelated(&self.shown(name), "is kept", &session.terminal);
        Ok(Vec::new())
    }

    async fn stage(&self, root: &Handle, total_bytes: u64, session: &Session) -> Result<(), Failure> {
        let (bar, mut sent_bytes) = (ProgressBar::new(&session.terminal, &format!("writing {}", self.location)), 0);
        for entry in self.entries {
            let failure = |error: FileError| match error {
                FileError::NameTooLong => Failure::new(Exit::Error, format!("{}: {error}", self.shown(&entry.path)), "rename the file"),
                _ => self.location.failure(&error),
            };
            let path = format!("{STAGING}/new/{}", entry.path);
            let Some(extent) = &entry.contents else {
                create_directories(root, &path).await.map_err(failure)?;
                continue;
            };
            create_directories(root, path.rsplit_once('/').map_or("", |(directory, _)| directory)).await.map_err(failure)?;
            let options = OpenOptions { create: true, truncate: true, write: true, ..OpenOptions::default() };
            let file = root.open(&path, options).await.map_err(failure)?;
            let unreadable = || format!("cannot read {}", extent.file.display());
            let local = File::open(&extent.file).with_context(unreadable)?;
            for offset in (0..extent.bytes).step_by(CHUNK_BYTES as usize) {
                let mut chunk = vec![0; CHUNK_BYTES.min(extent.bytes - offset) as usize];
                local.read_exact_at(&mut chunk, extent.offset + offset).with_context(unreadable)?;
                file.write_all(Position::At(offset), &chunk).await.map_err(failure)?;
                sent_bytes += chunk.len() as u64;
                bar.set(sent_bytes, Some(total_bytes));
            }
            file.set_modified(entry.modified).await.map_err(failure)?;
        }
        Ok(())
    }

    async fn publish(&self, root: &Handle, replacement: &Replacement, existing: &[Listed]) -> Result<(), Failure> {
        let failure = |error: FileError| self.location.failure(&error);
        let place = |name: &str| location::join(&self.directory, name);
        let old = existing.iter().map(|(path, _)| path).filter(|path| !path.contains('/') && replacement.replaces(path));
        let mut moves: Vec<_> = old.map(|name| (place(name), format!("{STAGING}/old/{name}"))).collect();
        moves.extend(top_names(self.entries).iter().map(|name| (format!("{STAGING}/new/{name}"), place(name))));
        if moves.len() > MOVES_MAX {
            let message = format!("the Volume and the archive together have more than {MOVES_MAX} top-level directories");
            return Err(Failure::new(Exit::Error, message, "put the files into the directories that `volume.paths` names"));
        }
        create_directories(root, &format!("{STAGING}/old")).await.map_err(failure)?;
        create_directories(root, &self.directory).await.map_err(failure)?;
        root.rename_together(&moves).await.map_err(failure)
    }
}

async fn create_directories(root: &Handle, path: &str) -> Result<(), FileError> {
    for end in path.match_indices('/').map(|(end, _)| end).chain([path.len()]).filter(|end| *end > 0) {
        match root.create_directory(&path[..end]).await {
            Err(FileError::Exists) if root.metadata_at(&path[..end])?.is_directory => {}
            Err(FileError::Exists) => return Err(FileError::NotDirectory),
            other => other?,
        }
    }
    Ok(())
}

/// The paths below `directory`, each with whether it is a directory. A directory precedes its entries.
async fn below(root: &Handle, directory: &str) -> Result<Vec<Listed>, FileError> {
    let mut found = Vec::new();
    let mut pending = vec![String::new()];
    while let Some(path) = pending.pop() {
        let handle = match root.open(&format!("./{directory}/{path}"), OpenOptions::default()).await {
            Err(FileError::NotFound) => continue,
            other => other?,
        };
        let mut name = String::new();
        while let Some(entry) = handle.entry_after(&name)? {
            name = entry.name;
            pending.extend(entry.is_directory.then(|| location::join(&path, &name)));
            found.push((location::join(&path, &name), entry.is_directory));
        }
    }
    Ok(found)
}

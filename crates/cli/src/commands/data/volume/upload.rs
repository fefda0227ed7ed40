//! Copies files to a Volume. They are staged in the Volume, and then published by one atomic operation.

use std::{collections::BTreeSet, fs::File, os::unix::fs::FileExt as _, path::Path, sync::Arc};

use anyhow::Context as _;
use model::data_parts::counted;
use volume::{Contents, FileError, Grant, Handle, INODES_MAX, Limits, OpenOptions, Position, Volume, cost_of_file};

use super::{
    STAGING,
    archive::{self, Archive, Entry},
    location::{self, Location},
    transfer::{self, Loan, Progress},
};
use crate::{
    failure::{Exit, Failure, Outcome},
    output::sanitize::sanitize_line,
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
    /// The names in `directory` that it replaces.
    replaced: BTreeSet<String>,
    may_replace: bool,
    /// For `DIR/.`, with which `cp` deletes nothing: `entries` must have every file that they replace.
    keeps_all_names: bool,
}

/// Replaces only the top-level directories that the archive has, so a wrong archive cannot empty the Volume.
pub(super) async fn import(file: &Path, location: &Location, may_replace: bool, session: &Session) -> Outcome {
    let archive = Archive::read(file).with_context(|| format!("cannot import {}", file.display()))?;
    let names = transfer::snapshot(location, Contents::Paths(&[]), false, session).await?;
    let (entries, replaced) = (&archive.entries, top_names(&archive.entries));
    let upload = Upload { location, directory: String::new(), entries, replaced, may_replace, keeps_all_names: false };
    upload.run(&names, session).await?;
    let earlier = names.metadata("").map(|root| names.walk(&root)).unwrap_or_default();
    for (name, _) in earlier.iter().filter(|(path, _)| !path.contains('/') && path != STAGING && !upload.replaces(path)) {
        session.terminal.hint(format!("kept {}:/{}, which the archive does not have", location.volume.name, sanitize_line(name)));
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
    let means_entries = source.to_string_lossy().rsplit('/').find(|part| !part.is_empty()) == Some(".");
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
    let mut entries = Vec::new();
    let suffixes = archive::add_with_companions(&absolute, name, &mut entries)?;
    let stale = suffixes.iter().filter(|suffix| !is_directory(&format!("{path}{suffix}"))).map(|suffix| format!("{name}{suffix}"));
    let replaced = top_names(&entries).into_iter().chain(stale).collect();
    let upload =
        Upload { location, directory: directory.to_owned(), entries: &entries, replaced, may_replace, keeps_all_names: means_entries };
    upload.run(&names, session).await?;
    Ok(Exit::Done)
}

fn top_names(entries: &[Entry]) -> BTreeSet<String> {
    entries.iter().filter_map(|entry| entry.path.split('/').next()).map(str::to_owned).collect()
}

impl Upload<'_> {
    /// `names` allows a refusal before the app is stopped.
    async fn run(&self, names: &volume::Snapshot, session: &Session) -> Result<(), Failure> {
        let existing = names.metadata(&self.directory).map(|directory| names.walk(&directory)).unwrap_or_default();
        self.check_replaceable(existing.iter().filter(|(_, file)| !file.is_directory).map(|(path, _)| path.clone()))?;
        let mut before = names.metadata("").map(|root| names.walk(&root)).unwrap_or_default();
        before.retain(|(path, _)| path.split('/').next() != Some(STAGING));
        let after = before.len() - existing.iter().filter(|(path, _)| self.replaces(path)).count() + self.entries.len();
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
        let place = |name: &String| format!("{}:/{}", self.location.volume.name, sanitize_line(&location::join(&self.directory, name)));
        let places: Vec<_> = top_names(self.entries).iter().map(place).collect();
        session.terminal.print(format!("copied {files} ({}) to {}", transfer::mebibytes(sizes().sum()), places.join(", ")));
        Ok(())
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
        self.check_replaceable(existing.iter().filter(|(_, is_directory)| !is_directory).map(|(path, _)| path.clone()))?;
        let result = async {
            root.remove_tree(STAGING).await.map_err(failure)?;
            self.stage(&root, total_bytes, session).await?;
            self.publish(&root, &existing).await?;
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

    fn replaces(&self, path: &str) -> bool {
        self.replaced.contains(path.split('/').next().unwrap_or_default())
    }

    /// `files` are the existing files below the directory.
    fn check_replaceable(&self, files: impl Iterator<Item = String>) -> Result<(), Failure> {
        let volume = &self.location.volume.name;
        let shown = |path: &str| sanitize_line(&location::join(&self.directory, path));
        let replaced: Vec<_> = files.filter(|path| self.replaces(path)).collect();
        let new: BTreeSet<_> = self.entries.iter().filter(|entry| entry.contents.is_some()).map(|entry| &entry.path).collect();
        if let Some(path) = replaced.iter().find(|path| self.keeps_all_names && !new.contains(path)) {
            let message = format!("{volume}:/{} would be deleted, because the source does not have it", shown(path));
            return Err(Failure::new(Exit::Conflict, message, "add that file to the source, or copy the entries of the source one by one"));
        }
        let Some(path) = replaced.first().filter(|_| !self.may_replace).map(|path| shown(path)) else { return Ok(()) };
        let help = format!("add --replace; to keep a copy first:   shoal volume export {volume} {volume}-before-import.tar");
        Err(Failure::new(Exit::Conflict, format!("{volume}:/{path} exists, and would be replaced"), help))
    }

    async fn stage(&self, root: &Handle, total_bytes: u64, session: &Session) -> Result<(), Failure> {
        let failure = |error: FileError| self.location.failure(&error);
        let (mut progress, mut sent_bytes) = (Progress::new("sent", session), 0);
        for entry in self.entries {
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
                progress.show(sent_bytes, Some(total_bytes));
            }
            file.set_modified(entry.modified).await.map_err(failure)?;
        }
        Ok(())
    }

    async fn publish(&self, root: &Handle, existing: &[(String, bool)]) -> Result<(), Failure> {
        let failure = |error: FileError| self.location.failure(&error);
        let place = |name: &str| location::join(&self.directory, name);
        let old = existing.iter().map(|(path, _)| path).filter(|path| !path.contains('/') && self.replaces(path));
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
async fn below(root: &Handle, directory: &str) -> Result<Vec<(String, bool)>, FileError> {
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

//! The calls that take a path in a mount. A name is looked up in the Volume first, and then in `files`.
//!
//! Every change goes to the Volume. A name that `files` has cannot be removed, so the Volume needs no record of deletions, and the path of
//! a directory that `files` has never changes.

use std::{ops::Bound, sync::Arc};

use volume::{FileError, Handle, OpenOptions, Position, STAGING};
use wasmtime_wasi::p2::{
    FsError, FsResult,
    bindings::filesystem::{
        preopens,
        types::{DescriptorFlags, DescriptorStat, DirectoryEntry, ErrorCode, HostDescriptor, MetadataHashValue, OpenFlags, PathFlags},
    },
};

use super::{
    mounted::{OpenFile, hash_of, stat_of, type_of},
    packaged::{Entries, GuestPath, Kind, joined},
    view::{Fd, View, borrowed},
};
use crate::limits;

/// Set in the inode number of everything in `files`, and in no number of a Volume. The JavaScript engine opens every file of a mount for
/// writing, so its runtime needs this bit to read a packaged file without copying it.
const PACKAGED_INODE: u64 = 1 << 52;

/// What a path of the guest names.
pub(super) struct Place {
    base: Handle,
    /// Relative to `base`.
    path: String,
    /// `None` if `files` has nothing below the descriptor. Otherwise `base` is the mount.
    guest: Option<GuestPath>,
    /// What `files` has there, even if the Volume hides it.
    packaged: Option<Kind>,
}

/// A `directory-entry-stream` of a mount.
pub(super) struct Listing {
    stored: Option<Handle>,
    packaged: Option<Arc<Entries>>,
    last_name: String,
}

impl Place {
    /// What only `files` has here.
    fn only_packaged(&self) -> Option<Kind> {
        self.packaged.filter(|_| self.base.metadata_at(&self.path) == Err(FileError::NotFound))
    }

    /// What the guest sees of `files` here. A directory is visible unless the Volume has a file in its place.
    fn visible(&self) -> Option<Kind> {
        let is_merged = self.packaged == Some(Kind::Directory) && self.base.metadata_at(&self.path).is_ok_and(|found| found.is_directory);
        if is_merged { self.packaged } else { self.only_packaged() }
    }

    /// The path below the root of `files`.
    fn in_files(&self) -> String {
        let guest = self.guest.as_ref().expect("only a place with a path in the guest is packaged");
        format!("{}/{}", &guest.whole[1..guest.mount_bytes], self.path)
    }
}

impl Listing {
    pub(super) fn next_entry(&mut self) -> Result<Option<DirectoryEntry>, FileError> {
        let stored = self.stored.as_ref().map_or(Ok(None), |directory| directory.entry_after(&self.last_name))?;
        let later = (Bound::Excluded(self.last_name.as_str()), Bound::Unbounded);
        let packaged = self.packaged.as_ref().and_then(|entries| entries.range::<str, _>(later).next());
        let packaged = packaged.map(|(name, kind)| volume::DirectoryEntry { name: name.clone(), is_directory: *kind == Kind::Directory });
        // Of two equal names, the first wins.
        let Some(entry) = stored.into_iter().chain(packaged).min_by(|one, other| one.name.cmp(&other.name)) else { return Ok(None) };
        self.last_name.clone_from(&entry.name);
        Ok(Some(DirectoryEntry { type_: type_of(entry.is_directory), name: entry.name }))
    }
}

pub(super) fn marked_as_packaged(hash: MetadataHashValue) -> MetadataHashValue {
    MetadataHashValue { lower: hash.lower | PACKAGED_INODE, ..hash }
}

impl View<'_> {
    pub(super) fn place(&self, base: OpenFile, path: String) -> FsResult<Place> {
        let Some(directory) = base.merged.filter(|_| !path.is_empty()) else {
            return Ok(Place { base: base.handle, path, guest: None, packaged: None });
        };
        let guest = GuestPath { whole: joined(&directory.whole, &path).ok_or(ErrorCode::NotPermitted)?, ..directory };
        // These endings demand a directory.
        let ending = match path.rsplit('/').next() {
            _ if guest.in_mount().is_empty() => ".",
            Some("") => "/",
            Some("." | "..") => "/.",
            _ => "",
        };
        let (path, packaged) = (format!("{}{ending}", guest.in_mount()), self.layout.packaged.kind(&guest.whole));
        let place = Place { base: base.handle, path, guest: Some(guest), packaged };
        if !ending.is_empty() && place.only_packaged() == Some(Kind::File) { Err(ErrorCode::NotDirectory.into()) } else { Ok(place) }
    }

    pub(super) async fn open_place(&mut self, place: Place, options: OpenOptions, mut flags: DescriptorFlags) -> FsResult<Fd> {
        let changes = options.write || options.truncate;
        if !options.write {
            flags |= DescriptorFlags::READ;
        }
        match place.visible() {
            Some(_) if options.create && options.exclusive => return Err(ErrorCode::Exist.into()),
            Some(Kind::Directory) if options.create || changes => return Err(ErrorCode::IsDirectory.into()),
            Some(Kind::Directory) => {
                return self.push(OpenFile { handle: place.base, flags: flags | DescriptorFlags::MUTATE_DIRECTORY, merged: place.guest });
            }
            Some(Kind::File) if options.directory => return Err(ErrorCode::NotDirectory.into()),
            Some(Kind::File) if !changes => return self.open_packaged(&place).await,
            Some(Kind::File) if !options.truncate => self.store(&place).await?,
            _ => {}
        }
        let options = OpenOptions { create: options.create || place.only_packaged().is_some(), ..options };
        if options.create {
            self.store_parents(&place).await?;
        }
        let handle = self.answer(place.base.open(&place.path, options).await)?;
        if self.answer(handle.metadata())?.is_directory {
            flags |= DescriptorFlags::MUTATE_DIRECTORY;
        }
        self.push(OpenFile { handle, flags, merged: None })
    }

    /// Opens the file or directory in the Volume, in order to change it.
    pub(super) async fn open_stored(&mut self, place: &Place) -> FsResult<Handle> {
        self.store(place).await?;
        self.answer(place.base.open(&place.path, OpenOptions::default()).await)
    }

    pub(super) async fn stat_place(&mut self, place: &Place) -> FsResult<DescriptorStat> {
        if place.only_packaged().is_none() {
            return self.answer(place.base.metadata_for_guest(&place.path).map(stat_of));
        }
        let root = self.root_of_files()?;
        let found = self.files.stat_at(borrowed(&root), PathFlags::empty(), place.in_files()).await;
        self.files.table.delete(root)?;
        found
    }

    /// A directory keeps its inode number when the Volume gets it too.
    pub(super) async fn hash_place(&mut self, place: &Place) -> FsResult<MetadataHashValue> {
        if place.visible().is_none() {
            return self.answer(place.base.metadata_at(&place.path).map(hash_of));
        }
        let root = self.root_of_files()?;
        let found = self.files.metadata_hash_at(borrowed(&root), PathFlags::empty(), place.in_files()).await;
        self.files.table.delete(root)?;
        found.map(marked_as_packaged)
    }

    pub(super) async fn list(&mut self, directory: OpenFile) -> FsResult<Listing> {
        let place = self.place(directory, ".".to_owned())?;
        let packaged = place.guest.as_ref().and_then(|guest| self.layout.packaged.entries(&guest.whole)).cloned();
        let stored = if place.guest.is_none() {
            Some(place.base)
        } else if place.only_packaged().is_none() {
            Some(self.open_stored(&place).await?)
        } else {
            None
        };
        Ok(Listing { stored, packaged, last_name: String::new() })
    }

    pub(super) async fn create_directory(&mut self, place: &Place) -> FsResult<()> {
        if place.visible().is_some() {
            return Err(ErrorCode::Exist.into());
        }
        self.store_parents(place).await?;
        self.answer(place.base.create_directory(&place.path).await)
    }

    pub(super) async fn remove(&mut self, place: &Place, kind: Kind) -> FsResult<()> {
        match (place.visible(), kind) {
            (Some(Kind::Directory), Kind::File) => Err(ErrorCode::IsDirectory.into()),
            (Some(Kind::File), Kind::Directory) => Err(ErrorCode::NotDirectory.into()),
            _ if place.packaged.is_some() => Err(ErrorCode::ReadOnly.into()),
            (_, Kind::File) => self.answer(place.base.remove_file(&place.path).await),
            (_, Kind::Directory) => self.answer(place.base.remove_directory(&place.path).await),
        }
    }

    pub(super) async fn rename(&mut self, from: &Place, to: &Place) -> FsResult<()> {
        if from.packaged.is_some() {
            return Err(ErrorCode::ReadOnly.into());
        }
        let is_directory = self.answer(from.base.metadata_at(&from.path))?.is_directory;
        let replaced = to.guest.as_ref().and_then(|guest| self.layout.packaged.entries(&guest.whole));
        match to.visible() {
            Some(Kind::File) if is_directory => return Err(ErrorCode::NotDirectory.into()),
            Some(Kind::Directory) if !is_directory => return Err(ErrorCode::IsDirectory.into()),
            Some(Kind::Directory) if replaced.is_some_and(|entries| !entries.is_empty()) => return Err(ErrorCode::NotEmpty.into()),
            _ => {}
        }
        self.store_parents(to).await?;
        self.answer(from.base.rename(&from.path, &to.base, &to.path).await)
    }

    /// Gives the Volume the directories above `place`, if `files` has them.
    async fn store_parents(&mut self, place: &Place) -> FsResult<()> {
        let Some(guest) = &place.guest else { return Ok(()) };
        if guest.whole.rsplit_once('/').is_none_or(|(parent, _)| self.layout.packaged.entries(parent).is_none()) {
            return Ok(());
        }
        let path = guest.in_mount();
        for parent in path.match_indices('/').map(|(end, _)| &path[..end]) {
            if place.base.metadata_at(parent) == Err(FileError::NotFound) {
                self.answer(place.base.create_directory(parent).await)?;
            }
        }
        Ok(())
    }

    /// Gives the Volume what only `files` has. A copy gets its name when it is complete, and the next sandbox removes an interrupted copy.
    async fn store(&mut self, place: &Place) -> FsResult<()> {
        let Some(kind) = place.only_packaged() else { return Ok(()) };
        self.store_parents(place).await?;
        if kind == Kind::Directory {
            return self.answer(place.base.create_directory(place.path.strip_suffix("/.").unwrap_or(&place.path)).await);
        }
        let (root, source) = (self.mounted().volume().root(), self.open_packaged(place).await?);
        let copied = self.copy(&source, &root, place).await;
        self.files.table.delete(source)?;
        self.answer(root.remove_tree(STAGING).await)?;
        copied
    }

    async fn copy(&mut self, source: &Fd, root: &Handle, place: &Place) -> FsResult<()> {
        let staged = format!("{STAGING}/copy");
        self.answer(root.create_directory(STAGING).await)?;
        let copy = self.answer(root.open(&staged, OpenOptions { create: true, ..OpenOptions::default() }).await)?;
        let mut offset = 0;
        loop {
            let (data, is_end) = self.files.read(borrowed(source), limits::FILE_WRITE_BYTES_MAX as u64, offset).await?;
            if is_end {
                return self.answer(root.rename(&staged, &place.base, &place.path).await);
            }
            self.answer(copy.write_all(Position::At(offset), &data).await)?;
            offset += data.len() as u64;
        }
    }

    async fn open_packaged(&mut self, place: &Place) -> FsResult<Fd> {
        let root = self.root_of_files()?;
        let opened =
            self.files.open_at(borrowed(&root), PathFlags::empty(), place.in_files(), OpenFlags::empty(), DescriptorFlags::READ).await;
        self.files.table.delete(root)?;
        opened
    }

    /// The caller deletes the descriptor.
    fn root_of_files(&mut self) -> FsResult<Fd> {
        let mut directories = preopens::Host::get_directories(&mut self.files).map_err(FsError::trap)?;
        Ok(directories.pop().expect("a program with a packaged name has `files`").0)
    }
}

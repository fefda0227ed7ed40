//! `wasi:filesystem` 0.2. Each call goes to a mount, to the random device, or to wasmtime for a descriptor of `files`.

use std::time::{Duration, SystemTime};

use volume::{FileError, Handle, OpenOptions, Position};
use wasmtime::component::{HasData, Resource};
use wasmtime_wasi::p2::{
    FsError, FsResult,
    bindings::filesystem::{
        preopens,
        types::{
            self, Advice, DescriptorFlags, DescriptorStat, DescriptorType, DirectoryEntry, DirectoryEntryStream, ErrorCode, HostDescriptor,
            HostDirectoryEntryStream, MetadataHashValue, NewTimestamp, OpenFlags, PathFlags,
        },
    },
};
use wasmtime_wasi_io::streams::{DynInputStream, DynOutputStream};

use super::{
    mounted::{OpenFile, StreamKind, hash_of, stat_of, type_of},
    overlay::{Listing, marked_as_packaged},
    packaged::{GuestPath, Kind},
    random_device::{self, RandomDevice, RandomReader},
    streams::{FileReader, FileWriter},
    view::{Fd, View},
};

pub(super) struct Descriptors;

impl HasData for Descriptors {
    type Data<'a> = View<'a>;
}

impl View<'_> {
    fn push_writer(&mut self, file: OpenFile, position: Position) -> FsResult<Resource<DynOutputStream>> {
        let writer = FileWriter::new(file.opened_for(DescriptorFlags::WRITE)?, position, self.errors());
        let stream = self.files.table.push(Box::new(writer) as DynOutputStream)?;
        self.mounted().streams.insert(stream.rep(), StreamKind::File);
        Ok(stream)
    }

    async fn set_modified(&mut self, handle: &Handle, time: NewTimestamp) -> FsResult<()> {
        let time = match time {
            NewTimestamp::NoChange => return Ok(()),
            NewTimestamp::Now => SystemTime::now(),
            NewTimestamp::Timestamp(at) => {
                let since = Duration::from_secs(at.seconds).saturating_add(Duration::from_nanos(at.nanoseconds.into()));
                SystemTime::UNIX_EPOCH.checked_add(since).ok_or(ErrorCode::Overflow)?
            }
        };
        self.answer(handle.set_modified(time).await)
    }
}

impl preopens::Host for View<'_> {
    fn get_directories(&mut self) -> wasmtime::Result<Vec<(Fd, String)>> {
        let mut directories = preopens::Host::get_directories(&mut self.files)?;
        self.refusals.directories.extend(directories.iter().map(|(root, _)| (root.rep(), String::new())));
        for (handle, path) in self.mounted.iter().flat_map(|mounted| &mounted.turn.mounts) {
            let merged = self.layout.packaged.entries(path).map(|_| GuestPath::of_mount(path));
            let mount = OpenFile { handle: handle.clone(), flags: DescriptorFlags::READ | DescriptorFlags::MUTATE_DIRECTORY, merged };
            directories.push((Resource::new_own(self.files.table.push(mount)?.rep()), path.clone()));
        }
        // Last, because some guests take the first directory for their working directory.
        if !self.layout.has_own_file_system {
            directories.push((Resource::new_own(self.files.table.push(RandomDevice::Preopened)?.rep()), random_device::PATH.to_owned()));
        }
        Ok(directories)
    }
}

impl types::Host for View<'_> {
    fn convert_error_code(&mut self, error: FsError) -> wasmtime::Result<ErrorCode> {
        error.downcast()
    }

    fn filesystem_error_code(&mut self, error: Resource<wasmtime::Error>) -> wasmtime::Result<Option<ErrorCode>> {
        types::Host::filesystem_error_code(&mut self.files, error)
    }
}

impl HostDescriptor for View<'_> {
    async fn open_at(&mut self, fd: Fd, path_flags: PathFlags, path: String, how: OpenFlags, flags: DescriptorFlags) -> FsResult<Fd> {
        if self.names_device(&fd, &path)? {
            return if how == OpenFlags::empty() && !flags.contains(DescriptorFlags::WRITE) {
                self.push(RandomDevice::Open)
            } else {
                Err(ErrorCode::NotPermitted.into())
            };
        }
        let Some(base) = self.file(&fd) else { return self.open_in_files(fd, path_flags, path, how, flags).await };
        let options = OpenOptions {
            create: how.contains(OpenFlags::CREATE),
            exclusive: how.contains(OpenFlags::EXCLUSIVE),
            truncate: how.contains(OpenFlags::TRUNCATE),
            directory: how.contains(OpenFlags::DIRECTORY),
            write: flags.contains(DescriptorFlags::WRITE),
        };
        self.open_place(self.place(base, path)?, options, flags).await
    }

    async fn read(&mut self, fd: Fd, length: u64, offset: u64) -> FsResult<(Vec<u8>, bool)> {
        if self.device(&fd).is_some() {
            return Ok((random_device::read(length).map_err(FsError::trap)?, false));
        }
        let Some(file) = self.file(&fd) else { return self.files_for(&fd)?.read(fd, length, offset).await };
        let data = self.answer(file.opened_for(DescriptorFlags::READ)?.read(offset, length).await)?;
        let is_end = data.is_empty() && length > 0;
        Ok((data, is_end))
    }

    async fn write(&mut self, fd: Fd, data: Vec<u8>, offset: u64) -> FsResult<u64> {
        let Some(file) = self.file(&fd) else { return self.files_for(&fd)?.write(fd, data, offset).await };
        let handle = file.opened_for(DescriptorFlags::WRITE)?;
        let mut written = 0;
        while written < data.len() {
            match handle.write(Position::At(offset).after(written), &data[written..]).await {
                // As in POSIX, the next call reports the error.
                Err(FileError::NoSpace | FileError::TooLarge) if written > 0 => break,
                result => written += self.answer(result)?,
            }
        }
        Ok(written as u64)
    }

    fn read_via_stream(&mut self, fd: Fd, offset: u64) -> FsResult<Resource<DynInputStream>> {
        if self.device(&fd).is_some() {
            return self.push(Box::new(RandomReader) as DynInputStream);
        }
        let Some(file) = self.file(&fd) else { return self.files_for(&fd)?.read_via_stream(fd, offset) };
        let reader = FileReader::new(file.opened_for(DescriptorFlags::READ)?, offset, self.errors());
        self.push(Box::new(reader) as DynInputStream)
    }

    fn write_via_stream(&mut self, fd: Fd, offset: u64) -> FsResult<Resource<DynOutputStream>> {
        let Some(file) = self.file(&fd) else { return self.files_for(&fd)?.write_via_stream(fd, offset) };
        self.push_writer(file, Position::At(offset))
    }

    fn append_via_stream(&mut self, fd: Fd) -> FsResult<Resource<DynOutputStream>> {
        let Some(file) = self.file(&fd) else { return self.files_for(&fd)?.append_via_stream(fd) };
        self.push_writer(file, Position::End)
    }

    async fn set_size(&mut self, fd: Fd, size: u64) -> FsResult<()> {
        let Some(file) = self.file(&fd) else { return self.files_for(&fd)?.set_size(fd, size).await };
        self.answer(file.opened_for(DescriptorFlags::WRITE)?.set_size(size).await)
    }

    /// The gate makes changes durable before anybody can learn of them.
    async fn sync(&mut self, fd: Fd) -> FsResult<()> {
        if self.file(&fd).is_some() { Ok(()) } else { self.files_for(&fd)?.sync(fd).await }
    }

    async fn sync_data(&mut self, fd: Fd) -> FsResult<()> {
        if self.file(&fd).is_some() { Ok(()) } else { self.files_for(&fd)?.sync_data(fd).await }
    }

    async fn advise(&mut self, fd: Fd, offset: u64, length: u64, advice: Advice) -> FsResult<()> {
        if self.file(&fd).is_some() { Ok(()) } else { self.files_for(&fd)?.advise(fd, offset, length, advice).await }
    }

    async fn get_flags(&mut self, fd: Fd) -> FsResult<DescriptorFlags> {
        if self.device(&fd).is_some() {
            return Ok(DescriptorFlags::READ);
        }
        let Some(file) = self.file(&fd) else { return self.files_for(&fd)?.get_flags(fd).await };
        Ok(file.flags)
    }

    async fn get_type(&mut self, fd: Fd) -> FsResult<DescriptorType> {
        if let Some(device) = self.device(&fd) {
            return Ok(if matches!(device, RandomDevice::Preopened) { DescriptorType::Directory } else { random_device::STAT.type_ });
        }
        let Some(file) = self.file(&fd) else { return self.files_for(&fd)?.get_type(fd).await };
        self.answer(file.handle.metadata().map(|metadata| type_of(metadata.is_directory)))
    }

    async fn stat(&mut self, fd: Fd) -> FsResult<DescriptorStat> {
        if self.device(&fd).is_some() {
            return Ok(random_device::STAT);
        }
        let Some(file) = self.file(&fd) else { return self.files_for(&fd)?.stat(fd).await };
        if file.merged.is_some() {
            return self.stat_at(fd, PathFlags::empty(), ".".to_owned()).await;
        }
        self.answer(file.handle.metadata().map(stat_of))
    }

    async fn stat_at(&mut self, fd: Fd, path_flags: PathFlags, path: String) -> FsResult<DescriptorStat> {
        if self.names_device(&fd, &path)? {
            return Ok(random_device::STAT);
        }
        let Some(base) = self.file(&fd) else { return self.files_for(&fd)?.stat_at(fd, path_flags, path).await };
        self.stat_place(&self.place(base, path)?).await
    }

    async fn metadata_hash(&mut self, fd: Fd) -> FsResult<MetadataHashValue> {
        if self.device(&fd).is_some() {
            return Ok(random_device::HASH);
        }
        let Some(file) = self.file(&fd) else { return self.files_for(&fd)?.metadata_hash(fd).await.map(marked_as_packaged) };
        if file.merged.is_some() {
            return self.metadata_hash_at(fd, PathFlags::empty(), ".".to_owned()).await;
        }
        self.answer(file.handle.metadata().map(hash_of))
    }

    async fn metadata_hash_at(&mut self, fd: Fd, path_flags: PathFlags, path: String) -> FsResult<MetadataHashValue> {
        if self.names_device(&fd, &path)? {
            return Ok(random_device::HASH);
        }
        let Some(base) = self.file(&fd) else {
            return self.files_for(&fd)?.metadata_hash_at(fd, path_flags, path).await.map(marked_as_packaged);
        };
        self.hash_place(&self.place(base, path)?).await
    }

    async fn is_same_object(&mut self, fd: Fd, other: Fd) -> wasmtime::Result<bool> {
        let devices = [&fd, &other].map(|fd| self.device(fd).is_some());
        if devices.contains(&true) {
            return Ok(devices == [true; 2]);
        }
        match (self.file(&fd), self.file(&other)) {
            (None, None) => self.files.is_same_object(fd, other).await,
            (file, other) => {
                Ok(file.zip(other).is_some_and(|(file, other)| file.handle.is_same_file(&other.handle) && file.merged == other.merged))
            }
        }
    }

    async fn set_times(&mut self, fd: Fd, accessed: NewTimestamp, modified: NewTimestamp) -> FsResult<()> {
        let Some(file) = self.file(&fd) else { return self.files_for(&fd)?.set_times(fd, accessed, modified).await };
        if file.merged.is_some() {
            return self.set_times_at(fd, PathFlags::empty(), ".".to_owned(), accessed, modified).await;
        }
        self.set_modified(&file.handle, modified).await
    }

    async fn set_times_at(
        &mut self,
        fd: Fd,
        flags: PathFlags,
        path: String,
        accessed: NewTimestamp,
        modified: NewTimestamp,
    ) -> FsResult<()> {
        let Some(base) = self.file(&fd) else { return self.files_for(&fd)?.set_times_at(fd, flags, path, accessed, modified).await };
        let handle = self.open_stored(&self.place(base, path)?).await?;
        self.set_modified(&handle, modified).await
    }

    async fn read_directory(&mut self, fd: Fd) -> FsResult<Resource<DirectoryEntryStream>> {
        let Some(file) = self.file(&fd) else { return self.files_for(&fd)?.read_directory(fd).await };
        if !self.answer(file.handle.metadata())?.is_directory {
            return Err(ErrorCode::NotDirectory.into());
        }
        let listing = self.list(file).await?;
        self.push(listing)
    }

    async fn create_directory_at(&mut self, fd: Fd, path: String) -> FsResult<()> {
        let Some(base) = self.file(&fd) else { return Err(self.refuse_directory(&fd, &path).await) };
        self.create_directory(&self.place(base, path)?).await
    }

    async fn remove_directory_at(&mut self, fd: Fd, path: String) -> FsResult<()> {
        let Some(base) = self.file(&fd) else { return Err(self.refuse_removal(&fd, &path).await) };
        self.remove(&self.place(base, path)?, Kind::Directory).await
    }

    async fn unlink_file_at(&mut self, fd: Fd, path: String) -> FsResult<()> {
        let Some(base) = self.file(&fd) else { return Err(self.refuse_removal(&fd, &path).await) };
        self.remove(&self.place(base, path)?, Kind::File).await
    }

    async fn rename_at(&mut self, fd: Fd, path: String, new_fd: Fd, new_path: String) -> FsResult<()> {
        self.files_for(&new_fd)?;
        match (self.file(&fd), self.file(&new_fd)) {
            (Some(base), Some(new_base)) => self.rename(&self.place(base, path)?, &self.place(new_base, new_path)?).await,
            (None, Some(_)) => Err(ErrorCode::CrossDevice.into()),
            (Some(_), None) => Err(self.refuse_write(&new_fd, &new_path, ErrorCode::CrossDevice)),
            (None, None) => {
                self.type_in_files(&fd, &path).await?;
                Err(self.refuse_write(&new_fd, &new_path, ErrorCode::NotPermitted))
            }
        }
    }

    /// A Volume has no links, and `files` is read-only.
    async fn link_at(&mut self, _: Fd, _: PathFlags, _: String, _: Fd, _: String) -> FsResult<()> {
        Err(ErrorCode::NotPermitted.into())
    }

    async fn symlink_at(&mut self, _: Fd, _: String, _: String) -> FsResult<()> {
        Err(ErrorCode::NotPermitted.into())
    }

    async fn readlink_at(&mut self, fd: Fd, path: String) -> FsResult<String> {
        let Some(base) = self.file(&fd) else { return self.files_for(&fd)?.readlink_at(fd, path).await };
        self.hash_place(&self.place(base, path)?).await.and(Err(ErrorCode::Invalid.into()))
    }

    fn drop(&mut self, fd: Fd) -> wasmtime::Result<()> {
        if self.device(&fd).is_some() {
            self.files.table.delete(Resource::<RandomDevice>::new_own(fd.rep()))?;
            return Ok(());
        }
        if self.file(&fd).is_none() {
            self.refusals.directories.remove(&fd.rep());
            return HostDescriptor::drop(&mut self.files, fd);
        }
        self.files.table.delete(Resource::<OpenFile>::new_own(fd.rep()))?;
        Ok(())
    }
}

impl HostDirectoryEntryStream for View<'_> {
    async fn read_directory_entry(&mut self, stream: Resource<DirectoryEntryStream>) -> FsResult<Option<DirectoryEntry>> {
        let Some(listing) = self.files.table.get_any_mut(stream.rep())?.downcast_mut::<Listing>() else {
            return self.files.read_directory_entry(stream).await;
        };
        let next = listing.next_entry();
        self.answer(next)
    }

    fn drop(&mut self, stream: Resource<DirectoryEntryStream>) -> wasmtime::Result<()> {
        if !self.files.table.get_any_mut(stream.rep())?.is::<Listing>() {
            return HostDirectoryEntryStream::drop(&mut self.files, stream);
        }
        self.files.table.delete(Resource::<Listing>::new_own(stream.rep()))?;
        Ok(())
    }
}

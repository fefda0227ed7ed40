//! Changes outside the mounts. Each fails as on a read-only disk, and the log names the writes that a Volume would allow.

use std::path::Path;

use wasmtime_wasi::p2::{
    FsError, FsResult,
    bindings::filesystem::types::{DescriptorFlags, DescriptorType, ErrorCode, HostDescriptor, OpenFlags, PathFlags},
};

use super::{
    packaged::joined,
    view::{Fd, View, borrowed},
};
use crate::limits;

const SQLITE_HEADER: &[u8] = b"SQLite format 3\0";

impl View<'_> {
    pub(super) async fn open_in_files(
        &mut self,
        fd: Fd,
        follow: PathFlags,
        path: String,
        how: OpenFlags,
        flags: DescriptorFlags,
    ) -> FsResult<Fd> {
        if how.contains(OpenFlags::CREATE) || how.contains(OpenFlags::TRUNCATE) || flags.contains(DescriptorFlags::WRITE) {
            return Err(self.refuse_open(&fd, &path, how).await);
        }
        let whole = self.path_in_files(&fd, &path);
        let opened = self.files.open_at(fd, follow, path, how, flags).await?;
        if let (Some(whole), wasmtime_wasi::filesystem::Descriptor::Dir(_)) = (whole, self.files.table.get(&opened)?) {
            self.refusals.directories.insert(opened.rep(), whole);
        }
        Ok(opened)
    }

    async fn refuse_open(&mut self, fd: &Fd, path: &str, how: OpenFlags) -> FsError {
        match self.type_in_files(fd, path).await {
            Ok(_) if how.contains(OpenFlags::CREATE | OpenFlags::EXCLUSIVE) => ErrorCode::Exist.into(),
            // Go then opens the directory for reading.
            Ok(DescriptorType::Directory) => ErrorCode::IsDirectory.into(),
            // SQLite then opens the database for reading.
            Ok(_) if !how.contains(OpenFlags::TRUNCATE) && self.is_database(fd, path).await.unwrap_or(false) => {
                ErrorCode::NotPermitted.into()
            }
            Err(error) if !how.contains(OpenFlags::CREATE) => error,
            _ => self.refuse_write(fd, path, ErrorCode::NotPermitted),
        }
    }

    pub(super) async fn refuse_directory(&mut self, fd: &Fd, path: &str) -> FsError {
        let leads_to_mount = |whole: String| self.layout.mounts.iter().any(|mount| Path::new(mount).starts_with(&whole));
        if self.path_in_files(fd, path).is_some_and(leads_to_mount) || self.type_in_files(fd, path).await.is_ok() {
            return ErrorCode::Exist.into();
        }
        self.refuse_write(fd, path, ErrorCode::NotPermitted)
    }

    /// A Volume would not allow it either, so it is not logged.
    pub(super) async fn refuse_removal(&mut self, fd: &Fd, path: &str) -> FsError {
        self.type_in_files(fd, path).await.err().unwrap_or_else(|| ErrorCode::NotPermitted.into())
    }

    /// Logs the write, and returns `error`.
    pub(super) fn refuse_write(&mut self, fd: &Fd, path: &str, error: ErrorCode) -> FsError {
        let is_wanted = !self.layout.has_own_file_system && self.refusals.logged.len() < limits::REFUSED_WRITES_LOGGED_MAX;
        let Some(mut whole) = self.path_in_files(fd, path).filter(|_| is_wanted) else { return error.into() };
        // No Volume can be mounted at /tmp, and a probe sandbox lacks the mounts that its program has.
        let needs_volume = !self.layout.mounts.iter().map(String::as_str).chain(["/tmp"]).any(|path| Path::new(&whole).starts_with(path));
        whole.truncate(whole.floor_char_boundary(limits::REFUSED_PATH_BYTES_MAX));
        let shown = whole.replace(char::is_control, "?");
        if needs_volume && !self.refusals.logged.contains(&shown) {
            self.log
                .write_host_line(format!("E0320: a write to {shown} denied: the path is read-only; to keep files there, mount a Volume"));
            self.refusals.logged.push(shown);
        }
        error.into()
    }

    fn path_in_files(&self, fd: &Fd, path: &str) -> Option<String> {
        joined(self.refusals.directories.get(&fd.rep())?, path)
    }

    pub(super) async fn type_in_files(&mut self, fd: &Fd, path: &str) -> FsResult<DescriptorType> {
        Ok(self.files_for(fd)?.stat_at(borrowed(fd), PathFlags::empty(), path.to_owned()).await?.type_)
    }

    async fn is_database(&mut self, fd: &Fd, path: &str) -> FsResult<bool> {
        let file = self.files.open_at(borrowed(fd), PathFlags::empty(), path.to_owned(), OpenFlags::empty(), DescriptorFlags::READ).await?;
        let start = self.files.read(borrowed(&file), SQLITE_HEADER.len() as u64, 0).await;
        self.files.table.delete(file)?;
        Ok(start?.0 == SQLITE_HEADER)
    }
}

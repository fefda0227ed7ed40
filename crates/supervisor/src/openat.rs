//! File operations below a directory whose owner may be hostile. They use descriptors only: no link is followed, and
//! the checked file is the changed one.

use std::{
    io::{self, Read},
    os::fd::{AsFd, OwnedFd},
    path::Path,
};

use rustix::{
    fs::{self, AtFlags, CWD, Dir, FileType, Mode, OFlags},
    io::Errno,
    process::{Gid, Uid},
};

use crate::{limits::DEPTH_MAX, sandbox_process::UserId};

/// Opens a directory for reading, and no link.
const DIRECTORY: OFlags = OFlags::DIRECTORY.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// Opens any file without following a link; only for `fstat` and `fchown`.
const NAME: OFlags = OFlags::PATH.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// Opens the directory `path`, whose parent directories are trusted.
pub fn open(path: &Path) -> io::Result<OwnedFd> {
    Ok(fs::openat(CWD, path, DIRECTORY, Mode::empty())?)
}

/// Creates the directory `name` in `parent` when it is missing, and gives it exactly `mode`.
///
/// # Errors
/// The name belongs to a link or a file.
pub fn create_directory(parent: &OwnedFd, name: &str, mode: u32) -> io::Result<OwnedFd> {
    match fs::mkdirat(parent, name, Mode::from_raw_mode(mode)) {
        Ok(()) | Err(Errno::EXIST) => {}
        Err(error) => return Err(error.into()),
    }
    let directory = fs::openat(parent, name, DIRECTORY, Mode::empty()).map_err(not_a_directory)?;
    set_mode(&directory, mode)?;
    Ok(directory)
}

/// The directory `name` in `parent`; none when it is missing.
///
/// # Errors
/// The name belongs to a link or a file.
pub fn open_existing(parent: &OwnedFd, name: &str) -> io::Result<Option<OwnedFd>> {
    match fs::openat(parent, name, DIRECTORY, Mode::empty()) {
        Ok(directory) => Ok(Some(directory)),
        Err(Errno::NOENT) => Ok(None),
        Err(error) => Err(not_a_directory(error)),
    }
}

/// Reads the whole file `path` without following a link; its directory may be untrusted.
///
/// # Errors
/// It is no regular file, or longer than `bytes_max`.
pub fn read_file(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    // Non-blocking: the name may belong to a pipe.
    let file = fs::openat(CWD, path, OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty())?;
    if FileType::from_raw_mode(fs::fstat(&file)?.st_mode) != FileType::RegularFile {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "it is not a regular file"));
    }
    let mut text = Vec::new();
    std::fs::File::from(file).take(bytes_max + 1).read_to_end(&mut text)?;
    if text.len() as u64 > bytes_max {
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, "it is too long"));
    }
    Ok(text)
}

pub fn set_mode(directory: &OwnedFd, mode: u32) -> io::Result<()> {
    Ok(fs::fchmod(directory, Mode::from_raw_mode(mode))?)
}

/// Gives `directory` and everything in it to the user. Files with several hard links are skipped: they may belong
/// elsewhere.
///
/// # Errors
/// The directories are nested too deeply, or the file system has no owners.
pub fn chown_tree(directory: &OwnedFd, user: UserId) -> io::Result<()> {
    chown_below(directory, Owner::from(user), DEPTH_MAX)
}

/// Gives `directory` itself to the user of this process.
pub fn take(directory: &OwnedFd) -> io::Result<()> {
    chown(directory, Owner::current())
}

/// Gives `directory` and everything in it to the user of this process, as [`chown_tree`] does.
pub fn take_tree(directory: &OwnedFd) -> io::Result<()> {
    chown_below(directory, Owner::current(), DEPTH_MAX)
}

/// Lets the group of this process reach names in `directory`, which belongs to another user.
pub fn let_own_group_pass(directory: &OwnedFd) -> io::Result<()> {
    fs::fchown(directory, None, Some(rustix::process::getegid()))?;
    set_mode(directory, 0o710)
}

#[derive(Debug, Clone, Copy)]
struct Owner(Uid, Gid);

impl Owner {
    fn current() -> Self {
        Self(rustix::process::geteuid(), rustix::process::getegid())
    }
}

impl From<UserId> for Owner {
    fn from(UserId(user): UserId) -> Self {
        Self(Uid::from_raw(user), Gid::from_raw(user))
    }
}

fn chown_below(directory: &OwnedFd, user: Owner, depth_left: usize) -> io::Result<()> {
    chown(directory, user)?;
    for entry in Dir::read_from(directory)? {
        let entry = entry?;
        let name = entry.file_name();
        if matches!(name.to_bytes(), b"." | b"..") {
            continue;
        }
        let found = match fs::openat(directory, name, NAME, Mode::empty()) {
            Ok(found) => found,
            Err(Errno::NOENT) => continue,
            Err(error) => return Err(error.into()),
        };
        let stat = fs::fstat(&found)?;
        if FileType::from_raw_mode(stat.st_mode) == FileType::Directory {
            // Opened by the descriptor: the name may belong to another file by now.
            let below = fs::openat(&found, ".", DIRECTORY, Mode::empty())?;
            drop(found);
            let depth_left =
                depth_left.checked_sub(1).ok_or_else(|| io::Error::other("its directories are nested too deeply; remove them"))?;
            chown_below(&below, user, depth_left)?;
        } else if stat.st_nlink == 1 {
            chown(&found, user)?;
        }
    }
    Ok(())
}

/// Gives `path` itself to the user, without following a link.
///
/// # Errors
/// It has several hard links.
pub fn chown_file(path: &Path, user: UserId) -> io::Result<()> {
    let found = fs::openat(CWD, path, NAME, Mode::empty())?;
    if fs::fstat(&found)?.st_nlink != 1 {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "it has several hard links"));
    }
    chown(&found, user.into())
}

/// Gives the directory `path` and everything in it to the user.
///
/// # Errors
/// It is no directory.
pub fn chown_directory(path: &Path, user: UserId) -> io::Result<()> {
    chown_tree(&fs::openat(CWD, path, DIRECTORY, Mode::empty()).map_err(not_a_directory)?, user)
}

fn chown(found: impl AsFd, Owner(user, group): Owner) -> io::Result<()> {
    if fs::fstat(&found)?.st_uid == user.as_raw() {
        return Ok(());
    }
    Ok(fs::chownat(&found, "", Some(user), Some(group), AtFlags::EMPTY_PATH)?)
}

fn not_a_directory(error: Errno) -> io::Error {
    match error {
        Errno::LOOP | Errno::NOTDIR => {
            let message = "it is a link or a file instead of a directory: find out which process created it, and move it away";
            io::Error::new(io::ErrorKind::NotADirectory, message)
        }
        error => error.into(),
    }
}

#[cfg(test)]
mod tests {
    use std::{
        fs as std_fs,
        os::unix::fs::{MetadataExt, symlink},
    };

    use super::*;

    #[test]
    fn chown_follows_no_link_and_skips_hard_links() {
        let Some(user) = crate::sandbox_process::worker_user() else {
            test_support::skip("only root can give files away");
            return;
        };
        let place = tempfile::tempdir().unwrap();
        let at = |name: &str| place.path().join(name);
        std_fs::create_dir_all(at("own/deep")).unwrap();
        std_fs::create_dir(at("outside")).unwrap();
        for name in ["own/file", "own/deep/file", "outside/file", "outside/shared"] {
            std_fs::write(at(name), "bytes").unwrap();
        }
        symlink(at("outside"), at("own/link")).unwrap();
        symlink(at("outside/file"), at("own/deep/link")).unwrap();
        std_fs::hard_link(at("outside/shared"), at("own/shared")).unwrap();
        chown_directory(&at("own"), user).unwrap();
        let owner = |name: &str| std_fs::symlink_metadata(at(name)).unwrap().uid();
        for name in ["own", "own/file", "own/deep", "own/deep/file", "own/link", "own/deep/link"] {
            assert_eq!(owner(name), user.0, "{name}");
        }
        for name in ["outside", "outside/file", "outside/shared"] {
            assert_eq!(owner(name), 0, "{name}");
        }
        assert!(chown_directory(&at("own/link"), user).unwrap_err().to_string().contains("instead of a directory"));
        assert!(chown_file(&at("own/shared"), user).is_err());
    }

    #[test]
    fn rejects_link_or_file_in_place_of_directory() {
        let place = tempfile::tempdir().unwrap();
        let parent = open(place.path()).unwrap();
        create_directory(&parent, "new", 0o700).unwrap();
        assert_eq!(std_fs::metadata(place.path().join("new")).unwrap().mode() & 0o777, 0o700);
        create_directory(&parent, "new", 0o711).unwrap();
        assert_eq!(std_fs::metadata(place.path().join("new")).unwrap().mode() & 0o777, 0o711);
        assert!(open_existing(&parent, "absent").unwrap().is_none() && open_existing(&parent, "new").unwrap().is_some());
        std_fs::write(place.path().join("file"), "").unwrap();
        symlink("new", place.path().join("link")).unwrap();
        for name in ["file", "link"] {
            assert!(create_directory(&parent, name, 0o700).unwrap_err().to_string().contains("instead of a directory"), "{name}");
            assert!(open_existing(&parent, name).is_err(), "{name}");
        }
    }
}

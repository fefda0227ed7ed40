//! Where `shoal snapshot save` writes. Only a regular file is ever replaced, and every snapshot is verified while it is written.

use std::{
    collections::VecDeque,
    fs::{self, File},
    io::{self, IsTerminal, Read, Write},
    os::{
        fd::AsFd,
        unix::fs::{FileTypeExt, MetadataExt},
    },
    path::{Path, PathBuf},
};

use atomic_file::AtomicFile;
use bootstrap::backup::{BackupError, BackupInfo, BackupReader};
use cli::failure::{Exit, Failure, io_error_text};
use model::{Code, problem::Problem};

#[derive(Debug)]
pub(super) enum Destination {
    /// A regular file, which need not exist. Symbolic links are resolved.
    File(PathBuf),
    /// `-`, or another name for standard output such as `/dev/stdout`.
    Stdout(File),
    /// A named pipe or a character device.
    Stream(File),
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct SavedSnapshot {
    pub(super) size: u64,
    pub(super) about: BackupInfo,
}

/// The next bytes of a snapshot; `None` at its end.
pub(super) type Piece = Result<Option<Vec<u8>>, Failure>;

impl Destination {
    /// Blocks until a named pipe has a reader.
    pub(super) fn open(name: &Path) -> Result<Self, Failure> {
        match Self::resolve(name).map_err(|error| write_failure(name, &error))? {
            Self::Stdout(out) | Self::Stream(out) if out.is_terminal() => {
                Err(Failure::usage("a snapshot is not written to a terminal", "name a file, or redirect standard output"))
            }
            destination => Ok(destination),
        }
    }

    fn resolve(name: &Path) -> io::Result<Self> {
        let stdout = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        if name == Path::new("-") {
            return Ok(Self::Stdout(stdout));
        }
        // The kernel follows the links first, and rejects loops and links that are unsafe to follow.
        match fs::metadata(name) {
            Ok(found) if stdout.metadata().is_ok_and(|out| (out.dev(), out.ino()) == (found.dev(), found.ino())) => {
                Ok(Self::Stdout(stdout))
            }
            Ok(found) if found.is_file() => fs::canonicalize(name).map(Self::File),
            Ok(found) if found.file_type().is_block_device() => Err(io::Error::other("it is a block device")),
            Ok(_) => File::options().write(true).open(name).map(Self::Stream),
            Err(error) if error.kind() == io::ErrorKind::NotFound => match fs::read_link(name) {
                Ok(target) => Self::resolve(&Path::new(".").join(name).with_file_name(target)),
                Err(_) => Ok(Self::File(name.to_owned())),
            },
            Err(error) => Err(error),
        }
    }

    /// Whether saving would replace data. An empty file, as from `mktemp`, has none.
    pub(super) fn has_contents(&self) -> bool {
        matches!(self, Self::File(path) if fs::metadata(path).is_ok_and(|file| file.len() > 0))
    }

    /// Writes the pieces of `next`, which receives the size so far. `name` is for errors. A file is complete or unchanged.
    pub(super) fn save(self, name: &Path, mut next: impl FnMut(u64) -> Piece) -> Result<SavedSnapshot, Failure> {
        let failed = |error: io::Error| write_failure(name, &error);
        let mut copy_to = |out: &mut dyn Write| {
            verify(|size| {
                let piece = next(size)?;
                out.write_all(piece.as_deref().unwrap_or_default()).map_err(failed)?;
                Ok(piece)
            })
        };
        match self {
            Self::File(path) => {
                let mut file = AtomicFile::with_suffix(&path, &format!(".{}.part", std::process::id())).map_err(failed)?;
                let saved = copy_to(&mut file)?;
                file.commit().map_err(failed)?;
                Ok(saved)
            }
            Self::Stdout(mut out) | Self::Stream(mut out) => {
                let saved = copy_to(&mut out)?;
                if out.metadata().map_err(failed)?.is_file() {
                    out.sync_all().map_err(failed)?;
                }
                Ok(saved)
            }
        }
    }
}

/// Reads all pieces and verifies their checksum.
fn verify(next: impl FnMut(u64) -> Piece) -> Result<SavedSnapshot, Failure> {
    read_pieces(next, |from| read_to_end(from).map_err(|error| incomplete(&error)))
}

/// Gives the pieces to `read` as one stream. A failure of `next` takes precedence, because it has ended that stream.
pub(super) fn read_pieces(
    next: impl FnMut(u64) -> Piece,
    read: impl FnOnce(&mut dyn Read) -> Result<BackupInfo, Failure>,
) -> Result<SavedSnapshot, Failure> {
    let mut pieces = PieceReader { next, unread: VecDeque::new(), size: 0, failure: None };
    let about = read(&mut pieces);
    pieces.failure.map_or(about, Err).map(|about| SavedSnapshot { size: pieces.size, about })
}

pub(super) fn incomplete(error: &BackupError) -> Failure {
    let problem = Problem::new(Code::E0612, format!("the snapshot is incomplete: {error}"));
    Failure::from_problem(problem.help("try again; no backup was saved"))
}

/// Reads a snapshot and verifies its checksum.
pub(super) fn read_to_end(from: impl Read) -> Result<BackupInfo, BackupError> {
    let mut reader = BackupReader::open(from)?;
    while reader.next_part()?.is_some() {}
    Ok(reader.about().clone())
}

struct PieceReader<F> {
    next: F,
    unread: VecDeque<u8>,
    size: u64,
    /// Why the pieces ended early.
    failure: Option<Failure>,
}

impl<F: FnMut(u64) -> Piece> Read for PieceReader<F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.unread.is_empty() && self.failure.is_none() {
            match (self.next)(self.size) {
                Ok(Some(piece)) => self.unread = piece.into(),
                Ok(None) => break,
                Err(failure) => self.failure = Some(failure),
            }
            self.size += self.unread.len() as u64;
        }
        self.unread.read(buffer)
    }
}

fn write_failure(path: &Path, error: &io::Error) -> Failure {
    let name = if path == Path::new("-") { "to standard output".to_owned() } else { path.display().to_string() };
    Failure::new(Exit::Error, format!("cannot write {name}: {}", io_error_text(error)), "")
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use bootstrap::backup::{BackupWriter, FORMAT, PartKind};

    use super::*;

    fn backup() -> (BackupInfo, Vec<u8>) {
        let about = BackupInfo {
            format: FORMAT,
            cluster: "c".into(),
            index: 7,
            state_hash: model::id::Digest::of(b"state"),
            saved_at: 1,
            release: "0.1.0".into(),
            artifacts: None,
            missing: Vec::new(),
            with_keys: false,
        };
        let mut writer = BackupWriter::begin(Vec::new(), &about).expect("written to memory");
        writer.part(&PartKind::State, b"state".as_slice()).expect("written to memory");
        (about, writer.finish().expect("written to memory"))
    }

    fn save(target: &Path, bytes: &[u8]) -> Result<SavedSnapshot, String> {
        let mut pieces = bytes.chunks(9).map(Vec::from);
        Destination::open(target)
            .and_then(|destination| destination.save(target, |_| Ok(pieces.next())))
            .map_err(|failure| failure.render(false))
    }

    #[test]
    fn saves_complete_snapshot_or_none() {
        let directory = tempfile::tempdir().expect("a directory");
        let names = || fs::read_dir(directory.path()).expect("readable").count();
        let target = directory.path().join("state.snapshot");
        let (about, file) = backup();
        let interrupted = Destination::File(target.clone()).save(&target, |_| Err(Failure::new(Exit::Error, "connection lost", "")));
        assert!(interrupted.expect_err("interrupted").render(false).contains("connection lost") && names() == 0);
        let torn = save(&target, &file[..file.len() - 1]).expect_err("incomplete");
        assert!(torn.starts_with("error[E0612]") && names() == 0, "{torn}");
        assert_eq!(save(&target, &file), Ok(SavedSnapshot { size: file.len() as u64, about }));
        assert_eq!((fs::read(&target).expect("there"), names()), (file, 1));
        assert_eq!(fs::metadata(&target).expect("there").mode() & 0o777, 0o600);
    }

    #[test]
    fn symbolic_link_stays_and_its_target_is_written() {
        let directory = tempfile::tempdir().expect("a directory");
        let at = |name: &str| directory.path().join(name);
        let (_, file) = backup();
        fs::write(at("existing"), "old").expect("written");
        for (link, target) in [("a", "existing"), ("b", "missing")] {
            symlink(target, at(link)).expect("a link");
            save(&at(link), &file).expect("saved");
            assert!(at(link).is_symlink() && fs::read(at(target)).expect("there") == file, "{target}");
        }
        symlink("loop", at("loop")).expect("a link");
        assert!(save(&at("loop"), &file).is_err() && save(directory.path(), &file).is_err());
    }
}

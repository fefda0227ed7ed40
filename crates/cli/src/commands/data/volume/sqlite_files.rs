//! Recognizes SQLite databases and their journals, which a copy must never separate.

use std::{
    ffi::OsString,
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
};

use crate::terminal::Terminal;

/// SQLite keeps committed or half-written transactions in the files with these suffixes.
pub(super) const JOURNAL_SUFFIXES: [&str; 3] = ["-wal", "-journal", "-shm"];

/// The bytes at the start of a file that tell what it is.
pub(super) const START_BYTES: u64 = 20;

pub(super) const DATABASE_MAGIC: &[u8] = b"SQLite format 3\0";

/// A WAL and its index in both byte orders, and a rollback journal. Encryption, as by SQLCipher, leaves these headers readable.
const JOURNAL_MAGICS: [&[u8]; 5] =
    [b"\x37\x7f\x06\x82", b"\x37\x7f\x06\x83", b"\x18\xe2\x2d\x00", b"\x00\x2d\xe2\x18", b"\xd9\xd5\x05\xf9\x20\xa1\x63\xd7"];

/// The files beside a file whose names would make them its journals: the suffix and the start of each.
#[derive(Default)]
pub(super) struct Neighbors(pub(super) Vec<(&'static str, Vec<u8>)>);

impl Neighbors {
    /// `open` returns the file with a suffix, if it exists.
    pub(super) fn read<R: Read>(open: impl Fn(&str) -> Option<io::Result<R>>) -> io::Result<Self> {
        let starts = JOURNAL_SUFFIXES.into_iter().filter_map(|suffix| Some(open(suffix)?.and_then(start_of).map(|start| (suffix, start))));
        starts.collect::<io::Result<_>>().map(Self)
    }

    pub(super) fn of_local(path: &Path) -> io::Result<Self> {
        Self::read(|suffix| Some(with_suffix(path, suffix)).filter(|path| path.is_file()).map(File::open))
    }

    /// Whether the file that begins with `start` is a database. SQLite ignores the journals of an empty file.
    pub(super) fn are_journals_of(&self, start: &[u8]) -> bool {
        start.starts_with(DATABASE_MAGIC) || (!start.is_empty() && self.have_journal())
    }

    pub(super) fn have_journal(&self) -> bool {
        self.0.iter().any(|(_, start)| JOURNAL_MAGICS.iter().any(|magic| start.starts_with(magic)))
    }

    pub(super) fn suffixes(&self) -> impl Iterator<Item = &'static str> {
        self.0.iter().map(|(suffix, _)| *suffix)
    }

    /// Names the neighbors of `file` that a copy has left alone.
    pub(super) fn warn_of_unrelated(&self, file: &str, what_happened: &str, terminal: &Terminal) {
        for (suffix, _) in self.0.iter().filter(|(_, start)| !start.is_empty()) {
            terminal.eprint(format!("warning: {file}{suffix} {what_happened}, because it is not the journal of a SQLite database"));
        }
    }
}

pub(super) fn start_of(file: impl Read) -> io::Result<Vec<u8>> {
    let mut start = Vec::new();
    file.take(START_BYTES).read_to_end(&mut start)?;
    Ok(start)
}

/// The neighbors of the local file `path`, and whether it is a database.
pub(super) fn examine_local(path: &Path) -> io::Result<(Neighbors, bool)> {
    let neighbors = Neighbors::of_local(path)?;
    let is_database = neighbors.are_journals_of(&start_of(File::open(path)?)?);
    Ok((neighbors, is_database))
}

/// The two bytes after the page size are the versions of the file format, and 2 means WAL.
pub(super) fn is_in_wal_mode(start: &[u8]) -> bool {
    start.starts_with(DATABASE_MAGIC) && start.ends_with(&[2, 2])
}

pub(super) fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut text = OsString::from(path);
    text.push(suffix);
    text.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_encrypted_database_is_recognized_by_its_journal() {
        for (file, neighbor, expected) in [
            (DATABASE_MAGIC, &b""[..], true),
            (b"a random salt", b"\x37\x7f\x06\x82\x00\x2d\xe2\x18", true),
            (b"a random salt", b"\xd9\xd5\x05\xf9\x20\xa1\x63\xd7\0", true),
            (b"a travel plan", b"Dear diary", false),
            (b"", b"\x37\x7f\x06\x82", false),
        ] {
            assert_eq!(Neighbors(vec![("-wal", neighbor.to_vec())]).are_journals_of(file), expected, "{file:?} {neighbor:?}");
        }
    }
}

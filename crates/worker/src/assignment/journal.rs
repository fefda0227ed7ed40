//! A value on disk whose change costs what it changes: a line of JSON with all of it, and then a line for each change. The file is written
//! anew when the changes outgrow the first line.

use std::{
    fs::{self, OpenOptions},
    io::{self, BufWriter, Seek as _, Write as _},
    path::{Path, PathBuf},
};

use atomic_file::AtomicFile;
use serde::{Serialize, de::DeserializeOwned};

use crate::limits::JOURNAL_CHANGE_BYTES_MIN;

/// Size of one write.
const WRITE_BUFFER_BYTES: usize = 64 << 10;

/// A file cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum PersistError {
    /// Reading or writing failed.
    #[error("cannot use {path}")]
    Io { path: PathBuf, source: io::Error },
    /// A line does not follow from those before.
    #[error("{path} lacks a change")]
    Gap { path: PathBuf },
    /// The file is no valid JSON of this type.
    #[error("{path} has invalid content")]
    Format { path: PathBuf, source: serde_json::Error },
}

/// What a [`Journal`] keeps.
pub trait Journaled {
    fn whole(&self) -> impl Serialize;

    /// What leads from `earlier`, a clone of this value, to it; none if that is not known.
    fn change_since(&self, earlier: &Self) -> Option<impl Serialize>;
}

/// The only writer of its file.
#[derive(Debug)]
pub struct Journal<T: Journaled> {
    path: PathBuf,
    /// What the file holds; none before the first write, and after one that failed.
    saved: Option<T>,
    whole_bytes: u64,
    change_bytes: u64,
}

impl<T: Journaled> Journal<T> {
    pub fn new(path: PathBuf) -> Self {
        Self { path, saved: None, whole_bytes: 0, change_bytes: 0 }
    }

    /// Returns once `value` is flushed. A crash leaves that or the one before.
    pub fn save(&mut self, value: T) -> Result<(), PersistError> {
        let has_room = self.change_bytes < self.whole_bytes.max(JOURNAL_CHANGE_BYTES_MIN);
        let earlier = self.saved.take().filter(|_| has_room);
        let appended =
            earlier.and_then(|earlier| append(&self.path, self.whole_bytes + self.change_bytes, &value.change_since(&earlier)?).ok());
        match appended {
            Some(bytes) => self.change_bytes += bytes,
            None => {
                self.whole_bytes = write_json(&self.path, &value.whole())?;
                self.change_bytes = 0;
            }
        }
        self.saved = Some(value);
        Ok(())
    }
}

/// The first line of a [`Journal`] and its changes; none when the file is missing.
pub fn read<W: DeserializeOwned, C: DeserializeOwned>(path: &Path) -> Result<Option<(W, Vec<C>)>, PersistError> {
    let bytes = match fs::read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(PersistError::Io { path: path.to_owned(), source }),
    };
    let invalid = |source| PersistError::Format { path: path.to_owned(), source };
    let mut values = serde_json::Deserializer::from_slice(&bytes).into_iter();
    let whole = values.next().unwrap_or_else(|| serde_json::from_slice(&bytes)).map_err(invalid)?;
    let rest = &bytes[values.byte_offset()..];
    // After a power failure a part of the last line may be zeros.
    let zeros = rest.iter().position(|byte| *byte == 0).filter(|at| !rest[*at..].contains(&b'\n'));
    let mut lines = rest[..zeros.unwrap_or(rest.len())].split(|byte| *byte == b'\n').filter(|line| !line.is_empty()).peekable();
    let mut changes = Vec::new();
    while let Some(line) = lines.next() {
        match serde_json::from_slice(line) {
            Ok(change) => changes.push(change),
            // A crash has cut it, before anybody was told that it is saved. Any other may be the one that adds `auth` to a route.
            Err(error) if error.is_eof() && lines.peek().is_none() => {
                tracing::warn!(path = %path.display(), "skipped an incomplete journal entry")
            }
            Err(error) => return Err(invalid(error)),
        }
    }
    Ok(Some((whole, changes)))
}

/// Writes `value` to a temporary file and renames it to `path`: a crash leaves the old file or the new one. Returns its size.
pub fn write_json(path: &Path, value: &impl Serialize) -> Result<u64, PersistError> {
    let write = || {
        // Serialized while it is written: a full node would need several megabytes of memory for the text.
        let mut out = BufWriter::with_capacity(WRITE_BUFFER_BYTES, AtomicFile::create(path)?);
        serde_json::to_writer(&mut out, value)?;
        let file = out.into_inner()?;
        let bytes = file.as_file().stream_position()?;
        file.commit().map(|()| bytes)
    };
    write().map_err(|source| PersistError::Io { path: path.to_owned(), source })
}

/// Returns the size of the line. Fails unless the file has the `bytes` that were written: an older copy may have been put back.
fn append(path: &Path, bytes: u64, change: &impl Serialize) -> io::Result<u64> {
    let mut line = vec![b'\n'];
    serde_json::to_writer(&mut line, change)?;
    let mut file = OpenOptions::new().append(true).open(path)?;
    if file.metadata()?.len() != bytes {
        return Err(io::ErrorKind::InvalidData.into());
    }
    file.write_all(&line)?;
    file.sync_data()?;
    Ok(line.len() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A text that only grows.
    struct Text(String);

    impl Journaled for Text {
        fn whole(&self) -> impl Serialize {
            &self.0
        }

        fn change_since(&self, earlier: &Self) -> Option<impl Serialize> {
            self.0.strip_prefix(&earlier.0)
        }
    }

    fn lines(path: &Path) -> Vec<String> {
        let (whole, changes) = read::<String, String>(path).unwrap().unwrap();
        [vec![whole], changes].concat()
    }

    #[test]
    fn appends_changes_until_they_outgrow_the_whole() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("text.json");
        let mut journal = Journal::new(path.clone());
        let long = "b".repeat(JOURNAL_CHANGE_BYTES_MIN as usize);
        let mut check = |text: &str, expected: &[&str]| {
            journal.save(Text(text.to_owned())).unwrap();
            assert_eq!(lines(&path), expected);
        };
        check("a", &["a"]);
        check(&format!("a{long}"), &["a", &long]);
        check(&format!("a{long}c"), &[&format!("a{long}c")]);
        check("other", &["other"]);
        fs::write(&path, "\"an older copy\"").unwrap();
        check("others", &["others"]);
        check("others\n", &["others", "\n"]);
    }

    #[test]
    fn only_a_cut_last_line_is_left_out() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("text.json");
        for end in ["", "\n", "\n\"c", "\0\0\0", "\0\0c\"", "\n\"c\0\0d\"", "\n\"\0\0"] {
            fs::write(&path, format!("\"a\"\n\"b\"{end}")).unwrap();
            assert_eq!(lines(&path), ["a", "b"], "{end:?}");
        }
        for damaged in ["", "\"a", "\"a\"\n\"b\n\"c\"", "\"a\"\n7", "\"a\"\n\"b\"]", "\"a\"\n\0\0\n\"c\""] {
            fs::write(&path, damaged).unwrap();
            assert!(read::<String, String>(&path).is_err(), "{damaged:?}");
        }
    }
}

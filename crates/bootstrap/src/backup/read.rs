//! Reads a backup part by part. Its content is verified only when the end has been read.

use std::io::{self, BufReader, Read};

use model::id::Digest;
use sha2::{Digest as _, Sha256};

use crate::backup::format::{BackupInfo, CHUNK_BYTES_MAX, END, FORMAT, FORMAT_WITH_STORES, MAGIC, PartKind, SMALL_PART_BYTES_MAX};

#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The file has no backup header.
    #[error("this is not a snapshot from `shoal snapshot save`")]
    Magic,
    /// A later version wrote the file.
    #[error("the snapshot has format {found}, and this program reads formats {FORMAT} and {FORMAT_WITH_STORES}")]
    Format {
        /// The format in the file.
        found: u32,
    },
    /// The file is truncated.
    #[error("the snapshot is truncated")]
    Torn,
    /// The checksum or the structure is wrong.
    #[error("the snapshot is damaged: {what}")]
    Damaged { what: &'static str },
    #[error("the snapshot cannot be read")]
    Read(#[source] io::Error),
}

impl From<io::Error> for BackupError {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::UnexpectedEof { Self::Torn } else { Self::Read(error) }
    }
}

/// Content is unverified until [`BackupReader::next_part`] has returned the end.
pub struct BackupReader<R> {
    from: BufReader<R>,
    checksum: Sha256,
    info: BackupInfo,
    /// The last part is not read to its end.
    part_is_open: bool,
}

impl<R: Read> BackupReader<R> {
    /// Reads the header and the description.
    ///
    /// # Errors
    /// The file is no backup, or has another format.
    pub fn open(from: R) -> Result<Self, BackupError> {
        let about = BackupInfo {
            format: 0,
            cluster: String::new(),
            index: 0,
            state_hash: Digest([0; 32]),
            saved_at: 0,
            release: String::new(),
            artifacts: None,
            missing: Vec::new(),
            with_keys: false,
        };
        let mut reader = Self { from: BufReader::new(from), checksum: Sha256::new(), info: about, part_is_open: false };
        let mut magic = [0; MAGIC.len()];
        match reader.read_exact(&mut magic) {
            Ok(()) if &magic == MAGIC => {}
            Ok(()) | Err(BackupError::Torn) => return Err(BackupError::Magic),
            Err(error) => return Err(error),
        }
        let damaged = || BackupError::Damaged { what: "it has no description" };
        let Some(part) = reader.next_part()?.filter(|part| part.kind == PartKind::Info) else { return Err(damaged()) };
        let text = part.read_small()?;
        let found = serde_json::from_slice::<serde_json::Value>(&text).ok().and_then(|about| about["format"].as_u64());
        match found.and_then(|found| u32::try_from(found).ok()) {
            Some(FORMAT | FORMAT_WITH_STORES) => {}
            Some(found) => return Err(BackupError::Format { found }),
            None => return Err(damaged()),
        }
        reader.info = serde_json::from_slice(&text).map_err(|_| damaged())?;
        Ok(reader)
    }

    pub fn about(&self) -> &BackupInfo {
        &self.info
    }

    /// The next part. Skips the rest of the previous one. `None` at the end, when the checksum is verified.
    ///
    /// # Errors
    /// The file is truncated or damaged.
    pub fn next_part(&mut self) -> Result<Option<BackupPart<'_, R>>, BackupError> {
        if self.part_is_open {
            let mut rest = BackupPart { kind: PartKind::Info, file: self, chunk_bytes_left: 0 };
            io::copy(&mut rest, &mut io::sink())?;
        }
        let mut head = [0; 1];
        self.read_exact(&mut head)?;
        if head[0] == END {
            return self.end().map(|()| None);
        }
        let mut length = [0; 1];
        self.read_exact(&mut length)?;
        let mut name = vec![0; usize::from(length[0])];
        self.read_exact(&mut name)?;
        let digest = <[u8; 32]>::try_from(name.as_slice()).map(Digest);
        let kind = match (head[0], digest, name.is_empty()) {
            (1, _, true) => PartKind::Info,
            (2, _, true) => PartKind::State,
            (3, _, true) => PartKind::Key,
            (4, Ok(digest), _) => PartKind::Artifact(digest),
            (5, _, true) => PartKind::Storage,
            (6, Ok(digest), _) => PartKind::ArtifactReference(digest),
            _ => return Err(BackupError::Damaged { what: "it has an unknown part" }),
        };
        self.part_is_open = true;
        Ok(Some(BackupPart { kind, file: self, chunk_bytes_left: 0 }))
    }

    fn end(&mut self) -> Result<(), BackupError> {
        let computed: [u8; 32] = self.checksum.clone().finalize().into();
        let mut stored = [0; 32];
        self.from.read_exact(&mut stored)?;
        if stored != computed {
            return Err(BackupError::Damaged { what: "its checksum does not match" });
        }
        match self.from.read(&mut [0])? {
            0 => Ok(()),
            _ => Err(BackupError::Damaged { what: "it has data after its end" }),
        }
    }

    fn read_exact(&mut self, bytes: &mut [u8]) -> Result<(), BackupError> {
        self.from.read_exact(bytes)?;
        self.checksum.update(&*bytes);
        Ok(())
    }
}

/// A part as a stream.
pub struct BackupPart<'a, R> {
    pub kind: PartKind,
    file: &'a mut BackupReader<R>,
    chunk_bytes_left: usize,
}

impl<R: Read> BackupPart<'_, R> {
    /// Reads a small part into memory.
    ///
    /// # Errors
    /// It has more than [`SMALL_PART_BYTES_MAX`] bytes, or the file is truncated.
    pub fn read_small(self) -> Result<Vec<u8>, BackupError> {
        let mut bytes = Vec::new();
        let mut part = self;
        (&mut part).take(SMALL_PART_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
        if bytes.len() > SMALL_PART_BYTES_MAX {
            return Err(BackupError::Damaged { what: "a part exceeds the size limit" });
        }
        Ok(bytes)
    }
}

impl<R: Read> Read for BackupPart<'_, R> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        if self.chunk_bytes_left == 0 && self.file.part_is_open {
            let mut length = [0; 4];
            self.file.read_exact(&mut length).map_err(io_error)?;
            self.chunk_bytes_left = u32::from_be_bytes(length) as usize;
            if self.chunk_bytes_left > CHUNK_BYTES_MAX {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "a chunk exceeds the size limit"));
            }
            self.file.part_is_open = self.chunk_bytes_left > 0;
        }
        let count = bytes.len().min(self.chunk_bytes_left);
        if count == 0 {
            return Ok(0);
        }
        let read = self.file.from.read(&mut bytes[..count])?;
        if read == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.file.checksum.update(&bytes[..read]);
        self.chunk_bytes_left -= read;
        Ok(read)
    }
}

/// The digest of an artifact that is kept apart from its backup.
///
/// # Errors
/// `content` cannot be read.
pub fn digest_of(mut content: impl Read) -> io::Result<Digest> {
    let (mut sum, mut buffer) = (Sha256::new(), vec![0; CHUNK_BYTES_MAX]);
    while let count @ 1.. = content.read(&mut buffer)? {
        sum.update(&buffer[..count]);
    }
    Ok(Digest(sum.finalize().into()))
}

fn io_error(error: BackupError) -> io::Error {
    match error {
        BackupError::Read(error) => error,
        BackupError::Torn => io::ErrorKind::UnexpectedEof.into(),
        other => io::Error::new(io::ErrorKind::InvalidData, other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::backup::write::BackupWriter;

    fn about() -> BackupInfo {
        BackupInfo {
            format: FORMAT,
            cluster: "c".into(),
            index: 7,
            state_hash: Digest::of(b"state"),
            saved_at: 1_000,
            release: "0.1.0".into(),
            artifacts: Some(1),
            missing: Vec::new(),
            with_keys: true,
        }
    }

    fn written(state: &[u8], artifact: &[u8]) -> Vec<u8> {
        let mut writer = BackupWriter::begin(Vec::new(), &about()).expect("written to memory");
        writer.part(&PartKind::State, state).expect("written to memory");
        writer.part(&PartKind::Key, [9; 32].as_slice()).expect("written to memory");
        writer.part(&PartKind::Artifact(Digest::of(artifact)), artifact).expect("written to memory");
        writer.finish().expect("written to memory")
    }

    fn all(file: &[u8]) -> Result<Vec<(PartKind, Vec<u8>)>, BackupError> {
        let mut reader = BackupReader::open(file)?;
        let mut parts = Vec::new();
        while let Some(mut part) = reader.next_part()? {
            let mut bytes = Vec::new();
            part.read_to_end(&mut bytes)?;
            parts.push((part.kind.clone(), bytes));
        }
        Ok(parts)
    }

    #[test]
    fn reads_back_written_parts() {
        for (state, artifact) in [(0, 1), (CHUNK_BYTES_MAX, 5), (CHUNK_BYTES_MAX + 1, 3 * CHUNK_BYTES_MAX)] {
            let state = vec![1; state];
            let artifact = vec![2; artifact];
            let file = written(&state, &artifact);
            let parts = all(&file).expect("whole");
            let digest = Digest::of(&artifact);
            assert_eq!(parts, [(PartKind::State, state), (PartKind::Key, vec![9; 32]), (PartKind::Artifact(digest), artifact)]);
            let mut reader = BackupReader::open(file.as_slice()).expect("whole");
            assert_eq!(reader.about(), &about());
            let mut count = 0;
            while reader.next_part().expect("parts may be skipped").is_some() {
                count += 1;
            }
            assert_eq!(count, 3);
        }
    }

    #[test]
    fn refuses_files_of_other_formats() {
        assert!(matches!(all(b""), Err(BackupError::Magic)));
        assert!(matches!(all(b"SHOALSNP and more"), Err(BackupError::Magic)));
        let mut later = about();
        later.format = 3;
        let file = BackupWriter::begin(Vec::new(), &later).and_then(BackupWriter::finish).expect("written to memory");
        assert!(matches!(all(&file), Err(BackupError::Format { found: 3 })));
        let longer = [written(b"state", b"wasm"), vec![0]].concat();
        assert!(matches!(all(&longer), Err(BackupError::Damaged { .. })));
    }

    proptest! {
        #[test]
        fn a_torn_or_changed_file_is_refused(at in 0_usize..600, flip in 1_u8..=255) {
            let file = written(b"the state of a cluster", b"wasm");
            let at = at % file.len();
            prop_assert!(all(&file[..at]).is_err(), "cut at {}", at);
            let mut changed = file;
            changed[at] ^= flip;
            prop_assert!(all(&changed).is_err(), "changed at {}", at);
        }
    }
}

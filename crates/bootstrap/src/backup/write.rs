//! Writes a backup part by part.

use std::io::{self, Read, Write};

use sha2::{Digest as _, Sha256};

use crate::backup::format::{BackupInfo, CHUNK_BYTES_MAX, END, MAGIC, PartKind};

/// A file without [`BackupWriter::finish`] counts as truncated.
pub struct BackupWriter<W> {
    out: W,
    checksum: Sha256,
}

impl<W: Write> BackupWriter<W> {
    /// Writes the header and the description.
    ///
    /// # Errors
    /// `out` cannot be written.
    pub fn begin(out: W, about: &BackupInfo) -> io::Result<Self> {
        let mut writer = Self { out, checksum: Sha256::new() };
        writer.put(MAGIC)?;
        let text = serde_json::to_vec(about)?;
        writer.part(&PartKind::Info, text.as_slice())?;
        Ok(writer)
    }

    /// Copies a part from `from`.
    ///
    /// # Errors
    /// `from` cannot be read, or the file cannot be written.
    pub fn part(&mut self, kind: &PartKind, mut from: impl Read) -> io::Result<()> {
        self.stream(kind, |pieces| io::copy(&mut from, pieces).map(drop))
    }

    /// Lets `write` produce the content of a part.
    ///
    /// # Errors
    /// An error of `write`, or the file cannot be written.
    pub fn stream(&mut self, kind: &PartKind, write: impl FnOnce(&mut ChunkWriter<'_, W>) -> io::Result<()>) -> io::Result<()> {
        self.put(&[kind.number()])?;
        let name: &[u8] = if let PartKind::Artifact(digest) | PartKind::ArtifactReference(digest) = kind { &digest.0 } else { &[] };
        self.put(&[u8::try_from(name.len()).map_err(io::Error::other)?])?;
        self.put(name)?;
        let mut pieces = ChunkWriter { file: self, chunk: Vec::with_capacity(CHUNK_BYTES_MAX) };
        write(&mut pieces)?;
        pieces.flush()?;
        self.put(&0_u32.to_be_bytes())
    }

    /// Writes the end marker and the checksum.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn finish(mut self) -> io::Result<W> {
        self.put(&[END])?;
        let sum: [u8; 32] = self.checksum.clone().finalize().into();
        self.out.write_all(&sum)?;
        self.out.flush()?;
        Ok(self.out)
    }

    fn put(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.checksum.update(bytes);
        self.out.write_all(bytes)
    }
}

/// Splits the content of a part into chunks.
pub struct ChunkWriter<'a, W> {
    file: &'a mut BackupWriter<W>,
    chunk: Vec<u8>,
}

impl<W: Write> Write for ChunkWriter<'_, W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let taken = bytes.len().min(CHUNK_BYTES_MAX - self.chunk.len());
        self.chunk.extend_from_slice(&bytes[..taken]);
        if self.chunk.len() == CHUNK_BYTES_MAX {
            self.flush()?;
        }
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.chunk.is_empty() {
            return Ok(());
        }
        let length = u32::try_from(self.chunk.len()).map_err(io::Error::other)?;
        self.file.put(&length.to_be_bytes())?;
        self.file.put(&self.chunk)?;
        self.chunk.clear();
        Ok(())
    }
}

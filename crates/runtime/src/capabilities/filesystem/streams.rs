//! The streams of a file in a Volume. They keep no data between two calls of the guest, so streams and other calls see each other's changes.

use bytes::Bytes;
use volume::{FileError, Handle, Position};
use wasmtime_wasi::async_trait;
use wasmtime_wasi_io::{
    poll::Pollable,
    streams::{InputStream, OutputStream, StreamError, StreamResult},
};

use super::mounted::ErrorLog;
use crate::limits;

pub(super) struct FileReader {
    file: Handle,
    offset: u64,
    errors: ErrorLog,
}

/// `io::ordered_writes` completes each write before the guest continues.
pub(super) struct FileWriter {
    file: Handle,
    position: Position,
    unwritten: Bytes,
    failure: Option<FileError>,
    errors: ErrorLog,
}

impl FileReader {
    pub(super) fn new(file: Handle, offset: u64, errors: ErrorLog) -> Self {
        Self { file, offset, errors }
    }

    fn advance(&mut self, read: Result<Vec<u8>, FileError>, length: usize) -> StreamResult<Bytes> {
        let data = read.map_err(|error| self.errors.for_stream(error))?;
        self.offset += data.len() as u64;
        if data.is_empty() && length > 0 { Err(StreamError::Closed) } else { Ok(data.into()) }
    }
}

#[async_trait]
impl Pollable for FileReader {
    /// Fetches the next block. The following read reports any error.
    async fn ready(&mut self) {
        let _ = self.file.read(self.offset, 1).await;
    }
}

#[async_trait]
impl InputStream for FileReader {
    /// Returns what is cached, which may be nothing.
    fn read(&mut self, length: usize) -> StreamResult<Bytes> {
        match self.file.read_cached(self.offset, length as u64).transpose() {
            Some(read) => self.advance(read, length),
            None => Ok(Bytes::new()),
        }
    }

    async fn blocking_read(&mut self, length: usize) -> StreamResult<Bytes> {
        let read = self.file.read(self.offset, length as u64).await;
        self.advance(read, length)
    }
}

impl FileWriter {
    pub(super) fn new(file: Handle, position: Position, errors: ErrorLog) -> Self {
        Self { file, position, unwritten: Bytes::new(), failure: None, errors }
    }

    /// The stream stays usable after an error, because C libraries keep one stream for each file descriptor.
    fn take_failure(&mut self) -> StreamResult<()> {
        self.failure.take().map_or(Ok(()), |error| Err(self.errors.for_stream(error)))
    }
}

#[async_trait]
impl Pollable for FileWriter {
    async fn ready(&mut self) {
        while !self.unwritten.is_empty() {
            match self.file.write(self.position, &self.unwritten).await {
                Ok(written) => (self.position, self.unwritten) = (self.position.after(written), self.unwritten.slice(written..)),
                Err(error) => (self.failure, self.unwritten) = (Some(error), Bytes::new()),
            }
        }
    }
}

impl OutputStream for FileWriter {
    fn check_write(&mut self) -> StreamResult<usize> {
        self.take_failure()?;
        Ok(if self.unwritten.is_empty() { limits::FILE_WRITE_BYTES_MAX } else { 0 })
    }

    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        if bytes.len() > self.check_write()? {
            return Err(StreamError::trap("a write is larger than `check-write` has allowed"));
        }
        self.unwritten = bytes;
        Ok(())
    }

    fn flush(&mut self) -> StreamResult<()> {
        self.take_failure()
    }
}

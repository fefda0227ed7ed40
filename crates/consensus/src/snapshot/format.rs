//! The snapshot file format: header, records and trailer as frames.
//!
//! ```text
//! "SHOALSNP" | header | record … | trailer       the trailer has the record count and the SHA-256 of all bytes before it
//! ```

use std::io::{self, BufReader, BufWriter, Read, Write};

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::{
    any_machine::{AnyMachine, Restore},
    frame::{self, FrameError, HEADER_BYTES, Schema},
    group::{GroupId, MembershipRecord},
    limits::{RECORD_BYTES_MAX, SNAPSHOT_BUFFER_BYTES},
    log::LogId,
    machine::{RestoreError, StateMachine},
};

const MAGIC: &[u8; 8] = b"SHOALSNP";

/// Metadata of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotMeta {
    pub group: GroupId,
    /// The last applied entry.
    pub last: LogId,
    pub(crate) members: MembershipRecord,
    /// The log entry of the membership.
    pub(crate) members_at: Option<LogId>,
}

/// Append variants only; their fields never change.
#[derive(Serialize, Deserialize)]
enum Header {
    V1 { group: GroupId, last: LogId, members: MembershipRecord, members_at: Option<LogId> },
}

/// Append variants only; their fields never change.
#[derive(Serialize, Deserialize)]
enum Trailer {
    V1 { records: u64, sha256: [u8; 32] },
}

/// Why a snapshot cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The file cannot be read, or ends too early.
    #[error("reading a snapshot")]
    Read {
        #[from]
        source: io::Error,
    },
    #[error("not a snapshot: the file signature is missing")]
    BadMagic,
    /// A frame is damaged, or a later version wrote it.
    #[error("reading part {part} of a snapshot")]
    Part {
        /// From 0, the header.
        part: u64,
        source: FrameError,
    },
    /// The frames are intact, but the file as a whole is not.
    #[error("the snapshot is damaged: {reason}")]
    Corrupt { reason: &'static str },
    /// The records do not restore a state.
    #[error("restoring the state of a snapshot")]
    Restore { source: RestoreError },
}

impl SnapshotError {
    /// Whether the file is corrupt. If not, another version may be able to read it.
    pub fn is_corruption(&self) -> bool {
        match self {
            Self::Read { source } => source.kind() == io::ErrorKind::UnexpectedEof,
            Self::BadMagic | Self::Corrupt { .. } => true,
            Self::Part { source, .. } => {
                matches!(source, FrameError::Truncated { .. } | FrameError::BadMagic(_) | FrameError::BadChecksum { .. })
            }
            Self::Restore { .. } => false,
        }
    }
}

/// Writes `machine`, the state at `meta`. Keeps at most one record in memory.
pub fn write_snapshot<M: StateMachine>(meta: &SnapshotMeta, machine: &M, mut out: impl Write) -> io::Result<()> {
    write_any(meta, machine, &mut out)
}

/// Bytes of the snapshot of `machine`, without header and trailer.
pub(crate) fn measure(machine: &dyn AnyMachine) -> u64 {
    machine.snapshot_records().map(|record| (HEADER_BYTES + record.len()) as u64).sum()
}

pub(crate) fn write_any(meta: &SnapshotMeta, machine: &dyn AnyMachine, out: &mut dyn Write) -> io::Result<()> {
    let mut out = HashingStream { inner: BufWriter::with_capacity(SNAPSHOT_BUFFER_BYTES, out), sum: Sha256::new() };
    out.write_all(MAGIC)?;
    let SnapshotMeta { group, last, members, members_at } = meta.clone();
    out.write_all(&frame::encode(Schema::SnapshotHeader, &Header::V1 { group, last, members, members_at }).map_err(invalid)?)?;
    let mut records = 0;
    for record in machine.snapshot_records() {
        if record.len() > RECORD_BYTES_MAX {
            return Err(invalid(format!("a record of {} bytes exceeds the limit of snapshots", record.len())));
        }
        out.write_all(&frame::encode_raw(Schema::SnapshotRecord, &record).map_err(invalid)?)?;
        records += 1;
    }
    let trailer = Trailer::V1 { records, sha256: out.sum.clone().finalize().into() };
    out.write_all(&frame::encode(Schema::SnapshotTrailer, &trailer).map_err(invalid)?)?;
    out.inner.flush()
}

/// Reads and verifies a snapshot.
pub fn read_snapshot<M: StateMachine>(from: impl Read) -> Result<(SnapshotMeta, M), SnapshotError> {
    read_with(from, M::restore)
}

pub(crate) fn read_with<T>(from: impl Read, restore: Restore<T>) -> Result<(SnapshotMeta, T), SnapshotError> {
    let mut parts = FrameReader::open(from)?;
    let meta = match frame::decode(Schema::SnapshotHeader, &parts.next()?).map_err(|source| SnapshotError::Part { part: 0, source })? {
        Header::V1 { group, last, members, members_at } => SnapshotMeta { group, last, members, members_at },
    };
    if members_invalid(&meta.members) {
        return Err(SnapshotError::Part { part: 0, source: FrameError::InvalidBody("its membership is invalid".to_owned()) });
    }
    let mut records = RecordReader { parts: &mut parts, count: 0, trailer: None, error: None };
    let restored = restore(&mut records);
    // The state machine may stop early, for example at a record of another version. Only the remaining frames show
    // whether the file is corrupt.
    while records.trailer.is_none() && records.error.is_none() {
        records.next();
    }
    let RecordReader { count, trailer, error, .. } = records;
    if let Some(error) = error {
        return Err(error);
    }
    let Some((trailer, sum)) = trailer else { return Err(SnapshotError::Corrupt { reason: "the trailer is missing" }) };
    let Trailer::V1 { records, sha256 } =
        frame::decode(Schema::SnapshotTrailer, &trailer).map_err(|source| SnapshotError::Part { part: count + 1, source })?;
    if records != count {
        return Err(SnapshotError::Corrupt { reason: "the record count does not match" });
    }
    if sha256 != sum {
        return Err(SnapshotError::Corrupt { reason: "the checksum does not match" });
    }
    parts.end()?;
    let machine = restored.map_err(|source| SnapshotError::Restore { source })?;
    Ok((meta, machine))
}

fn members_invalid(members: &MembershipRecord) -> bool {
    !members.configs.is_empty() && members.to_raft().is_none()
}

/// Reads the frames of a snapshot.
struct FrameReader<R> {
    from: HashingStream<BufReader<R>>,
    part: u64,
}

impl<R: Read> FrameReader<R> {
    fn open(from: R) -> Result<Self, SnapshotError> {
        let mut from = HashingStream { inner: BufReader::with_capacity(SNAPSHOT_BUFFER_BYTES, from), sum: Sha256::new() };
        let mut magic = [0; MAGIC.len()];
        from.read_exact(&mut magic)?;
        if &magic == MAGIC { Ok(Self { from, part: 0 }) } else { Err(SnapshotError::BadMagic) }
    }

    /// The next frame, not decoded yet.
    fn next(&mut self) -> Result<Vec<u8>, SnapshotError> {
        let part = self.part;
        self.part += 1;
        let mut bytes = vec![0; HEADER_BYTES];
        self.from.read_exact(&mut bytes)?;
        let length = frame::frame_length(&bytes).map_err(|source| SnapshotError::Part { part, source })?;
        if length > RECORD_BYTES_MAX + HEADER_BYTES {
            return Err(SnapshotError::Corrupt { reason: "a part is too long" });
        }
        bytes.resize(length, 0);
        self.from.read_exact(&mut bytes[HEADER_BYTES..])?;
        Ok(bytes)
    }

    /// Fails if bytes follow.
    fn end(&mut self) -> Result<(), SnapshotError> {
        let more = self.from.read(&mut [0])?;
        if more == 0 { Ok(()) } else { Err(SnapshotError::Corrupt { reason: "bytes follow the trailer" }) }
    }
}

/// The records up to the trailer, which is kept with the checksum of all bytes before it.
struct RecordReader<'a, R> {
    parts: &'a mut FrameReader<R>,
    count: u64,
    trailer: Option<(Vec<u8>, [u8; 32])>,
    error: Option<SnapshotError>,
}

impl<R: Read> RecordReader<'_, R> {
    fn read(&mut self) -> Result<Option<Vec<u8>>, SnapshotError> {
        let sum = self.parts.from.sum.clone();
        let part = self.parts.part;
        let frame = self.parts.next()?;
        match frame::decode_raw(Schema::SnapshotRecord, &frame) {
            Ok(body) => {
                self.count += 1;
                Ok(Some(body.to_vec()))
            }
            Err(FrameError::WrongSchema { found, .. }) if found == Schema::SnapshotTrailer as u16 => {
                self.trailer = Some((frame, sum.finalize().into()));
                Ok(None)
            }
            Err(source) => Err(SnapshotError::Part { part, source }),
        }
    }
}

impl<R: Read> Iterator for RecordReader<'_, R> {
    type Item = io::Result<Vec<u8>>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.trailer.is_some() || self.error.is_some() {
            return None;
        }
        match self.read() {
            Ok(record) => record.map(Ok),
            Err(error) => {
                let reported = io::Error::new(io::ErrorKind::InvalidData, error.to_string());
                self.error = Some(error);
                Some(Err(reported))
            }
        }
    }
}

/// Hashes all bytes that pass.
struct HashingStream<T> {
    inner: T,
    sum: Sha256,
}

impl<T: Write> Write for HashingStream<T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.inner.write(bytes)?;
        self.sum.update(&bytes[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

impl<T: Read> Read for HashingStream<T> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(bytes)?;
        self.sum.update(&bytes[..read]);
        Ok(read)
    }
}

fn invalid(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

//! The backup file of a cluster: its state, the data of its Stores, its artifacts and, on request, the key that opens its secrets.
//!
//! Read and written as a stream of chunks with a checksum, so that a truncated or damaged file is rejected.

mod encryption;
mod format;
pub mod key_export;
mod read;
mod write;

pub use crate::backup::{
    encryption::{Decryptor, ENCRYPTED_MAGIC, Encryptor},
    format::{BackupInfo, CHUNK_BYTES_MAX, FORMAT, FORMAT_WITH_STORES, PartKind, SMALL_PART_BYTES_MAX},
    read::{BackupError, BackupPart, BackupReader, digest_of},
    write::BackupWriter,
};

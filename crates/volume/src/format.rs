//! The keys and values of a Volume in its bucket. All of this is stored format.
//!
//! | Key | Value |
//! |---|---|
//! | `head` | [`Head`] |
//! | `i/INODE` | [`Inode`] |
//! | `b/INODE/INDEX` | One whole block. A missing block reads as zeros, and so do the bytes of the last block beyond the file's size. |
//!
//! Numbers in keys are hexadecimal with a fixed width, so that keys sort like their numbers.

use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use storage::limits::ENTRY_OVERHEAD_BYTES;

use crate::{error::Loss, limits::BLOCK_BYTES};

pub(crate) const HEAD_KEY: &str = "head";
pub(crate) const INODE_PREFIX: &str = "i/";
pub(crate) const BLOCK_PREFIX: &str = "b/";

/// The top-level directory in which an upload is prepared. It is not a valid name for a mount.
pub const STAGING: &str = ".import";

/// What a block counts against `maxBytes`.
pub(crate) const BLOCK_COST_BYTES: u64 = ENTRY_OVERHEAD_BYTES + 27 + BLOCK_BYTES;

/// What an inode counts against `maxBytes`, without its name: 18 bytes of the key and 41 bytes of the value.
const INODE_COST_BYTES: u64 = ENTRY_OVERHEAD_BYTES + 18 + 41;

const FORMAT: u32 = 1;

/// Never used for a second file of the same Volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct InodeId(pub(crate) u64);

/// The index of a block in its file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BlockId {
    pub(crate) inode: InodeId,
    pub(crate) index: u64,
}

/// Every batch replaces it, on the condition that its version is unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Head {
    format: u32,
    pub(crate) grant: u64,
    /// New for each attachment.
    pub(crate) owner: [u8; 16],
    /// The number of batches that this owner has committed.
    pub(crate) batch: u64,
    pub(crate) next_inode: InodeId,
}

/// A file or a directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Inode {
    /// [`InodeId::UNLINKED`] until the blocks of a deleted file are gone.
    pub(crate) parent: InodeId,
    pub(crate) is_directory: bool,
    pub(crate) size: u64,
    /// No block exists from this index on. It exceeds what `size` needs until the blocks of a truncated file are gone.
    pub(crate) blocks: u64,
    /// Since the Unix epoch.
    pub(crate) modified_nanos: u64,
    pub(crate) name: String,
}

impl InodeId {
    pub(crate) const UNLINKED: Self = Self(0);
    /// It is not stored.
    pub(crate) const ROOT: Self = Self(1);
    pub(crate) const FIRST: Self = Self(2);

    pub(crate) fn key(self) -> String {
        format!("{INODE_PREFIX}{:016x}", self.0)
    }

    pub(crate) fn of_key(key: &str) -> Result<Self, Loss> {
        let id = key.strip_prefix(INODE_PREFIX).and_then(|digits| u64::from_str_radix(digits, 16).ok()).map(Self);
        id.filter(|id| id.key() == key).ok_or_else(|| unknown_key(key))
    }

    pub(crate) fn block(self, index: u64) -> BlockId {
        BlockId { inode: self, index }
    }

    pub(crate) fn block_prefix(self) -> String {
        format!("b/{:016x}/", self.0)
    }
}

impl BlockId {
    pub(crate) fn key(self) -> String {
        format!("b/{:016x}/{:08x}", self.inode.0, self.index)
    }

    pub(crate) fn of_key(key: &str) -> Result<Self, Loss> {
        let parse = || {
            let (inode, index) = key.strip_prefix("b/")?.split_once('/')?;
            Some(InodeId(u64::from_str_radix(inode, 16).ok()?).block(u64::from_str_radix(index, 16).ok()?))
        };
        parse().filter(|id| id.key() == key).ok_or_else(|| unknown_key(key))
    }
}

impl Head {
    pub(crate) fn new(grant: u64, owner: [u8; 16], next_inode: InodeId) -> Self {
        Self { format: FORMAT, grant, owner, batch: 0, next_inode }
    }

    pub(crate) fn decode(value: &[u8]) -> Result<Self, Loss> {
        match decode::<u32>(HEAD_KEY, value)? {
            FORMAT => decode(HEAD_KEY, value),
            format => Err(Loss::Damaged(format!("it has format {format}, and this release of Shoal reads format {FORMAT}"))),
        }
    }
}

impl Inode {
    /// What it counts against `maxBytes`. The holes of a sparse file count as data.
    pub(crate) fn cost_bytes(&self) -> u64 {
        INODE_COST_BYTES + self.name.len() as u64 + self.blocks * BLOCK_COST_BYTES
    }
}

/// What a file of `size` bytes counts against `maxBytes`. A directory has the size 0.
pub fn cost_of_file(path: &str, size: u64) -> u64 {
    let name = path.rsplit('/').next().unwrap_or_default();
    INODE_COST_BYTES + name.len() as u64 + blocks_of(size) * BLOCK_COST_BYTES
}

/// The blocks that hold `size` bytes.
pub(crate) fn blocks_of(size: u64) -> u64 {
    size.div_ceil(BLOCK_BYTES)
}

pub(crate) fn encode(value: &impl Serialize) -> Bytes {
    bincode::serde::encode_to_vec(value, bincode::config::legacy()).expect("memory takes any value").into()
}

pub(crate) fn decode<T: DeserializeOwned>(key: &str, value: &[u8]) -> Result<T, Loss> {
    let decoded = bincode::serde::decode_from_slice(value, bincode::config::legacy().with_limit::<4_096>());
    decoded.map(|(value, _)| value).map_err(|error| Loss::Damaged(format!("the value of `{key}` is invalid: {error}")))
}

fn unknown_key(key: &str) -> Loss {
    Loss::Damaged(format!("it has the unknown key `{}`", key.escape_debug()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    #[test]
    fn stored_bytes_never_change() {
        let head = Head { batch: 3, ..Head::new(2, [0xab; 16], InodeId(4)) };
        let expected = ["01000000", "0200000000000000", &"ab".repeat(16), "0300000000000000", "0400000000000000"];
        assert_eq!(hex(&encode(&head)), expected.concat());
        let inode = Inode { parent: InodeId::ROOT, is_directory: false, size: 5, blocks: 1, modified_nanos: 6, name: "db".to_owned() };
        let expected = ["0100000000000000", "00", "0500000000000000", "0100000000000000", "0600000000000000", "0200000000000000", "6462"];
        assert_eq!(hex(&encode(&inode)), expected.concat());
        assert_eq!(InodeId(26).key(), "i/000000000000001a");
        assert_eq!(InodeId(26).block(27).key(), "b/000000000000001a/0000001b");
    }

    #[test]
    fn refuses_a_newer_format() {
        let error = Head::decode(&encode(&Head { format: 2, ..Head::new(1, [0; 16], InodeId::FIRST) })).unwrap_err();
        assert!(error.to_string().contains("it has format 2"), "{error}");
    }
}

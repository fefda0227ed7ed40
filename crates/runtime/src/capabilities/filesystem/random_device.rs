//! `/dev/urandom`. Without it, SQLite and other C libraries seed their generators with the time.

use bytes::Bytes;
use wasmtime_wasi::{
    async_trait,
    p2::bindings::{
        filesystem::types::{DescriptorStat, DescriptorType, MetadataHashValue},
        random::random::Host as _,
    },
    random::WasiRandomCtx,
};
use wasmtime_wasi_io::{
    poll::Pollable,
    streams::{InputStream, StreamError, StreamResult},
};

use crate::limits;

/// The device itself is preopened. A directory `/dev` would hide that of `files`.
pub(super) const PATH: &str = "/dev/urandom";

pub(super) const STAT: DescriptorStat = DescriptorStat {
    type_: DescriptorType::CharacterDevice,
    link_count: 1,
    size: 0,
    data_access_timestamp: None,
    data_modification_timestamp: None,
    status_change_timestamp: None,
};

pub(super) const HASH: MetadataHashValue = MetadataHashValue { lower: 1, upper: u64::from_be_bytes(*b"a device") };

/// A `descriptor` of the device.
#[derive(Clone, Copy)]
pub(super) enum RandomDevice {
    /// C libraries expect a directory, and open the device as its entry `.`.
    Preopened,
    Open,
}

pub(super) struct RandomReader;

pub(super) fn read(length: u64) -> wasmtime::Result<Vec<u8>> {
    WasiRandomCtx::default().get_random_bytes(length.min(limits::RANDOM_BYTES_MAX))
}

#[async_trait]
impl Pollable for RandomReader {
    async fn ready(&mut self) {}
}

impl InputStream for RandomReader {
    fn read(&mut self, length: usize) -> StreamResult<Bytes> {
        read(length as u64).map(Bytes::from).map_err(StreamError::Trap)
    }
}

//! Messages, and how their deliveries end. These types are in the log and in snapshots: variants are only appended, and fields never change.

use std::fmt;

use bytes::Bytes;
use model::id::Timestamp;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::limits::ENTRY_OVERHEAD_BYTES;

/// What a publisher sends.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NewMessage {
    /// Those of [`NewMessage::stored_headers`] for which [`NewMessage::keeps_header`] holds.
    pub headers: Vec<(String, String)>,
    pub body: Bytes,
    pub delay_ms: u64,
    /// The hash of its idempotency key.
    pub key: Option<[u8; 16]>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    /// When its topic got it.
    pub at: Timestamp,
    /// Not delivered before this time.
    pub due: Option<Timestamp>,
    pub headers: Vec<(String, String)>,
    pub body: Bytes,
    pub dead_letter: Option<Box<DeadLetter>>,
}

/// Where a dead letter comes from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadLetter {
    pub topic: u64,
    /// Its id there.
    pub id: u64,
    pub consumer: String,
    pub attempts: u32,
    pub reason: String,
}

/// How the delivery with the number `attempt` ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Settlement {
    Done,
    Retry {
        attempt: u32,
        delay_ms: u64,
    },
    /// Moves the message to the dead-letter topic, if there is one. Otherwise its operation keeps or drops it.
    Fail {
        attempt: u32,
        reason: String,
    },
}

/// A message on its way to a consumer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    pub id: u64,
    /// Counts from 1.
    pub attempt: u32,
    pub message: Message,
}

impl NewMessage {
    /// Whether a message keeps the stored header `name`: what describes its body, its trace, and the CloudEvents attributes of its publisher.
    pub fn keeps_header(name: &str) -> bool {
        match name.strip_prefix("ce-") {
            Some(attribute) => !["id", "source", "time", "specversion"].contains(&attribute) && !attribute.starts_with("deadletter"),
            None => ["content-type", "content-encoding", "traceparent", "tracestate"].contains(&name),
        }
    }

    pub fn hash_key(key: &[u8]) -> [u8; 16] {
        *Sha256::digest(key).first_chunk().expect("a digest has 32 bytes")
    }

    pub fn bytes(&self) -> usize {
        header_bytes(&self.headers) + self.body.len()
    }
}

impl Message {
    /// What it counts against `maxBytes`. Part of the format.
    pub fn bytes(&self) -> u64 {
        let origin = self.dead_letter.as_ref().map_or(0, |origin| origin.consumer.len() + origin.reason.len());
        (header_bytes(&self.headers) + self.body.len() + origin) as u64 + ENTRY_OVERHEAD_BYTES
    }

    /// Part of the format.
    pub(crate) fn checksum(&self, id: u64) -> u64 {
        let head = [id, self.at.0, self.due.map_or(0, |due| due.0)].map(u64::to_le_bytes);
        crc32c::crc32c_append(crc32c::crc32c(head.as_flattened()), &self.body).into()
    }
}

fn header_bytes(headers: &[(String, String)]) -> usize {
    headers.iter().map(|(name, value)| 64 + name.len() + value.len()).sum()
}

/// Omits the content, which may be secret.
impl fmt::Debug for NewMessage {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "NewMessage({} bytes)", self.bytes())
    }
}

/// Omits the content, which may be secret.
impl fmt::Debug for Message {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "Message({} bytes)", self.body.len())
    }
}

//! The interface to the other members.

use std::{io, time::Duration};

use bytes::Bytes;
use futures_util::future::BoxFuture;

use crate::group::Peer;

/// The kind of a message. Use one connection per class, so that a snapshot does not delay heartbeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum TrafficClass {
    /// Heartbeats, votes, reads.
    Urgent,
    Entries,
    Snapshots,
}

/// Sends messages to other members. The recipient passes each message to [`crate::Consensus::handle_message`] with the
/// authenticated id of the sender, and the response returns. Messages may be lost, delayed, duplicated and reordered,
/// but not changed.
pub trait Network: Send + Sync + 'static {
    /// Sends one message to `to` and returns the response, each at most [`crate::limits::MESSAGE_BYTES_MAX`] bytes. On
    /// error the message may have arrived. Times out after `within`. If the recipient has rejected the message, the
    /// error has the kind `InvalidData`.
    fn call(&self, to: &Peer, class: TrafficClass, message: Bytes, within: Duration) -> BoxFuture<'_, io::Result<Bytes>>;
}

/// No connection to any member: for a group of one.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoNetwork;

impl Network for NoNetwork {
    fn call(&self, to: &Peer, _: TrafficClass, _: Bytes, _: Duration) -> BoxFuture<'_, io::Result<Bytes>> {
        let message = format!("member {} is unreachable: this member has no network", to.id);
        Box::pin(async move { Err(io::Error::new(io::ErrorKind::NotConnected, message)) })
    }
}

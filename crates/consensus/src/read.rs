//! Linearizable reads by read index. Does not rely on leader leases.

use std::{
    io,
    pin::pin,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use futures_util::future::{Either, select};
use openraft::AsyncRuntime;

use crate::{
    errors::ReadError,
    group::{Leadership, Peer},
    health::Health,
    limits::READ_RETRY_MS,
    member::Member,
    message::{Message, MessageReply, ReadIndexReply},
    network::TrafficClass,
    raft::PeerRpc,
};

/// No index confirmed; no log has so many entries.
const NOT_YET: u64 = u64::MAX;

impl<R: AsyncRuntime> Member<R> {
    pub(crate) async fn read_barrier(&self, within: Duration) -> Result<u64, ReadError> {
        let confirmed = AtomicU64::new(NOT_YET);
        let both = async {
            let index = self.read_index(within).await?;
            confirmed.store(index, Ordering::Relaxed);
            let reached = self.shared.wait_applied(index).await;
            reached.map(|()| index).map_err(|_| self.closed_read_error().unwrap_or(ReadError::Stopped))
        };
        R::timeout(within, both).await.unwrap_or_else(|_| match confirmed.load(Ordering::Relaxed) {
            NOT_YET => Err(ReadError::NoLeader { within }),
            index => Err(ReadError::Lagging { index, within }),
        })
    }

    /// Retries until a leader confirms an index.
    async fn read_index(&self, within: Duration) -> Result<u64, ReadError> {
        let mut hint = None;
        loop {
            if let Some(ended) = self.closed_read_error() {
                return Err(ended);
            }
            match self.request_read_index(hint.take(), within).await {
                Ok(ReadIndexReply::At(index)) => return Ok(index),
                Ok(ReadIndexReply::NotLeader { leader }) => hint = leader,
                Ok(ReadIndexReply::NoQuorum) | Err(_) => {}
            }
            R::sleep(Duration::from_millis(READ_RETRY_MS)).await;
        }
    }

    async fn request_read_index(&self, hint: Option<Peer>, within: Duration) -> io::Result<ReadIndexReply> {
        let own = self.identity.node_id;
        let known = match &*self.leadership.borrow() {
            Leadership::Following { leader, .. } => Some(leader.clone()),
            Leadership::Leading { .. } | Leadership::Unknown => None,
        };
        let Some(to) = hint.or(known).filter(|leader| leader.id != own) else { return self.receiver.read_index().await };
        let leader = to.id;
        let rpc = PeerRpc { group: self.identity.group, network: self.network.clone(), to };
        let request = rpc.call::<R>(TrafficClass::Urgent, Message::ReadIndexV1, within);
        let new_leader = self.wait_for_other_leader(leader);
        let request = pin!(request);
        let new_leader = pin!(new_leader);
        let reply = match select(request, new_leader).await {
            Either::Left((reply, _)) => reply?,
            // A dead leader may not answer for a long time.
            Either::Right(_) => return Ok(ReadIndexReply::NotLeader { leader: None }),
        };
        match reply {
            MessageReply::ReadIndexV1(reply) => Ok(reply),
            other => Err(io::Error::other(format!("unexpected reply: {other:?}"))),
        }
    }

    /// Returns when another member than `leader` becomes known as the leader. Ignores the value at the time of the
    /// call, which may be older than `leader`.
    async fn wait_for_other_leader(&self, leader: u64) {
        let mut leadership = self.leadership.clone();
        leadership.mark_unchanged();
        while leadership.changed().await.is_ok() {
            let elsewhere = match &*leadership.borrow_and_update() {
                Leadership::Leading { .. } => true,
                Leadership::Following { leader: now, .. } => now.id != leader,
                Leadership::Unknown => false,
            };
            if elsewhere {
                return;
            }
        }
        std::future::pending::<()>().await;
    }

    fn closed_read_error(&self) -> Option<ReadError> {
        match self.status.get() {
            Health::Failed { message } => Some(ReadError::Failed { message }),
            Health::Stopped => Some(ReadError::Stopped),
            Health::Working | Health::Refusing { .. } => None,
        }
    }
}

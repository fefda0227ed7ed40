//! A member of version 0.1, which rejects messages in parts.

use std::{io, sync::Arc, time::Duration};

use bytes::Bytes;
use consensus::{
    Consensus, MemberIdentity, Network, Peer, Profile, Storage, TrafficClass,
    frame::HEADER_BYTES,
    memory_log::{MemoryDisk, MemoryLog},
    snapshot::MemorySnapshotStore,
};
use futures_util::future::BoxFuture;

use crate::support::{IDENTITY, Journal, MemberNetwork, Members, peer, until};

/// The kind of a message follows the group and the recipient.
const KIND_AT: usize = HEADER_BYTES + 16 + 1;

const LAST_KNOWN_KIND: u8 = 6;

struct WithoutParts(MemberNetwork);

impl Network for WithoutParts {
    fn call(&self, to: &Peer, class: TrafficClass, message: Bytes, within: Duration) -> BoxFuture<'_, io::Result<Bytes>> {
        if message[KIND_AT] > LAST_KNOWN_KIND {
            return Box::pin(async { Err(io::ErrorKind::InvalidData.into()) });
        }
        self.0.call(to, class, message, within)
    }
}

#[tokio::test]
async fn gets_large_entries_whole() {
    let members = Members::default();
    let start = async |node_id| {
        let log = MemoryLog::open(&MemoryDisk::new()).expect("opens");
        let storage = Storage::new(Box::new(log), Arc::new(MemorySnapshotStore::new()));
        let network = Arc::new(WithoutParts(MemberNetwork { from: node_id, members: members.clone() }));
        let identity = MemberIdentity { node_id, ..IDENTITY };
        let member = Consensus::start(identity, Profile::Lan.into(), storage, Journal::default(), network).await.expect("starts");
        members.0.lock().expect("not poisoned").insert(node_id, member.clone());
        member
    };
    let (leader, older) = (start(1).await, start(2).await);
    leader.initialize(peer(1)).await.expect("it is new");
    leader.add_learner(peer(2)).await.expect("it is new");
    leader.propose("x".repeat(300_000)).await.expect("accepted");
    until("it has the entry", || older.state().0.len() == 1).await;
    assert_eq!(older.state(), leader.state());
}

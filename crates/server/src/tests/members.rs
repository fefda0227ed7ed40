//! Access checks on a server that applies joins and removals late.

use std::collections::BTreeSet;

use model::id::Timestamp;
use state::{
    Command,
    command::{Change, RemoveNode},
};
use transport::{KeyDigest, MemberList, MemberStatus, NodeIdentity, Role, VerifiedPeer};

use super::fixture::{self, create_join_token, join, write};
use crate::{limits::MEMBERS_FILE, raft::members::PublishedMembers, renewal};

/// A server that was down applies both entries at once.
#[tokio::test(flavor = "multi_thread")]
async fn removed_server_is_rejected_even_if_its_join_was_missed() {
    let directory = tempfile::tempdir().expect("a directory");
    let context = fixture::leading_context(directory.path()).await;
    create_join_token(&context).await;
    let mut published = PublishedMembers::default();
    let mut saved = None;
    context.membership.publish(&mut published, &context.state(), BTreeSet::new());
    renewal::save_members(&context, &mut saved);
    let key = [3; 32];
    let node = join(&context, "b", key).await;
    let peer = VerifiedPeer {
        identity: NodeIdentity { cluster: context.settings.cluster, node, role: Role::Server },
        key: KeyDigest::from_bytes(key),
    };
    assert!(context.peers.admits(&peer), "it joined after the list was written");
    write(&context, Command::user(Timestamp(1), "ann", Change::RemoveNode(RemoveNode { node, lost: true }))).await;
    context.membership.publish(&mut published, &context.state(), BTreeSet::new());
    assert!(!context.peers.admits(&peer));
    renewal::save_members(&context, &mut saved);
    let file = MemberList::read(&context.settings.identity_directory().join(MEMBERS_FILE)).expect("it is kept");
    assert_eq!(file.status(&peer.identity, &peer.key), MemberStatus::Removed, "also after a restart");
    context.replica.consensus.shutdown().await;
}

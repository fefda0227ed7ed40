//! Snapshots stay out of the reserve of their disk; the older one and the log behind the newest give way first.

use std::sync::Arc;

use consensus::{
    Consensus, LogBackend, MemberIdentity, Profile, Storage, Tuning,
    disk_log::DiskLog,
    snapshot::{MemorySnapshotStore, SnapshotStore},
};

use crate::support::{IDENTITY, Journal, MemberNetwork, Members, peer, until};

/// Bytes of the state, and about those of its snapshot.
const STATE_BYTES: u64 = 20_000;

/// More than the state, so that only the tests take snapshots.
const HEADROOM_BYTES: u64 = 25_000;

struct Member {
    consensus: Consensus<Journal>,
    store: MemorySnapshotStore,
    directory: tempfile::TempDir,
}

impl Member {
    async fn start(node_id: u64, members: &Members, log_entries_kept: u64) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let store = MemorySnapshotStore::new();
        let storage = Storage::new(Box::new(DiskLog::open(directory.path()).expect("opens")), Arc::new(store.clone()));
        let tuning = Tuning { snapshot_bytes: HEADROOM_BYTES, log_entries_kept, ..Profile::Lan.into() };
        let network = Arc::new(MemberNetwork { from: node_id, members: members.clone() });
        let started = Consensus::start(MemberIdentity { node_id, ..IDENTITY }, tuning, storage, Journal::default(), network).await;
        let consensus = started.expect("starts");
        members.0.lock().expect("not poisoned").insert(node_id, consensus.clone());
        Self { consensus, store, directory }
    }

    /// A leader with two snapshots, and the index of the newer one.
    async fn with_two_snapshots(members: &Members, log_entries_kept: u64) -> (Self, u64) {
        let member = Self::start(1, members, log_entries_kept).await;
        member.consensus.initialize(peer(1)).await.expect("it is new");
        member.consensus.propose("x".repeat(STATE_BYTES as usize)).await.expect("accepted");
        member.write_and_snapshot().await;
        let newest = member.write_and_snapshot().await;
        (member, newest)
    }

    async fn write_and_snapshot(&self) -> u64 {
        self.consensus.propose("more".to_owned()).await.expect("accepted");
        self.consensus.snapshot().await.expect("it fits")
    }

    /// The last entry of each snapshot.
    fn snapshots(&self) -> Vec<u64> {
        self.store.names().expect("names").iter().map(|name| name[..20].parse().expect("an index")).collect()
    }

    /// Stops the member, and returns the last purged entry.
    async fn purged(self) -> Option<u64> {
        // Purges that were requested earlier are done before this write.
        self.consensus.propose("last".to_owned()).await.expect("accepted");
        self.consensus.shutdown().await;
        DiskLog::open(self.directory.path()).expect("opens").state().purged.map(|id| id.index)
    }
}

#[tokio::test]
async fn older_snapshot_gives_way_to_the_next() {
    let (member, second) = Member::with_two_snapshots(&Members::default(), 1_000).await;
    member.store.set_capacity(3 * STATE_BYTES - 1_000);
    let third = member.write_and_snapshot().await;
    assert_eq!(member.snapshots().last(), Some(&third));
    assert_eq!(member.consensus.snapshot_error(), None);
    assert!(member.purged().await >= Some(second));
}

#[tokio::test]
async fn older_snapshot_gives_way_to_the_log() {
    let (member, second) = Member::with_two_snapshots(&Members::default(), 1_000).await;
    assert_eq!(member.snapshots().len(), 2);
    member.store.set_capacity(2 * STATE_BYTES + HEADROOM_BYTES / 2);
    member.consensus.propose("more".to_owned()).await.expect("accepted");
    until("one snapshot is left", || member.snapshots() == [second]).await;
}

#[tokio::test]
async fn snapshot_without_room_is_repeated_without_further_writes() {
    let (member, second) = Member::with_two_snapshots(&Members::default(), 1_000).await;
    member.store.set_capacity(2 * STATE_BYTES);
    let (last, _) = member.consensus.propose("x".repeat(HEADROOM_BYTES as usize)).await.expect("accepted");
    until("the snapshot fails", || member.consensus.snapshot_error().is_some_and(|error| error.contains("above its reserve"))).await;
    assert_eq!(member.snapshots(), [second], "the newest one stays");
    member.store.set_capacity(10 * STATE_BYTES);
    until("it is written", || member.snapshots() == [second, last] && member.consensus.snapshot_error().is_none()).await;
}

#[tokio::test]
async fn received_snapshot_waits_for_room() {
    let members = Members::default();
    let (leader, _) = Member::with_two_snapshots(&members, 0).await;
    let follower = Member::start(2, &members, 0).await;
    follower.store.set_capacity(STATE_BYTES / 2);
    leader.consensus.add_learner(peer(2)).await.expect("it is new");
    until("it refuses the snapshot", || follower.consensus.snapshot_error().is_some()).await;
    assert!(follower.snapshots().is_empty());
    follower.store.set_capacity(2 * STATE_BYTES);
    until("it catches up", || follower.consensus.state() == leader.consensus.state() && follower.consensus.snapshot_error().is_none())
        .await;
}

//! Log compaction with large commands, on leader and follower: the log stays short and still reaches back to both
//! snapshots.

use std::{fs, sync::Arc};

use consensus::{
    Consensus, MemberIdentity, Profile, Storage, Tuning,
    disk_log::DiskLog,
    snapshot::{MemorySnapshotStore, SnapshotStore},
};

use crate::support::{IDENTITY, Journal, MemberNetwork, Members, peer, until};

const BYTES: usize = 16 << 10;

const COMMAND_BYTES: usize = 2 << 10;

const ROUNDS: usize = 20;

const FILE_BYTES: usize = 4 << 10;

/// A member that takes snapshots by size only.
struct Member {
    directory: tempfile::TempDir,
    store: MemorySnapshotStore,
}

impl Member {
    fn new() -> Self {
        Self { directory: tempfile::tempdir().expect("a directory"), store: MemorySnapshotStore::new() }
    }

    async fn start(&self, node_id: u64, members: &Members) -> Consensus<Journal> {
        let log = DiskLog::open_with(self.directory.path(), FILE_BYTES).expect("opens");
        let storage = Storage::new(Box::new(log), Arc::new(self.store.clone()));
        let many = 1_000_000;
        let tuning = Tuning { snapshot_entries: many, log_entries_kept: many, snapshot_bytes: BYTES as u64, ..Profile::Lan.into() };
        let network = Arc::new(MemberNetwork { from: node_id, members: members.clone() });
        let started = Consensus::start(MemberIdentity { node_id, ..IDENTITY }, tuning, storage, Journal::default(), network).await;
        let consensus = started.expect("starts");
        members.0.lock().expect("not poisoned").insert(node_id, consensus.clone());
        consensus
    }

    fn newest(&self) -> Option<String> {
        self.store.names().expect("readable").into_iter().max()
    }

    fn length(&self) -> u64 {
        let files = fs::read_dir(self.directory.path()).expect("a directory").map(|file| file.expect("an entry").path());
        let log = files.filter(|file| file.extension().is_some_and(|end| end == "wal"));
        // A file may be removed meanwhile.
        log.filter_map(|file| Some(fs::metadata(file).ok()?.len())).sum()
    }
}

#[tokio::test]
async fn compacts_log_of_large_commands() {
    let members = Members::default();
    let leading = Member::new();
    let following = Member::new();
    let leader = leading.start(1, &members).await;
    let follower = following.start(2, &members).await;
    leader.initialize(peer(1)).await.expect("it is new");
    leader.add_learner(peer(2)).await.expect("it is new");
    for _ in 0..ROUNDS {
        let before = (leading.newest(), following.newest());
        for _ in 0..BYTES / COMMAND_BYTES {
            leader.propose("x".repeat(COMMAND_BYTES)).await.expect("accepted");
        }
        until("both take a snapshot", || leading.newest() > before.0 && following.newest() > before.1).await;
    }
    // The entries between two snapshots, the entries since, and the rest of the first and last file.
    let short = 4 * BYTES as u64;
    until("both logs are cut", || leading.length() < short && following.length() < short).await;
    let written = leader.state();
    let last = *leader.applied_index().borrow();
    until("it follows", || *follower.applied_index().borrow() >= last).await;
    assert_eq!((written.0.len(), &follower.state()), (ROUNDS * BYTES / COMMAND_BYTES, &written));

    for (id, consensus, member) in [(2, follower, &following), (1, leader, &leading)] {
        consensus.shutdown().await;
        member.store.damage(&member.newest().expect("there are two"), 100, 1);
        let again = member.start(id, &members).await;
        // A follower starts without the commit index.
        assert!(again.state().0.starts_with(&written.0[..written.0.len() / 2]), "member {id} begins with the snapshot before the newest");
    }
}

//! A state machine that records every command, and helpers to start a member.

use std::{
    collections::BTreeMap,
    io,
    path::Path,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use consensus::{
    Config, Consensus, GroupId, MemberIdentity, Network, NoNetwork, OpenError, Peer, Profile, RestoreError, StateMachine, Storage,
    TrafficClass, Tuning,
    memory_log::{MemoryDisk, MemoryLog},
    snapshot::MemorySnapshotStore,
};
use futures_util::future::BoxFuture;
use tokio::time::timeout;

pub const PATIENCE: Duration = Duration::from_secs(20);

pub const GROUP: GroupId = GroupId([7; 16]);

pub const IDENTITY: MemberIdentity = MemberIdentity { group: GROUP, node_id: 1 };

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Journal(pub Vec<(u64, String)>);

impl StateMachine for Journal {
    type Command = String;
    type Response = usize;

    fn apply(&mut self, index: u64, command: &String) -> usize {
        if command == "panic" {
            panic!("a broken invariant");
        }
        self.0.push((index, command.clone()));
        self.0.len()
    }

    fn records(&self) -> Box<dyn Iterator<Item = Vec<u8>> + Send + '_> {
        let encode = |(index, command): &(u64, String)| [&index.to_be_bytes(), command.as_bytes()].concat();
        Box::new(self.0.iter().map(encode))
    }

    fn restore(records: &mut dyn Iterator<Item = io::Result<Vec<u8>>>) -> Result<Self, RestoreError> {
        let mut journal = Self::default();
        for (number, record) in (0..).zip(records) {
            let record = record?;
            let bad = || RestoreError::Record { number, reason: "too short or no text".to_owned() };
            let (index, command) = record.split_first_chunk().ok_or_else(bad)?;
            let command = String::from_utf8(command.to_vec()).map_err(|_| bad())?;
            journal.0.push((u64::from_be_bytes(*index), command));
        }
        Ok(journal)
    }

    fn hash(&self) -> [u8; 32] {
        let mut hash = [0; 32];
        for (place, byte) in self.records().flatten().enumerate() {
            hash[place % 32] = hash[(place + 31) % 32] ^ byte.rotate_left(place as u32);
        }
        hash
    }
}

impl Journal {
    pub fn commands(&self) -> Vec<&str> {
        self.0.iter().map(|(_, command)| command.as_str()).collect()
    }
}

pub fn peer(id: u64) -> Peer {
    Peer { id, address: format!("member{id}:7071") }
}

/// Opens the single member of a group in `directory`. Initializes a new group.
pub fn open(directory: &Path) -> Result<Consensus<Journal>, OpenError> {
    let config = Config { dir: directory.to_owned(), identity: IDENTITY, profile: Profile::Lan };
    let consensus = Consensus::open(config, Journal::default(), Arc::new(NoNetwork))?;
    if consensus.membership().borrow().voters.is_empty() {
        runtime().block_on(consensus.initialize(peer(1))).expect("an empty log takes a first member");
    }
    Ok(consensus)
}

/// Starts the single member of a group on a simulated disk. Initializes a new group.
pub async fn start(disk: &MemoryDisk) -> Consensus<Journal> {
    let consensus = start_on(disk, &MemorySnapshotStore::new(), Tuning::from(Profile::Lan)).await.expect("it starts");
    if consensus.membership().borrow().voters.is_empty() {
        consensus.initialize(peer(1)).await.expect("an empty log takes a first member");
    }
    consensus
}

pub async fn start_on(disk: &MemoryDisk, store: &MemorySnapshotStore, tuning: Tuning) -> Result<Consensus<Journal>, OpenError> {
    let log = MemoryLog::open(disk).expect("the disk is whole");
    let storage = Storage::new(Box::new(log), Arc::new(store.clone()));
    Consensus::start(IDENTITY, tuning, storage, Journal::default(), Arc::new(NoNetwork)).await
}

pub fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime")
}

/// Connects the members of this process.
#[derive(Clone, Default)]
pub struct Members(pub Arc<Mutex<BTreeMap<u64, Consensus<Journal>>>>);

/// The network of one member.
pub struct MemberNetwork {
    pub from: u64,
    pub members: Members,
}

impl Network for MemberNetwork {
    fn call(&self, to: &Peer, _: TrafficClass, message: Bytes, _: Duration) -> BoxFuture<'_, io::Result<Bytes>> {
        let member = self.members.0.lock().expect("not poisoned").get(&to.id).cloned();
        Box::pin(async move { member.ok_or(io::ErrorKind::NotConnected)?.handle_message(self.from, message).await })
    }
}

pub async fn until(what: &str, holds: impl Fn() -> bool) {
    let looks = async {
        while !holds() {
            tokio::task::yield_now().await;
        }
    };
    timeout(PATIENCE, looks).await.unwrap_or_else(|_| panic!("not in time: {what}"));
}

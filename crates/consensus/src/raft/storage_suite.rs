//! openraft's storage test suite, over both logs and both snapshot stores.

use std::{io, sync::Arc};

use openraft::{
    StorageError,
    testing::log::{StoreBuilder, Suite},
};
use openraft_rt_tokio::TokioRuntime;
use tempfile::TempDir;

use super::{applier::Applier, log_store::LogStore, types::Types};
use crate::{
    blocking::BlockingExecutor,
    disk_log::DiskLog,
    group::{GroupId, Profile},
    health::HealthStatus,
    log::LogBackend,
    machine::{RestoreError, StateMachine},
    memory_log::{MemoryDisk, MemoryLog},
    snapshot::{DiskSnapshotStore, MemorySnapshotStore, SnapshotStore, Snapshots},
};

/// The suite applies no commands.
#[derive(Clone)]
struct Empty;

impl StateMachine for Empty {
    type Command = ();
    type Response = ();

    fn apply(&mut self, _: u64, (): &()) {}

    fn records(&self) -> Box<dyn Iterator<Item = Vec<u8>> + Send + '_> {
        Box::new(std::iter::empty())
    }

    fn restore(_: &mut dyn Iterator<Item = io::Result<Vec<u8>>>) -> Result<Self, RestoreError> {
        Ok(Self)
    }

    fn hash(&self) -> [u8; 32] {
        [0; 32]
    }
}

type Log = LogStore<TokioRuntime>;
type Machine = Applier<TokioRuntime>;

struct OnDisk;

struct InMemory;

impl StoreBuilder<Types<TokioRuntime>, Log, Machine, TempDir> for OnDisk {
    async fn build(&self) -> Result<(TempDir, Log, Machine), StorageError<Types<TokioRuntime>>> {
        let directory = tempfile::tempdir().expect("a directory");
        let log = DiskLog::open(&directory.path().join("log")).expect("opens");
        let store = DiskSnapshotStore::open(&directory.path().join("snapshots")).expect("opens");
        let (log, machine) = open_storage(Box::new(log), Arc::new(store));
        Ok((directory, log, machine))
    }
}

impl StoreBuilder<Types<TokioRuntime>, Log, Machine, ()> for InMemory {
    async fn build(&self) -> Result<((), Log, Machine), StorageError<Types<TokioRuntime>>> {
        let log = MemoryLog::open(&MemoryDisk::new()).expect("opens");
        let (log, machine) = open_storage(Box::new(log), Arc::new(MemorySnapshotStore::new()));
        Ok(((), log, machine))
    }
}

fn open_storage(log: Box<dyn LogBackend>, store: Arc<dyn SnapshotStore>) -> (Log, Machine) {
    let status = HealthStatus::new();
    let machine = Applier::open(
        GroupId::default(),
        Profile::Lan.into(),
        Box::new(Empty),
        Snapshots::new(store),
        status.clone(),
        BlockingExecutor::ThreadPool,
    );
    (LogStore::new(log, status), machine.expect("nothing is there yet"))
}

#[tokio::test]
async fn disk_log_passes_openraft_suite() {
    Suite::test_all(OnDisk).await.expect("every test of the suite passes");
}

#[tokio::test]
async fn memory_log_passes_openraft_suite() {
    Suite::test_all(InMemory).await.expect("every test of the suite passes");
}

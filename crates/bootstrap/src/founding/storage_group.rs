//! The Raft group that holds the data of Stores and Queues: its state machine, its directory and id, and its recovery together with
//! the control plane.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::Instant,
};

use consensus::{Config, GroupId, MemberIdentity, Peer, Profile, RecoverError, RecoveredState, RestoreError, StateMachine};
use model::{
    id::{Digest, Index, NodeId, Timestamp},
    problem::chain,
};
use state::State;
use storage::{
    Storage,
    command::{Command, Outcomes},
};
use transport::{Clock, ClusterId, SystemClock};

use super::storage_replica::ReplicaState;

/// Below the data directory; it has one directory per generation.
const DIRECTORY: &str = "control/storage";

/// Adapts [`Storage`] to the state machine interface of `consensus`.
#[derive(Debug, Clone, Default)]
// Fields are dropped in order, and the second must outlive the first.
pub struct ReplicatedStorage(pub Storage, pub(crate) ReplicaState);

impl ReplicatedStorage {
    /// The time of the leader, from that of the last command. It is behind by the way of that command, never ahead, and 0 before the first one.
    pub fn leader_time(&self) -> Timestamp {
        self.1.leader_time(Instant::now())
    }
}

impl ReplicatedStorage {
    /// The messages of all topics.
    pub(crate) fn message_count(&self) -> u64 {
        self.0.topic_ids().map(|topic| self.0.topic_stats(topic, Default::default()).messages).sum()
    }
}

impl StateMachine for ReplicatedStorage {
    type Command = Command;
    type Response = Outcomes;

    fn apply(&mut self, _: u64, command: &Command) -> Outcomes {
        let _removed = self.1.observe(&self.0, command);
        self.0.apply(command)
    }

    fn records(&self) -> Box<dyn Iterator<Item = Vec<u8>> + Send + '_> {
        self.0.records()
    }

    fn restore(records: &mut dyn Iterator<Item = io::Result<Vec<u8>>>) -> Result<Self, RestoreError> {
        Storage::restore(records).map(|storage| Self(storage, ReplicaState::default())).map_err(|error| match error {
            storage::RestoreError::Read(source) => RestoreError::Read { source },
            error => RestoreError::State { reason: chain(&error) },
        })
    }

    fn hash(&self) -> [u8; 32] {
        self.0.hash()
    }

    fn size_bytes(&self) -> u64 {
        self.0.bytes()
    }
}

/// The log and the snapshots of the group `generation`.
pub fn directory(data: &Path, generation: Index) -> PathBuf {
    data.join(DIRECTORY).join(generation.0.to_string())
}

/// The id of the group follows from that of the control plane, so that servers from before a recovery are no members.
pub fn identity(control_group: ClusterId, generation: Index, node: NodeId) -> MemberIdentity {
    let digest = Digest::of(&[b"storage".as_slice(), &control_group.to_bytes(), &generation.0.to_be_bytes()].concat());
    MemberIdentity { group: GroupId(*digest.0.first_chunk().expect("a digest has 32 bytes")), node_id: node.0 }
}

/// Removes the generations before `current`, which were never established and hold no data.
///
/// # Errors
/// A directory cannot be read or removed.
pub fn remove_abandoned(data: &Path, current: Index) -> io::Result<()> {
    fs::create_dir_all(directory(data, current))?;
    // A power failure must not lose the new directories with the log in them.
    for parent in [data.join(DIRECTORY), data.join("control")] {
        atomic_file::sync(&parent)?;
    }
    for entry in fs::read_dir(data.join(DIRECTORY))? {
        let entry = entry?;
        if entry.file_name().to_str().and_then(|name| name.parse().ok()).is_some_and(|generation: u64| generation < current.0) {
            fs::remove_dir_all(entry.path())?;
        }
    }
    Ok(())
}

/// The stored data on a stopped server whose control plane has `state`; `None` if it has no copy.
pub(crate) fn read_copy(data: &Path, state: &State) -> Result<Option<RecoveredState<ReplicatedStorage>>, RecoverError> {
    let Some(dir) = state.storage_group().map(|group| directory(data, group.generation)).filter(|dir| dir.is_dir()) else {
        return Ok(None);
    };
    match RecoveredState::from_member_dir(&dir, ReplicatedStorage::default()) {
        Err(RecoverError::Empty { .. }) => fs::remove_dir_all(&dir).map(|()| None).map_err(|source| RecoverError::Write { dir, source }),
        read => read.map(Some),
    }
}

/// Starts the storage group of a recovered cluster from `copy`, with `first` as its only member.
pub(crate) fn begin(
    copy: Option<RecoveredState<ReplicatedStorage>>,
    data: &Path,
    (control_group, generation): (ClusterId, Index),
    first: Peer,
) -> Result<(), RecoverError> {
    let mut copy = copy.unwrap_or_else(|| RecoveredState::from_machine(ReplicatedStorage::default()));
    copy.machine_mut().0.mark_recovered(SystemClock.now());
    let identity = identity(control_group, generation, NodeId(first.id));
    let config = Config { dir: directory(data, generation), identity, profile: Profile::Lan };
    remove_abandoned(data, generation).map_err(|source| RecoverError::Write { dir: config.dir.clone(), source })?;
    // After every snapshot of the old group, so that the new one is the newest.
    let last = copy.last() + 1;
    copy.start_group(&config, first, last).map(drop)
}

#[cfg(test)]
mod tests {
    use model::{queue::TopicId, store::BucketId};

    use super::*;
    use crate::founding::replicated_state::ReplicatedState;

    /// Reads a copy of a log that a release wrote.
    fn read<M: StateMachine>(name: &str, empty: M) -> M {
        let copy = tempfile::tempdir().unwrap();
        for file in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/formats/stores").join(name)).unwrap() {
            let file = file.unwrap();
            fs::copy(file.path(), copy.path().join(file.file_name())).unwrap();
        }
        RecoveredState::from_member_dir(copy.path(), empty).unwrap().machine().clone()
    }

    #[test]
    fn the_logs_of_the_first_release_with_stores_open() {
        let state = read("control", ReplicatedState::default()).0;
        let stored = read("storage", ReplicatedStorage::default()).0;
        let namespace = model::id::Name::default_namespace();
        let bucket = state.bucket(&BucketId::parse("orders/done", &namespace).unwrap()).unwrap().id;
        let values = ["größe", "milk", "gone"].map(|key| stored.get(bucket, key, Default::default()).map(|entry| entry.value));
        assert_eq!(values, [Some("value".into()), Some("1".into()), None]);
        for (topic, body) in [("orders/placed", "later"), ("orders/dead", "bad 0 400")] {
            let id = state.topic(&TopicId::parse(topic, &namespace).unwrap()).unwrap().id;
            assert_eq!(stored.messages(id, 0).map(|(_, message)| &message.body).collect::<Vec<_>>(), [body]);
        }
        expect_test::expect![[r#"
            sha256:ebf66f3958dbe3df5947f45297d45795c6c6ea132c66766f9e365e18578d684c
            sha256:c03a62276f768111036b9457d78e3b685576bcdf7816c7ea7a31ca7ea4d0457e"#]]
        .assert_eq(&format!("{}\n{}", Digest(state.hash()), Digest(stored.hash())));
    }
}

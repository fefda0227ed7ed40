//! Injected bugs, which the simulation must detect.

use std::{
    io,
    ops::Range,
    sync::{Arc, Mutex, MutexGuard},
    time::{Duration, SystemTime},
};

use consensus::{
    Checkpoint, Entry, LogBackend, LogId, RestoreError, StateMachine, Vote,
    log::{FlushCallback, LogState},
    memory_log::{MemoryDisk, MemoryLog},
    snapshot::MemorySnapshotStore,
};
use model::id::Timestamp;
use simulation::{
    BugInjection, Fault, NoBugs, Numbered, ObjectVersion, Outcome, Random, ReadMode, Replacement, Replica, Scenario, SimRuntime, Subject,
    run,
};
use state::{
    Command,
    command::{Change, CommandV1, UserCommand},
};

/// Acknowledges appends before they are flushed.
struct EarlyAckLog(MemoryLog);

/// The methods that both incorrect logs pass through.
macro_rules! forward_to_log {
    () => {
        fn state(&self) -> LogState {
            self.0.state()
        }

        fn save_vote(&mut self, vote: Vote, flushed: FlushCallback) -> io::Result<()> {
            self.0.save_vote(vote, flushed)
        }

        fn save_committed(&mut self, committed: LogId) -> io::Result<()> {
            self.0.save_committed(committed)
        }

        fn truncate_after(&mut self, last: Option<LogId>, flushed: FlushCallback) -> io::Result<()> {
            self.0.truncate_after(last, flushed)
        }

        fn purge(&mut self, upto: LogId, flushed: FlushCallback) -> io::Result<()> {
            self.0.purge(upto, flushed)
        }

        fn read(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Entry>> {
            self.0.read(range, bytes_max)
        }

        fn check_space(&mut self, bytes: usize) -> io::Result<()> {
            self.0.check_space(bytes)
        }
    };
}

impl LogBackend for EarlyAckLog {
    forward_to_log!();

    fn append(&mut self, entries: Vec<Entry>, flushed: FlushCallback) -> io::Result<()> {
        self.0.append(entries, FlushCallback::new(drop))?;
        flushed.complete(Ok(()));
        Ok(())
    }

    fn recover(&mut self) -> io::Result<()> {
        self.0.recover()
    }
}

struct EarlyAcks;

impl BugInjection for EarlyAcks {
    fn log(&self, disk: &MemoryDisk) -> io::Result<Box<dyn LogBackend>> {
        Ok(Box::new(EarlyAckLog(MemoryLog::open(disk)?)))
    }
}

/// Acknowledges votes before they are written, so a member may vote twice in one term.
struct LateVoteLog(Arc<Mutex<VoteState>>);

struct VoteState {
    disk: MemoryDisk,
    log: MemoryLog,
    /// The last vote, written or not.
    vote: Option<Vote>,
}

/// The delay of the write.
const VOTE_DELAY: Duration = Duration::from_millis(300);

impl LateVoteLog {
    fn vote_state(&self) -> MutexGuard<'_, VoteState> {
        self.0.lock().expect("not poisoned")
    }
}

impl LogBackend for LateVoteLog {
    fn state(&self) -> LogState {
        let vote_state = self.vote_state();
        LogState { vote: vote_state.vote, ..vote_state.log.state() }
    }

    fn append(&mut self, entries: Vec<Entry>, flushed: FlushCallback) -> io::Result<()> {
        self.vote_state().log.append(entries, flushed)
    }

    fn save_vote(&mut self, vote: Vote, flushed: FlushCallback) -> io::Result<()> {
        self.vote_state().vote = Some(vote);
        // Later entries reach the disk after the vote.
        let disk = self.vote_state().disk.clone();
        disk.hold_flushes();
        let vote_state = self.0.clone();
        drop(SimRuntime::spawn(async move {
            SimRuntime::sleep(VOTE_DELAY).await;
            // Another log may own the disk by then.
            let _ = vote_state.lock().expect("not poisoned").log.save_vote(vote, FlushCallback::new(drop));
            disk.release_flushes();
        }));
        flushed.complete(Ok(()));
        Ok(())
    }

    fn save_committed(&mut self, committed: LogId) -> io::Result<()> {
        self.vote_state().log.save_committed(committed)
    }

    fn truncate_after(&mut self, last: Option<LogId>, flushed: FlushCallback) -> io::Result<()> {
        self.vote_state().log.truncate_after(last, flushed)
    }

    fn purge(&mut self, upto: LogId, flushed: FlushCallback) -> io::Result<()> {
        self.vote_state().log.purge(upto, flushed)
    }

    fn read(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Entry>> {
        self.vote_state().log.read(range, bytes_max)
    }

    fn check_space(&mut self, bytes: usize) -> io::Result<()> {
        self.vote_state().log.check_space(bytes)
    }

    fn recover(&mut self) -> io::Result<()> {
        self.vote_state().log.recover()
    }
}

struct LateVotes;

impl BugInjection for LateVotes {
    fn log(&self, disk: &MemoryDisk) -> io::Result<Box<dyn LogBackend>> {
        let mut log = MemoryLog::open(disk)?;
        let vote = log.state().vote;
        // The entries behind a lost vote are lost too. With them, openraft would refuse a second leader before the oracle sees it.
        let entries = log.read(0..log.state().last.map_or(0, |last| last.index + 1), usize::MAX)?;
        if let Some(kept) = entries.iter().rfind(|entry| vote.is_some_and(|vote| entry.id.term <= vote.term)) {
            log.truncate_after(Some(kept.id), FlushCallback::new(drop))?;
        }
        Ok(Box::new(LateVoteLog(Arc::new(Mutex::new(VoteState { disk: disk.clone(), log, vote })))))
    }
}

/// Keeps the data of a failed flush without truncating or rewriting it.
struct UnsyncedLog(MemoryLog);

impl LogBackend for UnsyncedLog {
    forward_to_log!();

    fn append(&mut self, entries: Vec<Entry>, flushed: FlushCallback) -> io::Result<()> {
        self.0.append(entries, flushed)
    }

    fn recover(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct UnsyncedLogs;

impl BugInjection for UnsyncedLogs {
    fn log(&self, disk: &MemoryDisk) -> io::Result<Box<dyn LogBackend>> {
        let hollow = disk.unsynced_from();
        let log = MemoryLog::open(disk)?;
        disk.set_unsynced_from(hollow);
        Ok(Box::new(UnsyncedLog(log)))
    }
}

/// Uses the system clock instead of the time in the command.
#[derive(Debug, Clone)]
struct SystemClockReplica(Replica);

impl StateMachine for SystemClockReplica {
    type Command = Numbered;
    type Response = <Replica as StateMachine>::Response;

    fn apply(&mut self, index: u64, numbered: &Numbered) -> Self::Response {
        let mut numbered = numbered.clone();
        let Command::V1(command) = &mut numbered.command;
        if let CommandV1::User(user) = command {
            user.at = Timestamp(SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_nanos() as u64));
        }
        self.0.apply(index, &numbered)
    }

    fn records(&self) -> Box<dyn Iterator<Item = Vec<u8>> + Send + '_> {
        self.0.records()
    }

    fn restore(records: &mut dyn Iterator<Item = io::Result<Vec<u8>>>) -> Result<Self, RestoreError> {
        Replica::restore(records).map(Self)
    }

    fn hash(&self) -> [u8; 32] {
        self.0.hash()
    }
}

impl Subject for SystemClockReplica {
    fn empty() -> Self {
        Self(Replica::empty())
    }

    fn write(&self, unique: u64, random: &mut Random) -> Numbered {
        self.0.write(unique, random)
    }

    fn has_applied(&self, unique: u64) -> bool {
        self.0.has_applied(unique)
    }

    fn applied_index(&self) -> u64 {
        self.0.applied_index()
    }

    fn bootstrap_commands(unique: u64) -> Vec<Numbered> {
        Replica::bootstrap_commands(unique)
    }

    fn join_command(name: &str, unique: u64) -> Option<Numbered> {
        Replica::join_command(name, unique)
    }

    fn assigned_id(response: &Self::Response) -> Option<u64> {
        Replica::assigned_id(response)
    }

    fn state_hash_report(member: u64, checkpoint: Checkpoint, unique: u64) -> Option<Numbered> {
        Replica::state_hash_report(member, checkpoint, unique)
    }

    fn divergence(&self, member: u64, checkpoint: Checkpoint, voters: &[u64]) -> Option<String> {
        self.0.divergence(member, checkpoint, voters)
    }
}

/// Sometimes stores other data than it acknowledges.
#[derive(Debug, Clone)]
struct LossyReplica(Replica);

impl StateMachine for LossyReplica {
    type Command = Numbered;
    type Response = <Replica as StateMachine>::Response;

    fn apply(&mut self, index: u64, numbered: &Numbered) -> Self::Response {
        let mut numbered = numbered.clone();
        let Command::V1(command) = &mut numbered.command;
        if let CommandV1::User(UserCommand { change: Change::PutConfig(put), .. }) = command
            && index.is_multiple_of(7)
        {
            put.data.clear();
        }
        self.0.apply(index, &numbered)
    }

    fn records(&self) -> Box<dyn Iterator<Item = Vec<u8>> + Send + '_> {
        self.0.records()
    }

    fn restore(records: &mut dyn Iterator<Item = io::Result<Vec<u8>>>) -> Result<Self, RestoreError> {
        Replica::restore(records).map(Self)
    }

    fn hash(&self) -> [u8; 32] {
        self.0.hash()
    }
}

impl Subject for LossyReplica {
    fn empty() -> Self {
        Self(Replica::empty())
    }

    fn write(&self, unique: u64, random: &mut Random) -> Numbered {
        self.0.write(unique, random)
    }

    fn has_applied(&self, unique: u64) -> bool {
        self.0.has_applied(unique)
    }

    fn applied_index(&self) -> u64 {
        self.0.applied_index()
    }

    fn written_object(numbered: &Numbered, response: &Self::Response) -> Option<ObjectVersion> {
        Replica::written_object(numbered, response)
    }

    fn deleted_object(numbered: &Numbered) -> Option<String> {
        Replica::deleted_object(numbered)
    }

    fn object(&self, object: &str) -> Option<ObjectVersion> {
        self.0.object(object)
    }

    fn bootstrap_commands(unique: u64) -> Vec<Numbered> {
        Replica::bootstrap_commands(unique)
    }

    fn join_command(name: &str, unique: u64) -> Option<Numbered> {
        Replica::join_command(name, unique)
    }

    fn assigned_id(response: &Self::Response) -> Option<u64> {
        Replica::assigned_id(response)
    }
}

/// Publishes snapshots before they are synced.
struct EarlySnapshots;

impl BugInjection for EarlySnapshots {
    fn snapshot_store(&self) -> MemorySnapshotStore {
        MemorySnapshotStore::publishing_before_flush()
    }
}

/// Reads without a barrier.
struct NoBarrier;

impl BugInjection for NoBarrier {
    fn read_mode(&self) -> ReadMode {
        ReadMode::Stale
    }
}

/// Replaces a lost member under its old id.
struct ReusedMemberId;

impl BugInjection for ReusedMemberId {
    fn replacement(&self) -> Replacement {
        Replacement::ReusedId
    }
}

/// Whether one of a few seeds reports a violation that contains `expected`.
fn is_detected(expected: &str, simulate: impl Fn(u64) -> Outcome) -> bool {
    (0..20).any(|seed| simulate(seed).violations.iter().any(|violation| violation.contains(expected)))
}

/// Whether `scenario` reports violations without an injected bug.
fn has_false_positive(scenario: &Scenario) -> bool {
    (0..4).any(|seed| !run::<Replica>(seed, scenario, Arc::new(NoBugs)).violations.is_empty())
}

#[test]
fn detects_acknowledgment_before_flush() {
    let scenario = Scenario { faults: vec![Fault::CrashAll], ..Scenario::of(3, 10) };
    assert!(is_detected("acknowledged", |seed| run::<Replica>(seed, &scenario, Arc::new(EarlyAcks))));
    assert!(!has_false_positive(&scenario), "false positive");
}

#[test]
fn detects_vote_before_flush() {
    let scenario = Scenario { faults: vec![Fault::CrashAll], ..Scenario::of(3, 10) };
    assert!(is_detected("both lead in term", |seed| run::<Replica>(seed, &scenario, Arc::new(LateVotes))));
}

#[test]
fn detects_unsynced_data_after_failed_flush() {
    let scenario = Scenario { faults: vec![Fault::FailedFlush], ..Scenario::of(3, 10) };
    assert!(is_detected("", |seed| run::<Replica>(seed, &scenario, Arc::new(UnsyncedLogs))));
    assert!(!has_false_positive(&scenario), "false positive");
}

#[test]
fn detects_wrong_stored_value() {
    assert!(is_detected("was acknowledged", |seed| run::<LossyReplica>(seed, &Scenario::of(3, 3), Arc::new(NoBugs))));
}

#[test]
fn detects_unsynced_snapshot() {
    let scenario = Scenario { faults: vec![Fault::Snapshot, Fault::CrashOne], ..Scenario::of(3, 10) };
    assert!(is_detected("cannot start: the log starts at entry", |seed| run::<Replica>(seed, &scenario, Arc::new(EarlySnapshots))));
    assert!(!has_false_positive(&scenario), "false positive");
}

#[test]
fn detects_stale_read() {
    assert!(is_detected("before it began", |seed| run::<Replica>(seed, &Scenario::of(3, 3), Arc::new(NoBarrier))));
}

#[test]
fn detects_nondeterministic_state() {
    for expected in ["differ at entry", "detects through the log that its state differs"] {
        assert!(is_detected(expected, |seed| run::<SystemClockReplica>(seed, &Scenario::of(3, 3), Arc::new(NoBugs))), "{expected}");
    }
}

#[test]
fn detects_reused_member_id() {
    let scenario = Scenario { faults: vec![Fault::Replace, Fault::Isolate, Fault::CrashAll], ..Scenario::of(3, 10) };
    assert!(is_detected("acknowledged writes", |seed| run::<Replica>(seed, &scenario, Arc::new(ReusedMemberId))));
    assert!(!has_false_positive(&scenario), "false positive");
}

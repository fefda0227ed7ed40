//! Replays the logs of released versions: each command must have the result that it had there, or an upgrade would split a
//! cluster. The files in `past/` never change.

use expect_test::expect;
use proptest::test_runner::TestRunner;
use state::{
    Applied, Command, State,
    command::{
        AcmeStep, Change, CommandV1, JobStep, NamedCommand, NodeFacts, PlanStep, ReleaseStep, SCHEMA, SteerAction, StorageGroupStep,
        TimerStep, TransferAction, VolumeStep,
    },
};
use test_support::{
    cover,
    recorded_log::{self, Coverage, hex},
};

use crate::{plausible_commands::Generator, support};

/// Variants that no release has written yet, in alphabetical order.
const UNRELEASED: &[&str] = &[];

/// Commands between two restarts from a snapshot.
const SNAPSHOT_INTERVAL: usize = 30;

/// A log goes on past its minimum while a command is missing.
const LOG_COMMANDS_MIN: u64 = 3_000;
const LOG_COMMANDS_MAX: u64 = 20_000;

/// Longer commands test limits, and would make most of the file.
const COMMAND_BYTES_MAX: usize = 1_000;

/// A state, and the kinds of commands that had an effect on it.
struct Replay {
    state: State,
    coverage: Coverage,
}

impl Replay {
    fn new() -> Self {
        Self { state: State::empty(), coverage: Coverage::default() }
    }

    /// Returns the answer or the code of the refusal, and the start of the state hash.
    fn apply(&mut self, command: &Command) -> String {
        let result = self.state.apply(self.state.index().next(), command);
        if result.as_ref().is_ok_and(had_effect) {
            let Command::V1(command) = command;
            count(&mut self.coverage, command);
        }
        let answer = result.map_or_else(|refused| refused.code().to_string(), |applied| hex(&encode(&applied)));
        format!("{answer} {}", hex(&self.state.hash()[..4]))
    }
}

fn had_effect(applied: &Applied) -> bool {
    !matches!(
        applied,
        Applied::PlanApplied { stale: 1.., .. }
            | Applied::StatusUpdated { changed: 0, .. }
            | Applied::EventsRecorded { events: 0 }
            | Applied::NodeUpdated { changed: false, .. }
            | Applied::StateHashReported { kept: false }
            | Applied::AuthorityConfirmed { advanced: false, .. }
            | Applied::StorageGroupAdvanced { changed: false }
            | Applied::LedgerUpdated { changed: false }
            | Applied::ClockFollowed { changed: false }
            | Applied::Steered { changed: false, .. }
            | Applied::TimerAdvanced { is_done: false }
            | Applied::JobsAdvanced { done: 0 }
    )
}

fn count(coverage: &mut Coverage, command: &CommandV1) {
    cover!(coverage, command, CommandV1: FoundCluster Join Replace UpdateNode User ApplyPlan UpdateStatus RecordEvents ReportStateHash
        Recover ConfirmAuthority StorageGroup Restore Acme AdvanceTimer AdvanceJobs UpdateStatuses UpdateLedger DataEvent OnTimeline ClockStep Named);
    match command {
        CommandV1::User(user) => {
            cover!(coverage, user.change, Change: Deploy Undo DeleteApp CreateJoinToken RevokeJoinToken CreateApiToken RevokeApiToken
                RemoveNode PutConfig DeleteConfig PutSecret DeleteSecret PutNamespace DeleteNamespace RecordIntent RotateAuthority
                PutLimits DeployScaled SetScale SetAvailability PutStore DeleteStore PutQueue DeleteQueue SteerRollout UndoScaled
                PutCluster Trigger StartRun CancelRun PutProvidedStore PutProvidedQueue DiscardData AdoptPart StartAttachedRun DetachRun
                PutClusterWithLogins CreateLoginToken PutVolume DeleteVolume TransferVolume);
            if let Change::TransferVolume(_, action) = &user.change {
                cover!(coverage, action, TransferAction: Borrow Renew Return);
            }
            if let Change::SteerRollout(steer) = &user.change {
                cover!(coverage, steer.action, SteerAction: Promote PromoteFully Pause Resume Abort);
            }
        }
        CommandV1::ApplyPlan(plan) => {
            for step in &plan.steps {
                cover!(coverage, step, PlanStep: Place Stop Serve FailRollout Forget MarkPending ClearPending CompleteRollout Resize
                    ServeTogether Park Book PlaceParked Unbook Release ParkStandby StopFor Rebook TopUp MarkPendingFor Volume);
                if let PlanStep::Volume { step, .. } = step {
                    cover!(coverage, step, VolumeStep: Grant GrantTransfer ExpireTransfer);
                }
                if let PlanStep::Release { step, .. } = step {
                    cover!(coverage, step, ReleaseStep: Enter Watch Alarm End RollBack);
                }
            }
        }
        CommandV1::AdvanceJobs(advance) => {
            for (_, step) in &advance.steps {
                cover!(coverage, step, JobStep: Arm Fire Skip RunRevision Bind Progress Release Stop PassRevision KeepLines LoseOutput Postpone);
            }
        }
        CommandV1::Named(named) => cover!(coverage, named.0, NamedCommand: RestoreAndRevoke ChooseVoters),
        CommandV1::AdvanceTimer(advance) => cover!(coverage, advance.step, TimerStep: Arm Fire Skip Begin End Forget),
        CommandV1::StorageGroup(step) => cover!(coverage, step, StorageGroupStep: Found Establish),
        CommandV1::Acme(step) => cover!(coverage, step, AcmeStep: Account Failed Settled FailedFor),
        _ => {}
    }
}

fn encode(value: &impl serde::Serialize) -> Vec<u8> {
    bincode::serde::encode_to_vec(value, bincode::config::standard()).expect("encodes")
}

fn decode(bytes: &[u8]) -> Command {
    bincode::serde::decode_from_slice(bytes, bincode::config::standard()).expect("old commands stay readable").0
}

#[test]
fn every_command_does_at_schema_15_what_release_0_2_did() {
    check(include_str!("past/schema-15.hex"), 15);
}

#[test]
fn every_command_does_at_schema_16_what_release_0_3_did() {
    check(include_str!("past/schema-16.hex"), 16);
}

#[test]
fn every_command_does_at_schema_17_what_release_0_4_did() {
    check(include_str!("past/schema-17.hex"), 17);
}

#[test]
fn every_command_does_at_schema_18_what_release_0_5_did() {
    check(include_str!("past/schema-18.hex"), 18);
}

#[test]
fn every_command_does_at_schema_19_what_release_0_6_did() {
    assert_eq!(check(include_str!("past/schema-19.hex"), 19).missing(), UNRELEASED);
}

fn check(log: &'static str, schema: u32) -> Coverage {
    let mut replay = Replay::new();
    for line in recorded_log::lines(log) {
        let command = decode(&line.command);
        assert_eq!(encode(&command), line.command, "line {}: {command:?}", line.number);
        assert_eq!(replay.apply(&command), line.result, "line {}: {command:?}", line.number);
        if line.number % SNAPSHOT_INTERVAL == 0 {
            let restored = State::restore(&mut replay.state.records().map(Ok)).expect("the snapshot is valid");
            replay.state = restored;
        }
    }
    assert_eq!(replay.state.cluster().map(|cluster| cluster.schema), Some(schema));
    replay.coverage
}

#[test]
fn the_log_for_the_next_release_has_every_command() {
    let mut replay = Replay::new();
    let mut runner = TestRunner::deterministic();
    let mut founding = Some(support::founding(NodeFacts { schema: SCHEMA, ..support::facts("a") }));
    let mut log = String::new();
    let goes_on = |replay: &Replay| match replay.state.index().0 {
        ..LOG_COMMANDS_MIN => true,
        LOG_COMMANDS_MAX.. => false,
        _ => !replay.coverage.missing().is_empty(),
    };
    while goes_on(&replay) {
        let command = founding.take().or_else(|| Generator { state: &replay.state, runner: &mut runner }.command());
        let Some(command) = command.map(Command::V1).filter(|command| encode(command).len() < COMMAND_BYTES_MAX) else { continue };
        let index = replay.state.index().next();
        // Half of the commands are refused or stale, and fewer of them are enough.
        if index.0.is_multiple_of(2) || replay.state.dry_run().apply(index, &command).as_ref().is_ok_and(had_effect) {
            log += &format!("{} {}\n", hex(&encode(&command)), replay.apply(&command));
        }
    }
    replay.state.check().expect("every invariant holds");
    assert_eq!(replay.coverage.missing(), [""; 0], "plausible_commands.rs must generate these where they have an effect");
    recorded_log::save_on_request(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/state/past"), &log);
}

#[test]
fn the_log_of_schema_1_gives_the_same_hashes() {
    let mut state = State::empty();
    let mut done = 0;
    let mut lines = Vec::new();
    for (number, command) in recorded_log::lines(include_str!("past/log.hex")).map(|line| (line.number, decode(&line.command))) {
        done += usize::from(state.apply(state.index().next(), &command).is_ok());
        if number % SNAPSHOT_INTERVAL == 0 {
            let hash = hex(&state.hash()[..8]);
            lines.push(format!("{number} commands, {done} of them done: {hash}"));
            let restored = State::restore(&mut state.records().map(Ok)).expect("the snapshot is valid");
            state = restored;
        }
    }
    state.check().expect("every invariant holds");
    expect![[r#"
        30 commands, 15 of them done: d9c1f80102e98651
        60 commands, 26 of them done: 9a274c744c9cb6e2
        90 commands, 37 of them done: e803326486a1eed6
        120 commands, 52 of them done: 80064d977be7d3e8
        150 commands, 68 of them done: 82342992604dc678
        180 commands, 80 of them done: d488a9420dcceb25
        210 commands, 91 of them done: dfccd0f4f854233a
        240 commands, 101 of them done: fd2e8afcf340fbc9
        270 commands, 112 of them done: 53663a616601817a
        300 commands, 125 of them done: 9cb1269c43626347"#]]
    .assert_eq(&lines.join("\n"));
}

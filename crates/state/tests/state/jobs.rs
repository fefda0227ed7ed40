//! Runs of Jobs: golden bytes of their commands and records, and which runs are kept. `control` tests their rules with its planner.

use expect_test::expect;
use model::{
    id::{AppId, Index, PlacementId, RevisionNumber, Timestamp},
    job::TaskFailure,
};
use state::{
    FOUNDER, State,
    command::{AdvanceJobs, CancelRun, Change, CommandV1, JobStep, RunOutcome, RunShape, StartRun},
};

use crate::{
    golden::{check, check_change},
    support::{Cluster, test_app},
};

const SHAPE: RunShape = RunShape { revision: RevisionNumber(1), completions: 5, parallelism: 2 };

fn job() -> AppId {
    "a".parse().expect("an app")
}

fn start() -> Change {
    Change::StartRun(StartRun { job: job(), shape: SHAPE, args: Some(vec!["x".into()]) })
}

fn advance(at: u64, steps: Vec<JobStep>) -> CommandV1 {
    CommandV1::AdvanceJobs(AdvanceJobs { at: Timestamp(at), steps: steps.into_iter().map(|step| (job(), step)).collect() })
}

fn all_steps(binding: Index) -> Vec<JobStep> {
    let failure = Some(TaskFailure { index: 2, attempt: 1, exit_code: Some(3), message: "m".into() });
    vec![
        JobStep::Arm { schedule: "s".into() },
        JobStep::Fire { time: Timestamp(8), shape: SHAPE },
        JobStep::Skip { until: Timestamp(9), reason: "r".into() },
        JobStep::RunRevision { shape: SHAPE },
        JobStep::Bind { run: 1, slot: 0, node: FOUNDER, placement: PlacementId(4), process: 6 },
        JobStep::Progress { run: 1, slot: 0, binding, done: 1, failures: 1, failure: failure.clone() },
        JobStep::Release { run: 1, slot: 1, binding, lost: Some("l".into()) },
        JobStep::Stop { run: 2, outcome: RunOutcome::Failed("f".into()), failure },
    ]
}

fn deployed() -> Cluster {
    let mut cluster = Cluster::with_schema(14);
    assert!(cluster.request(start()).is_err(), "there is no such app");
    cluster.deploy(test_app("a", 1, 1, &[])).expect("deploys");
    cluster
}

#[test]
fn a_snapshot_keeps_runs_with_their_slots() {
    let mut cluster = deployed();
    cluster.apply(advance(5, all_steps(cluster.state.index().next()))).expect("is never refused");
    cluster.request(start()).expect("starts");
    cluster.request(Change::CancelRun(CancelRun { job: job(), run: 3 })).expect("cancels");
    let restored = State::restore(&mut cluster.state.records().map(Ok)).expect("the snapshot is valid");
    assert_eq!((restored.job(&job()), restored.hash()), (cluster.state.job(&job()), cluster.state.hash()));
    let runs: Vec<_> = restored.job(&job()).expect("kept").runs.iter().map(|run| (run.succeeded, run.ended_at.is_some())).collect();
    assert_eq!(runs, [(1, false), (0, true), (0, true)]);
    let hash: String = restored.hash()[..8].iter().map(|byte| format!("{byte:02x}")).collect();
    expect!["5523f80bdab77e66"].assert_eq(&hash);
}

#[test]
fn bounds_open_and_kept_runs() {
    let mut cluster = deployed();
    (0..16).for_each(|_| drop(cluster.request(start()).expect("starts")));
    assert_eq!(cluster.request(start()).map_err(|refused| refused.code()), Err(model::Code::E0439));
    let stop = |run| JobStep::Stop { run, outcome: RunOutcome::Failed("f".into()), failure: None };
    let kept = |cluster: &Cluster| cluster.state.job(&job()).expect("kept").runs.iter().map(|run| run.number).collect::<Vec<_>>();
    cluster.apply(advance(5, (2..16).map(stop).collect())).expect("is never refused");
    assert_eq!(kept(&cluster).len(), 16, "recent ones stay");
    cluster.apply(advance(100_000, vec![stop(16)])).expect("is never refused");
    assert_eq!(kept(&cluster), [1, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16]);
}

#[test]
fn golden_bytes() {
    check_change(
        start(),
        expect![[r#"
        0004fbe80303616e6e010274310a31302e302e302e313a3901016b1c01610105 ......ann..t1.10.0.0.1:9..k..a..
        0201010178                                                       ....x
    "#]],
    );
    check_change(
        Change::CancelRun(CancelRun { job: job(), run: 3 }),
        expect![[r#"
        0004fbe80303616e6e010274310a31302e302e302e313a3901016b1d016103   ......ann..t1.10.0.0.1:9..k..a.
    "#]],
    );
    check(
        advance(5, all_steps(Index(7))),
        expect![[r#"
        000f050801610001730161010801050201610209017201610301050201610401 .....a..s.a......a...r.a.....a..
        0001040601610501000701010102010103016d01610601010701016c01610702 .....a............m.a......l.a..
        0101660102010103016d                                             ..f......m
    "#]],
    );
}

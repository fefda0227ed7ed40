//! Timers of cron triggers: golden bytes of their commands and records. `control` tests their rules with its planner.

use expect_test::expect;
use model::{
    cron::TimerId,
    id::{Index, Timestamp},
};
use state::{
    FOUNDER, State,
    command::{AdvanceTimer, Change, ClockStep, CommandV1, TimerStep},
    record::RunPhase,
};

use crate::{
    golden::{check, check_change},
    support::{Cluster, test_app},
};

fn timer() -> TimerId {
    TimerId { component: "a/web".parse().expect("a component"), path: "/p".to_owned() }
}

fn advance(step: TimerStep) -> CommandV1 {
    CommandV1::AdvanceTimer(AdvanceTimer { timer: timer(), at: Timestamp(5), step })
}

#[test]
fn a_snapshot_keeps_a_timer_with_its_open_run() {
    let mut cluster = Cluster::with_schema(14);
    assert!(cluster.request(Change::Trigger(timer())).is_err(), "there is no such app");
    cluster.deploy(test_app("a", 1, 1, &[])).expect("deploys");
    for step in [TimerStep::Arm { schedules: "@daily UTC".into() }, TimerStep::Fire { time: Timestamp(9) }] {
        cluster.apply(advance(step)).expect("is never refused");
    }
    assert_eq!(cluster.request(Change::Trigger(timer())).map_err(|refused| refused.code()), Err(model::Code::E0439));
    let restored = State::restore(&mut cluster.state.records().map(Ok)).expect("the snapshot is valid");
    assert_eq!((restored.timer(&timer()), restored.hash()), (cluster.state.timer(&timer()), cluster.state.hash()));
    let hash: String = restored.hash()[..8].iter().map(|byte| format!("{byte:02x}")).collect();
    expect!["cb0c0bf58b416583"].assert_eq(&hash);
}

#[test]
fn a_clock_step_moves_the_retry_and_not_the_schedule() {
    for (millis, at, due) in [(-60_000, 40_000, 45_000), (60_000, 160_000, 165_000), (0, 100_000, 105_000)] {
        let mut cluster = Cluster::with_schema(state::command::SCHEMA);
        for step in [TimerStep::Arm { schedules: "@daily UTC".into() }, TimerStep::Fire { time: Timestamp(99_000) }] {
            cluster.apply(advance(step)).expect("is never refused");
        }
        let run = cluster.state.index();
        let end = TimerStep::End { run, attempt: 1, failure: Some("503".into()), retry_at: Some(Timestamp(105_000)) };
        let step = CommandV1::ClockStep(ClockStep { at: Timestamp(at), millis, unnoticed_millis: 0 });
        for command in [advance(TimerStep::Begin { run, attempt: 1, node: FOUNDER }), advance(end), step] {
            cluster.apply(command).expect("is never refused");
        }
        let timer = cluster.state.timer(&timer()).expect("it is armed");
        assert_eq!((timer.passed, timer.open_run().map(|run| run.phase)), (Timestamp(99_000), Some(RunPhase::Due(Timestamp(due)))));
    }
}

#[test]
fn golden_bytes() {
    check_change(
        Change::Trigger(timer()),
        expect![[r#"
        0004fbe80303616e6e010274310a31302e302e302e313a3901016b1b05612f77 ......ann..t1.10.0.0.1:9..k..a/w
        6562022f70                                                       eb./p
    "#]],
    );
    check(
        advance(TimerStep::Arm { schedules: "s".into() }),
        expect![[r#"
        000e05612f776562022f7005000173                                   ...a/web./p...s
    "#]],
    );
    check(
        advance(TimerStep::Fire { time: Timestamp(9) }),
        expect![[r#"
        000e05612f776562022f70050109                                     ...a/web./p...
    "#]],
    );
    check(
        advance(TimerStep::Skip { until: Timestamp(9), reason: "r".into() }),
        expect![[r#"
        000e05612f776562022f700502090172                                 ...a/web./p....r
    "#]],
    );
    check(
        advance(TimerStep::Begin { run: Index(7), attempt: 2, node: FOUNDER }),
        expect![[r#"
        000e05612f776562022f700503070201                                 ...a/web./p.....
    "#]],
    );
    check(
        advance(TimerStep::End { run: Index(7), attempt: 2, failure: Some("f".into()), retry_at: Some(Timestamp(9)) }),
        expect![[r#"
        000e05612f776562022f70050407020101660109                         ...a/web./p......f..
    "#]],
    );
    check(
        advance(TimerStep::Forget),
        expect![[r#"
        000e05612f776562022f700505                                       ...a/web./p..
    "#]],
    );
}

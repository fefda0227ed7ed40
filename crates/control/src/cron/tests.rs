//! Timers against the real state, with leaders that lag and clocks that jump.

use expect_test::expect;
use proptest::prelude::*;
use state::{
    Applied, Command,
    command::{Change, CommandV1, DeleteApp, PlanStep, PutVolume, Recover, SCHEMA, TransferAction},
};

use super::*;
use crate::views::fixture::{apply, deploy, founded_with, join, user_command, worker};

const MINUTE: u64 = 60_000;

struct World {
    state: State,
    planner: Planner,
    log: String,
}

fn timer() -> TimerId {
    TimerId { component: "shop/web".parse().expect("a component"), path: "/".to_owned() }
}

fn write(state: &mut State, step: AdvanceTimer) -> bool {
    state.apply(state.index().next(), &Command::V1(CommandV1::AdvanceTimer(step))) == Ok(Applied::TimerAdvanced { is_done: true })
}

impl World {
    fn new(cron: &str) -> Self {
        let mut world = Self { state: founded_with(SCHEMA), planner: Planner::default(), log: String::new() };
        world.serve(cron);
        world.run(0);
        world
    }

    fn serve(&mut self, cron: &str) {
        self.serve_with(cron, "");
    }

    fn serve_with(&mut self, cron: &str, fields: &str) {
        apply(&mut self.state, deploy("shop", &format!("triggers: {{cron: {cron}}}, {fields}")));
        let app = timer().component.app;
        let steps = vec![PlanStep::Serve { revision: self.state.app(&app).expect("deployed").wanted, app }];
        let plan = state::command::Plan { at: Timestamp(0), based_on: self.state.index(), steps };
        apply(&mut self.state, CommandV1::ApplyPlan(plan));
    }

    /// Writes all steps of that moment.
    fn run(&mut self, now: u64) {
        loop {
            let Decision { steps, next } = self.planner.decide(&self.state, &BTreeSet::new(), Timestamp(now));
            if steps.is_empty() {
                return self.log.push_str(&format!("at {} s: next {:?}\n", now / 1_000, next.map(|next| next.0 / 1_000)));
            }
            steps.into_iter().for_each(|step| self.write(step));
        }
    }

    fn answer(&mut self, now: u64, is_transient: Option<bool>) {
        let failure = is_transient.map(|is_transient| CronFailure { message: "no".to_owned(), is_transient });
        let run = self.state.timer(&timer()).and_then(Timer::open_run).expect("an open run");
        self.write(end(&self.state, &timer(), run, failure, Timestamp(now)));
        self.run(now);
    }

    fn write(&mut self, step: AdvanceTimer) {
        self.log.push_str(&format!("  {:?}\n", step.step));
        assert!(write(&mut self.state, step), "{}", self.log);
    }
}

#[test]
fn fires_retries_and_skips_while_a_run_is_open() {
    let mut world = World::new("{schedule: '* * * * *', retries: 2}");
    world.run(MINUTE);
    world.answer(MINUTE, Some(true));
    world.run(MINUTE + 1_000);
    world.answer(MINUTE + 1_000, Some(true));
    world.run(2 * MINUTE);
    world.answer(2 * MINUTE, Some(true));
    world.run(3 * MINUTE);
    world.answer(3 * MINUTE, Some(false));
    expect![[r#"
          Arm { schedules: "* * * * * UTC" }
        at 0 s: next Some(60)
          Fire { time: Timestamp(60000) }
          Begin { run: Index(5), attempt: 1, node: NodeId(1) }
        at 60 s: next Some(120)
          End { run: Index(5), attempt: 1, failure: Some("no"), retry_at: Some(Timestamp(61000)) }
        at 60 s: next Some(61)
          Begin { run: Index(5), attempt: 2, node: NodeId(1) }
        at 61 s: next Some(120)
          End { run: Index(5), attempt: 2, failure: Some("no"), retry_at: Some(Timestamp(63000)) }
        at 61 s: next Some(63)
          Begin { run: Index(5), attempt: 3, node: NodeId(1) }
          Skip { until: Timestamp(120000), reason: "at 1970-01-01T00:02:00.000Z the run of 1970-01-01T00:01:00.000Z had not ended" }
        at 120 s: next Some(180)
          End { run: Index(5), attempt: 3, failure: Some("no"), retry_at: None }
        at 120 s: next Some(180)
          Fire { time: Timestamp(180000) }
          Begin { run: Index(13), attempt: 1, node: NodeId(1) }
        at 180 s: next Some(240)
          End { run: Index(13), attempt: 1, failure: Some("no"), retry_at: None }
        at 180 s: next Some(240)
    "#]]
    .assert_eq(&world.log);
}

#[test]
fn a_run_uses_no_attempt_while_the_volume_is_borrowed() {
    let mut world = World { state: founded_with(SCHEMA), planner: Planner::default(), log: String::new() };
    let id: model::id::ObjectId = "files".parse().expect("a Volume");
    let volume = PutVolume { id: id.clone(), metadata: Default::default(), max_bytes: 1 << 20, provider: None, expected_version: None };
    apply(&mut world.state, user_command(Change::PutVolume(volume)));
    world.serve_with("{schedule: '* * * * *'}", "volume: {to: files, paths: {data: /data}}");
    world.run(0);
    apply(&mut world.state, user_command(Change::TransferVolume(id.clone(), TransferAction::Borrow)));
    let transfer = world.state.index();
    let attempt = |world: &World| world.state.timer(&timer()).and_then(Timer::open_run).expect("an open run").attempt;
    world.run(MINUTE);
    assert_eq!(attempt(&world), 0);
    apply(&mut world.state, user_command(Change::TransferVolume(id, TransferAction::Return { transfer, is_initialized: false })));
    world.run(MINUTE + 1);
    assert_eq!(attempt(&world), 1);
}

#[test]
fn calls_avoid_an_unfit_node() {
    for (unfit, other) in [(0, 1), (1, 0)] {
        let mut world = World::new("{schedule: '* * * * *'}");
        join(&mut world.state, worker("two", 3, SCHEMA));
        let nodes: Vec<NodeId> = world.state.nodes().map(|node| node.id).collect();
        for _ in 0..2 {
            let Decision { steps, .. } = world.planner.decide(&world.state, &[nodes[unfit]].into(), Timestamp(MINUTE));
            steps.into_iter().for_each(|step| world.write(step));
        }
        let run = world.state.timer(&timer()).and_then(Timer::open_run).expect("an open run");
        assert_eq!(run.phase, RunPhase::Running(nodes[other]), "{}", world.log);
    }
}

#[test]
fn catches_up_only_the_latest_time_of_the_last_hour() {
    let mut world = World::new("[{schedule: '0,10,20 3 * * *'}, {schedule: '20 3 * * *'}]");
    world.run(225 * MINUTE);
    world.answer(225 * MINUTE, None);
    world.run((1_440 + 261) * MINUTE);
    expect![[r#"
          Arm { schedules: "0,10,20 3 * * * UTC\n20 3 * * * UTC" }
        at 0 s: next Some(10800)
          Skip { until: Timestamp(11999999), reason: "the cluster had no leader at 1970-01-01T03:00:00.000Z; only the latest missed time is caught up" }
          Fire { time: Timestamp(12000000) }
          Begin { run: Index(6), attempt: 1, node: NodeId(1) }
        at 13500 s: next Some(97200)
          End { run: Index(6), attempt: 1, failure: None, retry_at: None }
        at 13500 s: next Some(97200)
          Skip { until: Timestamp(102060000), reason: "the cluster had no leader at 1970-01-02T03:00:00.000Z, and that is more than an hour ago" }
        at 102060 s: next Some(183600)
    "#]].assert_eq(&world.log);
}

#[test]
fn a_new_schedule_and_a_recovered_cluster_catch_up_nothing() {
    let mut world = World::new("{schedule: '@daily'}");
    world.serve("{schedule: '@hourly'}");
    world.run(61 * MINUTE);
    world.run(120 * MINUTE);
    let keys = state::command::NodeKeys { server: Some([1; 32]), worker: Some([2; 32]) };
    let recover = Recover { at: Timestamp(0), node: state::FOUNDER, facts: state::command::NodeFacts { keys, ..worker("one", 2, SCHEMA) } };
    apply(&mut world.state, CommandV1::Recover(recover));
    world.run(181 * MINUTE);
    apply(&mut world.state, user_command(Change::Trigger(timer())));
    apply(&mut world.state, user_command(Change::DeleteApp(DeleteApp { app: timer().component.app })));
    world.run(182 * MINUTE);
    world.run(242 * MINUTE);
    expect![[r#"
          Arm { schedules: "@daily UTC" }
        at 0 s: next Some(86400)
          Arm { schedules: "@hourly UTC" }
        at 3660 s: next Some(7200)
          Fire { time: Timestamp(7200000) }
          Begin { run: Index(8), attempt: 1, node: NodeId(1) }
        at 7200 s: next Some(10800)
          Arm { schedules: "@hourly UTC" }
        at 10860 s: next Some(14400)
          Arm { schedules: "" }
          End { run: Index(12), attempt: 0, failure: Some("its trigger was removed"), retry_at: None }
        at 10920 s: next Some(14520)
          Forget
        at 14520 s: next None
    "#]]
    .assert_eq(&world.log);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    /// Each leader decides on a state that may be old, with a clock that may be minutes off, and its steps may be written twice.
    #[test]
    fn no_time_and_no_attempt_begins_twice(turns in prop::collection::vec((0..6_usize, 0..4 * MINUTE, 0..4_u8), 100)) {
        let mut states = vec![World::new("{schedule: '* * * * *', retries: 1}").state];
        let mut begun = BTreeSet::new();
        for (turn, (lag, skew, answer)) in turns.into_iter().enumerate() {
            let (seen, now) = (&states[states.len().saturating_sub(1 + lag / 2)], Timestamp(turn as u64 * 10_000 + skew));
            let mut steps = Planner::default().decide(seen, &BTreeSet::new(), now).steps;
            let running = seen.timer(&timer()).and_then(Timer::open_run).filter(|run| matches!(run.phase, RunPhase::Running(_)));
            let failure = (answer == 0).then(|| CronFailure { message: String::new(), is_transient: true });
            steps.extend(running.map(|run| end(seen, &timer(), run, failure, now)));
            let mut state = states[states.len() - 1].clone();
            for step in steps.iter().chain(&steps) {
                if write(&mut state, step.clone()) && matches!(step.step, TimerStep::Begin { .. }) {
                    let run = state.timer(&timer()).and_then(Timer::open_run).expect("it has begun");
                    prop_assert!(begun.insert((run.time, run.attempt)) && run.attempt <= 2, "{run:?}");
                }
            }
            states.push(state);
        }
        prop_assert!(begun.len() >= 2, "{begun:?}");
    }
}

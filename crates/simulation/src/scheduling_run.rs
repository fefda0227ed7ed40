//! `cargo xtask simulate scheduling`: runs worlds with consecutive seeds in parallel, and names those that fail.

use std::{
    panic::catch_unwind,
    process::ExitCode,
    sync::atomic::{AtomicU64, Ordering},
    time::Instant,
};

use simulation::{
    Arguments,
    scheduling::{self, SchedulingOutcome},
};

/// Sums over worlds.
#[derive(Debug, Default)]
struct Total {
    failed: AtomicU64,
    placements: AtomicU64,
    needless: AtomicU64,
    moves: AtomicU64,
    virtual_ms: AtomicU64,
}

pub(crate) fn run(first_seed: u64, arguments: &Arguments) -> ExitCode {
    let worlds = arguments.rounds;
    println!("{worlds} worlds from seed {first_seed}, {} at a time", arguments.jobs);
    let (next, total, began) = (AtomicU64::new(0), Total::default(), Instant::now());
    let work = || {
        while let Some(world) = Some(next.fetch_add(1, Ordering::Relaxed)).filter(|world| *world < worlds) {
            run_world(first_seed.wrapping_add(world), worlds == 1, &total);
        }
    };
    std::thread::scope(|scope| (0..arguments.jobs).for_each(|_| drop(scope.spawn(work))));
    let [failed, placements, needless, moves, virtual_ms] =
        [total.failed, total.placements, total.needless, total.moves, total.virtual_ms].map(AtomicU64::into_inner);
    println!(
        "{worlds} worlds in {} s ({} h of virtual time), {failed} failed: {placements} placements, {needless} of them needless, {moves} moves",
        began.elapsed().as_secs(),
        virtual_ms / 3_600_000,
    );
    if failed == 0 {
        return ExitCode::SUCCESS;
    }
    println!("the trace of one world: cargo xtask simulate scheduling --rounds 1 --seed SEED");
    ExitCode::FAILURE
}

fn run_world(seed: u64, prints_trace: bool, total: &Total) {
    let panicked = |_| SchedulingOutcome { violations: vec!["the simulation panicked".to_owned()], ..SchedulingOutcome::default() };
    let outcome = catch_unwind(|| scheduling::run(seed, None)).unwrap_or_else(panicked);
    if prints_trace {
        println!("{}", outcome.trace.join("\n"));
    }
    outcome.violations.iter().take(5).for_each(|violation| println!("seed {seed}: {violation}"));
    total.failed.fetch_add(u64::from(!outcome.violations.is_empty()), Ordering::Relaxed);
    total.placements.fetch_add(outcome.placements, Ordering::Relaxed);
    total.needless.fetch_add(outcome.needless, Ordering::Relaxed);
    total.moves.fetch_add(outcome.moves, Ordering::Relaxed);
    total.virtual_ms.fetch_add(outcome.virtual_ms, Ordering::Relaxed);
}

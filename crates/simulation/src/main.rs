//! Runs simulations with consecutive seeds in parallel. Started by `cargo xtask simulate`.

mod scheduling_run;

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    process::ExitCode,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Instant,
};

use simulation::{Arguments, NoBugs, Outcome, Replica, Scenario, USAGE, run};

/// `EX_USAGE` in sysexits.h.
const EXIT_USAGE: u8 = 64;

/// Rounds per seed: enough for faults to interact, few enough to analyze.
const WORLD_ROUNDS: u32 = 10;

const PROGRESS_LINES: u64 = 20;

struct Run {
    next: AtomicU64,
    failed: AtomicBool,
    total: Mutex<Total>,
    began: Instant,
    worlds: u64,
    seed: u64,
}

#[derive(Default)]
struct Total {
    worlds: u64,
    acknowledged: usize,
    reads: usize,
    compared: usize,
    attested: usize,
    watched: usize,
    newcomers: usize,
    virtual_seconds: u64,
}

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let Some(arguments) = Arguments::parse(&words) else {
        eprintln!("{USAGE}");
        return ExitCode::from(EXIT_USAGE);
    };
    let seed = arguments.seed.unwrap_or_else(|| std::time::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs()));
    if arguments.scheduling {
        return scheduling_run::run(seed, &arguments);
    }
    let worlds = arguments.rounds.div_ceil(u64::from(WORLD_ROUNDS));
    println!("{worlds} worlds of {WORLD_ROUNDS} rounds from seed {seed}, {} at a time", arguments.jobs);
    let run = Run { next: AtomicU64::new(0), failed: AtomicBool::new(false), total: Mutex::default(), began: Instant::now(), worlds, seed };
    std::thread::scope(|scope| (0..arguments.jobs).for_each(|_| drop(scope.spawn(|| run.work()))));
    run.print_progress();
    if run.failed.load(Ordering::Relaxed) { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

impl Run {
    /// Runs worlds until all are done or one has failed.
    fn work(&self) {
        while !self.failed.load(Ordering::Relaxed) {
            let world = self.next.fetch_add(1, Ordering::Relaxed);
            if world >= self.worlds {
                return;
            }
            let seed = self.seed.wrapping_add(world);
            let outcome =
                catch_unwind(AssertUnwindSafe(|| run::<Replica>(seed, &Scenario::of(members(seed), WORLD_ROUNDS), Arc::new(NoBugs))));
            let outcome =
                outcome.unwrap_or_else(|_| Outcome { violations: vec!["the simulation panicked".to_owned()], ..Outcome::default() });
            self.add(seed, &outcome);
        }
    }

    fn add(&self, seed: u64, outcome: &Outcome) {
        if !outcome.violations.is_empty() {
            self.failed.store(true, Ordering::Relaxed);
            let count = outcome.violations.len();
            let lines: Vec<String> = outcome.violations.iter().take(10).map(|violation| format!("  {violation}\n")).collect();
            println!("seed {seed} violates invariants, {count} times:\n{}", lines.concat());
            println!("again: cargo xtask simulate --seed {seed} --rounds {WORLD_ROUNDS} --jobs 1");
        }
        let mut total = self.total.lock().unwrap_or_else(PoisonError::into_inner);
        total.worlds += 1;
        total.acknowledged += outcome.acknowledged;
        total.reads += outcome.reads;
        total.compared += outcome.compared;
        total.attested += outcome.compared_through_log;
        total.watched += outcome.watched;
        total.newcomers += outcome.newcomers;
        total.virtual_seconds += outcome.took.as_secs();
        let worlds = total.worlds;
        drop(total);
        if worlds.is_multiple_of(self.worlds.div_ceil(PROGRESS_LINES)) && worlds < self.worlds {
            self.print_progress();
        }
    }

    fn print_progress(&self) {
        let total = self.total.lock().unwrap_or_else(PoisonError::into_inner);
        let seconds = self.began.elapsed().as_secs_f64();
        let rounds = total.worlds * u64::from(WORLD_ROUNDS);
        println!(
            "{rounds} rounds in {seconds:.0} s ({:.1} a second, {} h of virtual time): {} writes acknowledged, {} reads, {} states compared, {} by the log, \
             {} lists watched, {} newcomers",
            rounds as f64 / seconds,
            total.virtual_seconds / 3_600,
            total.acknowledged,
            total.reads,
            total.compared,
            total.attested,
            total.watched,
            total.newcomers,
        );
    }
}

/// Three members, or five in every fourth world.
fn members(seed: u64) -> u64 {
    if seed.is_multiple_of(4) { 5 } else { 3 }
}

//! Thousands of rounds of all attacks of the hostile samples at once, comparing the resources of the node after the warm-up and at the end. Must
//! never check single responses: tests/cluster does.

use std::{
    collections::BTreeMap,
    fs, thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use harness::{http, processes, wait::wait_for};
use test_support::control_group::ControlGroup;

use super::{
    report::Section,
    server::{Bench, Server},
};

/// The attacks of `hostile`, each in its own sandbox.
const FRESH: [&str; 34] = [
    "",
    "loop",
    "memory",
    "grow",
    "recursion",
    "exit",
    "silent",
    "sleep",
    "trap",
    "twice",
    "status",
    "length",
    "length-text",
    "length-without-body",
    "fields",
    "handles",
    "litter",
    "hoard-fields",
    "hoard-bodies",
    "pollables",
    "poll-many",
    "random",
    "log-line",
    "log-flood",
    "trap-after-head",
    "trap-in-body",
    "trap-before-trailers",
    "unfinished",
    "trailers",
    "trap-after-body",
    "loop-in-body",
    "sleep-in-body",
    "loop-after-body",
    "endless-body",
];

/// The attacks of `hostile-p3` in shared sandboxes, the default of WASI 0.3: each one also attacks the others.
const SHARED: [&str; 18] = [
    "",
    "loop",
    "trap",
    "exit",
    "error",
    "sleep",
    "memory",
    "random",
    "handles",
    "hoard-fields",
    "long-error",
    "streams",
    "tasks",
    "trap-in-body",
    "loop-in-body",
    "sleep-in-body",
    "endless-body",
    "trap-after-body",
];

/// Requests to `hostile-start`; one instantiation in four never ends.
const STARTS: usize = 4;

/// Attempts of a deployment: with one instantiation in four that never ends, a dozen are enough.
const DEPLOY_ATTEMPTS: usize = 12;

/// Rounds before the first measurement. After each unload, new sandboxes take unused slots of the pool, until a hundred slots per version of WASI are
/// kept warm. This number of rounds fills them.
const WARM_UP_ROUNDS: usize = 80;

/// Tolerance for files and threads in other use: a client's connection, a runtime thread.
const TOLERANCE: usize = 8;

/// A process returns freed memory to the system every half minute.
const TRIM_MAX: Duration = Duration::from_secs(32);

/// On a larger node, each unused slot keeps up to 2 MiB. The pools would then fill for hundreds of rounds, which hides a leak.
const NODE_MIB: u64 = 2_048;

/// Memory that the pools may keep without a sandbox: for each version of WASI a hundred slots and those of one round, 272 KiB each. How many of them
/// were filled before the first measurement is random, so growth up to this limit is not a leak.
const POOLS_MIB: f64 = 85.0;

/// Allowed growth of the worker: less than 2 KiB per round in a full run.
const GROWTH_MIB_MAX: f64 = 16.0;

pub fn measure(bench: &Bench, rounds: usize) -> Result<Section> {
    let group = ControlGroup::with_memory(NODE_MIB).context("cannot limit the memory of a control group: run this benchmark as root")?;
    // Idle code is unloaded with its sandboxes, so that none exist at a measurement.
    let server = Bench::start_through(group.command(bench.shoal.as_os_str()), &["--unload-after", "1s"])?;
    for (name, guest) in [("hostile", "hostile"), ("shared", "hostile_p3"), ("start", "hostile_start")] {
        let route = format!("{{host: {name}.localhost, idleTimeout: 300ms}}");
        let limits = "resources: {cpuTime: 20ms, timeout: 300ms, memory: 16Mi}";
        let apply = || bench.apply_route(&server, name, guest, &route, limits, false);
        // The instantiation of the probe may never end; a new deployment retries it.
        (1..DEPLOY_ATTEMPTS).find_map(|_| apply().ok()).map_or_else(apply, Ok)?;
    }
    bench.apply(&server, "hello", "hello", false)?;
    let worker = processes::child(server.process.id(), "worker")?;
    let mut statuses = BTreeMap::new();
    for _ in 0..WARM_UP_ROUNDS {
        round(&server, &mut statuses)?;
        let loaded = || http::metric(&server.metrics, "shoal_worker_programs_loaded").ok();
        wait_for("the unloading of every program", || loaded().filter(|programs| *programs == 0.0))?;
    }
    let before = Resources::measure_idle(&server, worker)?;
    for _ in 0..rounds {
        round(&server, &mut statuses)?;
    }
    let after = Resources::measure_idle(&server, worker)?;
    ensure!(processes::child(server.process.id(), "worker")? == worker, "the worker did not live through it");
    before.check(&after)?;
    let mut section = Section::new(
        "Hostile guests",
        &format!(
            "rounds of {} simultaneous attacks: {} on sandboxes of their own, {} on shared ones, {STARTS} on components of which every fourth \
             never completes its start. Measured is what the worker holds when no sandbox is left",
            FRESH.len() + SHARED.len() + STARTS,
            FRESH.len(),
            SHARED.len()
        ),
        &["", "open files", "threads", "tasks", "RssAnon MiB"],
    );
    section.row(before.row(format!("after {WARM_UP_ROUNDS} rounds")));
    section.row(after.row(format!("after {} rounds; {}", rounds + WARM_UP_ROUNDS, describe_statuses(&statuses))));
    Ok(section)
}

/// Runs all attacks at once, with a request to `hello` beside them.
fn round(server: &Server, statuses: &mut BTreeMap<u16, usize>) -> Result<()> {
    let requests = |host, attacks: &'static [&str]| attacks.iter().map(move |attack| (host, *attack));
    let start_attacks = (0..STARTS).map(|_| ("start.localhost", ""));
    let all = requests("hostile.localhost", &FRESH).chain(requests("shared.localhost", &SHARED)).chain(start_attacks);
    thread::scope(|scope| {
        let attacks: Vec<_> = all.map(|(host, attack)| scope.spawn(move || http::complete_status(&server.http, host, attack))).collect();
        let beside = http::status(&server.http, "hello.localhost")?;
        ensure!(beside == 200, "`hello` answers {beside} beside the attacks");
        for attack in attacks {
            *statuses.entry(attack.join().expect("a client never panics")?).or_default() += 1;
        }
        Ok(())
    })
}

fn describe_statuses(statuses: &BTreeMap<u16, usize>) -> String {
    let words =
        statuses.iter().map(|(status, count)| format!("{count} × {}", if *status == 0 { "cut off".into() } else { status.to_string() }));
    words.collect::<Vec<_>>().join(", ")
}

/// Resources of a worker.
#[derive(Debug)]
struct Resources {
    files: usize,
    threads: usize,
    /// Background tasks of guests.
    tasks: f64,
    mebibytes: f64,
}

impl Resources {
    /// Resources without live sandboxes and background tasks.
    fn measure_idle(server: &Server, worker: u32) -> Result<Self> {
        let metric = |name| http::metric(&server.metrics, name);
        wait_for("the end of every sandbox", || metric("shoal_worker_sandboxes").ok().filter(|live| *live == 0.0))?;
        let (start, mut mebibytes) = (Instant::now(), f64::INFINITY);
        while start.elapsed() < TRIM_MAX {
            mebibytes = mebibytes.min(processes::status_mebibytes(worker, "RssAnon").context("the worker has exited")?);
            thread::sleep(Duration::from_millis(500));
        }
        // Counted last: tasks and connections end a moment after their sandbox.
        let count = |what: &str| fs::read_dir(format!("/proc/{worker}/{what}")).map(Iterator::count);
        Ok(Self { files: count("fd")?, threads: count("task")?, tasks: metric("shoal_worker_tasks")?, mebibytes })
    }

    /// Fails if `after` is more than these resources and the tolerances.
    fn check(&self, after: &Self) -> Result<()> {
        let is_same = after.files <= self.files + TOLERANCE
            && after.threads <= self.threads + TOLERANCE
            && after.tasks <= self.tasks + TOLERANCE as f64;
        ensure!(
            is_same && after.mebibytes <= self.mebibytes.max(POOLS_MIB) + GROWTH_MIB_MAX,
            "something is left of the attacks: {self:?} became {after:?}"
        );
        Ok(())
    }

    fn row(&self, name: String) -> Vec<String> {
        vec![name, self.files.to_string(), self.threads.to_string(), self.tasks.to_string(), format!("{:.1}", self.mebibytes)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_growth_beyond_the_tolerance_is_a_leak() {
        let before = Resources { files: 20, threads: 9, tasks: 0.0, mebibytes: 90.0 };
        let held = |files, threads, tasks, mebibytes| before.check(&Resources { files, threads, tasks, mebibytes });
        assert!(held(28, 17, 8.0, 106.0).is_ok());
        assert!(held(29, 9, 0.0, 10.0).is_err() && held(20, 18, 0.0, 10.0).is_err());
        assert!(held(20, 9, 9.0, 10.0).is_err() && held(20, 9, 0.0, 106.1).is_err());
    }
}

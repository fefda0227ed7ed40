//! Preloading: a top level runs once, and a program without an image still serves. `preloaded.wat` explains the statuses.

use std::{sync::Arc, time::Duration};

use futures_util::{FutureExt, future::join_all};
use model::app::{Reuse, ReuseMode};
use runtime::{LogSource, Program, ProgramConfig};
use tokio::time::advance;

use crate::support::{TestRuntime, config, fetch};

const GUEST: &str = include_str!("preloaded.wat");

/// Also the size of the guest's image.
const MIB: u64 = 1 << 20;

fn guest(place: &str, code: &str) -> String {
    GUEST.replace(&format!("(;{place};)"), code)
}

/// `$open` makes a waitable set, which needs the engine of WASI 0.3.
fn concurrent(guest: &str) -> String {
    guest.replace(r#"$open (canon lower (func $types "[constructor]fields"))"#, "$open (canon waitable-set.new)")
}

fn serial() -> ProgramConfig {
    ProgramConfig { reuse: Some(Reuse { mode: Some(ReuseMode::Serial), ..Reuse::default() }), ..config() }
}

fn top_levels(bench: &TestRuntime) -> usize {
    bench.lines.all().iter().filter(|line| line.stream != LogSource::Host && line.text.contains("top level")).count()
}

async fn status(program: &Arc<Program>) -> u16 {
    fetch(program, "/").await.unwrap().0
}

#[track_caller]
fn assert_not_preloaded(bench: &TestRuntime, program: &Program, words: &str) {
    let reason = program.preload_obstacle().unwrap_or_default();
    assert!(reason.contains(words), "`{reason}` lacks `{words}`");
    assert!(bench.lines.of(LogSource::Host).contains(&format!("not preloaded: {reason}")));
}

#[tokio::test(start_paused = true)]
async fn the_top_level_runs_once_for_each_program_and_sandboxes_share_no_writes() {
    for guest in [GUEST.to_owned(), concurrent(GUEST)] {
        let bench = TestRuntime::new();
        let code = bench.open(&wat::parse_str(guest).unwrap());
        for (value, expected) in [("a", 211), ("abc", 213)] {
            let env = [("KEY".to_owned(), value.to_owned())].into();
            let program = bench.runtime.program(&code, ProgramConfig { env, ..config() }).unwrap();
            assert!(fetch(&program, "/").now_or_never().is_none(), "the first client leaves");
            assert_eq!(join_all((0..3).map(|_| status(&program))).await, [expected; 3]);
            assert_eq!((program.preload_obstacle(), bench.runtime.memory().held_bytes), (None, MIB));
        }
        assert_eq!((top_levels(&bench), bench.live_sandboxes_after_shutdown().await, bench.runtime.memory().held_bytes), (2, 0, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_component_without_the_marker_is_not_preloaded() {
    let bench = TestRuntime::new();
    let program = bench.program_from_wat(&GUEST.replace(r#"(export "shoal-preload")"#, ""));
    program.preload(0).await;
    assert_eq!((top_levels(&bench), status(&program).await, program.has_preload_state()), (0, 210, false));
}

#[tokio::test(start_paused = true)]
async fn a_program_that_cannot_be_preloaded_keeps_its_first_sandbox_warm() {
    for (guest, words) in [
        (guest("PREPARE", "(return (global.get $declined))"), "it has its reasons; ask them"),
        (guest("PREPARE", "(drop (call $open))"), "handle open"),
        (concurrent(&guest("PREPARE", "(drop (call $open))")), "handle open"),
        (GUEST.replace("shoal-memory", "other"), "build it again"),
        (guest("PAGE", "(i32.store (i32.const 4) (i32.const 0))"), "build it again"),
        (guest("PAGE", "(i32.store (i32.const 4) (i32.const 7))"), "build it again"),
        (guest("PAGE", "(i32.store (i32.const 4) (i32.const 65536))"), "build it again"),
    ] {
        let bench = TestRuntime::new();
        let program = bench.program_from_wat_with(&guest, serial());
        assert_eq!(status(&program).await, 210, "{words}");
        assert_not_preloaded(&bench, &program, words);
        tokio::time::sleep(Duration::from_secs(3_600)).await;
        assert_eq!((status(&program).await, top_levels(&bench), bench.runtime.memory().image_bytes), (220, 1, 0), "{words}");
        bench.runtime.set_memory_capacity(0);
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(bench.live_sandboxes(), 0, "{words}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_failing_top_level_ends_at_its_limit_and_is_retried_with_backoff() {
    let allocates = "(loop $more (br_if $more (i32.gt_s (memory.grow (i32.const 100)) (i32.const 0)))) unreachable";
    let little_cpu = ProgramConfig { cpu_time: Duration::from_millis(100), ..config() };
    for (guest, config, words, first) in [
        (guest("PREPARE", "unreachable"), config(), "the top level failed", Ok(210)),
        (guest("PAGE", "(i32.store (i32.const 0) (i32.const -1))"), config(), "the top level failed", Ok(210)),
        (guest("PREPARE", allocates), config(), "`resources.memory`", Ok(210)),
        (guest("PREPARE", "(loop $again (br $again))"), little_cpu, "`resources.cpuTime`", Err(model::Code::E0310)),
        (
            guest("PREPARE", "(call $block (call $timer (i64.const 3600000000000)))"),
            config(),
            "`resources.timeout`",
            Err(model::Code::E0306),
        ),
    ] {
        let (bench, metrics) = (TestRuntime::new(), Arc::clone(&config.metrics));
        let program = bench.program_from_wat_with(&guest, config);
        assert_eq!(fetch(&program, "/").await.map(|(status, _)| status).map_err(|error| error.code()), first, "{words}");
        for (seconds, attempts) in [(0, 1), (4, 1), (2, 2), (9, 2), (2, 3)] {
            advance(Duration::from_secs(seconds)).await;
            program.preload(0).await;
            assert_eq!(metrics.read().preload_failures, attempts, "{words}");
        }
        assert_not_preloaded(&bench, &program, words);
        assert_eq!((bench.live_sandboxes(), bench.runtime.memory().held_bytes), (0, 0), "{words}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_node_evicts_the_least_recently_used_image_and_makes_it_again_when_it_has_room() {
    let bench = TestRuntime::new();
    let [used, unused] = [(); 2].map(|()| bench.program_from_wat(GUEST));
    for program in [&used, &unused, &used] {
        status(program).await;
        advance(Duration::from_secs(1)).await;
    }
    bench.runtime.set_memory_capacity(MIB + MIB / 2);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_not_preloaded(&bench, &unused, "no capacity");
    for (capacity, images) in [(5, 1), (64, 2)] {
        bench.runtime.set_memory_capacity(capacity * MIB);
        advance(Duration::from_secs(60)).await;
        assert_eq!((status(&unused).await, bench.runtime.memory().image_bytes), (210, images * MIB));
        assert_eq!((used.preload_obstacle(), unused.preload_obstacle().is_none()), (None, images == 2));
    }
}

#[tokio::test(start_paused = true)]
async fn an_image_is_replaced_at_its_maximum_age_and_after_a_failed_health_check() {
    let bench = TestRuntime::new();
    let reuse = Some(Reuse { max_age: Some("60s".parse().unwrap()), ..Reuse::default() });
    let program = bench.program_from_wat_with(GUEST, ProgramConfig { reuse, ..config() });
    for (seconds, expected) in [(0, 1), (59, 1), (2, 2), (1, 2)] {
        advance(Duration::from_secs(seconds)).await;
        assert_eq!((status(&program).await, top_levels(&bench)), (210, expected));
    }
    for (seconds, expected) in [(0, 2), (31, 3), (5, 3)] {
        advance(Duration::from_secs(seconds)).await;
        program.health_check_failed();
        assert_eq!((bench.runtime.memory().image_bytes, status(&program).await), (MIB, 210), "the old image serves meanwhile");
        program.preload(0).await;
        assert_eq!((top_levels(&bench), program.preload_obstacle()), (expected, None));
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_new_sandbox_that_crashes_replaces_an_older_image() {
    let crashes_later = "(call $block (call $timer (i64.const 3000000000))) unreachable";
    for (code, expected) in [("unreachable", 2), (crashes_later, 1)] {
        let bench = TestRuntime::new();
        let program = bench.program_from_wat(&guest("HANDLE", code));
        for seconds in [0, 0, 60, 0, 0] {
            advance(Duration::from_secs(seconds)).await;
            assert_eq!(fetch(&program, "/").await.unwrap_err().code(), "E0304");
        }
        assert_eq!(top_levels(&bench), expected, "{code}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_crash_keeps_the_image_if_it_cannot_be_replaced() {
    let bench = TestRuntime::new();
    let program = bench.program_from_wat(&guest("HANDLE", "unreachable"));
    program.preload(0).await;
    bench.runtime.set_memory_capacity(5 * MIB);
    advance(Duration::from_secs(60)).await;
    for _ in 0..4 {
        assert_eq!(fetch(&program, "/").await.unwrap_err().code(), "E0304");
    }
    assert!(bench.lines.of(LogSource::Host).iter().any(|line| line.starts_with("the image was not replaced")));
    assert_eq!((top_levels(&bench), bench.runtime.memory().image_bytes), (2, MIB));
}

#[tokio::test(start_paused = true)]
async fn programs_preload_in_turn_unless_a_request_waits() {
    let bench = TestRuntime::new();
    let cpus = std::thread::available_parallelism().unwrap().get();
    let slow = bench.open(&wat::parse_str(guest("PREPARE", "(call $block (call $timer (i64.const 10000000000)))")).unwrap());
    let programs: Vec<_> = (0..cpus + 2).map(|_| bench.runtime.program(&slow, config()).unwrap()).collect();
    let attempts: Vec<_> = programs.iter().map(|program| program.preload(0)).collect();
    tokio::task::yield_now().await;
    let begun = || programs.iter().filter(|program| program.has_preload_state()).count();
    assert!(begun() <= cpus);
    let waiting = programs.last().unwrap();
    assert!(fetch(waiting, "/").now_or_never().is_none() && waiting.has_preload_state());
    join_all(attempts).await;
    assert_eq!(begun(), cpus + 2);
}

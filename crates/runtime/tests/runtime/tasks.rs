//! Tests tasks: programs of `wasi:cli/run` in both versions of WASI.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use runtime::{LogSource, Program, ProgramConfig, SandboxError, Task};
use storage::{
    Entry, KeyValue, ListQuery, Page, StoreError, StoreFuture,
    command::{Write, Written},
};

use crate::{
    host_access::{HELLO, config_with_egress, server},
    sandbox_reuse::wait_for_live_sandboxes,
    support::{TestRuntime, config, fetch, sample},
};

const GUESTS: [&str; 2] = ["task", "task-p3"];

/// Limits that no stalling machine reaches.
pub fn task_config() -> ProgramConfig {
    ProgramConfig { is_task: true, timeout: Duration::from_secs(600), cpu_time: Duration::from_secs(600), ..config() }
}

pub fn task(script: &str) -> Task {
    let env = [("RUN", "12"), ("INDEX", "7"), ("ATTEMPT", "2")].map(|(name, value)| (format!("SHOAL_JOB_{name}"), value.to_owned()));
    Task {
        output: None,
        ordinal: 0,
        id: "12.7.2".to_owned(),
        env: env.into(),
        args: Some(script.split_whitespace().map(str::to_owned).collect()),
    }
}

async fn wait_for_line(bench: &TestRuntime, start: &str) {
    while !bench.lines.all().iter().any(|line| line.text.starts_with(start)) {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn returns_exit_code() {
    for guest in GUESTS {
        let bench = TestRuntime::new();
        let program = bench.sample_with(guest, task_config());
        program.probe().await.unwrap();
        let cases = [
            ("", 0),
            ("exit 0 panic", 0),
            ("sleep 1 exit 42", 42),
            ("fail-until 2 fail-index 6", 0),
            ("fail-until 3", 1),
            ("fail-index 7", 1),
        ];
        for (script, code) in cases {
            assert_eq!(program.run_task(task(script)).await, Ok(code), "{guest} {script}");
            assert_eq!((bench.live_sandboxes(), program.held_bytes(0)), (0, 0), "{guest} {script}");
        }
        assert_eq!((bench.runtime.metrics().traps, bench.lines.of(LogSource::Host)), (0, vec![]), "an exit is no trap");
    }
}

#[tokio::test]
async fn task_overrides_environment_and_arguments() {
    for guest in GUESTS {
        let bench = TestRuntime::new();
        let env = [("SHOAL_JOB_RUN", "old"), ("SHOAL_JOB_SCHEDULED_AT", "noon")].map(|(name, value)| (name.into(), value.into())).into();
        let program = bench.sample_with(guest, ProgramConfig { env, args: vec!["print".into(), "own".into()], ..task_config() });
        program.run_task(task("print given write unfinished")).await.unwrap();
        program.run_task(Task { args: None, env: Vec::new(), ..task("") }).await.unwrap();
        assert_eq!(
            bench.lines.of(LogSource::Stdout),
            ["given run=12 index=7 attempt=2 scheduled_at=noon", "unfinished", "own run=old index=- attempt=- scheduled_at=noon"]
        );
        assert!(bench.lines.all().iter().all(|line| line.request_id.as_deref() == Some("12.7.2")));
    }
}

#[tokio::test]
async fn failures_name_the_task_and_the_setting() {
    let cases = [
        ("panic", "E0304", "the task trapped", task_config()),
        ("allocate 9", "E0305", "raise `resources.memory` of the Job", ProgramConfig { memory_bytes: 8 << 20, ..task_config() }),
        (
            "spin 600000",
            "E0310",
            "raise `resources.cpuTime` of the Job",
            ProgramConfig { cpu_time: Duration::from_millis(100), ..task_config() },
        ),
        ("sleep 600000", "E0306", "raise `timeout` of the Job", ProgramConfig { timeout: Duration::from_millis(50), ..task_config() }),
    ];
    for (guest, (script, code, words, config)) in GUESTS.into_iter().flat_map(|guest| cases.clone().map(|case| (guest, case))) {
        let bench = TestRuntime::with_background_pool();
        let program = bench.sample_with(guest, config);
        let error = program.run_task(task(&format!("write last {script}"))).await.unwrap_err();
        let said = format!("{}\n{}", bench.lines.of(LogSource::Host).join("\n"), error.task_message());
        assert!(error.code() == code && said.contains(words), "{guest} {script}: {said}");
        assert!(
            !["request", "route", "response", "the component"]
                .iter()
                .any(|word| said.lines().any(|line| !line.starts_with(' ') && line.contains(word))),
            "{said}"
        );
        // A stalling machine may reach the timeout before the first word.
        assert!(code == "E0306" || bench.lines.of(LogSource::Stdout) == ["last"], "{guest} {script}");
        wait_for_live_sandboxes(&bench, 0).await;
    }
}

#[tokio::test]
async fn every_failed_task_has_a_line() {
    let bench = TestRuntime::new();
    let program = bench.sample_with("task", task_config());
    for _ in 0..12 {
        program.run_task(task("panic")).await.unwrap_err();
    }
    assert_eq!(bench.lines.of(LogSource::Host).len(), 12);
}

#[tokio::test]
async fn computing_task_moves_to_background_and_ends_when_dropped() {
    for guest in GUESTS {
        let bench = TestRuntime::with_background_pool();
        let program = bench.sample_with(guest, task_config());
        let moved = async {
            wait_for_line(&bench, "begun").await;
            while bench.runtime.metrics().moved_to_background == 0 {
                tokio::task::yield_now().await;
            }
        };
        tokio::select! {
            ended = program.run_task(task("print begun spin 600000")) => panic!("{guest} ended with {ended:?}"),
            () = moved => {}
        }
        wait_for_live_sandboxes(&bench, 0).await;
    }
}

#[tokio::test]
async fn loop_of_empty_tasks_yields() {
    let bench = TestRuntime::new();
    let program = bench.sample_with("task", task_config());
    let has_run = Arc::new(AtomicBool::new(false));
    let other = Arc::clone(&has_run);
    tokio::spawn(async move { other.store(true, Relaxed) });
    program.run_task(task("")).await.unwrap();
    assert!(has_run.load(Relaxed));
}

#[derive(Default)]
struct Bucket(Mutex<BTreeMap<String, Bytes>>);

impl KeyValue for Bucket {
    fn get(&self, key: String) -> StoreFuture<'_, Option<Entry>> {
        let value = self.0.lock().unwrap().get(&key).cloned();
        Box::pin(async { Ok(value.map(|value| Entry { value, version: 1, expires_at: None })) })
    }

    fn list(&self, _: ListQuery, _: Duration) -> StoreFuture<'_, Page> {
        Box::pin(async { Err(StoreError::Invalid("it lists nothing".to_owned())) })
    }

    fn write(&self, writes: Vec<Write>) -> StoreFuture<'_, Vec<Written>> {
        let [Write::Set { key, value, .. }] = &writes[..] else { panic!("{writes:?}") };
        self.0.lock().unwrap().insert(key.clone(), value.clone());
        Box::pin(async { Ok(vec![Written::Set { version: 1, created: true }]) })
    }
}

#[tokio::test]
async fn reaches_stores_and_allowed_hosts() {
    for guest in GUESTS {
        let (address, _requests) = server(HELLO).await;
        let bench = TestRuntime::new();
        let bucket = Arc::new(Bucket::default());
        let buckets = [("data".parse().unwrap(), Arc::clone(&bucket) as Arc<dyn KeyValue>)].into();
        let egress = config_with_egress(&[format!("http://{address}")]).egress;
        let program = bench.sample_with(guest, ProgramConfig { buckets, egress, ..task_config() });
        let record = async {
            wait_for_line(&bench, "waits").await;
            program.run_task(task("record data")).await
        };
        let waiting = program.run_task(task(&format!("print waits wait-for data 12/7 get http://{address}/")));
        assert_eq!(tokio::join!(waiting, record), (Ok(0), Ok(0)), "{:?}", bench.lines.all());
        assert_eq!(bucket.0.lock().unwrap()["12/7"], "2");
        assert_eq!(bench.lines.of(LogSource::Stdout)[1], "200 hello");
        let denied = bench.sample_with(guest, task_config()).run_task(task(&format!("get http://{address}/"))).await;
        assert!(denied == Ok(1) && bench.lines.of(LogSource::Host)[0].starts_with("E0313"), "{denied:?}");
    }
}

#[tokio::test]
async fn programs_run_tasks_or_answer_requests() {
    let bench = TestRuntime::new();
    let program = |name, config| -> Result<Arc<Program>, _> { bench.runtime.program(&bench.open(&sample(name)), config) };
    let error = program("lean", task_config()).err().unwrap();
    assert!(error.code() == "E0205" && error.to_string().contains("`wasi:cli/run`"), "{error}");
    let error = program("task", config()).err().unwrap();
    assert!(error.code() == "E0205" && error.to_string().contains("use `listen` or `kind: Job`"), "{error}");
    assert!(matches!(bench.sample("lean").run_task(task("")).await, Err(SandboxError::Start { .. })));
    for guest in GUESTS {
        assert!(matches!(fetch(&bench.sample_with(guest, task_config()), "/").await, Err(SandboxError::BadRequest { .. })));
    }
}

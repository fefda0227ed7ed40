//! Tests how computing guests share the processors. It compares processor time, so a stalling machine changes nothing.

use std::{sync::Arc, time::Duration};

use model::quantity::CpuMillis;
use runtime::{ComponentMetrics, ProgramConfig, RequestContext, Settings, Task};
use tokio::task::JoinSet;

use crate::{
    support::{TestRuntime, get, request_context, settings},
    tasks::{task, task_config},
};

/// Endless guests on `instances` instances with `resources.cpu` of `cpu_millis`.
#[derive(Debug, Clone, Copy)]
struct Load {
    is_task: bool,
    cpu_millis: u32,
    instances: u32,
}

fn start(bench: &TestRuntime, load: Load, guests: u32, running: &mut JoinSet<()>) -> Arc<ComponentMetrics> {
    let config = ProgramConfig { is_task: load.is_task, cpu: CpuMillis(load.cpu_millis), instance_memory_bytes: 4 << 30, ..task_config() };
    let metrics = Arc::clone(&config.metrics);
    let program = bench.sample_with(if load.is_task { "task" } else { "spin" }, config);
    for ordinal in (0..guests).map(|guest| guest % load.instances) {
        let program = Arc::clone(&program);
        running.spawn(async move {
            match load.is_task {
                true => drop(program.run_task(Task { ordinal, ..task("spin 600000") }).await),
                false => drop(program.handle(get("/"), RequestContext { ordinal, ..request_context("request-1") }).await),
            }
        });
    }
    metrics
}

/// The second load gets `expected` times the processor time of the first.
async fn check(loads: [Load; 2], expected: f64) {
    let processors = u32::try_from(std::thread::available_parallelism().unwrap().get()).unwrap();
    let guests = 3 * processors;
    let bench = TestRuntime::with_settings(Settings { background_pool: true, slots: 2 * guests, ..settings() });
    let mut running = JoinSet::new();
    let metrics = loads.map(|load| start(&bench, load, guests, &mut running));
    let used = || metrics.each_ref().map(|metrics| metrics.read().cpu_nanos);
    let mut poll = tokio::time::interval(Duration::from_millis(5));
    while bench.runtime.metrics().moved_to_background < u64::from(2 * guests) || used().iter().sum::<u64>() < 50_000_000 {
        poll.tick().await;
    }
    // A turn that began before or ends after the measurement counts less and less.
    let before = used();
    loop {
        poll.tick().await;
        let [first, second] = [0, 1].map(|index| (used()[index] - before[index]) as f64 / 1e9);
        if first + second > 0.1 && (second / first / expected - 1.0).abs() < 0.15 {
            return;
        }
        assert!(first + second < f64::from(processors), "{loads:?} got {first} and {second} s");
    }
}

#[tokio::test]
async fn divides_processors_by_cpu_and_instances() {
    let service = |cpu_millis, instances| Load { is_task: false, cpu_millis, instances };
    let job = |cpu_millis, instances| Load { is_task: true, cpu_millis, instances };
    check([service(25, 1), job(75, 1)], 3.0).await;
    check([service(100, 1), service(100, 3)], 3.0).await;
    check([service(100, 1), job(100, 3)], 1.0).await;
}

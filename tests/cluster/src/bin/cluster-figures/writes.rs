//! Throughput of small writes, writes per flush, and processor time per write. Owns the clients and the counters outside the product; must never rely
//! on the product's own metrics.

use std::{
    fs::File,
    io::{Read, Write},
    path::Path,
    process::{Child, Command, Stdio},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use cluster_tests::{
    cluster::Cluster,
    session::{Put, Session, WriteResult},
};
use rustix::process::{Pid, Signal};
use tokio::task::JoinSet;

use crate::{Table, millis, percentile};

/// Number of concurrent clients.
const CLIENTS: u32 = 64;

/// Number of Configs.
const CONFIGS: u64 = 1_024;

/// Size of a value.
const VALUE_BYTES: usize = 256;

/// Timeout of one write.
const WRITE_TIMEOUT: Duration = Duration::from_secs(20);

/// Time for counting the file system's flushes, and for warming up the clients.
const WARM_UP: Duration = Duration::from_secs(2);

/// System calls that flush to disk.
const FLUSHES: &str = "syscalls:sys_enter_fdatasync,syscalls:sys_enter_fsync";

pub async fn measure(span: Duration) -> Table {
    let cluster = Cluster::with_fast_elections(3).await;
    cluster.until_all_answer().await;
    let leader = cluster.leader().await;
    let flushes = flushes_per_second(&cluster.nodes[leader].data()).expect("the data directory takes a file");
    let apis = cluster.apis();
    let mut rows = Vec::new();
    let mut values = 1;
    for (what, servers) in [("the leader", vec![apis[leader].clone()]), ("all three servers in turn", apis.clone())] {
        let pid = cluster.nodes[leader].child("control-plane").expect("the control plane runs");
        let run = Run::start(&servers, values);
        tokio::time::sleep(WARM_UP).await;
        let figures = run.measure(pid, span).await;
        values = run.finish().await;
        assert_eq!(cluster.leader().await, leader, "leadership moved while it was measured: run it again");
        let mut spans = figures.spans;
        rows.push(vec![
            what.to_owned(),
            format!("{:.0}", figures.written as f64 / figures.took.as_secs_f64()),
            format!("{:.1}", percentile(&mut spans, 50)),
            format!("{:.1}", percentile(&mut spans, 99)),
            format!("{flushes:.0}"),
            figures
                .flushes
                .map_or_else(|| "perf is missing".to_owned(), |count| format!("{:.1}", figures.written as f64 / count.max(1) as f64)),
            format!("{:.0}", figures.cpu_micros / figures.written.max(1) as f64),
            figures.failed.to_string(),
        ]);
    }
    cluster.stop().await;
    Table {
        title: "Small writes to a cluster",
        how: format!(
            "three servers on one disk; {CLIENTS} keep-alive clients write Configs of {VALUE_BYTES} bytes for {} s. `fsync/s alone` is the rate of \
             the file system, measured just before with appends of {VALUE_BYTES} bytes and fdatasync. Flushes and processor time are those of \
             the leader's control plane",
            span.as_secs()
        ),
        head: &["requests go to", "commands/s", "p50 ms", "p99 ms", "fsync/s alone", "commands per fsync", "CPU µs per command", "failed"],
        rows,
    }
}

/// Running clients.
struct Run {
    counts: Arc<Counts>,
    clients: JoinSet<()>,
}

#[derive(Default)]
struct Counts {
    stop: AtomicBool,
    counting: AtomicBool,
    values: AtomicU64,
    written: AtomicU64,
    failed: AtomicU64,
    spans: Mutex<Vec<f64>>,
}

/// Figures of one measurement.
struct Figures {
    took: Duration,
    written: u64,
    failed: u64,
    /// Latency of each write in milliseconds.
    spans: Vec<f64>,
    flushes: Option<u64>,
    cpu_micros: f64,
}

impl Run {
    fn start(servers: &[String], first: u64) -> Self {
        let counts = Arc::new(Counts { values: AtomicU64::new(first), ..Counts::default() });
        let mut clients = JoinSet::new();
        for number in 0..CLIENTS {
            let session = Session::new(&servers[number as usize % servers.len()]);
            clients.spawn(client(session, counts.clone()));
        }
        Self { counts, clients }
    }

    async fn measure(&self, leader: Pid, span: Duration) -> Figures {
        let counter = FlushCounter::start(leader);
        // Time for `perf` to attach.
        tokio::time::sleep(WARM_UP / 4).await;
        let start = Instant::now();
        let cpu = cpu_micros(leader);
        self.counts.counting.store(true, Relaxed);
        tokio::time::sleep(span).await;
        self.counts.counting.store(false, Relaxed);
        let took = start.elapsed();
        let cpu_micros = cpu_micros(leader) - cpu;
        let (flushes, counted) = counter.map_or((None, took), |counter| counter.finish());
        // `perf` ran a little longer than the writes were counted.
        let flushes = flushes.map(|count| (count as f64 * took.as_secs_f64() / counted.as_secs_f64()) as u64);
        let spans = std::mem::take(&mut *self.counts.spans.lock().expect("the lock is not poisoned"));
        Figures { took, written: self.counts.written.load(Relaxed), failed: self.counts.failed.load(Relaxed), spans, flushes, cpu_micros }
    }

    /// Stops the clients and returns the next unused value.
    async fn finish(mut self) -> u64 {
        self.counts.stop.store(true, Relaxed);
        while let Some(ended) = self.clients.join_next().await {
            ended.expect("a client never panics");
        }
        self.counts.values.load(Relaxed)
    }
}

async fn client(mut session: Session, counts: Arc<Counts>) {
    while !counts.stop.load(Relaxed) {
        let value = counts.values.fetch_add(1, Relaxed);
        let name = format!("figure-{}", value % CONFIGS);
        let key = format!("figure-{value}");
        let start = Instant::now();
        let written = session.put(Put { name: &name, value, bytes: VALUE_BYTES, expect: None, key: &key }, WRITE_TIMEOUT).await;
        if !counts.counting.load(Relaxed) {
            continue;
        }
        if matches!(written, WriteResult::Committed(_)) {
            counts.written.fetch_add(1, Relaxed);
            counts.spans.lock().expect("the lock is not poisoned").push(millis(start.elapsed()));
        } else {
            eprintln!("a write failed: {written:?}");
            counts.failed.fetch_add(1, Relaxed);
        }
    }
}

/// Flushes of small appends per second on the file system of `directory` without other writes.
fn flushes_per_second(directory: &Path) -> std::io::Result<f64> {
    let path = directory.join("flushes");
    let mut file = File::create(&path)?;
    let start = Instant::now();
    let mut count = 0u32;
    while start.elapsed() < WARM_UP {
        file.write_all(&[7; VALUE_BYTES])?;
        file.sync_data()?;
        count += 1;
    }
    let rate = f64::from(count) / start.elapsed().as_secs_f64();
    std::fs::remove_file(path)?;
    Ok(rate)
}

/// User and system time of one process.
pub fn cpu_micros(pid: Pid) -> f64 {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero())).expect("the process runs");
    let fields: Vec<&str> = stat.rsplit_once(") ").expect("a process has a name").1.split(' ').collect();
    let ticks: f64 = [11, 12].iter().filter_map(|field| fields.get(*field)?.parse::<f64>().ok()).sum();
    ticks * 1e6 / ticks_per_second()
}

/// Clock ticks per second of the kernel's counters.
fn ticks_per_second() -> f64 {
    let output = Command::new("getconf").arg("CLK_TCK").output().expect("getconf runs");
    String::from_utf8_lossy(&output.stdout).trim().parse().expect("a number")
}

/// Counts the flushes of one process with `perf`.
struct FlushCounter {
    perf: Child,
    start: Instant,
}

impl FlushCounter {
    /// `None` without `perf`.
    fn start(pid: Pid) -> Option<Self> {
        let mut command = Command::new("perf");
        command.args(["stat", "-x,", "-e", FLUSHES, "-p", &pid.as_raw_nonzero().to_string()]);
        let perf = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().ok()?;
        Some(Self { perf, start: Instant::now() })
    }

    /// The number of flushes, `None` if `perf` failed, and the time they were counted.
    fn finish(mut self) -> (Option<u64>, Duration) {
        let took = self.start.elapsed();
        let ended = rustix::process::kill_process(Pid::from_child(&self.perf), Signal::INT);
        let mut text = String::new();
        let read = self.perf.stderr.take().and_then(|mut stderr| stderr.read_to_string(&mut text).ok());
        let _ = self.perf.wait();
        let counts: Vec<u64> =
            text.lines().filter(|line| line.contains("sys_enter")).filter_map(|line| line.split(',').next()?.parse().ok()).collect();
        (read.and(ended.ok()).filter(|()| !counts.is_empty()).map(|()| counts.iter().sum()), took)
    }
}

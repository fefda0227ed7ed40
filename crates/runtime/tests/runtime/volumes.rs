//! Programs with a Volume: files through WASI, the gate on every output channel, and one sandbox at a time.

use std::{
    sync::{Arc, Mutex},
    task::Poll,
    time::Duration,
};

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use model::{
    app::{Reuse, ReuseMode},
    id::Timestamp,
};
use runtime::{LogRecord, LogSource, Program, ProgramConfig, SandboxError, SharedVolume, Task, TaskOutput, VolumeMounts};
use storage::{
    Entry, KeyValue, ListQuery, Page, Storage, StoreFuture,
    command::{Batch, BucketSettings, Command, Operation, Session, Write, Written},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpListener,
    sync::{mpsc, watch},
};
use volume::{Grant, Limits, Volume};

use crate::{
    host_access::config_with_egress,
    sandbox_reuse::reuse_with_mode,
    support::{TestRuntime, config, fetch, get, next, request_context},
    tasks::{task, task_config},
};

const MAX_BYTES: u64 = 8 << 20;

/// A bucket whose writes can be held.
#[derive(Default)]
struct Bucket {
    storage: Mutex<Storage>,
    is_held: watch::Sender<bool>,
    /// The writes that have arrived, including held writes.
    writes: watch::Sender<u64>,
}

/// Reports each output that reaches it.
struct Receiver(mpsc::UnboundedSender<()>);

impl KeyValue for Bucket {
    fn get(&self, key: String) -> StoreFuture<'_, Option<Entry>> {
        Box::pin(async move { Ok(self.storage.lock().unwrap().get(1, &key, Timestamp(0))) })
    }

    fn list(&self, query: ListQuery, _: Duration) -> StoreFuture<'_, Page> {
        Box::pin(async move { self.storage.lock().unwrap().list(1, &query, Timestamp(0)) })
    }

    fn write(&self, writes: Vec<Write>) -> StoreFuture<'_, Vec<Written>> {
        Box::pin(async move {
            self.writes.send_modify(|count| *count += 1);
            let session = Session { id: [0; 16], sequence: *self.writes.borrow() };
            self.is_held.subscribe().wait_for(|is_held| !is_held).await.unwrap();
            let write = Operation::Write { bucket: BucketSettings { id: 1, ttl_ms: None, max_bytes: MAX_BYTES }, writes };
            let command = Command::BatchV2 { at: Timestamp(0), batch: Batch { session, operations: vec![(0, write)] } };
            self.storage.lock().unwrap().apply(&command).remove(0).1.into_result()
        })
    }
}

impl TaskOutput for Receiver {
    fn write(&self, _: LogRecord, _: &[u8], _: bool) {
        self.0.send(()).unwrap();
    }

    fn has_room(&self) -> bool {
        true
    }

    fn waited(&self) -> Duration {
        Duration::ZERO
    }
}

impl Bucket {
    async fn attach(self: &Arc<Self>, number: u64) -> Option<VolumeMounts> {
        let grant = Grant { number, max_bytes: MAX_BYTES, is_initialized: number > 1 };
        let volume = Volume::attach(self.clone(), grant, Limits::default()).await.unwrap();
        volume.root().create_directory("data").await.ok();
        volume.commit().await.unwrap();
        let shared = SharedVolume::new("files".parse().unwrap(), volume);
        Some(VolumeMounts { shared, paths: [("data".parse().unwrap(), "/data".to_owned())].into() })
    }

    /// Runs `work`, which changes a file and then sends output. Ungated output would arrive long before a commit that nothing waits for.
    async fn check_gate(&self, channel: &str, outputs: &mut mpsc::UnboundedReceiver<()>, work: impl Future) {
        self.is_held.send_replace(true);
        let mut writes = self.writes.subscribe();
        let release = async {
            writes.changed().await.unwrap();
            assert!(outputs.is_empty(), "{channel} was not held");
            self.is_held.send_replace(false);
            outputs.recv().await.unwrap();
        };
        tokio::join!(work, release);
    }
}

async fn call(program: &Arc<Program>, method: &str, path: &str, body: &[u8]) -> Result<(u16, Bytes), SandboxError> {
    let request = http::Request::builder().method(method).uri(path).header("host", "files.localhost");
    let response = program.handle(request.body(Full::new(Bytes::copy_from_slice(body))).unwrap(), request_context("request-1")).await?;
    Ok((response.status().as_u16(), response.into_body().collect().await?.to_bytes()))
}

/// Reports each connection that has sent the word `output`, and answers it. Returns its port.
async fn server(outputs: mpsc::UnboundedSender<()>) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut received = Vec::new();
            while !received.windows(6).any(|word| word == b"output") {
                assert!(stream.read_buf(&mut received).await.unwrap() > 0, "the output was cut");
            }
            outputs.send(()).unwrap();
            let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n").await;
            tokio::spawn(async move { stream.read_to_end(&mut received).await });
        }
    });
    port
}

#[tokio::test]
async fn a_response_at_the_gate_makes_room_for_the_next_request() {
    let (bench, bucket) = (TestRuntime::new(), Arc::<Bucket>::default());
    let settings = ProgramConfig { volume: bucket.attach(1).await, ..config() };
    let (instances, metrics) = (Arc::clone(&settings.instances), Arc::clone(&settings.metrics));
    let program = bench.sample_with("files", settings);
    let room = instances.room(0, metrics).unwrap();
    bucket.is_held.send_replace(true);
    let release = async {
        std::future::poll_fn(|context| {
            room.wake_on_growth(context.waker());
            if room.requests_max() == 3 { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        bucket.is_held.send_replace(false);
    };
    let (first, second, ()) = tokio::join!(call(&program, "POST", "/log", b"a"), call(&program, "POST", "/log", b"b"), release);
    assert_eq!((first.unwrap().0, second.unwrap().0, room.requests_max()), (200, 200, 1));
}

#[tokio::test]
async fn a_sandbox_removes_the_remains_of_an_interrupted_upload() {
    let (bench, bucket) = (TestRuntime::new(), Arc::<Bucket>::default());
    let mounts = bucket.attach(1).await.unwrap();
    let root = mounts.shared.volume().root();
    for path in [".import", ".import/new"] {
        root.create_directory(path).await.unwrap();
    }
    root.open(".import/new/file", volume::OpenOptions { create: true, ..Default::default() }).await.unwrap();
    let program = bench.sample_with("files", ProgramConfig { volume: Some(mounts), ..config() });
    assert_eq!(call(&program, "POST", "/log", b"a").await.unwrap().0, 200);
    assert_eq!(root.entry_after("").unwrap().unwrap().name, "data");
}

/// The `files` of the sample `files`.
fn packaged() -> tempfile::TempDir {
    let root = tempfile::tempdir().unwrap();
    std::fs::create_dir_all(root.path().join("data/deep/empty")).unwrap();
    for (name, content) in [("page", &b"page"[..]), ("deep/log", b"one "), ("places", b"SQLite format 3\0"), ("large", &vec![1; 9 << 20])] {
        std::fs::write(root.path().join("data").join(name), content).unwrap();
    }
    root
}

#[tokio::test]
async fn files_stay_visible_below_a_mount_and_their_changes_go_to_the_volume() {
    let (bench, bucket, files) = (TestRuntime::new(), Arc::<Bucket>::default(), packaged());
    let start = async |grant| {
        let volume = bucket.attach(grant).await;
        let stored = volume.as_ref().unwrap().shared.volume().clone();
        (bench.sample_with("files", ProgramConfig { volume, files: Some(files.path().to_owned()), ..config() }), stored)
    };
    let check = async |program: &Arc<Program>, steps: &[(&str, &str, &str, &str)]| {
        for (method, path, body, expected) in steps {
            let (status, answer) = call(program, method, path, body.as_bytes()).await.unwrap();
            let answer = format!("{status} {}", String::from_utf8_lossy(&answer));
            assert!(answer == *expected || status != 200 && answer.starts_with(expected), "{method} {path}: {answer}");
        }
    };
    let (program, stored) = start(1).await;
    let top = ("GET", "/", "", "200 deep\nlarge\npage\nplaces\n");
    let unchanged = [
        top,
        ("GET", "/deep/../page", "", "200 page"),
        ("GET", "/deep/empty", "", "200 "),
        ("GET", "/missing", "", "404"),
        ("GET", "/../data/page", "", "400"),
        ("DELETE", "/page", "", "400 Read-only"),
        ("DELETE", "/deep", "", "400 Read-only"),
        ("PUT", "/deep", "", "400 Is a directory"),
        ("POST", "/large", "more than fits", "507"),
    ];
    check(&program, &unchanged).await;
    assert_eq!(stored.usage().unwrap().inodes, 1, "the Volume has only the mount");
    check(&program, &[("POST", "/deep/log", "two", "200 "), ("PUT", "/page", "new", "200 "), ("PUT", "/deep/empty/a/b", "b", "200 ")])
        .await;
    let kept = [
        top,
        ("GET", "/deep", "", "200 empty\nlog\n"),
        ("GET", "/deep/log", "", "200 one two"),
        ("GET", "/page", "", "200 new"),
        ("DELETE", "/page", "", "400 Read-only"),
        ("GET", "/deep/empty/a/b", "", "200 b"),
        ("DELETE", "/deep/empty/a", "", "200 "),
    ];
    check(&start(2).await.0, &kept).await;
    assert!(!bench.lines.of(LogSource::Host).concat().contains("E0320"));
}

#[tokio::test]
async fn a_write_outside_the_mounts_is_logged_once_for_each_path() {
    let (bench, files) = (TestRuntime::new(), packaged());
    let reuse = Some(Reuse { sandboxes: Some(1), max_requests: 0, ..reuse_with_mode(ReuseMode::Serial) });
    let program = bench.sample_with("files", ProgramConfig { files: Some(files.path().to_owned()), reuse, ..config() });
    for (method, path) in
        [("POST", "/deep/../page"), ("POST", "/page"), ("POST", "/places"), ("DELETE", "/large"), ("PUT", "/a"), ("PUT", "/b/c")]
    {
        assert_eq!(call(&program, method, path, b"").await.unwrap().0, 400, "{method} {path}");
    }
    let line = |name| format!("E0320: a write to /data/{name} denied: the path is read-only; to keep files there, mount a Volume");
    assert_eq!(bench.lines.of(LogSource::Host), ["page", ".upload", "b"].map(line));
}

#[tokio::test]
async fn sqlite_keeps_its_temporary_files_in_the_volume_unless_the_manifest_says_otherwise() {
    let bench = TestRuntime::new();
    for (own, expected) in [(None, "/data"), (Some("/data/sorts"), "/data/sorts")] {
        let env = own.map(|path| ("SQLITE_TMPDIR".to_owned(), path.to_owned())).into_iter().collect();
        let program = bench.sample_with("reader", ProgramConfig { volume: Arc::<Bucket>::default().attach(1).await, env, ..config() });
        assert_eq!(fetch(&program, "/?env=SQLITE_TMPDIR").await.unwrap().1, expected);
    }
}

#[tokio::test]
async fn a_slow_client_does_not_keep_the_only_sandbox() {
    let (bench, bucket) = (TestRuntime::new(), Arc::<Bucket>::default());
    let program = bench.sample_with("files", ProgramConfig { volume: bucket.attach(1).await, ..config() });
    let large: Vec<u8> = (0..3_000_001_u32).map(|index| (index % 251) as u8).collect();
    let head = |method| http::Request::builder().method(method).uri("/large").header("host", "files.localhost");

    let (frames, mut sent) = mpsc::channel::<Result<_, std::convert::Infallible>>(1);
    let body = http_body_util::StreamBody::new(futures_util::stream::poll_fn(move |context| sent.poll_recv(context)));
    let upload =
        tokio::spawn(program.handle(head("PUT").header("content-length", large.len()).body(body).unwrap(), request_context("upload")));
    for part in large.chunks(1 << 20) {
        frames.send(Ok(http_body::Frame::data(Bytes::copy_from_slice(part)))).await.unwrap();
        assert_eq!(call(&program, "POST", "/log", b"meanwhile").await.unwrap().0, 200);
    }
    drop(frames);
    assert_eq!(upload.await.unwrap().unwrap().status(), 200);

    let unread = program.handle(head("GET").body(Full::<Bytes>::default()).unwrap(), request_context("download")).await.unwrap();
    assert_eq!(call(&program, "POST", "/log", b"meanwhile").await.unwrap().0, 200);
    assert!(unread.into_body().collect().await.unwrap().to_bytes() == large);
}

#[tokio::test]
async fn the_next_owner_reads_what_was_acknowledged_and_the_replaced_owner_cannot_answer() {
    let (bench, bucket) = (TestRuntime::new(), Arc::<Bucket>::default());
    let old = bench.sample_with("files", ProgramConfig { volume: bucket.attach(1).await, ..config() });
    let large: Vec<u8> = (0..3_000_001_u32).map(|index| (index % 251) as u8).collect();
    for (method, path, body, status) in [
        ("PUT", "/media/large", &large[..], 200),
        ("POST", "/log", b"one ", 200),
        ("POST", "/log", b"two", 200),
        ("PUT", "/gone/deep/file", b"x", 200),
        ("DELETE", "/gone", b"", 200),
        ("GET", "/gone", b"", 404),
        ("GET", "/../file", b"", 400),
    ] {
        assert_eq!(call(&old, method, path, body).await.unwrap().0, status, "{method} {path}");
    }
    let new = bench.sample_with("files", ProgramConfig { volume: bucket.attach(2).await, ..config() });
    assert_eq!(fetch(&new, "/").await, Ok((200, "log\nmedia\n".to_owned())));
    assert_eq!(fetch(&new, "/log").await, Ok((200, "one two".to_owned())));
    assert!(call(&new, "GET", "/media/large", b"").await.unwrap().1 == large);

    assert!(matches!(fetch(&old, "/log").await, Err(SandboxError::VolumeLost { has_begun: true, .. })));
    assert!(matches!(call(&old, "POST", "/log", b"late").await, Err(SandboxError::VolumeLost { has_begun: false, .. })));
    assert_eq!(fetch(&new, "/log").await, Ok((200, "one two".to_owned())));
}

#[tokio::test]
async fn a_full_volume_gives_enospc_and_logs_the_remedy() {
    let (bench, bucket) = (TestRuntime::new(), Arc::<Bucket>::default());
    let program = bench.sample_with("files", ProgramConfig { volume: bucket.attach(1).await, ..config() });
    assert_eq!(call(&program, "PUT", "/first", &vec![1; 5 << 20]).await.unwrap().0, 200);
    assert_eq!(call(&program, "PUT", "/second", &vec![2; 5 << 20]).await.unwrap().0, 507);
    assert!(bench.lines.of(LogSource::Host).concat().contains("the Volume `files` is full"));
    assert_eq!(fetch(&program, "/").await, Ok((200, "first\n".to_owned())));
}

#[tokio::test]
async fn every_channel_is_silent_until_the_commit() {
    let (bench, bucket, linked) = (TestRuntime::new(), Arc::<Bucket>::default(), Arc::<Bucket>::default());
    let (sender, mut outputs) = mpsc::unbounded_channel();
    let port = server(sender.clone()).await;
    let rules = ["http", "tcp"].map(|scheme| format!("{scheme}://127.0.0.1:{port}"));
    let (volume, buckets) = (bucket.attach(1).await, [("default".parse().unwrap(), linked.clone() as _)].into());
    let program = bench.sample_with("outputs", ProgramConfig { volume: volume.clone(), buckets, ..config_with_egress(&rules) });
    for channel in ["response", "response-body", "request", "request-body", "tcp-02", "tcp-03", "store"] {
        let request = async {
            let response = program.handle(get(&format!("/{channel}/{port}")), request_context("request-1")).await.unwrap();
            (channel == "response").then(|| sender.send(()));
            response.into_body().collect().await.unwrap();
            (channel == "response-body").then(|| sender.send(()));
        };
        let store = async {
            if channel == "store" {
                linked.writes.subscribe().wait_for(|writes| *writes > 0).await.unwrap();
                sender.send(()).unwrap();
            }
        };
        bucket.check_gate(channel, &mut outputs, async { tokio::join!(request, store) }).await;
    }
    program.retire();

    let job = bench.sample_with("task", ProgramConfig { volume, ..task_config() });
    let line = Task { output: Some(Arc::new(Receiver(sender.clone()))), ..task("append /data/file x print output") };
    bucket.check_gate("a line of a task", &mut outputs, async { job.run_task(line).await.unwrap() }).await;
    let result = async {
        job.run_task(task("append /data/file x")).await.unwrap();
        sender.send(()).unwrap();
    };
    bucket.check_gate("the result of a task", &mut outputs, result).await;
}

#[tokio::test]
async fn serial_requests_have_one_sandbox_and_share_commits() {
    let (bench, bucket) = (TestRuntime::new(), Arc::<Bucket>::default());
    let volume = bucket.attach(1).await;
    let usage = || volume.as_ref().unwrap().shared.volume().usage().unwrap();
    let program = bench.sample_with("files", ProgramConfig { volume: volume.clone(), queue_wait: Duration::from_secs(600), ..config() });
    bucket.is_held.send_replace(true);
    let writes_before = *bucket.writes.borrow();
    let paths: Vec<_> = (0..20).map(|number| format!("/{number}")).collect();
    let requests = futures_util::future::join_all(paths.iter().map(|path| call(&program, "POST", path, b"x")));
    let release = async {
        while usage().inodes <= 20 {
            assert!(bench.live_sandboxes() <= 1);
            tokio::task::yield_now().await;
        }
        bucket.is_held.send_replace(false);
    };
    let (answers, ()) = tokio::join!(requests, release);
    assert!(answers.iter().all(|answer| matches!(answer, Ok((200, _)))), "{answers:?}");
    assert!(*bucket.writes.borrow() - writes_before <= 3);
}

#[tokio::test]
async fn a_reloaded_program_takes_the_volume_from_an_endless_response() {
    let (bench, bucket) = (TestRuntime::new(), Arc::<Bucket>::default());
    let config = ProgramConfig { volume: bucket.attach(1).await, ..config() };
    let (old, new) = (bench.sample_with("outputs", config.clone()), bench.sample_with("outputs", config));
    let mut endless = old.handle(get("/endless/0"), request_context("request-1")).await.unwrap().into_body();
    new.probe().await.unwrap();
    assert!(matches!(next(&mut endless).await, Some(Ok(_))), "a probe does not need the Volume");
    old.retire();
    let read = async { while let Some(Ok(_)) = next(&mut endless).await {} };
    let (answer, ()) = tokio::join!(fetch(&new, "/response/0"), read);
    assert_eq!(answer.unwrap().0, 200);
    assert!(bench.lines.of(LogSource::Host).concat().contains("its successor needs the Volume"));
}

#[tokio::test]
async fn an_expired_sandbox_gives_the_volume_up_despite_an_endless_response() {
    let (bench, bucket) = (TestRuntime::new(), Arc::<Bucket>::default());
    let (reuse, queue_wait) = (Some(Reuse { max_requests: 1, ..Reuse::default() }), Duration::from_secs(20));
    let program = bench.sample_with("outputs", ProgramConfig { volume: bucket.attach(1).await, reuse, queue_wait, ..config() });
    let mut endless = program.handle(get("/endless/0"), request_context("request-1")).await.unwrap().into_body();
    let read = async { while let Some(Ok(_)) = next(&mut endless).await {} };
    let (answer, ()) = tokio::join!(fetch(&program, "/response/0"), read);
    assert_eq!(answer.unwrap().0, 200);
    assert!(bench.lines.of(LogSource::Host).concat().contains("the next sandbox needs the Volume"));
}

#[tokio::test]
async fn a_listening_program_answers_after_its_commit_and_commits_its_shutdown() {
    let (bench, bucket) = (TestRuntime::new(), Arc::<Bucket>::default());
    let start = async |grant| {
        bench.sample_with("listener", ProgramConfig { volume: bucket.attach(grant).await, ..crate::listening::listening("serial") })
    };
    let program = start(1).await;
    assert_eq!(call(&program, "GET", "/", b"").await.unwrap().0, 200);
    let (answered, mut outputs) = mpsc::unbounded_channel();
    let write = async {
        assert_eq!(call(&program, "PUT", "/write/note", b"text").await.unwrap().0, 200);
        answered.send(()).unwrap();
    };
    bucket.check_gate("the response", &mut outputs, write).await;
    program.stop_instance(0).await;
    let successor = start(2).await;
    assert_eq!(call(&successor, "GET", "/read/note", b"").await.unwrap().1, "text");
    assert_eq!(call(&successor, "GET", "/read/stopped", b"").await.unwrap().1, "stopped");
}

#[tokio::test]
async fn a_listening_program_that_ignores_its_end_leaves_its_volume_before_requests_give_up() {
    let (bench, bucket, queue_wait) = (TestRuntime::new(), Arc::<Bucket>::default(), std::time::Duration::from_secs(6));
    let config = ProgramConfig { volume: bucket.attach(1).await, queue_wait, ..crate::listening::listening("stubborn") };
    let program = bench.sample_with("listener", config);
    assert_eq!(call(&program, "GET", "/", b"").await.unwrap().0, 200);
    tokio::time::pause();
    tokio::time::timeout(queue_wait, program.stop_instance(0)).await.expect("it is stopped in time");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cache_grows_into_spare_memory_of_the_node_and_gives_it_back() {
    const MIB: u64 = 1 << 20;
    let (bench, bucket) = (TestRuntime::new(), Arc::<Bucket>::default());
    let grant = Grant { number: 1, max_bytes: MAX_BYTES, is_initialized: false };
    let volume = Volume::attach(bucket, grant, Limits { cache_blocks: 16, ..Limits::default() }).await.unwrap();
    bench.runtime.set_memory_capacity(16 * MIB);
    bench.runtime.lend_memory(&volume);
    let file = volume.root().open("large", volume::OpenOptions { create: true, ..Default::default() }).await.unwrap();
    file.write_all(volume::Position::End, &vec![7; 6 << 20]).await.unwrap();
    volume.commit().await.unwrap();
    assert_eq!(file.read(0, 1).await.unwrap(), [7]);
    assert_eq!(bench.runtime.memory().held_bytes, 4 * MIB);
    assert!((4 * MIB..5 * MIB).contains(&volume.usage().unwrap().cached_bytes));

    bench.runtime.set_memory_capacity(MIB);
    while bench.runtime.memory().held_bytes > 0 {
        tokio::task::yield_now().await;
    }
    assert!(volume.usage().unwrap().cached_bytes < MIB);
    assert_eq!(file.read(3 * MIB, 1).await.unwrap(), [7]);
}

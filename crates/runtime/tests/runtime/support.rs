//! Starts a runtime with few slots, compiles guests and captures their log lines.

use std::{
    collections::BTreeMap,
    fs,
    path::PathBuf,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use http_body::Body;
use http_body_util::{BodyExt, Empty};
use model::{
    egress::Egress,
    id::{Digest, RevisionNumber},
};
use runtime::{
    Code, Deadline, LogRecord, LogSink, LogSource, Program, ProgramConfig, Purpose, RequestContext, ResponseBody, Runtime, SandboxError,
    Scheme, Settings, TimeoutSetting,
    code_store::CodeStore,
    compile::{Threads, compile, compile_module},
};

/// Enough for every test, and few enough to exhaust.
pub const SLOTS: u32 = 4;

/// Longer than any guest needs, and short enough for a test.
pub const AFTER_RESPONSE: Duration = Duration::from_millis(300);

/// A runtime with captured log lines.
pub struct TestRuntime {
    pub runtime: Runtime,
    pub lines: Arc<CapturedRecords>,
}

#[derive(Default)]
pub struct CapturedRecords(Mutex<Vec<LogRecord>>);

impl LogSink for CapturedRecords {
    fn write(&self, line: LogRecord) {
        self.0.lock().unwrap().push(line);
    }
}

impl CapturedRecords {
    /// The texts of one stream.
    pub fn of(&self, stream: LogSource) -> Vec<String> {
        self.0.lock().unwrap().iter().filter(|line| line.stream == stream).map(|line| line.text.clone()).collect()
    }

    /// All lines.
    pub fn all(&self) -> Vec<LogRecord> {
        self.0.lock().unwrap().clone()
    }
}

/// Guests run inline. With the background pool, even a light guest moves when a busy machine charges it 2 ms, and its
/// sandbox then ends a moment after its request.
pub fn settings() -> Settings {
    Settings { slots: SLOTS, after_response: Duration::from_secs(600), background_pool: false, ..Settings::for_this_machine() }
}

impl TestRuntime {
    pub fn new() -> Self {
        Self::with_settings(settings())
    }

    /// With the time limit [`AFTER_RESPONSE`].
    pub fn with_after_response_limit() -> Self {
        Self::with_settings(Settings { after_response: AFTER_RESPONSE, ..settings() })
    }

    pub fn with_background_pool() -> Self {
        Self::with_settings(Settings { background_pool: true, ..settings() })
    }

    pub fn with_settings(settings: Settings) -> Self {
        let lines = Arc::new(CapturedRecords::default());
        let runtime = Runtime::start(&settings, Arc::clone(&lines) as _).expect("a few slots fit every machine");
        Self { runtime, lines }
    }

    /// A program of a sample app.
    pub fn sample(&self, name: &str) -> Arc<Program> {
        self.sample_with(name, config())
    }

    pub fn sample_with(&self, name: &str, config: ProgramConfig) -> Arc<Program> {
        self.runtime.program(&self.open(&sample(name)), config).unwrap()
    }

    /// A program of a component in text format.
    pub fn program_from_wat(&self, component: &str) -> Arc<Program> {
        self.program_from_wat_with(component, config())
    }

    pub fn program_from_wat_with(&self, component: &str, config: ProgramConfig) -> Arc<Program> {
        self.runtime.program(&self.open(&wat::parse_str(component).unwrap()), config).unwrap()
    }

    pub fn open(&self, wasm: &[u8]) -> Code {
        self.runtime.open(&compiled(wasm)).unwrap()
    }

    pub fn live_sandboxes(&self) -> u32 {
        self.runtime.metrics().sandboxes_live
    }

    /// Sandboxes that remain after all background work has ended.
    pub async fn live_sandboxes_after_shutdown(&self) -> u32 {
        self.runtime.shutdown().await;
        self.live_sandboxes()
    }
}

/// The default configuration of most tests.
pub fn config() -> ProgramConfig {
    ProgramConfig {
        component: "hello/web".parse().unwrap(),
        revision: RevisionNumber(7),
        is_task: false,
        has_next: false,
        spin: None,
        listen: None,
        env: BTreeMap::new(),
        args: Vec::new(),
        config: BTreeMap::new(),
        redactor: Default::default(),
        memory_bytes: 64 << 20,
        instance_memory_bytes: 256 << 20,
        cpu: model::quantity::CpuMillis(100),
        cpu_time: Duration::from_secs(5),
        queue_wait: Duration::from_secs(5),
        max_in_flight: 100,
        timeout: Duration::from_secs(30),
        reuse: None,
        egress: Egress::default(),
        links: BTreeMap::new(),
        buckets: BTreeMap::new(),
        queues: BTreeMap::new(),
        files: None,
        volume: None,
        metrics: Arc::default(),
        instances: Arc::default(),
    }
}

pub fn request_context(request_id: &str) -> RequestContext {
    RequestContext {
        request_id: request_id.into(),
        scheme: Scheme::Http,
        deadline: None,
        waited: Duration::ZERO,
        ordinal: 0,
        trace: None,
        usage: None,
        purpose: Purpose::Client,
    }
}

/// The deadline of a route whose `timeout` starts now.
pub fn within(timeout: Duration) -> Option<Deadline> {
    Some(Deadline::after(timeout, TimeoutSetting::Route))
}

pub fn get(path: &str) -> http::Request<Empty<Bytes>> {
    http::Request::get(path).header("host", "hello.localhost").body(Empty::new()).unwrap()
}

/// Sends a request and reads the whole response.
pub async fn fetch(program: &Arc<Program>, path: &str) -> Result<(u16, String), SandboxError> {
    let response = program.handle(get(path), request_context("request-1")).await?;
    let status = response.status().as_u16();
    Ok((status, read(response).await?))
}

pub async fn read(response: http::Response<ResponseBody>) -> Result<String, SandboxError> {
    Ok(String::from_utf8(response.into_body().collect().await?.to_bytes().to_vec()).unwrap())
}

/// The next frame of a body.
pub async fn next<B: Body<Data = Bytes> + Unpin>(body: &mut B) -> Option<Result<Bytes, B::Error>> {
    body.frame().await.map(|frame| frame.map(|frame| frame.into_data().unwrap_or_default()))
}

/// The WebAssembly file of a sample app.
pub fn sample(name: &str) -> Vec<u8> {
    fs::read(test_support::guests::path(name)).unwrap()
}

/// The code file of a component. Each is compiled once per build of these tests, however many processes run them.
pub fn compiled(wasm: &[u8]) -> PathBuf {
    let all_builds = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("runtime-code");
    fs::create_dir_all(&all_builds).unwrap();
    let turn = fs::File::create(all_builds.with_extension("lock")).unwrap();
    turn.lock().unwrap();
    let built = fs::metadata("/proc/self/exe").unwrap().modified().unwrap();
    let directory = all_builds.join(built.duration_since(std::time::UNIX_EPOCH).unwrap().as_nanos().to_string());
    if !directory.exists() {
        fs::remove_dir_all(&all_builds).unwrap();
        fs::create_dir_all(&directory).unwrap();
    }
    let store = CodeStore::new(directory);
    let digest = Digest::of(wasm);
    if let Some(path) = store.path(&digest) {
        return path;
    }
    compile_into(&store, wasm).0
}

/// The code file of a component, and how many shared modules had to be compiled for it.
pub fn compile_into(store: &CodeStore, wasm: &[u8]) -> (PathBuf, usize) {
    let compiled = compile(wasm, Threads::EveryCore, store).unwrap();
    let missing: Vec<_> = compiled.shared.iter().filter(|module| !module.is_stored).collect();
    for module in &missing {
        let bytes = &wasm[module.range.start as usize..module.range.end as usize];
        assert_eq!(Digest::of(bytes), module.digest);
        store.put(&module.digest, &compile_module(bytes, compiled.kind, Threads::EveryCore).unwrap()).unwrap();
    }
    (store.put(&Digest::of(wasm), &compiled).unwrap(), missing.len())
}

/// A component whose handler is the core function `handle` in `module`.
pub fn handler(module: &str) -> String {
    format!(
        r#"(component
            (import "wasi:http/types@0.2.0" (instance $types
                (export "incoming-request" (type (sub resource)))
                (export "response-outparam" (type (sub resource)))))
            (alias export $types "incoming-request" (type $request))
            (alias export $types "response-outparam" (type $outparam))
            (core module $module {module})
            (core instance $instance (instantiate $module))
            (func $handle (param "request" (own $request)) (param "response-out" (own $outparam))
                (canon lift (core func $instance "handle")))
            (instance $handler (export "handle" (func $handle)))
            (export "wasi:http/incoming-handler@0.2.0" (instance $handler)))"#
    )
}

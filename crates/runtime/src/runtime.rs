//! The wasmtime engines of a node. Opens code files and creates programs.

use std::{
    borrow::Cow,
    collections::HashMap,
    io,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use antidote::Mutex;
use model::{egress::Egress, upstream::UpstreamTls};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use wasmtime::{
    Engine, Module,
    component::{Component, InstancePre, Linker},
};

use crate::{
    capabilities::{
        self,
        host_context::HostContext,
        host_state::HostState,
        http::{cluster::ClusterSockets, target_connector::TargetConnector},
    },
    code_store::{self, FileIdentity, Verified},
    component_metrics::ComponentMetrics,
    engine::{self, EngineKind},
    epoch_ticker::EpochTicker,
    error::{OpenError, StartError},
    guest_task::GuestExecutors,
    lifecycle::state::{KEEP_RUNNING_VARIABLE, LISTEN_VARIABLE, Lifecycle},
    limits,
    links::LinkClient,
    logs::LogSink,
    metrics::{Counters, NodeMemoryMetrics, PoolMetrics, RuntimeMetrics},
    node_memory::{account::Account, pool::NodeMemory, volume_caches::VolumeCaches},
    preload::{image::Preloadable, node_images::NodeImages},
    profile::Stack,
    program::{Program, SandboxMemory},
    program_config::ProgramConfig,
    request_mark::REQUEST_MARKS_VARIABLE,
    reuse::{eviction::IdleSandboxes, policy::SandboxMode},
    settings::Settings,
    shared_state::SharedState,
};

/// The engines of a node. Programs keep their engine alive.
pub struct Runtime {
    settings: Settings,
    wasi_02: LinkedEngine,
    /// Created for the first component that needs it. A failure is permanent.
    wasi_03: OnceLock<Result<LinkedEngine, String>>,
    /// Code files that this process has verified.
    verified: Mutex<HashMap<PathBuf, Verified>>,
    /// The shared modules that are open.
    modules: Mutex<HashMap<PathBuf, Weak<Module>>>,
    logs: Arc<dyn LogSink>,
    cluster: Arc<ClusterSockets>,
    shared: SharedState,
    volume_caches: Arc<VolumeCaches>,
}

/// An engine and a linker with all capabilities.
struct LinkedEngine {
    engine: Engine,
    linker: Arc<Linker<HostState>>,
    /// For programs with a Volume. Other programs do not pay for its checks.
    volume_linker: OnceLock<wasmtime::Result<Linker<HostState>>>,
}

/// An open code file. Cheap to clone; several programs can use it.
#[derive(Clone)]
pub struct Code {
    component: Component,
    kind: EngineKind,
    /// Bytes that the host retains per sandbox beyond the free allowance.
    host_bytes: u32,
    shared: Vec<Arc<Module>>,
    is_single_use: bool,
}

impl Code {
    /// The engine it was compiled for.
    pub fn kind(&self) -> EngineKind {
        self.kind
    }

    /// Whether `shoal componentize` has built it.
    pub fn has_language_runtime(&self) -> bool {
        self.exports(inspect::lifecycle::MARKER)
    }

    fn exports(&self, name: &str) -> bool {
        self.component.get_export_index(None, name).is_some()
    }

    fn link(&self, linker: &Linker<HostState>) -> wasmtime::Result<InstancePre<HostState>> {
        let mut linker = Cow::Borrowed(linker);
        for (index, module) in self.shared.iter().enumerate() {
            linker.to_mut().root().module(&inspect::shared_modules::import_name(index), module)?;
        }
        capabilities::variants::instantiate_pre(&linker, &self.component)
    }

    /// None unless it has an image module.
    fn preloadable(&self, linker: &Arc<Linker<HostState>>, plain: &InstancePre<HostState>, has_port: bool) -> Option<Preloadable> {
        let index = self.shared.iter().position(|module| module.get_export_index(inspect::image::MARKER).is_some())?;
        let (code, linker) = (self.clone(), Arc::clone(linker));
        let relink = move |image: Module| {
            let mut code = code.clone();
            code.shared[index] = Arc::new(image);
            code.link(&linker)
        };
        Some(Preloadable { plain: plain.clone(), kind: self.kind, has_port, relink: Box::new(relink) })
    }
}

impl LinkedEngine {
    fn start(kind: EngineKind, settings: &Settings, executors: &GuestExecutors) -> Result<Self, StartError> {
        let engine = engine::serving_engine(kind, settings)?;
        executors.ticker.watch(&engine);
        let mut linker = Linker::new(&engine);
        let link = match kind {
            EngineKind::Wasi02 => capabilities::link,
            EngineKind::Wasi03 => capabilities::link_wasi_03,
        };
        link(&mut linker).map_err(|error| StartError::Link { reason: format!("{error:#}") })?;
        Ok(Self { engine, linker: Arc::new(linker), volume_linker: OnceLock::new() })
    }

    fn volume_linker(&self, component: &Component) -> Result<&Linker<HostState>, OpenError> {
        let kind = component.component_type();
        let imports = |prefix: &str| kind.imports(&self.engine).any(|(name, _)| name.starts_with(prefix));
        if !imports("wasi:filesystem/preopens@0.2") {
            let reason = "the component has a Volume, but does not import `wasi:filesystem` 0.2, through which a Volume is mounted";
            return Err(OpenError::Import { reason: reason.to_owned() });
        }
        let linker = self.volume_linker.get_or_init(|| capabilities::with_volume(&self.linker));
        linker.as_ref().map_err(|error| OpenError::Engine { reason: format!("{error:#}") })
    }
}

impl Runtime {
    /// Starts the engine for WASI 0.2 and the epoch ticker. `logs` receives the lines of all sandboxes.
    pub fn start(settings: &Settings, logs: Arc<dyn LogSink>) -> Result<Self, StartError> {
        let counters = Arc::new(Counters::new(settings.slots));
        let ticker = EpochTicker::start(settings.tick).map_err(StartError::Ticker)?;
        let tasks = TaskTracker::new();
        let executors = Arc::new(GuestExecutors::new(ticker, counters.clone(), tasks.clone(), settings.background_pool));
        let wasi_02 = LinkedEngine::start(EngineKind::Wasi02, settings, &executors)?;
        let cluster = Arc::new(ClusterSockets::new(settings));
        let host_context = Arc::new(HostContext::new(Arc::clone(&cluster), tasks.clone(), settings.size_factor as usize));
        let idle = Arc::<IdleSandboxes>::default();
        let images = Arc::new(NodeImages::new(settings.codes.div_ceil(2) as usize));
        let (evictable, evictable_images) = (Arc::clone(&idle), Arc::clone(&images));
        let volume_caches = Arc::<VolumeCaches>::default();
        let shrinkable = Arc::clone(&volume_caches);
        let memory = NodeMemory::new(move || {
            shrinkable.shrink()
                || evictable.evict_oldest(Account::borrows)
                || evictable.evict_oldest(Account::has_spare_sandbox)
                || evictable_images.evict_beyond(0)
        });
        let ending = CancellationToken::new();
        let after_response = settings.after_response;
        let reuse_idle_timeout = settings.reuse_idle_timeout;
        let shared =
            SharedState { counters, executors, host_context, idle, images, memory, ending, tasks, after_response, reuse_idle_timeout };
        Ok(Self {
            settings: settings.clone(),
            wasi_02,
            wasi_03: OnceLock::new(),
            verified: Mutex::default(),
            modules: Mutex::default(),
            logs,
            cluster,
            shared,
            volume_caches,
        })
    }

    /// Samples the guests of a component for `length`. Their stacks take about `bytes_max` at most.
    pub async fn profile(&self, component: &ComponentMetrics, length: Duration, bytes_max: usize) -> io::Result<HashMap<Stack, u64>> {
        let busy = || io::Error::other(format!("{} profiles of the component are already being recorded", limits::PROFILES_MAX));
        let recording = component.profiles.record(bytes_max).ok_or_else(busy)?;
        let _sampler = self.shared.executors.ticker.sampler()?;
        tokio::time::sleep(length).await;
        Ok(recording.finish())
    }

    /// Blocks the peer sockets of other nodes, each as `HOST:PORT`, for all guests and all rules. Replaces the previous
    /// list. Existing connections stay open.
    pub fn set_blocked_sockets(&self, sockets: &[String]) {
        self.cluster.set_blocked(sockets);
    }

    /// Whether `socket` is one of the cluster itself, which no guest may reach. It may block for a lookup.
    pub fn is_blocked(&self, socket: std::net::SocketAddr) -> bool {
        let (policy, address) = (self.cluster.policy_for_port(socket.port()), socket.ip().to_canonical());
        policy.blocks(address, crate::capabilities::http::http_context::is_local_address) || policy.may_block(address)
    }

    /// The connector of an upstream that may reach what `egress` allows. Must be called within a tokio runtime.
    pub fn target_connector(&self, egress: Egress, tls: UpstreamTls) -> TargetConnector {
        TargetConnector::new(egress, tls, Arc::clone(&self.shared.host_context.http))
    }

    /// Sets the client for calls to other components. Only the first call has an effect.
    pub fn set_links(&self, links: Arc<dyn LinkClient>) {
        let _ = self.shared.host_context.http.links.set(links);
    }

    /// Opens a code file and verifies its permissions and checksum. Blocks for about 1 ms per MiB.
    pub fn open(&self, path: &Path) -> Result<Code, OpenError> {
        self.load(path, self.verify(path)?)
    }

    /// Opens a code file, without verification if this process has verified it and it is unchanged. Blocks for 0.2 ms
    /// then, otherwise like [`Self::open`].
    pub fn open_cached(&self, path: &Path) -> Result<Code, OpenError> {
        self.load(path, self.verify_once(path)?)
    }

    fn verify(&self, path: &Path) -> Result<Verified, OpenError> {
        let file = code_store::verify(path)?;
        let mut verified = self.verified.lock();
        if verified.len() >= limits::VERIFIED_MAX {
            verified.clear();
        }
        verified.insert(path.to_owned(), file);
        Ok(file)
    }

    fn verify_once(&self, path: &Path) -> Result<Verified, OpenError> {
        let known = self.verified.lock().get(path).copied();
        known.filter(|known| FileIdentity::read(path).is_ok_and(|now| now == known.identity)).map_or_else(|| self.verify(path), Ok)
    }

    fn load(&self, path: &Path, Verified { is_single_use, .. }: Verified) -> Result<Code, OpenError> {
        // wasmtime rejects code of another engine.
        let kind = code_store::kind_of_file(path).unwrap_or(EngineKind::Wasi02);
        let engine = &self.linked(kind)?.engine;
        // SAFETY: the compiler wrote this file: this process has verified its checksum, and only the supervisor
        // can write its directory, which never changes a file with its final name. wasmtime rejects code of other versions or
        // settings. The compiler has the supervisor's user id, so only Landlock keeps it out of that directory.
        let component =
            unsafe { or_copied(Component::deserialize_file(engine, path), path, |bytes| Component::deserialize(engine, bytes))? };
        let unreadable = |source| OpenError::Read { path: path.to_owned(), source };
        let host_bytes = code_store::host_bytes(path).map_err(unreadable)?;
        let shared = code_store::shared_files(path).map_err(unreadable)?.into_iter().map(|path| self.load_shared(engine, path));
        Ok(Code { component, kind, host_bytes, shared: shared.collect::<Result<_, _>>()?, is_single_use })
    }

    fn load_shared(&self, engine: &Engine, path: PathBuf) -> Result<Arc<Module>, OpenError> {
        let modules = || self.modules.lock();
        self.verify_once(&path)?;
        if let Some(module) = modules().get(&path).and_then(Weak::upgrade) {
            return Ok(module);
        }
        // SAFETY: as for a component.
        let module =
            Arc::new(unsafe { or_copied(Module::deserialize_file(engine, &path), &path, |bytes| Module::deserialize(engine, bytes))? });
        modules().retain(|_, open| open.strong_count() > 0);
        modules().insert(path, Arc::downgrade(&module));
        Ok(module)
    }

    fn linked(&self, kind: EngineKind) -> Result<&LinkedEngine, OpenError> {
        match kind {
            EngineKind::Wasi02 => Ok(&self.wasi_02),
            EngineKind::Wasi03 => {
                let linked = self
                    .wasi_03
                    .get_or_init(|| LinkedEngine::start(kind, &self.settings, &self.shared.executors).map_err(|error| error.to_string()));
                linked.as_ref().map_err(|reason| OpenError::Engine { reason: reason.clone() })
            }
        }
    }

    /// Creates a program and links all its imports, so that linking cannot fail at a request.
    pub fn program(&self, code: &Code, mut config: ProgramConfig) -> Result<Arc<Program>, OpenError> {
        config.reuse.take_if(|_| code.is_single_use && config.listen.is_none());
        let memory_bytes = usize::try_from(config.memory_bytes).unwrap_or(usize::MAX);
        let most = self.settings.slot_memory_bytes_max;
        if memory_bytes > most {
            let wanted = config.memory_bytes;
            return Err(OpenError::TooLarge { reason: format!("its memory limit of {wanted} bytes is above the {most} bytes of a slot") });
        }
        let engine = self.linked(code.kind)?;
        let linker = if config.volume.is_some() { engine.volume_linker(&code.component)? } else { &engine.linker };
        let linked = code.link(linker).map_err(|error| OpenError::Import { reason: format!("{error:#}") })?;
        let has_language_runtime = code.has_language_runtime();
        let has_lifecycle = !config.is_task && has_language_runtime;
        // Other guests have no /tmp, and SQLite fails a large sort without a writable directory.
        if let Some(mount) = config.volume.as_ref().filter(|_| !has_language_runtime).and_then(|mounts| mounts.paths.values().next()) {
            config.env.entry("SQLITE_TMPDIR".to_owned()).or_insert_with(|| mount.clone());
        }
        config.env.extend(config.listen.as_ref().map(|listen| (model::listen::PORT_VARIABLE.to_owned(), listen.port.to_string())));
        let lifecycle = (has_lifecycle || config.listen.is_some()).then(|| Lifecycle::new(!config.links.is_empty()));
        let keeps_running = config.reuse.as_ref().is_some_and(|reuse| reuse.keeps_running());
        if keeps_running {
            config.env.insert(KEEP_RUNNING_VARIABLE.to_owned(), "1".to_owned());
        }
        if has_lifecycle {
            config.env.insert(REQUEST_MARKS_VARIABLE.to_owned(), "1".to_owned());
        }
        let has_port = config.listen.is_some() && !code.exports(inspect::listen::STREAMS_MARKER);
        if has_lifecycle && has_port {
            config.env.insert(LISTEN_VARIABLE.to_owned(), "1".to_owned());
        }
        // With a single sandbox an image saves no start, and making the image would run the program a second time.
        // An image would also keep old contents of a Volume.
        let gains_from_image = !config.is_task && !keeps_running && config.volume.is_none();
        let preloadable = code.preloadable(&engine.linker, &linked, has_port).filter(|_| gains_from_image);
        let memory = SandboxMemory {
            limit_bytes: memory_bytes,
            host_bytes: code.host_bytes as usize,
            extra_stack_bytes: code.kind.extra_stack_bytes(),
            slots: code.component.resources_required().map_or(1, |needs| needs.num_memories.max(1)),
        };
        // A program may end before the runtime.
        let shared = SharedState { ending: self.shared.ending.child_token(), ..self.shared.clone() };
        let program = Program::new(linked, preloadable, lifecycle, config, memory, Arc::clone(&self.logs), shared).map(Arc::new)?;
        if program.reuse.policy.mode != SandboxMode::Fresh {
            self.shared.idle.add(Arc::downgrade(&program.reuse), Arc::clone(&program.metrics.account));
        }
        Ok(program)
    }

    /// Waits until [`Program::preload_obstacle`] of any program has changed since the last call.
    pub async fn preload_changed(&self) {
        self.shared.images.changed.notified().await;
    }

    /// Sets what all sandboxes together may hold. If they hold more, those that borrow are ended.
    pub fn set_memory_capacity(&self, bytes: u64) {
        self.shared.memory.set_capacity(bytes);
    }

    /// Lets the cache of `volume` grow into the memory that sandboxes do not need.
    pub fn lend_memory(&self, volume: &volume::Volume) {
        self.volume_caches.add(&self.shared.memory, volume);
    }

    /// Sets what guaranteed bookings may take beyond the capacity.
    pub fn set_memory_headroom(&self, bytes: u64) {
        self.shared.memory.headroom.store(bytes, std::sync::atomic::Ordering::Relaxed);
    }

    /// The memory of all sandboxes.
    pub fn memory(&self) -> NodeMemoryMetrics {
        self.shared.memory.read()
    }

    /// Reads the metrics of the runtime.
    pub fn metrics(&self) -> RuntimeMetrics {
        let engines = [Some(&self.wasi_02), self.wasi_03.get().and_then(|linked| linked.as_ref().ok())];
        let pools = engines.into_iter().flatten().filter_map(|linked| linked.engine.pooling_allocator_metrics());
        let pool = pools.map(|pool| PoolMetrics {
            memories: pool.memories(),
            tables: pool.tables(),
            stacks: pool.stacks(),
            memories_warm: pool.unused_warm_memories(),
            warm_bytes: pool.unused_memory_bytes_resident(),
        });
        let pool = pool.reduce(PoolMetrics::add);
        self.shared.counters.snapshot(self.shared.tasks.len(), pool)
    }

    /// Shuts down: ends idle sandboxes and waits for guests that still work after their response, which have a time
    /// limit.
    pub async fn shutdown(&self) {
        self.shared.ending.cancel();
        self.shared.tasks.close();
        self.shared.tasks.wait().await;
    }
}

/// Copies a file that is not `mapped` because its file system forbids to execute it (`noexec`, a security module). Any other error comes again.
fn or_copied<T>(mapped: wasmtime::Result<T>, path: &Path, copy: impl FnOnce(&[u8]) -> wasmtime::Result<T>) -> Result<T, OpenError> {
    mapped.or_else(|_| {
        let bytes = std::fs::read(path).map_err(|source| OpenError::Read { path: path.to_owned(), source })?;
        copy(&bytes).map_err(|error| load_error(path, &error))
    })
}

/// wasmtime checks the component against the pool limits while loading. Its errors are text.
fn load_error(path: &Path, error: &wasmtime::Error) -> OpenError {
    let reason = format!("{error:#}");
    if reason.contains("pooling allocator") {
        OpenError::TooLarge { reason }
    } else {
        OpenError::Incompatible { path: path.to_owned(), reason }
    }
}

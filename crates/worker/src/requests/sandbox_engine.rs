//! Connects the worker with the sandbox runtime: opens code files and sites, creates programs and forwards log lines of guests.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
    task::Waker,
    time::Duration,
};

use antidote::Mutex;
use api::{
    mesh::SamplingQuery,
    node::{AssignedProgram, FailedTarget},
    store_client::{QueueLinkClient, StoreClient},
    time::Time,
    v1::{LogLine, LogStream, ProfileStack},
};
use bytes::Bytes;
use http::{
    Request,
    header::{HOST, USER_AGENT},
};
use http_body_util::{BodyExt, Empty};
use inspect::sites;
use logs::LogStore;
use model::{
    Code,
    health::HttpCheck,
    id::{AppId, ComponentId, Digest, Name, RevisionNumber},
    problem::chain,
    reuse::Reuse,
    store::Reads,
    upstream::UPSTREAM_DIGEST,
};
use runtime::{
    ComponentMetrics, ComponentMetricsSnapshot, Deadline, InstanceMemories, InstanceRoom, LogRecord, LogSink, LogSource, OpenError,
    ProgramConfig, Purpose, RequestContext, Runtime, SandboxError, SandboxUsage, Scheme, Settings, SharedVolume, Stack, StartError,
    TimeoutSetting, VolumeMounts, code_store::CodeStore,
};
use storage::{KeyValue, queue::Topics, wire::Target};

use crate::{
    assignment::secrets::{SecretValues, redactor},
    assignment::state::{AssignmentState, ProgramKey},
    clock::now,
    directories::Directories,
    programs::{
        engine::{CheckOutcome, Engine, JobError, RetryPolicy, TaskOutcome},
        guest_files::GuestFiles,
        site_files::SiteFiles,
    },
    requests::program_kind::{AnyCode, AnyProgram},
    upstream::registry::Upstreams,
};

/// Tells a language runtime that its program is reachable from other machines.
const PUBLIC_HOST_VARIABLE: &str = "SHOAL_PUBLIC_HOST";

pub struct SandboxEngine {
    runtime: Arc<Runtime>,
    code: CodeStore,
    components: Mutex<BTreeMap<ComponentId, ComponentShared>>,
    /// They are known before a component has a program.
    bookings: Mutex<BTreeMap<ComponentId, Booking>>,
    codes_max: usize,
    is_localhost_public: bool,
    files: GuestFiles,
    sites: SiteFiles,
    upstreams: Upstreams,
    stores: OnceLock<StoreClient>,
    volumes: Mutex<BTreeMap<ProgramKey, Arc<SharedVolume>>>,
}

/// What the programs of a component share.
#[derive(Default)]
struct ComponentShared {
    figures: Arc<ComponentMetrics>,
    /// The memory of the instances of each revision, also while its program is unloaded.
    instances: BTreeMap<RevisionNumber, Arc<InstanceMemories>>,
}

/// Of all revisions of a component on this node.
#[derive(Default)]
struct Booking {
    bytes: u64,
    /// The part that the manifest asks for.
    guaranteed_bytes: Option<u64>,
    /// Of the revision that has the most.
    instances: u64,
}

/// The room of an instance, for the gateway.
#[derive(Debug)]
struct SandboxRoom {
    room: InstanceRoom,
    /// Marks the revision as in use while its program is unloaded.
    _revision: Arc<InstanceMemories>,
}

impl gateway::Room for SandboxRoom {
    fn requests_max(&self) -> u32 {
        self.room.requests_max()
    }

    fn unattended(&self) -> u32 {
        self.room.unattended()
    }

    fn cores(&self) -> u32 {
        self.room.cores()
    }

    fn is_cpu_heavy(&self) -> bool {
        self.room.is_cpu_heavy()
    }

    fn warm_sandboxes(&self) -> u32 {
        self.room.warm_sandboxes()
    }

    fn wake_on_growth(&self, waker: &Waker) {
        self.room.wake_on_growth(waker);
    }
}

impl SandboxEngine {
    /// Starts the runtime. Guests log to `logs`.
    pub fn start(
        settings: &Settings,
        directories: &Directories,
        logs: Arc<LogStore>,
        is_localhost_public: bool,
    ) -> Result<Self, StartError> {
        let upstreams = Upstreams::new(logs.clone());
        let runtime = Arc::new(Runtime::start(settings, Arc::new(GuestLogSink { logs }))?);
        let codes_max = usize::try_from(settings.codes).unwrap_or(usize::MAX);
        let code = CodeStore::new(directories.code());
        let files = GuestFiles::new(directories.files());
        Ok(Self {
            runtime,
            code,
            files,
            sites: SiteFiles::new(directories.sites()),
            upstreams,
            codes_max,
            is_localhost_public,
            components: Mutex::default(),
            bookings: Mutex::default(),
            stores: OnceLock::new(),
            volumes: Mutex::default(),
        })
    }

    /// The runtime, for its metrics and its shutdown.
    pub fn runtime(&self) -> &Arc<Runtime> {
        &self.runtime
    }

    pub fn upstreams(&self) -> &Upstreams {
        &self.upstreams
    }

    /// The counters of a component. They live as long as it has a program on this node, loaded or not.
    pub fn figures(&self, component: &ComponentId) -> Arc<ComponentMetrics> {
        let bookings = self.bookings.lock();
        let figures = self.components.lock().entry(component.clone()).or_default().figures.clone();
        bookings.get(component).inspect(|booking| figures.set_booked(booking.bytes, booking.guaranteed_bytes));
        figures
    }

    /// The memory of the instances of a revision. A reloaded program shares the limit with the one that it replaces.
    fn instances(&self, component: &ComponentId, revision: RevisionNumber) -> Arc<InstanceMemories> {
        let mut common = self.components.lock();
        let instances = &mut common.entry(component.clone()).or_default().instances;
        instances.retain(|other, memories| *other == revision || Arc::strong_count(memories) > 1);
        instances.entry(revision).or_default().clone()
    }

    /// The buckets of a program by the names of their links.
    fn buckets(&self, assigned: &AssignedProgram) -> BTreeMap<Name, Arc<dyn KeyValue>> {
        let bucket = |name: &Name| {
            let target = Target::Link { component: assigned.component.clone(), revision: assigned.revision, name: name.clone() };
            let reads = if assigned.local_stores.contains(name) { Reads::Local } else { Reads::Linearizable };
            Some((name.clone(), Arc::new(self.stores.get()?.target(target).with_reads(reads)) as Arc<dyn KeyValue>))
        };
        assigned.stores.iter().filter_map(bucket).collect()
    }

    /// The Queues of a program by the names of their links.
    fn queues(&self, assigned: &AssignedProgram) -> BTreeMap<Name, Arc<dyn Topics>> {
        let queue = |name: &Name| {
            let client = self.stores.get()?.clone();
            let link = QueueLinkClient { client, component: assigned.component.clone(), revision: assigned.revision, name: name.clone() };
            Some((name.clone(), Arc::new(link) as Arc<dyn Topics>))
        };
        assigned.queues.iter().filter_map(queue).collect()
    }

    /// A program with a Volume never runs without it.
    fn mounts(&self, assigned: &AssignedProgram) -> Result<Option<VolumeMounts>, JobError> {
        let Some(volume) = &assigned.volume else { return Ok(None) };
        let shared = self.volumes.lock().get(&ProgramKey::of(assigned)).cloned();
        let detached = || JobError::new(RetryPolicy::Limited, Code::E0444, format!("the Volume `{}` is not attached", volume.name));
        Ok(Some(VolumeMounts { shared: shared.ok_or_else(detached)?, paths: volume.paths.clone() }))
    }

    fn site_program(&self, packed: site::Site, assigned: &AssignedProgram, fallback: Option<&str>) -> Arc<AnyProgram> {
        let files = assigned.files.iter().map(|file| (file.to.as_str(), file.digest));
        let site = sites::mount(packed, files, &self.files.directory(&assigned.files).unwrap_or_default());
        // They were checked when they arrived.
        let earlier = assigned.earlier.iter().filter_map(|digest| self.sites.open(*digest, true).ok()).collect();
        Arc::new(AnyProgram::Site(site::Server::new(site, earlier, fallback)))
    }
}

impl Engine for SandboxEngine {
    type Code = AnyCode;
    type Program = AnyProgram;

    fn codes_max(&self) -> usize {
        self.codes_max
    }

    fn has_code(&self, digest: Digest) -> bool {
        digest == UPSTREAM_DIGEST || self.code.path(&digest).is_some() || self.sites.has(digest)
    }

    async fn open(&self, digest: Digest, again: bool) -> Result<AnyCode, JobError> {
        let (runtime, sites, path) = (self.runtime.clone(), self.sites.clone(), self.code.path(&digest));
        let open = move || match path {
            Some(path) => {
                if again { runtime.open_cached(&path) } else { runtime.open(&path) }.map(AnyCode::Guest).map_err(|error| open_error(&error))
            }
            None if digest == UPSTREAM_DIGEST => Ok(AnyCode::Upstream),
            None if sites.has(digest) => sites.open(digest, again).map(AnyCode::Site),
            None => Err(JobError::new(RetryPolicy::Recompile, Code::E0302, format!("the code of artifact {digest} is gone"))),
        };
        match tokio::task::spawn_blocking(open).await {
            Ok(opened) => opened,
            Err(error) => Err(JobError::new(RetryPolicy::Limited, Code::E0302, error)),
        }
    }

    fn set_egress_deny_list(&self, places: &[String]) {
        self.runtime.set_blocked_sockets(places);
    }

    fn is_blocked(&self, socket: std::net::SocketAddr) -> bool {
        self.runtime.is_blocked(socket)
    }

    async fn next_failed_targets(&self) -> Vec<FailedTarget> {
        self.upstreams.next_failed_targets().await
    }

    fn set_links(&self, links: Arc<dyn runtime::LinkClient>) {
        self.runtime.set_links(links);
    }

    fn set_stores(&self, stores: StoreClient) {
        let _ = self.stores.set(stores);
    }

    fn volume_bucket(&self, key: &ProgramKey) -> Option<Arc<dyn KeyValue>> {
        Some(Arc::new(self.stores.get()?.target(Target::Volume { component: key.component.clone(), revision: key.revision })))
    }

    fn set_volume(&self, key: &ProgramKey, volume: Option<Arc<SharedVolume>>) {
        volume.iter().for_each(|shared| self.runtime.lend_memory(shared.volume()));
        let mut volumes = self.volumes.lock();
        volumes.remove(key);
        volumes.extend(volume.map(|volume| (key.clone(), volume)));
    }

    fn volumes(&self) -> Vec<(ComponentId, Arc<SharedVolume>)> {
        let volumes = self.volumes.lock();
        volumes.iter().map(|(key, volume)| (key.component.clone(), volume.clone())).collect()
    }

    fn counters(&self) -> Vec<(ComponentId, ComponentMetricsSnapshot)> {
        self.components.lock().iter().map(|(component, common)| (component.clone(), common.figures.read())).collect()
    }

    async fn profile(&self, query: &SamplingQuery) -> std::io::Result<Vec<ProfileStack>> {
        let figures = self.components.lock().get(&query.component).map(|shared| shared.figures.clone()).unwrap_or_default();
        let stacks = self.runtime.profile(&figures, Duration::from_millis(query.duration_ms), query.bytes_max).await?;
        let view = |(Stack { revision, is_script, functions }, samples)| ProfileStack { revision, script: is_script, functions, samples };
        Ok(stacks.into_iter().map(view).collect())
    }

    fn sandboxes(&self) -> (u32, u32) {
        let figures = self.runtime.metrics();
        (figures.sandboxes_live, figures.slots)
    }

    fn program(&self, code: &AnyCode, assigned: &AssignedProgram, secrets: &SecretValues) -> Result<Arc<AnyProgram>, JobError> {
        let fallback = assigned.env.get(sites::FALLBACK).map(String::as_str);
        let code = match code {
            AnyCode::Guest(_) if sites::is_legacy_file_server(assigned.digest) => {
                let from_secret = secrets.get(sites::FALLBACK).map(|value| value.reveal());
                return Ok(self.site_program(site::Site::empty(), assigned, from_secret.or(fallback)));
            }
            AnyCode::Guest(code) => code,
            AnyCode::Site(site) => return Ok(self.site_program(site.clone(), assigned, fallback)),
            AnyCode::Upstream => {
                let missing = || JobError::new(RetryPolicy::Never, Code::E0206, "the component has neither an artifact nor an upstream");
                let upstream = assigned.upstream.as_ref().ok_or_else(missing)?;
                return Ok(Arc::new(AnyProgram::Upstream(self.upstreams.start(assigned, upstream, &self.runtime))));
            }
        };
        let with = |own: &BTreeMap<String, String>| {
            let secrets = secrets.iter().map(|(name, value)| (name.clone(), value.reveal().to_owned()));
            own.iter().map(|(name, value)| (name.clone(), value.clone())).chain(secrets).collect()
        };
        let mut env: BTreeMap<_, _> = with(&assigned.env);
        let public_host =
            assigned.client_host.clone().filter(|host| self.is_localhost_public || !model::routing::route::is_local_host(host));
        env.extend(public_host.filter(|_| code.has_language_runtime()).map(|host| (PUBLIC_HOST_VARIABLE.to_owned(), host)));
        let config = ProgramConfig {
            component: assigned.component.clone(),
            revision: assigned.revision,
            is_task: assigned.is_task,
            env,
            args: assigned.args.clone(),
            config: with(&assigned.config),
            redactor: redactor(secrets),
            memory_bytes: assigned.resources.memory.0,
            instance_memory_bytes: assigned.resources.instance_memory.0,
            cpu: assigned.resources.cpu,
            cpu_time: assigned.resources.cpu_time.duration(),
            queue_wait: assigned.resources.queue_wait.duration(),
            max_in_flight: assigned.resources.max_in_flight,
            timeout: assigned.resources.timeout.duration(),
            reuse: assigned.reuse.clone().map(|reuse| Reuse { keep_running: Some(assigned.keeps_running), ..reuse }),
            egress: assigned.egress.clone(),
            links: assigned.links.clone(),
            has_next: assigned.has_next,
            spin: assigned.spin.clone(),
            listen: assigned.listen.clone(),
            buckets: self.buckets(assigned),
            queues: self.queues(assigned),
            files: self.files.directory(&assigned.files),
            volume: self.mounts(assigned)?,
            metrics: self.figures(&assigned.component),
            instances: self.instances(&assigned.component, assigned.revision),
        };
        self.runtime.program(code, config).map(|program| Arc::new(AnyProgram::Guest(program))).map_err(|error| open_error(&error))
    }

    fn held_bytes(&self, program: &AnyProgram, ordinal: u32) -> u64 {
        program.guest().map_or(0, |program| program.held_bytes(ordinal))
    }

    fn room(&self, target: &gateway::Target) -> Option<Box<dyn gateway::Room>> {
        let components = self.components.lock();
        let shared = components.get(&target.component)?;
        let revision = shared.instances.get(&target.revision)?.clone();
        Some(Box::new(SandboxRoom { room: revision.room(target.ordinal()?, shared.figures.clone())?, _revision: revision }))
    }

    fn sandbox_usage(&self, component: &ComponentId) -> Option<SandboxUsage> {
        let components = self.components.lock();
        let shared = components.get(component)?;
        let in_use = shared.instances.values().filter(|memories| Arc::strong_count(memories) > 1);
        InstanceMemories::usage(in_use.map(Arc::as_ref), &shared.figures)
    }

    fn retire(program: &AnyProgram) {
        program.guest().inspect(|program| program.retire());
    }

    fn guest(program: &AnyProgram) -> Option<&Arc<runtime::Program>> {
        program.guest()
    }

    async fn preload_changed(&self) {
        self.runtime.preload_changed().await;
    }

    fn is_busy(&self, program: &Arc<AnyProgram>) -> bool {
        // A proxy keeps checking its targets, and has no code to unload.
        matches!(**program, AnyProgram::Upstream(_))
            || Arc::strong_count(program) > 1
            || program.guest().is_some_and(|program| Arc::strong_count(program) > 1)
    }

    fn set_bookings(&self, state: &AssignmentState, apps: &[AppId]) {
        let mut changed = BTreeMap::<ComponentId, Booking>::new();
        for program in apps.iter().filter_map(|app| state.apps().get(app)).flat_map(|part| &part.programs) {
            let booked = program.placements.iter().map(|placement| placement.booked.unwrap_or(program.resources.instance_memory.0));
            let booking = changed.entry(program.component.clone()).or_default();
            booking.bytes += booked.sum::<u64>();
            let range = model::booking::BookingRange::new(program.resources.instance_memory.0, program.reserve.map(|bytes| bytes.0));
            if program.is_task || range.min_bytes > model::booking::BOOKING_BYTES_MIN {
                *booking.guaranteed_bytes.get_or_insert(0) += range.min_bytes * program.placements.len() as u64;
            }
            booking.instances = booking.instances.max(program.placements.len() as u64);
        }
        let mut bookings = self.bookings.lock();
        for (component, booking) in changed {
            self.components.lock().get(&component).inspect(|shared| shared.figures.set_booked(booking.bytes, booking.guaranteed_bytes));
            bookings.insert(component, booking);
        }
        if bookings.len() > 2 * state.placements().size() {
            bookings.retain(|id, _| state.apps().get(&id.app).is_some_and(|part| part.programs.iter().any(|one| one.component == *id)));
        }
    }

    fn take_memory_demand(&self, component: &ComponentId) -> u64 {
        let instances = self.bookings.lock().get(component).map_or(0, |booking| booking.instances);
        self.components.lock().get(component).map_or(0, |shared| shared.figures.take_memory_demand() / instances.max(1))
    }

    fn used_memory(&self) -> Option<u64> {
        Some(self.runtime.memory().held_bytes)
    }

    fn forget_component(&self, component: &ComponentId) {
        self.components.lock().remove(component);
    }

    async fn probe(&self, program: &Arc<AnyProgram>) -> Result<(), JobError> {
        let Some(program) = program.guest() else { return Ok(()) };
        program.probe().await.map_err(|error| {
            let again = match error {
                SandboxError::SlotsExhausted { .. } | SandboxError::NodeMemory { .. } => RetryPolicy::Limited,
                _ => RetryPolicy::Never,
            };
            JobError::new(again, error.code(), chain(&error))
        })
    }

    async fn run_task(program: &Arc<AnyProgram>, task: runtime::Task) -> TaskOutcome {
        let Some(program) = program.guest() else { return TaskOutcome::Failed { how: "is a site".to_owned() } };
        match program.run_task(task).await {
            Ok(code) => TaskOutcome::Exited(code),
            Err(SandboxError::SlotsExhausted { .. } | SandboxError::Busy { .. } | SandboxError::NodeMemory { has_begun: false }) => {
                TaskOutcome::NoRoom
            }
            Err(error) => TaskOutcome::Failed {
                how: format!("was terminated ({} {})", error.code(), error.task_message().lines().next().unwrap_or_default()),
            },
        }
    }

    async fn check(&self, program: &Arc<AnyProgram>, ordinal: u32, check: &HttpCheck) -> CheckOutcome {
        if let AnyProgram::Upstream(proxy) = &**program {
            let failed = || proxy.outage().map_or(CheckOutcome::Skipped, |error| CheckOutcome::Failed { how: error.message });
            return if proxy.is_up() { CheckOutcome::Passed } else { failed() };
        }
        let timeout = check.timeout.duration();
        let request = Request::get(&check.path).header(HOST, "localhost").header(USER_AGENT, "shoal-health-check");
        let Ok(request) = request.body(Empty::<Bytes>::new()) else {
            return CheckOutcome::Failed { how: "which is not a path".to_owned() };
        };
        let program = match &**program {
            AnyProgram::Guest(program) => program,
            AnyProgram::Upstream(_) => unreachable!("an upstream is answered above"),
            AnyProgram::Site(server) => {
                let request =
                    site::SiteRequest { method: request.method(), uri: request.uri(), headers: request.headers(), unslashed: None };
                let status = server.answer(request).status();
                return if status.is_success() {
                    CheckOutcome::Passed
                } else {
                    CheckOutcome::Failed { how: format!("which answered {}", status.as_u16()) }
                };
            }
        };
        let request_id = api::v1::HEALTH_CHECK_REQUEST_ID.into();
        let call = RequestContext {
            request_id,
            scheme: Scheme::Http,
            deadline: Some(Deadline::after(timeout, TimeoutSetting::HealthCheck)),
            waited: std::time::Duration::ZERO,
            ordinal,
            trace: None,
            usage: None,
            purpose: Purpose::HealthCheck,
        };
        let begin = tokio::time::Instant::now();
        let how = match program.handle(request, call).await {
            Ok(response) if response.status().is_success() => {
                // A check that starts a sandbox may outlast its timeout. The next check then finds that sandbox, and decides.
                let is_late = program.has_start_check() && begin.elapsed() > timeout;
                let mut body = response.into_body();
                // A sandbox is reused only when its response was read to the end.
                let read = async { while let Some(Ok(_)) = body.frame().await {} };
                let _ = tokio::time::timeout(timeout, read).await;
                return if is_late { CheckOutcome::Skipped } else { CheckOutcome::Passed };
            }
            Ok(response) => format!("which answered {}", response.status().as_u16()),
            Err(error) if error.is_transient() => return CheckOutcome::Skipped,
            Err(error) => format!("which failed: {error} ({})", error.code()),
        };
        program.health_check_failed();
        CheckOutcome::Failed { how }
    }
}

/// Maps `error` to a retry policy.
fn open_error(error: &OpenError) -> JobError {
    let again = match error {
        // A new code file repairs these.
        OpenError::Read { .. } | OpenError::Unprotected { .. } | OpenError::Damaged { .. } | OpenError::Incompatible { .. } => {
            RetryPolicy::Recompile
        }
        OpenError::Engine { .. } | OpenError::Files { .. } => RetryPolicy::Limited,
        OpenError::Import { .. } | OpenError::Handler { .. } | OpenError::NotCommand { .. } | OpenError::TooLarge { .. } => {
            RetryPolicy::Never
        }
    };
    JobError::new(again, error.code(), chain(error))
}

/// Forwards log lines of guests to the log store.
struct GuestLogSink {
    logs: Arc<LogStore>,
}

impl LogSink for GuestLogSink {
    fn write(&self, line: LogRecord) {
        self.logs.push_line(log_line(line));
    }
}

pub(crate) fn log_line(line: LogRecord) -> LogLine {
    LogLine {
        at: Time(now()),
        component: line.component,
        revision: line.revision,
        node: String::new(),
        stream: match line.stream {
            LogSource::Stdout => LogStream::Stdout,
            LogSource::Stderr => LogStream::Stderr,
            LogSource::Host => LogStream::Host,
        },
        request_id: line.request_id.map(|id| id.as_ref().to_owned()),
        trace_id: line.trace_id.map(|digits| String::from_utf8_lossy(&digits).into_owned()),
        text: line.text,
    }
}

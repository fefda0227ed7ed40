//! The programs of this node. The code of a program without requests is unloaded, and opened again by its next request.
//! Owns the map that requests read, and which code is in memory.
//!
//! Lookups take no lock. A request marks its program as used with at most one store; [`Programs::unload_idle`] unloads
//! what has no such mark.

pub(crate) mod engine;
pub(crate) mod guest_files;
pub(crate) mod health;
pub(crate) mod idle;
pub(crate) mod needed_code;
pub(crate) mod precompile;
pub(crate) mod prepare;
pub(crate) mod singleflight;
pub(crate) mod site_files;

use std::{
    collections::{BTreeSet, HashMap},
    fmt,
    hash::{DefaultHasher, Hash, Hasher},
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use antidote::Mutex;
use api::node::{AssignedProgram, Wanted};
use arc_swap::{ArcSwap, ArcSwapOption};
use model::{
    Code,
    health::HttpCheck,
    id::{ComponentId, Digest},
    redaction::Redactor,
};
use tokio::sync::Notify;

use crate::{
    assignment::{
        secrets::{SecretValues, redactor},
        state::ProgramKey,
    },
    limits::{PRELOAD_RECHECK_INTERVAL, PRELOAD_WAIT_MAX, PROGRAM_SHARDS, REOPEN_FAILED_FOR},
    programs::{
        engine::{CheckOutcome, Engine, JobError, RetryPolicy},
        health::HealthProber,
        prepare::Jobs,
        singleflight::SingleFlight,
    },
};

/// Programs by component and revision.
pub struct Programs<E: Engine> {
    jobs: Arc<Jobs<E>>,
    /// Many small maps, because a changed map is copied.
    shards: Vec<ArcSwap<Shard<E>>>,
    /// Opened code, shared by the programs that hold it.
    codes: Mutex<HashMap<Digest, Weak<E::Code>>>,
    opening: SingleFlight<ProgramKey, Result<Arc<E::Program>, JobError>>,
    opening_codes: SingleFlight<Digest, Result<Arc<E::Code>, JobError>>,
    /// Notified when a program is loaded.
    loaded: Notify,
}

type Shard<E> = HashMap<ProgramKey, Arc<ProgramSlot<E>>>;

pub struct ProgramSlot<E: Engine> {
    assigned: Arc<AssignedProgram>,
    secrets: SecretValues,
    loaded: ArcSwapOption<LoadedProgram<E>>,
    /// It had a request since the last idle check.
    used: AtomicBool,
    /// It passed its last health check.
    is_healthy: AtomicBool,
    /// Its values have changed again since the running reload began.
    is_reload_outdated: AtomicBool,
    idle: Mutex<IdleState>,
}

struct LoadedProgram<E: Engine> {
    program: Arc<E::Program>,
    /// Shared by the programs of the same artifact; unmapped with the last of them.
    _code: Arc<E::Code>,
}

impl<E: Engine> Drop for LoadedProgram<E> {
    /// Runs when the program is replaced or unloaded. Requests in flight keep a reference to it.
    fn drop(&mut self) {
        E::retire(&self.program);
    }
}

/// State that only idle checks use.
struct IdleState {
    last_use: Instant,
    /// The last failure to open it, and when.
    failed: Option<(Instant, JobError)>,
}

/// The result of a lookup.
pub enum ProgramLookup<E: Engine> {
    Loaded(Arc<E::Program>),
    /// [`Programs::open`] loads it.
    Unloaded(Arc<ProgramSlot<E>>),
}

impl<E: Engine> Programs<E> {
    /// No programs yet; `jobs` opens code and compiles it again when it is missing.
    pub fn new(jobs: Arc<Jobs<E>>) -> Self {
        Self {
            jobs,
            shards: (0..PROGRAM_SHARDS).map(|_| ArcSwap::default()).collect(),
            codes: Mutex::default(),
            opening: SingleFlight::default(),
            opening_codes: SingleFlight::default(),
            loaded: Notify::new(),
        }
    }

    pub fn find(&self, key: &ProgramKey) -> Option<ProgramLookup<E>> {
        let shard = self.shard(key).load();
        let slot = shard.get(key)?;
        Some(match slot.program() {
            Some(program) => ProgramLookup::Loaded(program),
            None => ProgramLookup::Unloaded(slot.clone()),
        })
    }

    /// Bytes held by the sandboxes of one instance; zero while the program is unloaded. Does not count as use.
    pub fn held_bytes(&self, key: &ProgramKey, ordinal: u32) -> u64 {
        let shard = self.shard(key).load();
        let loaded = shard.get(key).and_then(|slot| slot.loaded.load_full());
        loaded.map_or(0, |loaded| self.jobs.engine.held_bytes(&loaded.program, ordinal))
    }

    pub fn contains(&self, key: &ProgramKey) -> bool {
        self.shard(key).load().contains_key(key)
    }

    /// The number of loaded programs.
    pub fn loaded(&self) -> usize {
        self.slots().iter().filter(|slot| slot.is_loaded()).count()
    }

    /// Opens the code of `assigned` and starts a probe sandbox.
    pub async fn start(self: &Arc<Self>, assigned: Arc<AssignedProgram>, secrets: SecretValues) -> Result<Arc<ProgramSlot<E>>, JobError> {
        let code = self.code(assigned.digest, false).await?;
        let program = self.jobs.engine.program(&code, &assigned, &secrets)?;
        self.jobs.engine.probe(&program).await?;
        let cold = Mutex::new(IdleState { last_use: Instant::now(), failed: None });
        let loaded = ArcSwapOption::from_pointee(LoadedProgram { program, _code: code });
        self.loaded.notify_one();
        Ok(Arc::new(ProgramSlot {
            assigned,
            secrets,
            loaded,
            used: AtomicBool::new(false),
            is_healthy: AtomicBool::new(false),
            is_reload_outdated: AtomicBool::new(false),
            idle: cold,
        }))
    }

    /// Begins to preload a started program, unless its component is idle. Waits for the result only while another program of the component
    /// can serve: otherwise requests are better off waiting in the instance than finding none.
    pub async fn preload(&self, slot: &ProgramSlot<E>) {
        // Linked components may not serve yet, and the image would keep the result of a failed call. The first request preloads.
        if !slot.assigned.links.is_empty() && !self.contains(&ProgramKey::of(&slot.assigned)) {
            return;
        }
        let is_successor = self.has_component(&slot.assigned.component);
        let mut running = slot.assigned.placements.iter().filter(|placement| placement.wanted == Wanted::Run);
        let Some((guest, placement)) = slot.guest().zip(running.find(|placement| is_successor || placement.booked != Some(0))) else {
            return;
        };
        let attempt = guest.preload(placement.ordinal);
        let key = ProgramKey::of(&slot.assigned);
        let is_current_reload = || self.shard(&key).load().get(&key).is_some_and(|old| !old.is_reload_outdated.load(Ordering::Relaxed));
        let attempts = async {
            attempt.await;
            // The old values still work. They must not stay in use for long, because they may have been revoked.
            while is_current_reload() && guest.has_failed_top_level() {
                tokio::time::sleep(PRELOAD_RECHECK_INTERVAL).await;
                guest.preload(placement.ordinal).await;
            }
        };
        if is_successor {
            let _ = tokio::time::timeout(PRELOAD_WAIT_MAX, attempts).await;
        }
    }

    /// An outdated reload stops retrying a failed top level, so that corrected values do not wait for it.
    pub fn set_reload_outdated(&self, key: &ProgramKey, is_outdated: bool) {
        if let Some(slot) = self.shard(key).load().get(key) {
            slot.is_reload_outdated.store(is_outdated, Ordering::Relaxed);
        }
    }

    /// Sets the instances of a program with `reuse.keepRunning` that run between requests. False if the program is gone.
    pub fn set_running_instances(&self, key: &ProgramKey, ordinals: BTreeSet<u32>) -> bool {
        let Some(guest) = self.shard(key).load().get(key).and_then(|slot| slot.guest()) else { return false };
        guest.set_running_instances(ordinals);
        true
    }

    /// Lets a program with `listen` run its shutdown code in the instance `target`, which has no more requests.
    pub async fn stop_instance(&self, target: &gateway::Target) {
        let key = ProgramKey { component: target.component.clone(), revision: target.revision };
        let guest = self.shard(&key).load().get(&key).and_then(|slot| slot.guest());
        if let Some((guest, ordinal)) = guest.zip(target.ordinal()) {
            guest.stop_instance(ordinal).await;
        }
    }

    /// The same for all programs, while they still have their links and Volumes.
    pub async fn stop_all(&self) {
        let guests: Vec<_> = self.slots().iter().filter_map(|slot| slot.guest()).collect();
        futures_util::future::join_all(guests.iter().map(|guest| guest.stop())).await;
    }

    /// See [`runtime::Program::recent_crashes`].
    pub fn crashes(&self, key: &ProgramKey) -> u32 {
        self.shard(key).load().get(key).and_then(|slot| slot.guest()).map_or(0, |guest| guest.recent_crashes())
    }

    /// Updates the reasons why programs are not preloaded in the reports of this node.
    pub fn report_preloading(&self) {
        for slot in self.slots().iter().filter(|slot| slot.has_preload_state()) {
            self.jobs.metrics.events.set_not_preloaded(&ProgramKey::of(&slot.assigned), slot.preload_obstacle());
        }
    }

    pub fn insert(&self, key: &ProgramKey, slot: Arc<ProgramSlot<E>>) {
        self.jobs.metrics.events.set_not_preloaded(key, slot.preload_obstacle());
        self.shard(key).rcu(|shard| {
            let mut shard = HashMap::clone(shard);
            shard.insert(key.clone(), slot.clone());
            shard
        });
    }

    /// Removes a program; requests in flight go on.
    pub fn remove(&self, key: &ProgramKey) {
        self.shard(key).rcu(|shard| {
            let mut shard = HashMap::clone(shard);
            shard.remove(key);
            shard
        });
        self.jobs.metrics.events.set_not_preloaded(key, None);
        if !self.has_component(&key.component) {
            self.jobs.engine.forget_component(&key.component);
        }
    }

    fn has_component(&self, component: &ComponentId) -> bool {
        self.shard_of(component).load().keys().any(|other| other.component == *component)
    }

    /// Opens an unloaded program, once for all concurrent callers; goes on when they are cancelled. Code that cannot be
    /// opened is compiled again.
    pub async fn open(self: &Arc<Self>, key: ProgramKey, slot: Arc<ProgramSlot<E>>) -> Result<Arc<E::Program>, JobError> {
        if let Some(failure) = slot.recent_failure() {
            return Err(failure);
        }
        let programs = self.clone();
        let opened = self.opening.run(key, move || async move { programs.reopen(&slot).await }).await;
        opened.unwrap_or_else(|| Err(JobError::new(RetryPolicy::Limited, Code::E0302, "opening the code was cancelled")))
    }

    async fn reopen(self: &Arc<Self>, slot: &ProgramSlot<E>) -> Result<Arc<E::Program>, JobError> {
        // Another call may have loaded it since the lookup.
        if let Some(program) = slot.program() {
            return Ok(program);
        }
        let begin = Instant::now();
        let code = self.code(slot.assigned.digest, true).await;
        let made = code.and_then(|code| Ok((self.jobs.engine.program(&code, &slot.assigned, &slot.secrets)?, code)));
        match made {
            Ok((program, code)) => {
                slot.load(program.clone(), code);
                self.loaded.notify_one();
                self.jobs.metrics.reopened(begin.elapsed());
                Ok(program)
            }
            Err(failure) => {
                let component = &slot.assigned.component;
                tracing::error!(component = %component, error.code = %failure.code, error = %failure.message, "cannot open unloaded code");
                slot.idle.lock().failed = Some((Instant::now(), failure.clone()));
                Err(failure)
            }
        }
    }

    /// The code of `digest`, opened once for all concurrent callers. `again` when this worker has opened it before: it
    /// is then compiled again if necessary.
    async fn code(self: &Arc<Self>, digest: Digest, again: bool) -> Result<Arc<E::Code>, JobError> {
        if let Some(code) = self.cached_code(digest) {
            return Ok(code);
        }
        let programs = self.clone();
        let opened = self.opening_codes.run(digest, move || async move { programs.open_or_recompile(digest, again).await }).await;
        opened.unwrap_or_else(|| Err(JobError::new(RetryPolicy::Limited, Code::E0302, "opening the code was cancelled")))
    }

    async fn open_or_recompile(&self, digest: Digest, again: bool) -> Result<Arc<E::Code>, JobError> {
        if let Some(code) = self.cached_code(digest) {
            return Ok(code);
        }
        self.evict_code()?;
        let opened = match self.jobs.engine.open(digest, again).await {
            Err(failure) if again && failure.retry == RetryPolicy::Recompile => {
                tracing::warn!(artifact = %digest.short(), error = %failure.message, "compiling an artifact again");
                self.jobs.recompile(digest).await?;
                self.jobs.engine.open(digest, false).await
            }
            opened => opened,
        };
        let code = Arc::new(opened?);
        self.codes.lock().insert(digest, Arc::downgrade(&code));
        Ok(code)
    }

    fn cached_code(&self, digest: Digest) -> Option<Arc<E::Code>> {
        self.codes.lock().get(&digest)?.upgrade()
    }

    /// Evicts the least recently used code until one more artifact may be opened.
    fn evict_code(&self) -> Result<(), JobError> {
        let most = self.jobs.engine.codes_max();
        while self.codes_open() >= most {
            let Some(digest) = self.least_recently_used() else {
                let message = format!("all {most} code files that may be open at once have requests in flight");
                return Err(JobError::new(RetryPolicy::Limited, Code::E0308, message));
            };
            self.slots().iter().filter(|slot| slot.assigned.digest == digest).for_each(|slot| slot.unload());
            // Requests that begin meanwhile keep their program; its code does not count any more.
            self.codes.lock().remove(&digest);
            tracing::debug!(artifact = %digest.short(), "evicted code");
        }
        Ok(())
    }

    /// Artifacts that are open or being opened, without that of the caller.
    fn codes_open(&self) -> usize {
        let mut codes = self.codes.lock();
        codes.retain(|_, code| code.strong_count() > 0);
        codes.len() + self.opening_codes.len().saturating_sub(1)
    }

    fn least_recently_used(&self) -> Option<Digest> {
        let mut last_uses: HashMap<Digest, Option<Instant>> = HashMap::new();
        for slot in self.slots().iter().filter(|slot| slot.is_loaded()) {
            let last_use = if slot.is_used(&*self.jobs.engine) { None } else { Some(slot.idle.lock().last_use) };
            let of_digest = last_uses.entry(slot.assigned.digest).or_insert(last_use);
            *of_digest = of_digest.zip(last_use).map(|(one, other)| one.max(other));
        }
        last_uses.into_iter().filter_map(|(digest, last_use)| Some((last_use?, digest))).min().map(|(_, digest)| digest)
    }

    /// Unloads programs without a request for `idle`; returns how many were unloaded and how many are still loaded.
    /// A program that preloads stays, or its next request would run the top level again.
    pub fn unload_idle(&self, idle: Duration) -> (usize, usize) {
        let mut unloaded = 0;
        let mut left = 0;
        for slot in self.slots().iter().filter(|slot| slot.is_loaded()) {
            if slot.is_used(&*self.jobs.engine) {
                slot.used.store(false, Ordering::Relaxed);
                slot.idle.lock().last_use = Instant::now();
            } else if slot.idle.lock().last_use.elapsed() >= idle && !slot.has_preload_state() {
                slot.unload();
                unloaded += 1;
                continue;
            }
            left += 1;
        }
        self.codes.lock().retain(|_, code| code.strong_count() > 0);
        (unloaded, left)
    }

    pub fn count_unloaded(&self, programs: usize) {
        self.jobs.metrics.unloaded(programs);
    }

    /// Waits until a program is loaded; returns at once if one was loaded since the last call.
    pub async fn wait_for_load(&self) {
        self.loaded.notified().await;
    }

    fn slots(&self) -> Vec<Arc<ProgramSlot<E>>> {
        self.shards.iter().flat_map(|shard| shard.load().values().cloned().collect::<Vec<_>>()).collect()
    }

    fn shard(&self, key: &ProgramKey) -> &ArcSwap<Shard<E>> {
        self.shard_of(&key.component)
    }

    /// All programs of a component are in one shard.
    fn shard_of(&self, component: &ComponentId) -> &ArcSwap<Shard<E>> {
        let mut hasher = DefaultHasher::new();
        component.app.name.hash(&mut hasher);
        let number = usize::try_from(hasher.finish() % PROGRAM_SHARDS as u64).expect("it is smaller than a usize");
        &self.shards[number]
    }
}

impl<E: Engine> Programs<E> {
    /// Returns the redactor for the responses of the program `key`, unless that program has been stopped.
    pub fn redactor(&self, key: &ProgramKey) -> Option<Redactor> {
        self.shard(key).load().get(key).map(|slot| redactor(&slot.secrets))
    }
}

impl<E: Engine> HealthProber for Programs<E> {
    async fn send_check(self: &Arc<Self>, key: &ProgramKey, ordinal: u32, check: &HttpCheck) -> CheckOutcome {
        let Some(slot) = self.shard(key).load().get(key).cloned() else { return CheckOutcome::Skipped };
        // Each check would start the program, and with it a second scheduler.
        if slot.is_healthy.load(Ordering::Relaxed) && slot.guest().is_some_and(|guest| guest.is_on_standby()) {
            return CheckOutcome::Passed;
        }
        let program = match slot.program() {
            Some(program) => Ok(program),
            None => self.open(key.clone(), slot.clone()).await,
        };
        match program {
            Ok(program) => {
                let outcome = self.jobs.engine.check(&program, ordinal, check).await;
                slot.is_healthy.store(outcome == CheckOutcome::Passed, Ordering::Relaxed);
                outcome
            }
            Err(failure) if failure.retry == RetryPolicy::Never => {
                CheckOutcome::Failed { how: format!("but its code cannot be opened: {failure}") }
            }
            Err(_) => CheckOutcome::Skipped,
        }
    }
}

impl<E: Engine> fmt::Debug for Programs<E> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Programs").finish_non_exhaustive()
    }
}

impl<E: Engine> ProgramSlot<E> {
    pub fn assigned(&self) -> &AssignedProgram {
        &self.assigned
    }

    /// The program if it is loaded; marks it as used.
    fn program(&self) -> Option<Arc<E::Program>> {
        if !self.used.load(Ordering::Relaxed) {
            self.used.store(true, Ordering::Relaxed);
        }
        self.loaded.load().as_ref().map(|loaded| loaded.program.clone())
    }

    /// Does not count as use.
    pub fn guest(&self) -> Option<Arc<runtime::Program>> {
        self.loaded.load().as_ref().and_then(|loaded| E::guest(&loaded.program).cloned())
    }

    pub fn keeps_running(&self) -> bool {
        self.guest().is_some_and(|guest| guest.keeps_running())
    }

    fn has_preload_state(&self) -> bool {
        self.guest().is_some_and(|guest| guest.has_preload_state())
    }

    fn preload_obstacle(&self) -> Option<String> {
        self.guest()?.preload_obstacle()
    }

    fn is_loaded(&self) -> bool {
        self.loaded.load().is_some()
    }

    fn is_used(&self, engine: &E) -> bool {
        self.used.load(Ordering::Relaxed)
            || self.keeps_running()
            || self.loaded.load().as_ref().is_some_and(|loaded| engine.is_busy(&loaded.program))
    }

    fn load(&self, program: Arc<E::Program>, code: Arc<E::Code>) {
        let mut cold = self.idle.lock();
        cold.last_use = Instant::now();
        cold.failed = None;
        self.loaded.store(Some(Arc::new(LoadedProgram { program, _code: code })));
    }

    fn unload(&self) {
        self.loaded.store(None);
    }

    /// A recent failure: opening the program again would fail the same way.
    fn recent_failure(&self) -> Option<JobError> {
        self.idle.lock().failed.as_ref().filter(|(at, _)| at.elapsed() < REOPEN_FAILED_FOR).map(|(_, failure)| failure.clone())
    }
}

//! The agent owns what this node runs: it receives assignments and job results, takes steps, publishes the routing
//! table and reports. Jobs run as tasks beside it and come back as a [`Wake`]; it never answers a request itself.

pub(crate) mod drains;
mod file_times;
mod jobs;
pub mod listener_gate;
pub(crate) mod readiness;
pub(crate) mod secret_wait;
mod start;
mod volumes;

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
    time::{Duration, Instant},
};

use api::node::{AssignedFile, AssignedProgram, AssignmentPart};
use model::{
    Code,
    backoff::Backoff,
    id::{AppId, Digest, PlacementId},
};
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::{JoinHandle, JoinSet},
};
use tokio_util::sync::CancellationToken;

use crate::{
    agent::{
        drains::Drains,
        jobs::{joined, run, states_of_job},
    },
    assignment::{
        busy_instances::BusyInstances,
        endpoints::Endpoints,
        next_step::{PlacementState, PlacementStep},
        secrets::{MissingSecret, RouteCertificates, SecretStore, SecretUpdate, take_secrets},
        state::{AgentStatus, AssignmentState, ProgramKey, is_same_program},
    },
    control_plane::AssignmentOffer,
    limits::{INSTANCE_DRAIN_MIN, INSTANCE_DRAIN_REMOTE_MIN, RETRY_WAIT_MAX, RETRY_WAIT_MIN, STEP_TRIES_MAX},
    programs::{
        ProgramSlot, Programs,
        engine::{Engine, JobError, RetryPolicy},
        health::{Health, HealthChecks},
        precompile::PrecompileQueue,
        prepare::{Job, JobOutput, Jobs},
    },
    requests::routing_table::GatewayFeed,
    telemetry::node_health::FailedWrites,
};

/// A job and its result.
type EndedJob<E> = (Job, Result<JobOutput<Arc<ProgramSlot<E>>>, JobError>);

/// Reasons for the agent to act.
enum Wake<E: Engine> {
    /// A new assignment, from the control plane or from disk.
    AssignmentReceived(AssignmentPart, Option<oneshot::Sender<()>>),
    /// A job ended, or its retry delay is over.
    JobEnded(EndedJob<E>),
    /// The health of a program changed, and with it the state of its instances.
    HealthChanged(ProgramKey, PlacementState),
    /// A draining instance has no requests any more.
    Drained(PlacementId),
    /// A placement has attached, lost or released its Volume.
    VolumeChanged(PlacementId, volumes::Event),
    /// A program was preloaded, or starts plainly.
    PreloadChanged,
    /// A precompilation is due.
    Timer,
    /// The worker stops; the gateway drains the requests.
    Stop,
}

/// What the agent needs.
pub struct Agent<E: Engine> {
    pub jobs: Arc<Jobs<E>>,
    /// The callable programs; shared with the request path.
    pub programs: Arc<Programs<E>>,
    /// Receives the routing table, and counts requests in flight.
    pub gateway: gateway::Handle,
    pub feed: GatewayFeed,
    pub busy: BusyInstances,
    pub failed_writes: watch::Sender<FailedWrites>,
    /// How long a withdrawn instance may finish its requests.
    pub drain_max: Duration,
    pub status: watch::Sender<AgentStatus>,
    /// The assignment to write to disk for a restart.
    pub saved_assignment: watch::Sender<Option<AssignmentState>>,
    /// The secret values to pass to the next worker.
    pub saved_secrets: watch::Sender<Arc<SecretStore>>,
    /// TLS certificates of routes.
    pub certificates: watch::Sender<Arc<RouteCertificates>>,
    /// Shows whether gateways of other nodes call instances of this one.
    pub endpoints: watch::Receiver<Endpoints>,
}

/// The agent while it runs.
struct RunningAgent<E: Engine> {
    agent: Agent<E>,
    state: AssignmentState,
    secrets: SecretStore,
    running: JoinSet<EndedJob<E>>,
    /// Jobs that run or wait for a retry.
    active_jobs: HashSet<Job>,
    failures: BTreeMap<Job, u32>,
    drains: Drains,
    volumes: volumes::Volumes,
    checks: HealthChecks<Programs<E>>,
    /// Artifacts whose code file cannot be opened; their code is compiled again.
    unusable_code: HashSet<Digest>,
    /// Guest files of every program that has some, until it is removed.
    files: BTreeMap<ProgramKey, Vec<AssignedFile>>,
    /// Removes unused guest files.
    file_removal: Option<JoinHandle<()>>,
    /// Code for instances that may be placed here later.
    precompile: PrecompileQueue,
    /// The programs with `reuse.keepRunning`.
    kept_running: HashSet<ProgramKey>,
}

impl<E: Engine> Agent<E> {
    /// Serves the assignment `saved` with its secrets, then every assignment from `offers`, until `stop`.
    pub async fn run(
        self,
        (saved, secrets): (Option<AssignmentPart>, SecretStore),
        mut offers: mpsc::Receiver<AssignmentOffer>,
        stop: CancellationToken,
    ) {
        let mut work = RunningAgent {
            checks: HealthChecks::new(self.programs.clone()),
            drains: Drains::new(self.gateway.clone(), self.busy.clone(), self.drain_max),
            volumes: Default::default(),
            agent: self,
            state: AssignmentState::default(),
            secrets: SecretStore::default(),
            running: JoinSet::new(),
            active_jobs: HashSet::new(),
            failures: BTreeMap::new(),
            unusable_code: HashSet::new(),
            files: BTreeMap::new(),
            file_removal: None,
            precompile: PrecompileQueue::default(),
            kept_running: HashSet::new(),
        };
        let mut next = saved.map(|mut part| {
            secrets.restore_into(&mut part);
            Wake::AssignmentReceived(part, None)
        });
        loop {
            if let Some(wake) = next.take() {
                match wake {
                    Wake::AssignmentReceived(offered, rejected) => work.accept(offered, rejected),
                    Wake::JobEnded((job, result)) => work.job_ended(job, result),
                    Wake::HealthChanged(key, state) => work.apply_health(&key, &state),
                    Wake::Drained(placement) => work.state.set_state(placement, PlacementState::Drained),
                    Wake::VolumeChanged(placement, event) => work.volume_changed(placement, event),
                    Wake::PreloadChanged => work.agent.programs.report_preloading(),
                    Wake::Timer => {}
                    Wake::Stop => return,
                }
            }
            // Results that are ready are published together: a thousand starting programs cause tens of tables, not a
            // thousand.
            while let Some(over) = work.running.try_join_next() {
                let (job, result) = joined(over);
                work.job_ended(job, result);
            }
            work.take_steps();
            work.follow_grants();
            work.start_precompile();
            work.kept_running.retain(|key| work.agent.programs.set_running_instances(key, work.state.serving_ordinals(key)));
            work.publish();
            next = Some(work.wait(&mut offers, &stop).await);
        }
    }
}

impl<E: Engine> RunningAgent<E> {
    async fn wait(&mut self, offers: &mut mpsc::Receiver<AssignmentOffer>, stop: &CancellationToken) -> Wake<E> {
        let look = if self.state.is_settled() { self.precompile.time_until_next(Instant::now()) } else { Duration::MAX };
        tokio::select! {
            biased;
            () = stop.cancelled() => Wake::Stop,
            Some((placement, event)) = self.volumes.next_event() => Wake::VolumeChanged(placement, event),
            Some(over) = self.running.join_next() => Wake::JobEnded(joined(over)),
            offered = offers.recv() => match offered {
                Some(AssignmentOffer { part, rejected }) => Wake::AssignmentReceived(part, Some(rejected)),
                None => Wake::Stop,
            },
            (key, state) = self.checks.next_change() => Wake::HealthChanged(key, state),
            Some(placement) = self.drains.next_ended() => Wake::Drained(placement),
            () = self.agent.jobs.engine.preload_changed() => Wake::PreloadChanged,
            () = tokio::time::sleep(look) => Wake::Timer,
        }
    }

    /// Applies an assignment, or signals `rejected`: changes that follow it would have no base.
    fn accept(&mut self, mut offered: AssignmentPart, rejected: Option<oneshot::Sender<()>>) {
        let new_secrets = take_secrets(&mut offered);
        let generation = offered.generation;
        let whole = offered.since.is_none();
        let apps: Vec<_> = offered.apps.iter().map(|app| app.app.clone()).collect();
        let more = offered.more;
        let with_files = offered.apps.iter().flat_map(|app| &app.programs).filter(|program| !program.files.is_empty());
        let files: Vec<_> = with_files.map(|program| (ProgramKey::of(program), program.files.clone())).collect();
        let known = offered.apps.iter().filter_map(|app| Some((self.state.apps().get(&app.app)?, app)));
        let renewed: Vec<_> = known.flat_map(|(before, app)| file_times::taking_over(before, app)).collect();
        let checked = offered.apps.iter().flat_map(|app| &app.programs).filter(|program| self.checks.applies_to(program));
        let checked: Vec<_> = checked.map(ProgramKey::of).collect();
        let prepare: Vec<Digest> = offered.apps.iter().flat_map(|app| &app.prepare).copied().collect();
        match self.state.accept(offered) {
            Err(stale) => {
                // A server that has just started catches up within moments.
                tracing::info!(reason = %stale, "the server is behind; keeping the current assignment");
                if let Some(rejected) = rejected {
                    // The receiver is gone when the stream has ended by itself.
                    let _ = rejected.send(());
                }
            }
            Ok(()) => {
                tracing::debug!(generation = %generation, whole, apps = apps.len(), "applied an assignment");
                self.agent.jobs.engine.set_bookings(&self.state, &apps);
                self.track_files(files, more);
                for list in renewed {
                    let files = self.agent.jobs.files.clone();
                    tokio::task::spawn_blocking(move || files.renew_times(&list));
                }
                self.drains.update(&self.state);
                self.apply_secrets(new_secrets, &apps);
                checked.iter().for_each(|key| self.update_health_check(key));
                self.precompile.add(prepare, Instant::now());
                self.agent.saved_assignment.send_replace(Some(self.state.clone()));
            }
        }
    }

    /// Applies the secret values that came with `apps`, and starts the programs that waited for them or have other values now.
    fn apply_secrets(&mut self, new_secrets: SecretUpdate, apps: &[AppId]) {
        let are_changed = self.secrets.apply(new_secrets);
        if are_changed {
            self.agent.saved_secrets.send_replace(Arc::new(self.secrets.clone()));
            self.state.retry_waiting_for_secrets();
        }
        if are_changed || apps.iter().any(|app| self.secrets.has_app(app)) {
            let certificates = Arc::new(self.secrets.certificates(&self.state));
            self.agent.certificates.send_if_modified(|known| std::mem::replace(known, certificates) != *known);
        }
        let mut sites = self.state.take_changed_sites();
        sites.retain(|key| self.state.program(key).is_some_and(|program| self.agent.jobs.sites.has(program.digest)));
        for key in self.state.take_changed_programs().into_iter().chain(sites) {
            if self.agent.programs.contains(&key) {
                self.reload(key);
            }
        }
    }

    /// Replaces a running program by one with the current values; the old one serves until then.
    fn reload(&mut self, key: ProgramKey) {
        if self.state.needs_program(&key) {
            self.agent.programs.set_reload_outdated(&key, self.active_jobs.contains(&Job::Reload(key.clone())));
            self.start_program(Job::Reload(key));
        }
    }

    /// Starts a job of a program once its secrets are here; returns the new state of its placements.
    fn start_program(&mut self, job: Job) -> PlacementState {
        let unknown = || PlacementState::WaitingForSecrets { message: "waits for its assignment".to_owned() };
        let (Job::Start(key) | Job::Reload(key)) = &job else { return unknown() };
        let Some(assigned) = self.state.program(key).cloned() else { return unknown() };
        let secrets = self.secrets.values(&assigned);
        if let Err(missing @ MissingSecret::NotReceived { .. }) = &secrets {
            let message = missing.to_string();
            tracing::warn!(component = %key.component, waits = message, "a program waits for its secrets");
            return PlacementState::WaitingForSecrets { message };
        }
        if self.active_jobs.insert(job.clone()) {
            let jobs = self.agent.jobs.clone();
            let programs = self.agent.programs.clone();
            let check = start::retries(&self.state, key).filter(|_| matches!(job, Job::Start(_)));
            let earlier = start::obstacle(&self.state, key).cloned().unwrap_or_default();
            self.running.spawn(async move {
                let result = start::run(assigned, secrets, check, earlier, &jobs, &programs).await;
                (job, result)
            });
        }
        PlacementState::Starting
    }

    /// Ends a reload. After a failure the old program keeps serving, and the reload is retried where that may help.
    fn reload_ended(&mut self, key: ProgramKey, result: Result<JobOutput<Arc<ProgramSlot<E>>>, JobError>) {
        let job = Job::Reload(key.clone());
        match result {
            // The values that made it fail have been corrected meanwhile.
            Ok(JobOutput::Started(slot))
                if slot.guest().is_some_and(|guest| guest.has_failed_top_level())
                    && self.state.program(&key).is_some_and(|assigned| !is_same_program(assigned, slot.assigned()))
                    && self.agent.programs.contains(&key) =>
            {
                self.reload(key);
            }
            Ok(JobOutput::Started(slot)) if self.agent.programs.contains(&key) => {
                self.failures.remove(&job);
                tracing::info!(component = %key.component, revision = %key.revision, "reloaded a program with new values");
                self.insert(&key, slot);
            }
            Ok(JobOutput::RetryDue) if self.agent.programs.contains(&key) => self.reload(key),
            Ok(_) => drop(self.failures.remove(&job)),
            Err(failure) => {
                tracing::error!(job = %job, error.code = %failure.code, error = %failure.message, "cannot reload a program; it keeps its old values");
                if failure.retry != RetryPolicy::Never {
                    *self.failures.entry(job.clone()).or_default() += 1;
                    self.retry_later(job);
                }
            }
        }
    }

    /// Makes a program callable, and reloads it when its values have changed meanwhile.
    fn insert(&mut self, key: &ProgramKey, slot: Arc<ProgramSlot<E>>) {
        let lacks_files =
            |assigned: &AssignedProgram| assigned.earlier != slot.assigned().earlier && self.agent.jobs.sites.has(assigned.digest);
        let is_old = self.state.program(key).is_some_and(|assigned| !is_same_program(assigned, slot.assigned()) || lacks_files(assigned));
        if slot.keeps_running() {
            self.kept_running.insert(key.clone());
        }
        self.agent.programs.insert(key, slot);
        if is_old {
            self.reload(key.clone());
        }
    }

    fn track_files(&mut self, files: Vec<(ProgramKey, Vec<AssignedFile>)>, more: bool) {
        // An earlier worker may have left files, and apps that are still to come may need them.
        let due = !more && (self.file_removal.is_none() || !files.is_empty());
        self.files.extend(files);
        if due {
            self.remove_unused_files();
        }
    }

    /// Removes unused guest files in the background.
    fn remove_unused_files(&mut self) {
        let files = self.agent.jobs.files.clone();
        files.set_wanted(self.files.values().map(Vec::as_slice));
        self.file_removal = Some(tokio::task::spawn_blocking(move || files.remove_unused()));
    }

    fn take_steps(&mut self) {
        loop {
            let steps = self.state.next_steps();
            if steps.is_empty() {
                return;
            }
            for (placement, step) in steps {
                self.take_step(placement, step);
            }
        }
    }

    /// Takes `step`. The placement changes its state in any case, so that no step runs twice.
    fn take_step(&mut self, placement: PlacementId, step: PlacementStep) {
        let Some(local) = self.state.placements().get(&placement) else { return };
        let key = local.key.clone();
        let digest = local.digest;
        tracing::debug!(placement.id = %placement, component = %key.component, step = ?step, "next step of a placement");
        let state = match step {
            PlacementStep::Fetch if self.agent.programs.contains(&key) && !self.lacks_volume(placement, &key) => PlacementState::Started,
            PlacementStep::Fetch if self.agent.jobs.has_code(digest) && !self.unusable_code.contains(&digest) => PlacementState::Compiled,
            PlacementStep::Fetch if self.agent.jobs.has_artifact(digest) => PlacementState::Fetched,
            PlacementStep::Fetch => self.spawn_job(Job::Fetch(digest), PlacementState::Fetching),
            PlacementStep::Compile => self.spawn_job(Job::Compile(digest), PlacementState::Compiling),
            PlacementStep::Start if self.lacks_volume(placement, &key) => self.await_grant(placement, key),
            PlacementStep::Start => self.start_program(Job::Start(key.clone())),
            PlacementStep::Publish => {
                self.state.program(&key).map_or(PlacementState::Ready, |program| self.checks.track(program, Health::Unknown))
            }
            PlacementStep::Withdraw if self.volumes.is_attached(placement) => {
                self.release_volume(placement, local.target(), self.callable_for())
            }
            PlacementStep::Drop if self.volumes.is_attached(placement) => self.release_volume(placement, local.target(), Duration::ZERO),
            PlacementStep::Withdraw => {
                let (programs, target) = (self.agent.programs.clone(), local.target());
                self.drains.begin(placement, local, &self.state, self.callable_for(), async move { programs.stop_instance(&target).await });
                PlacementState::Draining
            }
            PlacementStep::Drop => {
                self.forget_volume(placement);
                self.state.set_state(placement, PlacementState::Stopped);
                if !self.state.needs_program(&key) {
                    self.agent.programs.remove(&key);
                    self.checks.stop(&key);
                    if self.files.remove(&key).is_some() {
                        self.remove_unused_files();
                    }
                }
                PlacementState::Stopped
            }
        };
        self.state.set_state(placement, state);
    }

    /// How long a withdrawn instance must still take requests.
    fn callable_for(&self) -> Duration {
        let endpoints = self.agent.endpoints.borrow();
        if endpoints.has_other_nodes() { INSTANCE_DRAIN_REMOTE_MIN + endpoints.propagation_delay() } else { INSTANCE_DRAIN_MIN }
    }

    /// Checks a running program as it is assigned now. An instance with traffic keeps it until its checks fail.
    fn update_health_check(&mut self, key: &ProgramKey) {
        if let Some(program) = self.state.program(key).filter(|_| self.agent.programs.contains(key)) {
            let state = self.checks.track(program, Health::Healthy);
            self.apply_health(key, &state);
        }
    }

    /// Adds the instances of a program to the routing table or removes them, by its health.
    fn apply_health(&mut self, key: &ProgramKey, state: &PlacementState) {
        for placement in self.state.placements_of_program(key) {
            let before = self.state.placements().get(&placement).map(|local| &local.state);
            let is_checked = matches!(before, Some(PlacementState::Checking | PlacementState::Unhealthy { .. } | PlacementState::Ready));
            if is_checked && before != Some(state) {
                self.state.set_state(placement, state.clone());
            }
        }
    }

    /// Precompiles code for later instances, while no placement of this node is being prepared.
    fn start_precompile(&mut self) {
        let now = Instant::now();
        if !self.state.is_settled() || !self.precompile.time_until_next(now).is_zero() {
            return;
        }
        let jobs = &self.agent.jobs;
        if let Some(digest) = self.precompile.start_next(now, |digest| self.state.precompiles(digest) && !jobs.has_code(digest)) {
            self.spawn_job(Job::Fetch(digest), PlacementState::Fetching);
        }
    }

    /// Continues the precompilation when `job` was a part of it.
    fn continue_precompile(&mut self, job: &Job, failed: Option<RetryPolicy>) {
        match job {
            Job::Fetch(digest) if self.precompile.is_current(*digest) && failed.is_none() => {
                self.spawn_job(Job::Compile(*digest), PlacementState::Compiling);
            }
            Job::Fetch(digest) | Job::Compile(digest) if self.precompile.is_current(*digest) => {
                self.precompile.finish(failed, Instant::now());
            }
            _ => {}
        }
    }

    fn spawn_job(&mut self, job: Job, state: PlacementState) -> PlacementState {
        if self.active_jobs.insert(job.clone()) {
            let jobs = self.agent.jobs.clone();
            self.running.spawn(async move {
                let result = run(&job, &jobs).await;
                (job, result)
            });
        }
        state
    }

    fn job_ended(&mut self, job: Job, result: Result<JobOutput<Arc<ProgramSlot<E>>>, JobError>) {
        self.active_jobs.remove(&job);
        if let Job::Reload(key) = job {
            return self.reload_ended(key, result);
        }
        if !matches!(result, Ok(JobOutput::RetryDue)) {
            self.continue_precompile(&job, result.as_ref().err().map(|failure| failure.retry));
        }
        let (busy, before, after) = states_of_job(&job);
        let concerned = job.waiting_placements(&self.state);
        match result {
            Ok(JobOutput::RetryDue) if matches!(&job, Job::Start(key) if start::is_paused(&self.state, key)) => {
                self.retry_after(job, start::BLOCKED_RETRY_DELAY);
            }
            Ok(JobOutput::RetryDue) => {
                let distrusted = self.digests(&concerned).any(|digest| self.unusable_code.contains(&digest));
                let before = if distrusted && busy == PlacementState::Starting { PlacementState::Absent } else { before };
                self.state.advance(&concerned, &busy, &before);
            }
            Ok(JobOutput::Blocked(obstacle)) => {
                self.state.set_start_obstacle(&concerned, &obstacle);
                self.retry_after(job, start::BLOCKED_RETRY_DELAY);
            }
            Ok(done) => {
                self.agent.failed_writes.send_modify(|failed| failed.remove(&job));
                self.failures.remove(&job);
                let moved = self.state.advance(&concerned, &busy, &after);
                match (done, &job) {
                    (JobOutput::Started(slot), Job::Start(key)) if moved => self.insert(key, slot),
                    (JobOutput::Compiled, Job::Compile(digest)) => {
                        self.unusable_code.remove(digest);
                    }
                    _ => {}
                }
            }
            Err(failure) => self.job_failed(job, failure),
        }
    }

    fn job_failed(&mut self, job: Job, failure: JobError) {
        let tries = self.failures.entry(job.clone()).or_default();
        *tries += 1;
        let again = match failure.retry {
            RetryPolicy::Never => false,
            RetryPolicy::Limited | RetryPolicy::Recompile => *tries < STEP_TRIES_MAX,
            RetryPolicy::Always => true,
        };
        tracing::warn!(job = %job, error.code = %failure.code, error = %failure.message, tries = *tries, again, "a job failed");
        let concerned = job.waiting_placements(&self.state);
        if failure.code == Code::E0406 {
            self.agent.failed_writes.send_modify(|failed| failed.insert(&job, &failure.message, concerned.clone()));
        }
        if concerned.is_empty() {
            self.failures.remove(&job);
            return;
        }
        if failure.retry == RetryPolicy::Recompile {
            let distrusted: Vec<_> = self.digests(&concerned).collect();
            self.unusable_code.extend(distrusted);
        }
        if again {
            self.retry_later(job);
        } else {
            self.failures.remove(&job);
            let failed = PlacementState::Failed { code: failure.code.into(), message: failure.message };
            self.state.advance(&concerned, &states_of_job(&job).0, &failed);
        }
    }

    fn digests(&self, placements: &[PlacementId]) -> impl Iterator<Item = Digest> {
        placements.iter().filter_map(|id| self.state.placements().get(id)).map(|local| local.digest)
    }

    fn retry_later(&mut self, job: Job) {
        let wait = Backoff::new(RETRY_WAIT_MIN, RETRY_WAIT_MAX).delay_after(self.failures.get(&job).copied().unwrap_or_default());
        self.retry_after(job, wait);
    }

    fn retry_after(&mut self, job: Job, wait: Duration) {
        self.active_jobs.insert(job.clone());
        self.running.spawn(async move {
            tokio::time::sleep(wait).await;
            (job, Ok(JobOutput::RetryDue))
        });
    }

    /// Publishes the routing table before the status, so that an instance that is reported as ready can be reached.
    fn publish(&mut self) {
        if let Some(table) = self.agent.feed.next_table(&self.state, &self.secrets) {
            self.agent.feed.set_trusted_proxies(&self.agent.gateway, &self.state);
            self.agent.gateway.publish_with_rooms(table, |target| self.agent.jobs.engine.room(target));
        }
        self.agent.status.send_if_modified(|seat| {
            let got_secrets = !seat.has_secrets && self.state.is_assigned() && self.secrets.covers(&self.state);
            seat.has_secrets |= got_secrets;
            let modified = got_secrets || seat.assignment.version() != self.state.version();
            if modified {
                (seat.assignment, seat.settled) = (self.state.clone(), self.state.is_settled());
            }
            // Not worth a report of its own.
            seat.precompiling = !self.precompile.is_empty();
            modified
        });
    }
}

//! Slow work: downloading artifacts and compiling them. Limits how many jobs run at once; the agent decides which.

use std::{collections::BTreeMap, fmt, path::Path, sync::Arc, time::Instant};

use api::node::{AssignedFile, AssignedProgram};
use http::StatusCode;
use model::{Code, dependency::Composition, id::Digest, problem::chain};
use tokio::{io::AsyncReadExt as _, sync::Semaphore};

use crate::{
    assignment::{next_step::StartObstacle, state::ProgramKey},
    control_plane::{ControlPlaneClient, ControlPlaneError},
    directories::Directories,
    limits::{
        COMPILES_ASKED_MAX, COMPOSITION_BYTES_MAX, EARLIER_SITES_WAIT_MAX, FETCHES_MAX, RECOMPILE_WAIT_MAX, STARTS_MAX, retry_backoff,
    },
    programs::{
        engine::{Engine, JobError, RetryPolicy},
        guest_files::{GuestFiles, GuestFilesError},
        site_files::SiteFiles,
    },
    supervisor_link::{CompileError, SupervisorLink},
    worker_metrics::WorkerMetrics,
};

/// A unit of slow work. Placements with the same need share the job.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Job {
    /// Download the artifact.
    Fetch(Digest),
    /// Have the artifact compiled.
    Compile(Digest),
    /// Open the code and start a probe sandbox.
    Start(ProgramKey),
    /// The same with other values, in place of a running program.
    Reload(ProgramKey),
}

/// The result of a successful job.
pub enum JobOutput<S> {
    Fetched,
    Compiled,
    /// A probe sandbox has started.
    Started(S),
    /// The program cannot start yet, and its start is retried.
    Blocked(StartObstacle),
    /// The retry delay is over.
    RetryDue,
}

/// Runs jobs.
#[derive(Debug)]
pub struct Jobs<E> {
    pub engine: Arc<E>,
    pub metrics: Arc<WorkerMetrics>,
    control_plane: ControlPlaneClient,
    supervisor: SupervisorLink,
    directories: Directories,
    /// Read-only files of guests.
    pub files: GuestFiles,
    pub sites: SiteFiles,
    /// Limits for nodes where a thousand placements start at once.
    fetches: Semaphore,
    compiles: Semaphore,
    starts: Semaphore,
}

impl<E: Engine> Jobs<E> {
    /// Downloads with `control`, and has code compiled through `supervisor`.
    pub fn new(
        engine: Arc<E>,
        control: ControlPlaneClient,
        supervisor: SupervisorLink,
        directories: Directories,
        metrics: Arc<WorkerMetrics>,
    ) -> Self {
        let turns = Semaphore::new;
        let files = GuestFiles::new(directories.files());
        let sites = SiteFiles::new(directories.sites());
        let fetches = turns(FETCHES_MAX);
        let compiles = turns(COMPILES_ASKED_MAX);
        let starts = turns(STARTS_MAX);
        Self { engine, metrics, control_plane: control, supervisor, directories, files, sites, fetches, compiles, starts }
    }

    /// Whether the code of `digest` is on disk.
    pub fn has_code(&self, digest: Digest) -> bool {
        self.engine.has_code(digest)
    }

    /// Whether the artifact `digest` is on disk.
    pub fn has_artifact(&self, digest: Digest) -> bool {
        self.directories.artifact(digest).is_file()
    }

    pub async fn fetch(&self, digest: Digest) -> Result<(), JobError> {
        let _turn = self.fetches.acquire().await.map_err(|_| shutting_down())?;
        self.fetch_now(digest).await
    }

    /// Has the artifact compiled.
    pub async fn compile(&self, digest: Digest) -> Result<(), JobError> {
        // A site does not wait behind compilations.
        if self.install_site(digest, self.directories.artifact(digest)).await? {
            return Ok(());
        }
        let _turn = self.compiles.acquire().await.map_err(|_| shutting_down())?;
        self.compile_now(digest).await
    }

    /// A permit to start a program.
    pub async fn start_permit(&self) -> Result<tokio::sync::SemaphorePermit<'_>, JobError> {
        self.starts.acquire().await.map_err(|_| shutting_down())
    }

    /// Compiles `digest` again for requests that wait for it: without queueing behind placements, and for as long as
    /// requests may wait.
    pub async fn recompile(&self, digest: Digest) -> Result<(), JobError> {
        let begin = Instant::now();
        let mut backoff = retry_backoff();
        loop {
            let made = match self.fetch_now(digest).await {
                Ok(()) => match self.install_site(digest, self.directories.artifact(digest)).await {
                    Ok(false) => self.compile_now(digest).await,
                    installed => installed.map(drop),
                },
                Err(failure) => Err(failure),
            };
            match made {
                Err(failure) if failure.retry != RetryPolicy::Never && begin.elapsed() < RECOMPILE_WAIT_MAX => {
                    tracing::warn!(artifact = %digest.short(), error = %failure.message, "retrying to compile an artifact");
                    tokio::time::sleep(backoff.next_delay()).await;
                }
                made => return made,
            }
        }
    }

    /// Installs the files of a guest, unless they are in place.
    pub async fn install_files(&self, list: &[AssignedFile]) -> Result<(), JobError> {
        if self.files.is_installed(list) {
            return Ok(());
        }
        let artifacts: BTreeMap<_, _> = list.iter().map(|file| (file.digest, self.directories.incoming_file(file.digest))).collect();
        for (digest, path) in &artifacts {
            self.download(*digest, path).await?;
        }
        let files = self.files.clone();
        let own = list.to_vec();
        let from = artifacts.clone();
        let laid_out = tokio::task::spawn_blocking(move || files.install(&own, &from)).await;
        for path in artifacts.values() {
            remove_artifact(path).await;
        }
        match laid_out {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error @ GuestFilesError::InvalidPath { .. })) => Err(JobError::new(RetryPolicy::Never, Code::E0212, error)),
            Ok(Err(error @ GuestFilesError::Write { .. })) => Err(JobError::new(RetryPolicy::Always, Code::E0406, chain(&error))),
            Err(error) => Err(JobError::new(RetryPolicy::Limited, Code::E0406, error)),
        }
    }

    /// Gets the earlier versions of `program` if it is a site. It serves without those that cannot be had.
    pub async fn fetch_earlier_sites(&self, program: &AssignedProgram) {
        let is_missing = |digest: &&Digest| self.sites.has(program.digest) && !self.has_code(**digest);
        for digest in program.earlier.iter().filter(is_missing) {
            // Not where a job of another program may be writing it.
            let path = self.directories.incoming_file(*digest).with_extension(format!("{}.earlier", uuid::Uuid::now_v7().simple()));
            let fetched = async { self.download(*digest, &path).await.map(|()| self.install_site(*digest, path.clone()))?.await };
            if let failed @ (Err(_) | Ok(Err(_))) = tokio::time::timeout(EARLIER_SITES_WAIT_MAX, fetched).await {
                tracing::warn!(component = %program.component, artifact = %digest.short(), ?failed, "cannot get an earlier version of a site");
            }
            remove_artifact(&path).await;
        }
    }

    /// Returns whether the artifact at `path` is a site.
    async fn install_site(&self, digest: Digest, path: std::path::PathBuf) -> Result<bool, JobError> {
        let sites = self.sites.clone();
        let installed = tokio::task::spawn_blocking(move || sites.install(digest, &path)).await;
        installed.unwrap_or_else(|error| Err(JobError::new(RetryPolicy::Limited, Code::E0406, error)))
    }

    async fn fetch_now(&self, digest: Digest) -> Result<(), JobError> {
        self.download(digest, &self.directories.artifact(digest)).await
    }

    async fn download(&self, digest: Digest, path: &Path) -> Result<(), JobError> {
        match self.control_plane.fetch(digest, path).await {
            Ok(()) => Ok(()),
            Err(ControlPlaneError::Refused { status: StatusCode::NOT_FOUND, .. }) => {
                Err(JobError::new(RetryPolicy::Never, Code::E0206, format!("artifact {digest} is not in the cluster")))
            }
            // A full disk and an unreachable control plane may both recover, and the retry delay grows.
            Err(error @ ControlPlaneError::Write { .. }) => Err(JobError::new(RetryPolicy::Always, Code::E0406, chain(&error))),
            Err(error) => Err(JobError::new(RetryPolicy::Always, Code::E0407, chain(&error))),
        }
    }

    /// The parts of a composition are on disk only while it is compiled.
    async fn compile_now(&self, digest: Digest) -> Result<(), JobError> {
        let artifact = self.directories.artifact(digest);
        let composition = read_composition(&artifact).await;
        let parts = composition.iter().flat_map(Composition::parts).enumerate();
        let parts: Vec<_> = parts.map(|(index, part)| (part, self.directories.part(digest, index))).collect();
        let compile = async {
            let mut bytes = size_of_file(&artifact).await;
            for (part, path) in &parts {
                self.download(*part, path).await?;
                bytes += size_of_file(path).await;
            }
            self.compile_downloaded(digest, bytes).await
        };
        let result = compile.await;
        for (_, path) in &parts {
            remove_artifact(path).await;
        }
        result
    }

    async fn compile_downloaded(&self, digest: Digest, bytes: u64) -> Result<(), JobError> {
        let compilation = self.metrics.events.begin_compilation(digest, Some(bytes).filter(|bytes| *bytes > 0));
        let result = self.supervisor.compile(digest).await;
        let path = self.directories.artifact(digest);
        match result {
            Ok(took) => {
                self.metrics.compiled(took);
                compilation.finished(took);
                remove_artifact(&path).await;
                Ok(())
            }
            Err(CompileError::Failed { code, message, passing }) => {
                let code = Code::parse(&code).unwrap_or(Code::E0301);
                // An artifact with a wrong digest is no use for a retry either.
                if !passing || code == Code::E0209 {
                    remove_artifact(&path).await;
                }
                Err(JobError::new(if passing { RetryPolicy::Limited } else { RetryPolicy::Never }, code, message))
            }
            Err(error @ CompileError::SupervisorGone) => Err(JobError::new(RetryPolicy::Always, Code::E0407, error)),
        }
    }
}

/// `None` for any other artifact. The compiler reports one that cannot be read.
async fn read_composition(path: &Path) -> Option<Composition> {
    let mut start = Vec::new();
    tokio::fs::File::open(path).await.ok()?.take(COMPOSITION_BYTES_MAX).read_to_end(&mut start).await.ok()?;
    Composition::from_bytes(&start)
}

async fn size_of_file(path: &Path) -> u64 {
    tokio::fs::metadata(path).await.map_or(0, |metadata| metadata.len())
}

fn shutting_down() -> JobError {
    JobError::new(RetryPolicy::Limited, Code::E0302, "the worker is shutting down")
}

async fn remove_artifact(path: &std::path::Path) {
    if let Err(error) = tokio::fs::remove_file(path).await {
        tracing::debug!(path = %path.display(), error = %error, "cannot remove an artifact");
    }
}

impl fmt::Display for Job {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fetch(digest) => write!(out, "fetch {}", digest.short()),
            Self::Compile(digest) => write!(out, "compile {}", digest.short()),
            Self::Start(key) => write!(out, "start {} {}", key.component, key.revision),
            Self::Reload(key) => write!(out, "renew {} {}", key.component, key.revision),
        }
    }
}

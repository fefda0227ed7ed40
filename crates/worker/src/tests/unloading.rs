//! Idle programs: when their code is unloaded, how it is opened again, and what is evicted when too much is open.

use super::*;
use crate::{
    assignment::state::ProgramKey,
    programs::{ProgramLookup, engine::Engine as _},
};

/// Programs of a stub engine, with stubs of the control plane and of the supervisor.
struct Node {
    programs: Arc<Programs<StubEngine>>,
    engine: Arc<StubEngine>,
    _control: ControlPlaneStub,
    _parts: [AbortOnDropHandle<()>; 2],
}

impl Node {
    fn start(directory: &Path) -> Self {
        std::fs::create_dir_all(directory.join("worker/incoming")).unwrap();
        let control = ControlPlaneStub::listen(directory);
        let engine: Arc<StubEngine> = Arc::default();
        let (theirs, ours) = UnixStream::pair().unwrap();
        let (lifeline, task) = SupervisorLink::new(theirs, CancellationToken::new());
        let supervisor = tokio::spawn(supervise(ours, engine.clone(), watch::channel(false).0));
        let parts = [AbortOnDropHandle::new(tokio::spawn(task)), AbortOnDropHandle::new(supervisor)];
        let directories = Directories::new(directory);
        let counts = Arc::new(WorkerMetrics::register(&mut Registry::default()));
        identify(directory);
        let identity = crate::worker_identity::WorkerIdentity::read(&directories).unwrap();
        let control_of_worker = crate::control_plane::ControlPlaneClient::new(
            crate::control_plane::connection::ControlPlaneTransport::Socket(
                crate::control_plane::socket::ControlSocket::new(directories.control_socket()),
                Default::default(),
            ),
            identity,
            Default::default(),
            watch::channel(Endpoints::default()).1,
        );
        let jobs = Arc::new(Jobs::new(engine.clone(), control_of_worker, lifeline, directories, counts));
        Self { programs: Arc::new(Programs::new(jobs)), engine, _control: control, _parts: parts }
    }

    /// Starts `component` with the code of `artifact`.
    async fn run(&self, component: &str, artifact: &str) -> ProgramKey {
        let digest = Digest::of(artifact.as_bytes());
        self.engine.code.lock().insert(digest);
        let assigned = AssignedProgram { digest, ..place(component, 1, 1, Wanted::Run) };
        let key = ProgramKey::of(&assigned);
        let slot = self.programs.start(Arc::new(assigned), Default::default()).await.unwrap();
        self.programs.insert(&key, slot);
        key
    }

    async fn open(&self, key: &ProgramKey) -> Result<Arc<Echo>, JobError> {
        match self.programs.find(key).expect("it was inserted") {
            ProgramLookup::Loaded(program) => Ok(program),
            ProgramLookup::Unloaded(slot) => self.programs.open(key.clone(), slot).await,
        }
    }

    fn opened(&self) -> u64 {
        self.engine.opened.load(Ordering::Relaxed)
    }

    /// Checks for idle programs twice: the first check clears the marks of earlier requests.
    fn sweep(&self) -> (usize, usize) {
        self.programs.unload_idle(Duration::ZERO);
        self.programs.unload_idle(Duration::ZERO);
        (self.programs.loaded(), 0)
    }
}

#[tokio::test]
async fn unloads_idle_program_and_reopens_it_once() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::start(directory.path());
    let key = node.run("hello/web", "hello/web").await;
    assert_eq!((node.programs.loaded(), node.opened()), (1, 1));
    let program = node.open(&key).await.unwrap();
    assert_eq!(node.programs.unload_idle(Duration::ZERO), (0, 1), "it had a request since the last check");
    assert_eq!(node.programs.unload_idle(Duration::ZERO), (0, 1), "a request is in flight");
    drop(program);
    assert_eq!(node.programs.unload_idle(Duration::from_secs(3600)), (0, 1), "the idle time is too short");
    assert_eq!(node.programs.unload_idle(Duration::ZERO), (1, 0));
    let asked = futures_util::future::join_all((0..20).map(|_| node.open(&key))).await;
    assert!(asked.into_iter().all(|program| program.unwrap().name == "hello/web r1"));
    assert_eq!((node.programs.loaded(), node.opened()), (1, 2), "twenty concurrent requests open the code once");
}

#[tokio::test]
async fn programs_of_one_artifact_share_its_code() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::start(directory.path());
    for number in 0..20 {
        node.run(&format!("app-{number}/web"), "hello/web").await;
    }
    assert_eq!((node.programs.loaded(), node.opened()), (20, 1));
}

#[tokio::test]
async fn recompiles_missing_code_on_request() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::start(directory.path());
    let key = node.run("hello/web", "hello/web").await;
    node.sweep();
    node.engine.code.lock().clear();
    assert_eq!(node.open(&key).await.unwrap().name, "hello/web r1");
    assert!(node.engine.has_code(Digest::of(b"hello/web")));
}

#[tokio::test]
async fn failed_recompile_is_cached_briefly() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::start(directory.path());
    let key = node.run("hello/web", "unknown to the control plane").await;
    node.sweep();
    node.engine.code.lock().clear();
    let failure = node.open(&key).await.err().expect("the artifact does not exist");
    assert_eq!((failure.code.as_str(), failure.retry), ("E0206", RetryPolicy::Never));
    let opened = node.opened();
    assert_eq!(node.open(&key).await.err(), Some(failure));
    assert_eq!(node.opened(), opened, "the second request gets the same error");
}

#[tokio::test]
async fn evicts_least_recently_used_code_but_none_in_use() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::start(directory.path());
    let first = node.run("first/web", "one").await;
    let second = node.run("second/web", "two").await;
    node.programs.unload_idle(Duration::from_secs(3600));
    let held = node.open(&first).await.unwrap();
    let third = node.run("third/web", "three").await;
    let loaded = |key| matches!(node.programs.find(key), Some(ProgramLookup::Loaded(_)));
    assert!(loaded(&first) && loaded(&third) && !loaded(&second), "two artifacts may be open, and the second is least recently used");
    let other = node.open(&third).await.unwrap();
    let failure = node.open(&second).await.err().expect("both artifacts have requests");
    assert_eq!((failure.code.as_str(), failure.retry), ("E0308", RetryPolicy::Limited));
    assert!(failure.message.contains("all 2 code files"), "{failure}");
    drop((held, other));
}

#[tokio::test]
async fn counters_live_until_last_program_is_removed() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::start(directory.path());
    let first = node.run("hello/web", "one").await;
    let second = ProgramKey { revision: model::id::RevisionNumber(2), ..first.clone() };
    let Some(ProgramLookup::Loaded(_)) = node.programs.find(&first) else { panic!("it was started") };
    let assigned = AssignedProgram { digest: Digest::of(b"one"), ..place("hello/web", 2, 2, Wanted::Run) };
    node.programs.insert(&second, node.programs.start(Arc::new(assigned), Default::default()).await.unwrap());
    node.sweep();
    node.programs.remove(&first);
    assert!(node.engine.forgotten.lock().is_empty(), "another revision is still here");
    node.programs.remove(&second);
    assert_eq!(*node.engine.forgotten.lock(), ["hello/web"]);
}

//! Clients that write and read Configs or Store keys through all servers at once, and record every response. Retries
//! use the same idempotency key and count as one operation.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::{
    sync::{OwnedRwLockWriteGuard, RwLock, watch},
    task::JoinSet,
};

use crate::{
    eventually,
    history::{Action, History, Operation, Outcome, VersionedValue},
    linearizable,
    session::{Put, ReadResult, Session, WriteResult},
};

/// Timeout of one attempt: a stopped server does not respond.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

/// Attempts per operation, each on another server.
const ATTEMPTS: usize = 4;

/// Backoff after a failed attempt: a refused connection must not become a busy loop.
const BACKOFF: Duration = Duration::from_millis(25);

/// One write in so many goes to a new key that is written once.
const WRITE_ONCE_EVERY: u64 = 8;

/// Maximum of write-once keys: a cluster stores at most 10,000 Configs.
const WRITE_ONCE_MAX: u32 = 4_000;

/// Size of a value.
const VALUE_BYTES: usize = 64;

/// Parameters of the clients.
#[derive(Debug, Clone)]
pub struct Workload {
    /// `127.0.0.1:PORT` of every server's API.
    pub servers: Vec<String>,
    /// Number of concurrent clients.
    pub clients: u32,
    /// Keys that they share.
    pub keys: u32,
}

/// Pause of a pinned client between operations, which leaves CPU time for the servers.
pub(crate) const PAUSE: Duration = Duration::from_millis(30);

/// What the clients read and write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resource {
    /// Replicated by the control plane's Raft group.
    Configs,
    /// The keys of [`crate::store::STORE`], replicated by the storage group.
    StoreKeys,
}

impl Resource {
    pub async fn put(self, session: &mut Session, put: Put<'_>, timeout: Duration) -> WriteResult {
        match self {
            Self::Configs => session.put(put, timeout).await,
            Self::StoreKeys => session.put_key(put, timeout).await,
        }
    }

    pub async fn read(self, session: &mut Session, name: &str, timeout: Duration) -> ReadResult {
        match self {
            Self::Configs => session.read(name, timeout).await,
            Self::StoreKeys => session.read_key(name, timeout).await,
        }
    }
}

/// Running clients.
pub struct Clients {
    resource: Resource,
    /// Each operation holds a read lock.
    activity: Arc<RwLock<()>>,
    history: Arc<History>,
    stop: Arc<AtomicBool>,
    running: JoinSet<()>,
    servers: watch::Sender<Vec<String>>,
    values: Arc<AtomicU64>,
}

/// Result of a finished run.
#[derive(Debug)]
pub struct Summary {
    /// Every operation.
    pub operations: Vec<Operation>,
    /// Writes that were acknowledged.
    pub acknowledged: u64,
    /// Operations with an unknown outcome.
    pub unknown: u64,
}

impl Clients {
    /// Starts clients that use Configs through random servers, as fast as they can.
    pub fn start(workload: &Workload) -> Self {
        Self::spawn(workload, Resource::Configs, false)
    }

    /// Starts paced clients that each try the same server first. A faulty server then keeps receiving requests, and delays no other client.
    pub fn pinned(workload: &Workload, resource: Resource) -> Self {
        Self::spawn(workload, resource, true)
    }

    fn spawn(workload: &Workload, resource: Resource, is_pinned: bool) -> Self {
        let activity = Arc::new(RwLock::new(()));
        let history = Arc::new(History::default());
        let stop = Arc::new(AtomicBool::new(false));
        let values = Arc::new(AtomicU64::new(1));
        let write_once_keys = Arc::new(AtomicU64::new(0));
        let servers = watch::Sender::new(workload.servers.clone());
        let mut running = JoinSet::new();
        for number in 0..workload.clients {
            let mut client = Client {
                number,
                resource,
                is_pinned,
                sessions: workload.servers.iter().map(|server| Session::new(server)).collect(),
                servers: servers.subscribe(),
                history: history.clone(),
                values: values.clone(),
                write_once_keys: write_once_keys.clone(),
                keys: workload.keys,
                // Any odd seed reaches all keys; each client has its own.
                random_state: u64::from(number) * 2 + 0x9e37_79b9_7f4a_7c15,
                last: vec![None; workload.keys as usize],
            };
            let (stop, activity) = (stop.clone(), activity.clone());
            running.spawn(async move {
                while !stop.load(Relaxed) {
                    if is_pinned {
                        tokio::time::sleep(PAUSE).await;
                    }
                    let _active = activity.read().await;
                    client.run_operation().await;
                }
            });
        }
        Self { resource, activity, history, stop, running, servers, values }
    }

    /// Waits for the operations in flight. No operation starts until the guard is dropped.
    pub async fn suspend(&self) -> OwnedRwLockWriteGuard<()> {
        self.activity.clone().write_owned().await
    }

    /// Sets new addresses of the servers, in the same order, `127.0.0.1:PORT` of each.
    pub fn set_servers(&self, servers: Vec<String>) {
        self.servers.send_replace(servers);
    }

    /// The record of all responses.
    pub(crate) fn history(&self) -> &History {
        &self.history
    }

    /// A value that no client has written yet.
    pub(crate) fn next_value(&self) -> u64 {
        self.values.fetch_add(1, Relaxed)
    }

    /// Waits until `more` further writes are acknowledged.
    pub async fn acknowledged(&self, more: u64) {
        let goal = self.history.acknowledged() + more;
        eventually("more acknowledged writes", || async { (self.history.acknowledged() >= goal).then_some(()) }).await;
    }

    /// Writes acknowledged so far.
    pub fn written(&self) -> u64 {
        self.history.acknowledged()
    }

    /// Stops the clients without checking the history.
    pub async fn pause(&mut self) {
        self.stop.store(true, Relaxed);
        while let Some(ended) = self.running.join_next().await {
            ended.expect("a client never panics");
        }
    }

    /// Stops the clients, waits until all servers hold the same data, reads every key once more, and panics unless the history is linearizable.
    /// Then every acknowledged write is on every server.
    pub async fn finish(mut self) -> Summary {
        self.pause().await;
        let called = self.history.start_call();
        let servers = self.servers.borrow().clone();
        let stored = BTreeMap::from_iter(match self.resource {
            Resource::Configs => converged_configs(&servers).await,
            Resource::StoreKeys => converged_keys(&servers).await,
        });
        let mut last: Vec<(u32, Option<VersionedValue>)> =
            self.history.operations().iter().map(|operation| (operation.key, None)).collect();
        last.sort_by_key(|(key, _)| *key);
        last.dedup_by_key(|(key, _)| *key);
        for (key, seen) in &mut last {
            *seen = stored.get(&config_name(*key)).copied();
            self.history.end_call(u32::MAX, *key, Action::Read, called, Outcome::Read(*seen));
        }
        assert_eq!(self.history.unexpected_responses(), Vec::<String>::new(), "unexpected responses");
        let operations = self.history.operations();
        let violation = tokio::task::spawn_blocking(move || (linearizable::check(&operations), operations)).await;
        let (checked, operations) = violation.expect("the checker does not panic");
        checked.unwrap_or_else(|violation| panic!("the history of {:?} is not linearizable: {violation:?}", self.resource));
        let unknown = operations.iter().filter(|operation| operation.outcome == Outcome::Unknown).count() as u64;
        let summary = Summary { acknowledged: self.history.acknowledged(), unknown, operations };
        println!(
            "{} operations, {} writes acknowledged, {} unknown: linearizable",
            summary.operations.len(),
            summary.acknowledged,
            summary.unknown
        );
        summary
    }
}

/// The Configs, once every server's local copy equals the linearizable list.
async fn converged_configs(servers: &[String]) -> Vec<(String, VersionedValue)> {
    eventually("identical Configs on every server", || async {
        let (index, configs) = Session::new(&servers[0]).list(false, ATTEMPT_TIMEOUT).await?;
        for server in servers {
            let (reached, there) = Session::new(server).list(true, ATTEMPT_TIMEOUT).await?;
            if reached < index || there != configs {
                return None;
            }
        }
        Some(configs)
    })
    .await
}

/// The keys of the Store, once every server lists the same keys.
async fn converged_keys(servers: &[String]) -> Vec<(String, VersionedValue)> {
    eventually("identical Store keys on every server", || async {
        let mut lists = Vec::new();
        for server in servers {
            lists.push(Session::new(server).list_keys(ATTEMPT_TIMEOUT).await?);
        }
        lists.pop().filter(|last| lists.iter().all(|list| list == last))
    })
    .await
}

struct Client {
    number: u32,
    resource: Resource,
    is_pinned: bool,
    /// One per server.
    sessions: Vec<Session>,
    servers: watch::Receiver<Vec<String>>,
    history: Arc<History>,
    values: Arc<AtomicU64>,
    write_once_keys: Arc<AtomicU64>,
    keys: u32,
    random_state: u64,
    /// The version of each key at this client's last access.
    last: Vec<Option<u64>>,
}

impl Client {
    async fn run_operation(&mut self) {
        if self.servers.has_changed().unwrap_or_default() {
            self.sessions = self.servers.borrow_and_update().iter().map(|server| Session::new(server)).collect();
        }
        let random = self.next_random();
        let key = self.next_key();
        match random % 4 {
            0 | 1 => self.read(key).await,
            2 if (random / 4).is_multiple_of(WRITE_ONCE_EVERY) && self.write_once_keys.load(Relaxed) < u64::from(WRITE_ONCE_MAX) => {
                let own = u32::try_from(self.write_once_keys.fetch_add(1, Relaxed)).expect("fewer than 2^32 keys");
                self.write(self.keys + own, Some(0)).await;
            }
            2 => self.write(key, None).await,
            _ => self.write(key, Some(self.last[key as usize].unwrap_or(0))).await,
        }
    }

    async fn read(&mut self, key: u32) {
        let at = self.first_server();
        let called = self.history.start_call();
        let outcome = match self.resource.read(&mut self.sessions[at], &config_name(key), ATTEMPT_TIMEOUT).await {
            ReadResult::Found(seen) => {
                self.last[key as usize] = seen.map(|seen| seen.version);
                Outcome::Read(seen)
            }
            ReadResult::Unavailable(_) => {
                tokio::time::sleep(BACKOFF).await;
                Outcome::Failed
            }
            ReadResult::Unexpected(what) => {
                self.history.record_unexpected(what);
                Outcome::Failed
            }
        };
        self.history.end_call(self.number, key, Action::Read, called, outcome);
    }

    async fn write(&mut self, key: u32, expect: Option<u64>) {
        let value = self.values.fetch_add(1, Relaxed);
        let name = config_name(key);
        let idempotency_key = format!("write-{value}");
        let called = self.history.start_call();
        let mut outcome = Outcome::Failed;
        let first = self.first_server();
        for attempt in 0..ATTEMPTS {
            let at = (first + attempt) % self.sessions.len();
            let put = Put { name: &name, value, bytes: VALUE_BYTES, expect, key: &idempotency_key };
            match self.resource.put(&mut self.sessions[at], put, ATTEMPT_TIMEOUT).await {
                WriteResult::Committed(version) => {
                    outcome = Outcome::Written { version };
                    if let Some(last) = self.last.get_mut(key as usize) {
                        *last = Some(version);
                    }
                    break;
                }
                // An earlier attempt may still take effect, or have caused the conflict.
                WriteResult::Conflict => {
                    outcome = if outcome == Outcome::Unknown { Outcome::Unknown } else { Outcome::Conflict };
                    break;
                }
                WriteResult::Refused(_) => {}
                WriteResult::Unknown(_) => outcome = Outcome::Unknown,
                WriteResult::Unexpected(what) => {
                    self.history.record_unexpected(what);
                    outcome = Outcome::Unknown;
                    break;
                }
            }
            tokio::time::sleep(BACKOFF).await;
        }
        self.history.end_call(self.number, key, Action::Write { value, expect }, called, outcome);
    }

    fn first_server(&mut self) -> usize {
        let choice = if self.is_pinned { self.number.into() } else { self.next_random() };
        usize::try_from(choice % self.sessions.len() as u64).expect("fewer than 2^32 servers")
    }

    fn next_key(&mut self) -> u32 {
        u32::try_from(self.next_random() % u64::from(self.keys)).expect("fewer than 2^32 keys")
    }

    /// SplitMix64: the same sequence in every run.
    fn next_random(&mut self) -> u64 {
        self.random_state = self.random_state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.random_state ^ (self.random_state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) >> 8
    }
}

/// Name of the Config of `key`.
pub fn config_name(key: u32) -> String {
    format!("key-{key}")
}

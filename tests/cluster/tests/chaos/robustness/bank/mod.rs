//! The SQLite workload: clients move money between accounts through every gateway, and check each answer against all earlier answers.

mod ledger;
mod program;

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use cluster_tests::{eventually, raw};
use futures_util::future::join_all;
use http::Request;
use http_body_util::Full;
use serde_json::{Value, json};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use self::ledger::{Ledger, Position, Statement, Transfer};
pub use self::program::Program;

const CLIENTS_PER_GATEWAY: usize = 2;

/// Leaves CPU time for the servers.
const PAUSE: Duration = Duration::from_millis(100);

/// Outlasts a fault, so that a replaced holder still has requests when it returns.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// A probe that has reached a frozen holder is repeated after this time.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Known transfers that each read compares.
const OVERLAP: Position = 10;

pub struct Bank {
    pub program: Arc<Program>,
    journal_mode: &'static str,
    shared: Arc<Shared>,
    clients: Mutex<JoinSet<()>>,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct Counts {
    pub transfers: u64,
    pub reads: u64,
    pub failed_requests: u64,
    pub audits: u64,
}

struct Shared {
    gateways: Vec<String>,
    record: Mutex<Record>,
}

#[derive(Default)]
struct Record {
    ledger: Ledger,
    last_id: u64,
    counts: Counts,
    last_failure: String,
    violation: Option<String>,
}

/// Odd seeds use WAL, and even seeds a rollback journal.
pub fn journal_mode(seed: u64) -> &'static str {
    if seed.is_multiple_of(2) { "delete" } else { "wal" }
}

impl Bank {
    /// Starts the clients of the deployed `program`.
    pub fn start(program: Arc<Program>, journal_mode: &'static str, gateways: Vec<String>) -> Self {
        let shared = Arc::new(Shared { gateways, record: Mutex::default() });
        let servers = (0..CLIENTS_PER_GATEWAY).flat_map(|_| 0..shared.gateways.len());
        let clients = Mutex::new(servers.map(|server| Arc::clone(&shared).run_client(server)).collect());
        Self { program, journal_mode, shared, clients }
    }

    /// Waits for a transfer and a read through each of `servers`. Then starts a read through every other server: a replaced holder there
    /// lacks these transfers, and must not answer from its cache.
    pub async fn until_available(&self, servers: &[usize]) {
        let probe = async |server: usize| {
            let transfer = async || timeout(PROBE_TIMEOUT, self.shared.transfer(server)).await.ok()?;
            self.until(&format!("a transfer through server {server}"), transfer).await;
            let read = async || timeout(PROBE_TIMEOUT, self.shared.read_latest(server)).await.ok()?;
            self.until(&format!("a read through server {server}"), read).await;
        };
        join_all(servers.iter().copied().map(probe)).await;
        for server in (0..self.shared.gateways.len()).filter(|server| !servers.contains(server)) {
            let shared = Arc::clone(&self.shared);
            self.clients.lock().unwrap().spawn(async move { drop(shared.read_latest(server).await) });
        }
    }

    /// Reads all transfers, compares the balances with them, and lets SQLite check its file.
    pub async fn audit(&self) {
        let mut all = Statement::default();
        loop {
            let first = all.transfers.last_key_value().map_or(1, |(position, _)| position + 1);
            let mut page = self.until("a page of the transfers", async || self.shared.read(0, first).await).await;
            let is_last = page.transfers.last_key_value().is_none_or(|(position, _)| *position >= page.count);
            page.transfers.append(&mut all.transfers);
            all = page;
            if is_last {
                break;
            }
        }
        assert_eq!(all.check_complete(), Ok(()));
        let integrity = self.until("`PRAGMA integrity_check`", async || self.shared.send(0, "GET", "/integrity").await).await;
        assert_eq!(integrity, json!(["ok", self.journal_mode]));
        self.shared.record().counts.audits += 1;
    }

    /// Stops the clients, and audits the database.
    pub async fn finish(self) -> Counts {
        let mut clients = std::mem::take(&mut *self.clients.lock().unwrap());
        while let Some(ended) = clients.try_join_next() {
            ended.expect("a client never panics");
        }
        clients.shutdown().await;
        self.audit().await;
        self.shared.record().counts
    }

    /// Like `eventually`, but fails as soon as any client has found a violation.
    async fn until<T>(&self, what: &str, probe: impl AsyncFn() -> Option<T>) -> T {
        eventually(what, || async {
            let found = probe().await;
            assert_eq!(self.shared.record().violation, None);
            if found.is_none() {
                sleep(PAUSE).await;
            }
            found
        })
        .await
    }
}

impl Drop for Bank {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let record = self.shared.record();
            eprintln!("--- the bank: {:?}; the last failed request: {}", record.counts, record.last_failure);
        }
    }
}

impl Shared {
    fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn run_client(self: Arc<Self>, server: usize) {
        loop {
            self.transfer(server).await;
            sleep(PAUSE).await;
            self.read_latest(server).await;
            sleep(PAUSE).await;
        }
    }

    /// A failed transfer is not repeated, and may or may not be stored.
    async fn transfer(&self, server: usize) -> Option<()> {
        let transfer = self.record().next_transfer();
        let path = format!("/transfer/{}/{}/{}/{}", transfer.0, transfer.payer(), transfer.payee(), transfer.amount());
        let answer = self.send(server, "POST", &path).await?;
        let mut record = self.record();
        record.counts.transfers += 1;
        let position = answer.as_u64().ok_or_else(|| format!("corrupt: the position is {answer}"));
        let checked = position.and_then(|position| record.ledger.record(position, transfer));
        record.keep_violation(server, checked)
    }

    async fn read_latest(&self, server: usize) -> Option<Statement> {
        let first = self.record().ledger.last().saturating_sub(OVERLAP);
        self.read(server, first).await
    }

    async fn read(&self, server: usize, first: Position) -> Option<Statement> {
        let required = self.record().ledger.last();
        let answer = self.send(server, "GET", &format!("/statement/{first}")).await?;
        let mut record = self.record();
        record.counts.reads += 1;
        let checked = parse_statement(answer).and_then(|statement| record.ledger.check_read(required, &statement).map(|()| statement));
        record.keep_violation(server, checked)
    }

    /// The body of a successful request. A gateway may report an error, but SQLite must not.
    async fn send(&self, server: usize, method: &str, path: &str) -> Option<Value> {
        let request = Request::builder().method(method).uri(path).header("host", "bank.localhost").body(Full::default()).unwrap();
        let result = timeout(REQUEST_TIMEOUT, raw::send(&self.gateways[server], request)).await;
        let mut record = self.record();
        match result {
            Ok(Ok(answer)) if answer.status == 200 || answer.body.starts_with("bank error") => {
                record.keep_violation(server, serde_json::from_str(&answer.body).map_err(|_| format!("{path}: {}", answer.body)))
            }
            failure => {
                record.counts.failed_requests += 1;
                record.last_failure = format!("{path} through server {server}: {failure:?}");
                None
            }
        }
    }
}

impl Record {
    fn next_transfer(&mut self) -> Transfer {
        self.last_id += 1;
        Transfer(self.last_id)
    }

    fn keep_violation<T>(&mut self, server: usize, checked: Result<T, String>) -> Option<T> {
        checked.inspect_err(|violation| _ = self.violation.get_or_insert_with(|| format!("{violation}, through server {server}"))).ok()
    }
}

impl std::ops::AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.transfers += other.transfers;
        self.reads += other.reads;
        self.failed_requests += other.failed_requests;
        self.audits += other.audits;
    }
}

fn parse_statement(answer: Value) -> Result<Statement, String> {
    let (balances, count, rows): (_, _, Vec<(Position, u64)>) =
        serde_json::from_value(answer).map_err(|error| format!("corrupt: a statement has {error}"))?;
    Ok(Statement { balances, count, transfers: rows.into_iter().map(|(position, id)| (position, Transfer(id))).collect() })
}

//! [`Database`]: the connections of one server to one database, and one call on one of them.

use std::{sync::Arc, time::Duration};

use storage::StoreError;
use tokio::{
    sync::watch,
    task::AbortHandle,
    time::{Instant, timeout_at},
};
use tokio_postgres::Row;

use crate::{
    connection::{Dialer, Settings, is_refusal, reason},
    limits::UPKEEP_MAX,
    monitor::{Monitor, Status},
    pool::Pooled,
    stalls::Stalls,
    statement::{Statement, pipeline, script, sql},
    watermarks::Watermarks,
};

/// Statistics know nothing of a young bucket beside large ones, and the planner then reads all of it for one key. So each statement asks for the
/// order of the one index that fits, and this leaves no other way to get that order. `jit` would take the penalties for real costs.
macro_rules! only_indexes {
    () => {
        "SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off; SET LOCAL enable_sort = off; SET LOCAL jit = off"
    };
}

/// While it is known to be away, calls fail at once.
pub struct Database {
    pub(crate) monitor: Arc<Monitor>,
    pub(crate) stalls: Stalls,
    task: AbortHandle,
}

/// A connection for one call. It is used again unless it is dropped in a transaction or after an error.
pub(crate) struct Call<'a> {
    pub(crate) database: &'a Database,
    connection: Option<Pooled>,
    is_reusable: bool,
    /// It may take minutes.
    is_patient: bool,
    deadline: Instant,
}

/// The rows of statements, in their order.
pub(crate) struct Results(std::vec::IntoIter<Vec<Row>>);

impl Database {
    /// Connects in the background, again and again until it is dropped.
    pub fn open(settings: Settings) -> Self {
        let monitor = Arc::new(Monitor::new(Dialer::new(settings)));
        let task = tokio::spawn(monitor.clone().run()).abort_handle();
        Self { monitor, stalls: Stalls::default(), task }
    }

    /// Changes when the bucket or topic `part` may have something new. May miss a change.
    pub fn changes(&self, part: u64) -> watch::Receiver<()> {
        self.monitor.changes(part)
    }

    pub(crate) fn cluster(&self) -> Vec<u8> {
        self.monitor.dialer.settings.cluster.to_vec()
    }

    pub(crate) fn watermarks(&self) -> &Watermarks {
        &self.monitor.dialer.settings.watermarks
    }

    /// Fails at once while it is known to be away.
    pub(crate) async fn until_connected(&self, deadline: Instant) -> Result<(), StoreError> {
        let mut status = self.monitor.status.subscribe();
        let known = timeout_at(deadline, status.wait_for(|status| *status != Status::Connecting)).await;
        match known.map_err(|_| self.interrupted("no connection in time"))?.as_deref() {
            Ok(Status::Down(why)) => Err(self.failed(why)),
            _ => Ok(()),
        }
    }

    pub(crate) async fn call(&self, patience: Duration) -> Result<Call<'_>, StoreError> {
        let deadline = Instant::now() + patience;
        self.until_connected(deadline).await?;
        let pool = &self.monitor.pool;
        let late = |_| self.interrupted(&pool.refusal().unwrap_or_else(|| "no connection in time".to_owned()));
        let connection = timeout_at(deadline, pool.take()).await.map_err(late)?;
        Ok(Call { database: self, connection: Some(connection), is_reusable: true, is_patient: patience >= UPKEEP_MAX, deadline })
    }

    pub(crate) fn failed(&self, why: &str) -> StoreError {
        StoreError::Provider(format!("the database {} cannot be used: {why}", self.monitor.dialer.settings.url))
    }

    pub(crate) fn interrupted(&self, why: &str) -> StoreError {
        StoreError::Unavailable(format!("the database {} does not answer: {why}", self.monitor.dialer.settings.url))
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Call<'_> {
    /// One round trip.
    pub(crate) async fn run(&mut self, statements: Vec<Statement>) -> Result<Results, StoreError> {
        let client = &self.connection.as_ref().expect("it is taken on drop").connection.client;
        let mut status = self.database.monitor.status.subscribe();
        let answer = tokio::select! {
            answer = timeout_at(self.deadline, pipeline(client, &statements)) => answer,
            // After a failover the former primary may never answer.
            _ = status.wait_for(|status| *status != Status::Up), if self.is_patient => {
                self.is_reusable = false;
                return Err(self.database.interrupted("the connection was lost"));
            }
        };
        let error = match answer {
            Ok(Ok(rows)) => return Ok(Results(rows.into_iter())),
            Ok(Err(error)) if is_refusal(&error) => self.database.failed(&reason(&error)),
            Ok(Err(error)) => self.database.interrupted(&reason(&error)),
            Err(_) => self.database.interrupted("it takes too long"),
        };
        self.is_reusable = false;
        Err(error)
    }

    pub(crate) async fn one(&mut self, statement: Statement) -> Result<Vec<Row>, StoreError> {
        Ok(self.run(vec![statement]).await?.rows())
    }

    /// Runs `statements` on one snapshot.
    pub(crate) async fn read(&mut self, statements: Vec<Statement>) -> Result<Results, StoreError> {
        let begin =
            script(concat!("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SET LOCAL statement_timeout = '5s'; ", only_indexes!()));
        let mut results = self.run([begin].into_iter().chain(statements).chain([script("COMMIT")]).collect()).await?;
        results.rows();
        Ok(results)
    }

    /// Begins a transaction with `statements`. The database ends it by itself if this server is cut off, or has given up: its locks stop all others.
    pub(crate) async fn begin(&mut self, statements: Vec<Statement>) -> Result<Results, StoreError> {
        self.is_reusable = false;
        let left_ms = self.deadline.saturating_duration_since(Instant::now()).as_millis() + 1_000;
        // With `synchronous_commit = off`, a crash of the database would lose acknowledged writes.
        let limits =
            sql("SELECT set_config('statement_timeout', $1, true), set_config('idle_in_transaction_session_timeout', '5s', true), \
             CASE WHEN current_setting('synchronous_commit') = 'off' THEN set_config('synchronous_commit', 'local', true) END");
        let head = [
            script(concat!("BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL lock_timeout = '5s'; ", only_indexes!())),
            limits.with(left_ms.to_string()),
        ];
        let mut results = self.run(head.into_iter().chain(statements).collect()).await?;
        results.0.nth(1);
        Ok(results)
    }

    /// Ends the transaction with `statements`.
    pub(crate) async fn commit(&mut self, mut statements: Vec<Statement>) -> Result<(), StoreError> {
        statements.push(script("COMMIT"));
        match self.run(statements).await {
            Ok(_) => self.is_reusable = true,
            Err(StoreError::Unavailable(why)) => return Err(StoreError::InDoubt(why)),
            Err(refused) => return Err(refused),
        }
        Ok(())
    }
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        self.database.monitor.pool.put_back(self.connection.take().filter(|_| self.is_reusable));
    }
}

impl Results {
    /// Those of the next statement.
    pub(crate) fn rows(&mut self) -> Vec<Row> {
        self.0.next().expect("every statement has a result")
    }
}

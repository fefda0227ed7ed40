//! The connection that knows whether a database takes writes, creates its tables, and exchanges news of changes with the other servers.
//!
//! A write does not `NOTIFY` by itself: PostgreSQL commits such transactions one after the other, with one flush each.

use std::{
    collections::{BTreeSet, HashMap},
    convert::Infallible,
    sync::Arc,
};

use antidote::Mutex;
use tokio::{
    sync::{Notify, mpsc, watch},
    time::{MissedTickBehavior, interval, sleep, timeout},
};
use tokio_postgres::{Client, Notification, Row, error::SqlState};

use crate::{
    connection::{Connection, Dialer, reason},
    limits::{ANNOUNCE_PAUSE, LOCKED_MAX, NOTIFICATION_TESTS, NOTIFICATIONS_MAX, PING_EVERY, PING_MAX, RECONNECT_PAUSE, SETUP_MAX},
    pool::Pool,
    statement::{Statement, number, pipeline, script, sql},
};

/// The format of `schema.sql`.
const FORMAT: u64 = 1;

/// Takes the lock of a write on each table. One at a time, so that it is never part of a deadlock.
const LOCK_PROBE: &str = "SAVEPOINT probe; \
    LOCK shoal.parts IN ROW EXCLUSIVE MODE; ROLLBACK TO probe; LOCK shoal.sessions IN ROW EXCLUSIVE MODE; ROLLBACK TO probe; \
    LOCK shoal.entries IN ROW EXCLUSIVE MODE; ROLLBACK TO probe; LOCK shoal.tombstones IN ROW EXCLUSIVE MODE; ROLLBACK TO probe; \
    LOCK shoal.messages IN ROW EXCLUSIVE MODE; ROLLBACK TO probe; LOCK shoal.pending IN ROW EXCLUSIVE MODE; ROLLBACK TO probe; \
    LOCK shoal.recent_keys IN ROW EXCLUSIVE MODE; ROLLBACK TO probe; LOCK shoal.garbage IN ROW EXCLUSIVE MODE; ROLLBACK TO probe";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Status {
    Connecting,
    Up,
    Down(String),
}

pub(crate) struct Monitor {
    pub(crate) dialer: Arc<Dialer>,
    pub(crate) status: watch::Sender<Status>,
    /// The connections of calls. They do not outlive that of the monitor.
    pub(crate) pool: Arc<Pool>,
    /// By bucket or topic.
    waiters: Mutex<HashMap<u64, watch::Sender<()>>>,
    unannounced: Mutex<BTreeSet<u64>>,
    has_news: Notify,
}

impl Monitor {
    pub(crate) fn new(dialer: Dialer) -> Self {
        let dialer = Arc::new(dialer);
        Self {
            pool: Pool::new(dialer.clone()),
            dialer,
            status: watch::Sender::new(Status::Connecting),
            waiters: Mutex::default(),
            unannounced: Mutex::default(),
            has_news: Notify::new(),
        }
    }

    pub(crate) fn changes(&self, part: u64) -> watch::Receiver<()> {
        self.waiters.lock().entry(part).or_default().subscribe()
    }

    /// Wakes those who wait for `part`, here and at the other servers.
    pub(crate) fn announce(&self, part: u64) {
        self.wake(part);
        self.unannounced.lock().insert(part);
        self.has_news.notify_one();
    }

    fn wake(&self, part: u64) {
        if let Some(waiters) = self.waiters.lock().get(&part) {
            waiters.send_replace(());
        }
    }

    pub(crate) async fn run(self: Arc<Self>) -> Infallible {
        let database = &self.dialer.settings.url;
        loop {
            let (sender, notifications) = mpsc::channel(NOTIFICATIONS_MAX);
            let next = match self.open(sender).await {
                Ok((connection, process)) => {
                    self.status.send_replace(Status::Up);
                    tracing::info!(%database, "a database answers");
                    tokio::select! {
                        next = self.serve(&connection.client, process, notifications) => next,
                        never = self.send_tests(process) => match never {},
                    }
                }
                Err(error) => Status::Down(error),
            };
            self.pool.clear();
            if self.status.send_replace(next.clone()) != next
                && let Status::Down(error) = &next
            {
                tracing::warn!(%database, error, "a database cannot be used");
            }
            sleep(if next == Status::Connecting { ANNOUNCE_PAUSE } else { RECONNECT_PAUSE }).await;
        }
    }

    /// Also returns the id of the process that serves the connection.
    async fn open(&self, notifications: mpsc::Sender<Notification>) -> Result<(Connection, i32), String> {
        let connection = self.dialer.find_primary(notifications).await?;
        let process = timeout(SETUP_MAX, Self::set_up(&connection.client)).await.map_err(|_| format!("no answer in {SETUP_MAX:?}"))??;
        Ok((connection, process))
    }

    /// From another connection. Behind a pooler in transaction mode none arrives, and each would be a warning in its log.
    async fn send_tests(&self, process: i32) -> Infallible {
        for _ in 0..NOTIFICATION_TESTS {
            let pooled = self.pool.take().await;
            let test = sql("SELECT FROM pg_notify('shoal', $1)").with(test_payload(process));
            let is_sent = matches!(timeout(PING_MAX, ask(&pooled.connection.client, test)).await, Ok(Ok(_)));
            self.pool.put_back(is_sent.then_some(pooled));
            sleep(PING_MAX).await;
        }
        std::future::pending().await
    }

    async fn set_up(client: &Client) -> Result<i32, String> {
        // Several servers may come at once. The number is "shoal" in ASCII.
        let begin = "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL idle_in_transaction_session_timeout = '5s'; \
                     SET LOCAL lock_timeout = '5s'; \
                     SELECT pg_advisory_xact_lock(495673368940)";
        ask(client, script(begin)).await?;
        let look = "SELECT EXISTS (SELECT FROM pg_namespace WHERE nspname = 'shoal') AS has_schema, \
                    EXISTS (SELECT FROM pg_tables WHERE schemaname = 'shoal' AND tablename = 'format') AS has_tables, \
                    pg_backend_pid() AS process";
        let found = ask(client, sql(look)).await?.pop().ok_or("it is no PostgreSQL")?;
        // `IF NOT EXISTS` would need the right to create one even if it exists.
        if !found.get::<_, bool>("has_schema") {
            ask(client, script("CREATE SCHEMA shoal")).await?;
        }
        if !found.get::<_, bool>("has_tables") {
            ask(client, script(include_str!("schema.sql"))).await?;
        }
        ask(client, script("COMMIT")).await?;
        if let Some(obstacle) = obstacle(client).await? {
            return Err(obstacle);
        }
        // A pooler may refuse it; whoever waits also polls.
        let _ = ask(client, script("LISTEN shoal")).await;
        Ok(found.get("process"))
    }

    /// Returns the status after the connection. One that was merely closed says nothing about the database yet.
    async fn serve(&self, client: &Client, process: i32, mut notifications: mpsc::Receiver<Notification>) -> Status {
        let mut pings = interval(PING_EVERY);
        pings.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut notifications_arrive = false;
        loop {
            let answered = tokio::select! {
                notification = notifications.recv() => {
                    let Some(notification) = notification else { return Status::Connecting };
                    if notification.process_id() != process {
                        notifications_arrive |= notification.payload() == test_payload(process);
                        notification.payload().split(',').flat_map(str::parse::<u64>).for_each(|part| self.wake(part));
                    }
                    continue;
                }
                () = self.has_news.notified(), if notifications_arrive => timeout(PING_MAX, self.tell_others(client)).await.map(|()| Ok(None)),
                _ = pings.tick() => {
                    self.waiters.lock().retain(|_, waiters| !waiters.is_closed());
                    self.pool.close_idle();
                    timeout(PING_MAX, obstacle(client)).await
                }
            };
            match answered {
                Ok(Ok(None)) => {}
                Ok(Ok(Some(obstacle))) => return Status::Down(obstacle),
                Ok(Err(_)) => return Status::Connecting,
                Err(_) => return Status::Down(format!("no answer in {PING_MAX:?}")),
            }
        }
    }

    /// The ids of all parts of a cluster fit into one notification. One that is lost only delays a waiter until its next poll.
    async fn tell_others(&self, client: &Client) {
        let parts: Vec<String> = std::mem::take(&mut *self.unannounced.lock()).iter().map(u64::to_string).collect();
        let _ = ask(client, sql("SELECT FROM pg_notify('shoal', $1)").with(parts.join(","))).await;
        sleep(ANNOUNCE_PAUSE).await;
    }
}

/// No id of a part, so that it wakes nobody.
fn test_payload(process: i32) -> String {
    format!("test {process}")
}

/// Why a database that answers would take no write.
async fn obstacle(client: &Client) -> Result<Option<String>, String> {
    let look = sql("SELECT version, current_setting('transaction_read_only')::boolean AS is_read_only FROM shoal.format");
    match ask(client, look).await?.first().map_or((0, false), |row| (number(row, "version"), row.get("is_read_only"))) {
        (FORMAT, false) => {}
        (FORMAT, true) => return Ok(Some("it does not allow writes".to_owned())),
        (other, _) => return Ok(Some(format!("its tables have format {other}, and this version of shoal reads format {FORMAT}"))),
    }
    let patience = sql("SELECT set_config('lock_timeout', $1, true)").with(LOCKED_MAX.as_millis().to_string());
    match pipeline(client, &[script("BEGIN"), patience, script(LOCK_PROBE), script("COMMIT")]).await {
        Ok(_) => Ok(None),
        Err(error) if error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE) => Ok(Some("another session has locked its tables".to_owned())),
        Err(error) => Err(reason(&error)),
    }
}

async fn ask(client: &Client, statement: Statement) -> Result<Vec<Row>, String> {
    Ok(pipeline(client, &[statement]).await.map_err(|error| reason(&error))?.pop().unwrap_or_default())
}

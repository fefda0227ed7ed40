//! The servers of an upstream: their health, their idle connections, and the choice among them.

use std::{
    collections::VecDeque,
    net::IpAddr,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use antidote::{Mutex, MutexGuard};
use api::{
    time::Time,
    v1::{LogLine, LogStream},
};
use arc_swap::{ArcSwap, ArcSwapOption};
use http::HeaderValue;
use logs::LogStore;
use model::{
    Code,
    health::HttpCheck,
    id::{ComponentId, RevisionNumber},
    upstream::{Protocol, UpstreamTarget},
};
use runtime::{TargetConnector, TargetError};
use tokio::{
    net::TcpStream,
    sync::Notify,
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    budget::Budget,
    connection::{Connection, closed_early},
    health::{Availability, CheckFailure, ServerHealth},
    limits::{CONNECT_TIMEOUT, HANDSHAKE_TIMEOUT, IDLE_CONNECTIONS_MAX, IDLE_TIMEOUT, IDLE_TIMEOUT_WITHOUT_RETRY, http1_lifetime},
    reuse::Reuse,
};
use crate::clock;

/// What the targets of one upstream share.
pub struct UpstreamContext {
    pub component: ComponentId,
    pub revision: RevisionNumber,
    pub protocol: Protocol,
    pub check: Option<HttpCheck>,
    /// The `Host` of checks, in place of the host of the target.
    pub check_host: Option<HeaderValue>,
    pub connections: Budget,
    /// In blocks of [`super::limits::UPLOAD_BLOCK_BYTES`].
    pub upload_memory: Budget,
    pub connector: TargetConnector,
    pub logs: Arc<LogStore>,
    /// Notified when the error of a target changes.
    pub changed: Arc<Notify>,
    /// A server has asked for NTLM or Negotiate.
    pub offers_connection_auth: AtomicBool,
}

pub struct Target {
    pub context: Arc<UpstreamContext>,
    pub url: UpstreamTarget,
    /// `url` as routes list it.
    pub name: Arc<str>,
    pub authority: HeaderValue,
    /// Why it has no servers.
    pub lookup_error: ArcSwapOption<TargetError>,
    /// Set after its first lookup and check.
    pub checked: CancellationToken,
    pub counters: TargetCounters,
}

#[derive(Default)]
pub struct TargetCounters {
    pub requests: AtomicU64,
    pub failures: AtomicU64,
    pub connections: AtomicU64,
    pub failed_checks: AtomicU64,
}

/// One address of a target.
pub struct Server {
    pub target: Arc<Target>,
    pub address: IpAddr,
    in_flight: AtomicUsize,
    /// The shortest time that a TCP connection has taken.
    connect_micros: AtomicU64,
    health: Mutex<ServerHealth>,
    /// Each with the end of its last response, the newest last.
    idle: Mutex<VecDeque<(Connection, Instant)>>,
}

/// The servers of all targets. Each has been checked at least once.
#[derive(Default)]
pub struct ServerSet {
    servers: ArcSwap<Vec<Arc<Server>>>,
    turn: AtomicUsize,
}

/// Counts a request as in flight at a server.
pub struct Lease(pub Arc<Server>);

impl UpstreamContext {
    /// Writes to the log of the component, within its rate limit.
    pub fn log(&self, request_id: Option<&str>, text: String) {
        self.logs.push_line(LogLine {
            at: Time(clock::now()),
            component: self.component.clone(),
            revision: self.revision,
            node: String::new(),
            stream: LogStream::Host,
            request_id: request_id.map(str::to_owned),
            trace_id: None,
            text,
        });
    }
}

impl Target {
    pub fn new(url: UpstreamTarget, context: Arc<UpstreamContext>) -> Self {
        let authority = HeaderValue::try_from(url.authority()).expect("the host of an egress rule is ASCII");
        Self {
            context,
            name: url.to_string().into(),
            url,
            authority,
            lookup_error: ArcSwapOption::empty(),
            checked: CancellationToken::new(),
            counters: TargetCounters::default(),
        }
    }
}

impl ServerSet {
    /// The least busy of the most available servers. Equal servers take turns.
    pub fn pick(&self, tried: &[Arc<Server>], worst: Availability) -> Option<Lease> {
        let servers = self.servers.load();
        let (before, after) = servers.split_at(self.turn.fetch_add(1, Relaxed).checked_rem(servers.len())?);
        let untried = after.iter().chain(before).filter(|server| !tried.iter().any(|other| Arc::ptr_eq(other, server)));
        let ranked = untried.map(|server| (server.health().availability(), server));
        let usable = ranked.filter(|(availability, _)| *availability <= worst);
        let (_, server) = usable.min_by_key(|(availability, server)| (*availability, server.in_flight.load(Relaxed)))?;
        Some(Lease::new(server))
    }

    /// Whether [`Self::pick`] would find a server for a new request.
    pub fn has_any(&self, worst: Availability) -> bool {
        self.servers.load().iter().any(|server| server.health().availability() <= worst)
    }

    /// The newest connection that is reserved for `claim`, and its server. Older connections belong to abandoned handshakes.
    pub fn take_reserved(&self, claim: &Reuse) -> Option<(Lease, Connection)> {
        let is_reserved = |connection: &Connection| connection.reuse == *claim && !connection.is_closed();
        let servers = self.servers.load();
        let server =
            servers.iter().max_by_key(|server| server.idle.lock().iter().rfind(|(idle, _)| is_reserved(idle)).map(|(_, since)| *since))?;
        let (connection, _) = server.take_newest(is_reserved)?;
        connection.socket.is_quiet().then(|| (Lease::new(server), connection))
    }

    /// Closes an idle connection, even if it is reserved. Returns `None` if there is none.
    pub fn close_any_idle(&self) -> Option<()> {
        self.servers.load().iter().find_map(|server| server.take_newest(Connection::is_ready)).map(drop)
    }

    pub fn of_target(&self, target: &Arc<Target>) -> Vec<Arc<Server>> {
        self.servers.load().iter().filter(|server| Arc::ptr_eq(&server.target, target)).cloned().collect()
    }

    /// Replaces the servers of `target`. Requests in flight continue.
    pub fn replace(&self, target: &Arc<Target>, servers: &[Arc<Server>]) {
        self.servers
            .rcu(|all| all.iter().filter(|server| !Arc::ptr_eq(&server.target, target)).chain(servers).cloned().collect::<Vec<_>>());
        target.context.changed.notify_one();
    }

    /// Whether no server other than `chosen` and the `tried` servers is up.
    pub fn is_last_choice(&self, chosen: &Arc<Server>, tried: &[Arc<Server>]) -> bool {
        let is_other = |server: &&Arc<Server>| !tried.iter().chain([chosen]).any(|other| Arc::ptr_eq(other, server));
        self.servers.load().iter().filter(is_other).all(|server| server.health().availability() != Availability::Up)
    }

    pub fn are_all_down(&self) -> bool {
        self.servers.load().iter().all(|server| server.health().availability() == Availability::Down)
    }

    /// Whether at least one server of `target` is up or busy.
    pub fn is_up(&self, target: &Arc<Target>) -> bool {
        self.of_target(target).iter().any(|server| server.health().availability() <= Availability::Busy)
    }

    /// The error of the lookup of `target`, or of its first server that is not up.
    pub fn error(&self, target: &Arc<Target>) -> Option<TargetError> {
        let of_lookup = target.lookup_error.load_full().map(Arc::unwrap_or_clone);
        of_lookup.or_else(|| self.of_target(target).iter().find_map(|server| server.health().error().cloned()))
    }
}

impl Server {
    pub fn new(target: Arc<Target>, address: IpAddr) -> Self {
        Self {
            target,
            address,
            in_flight: AtomicUsize::new(0),
            connect_micros: AtomicU64::new(u64::MAX),
            health: Mutex::default(),
            idle: Mutex::default(),
        }
    }

    /// With `is_last_choice`, the caller limits the time of the handshake.
    pub async fn connect(&self, protocol: Protocol, is_last_choice: bool) -> Result<Connection, (CheckFailure, TargetError)> {
        let failed = |error: TargetError| {
            self.update_health(|health| health.connect_failed(error.clone()));
            (CheckFailure::NoConnection, error)
        };
        let tcp = self.connect_tcp().await.map_err(failed)?;
        let handshake = self.target.context.connector.handshake(&self.target.url, tcp, protocol);
        let stream = if is_last_choice { Ok(handshake.await) } else { timeout(HANDSHAKE_TIMEOUT, handshake).await };
        let stream = stream.map_err(|_| (CheckFailure::NoResponse, TargetError::new(Code::E0521, "the TLS handshake timed out")))?;
        Connection::handshake(stream.map_err(failed)?, protocol).await.map_err(|_| failed(closed_early()))
    }

    async fn connect_tcp(&self) -> Result<TcpStream, TargetError> {
        let started_at = Instant::now();
        let mut connect = pin!(self.target.context.connector.connect(&self.target.url, self.address));
        let tcp = loop {
            let responses = self.health().responses;
            match timeout(CONNECT_TIMEOUT, &mut connect).await {
                Ok(connected) => break connected?,
                Err(_) if self.health().responses > responses => {}
                Err(_) => return Err(TargetError::new(Code::E0521, "the connection timed out")),
            }
        };
        self.connect_micros.fetch_min(started_at.elapsed().as_micros() as u64, Relaxed);
        Ok(tcp)
    }

    /// Closes a new HTTP/1 connection as soon as it is idle after [`http1_lifetime`].
    pub fn limit_lifetime(self: &Arc<Self>, connection: &mut Connection) {
        let lifetime = http1_lifetime(Duration::from_micros(self.connect_micros.load(Relaxed)));
        let server = Arc::downgrade(self);
        connection.expire_at(Instant::now() + lifetime, move || {
            if let Some(server) = server.upgrade() {
                server.prune_idle();
            }
        });
    }

    /// The newest shared connection. A request that cannot be repeated gets no connection that the server may be closing.
    pub fn take_idle(&self, is_repeatable: bool) -> Option<Connection> {
        let (connection, since) = self.take_newest(|connection| connection.reuse == Reuse::Shared && connection.is_ready())?;
        (is_repeatable || (since.elapsed() < IDLE_TIMEOUT_WITHOUT_RETRY && connection.socket.is_quiet())).then_some(connection)
    }

    pub fn keep_idle(&self, connection: Connection) {
        if connection.is_closed() {
            return;
        }
        let mut idle = self.idle.lock();
        // The time is read under the lock, so that either this call or `prune_idle` sees the expiry.
        let now = Instant::now();
        if connection.is_expired(now) {
            drop(idle);
            return connection.socket.release_port();
        }
        if idle.len() == IDLE_CONNECTIONS_MAX {
            idle.pop_front();
        }
        idle.push_back((connection, now));
    }

    /// Closes expired connections, and all idle connections of a server that is down.
    pub fn prune_idle(&self) {
        let is_down = self.health().availability() == Availability::Down;
        let now = Instant::now();
        self.idle.lock().retain(|(connection, since)| {
            if connection.is_expired(now) {
                connection.socket.release_port();
                return false;
            }
            !is_down && !connection.is_closed() && now < *since + IDLE_TIMEOUT
        });
    }

    /// Applies `change`, and logs and reports its effect.
    pub fn update_health(&self, change: impl FnOnce(&mut ServerHealth)) {
        let mut health = self.health();
        let before = health.error().cloned();
        change(&mut health);
        if health.error() != before.as_ref() {
            let state = health.error().map_or_else(|| "has recovered".to_owned(), |error| format!("is failing: {error}"));
            drop(health);
            self.target.context.log(None, format!("target {} {state}", self.name()));
            self.target.context.changed.notify_one();
        }
    }

    /// Counts and logs a failed attempt.
    pub fn record_failure(&self, request_id: &str, error: &TargetError) {
        self.target.counters.failures.fetch_add(1, Relaxed);
        self.target.context.log(Some(request_id), format!("target {}: {error}", self.name()));
    }

    pub fn health(&self) -> MutexGuard<'_, ServerHealth> {
        self.health.lock()
    }

    fn take_newest(&self, is_usable: impl Fn(&Connection) -> bool) -> Option<(Connection, Instant)> {
        let mut idle = self.idle.lock();
        let newest = idle.iter().rposition(|(connection, _)| is_usable(connection))?;
        idle.remove(newest)
    }

    fn name(&self) -> String {
        let url = &self.target.url;
        if url.host() == self.address.to_string() { url.to_string() } else { format!("{url} at {}", self.address) }
    }
}

impl Lease {
    fn new(server: &Arc<Server>) -> Self {
        server.in_flight.fetch_add(1, Relaxed);
        Self(server.clone())
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.0.in_flight.fetch_sub(1, Relaxed);
    }
}

//! One connection to a database, and what its errors mean.

use std::{
    future::poll_fn,
    net::IpAddr,
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use antidote::Mutex;
use model::{
    problem::chain,
    provider::{ChannelBinding, DatabaseUrl, SslMode},
    redaction::Redactor,
};
use tokio::{
    net::lookup_host,
    sync::{OnceCell, mpsc},
    task::{AbortHandle, spawn_blocking},
    time::timeout,
};
use tokio_postgres::{
    AsyncMessage, Client, Config, Error, Notification,
    config::{self, TargetSessionAttrs},
    error::Severity,
};
use tokio_postgres_rustls::MakeRustlsConnect;

use crate::{tls, watermarks::Watermarks};

/// How a cluster reaches a database. Has no `Debug`, because of the password.
#[derive(Clone)]
pub struct Settings {
    pub url: DatabaseUrl,
    pub username: String,
    pub password: String,
    /// The certificates to trust in PEM, in place of those of the machine.
    pub authority: Option<String>,
    /// The id of the cluster that calls.
    pub cluster: [u8; 16],
    pub watermarks: Watermarks,
}

pub(crate) struct Dialer {
    pub(crate) settings: Settings,
    /// The position of the host that took writes last.
    primary: AtomicUsize,
    addresses: AddressChoice,
    tls: OnceCell<Result<MakeRustlsConnect, String>>,
}

/// Chooses among the addresses of a host.
#[derive(Default)]
struct AddressChoice {
    /// Tried first while the name still has it, so that not every new connection waits for an unreachable address.
    last_connected: Mutex<Option<IpAddr>>,
}

/// Dropping it closes the socket, which ends an open transaction.
pub(crate) struct Connection {
    pub(crate) client: Client,
    task: AbortHandle,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Dialer {
    pub(crate) fn new(settings: Settings) -> Self {
        Self { settings, primary: AtomicUsize::new(0), addresses: AddressChoice::default(), tls: OnceCell::new() }
    }

    /// Connects to the first host that takes writes. `notifications` is closed when the connection ends.
    pub(crate) async fn find_primary(&self, notifications: mpsc::Sender<Notification>) -> Result<Connection, String> {
        let (hosts, mut reasons) = (&self.settings.url.hosts, Vec::new());
        for (position, (host, port)) in hosts.iter().enumerate() {
            match self.connect_to(position, Some(notifications.clone())).await {
                Ok(connection) => {
                    self.primary.store(position, Ordering::Relaxed);
                    return Ok(connection);
                }
                Err(reason) if hosts.len() == 1 => return Err(reason),
                Err(reason) => reasons.push(format!("{host}:{port}: {reason}")),
            }
        }
        Err(reasons.join("; "))
    }

    /// A further connection to that host.
    pub(crate) async fn connect(&self) -> Result<Connection, String> {
        self.connect_to(self.primary.load(Ordering::Relaxed), None).await
    }

    async fn connect_to(&self, position: usize, notifications: Option<mpsc::Sender<Notification>>) -> Result<Connection, String> {
        let Settings { url, username, password, .. } = &self.settings;
        let (host, port) = &url.hosts[position];
        let mut config = Config::new();
        config.host(host).port(*port).dbname(&url.database).user(username).password(password).application_name(&url.application_name);
        config.channel_binding(match url.channel_binding {
            ChannelBinding::Disable => config::ChannelBinding::Disable,
            ChannelBinding::Prefer => config::ChannelBinding::Prefer,
            ChannelBinding::Require => config::ChannelBinding::Require,
        });
        // A standby would answer with old data.
        config.target_session_attrs(TargetSessionAttrs::ReadWrite);
        config.ssl_mode(if url.ssl_mode == SslMode::Disable { config::SslMode::Disable } else { config::SslMode::Require });
        let tls = self.tls().await?;
        let connect = |address: IpAddr| {
            // The certificate is still checked against `host`.
            let (mut config, tls) = (config.clone(), tls.clone());
            async move { config.hostaddr(address).connect(tls).await.map_err(|error| reason(&error)) }
        };
        let addresses = resolve(host, url.connect_timeout).await?;
        let connected = self.addresses.connect(addresses, url.connect_timeout, connect).await;
        // The database quotes the user of a login that it refuses.
        let (client, mut connection) =
            connected.map_err(|reason| Redactor::new([&*format!("\"{username}\""), password]).redact(&reason))?;
        let task = tokio::spawn(async move {
            // After an error every call of the client fails.
            while let Some(Ok(message)) = poll_fn(|context| connection.poll_message(context)).await {
                if let (AsyncMessage::Notification(notification), Some(notifications)) = (message, &notifications) {
                    let _ = notifications.try_send(notification);
                }
            }
        });
        Ok(Connection { client, task: task.abort_handle() })
    }

    async fn tls(&self) -> Result<MakeRustlsConnect, String> {
        let (mode, authority) = (self.settings.url.ssl_mode, self.settings.authority.clone());
        let build = || async move {
            let built = spawn_blocking(move || tls::config(mode, authority.as_deref())).await;
            built.map_err(|error| error.to_string())?.map(MakeRustlsConnect::new)
        };
        self.tls.get_or_init(build).await.clone()
    }
}

impl AddressChoice {
    /// As in libpq, `limit` applies to each address, and includes TLS and the login.
    async fn connect<T, F>(&self, mut addresses: Vec<IpAddr>, limit: Duration, connect: impl Fn(IpAddr) -> F) -> Result<T, String>
    where
        F: Future<Output = Result<T, String>>,
    {
        let preferred = *self.last_connected.lock();
        addresses.sort_by_key(|address| Some(*address) != preferred);
        let mut reasons = Vec::new();
        for &address in &addresses {
            match timeout(limit, connect(address)).await.unwrap_or_else(|_| Err(format!("no answer in {limit:?}"))) {
                Ok(connected) => {
                    *self.last_connected.lock() = Some(address);
                    return Ok(connected);
                }
                Err(reason) if addresses.len() == 1 => return Err(reason),
                Err(reason) => reasons.push(format!("{address}: {reason}")),
            }
        }
        // DNS may rotate the addresses, and each change of the message is logged.
        reasons.sort();
        Err(reasons.join("; "))
    }
}

async fn resolve(host: &str, limit: Duration) -> Result<Vec<IpAddr>, String> {
    let found = timeout(limit, lookup_host((host, 0))).await.map_err(|_| format!("cannot resolve {host} in {limit:?}"))?;
    Ok(found.map_err(|error| format!("cannot resolve {host}: {error}"))?.map(|address| address.ip()).collect())
}

/// Without the details of the database, which may quote a key.
pub(crate) fn reason(error: &Error) -> String {
    error.as_db_error().map_or_else(|| chain(error), |error| error.message().to_owned())
}

/// Whether the database has refused a statement, rolled its transaction back, and would do so again.
pub(crate) fn is_refusal(error: &Error) -> bool {
    // The classes of lost connections, of conflicts between transactions, and of timeouts and shutdowns; and a lock that was not free.
    let is_passing = |code: &str| ["08", "40", "57", "55P03"].iter().any(|class| code.starts_with(class));
    error.as_db_error().is_some_and(|error| error.parsed_severity() == Some(Severity::Error) && !is_passing(error.code().code()))
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    /// The last byte of an address is the number of seconds after which it answers; 0 refuses.
    async fn check(choice: &AddressChoice, addresses: &[u8], expected: Result<u8, &str>, expected_seconds: u64) {
        let connect = |address: IpAddr| async move {
            let IpAddr::V4(address) = address else { unreachable!("the test uses IPv4") };
            let seconds = address.octets()[3];
            sleep(Duration::from_secs(seconds.into())).await;
            if seconds == 0 { Err("refused".to_owned()) } else { Ok(seconds) }
        };
        let start = Instant::now();
        let addresses = addresses.iter().map(|last| IpAddr::from([192, 0, 2, *last])).collect();
        let connected = choice.connect(addresses, Duration::from_secs(5), connect).await;
        assert_eq!((connected, start.elapsed().as_secs()), (expected.map_err(str::to_owned), expected_seconds));
    }

    #[tokio::test(start_paused = true)]
    async fn each_address_has_the_whole_timeout() {
        let choice = AddressChoice::default();
        check(&choice, &[4, 1], Ok(4), 4).await;
        check(&choice, &[99, 0, 98, 3], Ok(3), 13).await;
        check(&choice, &[99], Err("no answer in 5s"), 5).await;
        check(&choice, &[99, 0], Err("192.0.2.0: refused; 192.0.2.99: no answer in 5s"), 5).await;
    }

    #[tokio::test(start_paused = true)]
    async fn further_connections_start_at_the_address_that_answered() {
        let choice = AddressChoice::default();
        check(&choice, &[99, 1], Ok(1), 6).await;
        check(&choice, &[99, 1], Ok(1), 1).await;
        check(&choice, &[99, 2], Ok(2), 7).await;
    }
}

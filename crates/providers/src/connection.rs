//! One connection to a database, and what its errors mean.

use std::{
    future::poll_fn,
    sync::atomic::{AtomicUsize, Ordering},
};

use model::{
    problem::chain,
    provider::{ChannelBinding, DatabaseUrl, SslMode},
};
use tokio::{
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
    tls: OnceCell<Result<MakeRustlsConnect, String>>,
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
        Self { settings, primary: AtomicUsize::new(0), tls: OnceCell::new() }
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
        let connected = timeout(url.connect_timeout, config.connect(self.tls().await?)).await;
        let (client, mut connection) =
            connected.map_err(|_| format!("no answer in {:?}", url.connect_timeout))?.map_err(|error| reason(&error))?;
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

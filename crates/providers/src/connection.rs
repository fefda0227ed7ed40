//! One connection to a database, and what its errors mean.

use std::future::poll_fn;

use model::{
    problem::chain,
    provider::{DatabaseUrl, SslMode},
};
use tokio::{
    sync::{OnceCell, mpsc},
    task::{AbortHandle, spawn_blocking},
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
        Self { settings, tls: OnceCell::new() }
    }

    /// Has no time limit of its own. `notifications` is closed when the connection ends.
    pub(crate) async fn connect(&self, notifications: Option<mpsc::Sender<Notification>>) -> Result<Connection, String> {
        let Settings { url, username, password, .. } = &self.settings;
        let mut config = Config::new();
        config.host(&url.host).port(url.port).dbname(&url.database).user(username).password(password).application_name("shoal");
        // A standby would answer with old data.
        config.target_session_attrs(TargetSessionAttrs::ReadWrite);
        config.ssl_mode(if url.ssl_mode == SslMode::Disable { config::SslMode::Disable } else { config::SslMode::Require });
        let (client, mut connection) = config.connect(self.tls().await?).await.map_err(|error| reason(&error))?;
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
    // The classes of lost connections, of conflicts between transactions, and of timeouts and shutdowns.
    let is_passing = |code: &str| ["08", "40", "57"].iter().any(|class| code.starts_with(class));
    error.as_db_error().is_some_and(|error| error.parsed_severity() == Some(Severity::Error) && !is_passing(error.code().code()))
}

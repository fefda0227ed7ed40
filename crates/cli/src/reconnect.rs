//! Reconnects a stream when its server restarts or its leader is lost. The caller keeps the position from which the
//! stream continues.

use std::time::Duration;

use api::client::{Client, ClientError};
use tokio::time::{Instant, sleep};

use crate::{
    failure::Failure,
    session::{RETRY_TIMEOUT, Session},
};

/// A killed control plane restarts within a second.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Opens a stream that has no position to continue from, and retries while no server can start it.
pub async fn open_stream<S>(session: &Session, open: impl AsyncFn(&Client) -> Result<S, ClientError>) -> Result<S, Failure> {
    let mut reconnect = Reconnect::new(session);
    loop {
        match open(session.client().await?).await {
            Ok(stream) => return Ok(stream),
            Err(error) => reconnect.backoff(Some(error)).await?,
        }
    }
}

/// Retry state of one stream over all its connections.
pub struct Reconnect<'a> {
    session: &'a Session,
    /// When the stream last went silent.
    silent_since: Option<Instant>,
    is_reported: bool,
}

impl<'a> Reconnect<'a> {
    pub fn new(session: &'a Session) -> Self {
        Self { session, silent_since: None, is_reported: false }
    }

    /// Resets the retry timeout, because an item arrived.
    pub fn reset(&mut self) {
        self.silent_since = None;
        self.is_reported = false;
    }

    /// Waits before the stream is opened again at the next server. `broke` is why it ended; a server that ended it is
    /// no error.
    ///
    /// # Errors
    /// An error that a retry cannot fix, and the last error after [`RETRY_TIMEOUT`].
    pub async fn backoff(&mut self, mut broke: Option<ClientError>) -> Result<(), Failure> {
        if let Some(refused) = broke.take_if(|error| !error.is_transient()) {
            return Err(refused.into());
        }
        let now = Instant::now();
        let since = self.silent_since.unwrap_or(now);
        // A server that ends a stream, as it does when a login expires, is not silent.
        self.silent_since = broke.is_some().then_some(since);
        if !std::mem::replace(&mut self.is_reported, true) {
            self.session.terminal.hint(match &broke {
                Some(refused @ ClientError::Refused { .. }) => format!("{refused}; retrying"),
                _ => "connection lost; resuming".to_owned(),
            });
        }
        if let Some(error) = broke
            && now.duration_since(since) >= RETRY_TIMEOUT
        {
            return Err(error.into());
        }
        self.session.client().await?.skip_server();
        sleep(RETRY_DELAY).await;
        Ok(())
    }
}

//! Turns a login into a token that the API client renews on demand.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use antidote::Mutex;
use api::{
    client::{Client, ClientError, Token, TokenFuture, TokenSource},
    v1::{ErrorDetail, LoginAnswer},
};
use model::{Code, id::Name, problem::chain};

/// After a failure, further calls get the same error for this long, so that a polling command does not flood the provider.
const FAILURE_PAUSE: Duration = Duration::from_secs(5);

pub(crate) trait Login: Send + Sync + 'static {
    /// Returns the saved API token unless it is `rejected`, and otherwise obtains and saves a new token. May block on a file lock.
    async fn api_token(&self, client: &Client, rejected: Option<Token>) -> Result<Token, ErrorDetail>;

    /// Whether [`Self::api_token`] should be called although the API token is still accepted.
    fn is_refresh_due(&self) -> bool {
        false
    }
}

struct Renewal<L> {
    login: L,
    /// Has no token.
    client: Client,
    current: Mutex<Option<Token>>,
    /// Locked during a renewal.
    last_failure: Arc<tokio::sync::Mutex<Option<(Instant, ErrorDetail)>>>,
}

/// `client` is used for the exchange.
pub(crate) fn renewable(login: impl Login, client: Client) -> Token {
    Token::renewable(Arc::new(Renewal { login, client, current: Mutex::default(), last_failure: Arc::default() }))
}

impl<L: Login> TokenSource for Renewal<L> {
    fn current(&self) -> Option<Token> {
        self.current.lock().clone()
    }

    fn obtain(self: Arc<Self>, rejected: Option<Token>) -> TokenFuture {
        Box::pin(async move {
            let mut last_failure = self.last_failure.clone().lock_owned().await;
            if let Some(token) = self.current().filter(|token| Some(token) != rejected.as_ref())
                && (last_failure.is_some() || !self.login.is_refresh_due())
            {
                return Ok(token);
            }
            if let Some((_, error)) = last_failure.as_ref().filter(|(time, _)| time.elapsed() < FAILURE_PAUSE) {
                return Err(error.clone());
            }
            // A thread with its own runtime finishes even if the call is cancelled, so a single-use token is not spent unsaved.
            let task = tokio::task::spawn_blocking(move || {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|error| interrupted(&error))?;
                let result = runtime.block_on(self.login.api_token(&self.client, rejected));
                *last_failure = result.as_ref().err().map(|error| (Instant::now(), error.clone()));
                if let Ok(token) = &result {
                    *self.current.lock() = Some(token.clone());
                }
                result
            });
            task.await.map_err(|error| interrupted(&error))?
        })
    }
}

/// Exchanges `id_token` for an API token.
pub(super) async fn exchange(
    client: &Client,
    id_token: String,
    access_token: Option<String>,
    rule: Option<Name>,
) -> Result<LoginAnswer, ErrorDetail> {
    match client.login(id_token, access_token, rule).await {
        Ok(answer) => Ok(answer),
        Err(ClientError::Refused { error, .. }) => Err(*error),
        Err(error @ ClientError::Untrusted { .. }) => Err(ErrorDetail::new(Code::E0610, chain(&error), "check the digest of the CA")),
        Err(error) => Err(interrupted(&error)),
    }
}

pub(super) fn parse_token(text: &str) -> Result<Token, ErrorDetail> {
    text.parse().map_err(|_| ErrorDetail::new(Code::E0423, "the login has an invalid API token", "log in again"))
}

fn interrupted(error: &dyn std::error::Error) -> ErrorDetail {
    ErrorDetail::new(Code::E0407, format!("cannot log in: {}", chain(error)), "try again")
}

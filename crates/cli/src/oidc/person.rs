//! The login of a person. The context holds the first API token. The refresh token and the current API token are in a login file that is
//! named after the first token.

use std::{
    io::{self, Write},
    pin::pin,
    time::{Duration, SystemTime},
};

use api::{
    client::{Client, Token},
    v1::{ErrorDetail, LoginProvider},
};
use model::{Code, id::Name};
use serde::{Deserialize, Serialize};

use super::{
    login_file::{self, LoginFile},
    provider::{Grant, Provider},
    renewal::{self, Login},
};
use crate::context::config_file::Context;

/// How often a refresh token is used within its lifetime. Most providers do not announce that lifetime, so the lifetime of the API
/// token is the upper bound.
const REFRESHES_PER_LIFETIME: u64 = 4;

/// How long a command with a valid API token waits for the metadata of the provider.
const EARLY_DISCOVERY_MAX: Duration = Duration::from_secs(3);

/// How long a command waits for a refresh before it tells the user.
const SILENT_REFRESH_MAX: Duration = Duration::from_secs(1);

pub(crate) struct PersonLogin {
    file_name: String,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SavedLogin {
    /// The command that repeats the login.
    command: String,
    /// With the scopes that were granted.
    provider: LoginProvider,
    /// The value of `--rule`.
    rule: Option<Name>,
    api_token: String,
    refresh_token: Option<String>,
    refresh_interval_seconds: Option<u64>,
    /// The Unix time of the last exchange, or of the last attempt to refresh early.
    #[serde(default)]
    refreshed_at_seconds: u64,
}

/// Runs the device flow for `context`, saves the login, and returns the API token. `prompt` gets the URL and the user code.
pub(crate) async fn log_in(
    client: &Client,
    context: &str,
    provider: LoginProvider,
    rule: Option<Name>,
    prompt: impl FnOnce(&str, &str),
) -> Result<String, ErrorDetail> {
    let grant = Provider::discover(&provider).await?.device_flow(prompt).await?;
    let mut saved = SavedLogin {
        command: format!("shoal login --context {context}"),
        provider: LoginProvider { scopes: grant.scopes.clone(), ..provider },
        rule,
        api_token: String::new(),
        refresh_token: grant.refresh_token.clone(),
        refresh_interval_seconds: None,
        refreshed_at_seconds: 0,
    };
    saved.exchange(client, grant).await?;
    let name = file_name(&renewal::parse_token(&saved.api_token)?).expect("a parsed token has a digest");
    saved.write(&LoginFile::lock(&name)?)?;
    Ok(saved.api_token)
}

/// Deletes the refresh token of a context that was removed or replaced.
pub(crate) fn forget(context: &Context) {
    if let Some(name) = context.token.as_ref().and_then(|token| file_name(&token.0.parse().ok()?)) {
        login_file::remove(&name, Duration::ZERO);
    }
}

/// If `context` was saved by the device flow: the value of `--rule` that was used, if any.
pub(crate) fn saved_rule(context: &Context) -> Option<Option<Name>> {
    let login = PersonLogin::find(&context.token.as_ref()?.0.parse().ok()?)?;
    login.read().ok().map(|saved| saved.rule)
}

impl PersonLogin {
    /// The login that issued the token of a context, if there is one.
    pub(crate) fn find(token: &Token) -> Option<Self> {
        file_name(token).filter(|name| login_file::read(name).is_some()).map(|file_name| Self { file_name })
    }

    /// Keeps the session at the provider from reaching its idle timeout.
    async fn refresh_early(&self) -> Result<(), ErrorDetail> {
        let file = LoginFile::lock(&self.file_name)?;
        let mut saved = self.read()?;
        // Another command may have held the lock.
        if !saved.is_refresh_due() {
            return Ok(());
        }
        // Saved first, so that an outage of the provider delays only one command per interval.
        saved.refreshed_at_seconds = now_seconds();
        saved.write(&file)?;
        let Ok(provider) = tokio::time::timeout(EARLY_DISCOVERY_MAX, Provider::discover(&saved.provider)).await else { return Ok(()) };
        saved.refresh(&provider?, &file).await.map(drop)
    }

    fn read(&self) -> Result<SavedLogin, ErrorDetail> {
        let saved = login_file::read(&self.file_name).and_then(|bytes| serde_json::from_slice(&bytes).ok());
        saved.ok_or_else(|| {
            ErrorDetail::new(
                Code::E0423,
                "the saved login was replaced, removed or damaged",
                "restart the command; if that fails, run   shoal login",
            )
        })
    }
}

impl Login for PersonLogin {
    fn is_refresh_due(&self) -> bool {
        self.read().is_ok_and(|saved| saved.is_refresh_due())
    }

    async fn api_token(&self, client: &Client, rejected: Option<Token>) -> Result<Token, ErrorDetail> {
        if rejected.is_none() && self.is_refresh_due() {
            // The API token works without the provider. A lasting error is reported when the API token expires.
            let _ = self.refresh_early().await;
        }
        let Some(rejected) = rejected else { return renewal::parse_token(&self.read()?.api_token) };
        let file = LoginFile::lock(&self.file_name)?;
        let mut saved = self.read()?;
        // Another command may have renewed the login.
        if renewal::parse_token(&saved.api_token)? == rejected
            && let Err(mut error) = saved.renew(client, &file).await
        {
            error.message = format!("the login has expired and cannot be renewed: {}", error.message);
            if error.code == Code::E0423.as_str() {
                error.help = format!("log in again:   {}", saved.command);
            }
            return Err(error);
        }
        renewal::parse_token(&saved.api_token)
    }
}

impl SavedLogin {
    async fn renew(&mut self, client: &Client, file: &LoginFile) -> Result<(), ErrorDetail> {
        let grant = self.refresh(&Provider::discover(&self.provider).await?, file).await?;
        self.exchange(client, grant).await?;
        self.write(file)
    }

    async fn refresh(&mut self, provider: &Provider, file: &LoginFile) -> Result<Grant, ErrorDetail> {
        let missing = || ErrorDetail::new(Code::E0423, "the provider issued no refresh token (most need the scope `offline_access`)", "");
        let refresh_token = self.refresh_token.clone().ok_or_else(missing)?;
        let grant = wait_for_refresh(provider.refresh(refresh_token), &self.provider.issuer, io::stderr()).await?;
        // The previous refresh token is now invalid, even if the exchange fails.
        if grant.refresh_token.is_some() {
            self.refresh_token.clone_from(&grant.refresh_token);
            self.write(file)?;
        }
        Ok(grant)
    }

    async fn exchange(&mut self, client: &Client, grant: Grant) -> Result<(), ErrorDetail> {
        let answer =
            renewal::exchange(client, grant.id_token.ok_or_else(no_id_token)?, Some(grant.access_token), self.rule.clone()).await?;
        self.api_token = answer.token;
        self.refreshed_at_seconds = now_seconds();
        let ttl_seconds = (answer.expires_at.0.0 / 1_000).saturating_sub(self.refreshed_at_seconds);
        let lifetime_seconds = ttl_seconds.min(grant.refresh_lifetime_seconds.unwrap_or(u64::MAX));
        self.refresh_interval_seconds = Some((lifetime_seconds / REFRESHES_PER_LIFETIME).max(1));
        Ok(())
    }

    fn is_refresh_due(&self) -> bool {
        let elapsed_seconds = now_seconds().abs_diff(self.refreshed_at_seconds);
        self.refresh_token.is_some() && self.refresh_interval_seconds.is_some_and(|interval| elapsed_seconds >= interval)
    }

    fn write(&self, file: &LoginFile) -> Result<(), ErrorDetail> {
        file.write(&serde_json::to_vec(self).expect("a login has string keys only"))
    }
}

/// A slow refresh cannot be abandoned, because its response may contain the only valid refresh token.
async fn wait_for_refresh<T>(refresh: impl Future<Output = T>, issuer: &str, mut notes: impl Write) -> T {
    let mut refresh = pin!(refresh);
    if let Ok(result) = tokio::time::timeout(SILENT_REFRESH_MAX, &mut refresh).await {
        return result;
    }
    let _ = writeln!(
        notes,
        "note: waiting for {} to refresh your login; if you interrupt, you may have to log in again",
        issuer.escape_debug()
    );
    refresh.await
}

fn file_name(first_token: &Token) -> Option<String> {
    first_token.digest().map(|digest| format!("person-{}", digest.hex()))
}

fn now_seconds() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}

fn no_id_token() -> ErrorDetail {
    ErrorDetail::new(Code::E0423, "the provider issued no ID token", "allow the scope `openid` for the client")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_slow_refresh_is_announced() {
        for (delay, is_announced) in [(SILENT_REFRESH_MAX / 2, false), (SILENT_REFRESH_MAX * 10, true)] {
            let mut notes = Vec::new();
            wait_for_refresh(tokio::time::sleep(delay), "https://id.example", &mut notes).await;
            assert_eq!(notes.starts_with(b"note: waiting for https://id.example "), is_announced);
        }
    }
}

//! The login of a person. The context holds the first API token, so older releases can still read the context file. The refresh
//! token and the current API token are in a login file that is named after the first token.

use std::time::Duration;

use api::{
    client::{Client, Token},
    v1::{ErrorDetail, LoginProvider},
};
use model::{Code, id::Name};
use serde::{Deserialize, Serialize};

use super::{
    login_file::{self, LoginFile},
    provider::Provider,
    renewal::{self, Login},
};
use crate::context::config_file::Context;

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
    let api_token = renewal::exchange(client, grant.id_token.ok_or_else(no_id_token)?, rule.clone()).await?;
    let name = file_name(&renewal::parse_token(&api_token)?).expect("a parsed token has a digest");
    let command = format!("shoal login --context {context}");
    let provider = LoginProvider { scopes: grant.scopes, ..provider };
    let saved = SavedLogin { command, provider, rule, api_token, refresh_token: grant.refresh_token };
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
    async fn api_token(&self, client: &Client, rejected: Option<Token>) -> Result<Token, ErrorDetail> {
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
        let missing = || ErrorDetail::new(Code::E0423, "the provider issued no refresh token", "");
        let refresh_token = self.refresh_token.clone().ok_or_else(missing)?;
        let grant = Provider::discover(&self.provider).await?.refresh(refresh_token).await?;
        // The previous refresh token is now invalid, even if the exchange fails.
        if grant.refresh_token.is_some() {
            self.refresh_token = grant.refresh_token;
            self.write(file)?;
        }
        self.api_token = renewal::exchange(client, grant.id_token.ok_or_else(no_id_token)?, self.rule.clone()).await?;
        self.write(file)
    }

    fn write(&self, file: &LoginFile) -> Result<(), ErrorDetail> {
        file.write(&serde_json::to_vec(self).expect("a login has string keys only"))
    }
}

fn file_name(first_token: &Token) -> Option<String> {
    first_token.digest().map(|digest| format!("person-{}", digest.hex()))
}

fn no_id_token() -> ErrorDetail {
    ErrorDetail::new(Code::E0423, "the provider issued no ID token", "allow the scope `openid` for the client")
}

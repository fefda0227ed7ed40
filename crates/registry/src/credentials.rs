//! The logins of Docker: `config.json` and its `docker-credential-*` programs.

use std::{path::PathBuf, process::Stdio};

use data_encoding::BASE64;
use serde_json::Value;
use tokio::{io::AsyncWriteExt as _, process::Command, time::timeout};

use crate::{
    limits::HELPER_MAX,
    transfer::{Result, failure},
};

/// The user name that marks the password as an OAuth refresh token.
pub(crate) const TOKEN_USER: &str = "<token>";

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Login {
    pub(crate) user: String,
    pub(crate) password: String,
}

/// The login that is stored under `server`, a host or a URL.
pub(crate) async fn find(server: &str) -> Result<Option<Login>> {
    let variable = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let Some(directory) = variable("DOCKER_CONFIG").or_else(|| variable("HOME").map(|home| home.join(".docker"))) else { return Ok(None) };
    let path = directory.join("config.json");
    let unreadable =
        |why: String| failure(format!("cannot read the logins in {}: {why}", path.display()), "mend the file, or log in again");
    let config: Value = match std::fs::read(&path).map(model::text::decode) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(unreadable(error.to_string())),
        Ok(text) => text.ok().and_then(|text| serde_json::from_str(&text).ok()).ok_or_else(|| unreadable("it is not JSON".to_owned()))?,
    };
    let helper = config["credHelpers"][host_of(server)].as_str().or_else(|| config["credsStore"].as_str()).filter(|name| !name.is_empty());
    let helped = if let Some(helper) = helper { ask_helper(helper, server).await } else { Ok(None) };
    match (helped, stored(&config, server)) {
        (Ok(None) | Err(_), Some(login)) => Ok(Some(login)),
        (helped, _) => helped,
    }
}

fn host_of(server: &str) -> &str {
    let rest = server.split_once("://").map_or(server, |(_, rest)| rest);
    rest.split('/').next().unwrap_or(rest)
}

fn stored(config: &Value, server: &str) -> Option<Login> {
    let (_, entry) = config["auths"].as_object()?.iter().find(|(key, _)| host_of(key).eq_ignore_ascii_case(host_of(server)))?;
    let text = |field: &str| entry[field].as_str().filter(|text| !text.is_empty());
    let pair = text("auth").and_then(|auth| String::from_utf8(BASE64.decode(auth.as_bytes()).ok()?).ok());
    let (user, password) = text("identitytoken")
        .map(|token| (TOKEN_USER, token))
        .or_else(|| pair.as_deref()?.split_once(':'))
        .or_else(|| text("username").zip(text("password")))?;
    Some(Login { user: user.to_owned(), password: password.to_owned() })
}

/// A helper fails for a server that it does not know.
async fn ask_helper(name: &str, server: &str) -> Result<Option<Login>> {
    let program = format!("docker-credential-{name}");
    let ask = async {
        let mut child = Command::new(&program).arg("get").stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
        if let Some(mut input) = child.stdin.take() {
            // A helper may answer without reading.
            let _ = input.write_all(server.as_bytes()).await;
        }
        child.wait_with_output().await
    };
    let output = timeout(HELPER_MAX, ask).await.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(|error| {
        failure(format!("`{program}` gives no login for {server}: {error}"), "install it, or take it out of Docker's config.json")
    })?;
    let answer: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let pair = answer["Username"].as_str().zip(answer["Secret"].as_str()).filter(|(_, secret)| !secret.is_empty());
    Ok(pair.map(|(user, password)| Login { user: user.to_owned(), password: password.to_owned() }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_login_of_a_host_in_each_form() {
        let config = serde_json::json!({"auths": {
            "https://a.example/v1/": {"auth": BASE64.encode(b"ana:p:w")},
            "a.example:5000": {"auth": BASE64.encode(b"0:"), "identitytoken": "t"},
            "b.example": {"username": "bo", "password": "x"},
            "c.example": {},
        }});
        let found = |server| stored(&config, server).map_or_else(String::new, |login| format!("{} {}", login.user, login.password));
        assert_eq!(
            ["a.example", "a.example:5000", "b.example", "c.example", "example"].map(found),
            ["ana p:w", "<token> t", "bo x", "", ""]
        );
    }
}

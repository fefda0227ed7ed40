//! The logins of Docker, Podman and skopeo: their files and the `docker-credential-*` programs.

use std::{
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    process::{Output, Stdio},
    time::Duration,
};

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

/// The login for `repository`, which is `HOST/NAME`. Docker stores it under `server`, a host or a URL.
pub(crate) async fn find(server: &str, repository: &str) -> Result<Option<Login>> {
    let variable = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let at_home = |name: &str| variable("HOME").map(|home| home.join(name));
    let docker = variable("DOCKER_CONFIG").or_else(|| at_home(".docker")).map(|directory| directory.join("config.json"));
    // As containers-auth.json(5) has them.
    let podman = [variable("XDG_RUNTIME_DIR"), variable("XDG_CONFIG_HOME").or_else(|| at_home(".config"))];
    let podman = podman.map(|directory| Some(directory?.join("containers/auth.json")));
    let without_session = std::fs::metadata("/proc/self").ok().map(|own| format!("/run/containers/{}/auth.json", own.uid()).into());
    let of_podman = |path: Option<PathBuf>| path.filter(|path| path.exists()).map(|path| (path, true));
    let named = [of_podman(variable("REGISTRY_AUTH_FILE")), docker.map(|path| (path, false))];
    let mut found = Ok(None);
    for (path, has_scopes) in named.into_iter().chain(podman.map(of_podman)).chain([of_podman(without_session)]).flatten() {
        match find_in(&path, server, repository, has_scopes).await {
            Ok(Some(login)) => return Ok(Some(login)),
            other => found = found.and(other),
        }
    }
    found
}

async fn find_in(path: &Path, server: &str, repository: &str, has_scopes: bool) -> Result<Option<Login>> {
    let unreadable =
        |why: String| failure(format!("cannot read the credentials in {}: {why}", path.display()), "fix the file, or log in again");
    let config: Value = match std::fs::read(path).map(model::syntax::text::decode) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(unreadable(error.to_string())),
        Ok(text) => text.ok().and_then(|text| serde_json::from_str(&text).ok()).ok_or_else(|| unreadable("it is not JSON".to_owned()))?,
    };
    let helper = config["credHelpers"][host_of(server)].as_str().or_else(|| config["credsStore"].as_str()).filter(|name| !name.is_empty());
    let helped =
        if let Some(helper) = helper { ask_helper(&format!("docker-credential-{helper}"), server, HELPER_MAX).await } else { Ok(None) };
    match (helped, stored(&config, server, repository, has_scopes)) {
        (Ok(None) | Err(_), Some(login)) => Ok(Some(login)),
        (helped, _) => helped,
    }
}

fn host_of(server: &str) -> &str {
    let rest = server.split_once("://").map_or(server, |(_, rest)| rest);
    rest.split('/').next().unwrap_or(rest)
}

/// Podman may have one for each namespace of a registry, while Docker ignores a path.
fn stored(config: &Value, server: &str, repository: &str, has_scopes: bool) -> Option<Login> {
    let all = config["auths"].as_object()?;
    let is_scoped = |key: &str| has_scopes && key.contains('/') && !key.contains("://");
    let of_host = || {
        all.iter()
            .filter(|(key, _)| !is_scoped(key))
            .find(|(key, _)| host_of(key).eq_ignore_ascii_case(host_of(server)))
            .map(|(_, entry)| entry)
    };
    let entry = Path::new(repository).ancestors().find_map(|scope| all.get(scope.to_str()?)).or_else(of_host)?;
    let text = |field: &str| entry[field].as_str().filter(|text| !text.is_empty());
    let pair = text("auth").and_then(|auth| String::from_utf8(BASE64.decode(auth.as_bytes()).ok()?).ok());
    let (user, password) = text("identitytoken")
        .map(|token| (TOKEN_USER, token))
        .or_else(|| pair.as_deref()?.split_once(':'))
        .or_else(|| text("username").zip(text("password")))?;
    Some(Login { user: user.to_owned(), password: password.to_owned() })
}

async fn ask_helper(program: &str, server: &str, limit: Duration) -> Result<Option<Login>> {
    let ask = async {
        let mut child = Command::new(program)
            .arg("get")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        if let Some(mut input) = child.stdin.take() {
            // A helper may answer without reading.
            let _ = input.write_all(server.as_bytes()).await;
        }
        child.wait_with_output().await
    };
    let mend = format!("fix the helper so that `echo {server} | {program} get` works, or remove it from Docker's config.json");
    let (fault, help) = match timeout(limit, ask).await {
        Ok(Ok(output)) => match login_of(&output) {
            Ok(login) => return Ok(login),
            Err(fault) => (fault, mend.as_str()),
        },
        Ok(Err(error)) => (format!("cannot start: {error}"), "install it, or remove it from Docker's config.json"),
        Err(_) => (format!("does not answer within {} s", limit.as_secs()), mend.as_str()),
    };
    Err(failure(format!("the credential helper `{program}` {fault}"), help))
}

/// The login in the output of a helper, or what is wrong with it.
fn login_of(output: &Output) -> std::result::Result<Option<Login>, String> {
    let [out, err] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    let said = |text: &str| {
        let line = text.lines().map(str::trim).rfind(|line| !line.is_empty()).filter(|_| !text.contains("\"Secret\""))?;
        Some(format!(": {:.200}", line.replace(char::is_control, " ")))
    };
    let answer = match serde_json::from_str::<Value>(&out) {
        Ok(answer) if output.status.success() && answer.is_object() => answer,
        // How a helper says that it does not know the server.
        _ if [&out, &err].iter().any(|text| text.to_lowercase().contains("credentials not found")) => return Ok(None),
        // Its stdout may be the password in another form.
        _ if output.status.success() => return Err(format!("did not print credentials as JSON{}", said(&err).unwrap_or_default())),
        _ => return Err(format!("has failed ({}){}", output.status, said(&out).or_else(|| said(&err)).unwrap_or_default())),
    };
    let pair = answer["Username"].as_str().zip(answer["Secret"].as_str()).filter(|(_, secret)| !secret.is_empty());
    Ok(pair.map(|(user, password)| Login { user: user.to_owned(), password: password.to_owned() }))
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;

    use super::*;

    #[test]
    fn tells_a_broken_helper_from_a_missing_login() {
        let check = |code: i32, out: &str, err: &str, expected: &str| {
            let output = Output { status: std::process::ExitStatus::from_raw(code << 8), stdout: out.into(), stderr: err.into() };
            assert_eq!(login_of(&output).map_or_else(|fault| fault, |login| login.map(|login| login.user).unwrap_or_default()), expected);
        };
        check(0, r#"{"Username": "ana", "Secret": "s3"}"#, "", "ana");
        check(1, "credentials not found in native keychain\n", "", "");
        check(1, "", "keyring is locked\n", "has failed (exit status: 1): keyring is locked");
        check(1, "keyring is locked\n", "", "has failed (exit status: 1): keyring is locked");
        check(1, r#"{"Secret": "s3"}"#, "", "has failed (exit status: 1)");
        check(0, "s3", "", "did not print credentials as JSON");
    }

    #[test]
    fn finds_the_login_of_a_host_in_each_form() {
        let config = serde_json::json!({"auths": {
            "https://a.example/v1/": {"auth": BASE64.encode(b"ana:p:w")},
            "a.example:5000": {"auth": BASE64.encode(b"0:"), "identitytoken": "t"},
            "b.example": {"username": "bo", "password": "x"},
            "c.example": {},
        }});
        let scoped = serde_json::json!({"auths": {"a.example/team": {"auth": "YTpi"}}});
        assert_eq!(["a.example/team/app", "a.example/other"].map(|name| stored(&scoped, "a.example", name, true).is_some()), [true, false]);
        let found =
            |server| stored(&config, server, "", false).map_or_else(String::new, |login| format!("{} {}", login.user, login.password));
        assert_eq!(
            ["a.example", "a.example:5000", "b.example", "c.example", "example"].map(found),
            ["ana p:w", "<token> t", "bo x", "", ""]
        );
    }
}

//! `shoal login` and `shoal dashboard`.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
    sync::atomic::Ordering::SeqCst,
};

use cluster_tests::{DEADLINE, browser::Browser, node::Node, raw};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncRead, BufReader},
    process::Child,
    time::timeout,
};

use super::{
    exchange::exchange,
    fixture::{Remote, check, check_concurrently, cluster_manifest, rule},
    issuer::Issuer,
};
use crate::guests::parity::cache_directory;

fn spawn(command: Command) -> Child {
    tokio::process::Command::from(command).kill_on_drop(true).spawn().unwrap()
}

/// The URL at the end of the first line.
async fn printed_url(stream: Option<impl AsyncRead + Unpin>) -> String {
    let line = timeout(DEADLINE, BufReader::new(stream.unwrap()).lines().next_line()).await.unwrap().unwrap().expect("a line");
    line[line.find("http://").unwrap_or_else(|| panic!("no URL in `{line}`"))..].to_owned()
}

/// Starts npm's `oidc-provider`. Its packages are kept between runs.
fn start_provider() -> Option<Child> {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../oidc");
    let files = ["package.json", "package-lock.json", "provider.ts"];
    let contents = files.map(|name| fs::read(source.join(name)).unwrap());
    let directory = cache_directory().join(format!("oidc-{}", &model::id::Digest::of(&contents.concat()).hex()[..16]));
    fs::create_dir_all(&directory).unwrap();
    let lock = fs::File::create(directory.join("lock")).unwrap();
    lock.lock().unwrap();
    let installed = directory.join("installed");
    if !installed.exists() {
        files.iter().zip(&contents).for_each(|(name, content)| fs::write(directory.join(name), content).unwrap());
        let words = ["ci", "--silent", "--ignore-scripts", "--no-audit", "--no-fund"];
        if !Command::new("npm").args(words).current_dir(&directory).status().is_ok_and(|status| status.success()) {
            test_support::skip("needs Node.js 26 and the npm registry");
            return None;
        }
        fs::write(installed, "").unwrap();
    }
    let mut command = Command::new("node");
    command.arg(directory.join("provider.ts")).stdout(Stdio::piped());
    Some(spawn(command))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_person_logs_in_at_a_real_provider_and_opens_the_dashboard() {
    let Some(browser) = Browser::start().await else { return };
    let Some(mut provider) = start_provider() else { return };
    let issuer = printed_url(provider.stdout.as_mut()).await;
    let rules = ["ops", "developers"].map(|group| rule(group, &issuer, &format!("claims: {{groups: {group}}}, deviceFlow: {{}}")));
    let remote = Remote::start(&rules.join(", ")).await;
    remote.node.write("printed.yaml", &remote.as_owner("get cluster -o yaml"));
    remote.as_owner("apply -f printed.yaml");
    let mut login = spawn(remote.command(&format!("login {} --ca-digest {} --sso", remote.url, remote.ca_digest)));
    browser.open(&printed_url(login.stderr.as_mut()).await).await;
    for field in ["[name=confirm]", "[name=password]", "[value=consent]"] {
        browser.wait_for(&format!("document.readyState === 'complete' && !!document.querySelector('input{field}')")).await;
        browser.run("for (const input of document.querySelectorAll('[required]')) input.value = 'ana'; document.forms[0].submit()").await;
    }
    let output = timeout(DEADLINE, login.wait_with_output()).await.unwrap().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout), "developers:ana@acme.example: deployer of namespace team\n", "{output:?}");
    check(&mut remote.command("apply -f config.yaml"), 0, "");
    remote.check_audit("developers:ana@acme.example");

    // The provider rotates refresh tokens, and ends the session if a refresh token is used twice.
    remote.revoke_token();
    check_concurrently(&mut remote.command("whoami"));

    let mut dashboard = spawn(remote.command("dashboard --no-browser"));
    let url = printed_url(dashboard.stdout.as_mut()).await;
    remote.revoke_token();
    browser.console_errors().await;
    browser.open(&url).await;
    browser.wait_for("document.getElementById('user').textContent.includes('ana@acme.example, deployer in team')").await;
    assert_eq!(browser.run("return sessionStorage.length").await, 0);
    assert_eq!(browser.console_errors().await, [""; 0]);
    let address = url.split('/').nth(2).unwrap();
    assert_eq!(raw::get(address, address, "/v1/whoami").await.unwrap().status, 403);

    remote.set_rules("");
    let output = timeout(DEADLINE, dashboard.wait_with_output()).await.unwrap().unwrap();
    assert!(output.status.code() == Some(7) && String::from_utf8_lossy(&output.stderr).contains("shoal login"), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn user_info_counts_only_for_the_user_and_the_client_of_the_id_token() {
    let issuer = Issuer::start().await;
    let node = Node::start_in(tempfile::tempdir().unwrap(), &[]).await;
    let rules = [("staff", "groups: developers"), ("guests", "roles: guest")]
        .map(|(name, claim)| rule(name, &issuer.url, &format!("claims: {{{claim}}}, deviceFlow: {{}}")));
    node.apply(&cluster_manifest(&rules.join(", "))).expect(0);
    let [for_shoal, for_wiki] = ["shoal", "wiki"].map(|client| issuer.token(&json!({"azp": client})));
    let hashed = |mut claims: Value, access_token: &str| {
        claims["at_hash"] = json!(data_encoding::BASE64URL_NOPAD.encode(&model::id::Digest::of(access_token.as_bytes()).0[..16]));
        claims
    };
    let (user, guest) = (json!({"sub": "7"}), json!({"sub": "7", "roles": "guest"}));
    for (mut claims, access_token, status, text) in [
        (hashed(user.clone(), "valid"), Some("valid"), 200, "staff:7"),
        (hashed(user.clone(), "valid"), Some("other"), 401, "not issued with the ID token"),
        (user.clone(), Some(for_shoal.as_str()), 200, "staff:7"),
        (user.clone(), Some(for_wiki.as_str()), 401, "not issued with the ID token"),
        (user.clone(), Some("valid"), 401, "no `at_hash`"),
        (hashed(json!({"sub": "8"}), "valid"), Some("valid"), 401, "`sub` differs"),
        (hashed(user.clone(), "anonymous"), Some("anonymous"), 401, "`sub` differs"),
        (hashed(user.clone(), "ungrouped"), Some("ungrouped"), 401, "deviceFlow.scopes"),
        (hashed(user.clone(), "revoked"), Some("revoked"), 401, "answers 401"),
        (hashed(user.clone(), "two\r\nlines"), Some("two\r\nlines"), 401, "invalid characters"),
        (hashed(user.clone(), "overloaded"), Some("overloaded"), 503, "try again"),
        (user.clone(), None, 401, "no access token"),
        (hashed(guest.clone(), "valid"), Some("valid"), 200, "staff:7"),
        (hashed(guest.clone(), "overloaded"), Some("overloaded"), 200, "guests:7"),
        (guest.clone(), Some("valid"), 200, "guests:7"),
        (guest.clone(), None, 200, "guests:7"),
    ] {
        claims["repository"] = Value::Null;
        let answer = exchange(&node, &json!({"idToken": issuer.token(&claims), "accessToken": access_token})).await;
        assert!(answer.status == status && answer.body.contains(text), "{claims} {access_token:?}: {answer:?}");
        if status == 200 {
            let expires_ms = serde_json::from_str::<api::v1::LoginAnswer>(&answer.body).unwrap().expires_at.0.0;
            let is_short = u128::from(expires_ms) <= std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() + 5 * 60_000;
            assert_eq!(is_short, access_token == Some("overloaded"), "{claims} {access_token:?}");
        }
    }
    // An outage grants nothing new: the user can choose the later rule at any time.
    let id_token = issuer.token(&hashed(json!({"sub": "7", "roles": "guest", "repository": null}), "valid"));
    let answer = exchange(&node, &json!({"idToken": id_token, "accessToken": "valid", "rule": "guests"})).await;
    assert!(answer.status == 200 && answer.body.contains("guests:7"), "{answer:?}");
}

/// Makes the saved login ten minutes older.
fn age_login(remote: &Remote) {
    let files = fs::read_dir(remote.node.data().with_file_name("shoal").join("logins")).unwrap().flatten();
    let mut paths = files.filter(|file| file.file_name().to_string_lossy().starts_with("person-")).map(|file| file.path());
    let path = paths.find(|path| path.extension().is_none()).unwrap();
    let mut saved: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    saved["refreshedAtSeconds"] = json!(saved["refreshedAtSeconds"].as_u64().unwrap() - 600);
    fs::write(path, saved.to_string()).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_login_is_renewed_or_says_what_to_do() {
    let issuer = Issuer::start().await;
    let rules =
        ["first", "staff"].map(|name| rule(name, &issuer.url, "claims: {groups: developers}, deviceFlow: {publicClientSecret: public}"));
    let remote = Remote::start(&rules.join(", ")).await;
    let job_token = issuer.token(&json!({"groups": ["developers"]}));
    let run = |words: &str, code: i32, text: &str| check(&mut remote.command(words), code, text);
    run(&format!("login {} --ca-digest {} --name prod --rule staff", remote.url, remote.ca_digest), 0, "AB-CD");
    check(remote.command("whoami").env("SHOAL_ID_TOKEN", job_token), 7, "not for CI jobs");

    let issued = issuer.issued.load(SeqCst);
    age_login(&remote);
    check_concurrently(&mut remote.command("whoami"));
    assert_eq!(issuer.issued.load(SeqCst), issued + 1, "one command uses the refresh token before it expires");

    issuer.requires_basic_auth.store(true, SeqCst);
    issuer.is_down.store(true, SeqCst);
    age_login(&remote);
    run("whoami", 0, "staff:ana");
    assert!(remote.revoke_token().contains("can renew the login"));
    run("whoami", 10, "is unavailable");
    issuer.is_down.store(false, SeqCst);
    run("whoami", 0, "staff:ana");

    issuer.is_user_disabled.store(true, SeqCst);
    remote.revoke_token();
    run("whoami", 7, "shoal login --context prod");
    run("login --context prod", 7, "the user is disabled");
    issuer.is_user_disabled.store(false, SeqCst);
    run("login --context prod", 0, "staff:ana");

    assert!(remote.as_owner("token create emergency --role admin -o json").contains("--token-file -"));
    run("context rm prod", 0, "");
    assert_eq!(
        fs::read_dir(remote.node.data().with_file_name("shoal").join("logins"))
            .unwrap()
            .flatten()
            .filter(|entry| entry.file_name().to_string_lossy().starts_with("person-"))
            .count(),
        0,
        "no refresh token remains"
    );
}

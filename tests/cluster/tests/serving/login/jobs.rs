//! The command line in CI jobs.

use std::sync::atomic::Ordering::SeqCst;

use serde_json::json;

use super::{
    fixture::{Remote, check, check_concurrently, cluster_manifest, rule},
    issuer::Issuer,
};

#[tokio::test(flavor = "multi_thread")]
async fn a_job_deploys_without_a_stored_secret() {
    let issuer = Issuer::start().await;
    let rules = ["ci", "second"].map(|name| rule(name, &issuer.url, "claims: {repository_id: 74, ref: refs/heads/*}"));
    let remote = Remote::start(&rules.join(", ")).await;
    let job = |variables: &[(&str, &str)], words: &str| {
        let mut command = remote.command(words);
        command.env("SHOAL_SERVER", &remote.url).env("SHOAL_CA_DIGEST", &remote.ca_digest).envs(variables.iter().copied());
        command
    };
    check(&mut job(&[], "whoami"), 7, "id-token: write");

    let url = format!("{}/github?api-version=2.0", issuer.url);
    let github = [("ACTIONS_ID_TOKEN_REQUEST_URL", url.as_str()), ("ACTIONS_ID_TOKEN_REQUEST_TOKEN", "job")];
    check(&mut job(&github, "apply -f config.yaml"), 0, "");
    check(&mut job(&github, "whoami"), 0, "deployer of namespace team");
    assert_eq!(issuer.issued.load(SeqCst), 1, "later commands reuse the login");
    remote.check_audit("ci:acme/shop run 901");
    check(job(&github, "whoami").env("ACTIONS_ID_TOKEN_REQUEST_TOKEN", "another job"), 10, "cannot get an ID token");
    remote.revoke_token();
    check(&mut job(&github, "get configs"), 0, "shop");
    assert_eq!(issuer.issued.load(SeqCst), 2, "the login was renewed");
    check(job(&github, "whoami").env("SHOAL_LOGIN_RULE", "second"), 0, "second:acme/shop");

    let token = issuer.token(&json!({"repository": null, "project_path": "acme/shop", "job_id": "302"}));
    let gitlab = [("SHOAL_ID_TOKEN", token.as_str())];
    check_concurrently(&mut job(&gitlab, "whoami"));
    let file = remote.node.write("id-token", &format!("{token}\n"));
    check(job(&[], "whoami").env("SHOAL_ID_TOKEN_FILE", &file), 0, "ci:acme/shop job 302");
    check(job(&gitlab, "whoami").env("XDG_CONFIG_HOME", file.with_file_name("elsewhere")), 7, "already exchanged");
    for entry in std::fs::read_dir(file.with_file_name("shoal").join("logins")).unwrap() {
        assert!(!String::from_utf8_lossy(&std::fs::read(entry.unwrap().path()).unwrap()).contains("shoal_"), "tokens are encrypted");
    }

    // A new `ttl` keeps the tokens of a rule, and an admin cannot remove the rule of their own login.
    let admins = rules[1].replace("deployer, namespace: team", "admin");
    remote.set_rules(&format!("{}, {admins}", rules[0].replace("role:", "ttl: 2h, role:")));
    check(&mut job(&gitlab, "whoami"), 0, "job 302");
    for (kept, code, text) in [("", 1, "your own login"), (admins.as_str(), 0, "")] {
        remote.node.write("cluster.yaml", &cluster_manifest(kept));
        check(job(&github, "apply -f cluster.yaml").env("SHOAL_LOGIN_RULE", "second"), code, text);
    }
    check(job(&github, "token create second:ana --role admin").env("SHOAL_LOGIN_RULE", "second"), 1, "are reserved");
    remote.set_rules("");
    check(&mut job(&gitlab, "whoami"), 7, "no login rule accepts its issuer");
}

//! A server with TLS, as remote users see it.

use std::process::{Command, Stdio};

use cluster_tests::node::{CommandOutput, Node};
use serde_json::Value;

pub struct Remote {
    pub node: Node,
    pub url: String,
    pub ca_digest: String,
}

impl Remote {
    pub async fn start(rules: &str) -> Self {
        let node = Node::start_in(tempfile::tempdir().unwrap(), &["--api", "0.0.0.0:0"]).await;
        let url = format!("https://{}", node.api.replace("0.0.0.0", "127.0.0.1"));
        let mut remote = Self { node, url, ca_digest: String::new() };
        let authority: Value = serde_json::from_str(&remote.as_owner("ca show -o json")).unwrap();
        remote.ca_digest = authority["digest"].as_str().unwrap().to_owned();
        remote.node.write("config.yaml", "apiVersion: shoal.dev/v1\nkind: Config\nmetadata: {name: shop}\nspec: {data: {a: b}}\n");
        remote.set_rules(rules);
        remote
    }

    pub fn set_rules(&self, rules: &str) {
        self.node.write("cluster.yaml", &cluster_manifest(rules));
        self.as_owner("apply -f cluster.yaml");
    }

    /// A command that uses the current context.
    pub fn command(&self, words: &str) -> Command {
        let mut command = self.node.command(&words.split(' ').collect::<Vec<_>>());
        command.env_remove("SHOAL_SERVER").env_remove("ACTIONS_ID_TOKEN_REQUEST_URL").stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    /// Runs a command over the local socket.
    pub fn as_owner(&self, words: &str) -> String {
        check(self.command(words).arg("--data-dir").arg(self.node.data()), 0, "")
    }

    /// Revokes the only token, and returns standard error.
    pub fn revoke_token(&self) -> String {
        let name = self.as_owner("token list -o name");
        let mut command = self.command(&format!("token revoke {}", name.trim().trim_start_matches("token/")));
        CommandOutput::from(command.arg("--data-dir").arg(self.node.data()).output().unwrap()).expect(0).err
    }

    #[track_caller]
    pub fn check_audit(&self, caller: &str) {
        let audit = self.as_owner("audit");
        assert!(audit.lines().any(|line| line.contains(caller) && line.contains("config/team/shop")), "{audit}");
    }
}

pub fn cluster_manifest(rules: &str) -> String {
    format!("apiVersion: shoal.dev/v1\nkind: Cluster\nmetadata: {{name: cluster}}\nspec:\n  logins: [{rules}]\n")
}

/// A rule for deployers of the namespace `team`.
pub fn rule(name: &str, issuer: &str, fields: &str) -> String {
    format!("{{name: {name}, issuer: '{issuer}', audience: shoal, role: deployer, namespace: team, {fields}}}")
}

/// Checks the exit code, and that either stream contains `text`. Returns standard output.
#[track_caller]
pub fn check(command: &mut Command, code: i32, text: &str) -> String {
    let output = CommandOutput::from(command.output().unwrap()).expect(code);
    assert!(output.out.contains(text) || output.err.contains(text), "`{text}` is not in {output:?}");
    output.out
}

/// Runs `command` three times concurrently, and expects success.
pub fn check_concurrently(command: &mut Command) {
    for child in [command.spawn(), command.spawn(), command.spawn()] {
        CommandOutput::from(child.and_then(std::process::Child::wait_with_output).unwrap()).expect(0);
    }
}

//! Runs tests/otlp/collector.py, which decodes every request with the official OTLP definitions.

use std::{
    fs,
    future::ready,
    io::{BufRead as _, BufReader},
    os::unix::fs::PermissionsExt as _,
    process::{Child, Command, Stdio},
};

use cluster_tests::{
    eventually,
    node::{Node, server_command},
    postgres::find_program,
};
use serde_json::Value;
use tempfile::TempDir;

use crate::guests::parity::{self, run};

pub struct Collector {
    pub url: String,
    process: Child,
    pub directory: TempDir,
}

impl Collector {
    pub fn start() -> Option<Self> {
        find_program("python3", "python3-venv")?;
        let (project, _turn) = parity::copy_of("tests/otlp");
        let install = "test -x .venv/bin/pip || python3 -m venv .venv; .venv/bin/pip install --quiet --no-compile -r requirements.txt";
        run(Command::new("sh").args(["-c", install]).current_dir(&project)).expect(0);
        let certified = cluster_tests::tls::self_signed("127.0.0.1");
        let certificate = certified.cert.pem();
        let identity = format!("{certificate}{}", certified.signing_key.serialize_pem());
        let directory = parity::directory_with(&[
            ("mode", "200"),
            ("events", ""),
            ("ca.pem", &certificate),
            ("server.pem", &identity),
            ("log-headers", "API-Key: secret for logs\n"),
            ("trace-headers", "API-Key: secret for traces\n"),
        ]);
        // The worker may run as another user.
        fs::set_permissions(directory.path(), fs::Permissions::from_mode(0o755)).unwrap();
        let mut command = Command::new(project.join(".venv/bin/python"));
        let mut process = command.arg(project.join("collector.py")).current_dir(&directory).stdout(Stdio::piped()).spawn().unwrap();
        let port = BufReader::new(process.stdout.take().unwrap()).lines().next().expect("the collector starts").unwrap();
        Some(Self { url: format!("https://127.0.0.1:{port}"), process, directory })
    }

    /// Starts a node that trusts the collector. `URL` in `flags` stands for the collector.
    pub async fn node(&self, directory: TempDir, flags: &str) -> Node {
        let mut command = server_command(&directory.path().join("data"), &directory.path().join("ready.json"));
        command.args(flags.replace("URL", &self.url).split(' ')).current_dir(&self.directory);
        command.env("SSL_CERT_FILE", self.directory.path().join("ca.pem"));
        Node::spawn_with_shared_code(directory, command).await
    }

    pub fn set_mode(&self, mode: &str) {
        let next = self.directory.path().join("next-mode");
        fs::write(&next, mode).and_then(|()| fs::rename(&next, self.directory.path().join("mode"))).unwrap();
    }

    /// The events that have all of `fields`.
    pub fn events(&self, fields: &Value) -> Vec<Value> {
        let text = fs::read_to_string(self.directory.path().join("events")).unwrap();
        let matches = |event: &Value| fields.as_object().unwrap().iter().all(|(key, value)| event[key] == *value);
        text.lines().filter_map(|line| serde_json::from_str(line).ok()).filter(matches).collect()
    }

    pub async fn wait_for(&self, fields: Value) {
        eventually(&fields.to_string(), || ready(self.events(&fields).pop())).await;
    }
}

impl Drop for Collector {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

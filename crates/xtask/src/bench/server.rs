//! The measured program, and a server of it with apps. Owns starting and stopping it as a user does; must never depend on what is measured.

use std::{
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Result, ensure};
use harness::supervisor::{self, ANY_PORT, READY_FILE, Supervisor};

/// Inputs of all benchmarks.
pub(crate) struct Bench {
    /// The release binary.
    pub(crate) shoal: PathBuf,
    /// Directory of the components.
    pub(crate) guests: PathBuf,
}

/// A server started for one benchmark, stopped when dropped.
pub(crate) struct Server {
    pub(crate) process: Supervisor,
    pub(crate) directory: tempfile::TempDir,
    /// `127.0.0.1:PORT` of the gateway.
    pub(crate) http: String,
    pub(crate) api: String,
    pub(crate) metrics: String,
}

impl Bench {
    pub(crate) fn start(&self) -> Result<Server> {
        self.start_with(&[])
    }

    /// Starts a server with additional flags.
    pub(crate) fn start_with(&self, flags: &[&str]) -> Result<Server> {
        Self::start_through(Command::new(&self.shoal), flags)
    }

    /// `program` must become the measured one.
    pub(crate) fn start_through(program: Command, flags: &[&str]) -> Result<Server> {
        let directory = tempfile::tempdir()?;
        let mut command = supervisor::node_command(program, "server", &directory.path().join("data"), &directory.path().join(READY_FILE));
        command.args(["--api", "--http", "--metrics", "--peer", "--mesh"].into_iter().flat_map(|flag| [flag, ANY_PORT])).args(flags);
        let mut process = Supervisor::spawn(&mut command, directory.path())?;
        let ready = process.wait_until_ready()?;
        let [http, api, metrics] = ["http", "api", "metrics"].map(|listener| supervisor::address(&ready, listener).to_owned());
        Ok(Server { process, directory, http, api, metrics })
    }

    /// Applies the app `name` with the guest `guest` and the host `name.localhost`.
    pub(crate) fn apply(&self, server: &Server, name: &str, guest: &str, detach: bool) -> Result<()> {
        self.apply_with(server, name, guest, "", detach)
    }

    /// The same with an additional line of the component's manifest.
    pub(crate) fn apply_with(&self, server: &Server, name: &str, guest: &str, line: &str, detach: bool) -> Result<()> {
        self.apply_route(server, name, guest, &format!("{{host: {name}.localhost}}"), line, detach)
    }

    /// The same with another route.
    pub(crate) fn apply_route(&self, server: &Server, name: &str, guest: &str, route: &str, line: &str, detach: bool) -> Result<()> {
        let path = server.directory.path().join(format!("{name}.yaml"));
        let source = self.guests.join(format!("{guest}.wasm"));
        let text = format!(
            "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: {name}}}\nspec:\n  components:\n    web:\n      source: {}\n      \
             routes: [{route}]\n      {line}\n",
            source.display()
        );
        std::fs::write(&path, text)?;
        let mut command = self.command(server);
        command.arg("apply").arg("-f").arg(&path);
        if detach {
            command.arg("--detach");
        }
        let output = command.output()?;
        ensure!(output.status.success(), "applying {name} failed: {}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    }

    pub(crate) fn command(&self, server: &Server) -> Command {
        let mut command = Command::new(&self.shoal);
        command.env("SHOAL_SERVER", format!("http://{}", server.api)).stdin(Stdio::null());
        command
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.stop();
    }
}

/// Writes the manifest of an app with the given `scale`, the guest `guest` from `components` and its [`host`] into `directory`.
pub fn scaled_app(components: &Path, directory: &Path, guest: &str, scale: &str) -> Result<PathBuf> {
    let (source, host) = (components.join(format!("{guest}.wasm")), host(guest));
    let name = host.trim_end_matches(".localhost");
    let path = directory.join(format!("{name}.yaml"));
    let text = format!(
        "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: {name}}}\nspec:\n  components:\n    web:\n      source: {}\n      scale: {scale}\n      \
         routes: [{{host: {host}}}]\n",
        source.display()
    );
    std::fs::write(&path, text)?;
    Ok(path)
}

/// The host of an app with the guest `guest`.
pub fn host(guest: &str) -> String {
    format!("{}.localhost", guest.replace('_', "-"))
}

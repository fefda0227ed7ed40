//! A PostgreSQL of its own for a rehearsal. It lives in a temporary directory, and ends with its owner.

use std::{
    fs,
    io::Write as _,
    os::unix::process::CommandExt as _,
    path::PathBuf,
    process::{Child, Command, Stdio},
};

use anyhow::{Context, Result};

use crate::{process, signals};

pub const NEEDS: &str = "needs PostgreSQL: apt-get install postgresql";

/// PostgreSQL refuses to run as root, and the rehearsal runs as root.
const NOBODY: u32 = 65_534;

/// Of the user `postgres`.
const PASSWORD: &str = "rehearsal";

pub struct Postgres {
    /// An IP address; the port is the usual one.
    address: String,
    programs: PathBuf,
    server: Option<Child>,
    directory: tempfile::TempDir,
}

/// The directory of its programs: where Debian keeps them, or in `PATH`.
pub fn programs() -> Option<PathBuf> {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten().map(|version| version.path().join("bin"));
    versions
        .chain(std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()))
        .find(|directory| directory.join("initdb").is_file())
}

impl Postgres {
    /// Makes a database that will listen on `address`.
    pub fn create(address: &str) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        std::os::unix::fs::chown(directory.path(), Some(NOBODY), Some(NOBODY))?;
        let password = directory.path().join("password");
        fs::write(&password, PASSWORD)?;
        std::os::unix::fs::chown(password, Some(NOBODY), Some(NOBODY))?;
        let postgres = Self { address: address.to_owned(), programs: programs().context(NEEDS)?, server: None, directory };
        process::output(postgres.command("initdb").args(["--username=postgres", "--auth=scram-sha-256", "--pwfile=password"]))?;
        let mut rules = fs::OpenOptions::new().append(true).open(postgres.directory.path().join("data/pg_hba.conf"))?;
        writeln!(rules, "host all all samenet scram-sha-256")?;
        Ok(postgres)
    }

    /// Returns before it answers.
    pub fn start(&mut self) -> Result<()> {
        let mut command = self.command("postgres");
        command.args(["-h", &self.address, "-p", "5432", "-k", ""]).stdout(Stdio::null()).stderr(Stdio::null());
        // SAFETY: between fork and exec only prctl is called, which is async-signal-safe.
        unsafe { command.pre_exec(signals::end_with_parent) };
        self.server = Some(command.spawn().context("starting postgres")?);
        Ok(())
    }

    /// Ends it without a checkpoint, so that its next start replays the log.
    pub fn crash(&mut self) -> Result<()> {
        let Some(mut server) = self.server.take() else { return Ok(()) };
        if process::output(self.command("pg_ctl").args(["stop", "--mode=immediate", "--no-wait"])).is_err() {
            server.kill()?;
        }
        Ok(server.wait().map(drop)?)
    }

    /// The Secret `db`.
    pub fn secret(&self) -> String {
        format!(
            "apiVersion: shoal.dev/v1\nkind: Secret\nmetadata: {{name: db}}\nspec: {{data: {{username: postgres, password: {PASSWORD}}}}}\n"
        )
    }

    /// With the password.
    pub fn url(&self) -> String {
        format!("postgres://postgres:{PASSWORD}@{}/postgres", self.address)
    }

    /// The field of a Store or a Queue.
    pub fn provider(&self) -> String {
        format!("provider: {{url: \"postgres://{}/postgres?sslmode=disable\", secret: db}}", self.address)
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(self.programs.join(program));
        command.uid(NOBODY).gid(NOBODY).current_dir(self.directory.path()).args(["-D", "data"]);
        command
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        let _ = self.crash();
    }
}

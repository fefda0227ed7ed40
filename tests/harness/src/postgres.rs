//! A PostgreSQL server in a temporary directory.

use std::{
    fs,
    io::Write as _,
    os::unix::{
        fs::{PermissionsExt as _, chown},
        process::CommandExt as _,
    },
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context, Result};

use crate::{command, daemon::Daemon, processes, signals};

pub const NEEDS: &str = "needs PostgreSQL: apt-get install postgresql";

/// PostgreSQL refuses to run as root.
const NOBODY: u32 = 65_534;

/// The password of the superuser `postgres`.
pub const PASSWORD: &str = "secret";

/// Stops when dropped.
pub struct Postgres {
    /// `IP`, or `IP:PORT`.
    address: String,
    programs: PathBuf,
    server: Option<Daemon>,
    directory: tempfile::TempDir,
}

/// The directory of PostgreSQL's programs.
pub fn programs() -> Option<PathBuf> {
    Some(command::find("initdb")?.with_file_name(""))
}

impl Postgres {
    /// Creates a database that will listen on `address`, which is `IP` or `IP:PORT`.
    pub fn create(address: &str) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        chown(directory.path(), other_user(), other_user())?;
        let postgres = Self { address: address.to_owned(), programs: programs().context(NEEDS)?, server: None, directory };
        postgres.write_private("password", PASSWORD)?;
        let flags = ["--no-sync", "--username=postgres", "--auth=scram-sha-256", "--pwfile=password"];
        command::output(postgres.command("initdb").args(flags))?;
        let mut rules = fs::OpenOptions::new().append(true).open(postgres.directory().join("data/pg_hba.conf"))?;
        writeln!(rules, "host all all samenet scram-sha-256")?;
        Ok(postgres)
    }

    /// Returns before the server accepts connections.
    pub fn start(&mut self) -> Result<()> {
        self.start_with(&[])
    }

    /// Like [`Self::start`], with additional flags.
    pub fn start_with(&mut self, flags: &[&str]) -> Result<()> {
        let mut command = self.command("postgres");
        // Even without fsync (-F), a crash of the processes loses nothing.
        command.args(["-h", self.host_and_port().0, "-k", "", "-F"]).args(flags).stdout(Stdio::null()).stderr(Stdio::null());
        self.server = Some(Daemon::with_stop_signal(&mut command, libc::SIGQUIT).context("starting postgres")?);
        Ok(())
    }

    /// Stops the server without a checkpoint, so that its next start replays the log.
    pub fn crash(&mut self) {
        self.signal_all(libc::SIGCONT);
        self.server = None;
    }

    pub fn signal_all(&self, signal: libc::c_int) {
        let Some(server) = &self.server else { return };
        // The server comes first, so that a stopped server forks no child that is missed.
        signals::send(server.id(), signal);
        processes::children(server.id()).into_iter().for_each(|child| signals::send(child, signal));
    }

    /// The parent of the data directory `data`.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Writes a file into [`Self::directory`] that only the server's user can read.
    pub fn write_private(&self, name: &str, text: &str) -> Result<()> {
        let path = self.directory().join(name);
        fs::write(&path, text)?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600))?;
        Ok(chown(path, other_user(), other_user())?)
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

    /// A PostgreSQL program that works on this database as the superuser.
    pub fn command(&self, program: &str) -> Command {
        let mut command = Command::new(self.programs.join(program));
        if let Some(user) = other_user() {
            command.uid(user).gid(user);
        }
        let (host, port) = self.host_and_port();
        command.current_dir(self.directory()).envs([("PGDATA", "data"), ("PGHOST", host), ("PGPORT", port)]);
        command.envs([("PGUSER", "postgres"), ("PGPASSWORD", PASSWORD), ("PGSSLMODE", "disable")]);
        command
    }

    fn host_and_port(&self) -> (&str, &str) {
        self.address.split_once(':').unwrap_or((&self.address, "5432"))
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        self.crash();
    }
}

/// The user and group that run PostgreSQL in place of root.
fn other_user() -> Option<u32> {
    // SAFETY: geteuid has no arguments and cannot fail.
    (unsafe { libc::geteuid() } == 0).then_some(NOBODY)
}

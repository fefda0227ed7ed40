//! A PostgreSQL of a test's own, and the two back ends of Stores and Queues.

use std::{
    fs,
    os::unix::{fs::PermissionsExt as _, process::CommandExt as _},
    path::PathBuf,
    process::{Child, Command, Stdio},
};

use rustix::process::{Pid, Signal, geteuid, kill_process};
use tempfile::TempDir;

use crate::{
    eventually, free_address,
    node::{CommandOutput, Node, children_of},
};

/// PostgreSQL refuses to run as root.
const NOBODY: u32 = 65_534;

/// Of the superuser `postgres`, and of the user `shoal`, who may create a schema and nothing else.
pub const PASSWORD: &str = "secret";

/// The Secret that [`Postgres::provider`] names.
pub const SECRET: &str =
    "apiVersion: shoal.dev/v1\nkind: Secret\nmetadata: {name: db}\nspec: {data: {username: shoal, password: secret}}\n";

pub struct Postgres {
    /// `127.0.0.1:PORT`
    pub address: String,
    /// The self-signed certificate for `localhost`, in PEM.
    pub certificate: String,
    programs: PathBuf,
    server: Option<Child>,
    directory: TempDir,
}

/// Where the Stores and Queues of a test are kept.
pub struct Backend(pub Option<Postgres>);

/// Makes two tests of each `async fn NAME(backend: &mut Backend)`: `NAME::embedded` and `NAME::postgres`.
#[macro_export]
macro_rules! on_both_backends {
    ($($name:ident),* $(,)?) => {$(
        mod $name {
            use $crate::postgres::{Backend, Postgres};

            #[tokio::test(flavor = "multi_thread")]
            async fn embedded() {
                super::$name(&mut Backend(None)).await;
            }

            #[tokio::test(flavor = "multi_thread")]
            async fn postgres() {
                let Some(postgres) = Postgres::start().await else { return };
                super::$name(&mut Backend(Some(postgres))).await;
            }
        }
    )*};
}

impl Backend {
    /// From now on the Stores and Queues in the manifests that `node` writes are in this back end.
    pub fn serve(&self, node: &Node) {
        if let Some(postgres) = &self.0 {
            node.apply(SECRET).expect(0);
            node.add_to_stores_and_queues(postgres.provider());
        }
    }

    /// A new node that it serves.
    pub async fn node(&self) -> Node {
        let node = Node::start().await;
        self.serve(&node);
        node
    }

    /// Crashes the database, if there is one, and starts it again.
    pub async fn crash(&mut self) {
        if let Some(postgres) = &mut self.0 {
            postgres.crash();
            postgres.run().await;
        }
    }
}

/// Looks in `PATH`, and where Debian keeps the programs of PostgreSQL. Without it the test is skipped aloud.
pub fn find_program(name: &str, package: &str) -> Option<PathBuf> {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten().map(|version| version.path().join("bin"));
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = versions.chain(std::env::split_paths(&path)).map(|directory| directory.join(name)).find(|program| program.is_file());
    if found.is_none() {
        test_support::skip(format!("there is no {name}; on Debian: apt-get install {package}"));
    }
    found
}

impl Postgres {
    /// None where it is not installed.
    pub async fn start() -> Option<Self> {
        let programs = find_program("initdb", "postgresql")?.with_file_name("");
        let certified = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
        let (certificate, directory) = (certified.cert.pem(), tempfile::tempdir().expect("a directory"));
        let files = [("password", PASSWORD), ("server.crt", &certificate), ("server.key", &certified.signing_key.serialize_pem())];
        let mut owned = vec![directory.path().to_owned()];
        for (name, text) in files {
            let path = directory.path().join(name);
            fs::write(&path, text).and_then(|()| fs::set_permissions(&path, fs::Permissions::from_mode(0o600))).expect("it is written");
            owned.push(path);
        }
        for path in owned.iter().filter(|_| geteuid().is_root()) {
            std::os::unix::fs::chown(path, Some(NOBODY), Some(NOBODY)).expect("root may give a file away");
        }
        let mut postgres = Self { address: free_address(), certificate, programs, server: None, directory };
        let flags = ["-D", "data", "--no-sync", "--username=postgres", "--auth=scram-sha-256", "--pwfile=password"];
        CommandOutput::from(postgres.command("initdb").args(flags).output().expect("initdb runs")).expect(0);
        postgres.run().await;
        postgres.sql(&format!("CREATE USER shoal PASSWORD '{PASSWORD}'; GRANT CREATE ON DATABASE postgres TO shoal"));
        Some(postgres)
    }

    /// Starts the server, and waits until it answers.
    pub async fn run(&mut self) {
        let mut command = self.command("postgres");
        command.args(["-D", "data", "-h", "127.0.0.1", "-k", "", "-l", "--ssl_cert_file=../server.crt", "--ssl_key_file=../server.key"]);
        command.arg("-F");
        self.server = Some(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("postgres runs"));
        let is_ready = || self.command("pg_isready").output().expect("pg_isready runs").status.success();
        eventually("the database to answer", || std::future::ready(is_ready().then_some(()))).await;
    }

    /// Ends it without a checkpoint, so that its next start replays the log.
    pub fn crash(&mut self) {
        self.signal_all(Signal::CONT);
        if let Some(mut server) = self.server.take() {
            let _ = kill_process(Pid::from_child(&server), Signal::QUIT);
            let _ = server.wait();
        }
    }

    /// Makes a standby, which gets nothing that is written from now on.
    pub fn make_lagging_standby(&self) {
        let flags = ["-D", "standby", "--write-recovery-conf", "--checkpoint=fast", "--no-sync"];
        CommandOutput::from(self.command("pg_basebackup").args(flags).output().expect("pg_basebackup runs")).expect(0);
    }

    /// Crashes the server, and promotes that standby on its address.
    pub async fn fail_over(&mut self) {
        self.crash();
        let [data, standby] = ["data", "standby"].map(|name| self.directory.path().join(name));
        fs::remove_dir_all(&data).and_then(|()| fs::rename(standby, data)).expect("the standby takes its place");
        self.run().await;
        assert_eq!(self.sql("SELECT pg_promote()"), "t");
    }

    /// Changes a setting of the running server.
    pub fn set(&self, setting: &str) {
        self.sql(&format!("ALTER SYSTEM SET {setting}"));
        self.sql("SELECT pg_reload_conf()");
    }

    /// Where `server.crt` and `server.key` are.
    pub fn directory(&self) -> &std::path::Path {
        self.directory.path()
    }

    /// With `STOP` its connections stay open and silent, as behind a broken network.
    pub fn signal_all(&self, signal: Signal) {
        let Some(server) = self.server.as_ref().map(Pid::from_child) else { return };
        let _ = kill_process(server, signal);
        for child in children_of(server) {
            let _ = kill_process(child, signal);
        }
    }

    /// The rows of `statements`, run by the superuser.
    pub fn sql(&self, statements: &str) -> String {
        let output = self.command("psql").args(["-XAtq", "-c", statements]).output().expect("psql runs");
        CommandOutput::from(output).expect(0).out.trim().to_owned()
    }

    /// Without TLS.
    pub fn url(&self) -> String {
        format!("postgres://{}/postgres?sslmode=disable", self.address)
    }

    /// The line of a manifest.
    pub fn provider(&self) -> String {
        format!("provider: {{url: \"{}\", secret: db}}", self.url())
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(self.programs.join(program));
        if geteuid().is_root() {
            command.uid(NOBODY).gid(NOBODY);
        }
        let port = self.address.rsplit(':').next().expect("an address has a port");
        command.current_dir(self.directory.path());
        command.envs([
            ("PGHOST", "127.0.0.1"),
            ("PGPORT", port),
            ("PGUSER", "postgres"),
            ("PGPASSWORD", PASSWORD),
            ("PGSSLMODE", "disable"),
        ]);
        command
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        self.crash();
    }
}

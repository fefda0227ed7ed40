//! A PostgreSQL of a test's own, and the two back ends of Stores and Queues.

use std::{fs, path::PathBuf};

pub use harness::postgres::PASSWORD;
use rustix::process::Signal;

use crate::{
    eventually, free_address,
    node::{CommandOutput, Node},
};

/// The Secret that [`Postgres::provider`] names. The user `shoal` may create a schema and nothing else.
pub const SECRET: &str =
    "apiVersion: shoal.dev/v1\nkind: Secret\nmetadata: {name: db}\nspec: {data: {username: shoal, password: secret}}\n";

pub struct Postgres {
    /// `127.0.0.1:PORT`
    pub address: String,
    /// The self-signed certificate for `localhost`, in PEM.
    pub certificate: String,
    server: harness::postgres::Postgres,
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
    let found = harness::command::find(name);
    if found.is_none() {
        test_support::skip(format!("there is no {name}; on Debian: apt-get install {package}"));
    }
    found
}

impl Postgres {
    /// None where it is not installed.
    pub async fn start() -> Option<Self> {
        find_program("initdb", "postgresql")?;
        let address = free_address();
        let server = harness::postgres::Postgres::create(&address).expect("a database is created");
        let certified = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
        let certificate = certified.cert.pem();
        server.write_private("server.crt", &certificate).expect("the certificate is written");
        server.write_private("server.key", &certified.signing_key.serialize_pem()).expect("the key is written");
        let mut postgres = Self { address, certificate, server };
        postgres.run().await;
        postgres.sql(&format!("CREATE USER shoal PASSWORD '{PASSWORD}'; GRANT CREATE ON DATABASE postgres TO shoal"));
        Some(postgres)
    }

    /// Starts the server, and waits until it answers.
    pub async fn run(&mut self) {
        self.server.start_with(&["-l", "--ssl_cert_file=../server.crt", "--ssl_key_file=../server.key"]).expect("postgres runs");
        let is_ready = || self.server.command("pg_isready").output().expect("pg_isready runs").status.success();
        eventually("the database to answer", || std::future::ready(is_ready().then_some(()))).await;
    }

    /// Ends it without a checkpoint, so that its next start replays the log.
    pub fn crash(&mut self) {
        self.server.crash();
    }

    /// Makes a standby, which gets nothing that is written from now on.
    pub fn make_lagging_standby(&self) {
        let flags = ["-D", "standby", "--write-recovery-conf", "--checkpoint=fast", "--no-sync"];
        CommandOutput::from(self.server.command("pg_basebackup").args(flags).output().expect("pg_basebackup runs")).expect(0);
    }

    /// Crashes the server, and promotes that standby on its address.
    pub async fn fail_over(&mut self) {
        self.crash();
        let [data, standby] = ["data", "standby"].map(|name| self.server.directory().join(name));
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
        self.server.directory()
    }

    /// With `STOP` its connections stay open and silent, as behind a broken network.
    pub fn signal_all(&self, signal: Signal) {
        self.server.signal_all(signal.as_raw());
    }

    /// The rows of `statements`, run by the superuser.
    pub fn sql(&self, statements: &str) -> String {
        let output = self.server.command("psql").args(["-XAtq", "-c", statements]).output().expect("psql runs");
        CommandOutput::from(output).expect(0).out.trim().to_owned()
    }

    /// Without TLS.
    pub fn url(&self) -> String {
        format!("postgres://{}/postgres?sslmode=disable", self.address)
    }

    /// The line of a manifest.
    pub fn provider(&self) -> String {
        self.server.provider()
    }
}

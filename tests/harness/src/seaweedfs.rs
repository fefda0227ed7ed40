//! SeaweedFS as an S3 server on loopback, with one bucket and one access key.

use std::{
    env, fs,
    io::{Read as _, Write as _},
    net::TcpStream,
    process::Command,
    time::Duration,
};

use anyhow::{Context, Result, ensure};

use crate::{
    command,
    daemon::Daemon,
    ports::free_address,
    wait::{self, DEADLINE},
};

pub const NEEDS: &str = "needs `weed` of SeaweedFS in PATH";
pub const BUCKET: &str = "shoal";
pub const ACCESS_KEY: &str = "shoal-test";
pub const SECRET_KEY: &str = "shoal-test-secret";
pub const REGION: &str = "us-east-1";

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const FLAGS: &str = "-logtostderr server -dir=. -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false -master.peers=none \
    -volume.max=32 -volume.minFreeSpace=0 -filer.localSocket=filer.sock -s3 -s3.port.iceberg=0 -s3.localSocket=s3.sock";

/// Stops when it is dropped.
pub struct SeaweedFs {
    /// The S3 API: `127.0.0.1:PORT`. It expects path-style URLs and verifies signatures.
    pub address: String,
    /// Serves the same objects without authentication.
    filer: String,
    /// SeaweedFS creates these outside its directory.
    sockets: Vec<String>,
    _process: Daemon,
    directory: tempfile::TempDir,
}

pub fn is_installed() -> bool {
    command::find("weed").is_some()
}

impl SeaweedFs {
    /// Returns when [`BUCKET`] accepts writes.
    pub fn start() -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let mut command = Command::new(command::find("weed").context(NEEDS)?);
        command.args(FLAGS.split_whitespace()).current_dir(&directory);
        command.env_clear().env("AWS_ACCESS_KEY_ID", ACCESS_KEY).env("AWS_SECRET_ACCESS_KEY", SECRET_KEY);
        let free_port = || free_address().replace("127.0.0.1:", "");
        let mut sockets = Vec::new();
        let [_, _, filer, address] = ["master", "volume", "filer", "s3"].map(|service| {
            let (http, grpc) = (free_port(), free_port());
            command.arg(format!("-{service}.port={http}")).arg(format!("-{service}.port.grpc={grpc}"));
            sockets.push(format!("/tmp/seaweedfs-{service}-grpc-{grpc}.sock"));
            format!("127.0.0.1:{http}")
        });
        let log = fs::File::create(directory.path().join("log"))?;
        let process = Daemon::spawn(command.stdout(log.try_clone()?).stderr(log))?;
        let server = Self { address, filer, sockets, _process: process, directory };
        // The first write creates the bucket.
        let probe = || Ok(TcpStream::connect(&server.address).ok().and_then(|_| server.write("ready", b"ready").ok()));
        wait::poll("SeaweedFS", DEADLINE, POLL_INTERVAL, probe)
            .with_context(|| fs::read_to_string(server.directory.path().join("log")).unwrap_or_default())?;
        Ok(server)
    }

    pub fn endpoint(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Replaces the AWS variables of `command`, so that it reaches neither an account of the user nor a real metadata service.
    pub fn configure<'a>(&self, command: &'a mut Command) -> &'a mut Command {
        for (name, _) in env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("AWS_")) {
            command.env_remove(name);
        }
        command.env("AWS_ENDPOINT_URL", self.endpoint()).env("AWS_METADATA_ENDPOINT", self.endpoint()).env("NO_PROXY", "127.0.0.1");
        command.env("AWS_ACCESS_KEY_ID", ACCESS_KEY).env("AWS_SECRET_ACCESS_KEY", SECRET_KEY).env("AWS_REGION", REGION)
    }

    /// The contents of an object in [`BUCKET`].
    pub fn read(&self, key: &str) -> Result<Vec<u8>> {
        self.request("GET", key, &[])
    }

    pub fn write(&self, key: &str, contents: &[u8]) -> Result<()> {
        self.request("PUT", key, contents).map(drop)
    }

    fn request(&self, method: &str, key: &str, body: &[u8]) -> Result<Vec<u8>> {
        let mut stream = TcpStream::connect(&self.filer)?;
        stream.set_read_timeout(Some(DEADLINE))?;
        write!(stream, "{method} /buckets/{BUCKET}/{key} HTTP/1.0\r\nContent-Length: {}\r\n\r\n", body.len())?;
        stream.write_all(body)?;
        let mut response = Vec::new();
        stream.read_to_end(&mut response)?;
        ensure!(response.starts_with(b"HTTP/1.0 2"), "{method} {key}: {}", String::from_utf8_lossy(&response));
        let head = response.windows(4).position(|bytes| bytes == b"\r\n\r\n").context("the response is incomplete")?;
        Ok(response.split_off(head + 4))
    }
}

impl Drop for SeaweedFs {
    fn drop(&mut self) {
        for socket in &self.sockets {
            let _ = fs::remove_file(socket);
        }
    }
}

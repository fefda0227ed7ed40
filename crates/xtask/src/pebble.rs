//! Pebble, the ACME issuer for tests, with a name server of its own. Must never let a cluster reach a real issuer.

use std::{
    fs,
    net::TcpListener,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use harness::daemon::Daemon;
use serde_json::json;

use crate::process;

pub const NEEDS: &str = "needs pebble, openssl and curl: apt-get install pebble openssl curl";

/// The certificate of Pebble's own API, for the `SSL_CERT_FILE` of servers.
const CERTIFICATE: &str = "pebble.pem";
const KEY: &str = "pebble.key";

/// The root of the certificates that it issues.
const ROOT: &str = "pebble-root.pem";

const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Killed when dropped.
pub struct Pebble {
    directory: PathBuf,
    api: String,
    /// The API of the name server.
    names: String,
    processes: Vec<Daemon>,
}

pub fn is_installed() -> bool {
    ["pebble", "pebble-challtestsrv", "openssl", "curl"].into_iter().all(|program| Command::new(program).arg("-help").output().is_ok())
}

/// Prepares `directory` for a Pebble on the IP address `address`. Returns the file that servers must have as `SSL_CERT_FILE`.
pub fn prepare(directory: &Path, address: &str) -> Result<PathBuf> {
    let mut openssl = Command::new("openssl");
    // The default configuration makes an authority, which rustls refuses as the certificate of a server.
    openssl.args(["req", "-x509", "-config", "/dev/null", "-nodes", "-days", "2", "-subj", "/CN=pebble"]);
    openssl.args(["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-keyout", KEY, "-out", CERTIFICATE]);
    process::output(openssl.args(["-addext", &format!("subjectAltName=IP:{address}")]).current_dir(directory))?;
    Ok(directory.join(CERTIFICATE))
}

impl Pebble {
    /// Starts it after [`prepare`]. It validates every name at `gateway`, which is `IP:PORT`.
    pub fn start(directory: &Path, address: &str, gateway: &str) -> Result<Self> {
        let (gateway_ip, port) = gateway.rsplit_once(':').context("a gateway has a port")?;
        let listeners = [address; 4].map(|address| TcpListener::bind((address, 0)));
        let free = listeners.map(|listener| listener?.local_addr().map(|address| address.to_string()));
        let [api, management, dns, names] = free;
        let (management, dns, port) = (management?, dns?, port.parse::<u16>()?);
        let mut pebble = Self { directory: directory.to_owned(), api: api?, names: names?, processes: Vec::new() };
        let settings = json!({
            "listenAddress": pebble.api, "managementListenAddress": management, "certificate": CERTIFICATE, "privateKey": KEY,
            "httpPort": port, "tlsPort": port,
        });
        fs::write(directory.join("pebble.json"), json!({"pebble": settings}).to_string())?;
        let mut name_server = Command::new("pebble-challtestsrv");
        name_server.args(["-dns01", &dns, "-management", &pebble.names, "-defaultIPv4", gateway_ip, "-defaultIPv6", ""]);
        pebble.spawn(name_server.args(["-http01", "", "-https01", "", "-tlsalpn01", ""]))?;
        pebble.spawn(Command::new("pebble").args(["-config", "pebble.json", "-dnsserver", &dns]).env("PEBBLE_VA_NOSLEEP", "1"))?;

        let begin = Instant::now();
        let urls = [format!("https://{management}/roots/0"), format!("https://{}/dir", pebble.api)];
        let fetch = |url: &str| process::output(pebble.curl(CERTIFICATE).arg(url));
        loop {
            match pebble.point("pebble.test", address).and_then(|()| fetch(&urls[1])).and_then(|_| fetch(&urls[0])) {
                Ok(root) => break fs::write(directory.join(ROOT), root)?,
                Err(error) => ensure!(begin.elapsed() < START_TIMEOUT, "pebble did not start: {error:#}"),
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        Ok(pebble)
    }

    /// The Cluster that makes it the issuer. Apply it before any route with `tls: auto`.
    pub fn cluster_manifest(&self) -> String {
        let spec = format!("{{acme: {{directory: \"https://{}/dir\"}}}}", self.api);
        format!("apiVersion: shoal.dev/v1\nkind: Cluster\nmetadata: {{name: cluster}}\nspec: {spec}\n")
    }

    /// From now on it validates `host` at the IP address `address`.
    pub fn point(&self, host: &str, address: &str) -> Result<()> {
        let record = json!({"host": host, "addresses": [address]}).to_string();
        process::output(self.curl(CERTIFICATE).args(["--data", &record, &format!("http://{}/add-a", self.names)])).map(drop)
    }

    /// The body of `https://HOST/` from the TLS listener `gateway`, whose certificate must be for `host` and from this issuer.
    pub fn get(&self, gateway: &str, host: &str) -> Result<String> {
        process::output(self.curl(ROOT).args(["--connect-to", &format!("::{gateway}"), &format!("https://{host}/")]))
    }

    fn curl(&self, authority: &str) -> Command {
        let mut curl = Command::new("curl");
        curl.args(["--disable", "--silent", "--show-error", "--fail", "--noproxy", "*", "--max-time", "20", "--cacert", authority]);
        curl.current_dir(&self.directory);
        curl
    }

    fn spawn(&mut self, command: &mut Command) -> Result<()> {
        let log = fs::File::options().create(true).append(true).open(self.directory.join("pebble.log"))?;
        command.current_dir(&self.directory).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        self.processes.push(Daemon::spawn(command).context(NEEDS)?);
        Ok(())
    }
}

//! An issuer on this machine: `pebble`, a name server that leads every name here, and a balancer between its validations and the nodes.

use std::{
    collections::BTreeSet,
    convert::Infallible,
    fs,
    path::PathBuf,
    process::{Child, Command, Stdio},
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use cluster_tests::{
    eventually, free_address,
    node::Node,
    raw,
    tls::{connect, send_h1},
};
use http::{Request, Response};
use http_body_util::Full;
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use rustls::{
    ClientConfig, RootCertStore,
    client::Resumption,
    pki_types::{CertificateDer, pem::PemObject as _},
};
use serde_json::{Value, json};
use tokio::{net::TcpListener, sync::watch};

pub struct Pebble {
    /// The URL for `acme.directory`.
    pub directory: String,
    /// Trusts the certificates that it issues.
    pub client: Arc<ClientConfig>,
    pub balancer: Arc<Balancer>,
    /// Trusts its own endpoints.
    endpoint: Arc<ClientConfig>,
    addresses: Addresses,
    process: Process,
    _names: Process,
    files: tempfile::TempDir,
}

struct Addresses {
    api: String,
    management: String,
    names: String,
}

/// Killed when dropped.
struct Process(Child);

/// Passes the issuer's requests to the nodes in turn.
#[derive(Default)]
pub struct Balancer {
    pub mode: watch::Sender<Mode>,
    /// Requests so far.
    pub arrived: AtomicUsize,
    validations: Mutex<Vec<Validation>>,
}

#[derive(Clone, Default)]
pub enum Mode {
    /// Requests wait for another mode.
    #[default]
    Hold,
    /// Another web server answers.
    Elsewhere,
    /// These gateways answer, for another account than `outdated`.
    Forward { gateways: Vec<String>, outdated: Option<String> },
}

/// A challenge that a node has answered.
#[derive(Debug, Clone)]
pub struct Validation {
    pub host: String,
    pub gateway: String,
    pub token: String,
    pub thumbprint: String,
}

impl Pebble {
    /// Issues certificates for `lifetime_s`. `None` without the programs.
    pub async fn start(lifetime_s: u64) -> Option<Self> {
        if ["pebble", "pebble-challtestsrv"].iter().any(|program| Command::new(program).arg("-h").output().is_err()) {
            test_support::skip("pebble is not installed");
            return None;
        }
        let (files, balancer) = (tempfile::tempdir().unwrap(), Arc::new(Balancer::default()));
        let addresses = Addresses { api: free_address(), management: free_address(), names: free_address() };
        let (own, names_management) = (rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap(), free_address());
        let shared = balancer.clone();
        let http_port = serve(move |request| shared.clone().answer(request)).await;
        let config = json!({"pebble": {
            "listenAddress": addresses.api, "managementListenAddress": addresses.management, "httpPort": http_port, "tlsPort": http_port,
            "certificate": "endpoint.crt", "privateKey": "endpoint.key", "certificateValidityPeriod": lifetime_s,
        }});
        for (name, text) in
            [("endpoint.crt", own.cert.pem()), ("endpoint.key", own.signing_key.serialize_pem()), ("config", config.to_string())]
        {
            fs::write(files.path().join(name), text).unwrap();
        }
        let mut names = Command::new("pebble-challtestsrv");
        names.args(["-dns01", &addresses.names, "-management", &names_management, "-defaultIPv6=", "-http01=", "-https01=", "-tlsalpn01="]);
        let names = Process(names.stdout(Stdio::null()).spawn().unwrap());
        eventually("the name server", || async { tokio::net::TcpStream::connect(&addresses.names).await.ok() }).await;
        let endpoint = trusting(&own.cert.pem());
        let (process, client) = launch(&files, &addresses, &endpoint).await;
        let directory = format!("https://{}/dir", addresses.api.replace("127.0.0.1", "localhost"));
        Some(Self { directory, client, balancer, endpoint, addresses, process, _names: names, files })
    }

    /// Starts again without its accounts, and with another root.
    pub async fn restart(&mut self) {
        self.process.end();
        (self.process, self.client) = launch(&self.files, &self.addresses, &self.endpoint).await;
    }

    /// The file for `SSL_CERT_FILE`.
    pub fn trust_file(&self) -> PathBuf {
        self.files.path().join("endpoint.crt")
    }

    /// Lets the host names lead to `nodes`.
    pub fn lead_to<'a>(&self, nodes: impl IntoIterator<Item = &'a Node>) {
        self.balancer
            .mode
            .send_replace(Mode::Forward { gateways: nodes.into_iter().map(|node| node.http.clone()).collect(), outdated: None });
    }

    pub fn validations(&self) -> Vec<Validation> {
        self.balancer.validations.lock().unwrap().clone()
    }

    /// The orders for `host` whose challenge was answered.
    pub fn orders(&self, host: &str) -> usize {
        self.validations().into_iter().filter(|one| one.host == host).map(|one| one.token).collect::<BTreeSet<_>>().len()
    }

    /// The URL of a directory that adds renewal information (RFC 9773), which pebble 2.4 lacks. It wants the first certificate that it
    /// is asked about renewed at once, and publishes its id.
    pub async fn with_early_renewal(&self) -> (String, watch::Receiver<Option<String>>) {
        let directory: Value = serde_json::from_str(&get(&self.addresses.api, "/dir", &self.endpoint).await.unwrap()).unwrap();
        let (first, asked) = watch::channel(None);
        let port = serve(move |request| {
            let mut body = directory.clone();
            body["renewalInfo"] = format!("http://{}/renewal", request.headers()["host"].to_str().unwrap()).into();
            if let Some(id) = request.uri().path().strip_prefix("/renewal/") {
                first.send_modify(|first| *first = first.take().or(Some(id.to_owned())));
                let year = if first.borrow().as_deref() == Some(id) { 2001 } else { 2101 };
                body = json!({"suggestedWindow": {"start": format!("{year}-01-01T00:00:00Z"), "end": format!("{year}-01-02T00:00:00Z")}});
            }
            std::future::ready(Response::builder().header("retry-after", "21600").body(body.to_string().into()).unwrap())
        });
        (format!("http://127.0.0.1:{}/dir", port.await), asked)
    }
}

impl Drop for Pebble {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("--- pebble\n{}", fs::read_to_string(self.files.path().join("log")).unwrap_or_default());
        }
    }
}

impl Process {
    fn end(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.end();
    }
}

impl Balancer {
    async fn answer(self: Arc<Self>, request: Request<Incoming>) -> Response<Full<Bytes>> {
        let turn = self.arrived.fetch_add(1, Relaxed);
        let mode = self.mode.subscribe().wait_for(|mode| !matches!(mode, Mode::Hold)).await.unwrap().clone();
        let Mode::Forward { gateways, outdated } = mode else { return Response::builder().status(404).body(Full::default()).unwrap() };
        let (gateway, host, path) = (&gateways[turn % gateways.len()], request.headers()["host"].to_str().unwrap(), request.uri().path());
        // On a stalling machine a gateway learns of the route or the account later than the leader allows for.
        let validation = eventually("the answer to a challenge", || async {
            let answer = raw::get(gateway, host, path).await.ok().filter(|answer| answer.status == 200)?;
            let (token, thumbprint) = answer.body.split_once('.').filter(|(token, _)| path.rsplit('/').next() == Some(token))?;
            let host = host.split(':').next()?.to_owned();
            let validation = Validation { host, gateway: gateway.clone(), token: token.to_owned(), thumbprint: thumbprint.to_owned() };
            (outdated.as_deref() != Some(thumbprint)).then_some(validation)
        })
        .await;
        let body = format!("{}.{}", validation.token, validation.thumbprint);
        self.validations.lock().unwrap().push(validation);
        Response::new(body.into())
    }
}

/// Starts `pebble`, and returns it with a client that trusts its root.
async fn launch(files: &tempfile::TempDir, addresses: &Addresses, endpoint: &Arc<ClientConfig>) -> (Process, Arc<ClientConfig>) {
    let mut command = Command::new("pebble");
    command.args(["-config", "config", "-dnsserver", &addresses.names]).current_dir(files.path());
    // By default it delays, refuses and reuses at random.
    command.envs([("PEBBLE_VA_NOSLEEP", "1"), ("PEBBLE_WFE_NONCEREJECT", "0"), ("PEBBLE_AUTHZREUSE", "0")]);
    let process = Process(command.stdout(fs::File::create(files.path().join("log")).unwrap()).spawn().unwrap());
    eventually("the directory of pebble", || get(&addresses.api, "/dir", endpoint)).await;
    (process, trusting(&eventually("the root of pebble", || get(&addresses.management, "/roots/0", endpoint)).await))
}

async fn get(address: &str, path: &str, client: &Arc<ClientConfig>) -> Option<String> {
    let request = Request::get(path).header("host", address.replace("127.0.0.1", "localhost")).body(Full::default()).unwrap();
    Some(send_h1(connect(address, "localhost", client).await.ok()?, request).await.ok()?.body)
}

/// A client that trusts only `root`, and checks the certificate in every handshake.
fn trusting(root: &str) -> Arc<ClientConfig> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(root.as_bytes()).unwrap()).unwrap();
    let builder = ClientConfig::builder_with_provider(cluster_tests::tls::provider());
    let mut config = builder.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots).with_no_client_auth();
    config.resumption = Resumption::disabled();
    Arc::new(config)
}

/// Serves plain HTTP on loopback until the test ends, and returns the port.
async fn serve<F>(answer: impl Fn(Request<Incoming>) -> F + Clone + Send + 'static) -> u16
where
    F: Future<Output = Response<Full<Bytes>>> + Send + 'static,
{
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let answer = answer.clone();
            let service = service_fn(move |request| {
                let response = answer(request);
                async move { Ok::<_, Infallible>(response.await) }
            });
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
        }
    });
    port
}

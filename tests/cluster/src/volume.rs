//! The Volume `files`, the app that exposes it over HTTP, and clients that append to one of its files.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use api::{client::Client, v1::ReturnVolumeRequest};
use bytes::Bytes;
use http::Request;
use http_body_util::Full;
use tokio::{task::JoinSet, time::timeout};

use crate::{
    cluster::Cluster,
    eventually, guest,
    raw::{self, Answer},
};

/// A request to a frozen node never ends.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// Leaves CPU time for the nodes.
const PAUSE: Duration = Duration::from_millis(20);

/// Clients that append numbered lines, and check that every read has all lines that were acknowledged before it.
pub struct Appenders {
    shared: Arc<Shared>,
    clients: JoinSet<()>,
}

#[derive(Default)]
struct Shared {
    gateways: Mutex<Vec<String>>,
    acknowledged: Mutex<BTreeSet<String>>,
    failures: Mutex<Vec<String>>,
    is_stopped: AtomicBool,
}

/// `spec` has the fields of the Volume.
pub fn volume(spec: &str) -> String {
    format!("apiVersion: shoal.dev/v1\nkind: Volume\nmetadata: {{name: files}}\nspec: {{{spec}}}\n")
}

/// The sample `files` at `files.localhost`. `fields` are further fields of its component.
pub fn app(fields: &str) -> String {
    let mount = "volume: {to: files, paths: {data: /data}}";
    let component = format!("source: {}, routes: [{{host: files.localhost}}], {mount}, {fields}", guest("files").display());
    format!("apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: files}}\nspec: {{components: {{web: {{{component}}}}}}}\n")
}

/// Sends a request to the app `files` behind the gateway `address`.
pub async fn request(address: &str, method: &str, path: &str, body: &str) -> anyhow::Result<Answer> {
    let request = Request::builder().method(method).uri(path).header("host", "files.localhost");
    timeout(REQUEST_TIMEOUT, raw::send(address, request.body(Full::new(Bytes::from(body.to_owned())))?)).await?
}

/// The body of the first successful read of `path`.
pub async fn read(address: &str, path: &str) -> String {
    let attempt = async || request(address, "GET", path, "").await.ok().filter(|answer| answer.status == 200);
    eventually("a file of the Volume", attempt).await.body
}

/// Borrows the Volume `name` and renews the loan until `work` has ended.
pub async fn while_borrowed(client: &Client, name: &str, work: impl Future<Output = ()>) {
    let id = name.parse().expect("a name");
    let loan = client.borrow_volume(&id).await.expect("it is free");
    let mut renewals = tokio::time::interval(loan.lease.duration() / 10);
    let mut work = std::pin::pin!(work);
    loop {
        tokio::select! {
            () = &mut work => break,
            _ = renewals.tick() => drop(client.renew_volume(&id, loan.transfer).await.expect("the transfer is open")),
        }
    }
    client.return_volume(&id, &ReturnVolumeRequest { transfer: loan.transfer, initialized: false }).await.expect("the transfer is open");
}

impl Appenders {
    /// Starts one client for each gateway.
    pub fn start(gateways: Vec<String>) -> Self {
        let count = gateways.len();
        let shared = Arc::new(Shared { gateways: Mutex::new(gateways), ..Shared::default() });
        Self { clients: (0..count).map(|client| append(Arc::clone(&shared), client)).collect(), shared }
    }

    /// Follows nodes that have restarted at other addresses.
    pub fn set_gateways(&self, gateways: Vec<String>) {
        *self.shared.gateways.lock().expect("no client panics with a lock") = gateways;
    }

    /// Waits for `more` further acknowledged lines.
    pub async fn acknowledged(&self, more: usize) {
        let start = self.shared.acknowledged().len();
        for goal in start + 1..=start + more {
            eventually("another acknowledged line", || async { (self.shared.acknowledged().len() >= goal).then_some(()) }).await;
        }
    }

    /// Stops the clients, and checks the file. Returns the requests that failed.
    pub async fn finish(mut self) -> Vec<String> {
        self.shared.is_stopped.store(true, Relaxed);
        std::mem::take(&mut self.clients).join_all().await;
        check(&read(&self.shared.gateway(0), "/log").await, &self.shared.acknowledged());
        std::mem::take(&mut self.shared.failures.lock().expect("no client panics with a lock"))
    }
}

impl Drop for Appenders {
    fn drop(&mut self) {
        if let (true, Ok(failures)) = (std::thread::panicking(), self.shared.failures.lock()) {
            eprintln!("--- the last failed requests\n{}", failures[failures.len().saturating_sub(20)..].join("\n"));
        }
    }
}

impl Shared {
    fn acknowledged(&self) -> BTreeSet<String> {
        self.acknowledged.lock().expect("no client panics with a lock").clone()
    }

    fn gateway(&self, client: usize) -> String {
        let gateways = self.gateways.lock().expect("no client panics with a lock");
        gateways[client % gateways.len()].clone()
    }

    /// The body of a successful request.
    async fn send(&self, client: usize, method: &str, body: &str) -> Option<String> {
        match request(&self.gateway(client), method, "/log", body).await {
            Ok(answer) if answer.status == 200 => return Some(answer.body),
            Ok(answer) if answer.status == 404 && answer.body.contains("No such file") => panic!("the file has disappeared"),
            failure => self.failures.lock().expect("no client panics with a lock").push(format!("client {client}, {method}: {failure:?}")),
        }
        None
    }
}

async fn append(shared: Arc<Shared>, client: usize) {
    for number in (0..).take_while(|_| !shared.is_stopped.load(Relaxed)) {
        let line = format!("{client}-{number}");
        if shared.send(client, "POST", &format!("{line}\n")).await.is_some() {
            shared.acknowledged.lock().expect("no client panics with a lock").insert(line);
        }
        let acknowledged = shared.acknowledged();
        if !acknowledged.is_empty()
            && let Some(file) = shared.send(client, "GET", "").await
        {
            check(&file, &acknowledged);
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn check(file: &str, acknowledged: &BTreeSet<String>) {
    let mut lines = BTreeSet::new();
    let repeated: Vec<_> = file.lines().filter(|line| !lines.insert(*line)).collect();
    let missing: Vec<_> = acknowledged.iter().filter(|line| !lines.contains(line.as_str())).collect();
    assert!(missing.is_empty() && repeated.is_empty(), "acknowledged lines are missing: {missing:?}; lines are repeated: {repeated:?}");
}

/// The position of the only node that has the Volume attached.
pub async fn owner(cluster: &Cluster) -> usize {
    eventually("one owner of the Volume", || async {
        let mut owners = Vec::new();
        for (index, node) in cluster.nodes.iter().enumerate() {
            let metrics = raw::get(&node.metrics, "localhost", "/metrics").await.ok()?.body;
            owners.extend(metrics.contains("\nshoal_volume_cached_bytes{").then_some(index));
        }
        owners.pop().filter(|_| owners.is_empty())
    })
    .await
}

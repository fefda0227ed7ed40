//! Three servers with the apps of `bench calls`, and the rows that run on them. Must never accept a write or a message by its answer alone.

use std::{
    fs,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use harness::{
    cluster::Cluster,
    http::{self, Connection},
    load::Request,
    node::Node,
    wait::wait_for,
};
use serde_json::Value;

use super::{
    load::{self, HELLO, KEYS, Sample},
    row::{DEPENDENCY_CALLS, Guests, Interface, Language, Row, Work},
};
use crate::bench::{
    server::Bench,
    wrk::{self, CONNECTIONS, Exchange},
};

const STORE: &str = "calls";

/// A topic for each app, with room for the backlog of a long run.
const DATA: &str = "apiVersion: shoal.dev/v1\nkind: Store\nmetadata: {name: calls}\nspec: {buckets: {values: {}}}\n---\n\
                    apiVersion: shoal.dev/v1\nkind: Queue\nmetadata: {name: calls}\n\
                    spec: {topics: {calls: {maxBytes: 224Mi}, calls-js: {maxBytes: 224Mi}}}\n";

const KEYS_PATH: &str = "/v1/namespaces/default/stores/calls/buckets/values/keys";
const QUEUE_PATH: &str = "/v1/namespaces/default/queues/calls";

/// What the guests answer after a write or a message.
const DONE: &str = "done\n";

/// The servers are charged for each question about a topic.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A consumer that handles nothing for this long has failed.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

pub struct Deployment {
    /// Its first node runs the guests. The second forwards a hop and answers a remote link. The third leads the Store.
    cluster: Cluster,
    founder: String,
    directory: tempfile::TempDir,
}

/// Counts of a topic since it was created.
struct Totals {
    published: u64,
    handled: u64,
}

impl Deployment {
    /// Deploys what `rows` need.
    pub fn start(bench: &Bench, guests: &Guests, rows: &[Row]) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let cluster = Cluster::start(&bench.shoal, directory.path(), true)?;
        let mut deployment = Self { founder: cluster.nodes[0].name.clone(), cluster, directory };
        deployment.apply(DATA)?;
        deployment.cluster.wait_for_storage_votes(STORE)?;
        let leader = deployment.cluster.storage_leader(STORE)?;
        deployment.cluster.nodes.sort_by_key(|node| node.name == leader);
        for language in [Language::Rust, Language::JavaScript] {
            let works: Vec<Work> = rows.iter().filter(|row| row.language == language).map(|row| row.work).collect();
            if !works.is_empty() {
                deployment.apply(&deployment.manifest(guests, language, &works))?;
            }
        }
        if rows.iter().any(|row| matches!(row.work, Work::Read(_) | Work::SpreadRead | Work::EqualRead)) {
            deployment.fill_store()?;
        }
        for (node, role) in deployment.cluster.nodes.iter().zip(["runs the guests", "is the other node", "leads the Store"]) {
            let [_, control_plane, worker] = node.processes()?;
            eprintln!("calls: {} of {} {role}: worker {worker}, control plane {control_plane}", node.name, bench.shoal.display());
        }
        Ok(deployment)
    }

    /// Returns the directory of the nodes.
    pub fn stop(self) -> Result<tempfile::TempDir> {
        self.cluster.stop().map(|()| self.directory)
    }

    pub fn gateways(&self) -> Vec<&str> {
        self.cluster.nodes.iter().map(|node| node.http.as_str()).collect()
    }

    pub fn measure(&self, row: Row, seconds: u64) -> Result<Sample> {
        let app = app(row.language);
        let (hello, web) = (format!("hello.{app}.localhost"), format!("{app}.localhost"));
        let sample = match row.work {
            Work::Hello => self.get(0, &hello, "/", HELLO, seconds),
            Work::ReusedHello => self.get(0, &format!("reused.{web}"), "/", HELLO, seconds),
            Work::SpreadRead => {
                let founder = self.cluster.nodes.iter().position(|node| node.name == self.founder).context("the founder is gone")?;
                self.get(founder, &format!("notes.{web}"), "/read-%d", &load::value(), seconds)
            }
            Work::EqualRead => self.get_everywhere(&format!("notes.{web}"), "/read-%d", &load::value(), seconds),
            Work::Allocation => self.get(0, &web, "/allocate/", DONE, seconds),
            Work::Hop => self.get(1, &hello, "/", HELLO, seconds),
            Work::LocalLink => self.get(0, &web, "/call/near.internal", HELLO, seconds),
            Work::RemoteLink => self.get(0, &web, "/call/far.internal", HELLO, seconds),
            Work::Dependency => self.get(0, &format!("parts.{web}"), "/short", "short", seconds),
            Work::DependencyCalls => self.get(0, &format!("parts.{web}"), &format!("/short?{DEPENDENCY_CALLS}"), "short", seconds),
            Work::Read(interface) => self.get(0, &web, &format!("/{}/read-%d", segment(interface)), &load::value(), seconds),
            Work::Write(interface) => load::after_warm_up(seconds, |seconds| self.write(&web, interface, seconds)),
            Work::Message => load::after_warm_up(seconds, |seconds| self.publish(&web, &app, seconds)),
            Work::Idle => unreachable!("an idle node is not part of a cluster"),
        }?;
        // Calls through the leader itself are cheaper.
        let uses_storage = matches!(row.work, Work::Read(_) | Work::Write(_) | Work::Message);
        ensure!(!uses_storage || self.cluster.storage_leader(STORE)? != self.front().name, "the node of the guests came to lead the Store");
        Ok(sample)
    }

    fn front(&self) -> &Node {
        &self.cluster.nodes[0]
    }

    fn apply(&self, manifest: &str) -> Result<()> {
        let path = self.directory.path().join("manifest.yaml");
        fs::write(&path, manifest)?;
        self.cluster.apply(&path).map(drop)
    }

    /// One instance of each component, on a fixed node. The memory is for a sandbox of JavaScript on every connection.
    fn manifest(&self, guests: &Guests, language: Language, works: &[Work]) -> String {
        let (app, (hello, calls)) = (app(language), guests.of(language));
        let component = |name: &str, source: &Path, node: usize, fields: &str| {
            let (source, node) = (source.display(), &self.cluster.nodes[node].name);
            let memory = if language == Language::JavaScript { "1Gi" } else { "256Mi" };
            format!(
                "    {name}: {{source: \"{source}\", scale: {{replicas: 1}}, placement: {{nodeSelector: {{node: {node}}}}}, \
                 resources: {{instanceMemory: {memory}}}, {fields}}}\n"
            )
        };
        let mut components = component("near", hello, 0, &format!("routes: [{{host: hello.{app}.localhost}}]"));
        let mut http = "near: {to: near}".to_owned();
        if works.contains(&Work::RemoteLink) {
            components += &component("far", hello, 1, "");
            http += ", far: {to: far}";
        }
        if works.contains(&Work::Dependency) || works.contains(&Work::DependencyCalls) {
            let [host, library] = &guests.parts;
            let fields = format!("routes: [{{host: parts.{app}.localhost}}], uses: {{\"acme:markdown\": \"{}\"}}", library.display());
            components += &component("parts", host, 0, &fields);
        }
        if works.contains(&Work::ReusedHello) {
            components += &component("reused", hello, 0, &format!("reuse: {{mode: serial}}, routes: [{{host: reused.{app}.localhost}}]"));
        }
        if works.contains(&Work::SpreadRead) || works.contains(&Work::EqualRead) {
            components += &format!(
                "    notes: {{source: \"{}\", scale: {{perNode: true}}, routes: [{{host: notes.{app}.localhost}}], \
                 links: {{store: {{notes: {{to: {STORE}, bucket: values}}}}}}}}\n",
                guests.notes.display()
            );
        }
        if works.contains(&Work::Message) {
            let trigger = format!("triggers: {{messages: {{from: calls, topic: {app}, maxInFlight: {CONNECTIONS}}}}}");
            components += &component("consumer", hello, 0, &trigger);
        }
        let links = format!(
            "http: {{{http}}}, store: {{store: {{to: {STORE}, bucket: values, access: write}}}}, queue: {{queue: {{to: calls, topics: [{app}]}}}}"
        );
        components += &component("web", calls, 0, &format!("routes: [{{host: {app}.localhost}}], links: {{{links}}}"));
        format!("apiVersion: shoal.dev/v1\nkind: App\nmetadata: {{name: {app}}}\nspec:\n  components:\n{components}")
    }

    fn fill_store(&self) -> Result<()> {
        let mut api = Connection::open(&self.front().api)?;
        for number in 0..KEYS {
            let answer = api.request("PUT", "localhost", &format!("{KEYS_PATH}/read-{number}"), &[], &load::value())?;
            ensure!(answer.status == 201, "setting a key failed with {}: {}", answer.status, answer.body);
        }
        Ok(())
    }

    /// The gateway of the node `asked`, and the supervisors of all nodes, with its own first.
    fn target(&self, asked: usize) -> (&str, Vec<u32>) {
        let mut roots: Vec<u32> = self.cluster.nodes.iter().map(|node| node.process.id()).collect();
        roots.swap(0, asked);
        (self.cluster.nodes[asked].address("http"), roots)
    }

    fn get(&self, asked: usize, host: &str, path: &str, answer: &str, seconds: u64) -> Result<Sample> {
        let (address, roots) = self.target(asked);
        // Other nodes learn of an instance a moment after `apply` has ended.
        wait_for(host, || http::status(address, host).ok().filter(|status| *status == 200))?;
        load::get(&roots, address, host, path, answer, seconds)
    }

    fn get_everywhere(&self, host: &str, path: &str, answer: &str, seconds: u64) -> Result<Sample> {
        let gateways: Vec<_> = self.cluster.nodes.iter().map(|node| node.address("http")).collect();
        let exchange = Exchange { host, method: "GET", path, paths: KEYS, body: "", answer };
        for address in &gateways {
            wait_for(host, || http::status(address, host).ok().filter(|status| *status == 200))?;
        }
        let send = |seconds| wrk::load_each(&gateways, &exchange, CONNECTIONS / gateways.len() as u32, seconds);
        load::after_warm_up(seconds, |seconds| load::charge(&self.target(0).1, || send(seconds)))
    }

    /// Writes keys that no other load has, and reads them back through the API.
    fn write(&self, host: &str, interface: Interface, seconds: u64) -> Result<Sample> {
        let (address, roots) = self.target(0);
        let prefix = format!("written-{}-", self.ask(&format!("{KEYS_PATH}?limit=1"))?["revision"]);
        let (path, value) = (format!("/{}/{prefix}%d", segment(interface)), load::value());
        let exchange = Exchange { host, method: "PUT", path: &path, paths: KEYS, body: &value, answer: DONE };
        let mut answers = 0.0;
        let sample = load::charge(&roots, || load::send(address, &exchange, seconds).inspect(|count| answers = *count))?;
        let listed = self.ask(&format!("{KEYS_PATH}?prefix={prefix}&limit={KEYS}&values=true"))?;
        let stored = listed["items"].as_array().context("the keys are no list")?.iter().filter(|item| item["value"] == value).count();
        // The last request of each connection has no answer, and may have been the only one for its key.
        ensure!(stored as f64 >= answers.min(f64::from(KEYS - CONNECTIONS)), "{stored} keys have the value after {answers} writes");
        Ok(sample)
    }

    /// Publishes, and waits until every message is handled.
    fn publish(&self, host: &str, topic: &str, seconds: u64) -> Result<Sample> {
        let (address, roots) = self.target(0);
        let (path, message) = (format!("/publish/{topic}"), load::value());
        let exchange = Exchange { host, method: "POST", path: &path, paths: 1, body: &message, answer: DONE };
        let before = self.wait_until_handled(topic)?;
        load::charge(&roots, || {
            let answers = load::send(address, &exchange, seconds)?;
            let handled = (self.wait_until_handled(topic)? - before) as f64;
            ensure!(handled >= answers, "{answers} messages were accepted, and {handled} handled");
            Ok(handled)
        })
    }

    /// Returns how many messages `topic` has had.
    fn wait_until_handled(&self, topic: &str) -> Result<u64> {
        let (mut last, mut since) = (0, Instant::now());
        loop {
            let Totals { published, handled } = self.totals(topic)?;
            if handled == published {
                return Ok(handled);
            }
            if handled > last {
                (last, since) = (handled, Instant::now());
            }
            ensure!(since.elapsed() < STALL_TIMEOUT, "only {handled} of {published} messages were handled");
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// A message that was not handled at its first attempt is an error.
    fn totals(&self, topic: &str) -> Result<Totals> {
        let queue = self.ask(QUEUE_PATH)?;
        let topics = queue["topics"].as_array().context("the topics are no list")?;
        let totals = &topics.iter().find(|found| found["name"] == topic).with_context(|| format!("no topic `{topic}`"))?["totals"];
        let count = |event: &str| totals[event].as_u64().with_context(|| format!("`{topic}` has no count of `{event}`: {totals}"));
        ensure!(count("retried")? + count("dropped")? == 0, "the consumer failed on messages: {totals}");
        Ok(Totals { published: count("published")?, handled: count("handled")? })
    }

    fn ask(&self, path: &str) -> Result<Value> {
        let answer = Connection::open(&self.front().api)?.get("localhost", path)?;
        ensure!(answer.status == 200, "{path} failed with {}: {}", answer.status, answer.body);
        serde_json::from_str(&answer.body).with_context(|| format!("reading {path}"))
    }
}

/// The request of a row in Rust that calls another component, a Store or a Queue.
pub fn request(work: Work) -> Option<Request> {
    let app = app(Language::Rust);
    let (method, path, body) = match work {
        Work::Hello | Work::ReusedHello | Work::Allocation | Work::Hop | Work::SpreadRead | Work::EqualRead | Work::Idle => return None,
        Work::Dependency | Work::DependencyCalls => return None,
        Work::LocalLink => ("GET", "/call/near.internal".to_owned(), String::new()),
        Work::RemoteLink => ("GET", "/call/far.internal".to_owned(), String::new()),
        Work::Read(interface) => ("GET", format!("/{}/read-0", segment(interface)), String::new()),
        Work::Write(interface) => ("PUT", format!("/{}/written", segment(interface)), load::value()),
        Work::Message => ("POST", format!("/publish/{app}"), load::value()),
    };
    Some(Request { method, host: format!("{app}.localhost"), path, body })
}

/// Also the name of its topic.
fn app(language: Language) -> String {
    format!("calls{}", language.suffix())
}

/// The first segment of the guests' paths for `interface`.
fn segment(interface: Interface) -> &'static str {
    match interface {
        Interface::Http => "http",
        Interface::KeyValue => "keyvalue",
    }
}

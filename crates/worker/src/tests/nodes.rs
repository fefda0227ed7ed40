//! Several workers in one process that forward requests to each other over mutual TLS. Each has its own control plane
//! stub with the same content.

use std::collections::BTreeMap;

use api::endpoints::{ComponentEndpoints, MeshNode};
use model::{
    id::{Index, RevisionNumber},
    quantity::Millis,
};
use tempfile::TempDir;

use super::*;

/// `maxInFlight` of every app.
const IN_FLIGHT_MAX: u32 = 20_000;

/// Which apps have an instance on which nodes.
type Running<'a> = &'a [(&'a str, &'a [u64])];

struct Node {
    control: ControlPlaneStub,
    worker: WorkerFixture,
    engine: Arc<StubEngine>,
    directory: TempDir,
}

struct Cluster {
    nodes: BTreeMap<u64, Node>,
    mesh: Vec<MeshNode>,
    index: u64,
}

impl Cluster {
    /// Starts `size` nodes with the instances of `running`. The endpoint table of every gateway has those of
    /// `announced`.
    async fn start(size: u64, running: Running<'_>, announced: Running<'_>) -> Self {
        let authority = Authority::create(ClusterId::random(), SystemClock.now()).unwrap();
        let mut this = Self { nodes: BTreeMap::new(), mesh: Vec::new(), index: 100 };
        let mut starting = Vec::new();
        for number in 1..=size {
            let directory = tempfile::tempdir().unwrap();
            std::fs::create_dir_all(directory.path().join("worker")).unwrap();
            let worker_key = Some(join(directory.path(), &authority, number));
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let mesh = listener.local_addr().unwrap().to_string();
            this.mesh.push(MeshNode {
                node: NodeId(number),
                mesh,
                zone: String::new(),
                region: String::new(),
                worker_key,
                server_key: None,
                silent: false,
            });
            starting.push((number, directory, listener));
        }
        for (number, directory, listener) in starting {
            let control = ControlPlaneStub::listen_with(directory.path(), Some(this.table(announced)));
            let engine: Arc<StubEngine> = Arc::default();
            let worker = WorkerFixture::start_with(directory.path(), engine.clone(), Some(listener)).await;
            this.nodes.insert(number, Node { control, worker, engine, directory });
        }
        this.run(running).await;
        this
    }

    /// Assigns these instances and waits until they are ready. Every node routes all apps.
    async fn run(&mut self, running: Running<'_>) {
        self.index += 1;
        let routes: Vec<_> = running.iter().map(|(app, _)| route(&format!("{app}.localhost"), &format!("{app}/web"), 1)).collect();
        for (number, node) in &mut self.nodes {
            let here = running.iter().enumerate().filter(|(_, (_, nodes))| nodes.contains(number));
            let placed: Vec<_> = here.map(|(at, (app, _))| (at as u64 + 1, format!("{app}/web"))).collect();
            let programs = placed.iter().map(|(id, component)| {
                let mut program = place(component, 1, *id, Wanted::Run);
                // The only artifact of the control plane stub.
                program.digest = Digest::of(b"hello/web");
                program.resources.max_in_flight = IN_FLIGHT_MAX;
                program
            });
            let assignment = Assignment { node: NodeId(*number), routes: routes.clone(), ..assignment(self.index, programs.collect()) };
            node.control.assign.send_replace(Some(assignment.into()));
            for (id, _) in &placed {
                node.control.wait_for_phase(*id, Phase::Ready).await;
            }
            node.worker.listening().await;
        }
    }

    fn table(&self, running: Running<'_>) -> EndpointUpdate {
        let component = |(app, nodes): &(&str, &[u64])| ComponentEndpoints {
            component: format!("{app}/web").parse().unwrap(),
            revision: RevisionNumber(1),
            max_in_flight: IN_FLIGHT_MAX,
            queue_length: 1_024,
            queue_wait: Millis(5_000),
            ready: nodes.iter().map(|node| (NodeId(*node), 1)).collect(),
        };
        let components = running.iter().map(component).collect();
        EndpointUpdate { index: Index(self.index), whole: true, nodes: self.mesh.clone(), components, ..EndpointUpdate::default() }
    }

    /// Sends every gateway an endpoint table with these instances.
    fn announce(&mut self, running: Running<'_>) {
        self.index += 1;
        let EndpointUpdate { index, components, .. } = self.table(running);
        let change = EndpointUpdate { index, components, ..EndpointUpdate::default() };
        self.nodes.values().for_each(|node| drop(node.control.endpoints.send_replace(Some(change.clone()))));
    }

    fn worker(&self, number: u64) -> &WorkerFixture {
        &self.nodes[&number].worker
    }

    async fn end(self) {
        for node in self.nodes.into_values() {
            node.worker.end().await;
        }
    }
}

/// A body that never ends.
fn unfinished(text: &'static str) -> impl http_body::Body<Data = Bytes, Error = Infallible> + Send + 'static {
    StreamBody::new(stream::iter([Ok(Frame::data(Bytes::from(text)))]).chain(stream::pending()))
}

async fn echoed(worker: &WorkerFixture, host: &str, sent: Bytes) -> (StatusCode, Bytes) {
    let request = http::Request::post("/echo").header("host", host).body(Full::new(sent)).unwrap();
    let (response, _driver) = worker.send(request).await;
    let status = response.status();
    (status, timeout(DEADLINE, response.into_body().collect()).await.expect("an end in time").unwrap().to_bytes())
}

#[tokio::test(flavor = "multi_thread")]
async fn gateway_forwards_to_instances_on_other_nodes() {
    let running: Running<'_> = &[("one", &[1]), ("two", &[2])];
    let cluster = Cluster::start(2, running, running).await;
    for number in [1, 2] {
        let worker = cluster.worker(number);
        assert_eq!(worker.get("one.localhost").await, (StatusCode::OK, "one/web r1".into()), "at {number}");
        assert_eq!(worker.get("two.localhost").await, (StatusCode::OK, "two/web r1".into()), "at {number}");
        // More than every flow control window.
        let upload = Bytes::from(vec![b'x'; 3 << 20]);
        let (status, echo) = echoed(worker, "two.localhost", upload.clone()).await;
        assert!(status == StatusCode::OK && echo == upload, "at {number}: {status}, {} bytes", echo.len());
    }
    cluster.end().await;
}

/// Goal: the open streams of one app, ten times what a connection between nodes carries, keep no request of another
/// app waiting.
#[tokio::test(flavor = "multi_thread")]
async fn ten_thousand_open_streams_block_no_other_app() {
    let running: Running<'_> = &[("feed", &[2]), ("hello", &[2])];
    let cluster = Cluster::start(2, running, running).await;
    let mut open = Vec::new();
    for _ in 0..100 {
        let stream = tokio::net::TcpStream::connect(cluster.worker(1).address).await.unwrap();
        stream.set_nodelay(true).unwrap();
        let (mut sender, connection) =
            hyper::client::conn::http2::handshake(hyper_util::rt::TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
        let driver = AbortOnDropHandle::new(tokio::spawn(connection));
        let request = || http::Request::get("http://feed.localhost/endless").body(Full::<Bytes>::default()).unwrap();
        let responses = futures_util::future::try_join_all((0..100).map(|_| sender.send_request(request())));
        let responses = timeout(DEADLINE, responses).await.expect("answers in time").unwrap();
        assert!(responses.iter().all(|response| response.status() == StatusCode::OK));
        open.push((responses, sender, driver));
        assert_eq!(cluster.worker(1).get("hello.localhost").await, (StatusCode::OK, "hello/web r1".into()));
    }
    let mut busy = cluster.nodes[&2].engine.busy.subscribe();
    assert_eq!(*busy.borrow_and_update(), 10_000);
    drop(open);
    timeout(DEADLINE, busy.wait_for(|busy| *busy == 0)).await.expect("the streams end").unwrap();
    cluster.end().await;
}

/// Goal: a client that disconnects frees the instance on the other node, also during an upload.
#[tokio::test(flavor = "multi_thread")]
async fn client_disconnect_cancels_remote_request() {
    let running: Running<'_> = &[("two", &[2])];
    let cluster = Cluster::start(2, running, running).await;
    let mut busy = cluster.nodes[&2].engine.busy.subscribe();
    let request = |body| http::Request::post("/endless").header("host", "two.localhost").body(body).unwrap();
    let (mut response, driver) = cluster.worker(1).send(request(unfinished("begun"))).await;
    let first = timeout(DEADLINE, response.frame()).await.expect("a frame").unwrap().unwrap();
    assert_eq!((first.into_data().unwrap(), *busy.borrow_and_update()), (Bytes::from("two/web r1"), 1));
    let mut loads = cluster.nodes[&2].control.loads.clone();
    let is_busy = |load: &Option<LoadReport>| load.as_ref().is_some_and(|load| load.components.iter().any(|one| one.in_flight_1s > 0.0));
    timeout(DEADLINE, loads.wait_for(is_busy)).await.expect("a load report of the node that has the instance").unwrap();
    let passed_on = cluster.nodes[&1].control.loads.borrow().as_ref().is_none_or(|load| load.components.is_empty());
    assert!(passed_on, "the forwarding gateway has no load");
    drop((response, driver));
    timeout(DEADLINE, busy.wait_for(|busy| *busy == 0)).await.expect("the request ends").unwrap();
    cluster.end().await;
}

/// Goal: a stale endpoint table loses no request: an unread request is retried on the next node, with any method and
/// body.
#[tokio::test(flavor = "multi_thread")]
async fn retries_refused_request_on_another_node() {
    let cluster = Cluster::start(3, &[("hello", &[3])], &[("hello", &[2, 3])]).await;
    let upload = Bytes::from(vec![b'x'; 200 << 10]);
    for attempt in 0..20 {
        let (status, echo) = echoed(cluster.worker(1), "hello.localhost", upload.clone()).await;
        assert!(status == StatusCode::OK && echo == upload, "{attempt}: {status}, {} bytes", echo.len());
    }
    cluster.end().await;
}

/// Goal: no request is lost when an instance moves, also when its old node is gone before every gateway has the new
/// table.
#[tokio::test(flavor = "multi_thread")]
async fn endpoint_update_moves_requests_to_another_node() {
    let mut cluster = Cluster::start(3, &[("hello", &[2, 3])], &[("hello", &[2])]).await;
    assert_eq!(cluster.worker(1).get("hello.localhost").await.0, StatusCode::OK);
    cluster.announce(&[("hello", &[3])]);
    cluster.nodes.remove(&2).unwrap().worker.end().await;
    assert_eq!(cluster.worker(1).get("hello.localhost").await, (StatusCode::OK, "hello/web r1".into()));
    cluster.end().await;
}

/// Goal: a worker that exits, as in every upgrade, finishes the requests of other nodes.
#[tokio::test(flavor = "multi_thread")]
async fn stopping_worker_drains_remote_requests() {
    let running: Running<'_> = &[("two", &[2])];
    let mut cluster = Cluster::start(2, running, running).await;
    let (pieces, body) = tokio::sync::mpsc::channel::<&'static str>(1);
    let frames =
        stream::unfold(body, |mut body| async move { Some((Ok::<_, Infallible>(Frame::data(Bytes::from(body.recv().await?))), body)) });
    let request = http::Request::post("/echo").header("host", "two.localhost").body(StreamBody::new(frames)).unwrap();
    pieces.send("begun, ").await.unwrap();
    let (mut response, _driver) = cluster.worker(1).send(request).await;
    let first = timeout(DEADLINE, response.frame()).await.expect("a frame").unwrap().unwrap();
    assert_eq!(first.into_data().unwrap(), "begun, ");
    let ending = tokio::spawn(cluster.nodes.remove(&2).unwrap().worker.end());
    pieces.send("finished").await.unwrap();
    drop(pieces);
    let rest = timeout(DEADLINE, response.into_body().collect()).await.expect("an end in time").expect("a whole answer");
    assert_eq!(rest.to_bytes(), "finished");
    ending.await.unwrap();
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn restarted_worker_uses_saved_endpoints() {
    let running: Running<'_> = &[("two", &[2])];
    let mut cluster = Cluster::start(2, running, running).await;
    let Node { control, worker, engine, directory } = cluster.nodes.remove(&1).unwrap();
    let is_kept = || ["endpoints.json", "assignment.json"].iter().all(|name| directory.path().join("worker").join(name).exists());
    let kept = async {
        while !is_kept() {
            tokio::task::yield_now().await;
        }
    };
    timeout(DEADLINE, kept).await.expect("both are kept");
    worker.end().await;
    drop(control);
    std::fs::remove_file(directory.path().join("control.sock")).unwrap();
    let worker = WorkerFixture::start(directory.path(), engine).await;
    assert_eq!(worker.get("two.localhost").await, (StatusCode::OK, "two/web r1".into()));
    worker.end().await;
    cluster.end().await;
}

/// Goal: a removed node reaches no instance any more, also over a connection that is still open.
#[tokio::test(flavor = "multi_thread")]
async fn rejects_removed_node_on_open_connection() {
    let running: Running<'_> = &[("two", &[2])];
    let cluster = Cluster::start(2, running, running).await;
    assert_eq!(cluster.worker(1).get("two.localhost").await.0, StatusCode::OK);
    let removal = EndpointUpdate { index: Index(999), removed_nodes: vec![NodeId(1)], ..EndpointUpdate::default() };
    cluster.nodes[&2].control.endpoints.send_replace(Some(removal));
    let refused = async { while cluster.worker(1).get("two.localhost").await.0 == StatusCode::OK {} };
    timeout(DEADLINE, refused).await.expect("it is refused");
    cluster.end().await;
}

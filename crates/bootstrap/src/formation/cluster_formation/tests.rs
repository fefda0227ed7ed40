//! Cluster formation over real sockets.

use std::net::TcpListener;

use api::v1::ReadyView;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use transport::{FormationToken, SystemClock};

use super::*;
use crate::formation::peers::PeerList;

const DEADLINE: Duration = Duration::from_secs(30);

/// Listens, but does not answer yet.
struct TestMachine {
    data: TempDir,
    peer: TcpListener,
    api: TcpListener,
}

impl TestMachine {
    fn new() -> Self {
        let listen = || TcpListener::bind("127.0.0.1:0").expect("a free port");
        Self { data: tempfile::tempdir().expect("a directory"), peer: listen(), api: listen() }
    }

    fn address(&self) -> String {
        self.peer.local_addr().expect("it is bound").to_string()
    }

    fn api(&self) -> String {
        self.api.local_addr().expect("it is bound").to_string()
    }

    fn open(&self, name: &str, token: &FormationToken, peers: &PeerList) -> ClusterFormation {
        let socket = self.data.path().join("api.sock");
        let _ = std::fs::remove_file(&socket);
        let listeners = FormationListeners {
            peer: self.peer.try_clone().expect("a socket"),
            api: self.api.try_clone().expect("a socket"),
            api_socket: std::os::unix::net::UnixListener::bind(socket).expect("a socket"),
            metrics: None,
        };
        let config = FormationConfig {
            token: token.clone(),
            peers: peers.clone(),
            name: name.to_owned(),
            advertised: None,
            data: self.data.path().to_owned(),
            clock: Arc::new(SystemClock),
        };
        ClusterFormation::start(config, listeners).expect("it waits")
    }
}

/// Sorted by address: the first one founds.
fn machines(count: usize) -> (Vec<TestMachine>, PeerList) {
    let mut machines: Vec<TestMachine> = (0..count).map(|_| TestMachine::new()).collect();
    machines.sort_by_key(TestMachine::address);
    let addresses: Vec<String> = machines.iter().map(TestMachine::address).collect();
    (machines, PeerList::new(count, &addresses).expect("a list"))
}

async fn next_action(waiting: &mut ClusterFormation) -> Result<FormationAction, FormationError> {
    tokio::time::timeout(DEADLINE, waiting.next_action()).await.expect("it settles in time")
}

/// Runs the formation until a wait reason contains `words`.
async fn waits_for(waiting: &mut ClusterFormation, words: &str) {
    let mut waits = waiting.waits();
    let found = waits.wait_for(|waits| waits.iter().any(|wait| wait.to_string().contains(words)));
    tokio::select! {
        found = tokio::time::timeout(DEADLINE, found) => drop(found.expect("it is reported in time").expect("it still waits")),
        settled = waiting.next_action() => panic!("it settled: {settled:?}"),
    }
}

const AUTHORITY: AuthorityDigest = AuthorityDigest::from_bytes([9; 32]);

#[tokio::test]
async fn three_machines_form_one_cluster() {
    let (bound, peers) = machines(3);
    let token = FormationToken::create();
    let mut founder = bound[0].open("a", &token, &peers);
    let mut second = bound[1].open("b", &token, &peers);
    waits_for(&mut founder, &format!("{} to answer", bound[2].address())).await;
    let mut third = bound[2].open("c", &token, &peers);
    assert_eq!(next_action(&mut founder).await.expect("it can"), FormationAction::Begin);
    founder.bind_as_founder(AUTHORITY).expect("it binds itself");
    let (founds, one, other) = tokio::join!(next_action(&mut founder), next_action(&mut second), next_action(&mut third));
    assert_eq!(founds.expect("it can"), FormationAction::Found(AUTHORITY));
    assert_eq!((one.expect("it can"), other.expect("it can")), (FormationAction::Join(AUTHORITY), FormationAction::Join(AUTHORITY)));
    assert_eq!(second.join_token(AUTHORITY), founder.join_token(AUTHORITY));
    assert_eq!(second.others(), [bound[0].address(), bound[2].address()]);

    // The second machine restarts and stays bound. The founder returns with an empty disk and finds no free machine.
    drop((second, founder));
    assert_eq!(next_action(&mut bound[1].open("b", &token, &peers)).await.expect("it can"), FormationAction::Join(AUTHORITY));
    std::fs::remove_file(bound[0].data.path().join("control/formation.json")).expect("it was bound");
    let _second = bound[1].open("b", &token, &peers);
    waits_for(&mut bound[0].open("a", &token, &peers), "which this machine is not creating").await;
    // Another token does not remove the binding.
    let config = FormationConfig {
        token: FormationToken::create(),
        peers,
        name: "b".to_owned(),
        advertised: None,
        data: bound[1].data.path().to_owned(),
        clock: Arc::new(SystemClock),
    };
    assert_eq!(FormingNode::new(config).expect_err("it is bound").code(), Some(model::Code::E0619));
}

#[tokio::test]
async fn waits_for_peers_with_other_token_or_list() {
    let (bound, peers) = machines(3);
    let token = FormationToken::create();
    let mut founder = bound[0].open("a", &token, &peers);
    let stranger = bound[1].open("b", &FormationToken::create(), &peers);
    let other_list = PeerList::new(2, &[bound[0].address(), bound[2].address()]).expect("a list");
    let mut third = bound[2].open("c", &token, &other_list);
    waits_for(&mut founder, &format!("{} to have the same formation token", bound[1].address())).await;
    waits_for(&mut founder, &format!("{} to have the same --peers", bound[2].address())).await;
    waits_for(&mut third, &format!("{} to have the same --peers", bound[0].address())).await;
    drop((stranger, third));
    // Both are corrected. No other machine has to restart.
    let mut second = bound[1].open("b", &token, &peers);
    let third = bound[2].open("b", &token, &peers);
    waits_for(&mut founder, "to have a unique name: `b`").await;
    drop(third);
    let _third = bound[2].open("c", &token, &peers);
    assert_eq!(next_action(&mut founder).await.expect("it can"), FormationAction::Begin);
    waits_for(&mut second, "the first of the peers, to create the cluster").await;
}

#[tokio::test]
async fn fails_when_machine_is_not_in_peer_list() {
    let (bound, peers) = machines(2);
    let token = FormationToken::create();
    let _others = (bound[0].open("a", &token, &peers), bound[1].open("b", &token, &peers));
    let refused = next_action(&mut TestMachine::new().open("c", &token, &peers)).await.expect_err("it is none of them");
    assert_eq!(refused.code(), Some(model::Code::E0620));
}

#[tokio::test]
async fn readyz_lists_what_formation_waits_for() {
    let (bound, peers) = machines(2);
    let mut founder = bound[0].open("a", &FormationToken::create(), &peers);
    waits_for(&mut founder, "to answer").await;
    let ask = async |path: &str| {
        let mut stream = tokio::net::TcpStream::connect(bound[0].api()).await.expect("it listens");
        let request = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.expect("it hears");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.expect("it answers");
        answer
    };
    let ready = ask("/readyz").await;
    assert!(ready.starts_with("HTTP/1.1 503"), "{ready}");
    let view: ReadyView = serde_json::from_str(ready.split("\r\n\r\n").nth(1).expect("a body")).expect("the view");
    assert!(!view.ready && view.waits_for[0].starts_with(&format!("{} to answer", bound[1].address())), "{view:?}");
    assert!(ask("/healthz").await.ends_with("alive\n"));
    let other = ask("/v1/nodes").await;
    assert!(other.starts_with("HTTP/1.1 503") && other.contains("E0622") && other.contains("retry-after"), "{other}");
}

#[test]
fn warns_periodically_while_waiting() {
    let check =
        |lasts: Duration, warned: Option<Duration>, expected| assert_eq!(is_overdue(lasts, warned), expected, "{lasts:?} {warned:?}");
    check(WARN_AFTER / 2, None, false);
    check(WARN_AFTER, None, true);
    check(WARN_AFTER * 2, Some(WARN_AFTER), false);
    check(WARN_INTERVAL * 2, Some(WARN_INTERVAL), true);
}

//! The servers of the cluster as a worker without a control plane sees them. Owns their list, their order for this
//! worker, and the connection to the one that it follows. Those of its own region come first.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::PathBuf,
    sync::Arc,
};

use antidote::Mutex;
use api::{
    node::{KnownServer, ReportAnswer},
    peer::{ServerAddress, ServerList},
};
use model::id::NodeId;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tokio_util::sync::CancellationToken;
use transport::{Channel, ChannelConfig, Dialer, ExpectedPeer, NodeIdentity, Role};

/// The servers of the cluster. One is followed until it fails or the worker moves.
#[derive(Debug)]
pub struct Servers {
    pub(crate) dialer: Dialer,
    /// The file with the addresses of the servers.
    file: PathBuf,
    state: Mutex<ServersState>,
}

/// The peer port of a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Server {
    pub expected: ExpectedPeer,
    pub address: String,
}

/// The connection to the server that is followed. It stays open until its last request ends.
#[derive(Debug)]
pub struct Connection {
    pub server: Server,
    pub channel: Channel,
    /// For requests that wait for messages.
    pub pull_channel: Channel,
    /// Another connection has replaced this one: its streams end, and its requests finish.
    pub replaced: CancellationToken,
    /// The server does not answer: its requests end too.
    pub lost: CancellationToken,
}

#[derive(Debug)]
struct ServersState {
    /// In the order in which this worker tries them.
    listed: Vec<Server>,
    regions: ServerRegions,
    current: Option<Arc<Connection>>,
    /// For local reads, which go on while this server has lost the others and is not followed.
    near: Option<(Server, Channel)>,
    /// The last heartbeat was accepted in time.
    is_answered: bool,
}

/// The regions of this worker and, by their address, of the servers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServerRegions {
    own: String,
    servers: BTreeMap<String, String>,
}

/// The file with the addresses.
#[derive(Debug, Default, Serialize, Deserialize)]
struct SavedServers {
    #[serde(flatten)]
    list: ServerList,
    #[serde(default)]
    regions: ServerRegions,
}

impl ServerRegions {
    fn of(answer: &ReportAnswer) -> Self {
        Self {
            own: answer.region.clone(),
            servers: answer.servers.iter().map(|server| (server.peer.clone(), server.region.clone())).collect(),
        }
    }

    pub fn region(&self, server: &Server) -> &str {
        self.servers.get(&server.address).map_or("", String::as_str)
    }

    pub fn is_near(&self, server: &Server) -> bool {
        self.region(server) == self.own
    }

    /// Whether every server is as near as any other.
    pub fn are_equal(&self) -> bool {
        self.servers.values().collect::<BTreeSet<_>>().len() <= 1
    }

    fn near_first(&self, mut servers: Vec<Server>) -> Vec<Server> {
        servers.sort_by_key(|server| !self.is_near(server));
        servers
    }
}

impl Servers {
    /// The saved servers, then those at `addresses`. Each address accepts any server until the first report is
    /// answered.
    pub fn new(dialer: Dialer, addresses: Vec<String>, file: PathBuf) -> Self {
        let own = dialer.credentials.current().identity().node;
        let any = |address| Server { expected: ExpectedPeer::AnyServer, address };
        let SavedServers { list, regions } =
            std::fs::read(&file).ok().and_then(|text| serde_json::from_slice::<SavedServers>(&text).ok()).unwrap_or_default();
        let mut listed = regions.near_first(ranked(own, list.servers.into_iter().map(|server| any(server.peer))));
        listed.extend(ranked(own, addresses.into_iter().map(any)));
        let mut seen = BTreeSet::new();
        listed.retain(|server| seen.insert(server.address.clone()));
        Self { dialer, file, state: Mutex::new(ServersState { listed, regions, current: None, near: None, is_answered: false }) }
    }

    /// All servers, in the order of this worker.
    pub fn listed(&self) -> Vec<Server> {
        self.state.lock().listed.clone()
    }

    pub fn regions(&self) -> ServerRegions {
        self.state.lock().regions.clone()
    }

    /// A connection to a server in this region, if there is one. None while a far one is followed and answers: the near ones have failed then.
    pub fn near_channel(&self) -> Option<(Server, Channel)> {
        let mut state = self.state.lock();
        if state.is_answered && state.current.as_ref().is_some_and(|current| !state.regions.is_near(&current.server)) {
            return None;
        }
        if state.near.is_none() {
            let first = state.listed.first().filter(|server| state.regions.is_near(server)).cloned();
            state.near = first.map(|server| self.open(server));
        }
        state.near.clone()
    }

    /// Uses the next server of this region after `failed`, unless that was replaced already.
    pub fn try_next_near(&self, failed: &Server) {
        let mut state = self.state.lock();
        let near = || state.listed.iter().filter(|server| state.regions.is_near(server));
        let next = near().skip_while(|server| *server != failed).nth(1).or(near().next()).filter(|next| *next != failed).cloned();
        if let Some(next) = next.filter(|_| state.near.as_ref().is_some_and(|(server, _)| server == failed)) {
            state.near = Some(self.open(next));
        }
    }

    fn open(&self, server: Server) -> (Server, Channel) {
        let channel = Channel::new(server.channel_config(self.dialer.clone()));
        (server, channel)
    }

    pub fn connection(&self) -> io::Result<Arc<Connection>> {
        let mut state = self.state.lock();
        if let Some(current) = &state.current {
            return Ok(current.clone());
        }
        let first = state.listed.first().ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "no server of the cluster is known"))?;
        let connection = self.connect(first.clone());
        Ok(state.current.insert(connection).clone())
    }

    fn connect(&self, server: Server) -> Arc<Connection> {
        let channel = || Channel::new(server.channel_config(self.dialer.clone()));
        let (channel, pull_channel) = (channel(), channel());
        Arc::new(Connection { server, channel, pull_channel, replaced: CancellationToken::new(), lost: CancellationToken::new() })
    }

    /// Follows the server after that of `failed`, unless that connection was replaced already.
    pub fn try_next_server(&self, failed: &Connection) {
        let listed = self.listed();
        let after = listed.iter().skip_while(|server| server.address != failed.server.address).nth(1);
        if let Some(next) = after.or(listed.first()) {
            self.replace(failed, next.clone());
        }
    }

    /// Follows `server` in place of `old`; false if that connection was replaced already.
    pub fn replace(&self, old: &Connection, server: Server) -> bool {
        let mut state = self.state.lock();
        if old.replaced.is_cancelled() {
            return false;
        }
        state.current = Some(self.connect(server));
        old.replaced.cancel();
        true
    }

    pub fn set_answered(&self, is_answered: bool) {
        self.state.lock().is_answered = is_answered;
    }

    /// Tries a server too, until the next answer to a report lists them all. Not while another answers: this may be a copy of that machine.
    pub fn add(&self, ServerAddress { node, peer }: ServerAddress) {
        let cluster = self.dialer.credentials.current().identity().cluster;
        let server = Server { expected: ExpectedPeer::Node(NodeIdentity { cluster, node, role: Role::Server }), address: peer };
        let mut state = self.state.lock();
        if !state.is_answered {
            state.listed.retain(|known| known.address != server.address);
            state.listed.push(server);
        }
    }

    pub fn update_addresses(&self, answer: &ReportAnswer) {
        let listed = other_servers(answer, self.dialer.credentials.current().identity());
        let regions = ServerRegions::of(answer);
        let mut state = self.state.lock();
        if listed.is_empty() || state.listed == listed && state.regions == regions {
            return;
        }
        (state.listed, state.regions, state.near) = (listed, regions.clone(), None);
        drop(state);
        let reachable = answer.servers.iter().filter(|server| !server.peer.is_empty());
        let servers = reachable.map(|server| ServerAddress { node: server.node, peer: server.peer.clone() }).collect();
        let saved = SavedServers { list: ServerList { index: answer.complete_to.0, servers }, regions };
        if let Err(error) = atomic_file::write(&self.file, &serde_json::to_vec(&saved).expect("it has string keys only")) {
            tracing::warn!(error = %error, "cannot save the addresses of the servers");
        }
    }
}

impl Server {
    pub fn channel_config(&self, dialer: Dialer) -> ChannelConfig {
        ChannelConfig { ping_every: api::pace::SERVER_PING_AFTER, ..ChannelConfig::new(dialer, self.address.clone(), self.expected) }
    }
}

/// The servers on other nodes than that of the worker `own`, in its order.
pub fn other_servers(answer: &ReportAnswer, own: NodeIdentity) -> Vec<Server> {
    let others = answer.servers.iter().filter(|server| server.node != own.node && !server.peer.is_empty());
    let others = others.map(|server| Server { expected: ExpectedPeer::Node(identity_of(server, own)), address: server.peer.clone() });
    ServerRegions::of(answer).near_first(ranked(own.node, others))
}

fn identity_of(server: &KnownServer, own: NodeIdentity) -> NodeIdentity {
    NodeIdentity { cluster: own.cluster, node: server.node, role: Role::Server }
}

/// Rendezvous hashing: each worker has an order of its own, so workers spread over the servers, and those of a lost one
/// over the rest. Node ids are log indexes, whose remainders may all be equal.
fn ranked(worker: NodeId, servers: impl Iterator<Item = Server>) -> Vec<Server> {
    let mut servers: Vec<Server> = servers.collect();
    servers.sort_by_cached_key(|server| <[u8; 32]>::from(Sha256::digest(format!("{} {}", worker.0, server.address))));
    servers
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use transport::{
        Authority, ClusterId, Credentials, IssueParams, KeyPair, LiveCredentials, MemberList, NODE_LIFETIME, SharedMemberList, SystemClock,
    };

    use super::*;
    use crate::limits::CONTROL_WAIT_MAX;

    fn dialer() -> Dialer {
        let clock = SystemClock;
        let now = transport::Clock::now(&clock);
        let authority = Authority::create(ClusterId::from_bytes([1; 16]), now).expect("an authority");
        let key = KeyPair::generate();
        let identity = NodeIdentity { cluster: authority.cluster(), node: NodeId(5), role: Role::Worker };
        let issue = IssueParams { identity, key: &key.public(), names: &[], now, lifetime: NODE_LIFETIME };
        let certificate = authority.issue(&issue).expect("a certificate");
        let credentials = Credentials::new(key, &certificate, authority.certificate().clone()).expect("a pair");
        Dialer {
            credentials: LiveCredentials::new(credentials),
            members: SharedMemberList::new(MemberList::default()),
            clock: Arc::new(clock),
            connect_max: CONTROL_WAIT_MAX,
        }
    }

    fn servers(directory: &Path, addresses: &[&str]) -> Servers {
        let file = directory.join("servers.json");
        Servers::new(dialer(), addresses.iter().map(|address| (*address).to_owned()).collect(), file)
    }

    #[tokio::test]
    async fn concurrent_failures_switch_server_once() {
        let servers = servers(Path::new("nowhere"), &["a:1", "b:1", "c:1"]);
        let current = || servers.connection().expect("a server");
        let listed = servers.listed();
        for (failing, next) in [(0, 1), (1, 2), (2, 0)] {
            let failed = current();
            assert_eq!(failed.server, listed[failing]);
            servers.try_next_server(&failed);
            let second = current();
            assert_eq!(second.server, listed[next]);
            assert!(failed.replaced.is_cancelled() && !failed.lost.is_cancelled(), "streams end, requests finish");
            servers.try_next_server(&failed);
            assert!(Arc::ptr_eq(&second, &current()), "a late failure does not switch again");
        }
    }

    #[test]
    fn workers_spread_over_first_and_second_choice() {
        let servers = || ["a:1", "b:1", "c:1"].map(|address| Server { expected: ExpectedPeer::AnyServer, address: address.to_owned() });
        let mut choices: BTreeMap<(String, String), usize> = BTreeMap::new();
        for worker in 0..600 {
            let order = ranked(NodeId(worker * 6), servers().into_iter());
            *choices.entry((order[0].address.clone(), order[1].address.clone())).or_default() += 1;
        }
        assert!(choices.len() == 6 && choices.values().all(|workers| (70..130).contains(workers)), "{choices:?}");
    }

    #[tokio::test]
    async fn servers_of_the_own_region_come_first_and_take_local_reads_in_turn_also_after_a_restart() {
        let directory = tempfile::tempdir().expect("a directory");
        let known = |(node, peer): (u64, &str)| KnownServer {
            node: NodeId(node),
            peer: peer.to_owned(),
            key: model::id::Digest([7; 32]),
            region: peer[..2].to_owned(),
        };
        let listed = (10..).zip(["eu1:1", "ap1:1", "us1:1", "ap2:1"]).map(known).collect();
        servers(directory.path(), &[]).update_addresses(&ReportAnswer {
            servers: listed,
            region: "ap".to_owned(),
            ..ReportAnswer::default()
        });
        let servers = servers(directory.path(), &["eu1:1"]);
        let near = || servers.near_channel().expect("a server").0;
        let first = near();
        servers.try_next_near(&first);
        let second = near();
        assert_eq!(servers.listed()[..2], [first.clone(), second.clone()]);
        assert!(first.address.starts_with("ap") && second.address.starts_with("ap"));
        servers.try_next_near(&second);
        assert_eq!(near(), first);

        servers.replace(&servers.connection().expect("a server"), servers.listed().remove(2));
        for is_answered in [true, false] {
            servers.set_answered(is_answered);
            assert_eq!(servers.near_channel().is_none(), is_answered, "a far server that answers is better than a silent near one");
        }
    }

    #[test]
    fn restart_uses_saved_server_addresses() {
        let directory = tempfile::tempdir().expect("a directory");
        let begin = || servers(directory.path(), &["old:1"]);
        let addresses = |servers: &Servers| servers.listed().into_iter().map(|server| server.address).collect::<Vec<_>>();
        let servers = begin();
        assert_eq!(addresses(&servers), ["old:1"]);
        let listed =
            vec![KnownServer { node: NodeId(9), peer: "new:1".to_owned(), key: model::id::Digest([7; 32]), region: String::new() }];
        let answer = ReportAnswer { servers: listed, complete_to: NodeId(12), ..ReportAnswer::default() };
        servers.update_addresses(&answer);
        assert_eq!(addresses(&begin()), ["new:1", "old:1"]);
        std::fs::write(directory.path().join("servers.json"), b"{").expect("written");
        assert_eq!(addresses(&begin()), ["old:1"], "an invalid file is ignored");
    }
}

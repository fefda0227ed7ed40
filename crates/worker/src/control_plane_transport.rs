//! Transport to a control plane: the Unix socket of this node's own one, or mutual TLS to one server of the cluster.
//! Owns the list of servers and which one is in use.

use std::{
    collections::BTreeSet,
    fmt, io,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use api::{
    node::{KnownServer, PULL_PATH, ReportAnswer, WATCH_MESSAGES_PATH},
    peer::{ServerAddress, ServerList},
};
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use tokio::net::UnixStream;
use tokio_util::task::AbortOnDropHandle;
use transport::{Channel, ChannelConfig, Dialer, ExpectedPeer, KeyDigest, MemberList, NodeIdentity, Role};

use crate::limits::CONTROL_WAIT_MAX;

/// The transport to a control plane. Cheap to clone.
#[derive(Debug, Clone)]
pub enum ControlPlaneTransport {
    /// This node has a control plane.
    Socket(PathBuf),
    /// The control plane is on other nodes.
    Servers(Arc<Servers>),
}

/// A response whose body has not been read.
#[derive(Debug)]
pub struct ControlPlaneResponse {
    pub response: Response<Incoming>,
    /// The server that sent it; it keeps the connection open.
    pub server: ServerHandle,
}

/// The server and connection of a response.
#[derive(Debug)]
pub struct ServerHandle {
    _driver: Option<AbortOnDropHandle<()>>,
    server: Option<(Arc<Servers>, usize)>,
}

/// The servers of the cluster. One is used until it fails.
#[derive(Debug)]
pub struct Servers {
    dialer: Dialer,
    files: ServerFiles,
    state: Mutex<ServersState>,
}

/// Files with the known servers.
#[derive(Debug)]
pub struct ServerFiles {
    /// Their public keys.
    pub members: PathBuf,
    /// Their addresses.
    pub servers: PathBuf,
}

#[derive(Debug)]
struct ServersState {
    addresses: Vec<(ExpectedPeer, String)>,
    /// Counts the servers that were tried.
    current: usize,
    channel: Option<(usize, Channel)>,
    /// A second connection to the same server, for requests that wait for messages.
    pull_channel: Option<(usize, Channel)>,
}

impl Servers {
    /// The saved servers, then those at `addresses`. Each address accepts any server until the first report is
    /// answered.
    pub fn new(dialer: Dialer, addresses: Vec<String>, files: ServerFiles) -> Self {
        let mut all: Vec<String> = files.read().servers.into_iter().map(|server| server.peer).collect();
        all.extend(addresses);
        let mut seen = BTreeSet::new();
        all.retain(|address| seen.insert(address.clone()));
        let addresses = all.into_iter().map(|address| (ExpectedPeer::AnyServer, address)).collect();
        Self { dialer, files, state: Mutex::new(ServersState { addresses, current: 0, channel: None, pull_channel: None }) }
    }

    fn state(&self) -> MutexGuard<'_, ServersState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The current connection and its number. After a failure it connects to the next server.
    fn channel(&self) -> io::Result<(usize, Channel)> {
        let mut state = self.state();
        if let Some(channel) = &state.channel {
            return Ok(channel.clone());
        }
        let next = state.current.checked_rem(state.addresses.len()).and_then(|index| state.addresses.get(index)).cloned();
        let (expected, address) = next.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "no server of the cluster is known"))?;
        let channel = (state.current, Channel::new(ChannelConfig::new(self.dialer.clone(), address, expected)));
        state.channel = Some(channel.clone());
        Ok(channel)
    }

    /// As [`Self::channel`], for pulls.
    fn pull_channel(&self) -> io::Result<(usize, Channel)> {
        let (number, main) = self.channel()?;
        let mut state = self.state();
        if let Some(channel) = state.pull_channel.as_ref().filter(|(known, _)| *known == number) {
            return Ok(channel.clone());
        }
        let listed = state.addresses.iter().find(|(_, address)| address == main.to()).cloned();
        let (expected, address) = listed.unwrap_or_else(|| (ExpectedPeer::AnyServer, main.to().to_owned()));
        Ok(state.pull_channel.insert((number, Channel::new(ChannelConfig::new(self.dialer.clone(), address, expected)))).clone())
    }

    /// Closes the connection with this number: the next request uses the next server.
    fn try_next_server(&self, number: usize) {
        let mut state = self.state();
        if state.channel.as_ref().is_some_and(|(current, _)| *current == number) {
            state.channel = None;
            state.pull_channel = None;
            state.current = state.current.wrapping_add(1);
        }
    }

    /// Updates the keys of the servers, when there is no endpoint table with all nodes.
    fn update_keys(&self, answer: &ReportAnswer) {
        let keys = answer.servers.iter().map(|server| (KeyDigest::from_bytes(server.key.0), self.identity_of(server)));
        let members = MemberList { complete_to: answer.complete_to, keys: keys.collect() };
        let known = self.dialer.members.current();
        // A lagging server may still list removed ones.
        if members.complete_to < known.complete_to {
            return;
        }
        let news = known.keys != members.keys;
        if let Some(error) = news.then(|| members.write(&self.files.members).err()).flatten() {
            tracing::warn!(error = %error, "cannot save the list of servers");
        }
        self.dialer.members.publish(members);
    }

    fn identity_of(&self, server: &KnownServer) -> NodeIdentity {
        NodeIdentity { cluster: self.dialer.credentials.current().identity().cluster, node: server.node, role: Role::Server }
    }

    fn update_addresses(&self, answer: &ReportAnswer) {
        let listed: Vec<&KnownServer> = answer.servers.iter().filter(|server| !server.peer.is_empty()).collect();
        let addresses: Vec<_> = listed.iter().map(|server| (ExpectedPeer::Node(self.identity_of(server)), server.peer.clone())).collect();
        let mut state = self.state();
        if !addresses.is_empty() && state.addresses != addresses {
            state.addresses = addresses;
            drop(state);
            let servers = listed.iter().map(|server| ServerAddress { node: server.node, peer: server.peer.clone() }).collect();
            if let Err(error) = self.files.write(&ServerList { index: answer.complete_to.0, servers }) {
                tracing::warn!(error = %error, "cannot save the addresses of the servers");
            }
        }
    }
}

impl ServerFiles {
    /// The saved servers; none when the file is missing or invalid: the addresses from the start are used then.
    fn read(&self) -> ServerList {
        std::fs::read(&self.servers).ok().and_then(|text| serde_json::from_slice(&text).ok()).unwrap_or_default()
    }

    fn write(&self, list: &ServerList) -> io::Result<()> {
        atomic_file::write(&self.servers, &serde_json::to_vec(list)?)
    }
}

impl ControlPlaneTransport {
    pub async fn send(&self, request: Request<Full<Bytes>>) -> io::Result<ControlPlaneResponse> {
        match self {
            Self::Socket(path) => {
                let stream = UnixStream::connect(path).await?;
                let (mut sender, connection) =
                    hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
                let driver = AbortOnDropHandle::new(tokio::spawn(async move {
                    // The reader of the response gets the same error with more context.
                    let _ = connection.await;
                }));
                let response = sender.send_request(request).await.map_err(io::Error::other)?;
                Ok(ControlPlaneResponse { response, server: ServerHandle { _driver: Some(driver), server: None } })
            }
            Self::Servers(servers) => {
                // Pulls wait at the server, and must not take the streams of reports and Store calls.
                let is_pull = [PULL_PATH, WATCH_MESSAGES_PATH].contains(&request.uri().path());
                let (number, channel) = if is_pull { servers.pull_channel() } else { servers.channel() }?;
                let request = request.map(|body| body.map_err(|never| match never {}).boxed_unsync());
                let answer = channel.request(request, CONTROL_WAIT_MAX / 2).await;
                let response = answer.inspect_err(|_| servers.try_next_server(number)).map_err(io::Error::other)?;
                let server = ServerHandle { _driver: None, server: Some((servers.clone(), number)) };
                if response.status().is_server_error() {
                    // The server is reachable but cannot answer; another one may.
                    server.try_next_server();
                }
                Ok(ControlPlaneResponse { response, server })
            }
        }
    }

    /// Updates the list of servers from the answer to a report. The keys are used only without an endpoint table, which
    /// has all nodes.
    pub fn update_servers(&self, answer: &ReportAnswer, has_endpoints: bool) {
        if let Self::Servers(servers) = self {
            if !has_endpoints {
                servers.update_keys(answer);
            }
            servers.update_addresses(answer);
        }
    }
}

impl ServerHandle {
    /// The response is of no use: the next request uses the next server, if there are several.
    pub fn try_next_server(&self) {
        if let Some((servers, number)) = &self.server {
            servers.try_next_server(*number);
        }
    }
}

impl fmt::Display for ControlPlaneTransport {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Socket(path) => write!(out, "{}", path.display()),
            Self::Servers(servers) => {
                let state = servers.state();
                let all: Vec<&str> = state.addresses.iter().map(|(_, address)| address.as_str()).collect();
                write!(out, "{}", all.join(", "))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{path::Path, sync::Arc};

    use transport::{
        Authority, ClusterId, Credentials, IssueParams, KeyPair, LiveCredentials, NODE_LIFETIME, SharedMemberList, SystemClock,
    };

    use super::*;

    fn dialer() -> Dialer {
        let clock = SystemClock;
        let now = transport::Clock::now(&clock);
        let authority = Authority::create(ClusterId::from_bytes([1; 16]), now).expect("an authority");
        let key = KeyPair::generate();
        let identity = NodeIdentity { cluster: authority.cluster(), node: model::id::NodeId(5), role: Role::Worker };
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

    #[tokio::test]
    async fn concurrent_failures_switch_server_once() {
        let addresses = vec!["127.0.0.1:1".to_owned(), "127.0.0.1:2".to_owned()];
        let servers = Arc::new(Servers::new(dialer(), addresses, notes(Path::new("nowhere"))));
        let (first, _) = servers.channel().expect("a server");
        let server = ServerHandle { _driver: None, server: Some((servers.clone(), first)) };
        server.try_next_server();
        let (second, _) = servers.channel().expect("the next server");
        assert_eq!(second, first + 1);
        server.try_next_server();
        assert_eq!(servers.channel().expect("the same").0, second, "a late failure does not switch again");
    }

    fn notes(directory: &Path) -> ServerFiles {
        ServerFiles { members: directory.join("members.json"), servers: directory.join("servers.json") }
    }

    #[test]
    fn restart_uses_saved_server_addresses() {
        let directory = tempfile::tempdir().expect("a directory");
        let begin = || Servers::new(dialer(), vec!["old:1".to_owned()], notes(directory.path()));
        let addresses = |servers: &Servers| servers.state().addresses.iter().map(|(_, address)| address.clone()).collect::<Vec<_>>();
        let servers = begin();
        assert_eq!(addresses(&servers), ["old:1"]);
        let server =
            |node: u64, peer: &str| KnownServer { node: model::id::NodeId(node), peer: peer.to_owned(), key: model::id::Digest([7; 32]) };
        let servers_listed = vec![server(9, "new:1"), server(1, "old:1")];
        let complete_to = model::id::NodeId(12);
        servers.update_addresses(&ReportAnswer { servers: servers_listed, complete_to, ..ReportAnswer::default() });
        assert_eq!(addresses(&begin()), ["new:1", "old:1"]);
        std::fs::write(directory.path().join("servers.json"), b"{").expect("written");
        assert_eq!(addresses(&begin()), ["old:1"], "an invalid file is ignored");
    }
}

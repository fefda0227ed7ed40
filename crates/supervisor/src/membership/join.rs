//! Joins an existing cluster: checks the authority of the server, sends the token, and receives certificates for keys
//! that are already on disk. Owns the requests and their retries.

use std::{fs, net::IpAddr, sync::Arc};

use api::{
    client::ClientError,
    peer::{CertificateRequest, JoinAnswer, JoinRequest, NodeRole},
};
use bootstrap::formation::with_port;
use bootstrap::founding::{
    cluster::{self, FoundingError, identity_dir},
    log_watermark,
};
use model::{backoff::Backoff, problem::chain};
use tokio_util::task::AbortOnDropHandle;
use transport::{
    Authorities, AuthorityCertificate, AuthorityPin, ClusterId, ClusterKey, Credentials, DialError, HANDSHAKE_TIMEOUT, JoinToken, KeyPair,
    Protocol, Role, SystemClock,
};

use crate::{
    addresses::{self, introduction},
    limits::{FORMATION_REFUSALS_MAX, JOIN_WAIT_MAX, JOIN_WAIT_MIN},
    membership::{
        enrollment::{Enrollment, EnrollmentOrigin},
        membership_files::{chown_worker_identity, remove_founding_files, worker_key_digest},
    },
    node::Node,
    options::JoinOptions,
    start_error::StartError,
    systemd::extend_start_timeout,
};

#[derive(Debug)]
pub struct JoinParameters<'a> {
    /// Servers of the cluster; one of them is enough.
    pub addresses: Vec<String>,
    /// The join token.
    pub token: JoinToken,
    /// The node that this one replaces.
    pub replaces: Option<&'a str>,
    /// What happens when a server has another authority than the token.
    pub other_authority: OtherAuthority,
}

/// What happens when a server has another authority than the token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OtherAuthority {
    /// The join fails: the address or the token is wrong.
    Reject,
    /// The server may be a node that waits for the same cluster, so the join is retried.
    Retry,
}

/// Joins with the address and token from the options.
pub async fn join_from_options(node: &Node, join: &JoinOptions) -> Result<Enrollment, StartError> {
    let role = if node.options.kind.has_control_plane() { Role::Server } else { Role::Worker };
    let create = format!("create a token on a server with   shoal join-token create {role}");
    let refused = |why: String, remedy: String| StartError::Join { address: join.address.clone(), why, remedy };
    let Some(token) = &join.token else {
        return Err(refused(
            "a join token is required".into(),
            format!("{create}   and pass it with --token-file FILE or SHOAL_JOIN_TOKEN"),
        ));
    };
    let token: JoinToken = token
        .parse()
        .map_err(|error| refused(format!("the token cannot be read: {error}"), format!("copy the whole token, or {create}")))?;
    if role == Role::Server && token.role != Role::Server {
        return Err(refused("the token is for workers only".into(), create));
    }
    let addresses = vec![with_port(&join.address)];
    let _extension =
        AbortOnDropHandle::new(tokio::spawn(extend_start_timeout(format!("the cluster at {} to admit this node", join.address))));
    join_cluster(node, &JoinParameters { addresses, token, replaces: join.replaces.as_deref(), other_authority: OtherAuthority::Reject })
        .await
}

/// Joins with a token. Retries without end while no server answers: when several machines start at once, the first
/// server may be late.
pub async fn join_cluster(node: &Node, joining: &JoinParameters<'_>) -> Result<Enrollment, StartError> {
    let keys: Vec<(Role, KeyPair)> = roles(node).map(|role| Ok((role, pending_key(node, role)?))).collect::<Result<_, StartError>>()?;
    let JoinSuccess { address, answer, authority, source } = request_join(node, joining, &keys).await?;
    // The servers use another protocol version.
    let remedy = "start this node with the version of shoal that the servers run: `shoal version` there shows it";
    let refused = |why: String| StartError::Join { address: address.clone(), why, remedy: remedy.to_owned() };
    let cluster: ClusterId = answer.cluster.parse().map_err(|error| refused(format!("{error}")))?;
    let group: ClusterId = answer.group.parse().map_err(|error| refused(format!("{error}")))?;
    let authorities = match &answer.authorities {
        Some(list) => Authorities::from_list(list).map_err(|error| refused(chain(&error)))?,
        None => authority.into(),
    };
    let mut worker_key = None;
    for (role, pair) in keys {
        worker_key = worker_key.or(worker_key_digest(role, &pair));
        let wanted = wire_role(role);
        let certified = answer.certificates.iter().find(|certified| certified.role == wanted);
        let certified = certified.ok_or_else(|| refused(format!("the cluster issued no certificate for the role {role}")))?;
        write_credentials(node, pair, &certified.certificate, authorities.clone(), role)?;
    }
    let data = &node.directory.path;
    if node.options.kind.has_control_plane() {
        let credentials = Credentials::read(&identity_dir(data, Role::Server)).map_err(StartError::identity)?;
        let others = answer.servers.iter().map(|server| server.peer.clone()).filter(|peer| !peer.is_empty() && *peer != address);
        let servers: Vec<String> = std::iter::once(address.clone()).chain(others).collect();
        let key = fetch_cluster_key(&servers, &credentials).await.map_err(|error| refused(chain(&error)))?;
        key.write(&data.join("control/cluster.key")).map_err(StartError::identity)?;
    }
    remove_founding_files(data)?;
    // The old value belongs to the log of a former server, not to the new one.
    log_watermark::remove_watermark(data).map_err(|source| StartError::File {
        attempt: "remove",
        path: data.join("control/reached.json"),
        source,
    })?;
    tracing::info!(node.id = answer.node.0, cluster.id = %cluster, "joined the cluster");
    let group = Some(group).filter(|group| *group != cluster);
    let name = node.options.name.clone();
    Ok(Enrollment {
        cluster,
        group,
        node: answer.node,
        name,
        servers: answer.servers,
        source,
        worker_key,
        beginning: None,
        since: EnrollmentOrigin::Joined,
    })
}

/// Downloads the cluster key from a server, beginning with the one that admitted this node. Retries without end,
/// because the node is a member by now.
async fn fetch_cluster_key(servers: &[String], credentials: &Credentials) -> Result<ClusterKey, FoundingError> {
    let mut backoff = Backoff::new(JOIN_WAIT_MIN, JOIN_WAIT_MAX);
    for address in servers.iter().cycle() {
        match cluster::fetch_cluster_key(address, credentials.clone()).await {
            Err(error) if !error.is_refusal() => {
                tracing::warn!(join.address = address.as_str(), error = chain(&error), "cannot download the cluster key yet; retrying");
            }
            ended => return ended,
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
    unreachable!("at least one server admitted this node")
}

/// The answer of the server that admitted this node.
struct JoinSuccess {
    address: String,
    answer: JoinAnswer,
    authority: AuthorityCertificate,
    /// The source address of the request.
    source: Option<IpAddr>,
}

/// Why an attempt to join failed.
enum JoinFailure {
    /// A retry would fail too: the reason, and the remedy.
    Final(String, String),
    /// A retry may succeed.
    Retry(String),
}

/// Sends the request to all servers in turn until one answers.
async fn request_join(node: &Node, joining: &JoinParameters<'_>, keys: &[(Role, KeyPair)]) -> Result<JoinSuccess, StartError> {
    let mut backoff = Backoff::new(JOIN_WAIT_MIN, JOIN_WAIT_MAX);
    let mut refusals = 0;
    loop {
        let wait = backoff.next_delay();
        for address in &joining.addresses {
            let why = match try_server(node, joining, address, keys).await {
                Ok(joined) => return Ok(joined),
                // The founder accepts connections before its log has the token.
                Err(JoinFailure::Final(why, _))
                    if joining.other_authority == OtherAuthority::Retry && refusals < FORMATION_REFUSALS_MAX =>
                {
                    refusals += 1;
                    why
                }
                Err(JoinFailure::Final(why, remedy)) => return Err(StartError::Join { address: address.clone(), why, remedy }),
                Err(JoinFailure::Retry(why)) => why,
            };
            let message = "cannot join the cluster yet; retrying";
            // The founder takes a moment, and the other nodes reject this one until they are members themselves.
            if joining.other_authority == OtherAuthority::Retry && wait < JOIN_WAIT_MAX {
                tracing::debug!(join.address = address, error = why, retry.ms = wait.as_millis(), "{message}");
            } else {
                tracing::warn!(join.address = address, error = why, retry.ms = wait.as_millis(), "{message}");
            }
        }
        tokio::time::sleep(wait).await;
    }
}

async fn try_server(
    node: &Node,
    joining: &JoinParameters<'_>,
    address: &str,
    keys: &[(Role, KeyPair)],
) -> Result<JoinSuccess, JoinFailure> {
    let authority = joining.token.authority;
    let pin = AuthorityPin { authority, clock: Arc::new(SystemClock), protocol: Protocol::Http1, connect_max: HANDSHAKE_TIMEOUT };
    let pinned = transport::dial_pinned(address, &pin).await.map_err(|error| {
        let why = chain(&error);
        // The server is of another cluster than the token, and stays so.
        let remedy = match error {
            DialError::Refused { .. } => {
                "name a server of the cluster that the token is from, or use a token from the cluster at that address"
            }
            DialError::NotTls { .. } => {
                "name the port on which servers listen for other nodes (--peer, 7071 by default); it is not the API port"
            }
            _ => return JoinFailure::Retry(why),
        };
        if joining.other_authority == OtherAuthority::Reject { JoinFailure::Final(why, remedy.to_owned()) } else { JoinFailure::Retry(why) }
    })?;
    let (source, elsewhere) = addresses::of_connection(pinned.stream.get_ref().0);
    let sources: Vec<IpAddr> = source.into_iter().chain(addresses::outbound()).collect();
    let request = JoinRequest {
        token: joining.token.to_string(),
        node: introduction(node, &sources),
        requests: keys.iter().map(|(role, key)| CertificateRequest { role: wire_role(*role), request: key.request() }).collect(),
        replaces: joining.replaces.map(str::to_owned),
        source: elsewhere,
    };
    match api::client::join(pinned.stream, address, &request).await {
        Ok(answer) => Ok(JoinSuccess { address: address.to_owned(), answer, authority: pinned.authority, source }),
        Err(ClientError::Refused { status, error }) if status.is_client_error() || status == http::StatusCode::UNPROCESSABLE_ENTITY => {
            Err(JoinFailure::Final(error.message, error.help))
        }
        Err(error) => Err(JoinFailure::Retry(chain(&error))),
    }
}

/// Whether a cluster has issued a certificate to this node.
pub fn has_credentials(node: &Node) -> bool {
    roles(node).any(|role| Credentials::read(&identity_dir(&node.directory.path, role)).is_ok())
}

/// Whether a join has begun in this directory. Releases before 0.5 left no other sign of it.
pub fn has_pending_keys(node: &Node) -> bool {
    roles(node).any(|role| identity_dir(&node.directory.path, role).join("joining.pem").exists())
}

/// Removes the saved keys of the join, which is complete.
pub fn remove_pending_keys(node: &Node) {
    for role in roles(node) {
        let _ = fs::remove_file(identity_dir(&node.directory.path, role).join("joining.pem"));
    }
}

/// The key of a role: from an earlier attempt, or a new one that is on disk when this returns.
fn pending_key(node: &Node, role: Role) -> Result<KeyPair, StartError> {
    let directory = identity_dir(&node.directory.path, role);
    let path = directory.join("joining.pem");
    if path.exists() {
        return KeyPair::read(&path).map_err(StartError::identity);
    }
    fs::create_dir_all(&directory).map_err(|source| StartError::File { attempt: "make", path: directory.clone(), source })?;
    // The cluster admits a node again only with the same key, so a power failure must not lose the new directory.
    let parent = directory.parent().expect("it is below the data directory");
    atomic_file::sync(parent).map_err(|source| StartError::File { attempt: "write", path: parent.to_owned(), source })?;
    let key = KeyPair::generate();
    key.write(&path).map_err(StartError::identity)?;
    Ok(key)
}

fn write_credentials(node: &Node, key: KeyPair, certificate: &[u8], authorities: Authorities, role: Role) -> Result<(), StartError> {
    let directory = identity_dir(&node.directory.path, role);
    let credentials = Credentials::new(key, certificate, authorities).map_err(StartError::identity)?;
    credentials.write(&directory).map_err(StartError::identity)?;
    chown_worker_identity(node, role)
}

fn roles(node: &Node) -> impl Iterator<Item = Role> + use<> {
    let part = node.options.kind;
    part.has_control_plane().then_some(Role::Server).into_iter().chain(part.has_worker().then_some(Role::Worker))
}

fn wire_role(role: Role) -> NodeRole {
    match role {
        Role::Server => NodeRole::Server,
        Role::Worker => NodeRole::Worker,
    }
}

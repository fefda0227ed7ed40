//! Creates a new cluster: authority, cluster key and certificates of the first node. The authority's key is on disk
//! only in sealed form, until the log has it.

use std::{fs, io, net::IpAddr, path::Path, sync::Arc};

use api::peer::{CLUSTER_KEY_PATH, Introduction};
use http_body_util::{BodyExt, Limited};
use model::id::{Digest, NodeId, Timestamp};
use transport::{
    Authority, Channel, ChannelConfig, ClusterId, ClusterKey, Credentials, Dialer, ExpectedPeer, HANDSHAKE_TIMEOUT, IssueParams, KeyPair,
    LiveCredentials, MemberList, NODE_LIFETIME, NodeIdentity, Role, SealError, Sealed, SharedMemberList, SystemClock, empty_body,
};

pub use crate::founding::files::{FoundingAuthority, identity_dir};
use crate::founding::{
    limits::KEY_WAIT_MAX,
    recovery::{Recovery, RestoredCluster},
};

#[derive(Debug, thiserror::Error)]
pub enum FoundingError {
    #[error("writing the files of a new cluster")]
    File(#[source] io::Error),
    #[error("writing the identity of the first node")]
    Credentials(#[from] transport::CredentialsError),
    /// Sealed with another key, or damaged.
    #[error("the CA key cannot be decrypted")]
    Sealed(#[from] SealError),
    /// Not a valid authority, or that of another cluster.
    #[error("the CA of the cluster cannot be used")]
    Authority(#[from] transport::AuthorityError),
    #[error("cannot fetch the cluster key from a server")]
    Unreachable(#[from] transport::ChannelError),
    #[error("a server answered {0} to the request for the cluster key")]
    Answer(http::StatusCode),
    #[error("a server closed the connection while it sent the cluster key")]
    Broken(#[source] Box<dyn std::error::Error + Send + Sync>),
}

impl FoundingError {
    /// Whether the server rejected the request. A retry gets the same answer.
    pub fn is_refusal(&self) -> bool {
        matches!(self, Self::Answer(status) if status.is_client_error())
    }
}

/// A cluster that is not in the log yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NewCluster {
    pub cluster: ClusterId,
    /// `None` on a node without a worker.
    pub worker_key: Option<Digest>,
}

/// Creates the files of a new cluster in `data`: the authority, the cluster key, and a key and a certificate for each
/// role of the first node. `works`: the node has a worker.
///
/// # Errors
/// A file cannot be written.
pub fn create_cluster(data: &Path, node: &Introduction, works: bool, now: Timestamp) -> Result<NewCluster, FoundingError> {
    let cluster = ClusterId::random();
    let key = ClusterKey::random();
    let control = data.join("control");
    fs::create_dir_all(&control).map_err(FoundingError::File)?;
    key.write(&control.join("cluster.key"))?;
    let authority = Authority::create(cluster, now)?;
    let worker_key = issue_certificates(data, &authority, state::FOUNDER, node, works, now)?;
    FoundingAuthority::of(&authority, &key).write(&control.join("founding.json")).map_err(FoundingError::File)?;
    Ok(NewCluster { cluster, worker_key })
}

/// Creates the id and the authority of a cluster that is restored from a snapshot of `origin`. Neither cluster accepts a
/// certificate of the other.
pub(crate) fn create_restored_authority(origin: ClusterId, now: Timestamp) -> Result<Authority, FoundingError> {
    Ok(Authority::create(origin.for_restore(), now)?)
}

/// Issues certificates for the only server of a restored cluster.
///
/// # Errors
/// A file cannot be read or written, or the key does not open the authority.
pub fn certify_restored(
    data: &Path,
    recovery: &Recovery,
    node: &Introduction,
    works: bool,
    now: Timestamp,
) -> Result<NewCluster, FoundingError> {
    let key = ClusterKey::read(&data.join("control/cluster.key"))?;
    let authority = match &recovery.restored {
        Some(restored) => open_authority(&restored.authority.certificate, &restored.authority.key, &key)?,
        // The oldest restored directories have the identity of the saved cluster.
        None => {
            let authority = create_restored_authority(recovery.cluster, now)?;
            let restored =
                Some(RestoredCluster { authority: FoundingAuthority::of(&authority, &key), is_drill: false, revokes_credentials: false });
            Recovery { cluster: authority.cluster(), restored, ..recovery.clone() }.write(data).map_err(FoundingError::File)?;
            authority
        }
    };
    let worker_key = issue_certificates(data, &authority, recovery.node, node, works, now)?;
    Ok(NewCluster { cluster: authority.cluster(), worker_key })
}

/// Returns the key digest of the worker, if there is one.
fn issue_certificates(
    data: &Path,
    authority: &Authority,
    id: NodeId,
    node: &Introduction,
    works: bool,
    now: Timestamp,
) -> Result<Option<Digest>, FoundingError> {
    let mut worker_key = None;
    for role in [Some(Role::Server), works.then_some(Role::Worker)].into_iter().flatten() {
        let pair = KeyPair::generate();
        let identity = NodeIdentity { cluster: authority.cluster(), node: id, role };
        let certificate = authority.issue(&IssueParams {
            identity,
            key: &pair.public(),
            names: &names_for_role(role, node),
            now,
            lifetime: NODE_LIFETIME,
        })?;
        if role == Role::Worker {
            worker_key = Some(Digest(pair.digest().to_bytes()));
        }
        Credentials::new(pair, &certificate, authority.certificate().clone())?.write(&identity_dir(data, role))?;
    }
    Ok(worker_key)
}

/// Opens the authority in the state.
///
/// # Errors
/// The key belongs to another cluster.
pub fn open_authority(certificate: &[u8], sealed: &[u8], key: &ClusterKey) -> Result<Authority, FoundingError> {
    Ok(Authority::open(certificate, &Sealed::from_bytes(sealed)?, key)?)
}

/// Host names for a certificate. Clients call a server by its advertised hosts. A worker gets IP addresses only: a join
/// token for workers must not give its holder a certificate for any name.
pub fn names_for_role(role: Role, node: &Introduction) -> Vec<String> {
    let mut names = advertised_hosts(node);
    names.retain(|name| role == Role::Server || name == "localhost" || name.parse::<IpAddr>().is_ok());
    names
}

fn advertised_hosts(node: &Introduction) -> Vec<String> {
    let addresses = [&node.peer, &node.mesh, &node.api].into_iter().flatten();
    let mut names: Vec<String> = addresses.filter_map(|address| address.rsplit_once(':')).map(|(host, _)| unbracketed(host)).collect();
    names.extend(["localhost".to_owned(), "127.0.0.1".to_owned(), "::1".to_owned()]);
    names.sort();
    names.dedup();
    names
}

fn unbracketed(host: &str) -> String {
    host.trim_start_matches('[').trim_end_matches(']').to_owned()
}

/// Fetches the cluster key from the server at `address`. Servers give it only to other servers.
///
/// # Errors
/// The server cannot be reached, rejects the request, or sends an invalid key.
pub async fn fetch_cluster_key(address: &str, credentials: Credentials) -> Result<ClusterKey, FoundingError> {
    let identity = LiveCredentials::new(credentials);
    let known = SharedMemberList::new(MemberList::default());
    let dialer = Dialer { credentials: identity, members: known, clock: Arc::new(SystemClock), connect_max: HANDSHAKE_TIMEOUT };
    let channel = Channel::new(ChannelConfig::new(dialer, address, ExpectedPeer::AnyServer));
    let request = http::Request::get(CLUSTER_KEY_PATH).body(empty_body()).expect("a constant path is one");
    let (head, body) = channel.request(request, KEY_WAIT_MAX).await?.into_parts();
    if !head.status.is_success() {
        return Err(FoundingError::Answer(head.status));
    }
    let whole = Limited::new(body, KEY_BYTES).collect().await.map_err(FoundingError::Broken)?.to_bytes();
    let bytes = <[u8; KEY_BYTES]>::try_from(whole.as_ref()).map_err(|_| FoundingError::Broken("it is not 32 bytes".into()))?;
    Ok(ClusterKey::from_bytes(bytes))
}

const KEY_BYTES: usize = 32;

#[cfg(test)]
mod tests {
    use super::*;

    fn introduction() -> Introduction {
        Introduction {
            name: "a".into(),
            peer: Some("10.0.0.1:7071".into()),
            mesh: Some("[fd00::1]:7072".into()),
            api: Some("a.example:7070".into()),
            zone: None,
            region: None,
            labels: Default::default(),
            memory_bytes: 0,
            cpu_millis: 0,
            release: String::new(),
            schema: state::command::SCHEMA,
        }
    }

    #[test]
    fn directory_restored_by_an_earlier_release_gets_a_new_identity_once() {
        let directory = tempfile::tempdir().expect("a directory");
        let data = directory.path();
        fs::create_dir(data.join("control")).expect("a directory");
        ClusterKey::random().write(&data.join("control/cluster.key")).expect("written");
        let origin = ClusterId::random();
        let file = serde_json::json!({"cluster": origin, "group": ClusterId::random(), "node": NodeId(1_000_000_000),
            "authority": {"certificate": [1], "key": [2]}});
        fs::write(data.join("control/recovery.json"), file.to_string()).expect("written");
        let certify = || {
            let recovery = Recovery::read(data).expect("readable").expect("a recovery");
            certify_restored(data, &recovery, &introduction(), true, Timestamp(1_800_000_000_000)).expect("certified").cluster
        };
        let first = certify();
        assert!(first.is_restored_from(origin));
        assert_eq!(certify(), first);
    }

    #[test]
    fn server_certificate_names_advertised_hosts() {
        let node = introduction();
        assert_eq!(advertised_hosts(&node), ["10.0.0.1", "127.0.0.1", "::1", "a.example", "fd00::1", "localhost"]);
        assert_eq!(names_for_role(Role::Server, &node), advertised_hosts(&node));
        assert_eq!(
            names_for_role(Role::Worker, &node),
            ["10.0.0.1", "127.0.0.1", "::1", "fd00::1", "localhost"],
            "workers get addresses only"
        );
    }
}

//! The identity of this worker in the cluster: its key, its certificate and the list of nodes, loaded at start. Owns
//! the worker's side of mutual TLS.

use std::{sync::Arc, time::Duration};

use api::node::HeldAuthorities;
use model::problem::chain;
use tokio::sync::watch;
use transport::{
    Acceptor, AcceptorConfig, AuthorityList, ClientAuth, Clock, Credentials, Dialer, HANDSHAKE_TIMEOUT, LiveCredentials, MemberList,
    NodeIdentity, SharedMemberList, SystemClock,
};

use crate::{
    control_plane::{connection::ControlPlaneTransport, fallback::Fallback, servers::Servers, socket::ControlSocket},
    directories::Directories,
    limits::CONTROL_WAIT_MAX,
};

/// The file with the known nodes.
const MEMBERS_FILE: &str = "members.json";

/// The file with the addresses of the servers; the supervisor reads it too.
const SERVERS_FILE: &str = "servers.json";

/// The worker's identity and the nodes it accepts. Cheap to clone.
#[derive(Debug, Clone)]
pub struct WorkerIdentity {
    pub(super) identity: LiveCredentials,
    known: SharedMemberList,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) directories: Directories,
}

impl WorkerIdentity {
    /// Reads the files that the node received when it joined.
    pub fn read(directories: &Directories) -> Result<Self, String> {
        let credentials = Credentials::read(&directories.identity()).map_err(|error| chain(&error))?;
        // Without the list any certificate of a server is accepted, until the first report is answered.
        let members = MemberList::read(&directories.identity().join(MEMBERS_FILE)).unwrap_or_default();
        let identity = LiveCredentials::new(credentials);
        let known = SharedMemberList::new(members);
        Ok(Self { identity, known, clock: Arc::new(SystemClock), directories: directories.clone() })
    }

    /// The version of the cluster's authorities in use, for reports.
    pub fn authorities(&self) -> HeldAuthorities {
        let current = self.identity.current();
        HeldAuthorities { version: current.authorities().version(), shows: current.authority().digest() }
    }

    /// When the certificate expires, in seconds since 1970.
    pub fn certified_until_seconds(&self) -> u64 {
        self.identity.current().validity().not_after.0 / 1000
    }

    /// Notifies when the certificate or the authorities change.
    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.identity.changes()
    }

    pub fn identity(&self) -> NodeIdentity {
        self.identity.current().identity()
    }

    /// Replaces the known nodes.
    pub fn set_members(&self, mut members: MemberList) {
        // A control plane without an endpoint table may have reported a newer state, and a list that seems older would
        // be rejected.
        members.complete_to = members.complete_to.max(self.known.current().complete_to);
        self.known.publish(members);
    }

    /// Writes the known nodes to disk for the next start. Blocks.
    pub fn save_members(&self) {
        self.write_members(&self.known.current());
    }

    /// Saves the known nodes without the index of a lost history, below which new nodes would count as removed. Blocks.
    pub fn rewind_members(&self) {
        self.write_members(&MemberList { complete_to: self.identity().node, keys: self.known.current().keys.clone() });
    }

    fn write_members(&self, members: &MemberList) {
        let path = self.directories.identity().join(MEMBERS_FILE);
        if let Err(error) = members.write(&path) {
            tracing::warn!(error = chain(&error), "cannot save the list of nodes");
        }
    }

    /// Connects to other nodes, each within `connect_max`.
    pub fn dialer(&self, connect_max: Duration) -> Dialer {
        Dialer { credentials: self.identity.clone(), members: self.known.clone(), clock: self.clock.clone(), connect_max }
    }

    /// Accepts newer authorities of the cluster.
    pub fn update_authorities(&self, authorities: &AuthorityList) {
        match self.identity.update_authorities(authorities, &self.directories.identity()) {
            Ok(true) => tracing::info!(authorities.version = authorities.version, "applied new cluster CAs"),
            Ok(false) => {}
            Err(error) => tracing::warn!(error = chain(&error), "cannot apply the cluster's CAs"),
        }
    }

    /// The transport to the control plane: through `servers`, or to that of this node when there are none.
    pub fn control_plane_transport(&self, servers: &[String], directories: &Directories) -> ControlPlaneTransport {
        if servers.is_empty() {
            return ControlPlaneTransport::Socket(ControlSocket::new(directories.control_socket()), Fallback::default());
        }
        let file = directories.identity().join(SERVERS_FILE);
        ControlPlaneTransport::Servers(Arc::new(Servers::new(self.dialer(CONTROL_WAIT_MAX / 2), servers.to_vec(), file)))
    }

    pub fn acceptor(&self) -> Acceptor {
        Acceptor::new(AcceptorConfig {
            credentials: self.identity.clone(),
            members: self.known.clone(),
            clock: self.clock.clone(),
            client_auth: ClientAuth::Required,
            handshake_max: HANDSHAKE_TIMEOUT,
        })
    }

    pub fn known(&self) -> SharedMemberList {
        self.known.clone()
    }
}

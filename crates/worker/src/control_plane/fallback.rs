//! The server that the worker of a server uses while the local control plane is down or behind. The worker then behaves like any
//! worker of that server: its routes stay current, and its instances keep running. `heartbeat.rs` chooses the server.

use std::{path::PathBuf, sync::Arc};

use api::peer::ServerAddress;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use transport::{Channel, Dialer, ExpectedPeer, NodeIdentity, Role};

use crate::control_plane::servers::Server;

/// Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Fallback(watch::Sender<Arc<Source>>);

/// Where requests go.
#[derive(Debug, Default)]
pub struct Source {
    /// `None` for the local control plane.
    pub remote: Option<Remote>,
    /// Ends the streams from this source.
    pub replaced: CancellationToken,
    /// The source does not answer, so its requests end too.
    pub lost: CancellationToken,
}

#[derive(Debug)]
pub struct Remote {
    server: Server,
    pub channel: Channel,
    pub pull_channel: Channel,
}

impl Fallback {
    pub fn source(&self) -> Arc<Source> {
        self.0.borrow().clone()
    }

    /// Moves all streams and requests to `server`.
    pub fn follow(&self, server: &Server, dialer: &Dialer) {
        if self.source().remote.as_ref().is_none_or(|current| current.server != *server) {
            tracing::warn!(server = server.address, "the local control plane is down or behind; following another server");
            let channel = || Channel::new(server.channel_config(dialer.clone()));
            self.replace(Some(Remote { server: server.clone(), channel: channel(), pull_channel: channel() })).lost.cancel();
        }
    }

    /// Returns to the local control plane.
    pub fn end(&self) {
        if self.source().remote.is_some() {
            tracing::info!("following the local control plane again");
            self.replace(None);
        }
    }

    fn replace(&self, remote: Option<Remote>) -> Arc<Source> {
        let old = self.0.send_replace(Arc::new(Source { remote, ..Source::default() }));
        old.replaced.cancel();
        old
    }
}

/// The other servers. They are saved, because the local control plane may never answer the next worker. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Peers {
    file: PathBuf,
    known: watch::Sender<Vec<Server>>,
}

impl Peers {
    /// Starts without servers if `file` is missing or invalid. Blocks.
    pub fn read(file: PathBuf, own: NodeIdentity) -> Self {
        let saved: Vec<ServerAddress> = std::fs::read(&file).ok().and_then(|text| serde_json::from_slice(&text).ok()).unwrap_or_default();
        let servers = saved.into_iter().map(|ServerAddress { node, peer }| Server {
            expected: ExpectedPeer::Node(NodeIdentity { cluster: own.cluster, node, role: Role::Server }),
            address: peer,
        });
        Self { file, known: watch::Sender::new(servers.collect()) }
    }

    pub fn listed(&self) -> Vec<Server> {
        self.known.borrow().clone()
    }

    pub fn update(&self, servers: Vec<Server>) {
        self.known.send_if_modified(|known| std::mem::replace(known, servers) != *known);
    }

    /// Saves each change, until the worker ends. Reports do not wait for the disk this way.
    pub fn save_changes(&self) -> impl Future<Output = ()> + use<> {
        let file = self.file.clone();
        let mut known = self.known.subscribe();
        async move {
            while known.changed().await.is_ok() {
                let saved: Vec<ServerAddress> = known.borrow_and_update().iter().filter_map(address_of).collect();
                let file = file.clone();
                let write = move || atomic_file::write(&file, &serde_json::to_vec(&saved)?);
                if let Ok(Err(error)) = tokio::task::spawn_blocking(write).await {
                    tracing::warn!(error = %error, "cannot save the addresses of the other servers");
                }
            }
        }
    }
}

fn address_of(server: &Server) -> Option<ServerAddress> {
    let ExpectedPeer::Node(identity) = server.expected else { return None };
    Some(ServerAddress { node: identity.node, peer: server.address.clone() })
}

//! The server from which the worker of a server reads its streams while the local control plane is down or behind. Routes and keys
//! stay current that way. Reports stay local, so the node becomes silent and loses its instances. `heartbeat.rs` chooses the server.

use std::sync::Arc;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use transport::{Channel, Dialer};

use crate::control_plane::servers::Server;

/// Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Fallback(watch::Sender<Arc<StreamSource>>);

#[derive(Debug, Default)]
pub struct StreamSource {
    /// `None` while the regular transport is used.
    pub fallback: Option<(Server, Channel)>,
    /// Ends the streams from this source.
    pub replaced: CancellationToken,
}

impl Fallback {
    pub fn source(&self) -> Arc<StreamSource> {
        self.0.borrow().clone()
    }

    /// Moves the streams to `server`.
    pub fn follow(&self, server: &Server, dialer: Dialer) {
        if self.source().fallback.as_ref().is_none_or(|(current, _)| current != server) {
            tracing::warn!(server = server.address, "the local control plane is down or behind; taking routes from another server");
            self.replace(Some((server.clone(), Channel::new(server.channel_config(dialer)))));
        }
    }

    /// Returns the streams to the local control plane.
    pub fn end(&self) {
        if self.source().fallback.is_some() {
            tracing::info!("following the local control plane again");
            self.replace(None);
        }
    }

    fn replace(&self, fallback: Option<(Server, Channel)>) {
        self.0.send_replace(Arc::new(StreamSource { fallback, replaced: CancellationToken::new() })).replaced.cancel();
    }
}

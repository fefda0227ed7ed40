//! How a worker runs under a control plane that has no endpoint table.

use api::node::ReportAnswer;
use tokio::sync::watch;
use transport::{KeyDigest, MemberList};

use crate::{
    assignment::endpoints::Endpoints,
    control_plane::servers::{Servers, identity_of},
};

/// Stops the wait for a first table. A known table stays in use. Returns whether `endpoints` has changed.
pub(crate) fn mark_unsupported(endpoints: &mut Endpoints) -> bool {
    let is_pending = matches!(endpoints, Endpoints::Pending);
    if is_pending {
        *endpoints = Endpoints::Unsupported;
    }
    is_pending
}

/// Takes the keys of the servers from `answer`, because there is no endpoint table with the keys of all nodes.
pub(crate) fn update_server_keys(endpoints: &watch::Receiver<Endpoints>, servers: &Servers, answer: &ReportAnswer) {
    if !matches!(*endpoints.borrow(), Endpoints::Unsupported) {
        return;
    }
    let own = servers.dialer.credentials.current().identity();
    let keys = answer.servers.iter().map(|server| (KeyDigest::from_bytes(server.key.0), identity_of(server, own)));
    let members = MemberList { complete_to: answer.complete_to, keys: keys.collect() };
    let known = servers.dialer.members.current();
    // A lagging server may still list removed ones.
    if members.complete_to < known.complete_to {
        return;
    }
    let news = known.keys != members.keys;
    if let Some(error) = news.then(|| members.write(&servers.files.members).err()).flatten() {
        tracing::warn!(error = %error, "cannot save the list of servers");
    }
    servers.dialer.members.publish(members);
}

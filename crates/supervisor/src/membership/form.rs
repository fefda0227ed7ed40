//! Forms a cluster with other nodes: `bootstrap::formation` decides, and this file provides the sockets and files of
//! the node. Reports to the service manager what the node waits for.

use std::{io, net::IpAddr, sync::Arc};

use bootstrap::formation::{
    ClusterFormation, FormationAction, FormationConfig, FormationError, FormationListeners, FormationWait, limits::JOIN_TOKEN_LIFETIME,
};
use bootstrap::founding::initial_join_token::InitialJoinToken;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;
use transport::{AuthorityDigest, FormationToken, SystemClock};

use crate::{
    addresses,
    membership::{
        enrollment::Enrollment,
        founder,
        join::{self, JoinParameters, OtherAuthority},
    },
    node::Node,
    options::FormOptions,
    start_error::StartError,
    systemd::extend_start_timeout,
};

/// Waits for the other nodes without a timeout, then founds the cluster or joins it.
///
/// # Errors
/// The token is invalid, this node can never form a cluster with the others, or a file cannot be written.
pub async fn form(node: &Node, options: &FormOptions) -> Result<Enrollment, StartError> {
    let token = options.token.as_deref().ok_or(FormationError::NoToken)?;
    let token: FormationToken = token.parse().map_err(FormationError::from)?;
    let config = FormationConfig {
        token,
        peers: options.peers.clone(),
        name: node.options.name.clone(),
        advertised: addresses::introduction(node, &addresses::outbound()).peer,
        data: node.directory.path.clone(),
        clock: Arc::new(SystemClock),
    };
    let mut waiting = ClusterFormation::start(config, copy_listeners(node)?)?;
    let _extension = AbortOnDropHandle::new(tokio::spawn(report_waiting(waiting.waits())));
    loop {
        match waiting.next_action().await? {
            FormationAction::Begin => waiting.bind_as_founder(founder::create_cluster(node, &sources(node, &waiting))?)?,
            FormationAction::Found(authority) => return found_cluster(node, options, &waiting, authority),
            FormationAction::Join(authority) => {
                let token = waiting.join_token(authority);
                let addresses = waiting.others();
                // The other nodes may query this one until it is a member.
                let joining = JoinParameters { addresses, token, replaces: None, other_authority: OtherAuthority::Retry };
                return join::join_cluster(node, &joining).await;
            }
        }
    }
}

/// Founds the cluster once all other nodes are bound to it, and admits each of them once.
fn found_cluster(
    node: &Node,
    options: &FormOptions,
    waiting: &ClusterFormation,
    authority: AuthorityDigest,
) -> Result<Enrollment, StartError> {
    let enrolled = founder::founder_enrollment(node, authority, &sources(node, waiting))?;
    let others = options.peers.all().len().saturating_sub(1);
    if others > 0 {
        let uses = u32::try_from(others).unwrap_or(u32::MAX);
        let data = &node.directory.path;
        let written = InitialJoinToken::of(&waiting.join_token(authority), uses, JOIN_TOKEN_LIFETIME).write(data);
        written.map_err(|source| StartError::File { attempt: "write", path: InitialJoinToken::path(data), source })?;
    }
    tracing::info!(cluster.id = %enrolled.cluster, servers = others + 1, "all other nodes are bound to it: this node creates the cluster");
    Ok(enrolled)
}

/// The addresses of a founder, best first: the others were reached from the first one.
fn sources(node: &Node, waiting: &ClusterFormation) -> Vec<IpAddr> {
    match waiting.source() {
        Some(source) => std::iter::once(source).chain(addresses::outbound()).collect(),
        None => addresses::of_founder(node),
    }
}

/// Copies of the control plane's sockets.
fn copy_listeners(node: &Node) -> Result<FormationListeners, StartError> {
    let copied = || {
        let missing = || io::Error::new(io::ErrorKind::NotFound, "this node has no control plane with a peer port");
        let sockets = node.sockets.control_plane.as_ref().ok_or_else(missing)?;
        Ok::<_, io::Error>(FormationListeners {
            peer: sockets.peer.as_ref().ok_or_else(missing)?.try_clone()?,
            api: sockets.api.try_clone()?,
            api_socket: sockets.api_socket.try_clone()?,
            metrics: node.sockets.metrics.as_ref().map(std::net::TcpListener::try_clone).transpose()?,
        })
    };
    copied().map_err(|source| FormationError::Listen(source).into())
}

/// Reports to the service manager what the node waits for.
async fn report_waiting(mut waits: watch::Receiver<Vec<FormationWait>>) {
    loop {
        let all: Vec<String> = waits.borrow_and_update().iter().map(ToString::to_string).collect();
        tokio::select! {
            changed = waits.changed() => if changed.is_err() { return },
            () = extend_start_timeout(all.join("; ")) => {}
        }
    }
}

//! A member that is told to join another cluster. It moves there only with `--replace`, and only if that cluster was
//! restored from a snapshot of its own: an old token in a unit file must not cost a node its state.

use std::sync::Arc;

use bootstrap::{formation::with_port, founding::cluster::identity_dir};
use model::problem::chain;
use transport::{AuthorityPin, Credentials, HANDSHAKE_TIMEOUT, JoinToken, Protocol, Role, SystemClock};

use crate::{
    membership::{
        enrollment::Enrollment,
        membership_files::{archive_state, reject_other_kind},
    },
    node::Node,
    options::JoinOptions,
    start_error::StartError,
};

const STAY_OR_BEGIN_ANEW: &str =
    "omit the token: this node is already a member of a cluster; to join another cluster, name an empty directory with   --data-dir DIR";

/// Ends the membership of a node whose `--join` has a token of another cluster; does nothing for any other node.
///
/// # Errors
/// The node may not move, the other cluster does not answer, or a file cannot be read or archived.
pub async fn leave_if_restored(node: &Node) -> Result<(), StartError> {
    let data = &node.directory.path;
    let (Some(join), Some(enrolled)) = (&node.options.join, Enrollment::read(data)?) else { return Ok(()) };
    let Some(token) = join.token.as_ref().and_then(|text| text.parse::<JoinToken>().ok()) else { return Ok(()) };
    let is_server = node.options.kind.has_control_plane();
    reject_other_kind(data, is_server)?;
    let role = if is_server { Role::Server } else { Role::Worker };
    if Credentials::read(&identity_dir(data, role)).map_err(StartError::identity)?.authorities().find(&token.authority).is_some() {
        return Ok(());
    }
    check_move(&enrolled, join, &token).await?;
    tracing::warn!(cluster.id = %enrolled.cluster, "this node leaves its cluster for one that was restored from it");
    archive_state(data)
}

async fn check_move(enrolled: &Enrollment, join: &JoinOptions, token: &JoinToken) -> Result<(), StartError> {
    let refused = |detail: &str, remedy: String| {
        let why = format!("this data directory belongs to cluster {}, and the token is for another cluster{detail}", enrolled.cluster);
        StartError::Join { address: join.address.clone(), why, remedy }
    };
    if join.replaces.is_none() {
        let restored = format!("if the other cluster was restored from a snapshot of this cluster, add   --replace {}", enrolled.name);
        return Err(refused("", format!("{STAY_OR_BEGIN_ANEW}; {restored}")));
    }
    let clock = Arc::new(SystemClock);
    let pin = AuthorityPin { authority: token.authority, clock, protocol: Protocol::Http1, connect_max: HANDSHAKE_TIMEOUT };
    match transport::dial_pinned(&with_port(&join.address), &pin).await {
        Ok(pinned) if pinned.authority.cluster().is_restored_from(enrolled.cluster) => Ok(()),
        Ok(_) => Err(refused(", which was not restored from it", STAY_OR_BEGIN_ANEW.to_owned())),
        Err(error) => {
            let remedy =
                "name a running server of the token's cluster with   --join HOST   or omit the token to stay in the current cluster";
            Err(refused(&format!(", which does not answer there: {}", chain(&error)), remedy.to_owned()))
        }
    }
}

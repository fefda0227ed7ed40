//! A member that is started with a join token of another cluster. It moves there only with `--replace`, and only if that
//! cluster was restored from a snapshot of its own: an old token in a unit file must not cost a node its state.

use std::sync::Arc;

use bootstrap::{formation::with_port, founding::membership_check::MembershipProblem};
use model::problem::chain;
use transport::{AuthorityPin, HANDSHAKE_TIMEOUT, JoinToken, Protocol, SystemClock};

use super::{enrollment::Enrollment, options::JoinOptions, start_error::StartError};

/// The remedy for a token of another cluster.
pub const NO_TOKEN: &str =
    "leave the token out: this node is already a member of a cluster; to join another one, name an empty directory with   --data-dir DIR";

/// Why the node may leave its cluster for that of `token`.
///
/// # Errors
/// It may not, or the other cluster does not answer.
pub async fn check_move(enrolled: &Enrollment, join: &JoinOptions, token: &JoinToken) -> Result<MembershipProblem, StartError> {
    let refused = |detail: &str, remedy: String| {
        let why = format!("this data directory belongs to cluster {}, and the token is for another{detail}", enrolled.cluster);
        StartError::Join { address: join.address.clone(), why, remedy }
    };
    if join.replaces.is_none() {
        let restored = format!("if the other one was restored from a snapshot of this one, add   --replace {}", enrolled.name);
        return Err(refused("", format!("{NO_TOKEN}; {restored}")));
    }
    let address = with_port(&join.address);
    let clock = Arc::new(SystemClock);
    let pin = AuthorityPin { authority: token.authority, clock, protocol: Protocol::Http1, connect_max: HANDSHAKE_TIMEOUT };
    match transport::dial_pinned(&address, &pin).await {
        Ok(pinned) if pinned.authority.cluster().is_restored_from(enrolled.cluster) => {
            Ok(MembershipProblem::ClusterRestored { by: address })
        }
        Ok(_) => Err(refused(", which was not restored from it", NO_TOKEN.to_owned())),
        Err(error) => {
            let remedy = "name a running server of the token's cluster with   --join HOST   or leave the token out to stay in this one";
            Err(refused(&format!(", which does not answer there: {}", chain(&error)), remedy.to_owned()))
        }
    }
}

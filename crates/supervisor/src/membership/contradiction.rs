//! Refuses options that ask for another cluster than the one of the data directory. Those with which the node was formed
//! or joined stay accepted, and so do `--join` and `--peers` as addresses of its other servers.

use bootstrap::founding::{cluster::identity_dir, server_history::ServerHistory};
use transport::{Credentials, FormationToken, JoinToken, Role};

use crate::{
    membership::enrollment::{Beginning, Enrollment},
    node::Node,
    start_error::StartError,
};

/// The remedy for a token of another cluster.
const NO_TOKEN: &str =
    "omit the token: this node is already a member of a cluster; to join another cluster, name an empty directory with   --data-dir DIR";

/// Checks the options of `node`, which is a member already.
///
/// # Errors
/// They name a cluster or a token that is not that of its data directory.
pub async fn reject(node: &Node, enrolled: &Enrollment) -> Result<(), StartError> {
    let data = &node.directory.path;
    let contradiction = |flags: &str, why: String| StartError::Contradiction { flags: flags.to_owned(), path: data.clone(), why };
    if has_own_join_token(node, enrolled)? && node.options.join.is_some() {
        return Ok(());
    }
    let formation_token = token(node).and_then(|text| text.parse::<FormationToken>().ok());
    if let (Some(Beginning::Formed { token }), Some(given)) = (&enrolled.beginning, formation_token)
        && given.id() != *token
    {
        return Err(contradiction("the token", format!("its cluster {} was formed with a different token", enrolled.cluster)));
    }
    let flags = match (&node.options.join, &node.options.form) {
        (Some(_), _) => "--join (SHOAL_JOIN)",
        (None, Some(form)) if form.peers.all().len() > 1 => "--expect and --peers (SHOAL_EXPECT, SHOAL_PEERS)",
        _ => return Ok(()),
    };
    let is_first = node.options.kind.has_control_plane() && enrolled.servers.is_empty() && enrolled.group.is_none();
    let may_be_alone = is_first && matches!(enrolled.beginning, None | Some(Beginning::Alone));
    if may_be_alone && is_alone(enrolled.beginning.is_some(), ServerHistory::read(data, enrolled.node).await) {
        return Err(contradiction(flags, format!("it created the cluster {} alone, and is its only server", enrolled.cluster)));
    }
    Ok(())
}

/// Whether a first server has always been alone. Without a record that it `founded_alone`, it may have formed its
/// cluster with servers that are gone.
fn is_alone(founded_alone: bool, history: ServerHistory) -> bool {
    match history {
        ServerHistory::Alone => true,
        ServerHistory::AloneNow => founded_alone,
        ServerHistory::Shared | ServerHistory::Unknown => false,
    }
}

/// The token of the options. A variable alone does not count: a node founds a cluster in spite of it.
fn token(node: &Node) -> Option<&str> {
    let options = &node.options;
    options.token.as_deref().filter(|_| options.join.is_some() || options.form.is_some() || options.token_file.is_some())
}

/// Whether the options have a join token of this cluster; one of another cluster is an error.
fn has_own_join_token(node: &Node, enrolled: &Enrollment) -> Result<bool, StartError> {
    let join = node.options.join.as_ref();
    let address = join.map(|join| join.address.clone()).unwrap_or_default();
    let refused = |why: String| StartError::Join { address: address.clone(), why, remedy: NO_TOKEN.to_owned() };
    let token = match token(node).map(str::parse::<JoinToken>) {
        Some(Ok(token)) => token,
        // A formation token stays in its file when `--join` gives a new address.
        Some(Err(error)) if join.is_some() && token(node).is_some_and(|text| text.parse::<FormationToken>().is_err()) => {
            return Err(refused(error.to_string()));
        }
        Some(Err(_)) | None => return Ok(false),
    };
    let role = if node.options.kind.has_control_plane() { Role::Server } else { Role::Worker };
    let credentials = Credentials::read(&identity_dir(&node.directory.path, role)).map_err(StartError::identity)?;
    match credentials.authorities().find(&token.authority) {
        Some(_) => Ok(true),
        None => Err(refused(format!("this data directory belongs to cluster {}, and the token is for another cluster", enrolled.cluster))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubt_refuses_no_server() {
        for (history, with_record, without) in [
            (ServerHistory::Alone, true, true),
            (ServerHistory::AloneNow, true, false),
            (ServerHistory::Shared, false, false),
            (ServerHistory::Unknown, false, false),
        ] {
            assert_eq!((is_alone(true, history), is_alone(false, history)), (with_record, without), "{history:?}");
        }
    }
}

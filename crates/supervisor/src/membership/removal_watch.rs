//! Detects while the node runs that it was removed, or that its Raft group was recovered without it: the node then
//! stops. Owns which server is asked and when; `bootstrap::founding::membership_check` judges
//! the answers. No answer means no change.

use std::{
    collections::BTreeSet,
    future::pending,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    path::Path,
};

use api::peer::ServerList;
use bootstrap::founding::{
    cluster::identity_dir,
    log_watermark::LogWatermark,
    membership_check::{self, MembershipProblem, Requester, RunningNode},
};
use tokio::time::sleep;
use transport::{Credentials, Role};

use crate::{
    limits::{BARRED_CHECK_EVERY, MEMBERSHIP_CHECK_EVERY, MEMBERSHIP_CHECK_PER_NODE, NODES_COUNTED_MAX, SERVER_LIST_BYTES_MAX},
    membership::enrollment::Enrollment,
    node::Node,
    openat,
};

/// The file in which a worker without a control plane saves the known servers, below the data directory.
const SERVER_LIST_FILE: &str = "worker/identity/servers.json";

/// Returns once the node is no member any more.
pub async fn wait_until_removed(node: &Node) -> MembershipProblem {
    tokio::select! {
        problem = wait_until_barred(&node.directory.path), if node.options.kind.has_control_plane() => problem,
        problem = wait_until_reported(node) => problem,
    }
}

/// Returns once the control plane has recorded that it must not continue.
async fn wait_until_barred(data: &Path) -> MembershipProblem {
    loop {
        sleep(BARRED_CHECK_EVERY).await;
        if let Ok(Some(LogWatermark { barred: Some(problem), .. })) = LogWatermark::read(data) {
            return problem.into();
        }
    }
}

/// Asks all known servers first, then one at a time.
async fn wait_until_reported(node: &Node) -> MembershipProblem {
    let part = node.options.kind;
    let own_server = match (part.has_control_plane(), node.sockets.peer_address()) {
        (true, None) => return pending().await,
        (true, Some(address)) => Some(local_address(address).to_string()),
        (false, _) => None,
    };
    let role = if part.has_control_plane() { Role::Server } else { Role::Worker };
    let mut credentials = None;
    for turn in 0_usize.. {
        // An operator may delete the directory of a removed node before the node notices the removal.
        credentials = Credentials::read(&identity_dir(&node.directory.path, role)).ok().or(credentials);
        if let Some(credentials) = &credentials
            && let Some(problem) = check_membership(node, node.enrollment(), (role, credentials), own_server.as_deref(), turn).await
        {
            return problem;
        }
        let nodes = membership_check::known_members(&node.directory.path, role).keys.len();
        sleep(MEMBERSHIP_CHECK_EVERY.max(MEMBERSHIP_CHECK_PER_NODE * nodes.min(NODES_COUNTED_MAX) as u32)).await;
    }
    pending().await
}

/// Why a starting worker is no member any more, if a known server reports that.
pub async fn removed_before_start(node: &Node, enrollment: &Enrollment) -> Option<MembershipProblem> {
    let credentials = Credentials::read(&identity_dir(&node.directory.path, Role::Worker)).ok()?;
    check_membership(node, enrollment, (Role::Worker, &credentials), None, 0).await
}

async fn check_membership(
    node: &Node,
    enrollment: &Enrollment,
    (role, credentials): (Role, &Credentials),
    own_server: Option<&str>,
    turn: usize,
) -> Option<MembershipProblem> {
    let data = &node.directory.path;
    let asking = Requester { node: enrollment.node, credentials, known: membership_check::known_members(data, role) };
    let running = match own_server {
        // A control plane knows its own group and index; without one there is nothing to compare.
        Some(address) => {
            let own = membership_check::query_server(address, &asking).await?;
            RunningNode { node: enrollment.node, group: Some(own.group.parse().ok()?), index: own.index }
        }
        None => RunningNode { node: enrollment.node, group: None, index: read_server_list(data).index },
    };
    let servers = known_servers(data, enrollment, node.options.join.as_ref().map(|join| join.address.as_str()));
    let asked = match turn {
        0 => &servers[..],
        turn => servers.get(turn % servers.len().max(1)).map_or(&[][..], std::slice::from_ref),
    };
    membership_check::check_running(&running, asked, &asking).await
}

/// The addresses of all other known servers.
pub fn known_servers(data: &Path, enrollment: &Enrollment, configured: Option<&str>) -> Vec<String> {
    let reached = LogWatermark::read(data).ok().flatten().unwrap_or_default();
    let known = read_server_list(data).servers.into_iter().chain(reached.servers).chain(enrollment.servers.iter().cloned());
    let known = known.filter(|server| server.node != enrollment.node).map(|server| server.peer);
    let known: BTreeSet<String> =
        known.chain(configured.map(bootstrap::formation::with_port)).filter(|address| !address.is_empty()).collect();
    known.into_iter().collect()
}

/// The servers that the worker has saved. The worker is untrusted.
fn read_server_list(data: &Path) -> ServerList {
    let text = openat::read_file(&data.join(SERVER_LIST_FILE), SERVER_LIST_BYTES_MAX);
    text.ok().and_then(|text| serde_json::from_slice(&text).ok()).unwrap_or_default()
}

/// The address on which a local process reaches a listener on `address`.
pub fn local_address(address: SocketAddr) -> SocketAddr {
    let ip = match address.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => IpAddr::V4(Ipv4Addr::LOCALHOST),
        IpAddr::V6(ip) if ip.is_unspecified() => IpAddr::V6(Ipv6Addr::LOCALHOST),
        ip => ip,
    };
    SocketAddr::new(ip, address.port())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use api::peer::ServerAddress;
    use model::id::NodeId;

    use super::*;
    use crate::membership::enrollment::EnrollmentOrigin;

    #[test]
    fn known_servers_exclude_this_node() {
        let directory = tempfile::tempdir().expect("a directory");
        let data = directory.path();
        let server = |node: u64, peer: &str| ServerAddress { node: NodeId(node), peer: peer.to_owned() };
        let enrollment = Enrollment {
            cluster: transport::ClusterId::from_bytes([1; 16]),
            group: None,
            node: NodeId(5),
            name: "a".to_owned(),
            servers: vec![server(1, "joined:1"), server(5, "own:1"), server(9, "")],
            source: None,
            worker_key: None,
            beginning: None,
            since: EnrollmentOrigin::Existing,
        };
        assert_eq!(known_servers(data, &enrollment, Some("configured")), ["configured:7071", "joined:1"]);
        fs::create_dir_all(data.join("worker/identity")).expect("made");
        let list = ServerList { index: 12, servers: vec![server(11, "heard:1"), server(1, "joined:1")] };
        fs::write(data.join(SERVER_LIST_FILE), serde_json::to_vec(&list).expect("JSON")).expect("written");
        assert_eq!(known_servers(data, &enrollment, None), ["heard:1", "joined:1"]);
        assert_eq!(read_server_list(data).index, 12);
        fs::remove_file(data.join(SERVER_LIST_FILE)).expect("removed");
        std::os::unix::fs::symlink("/etc/hostname", data.join(SERVER_LIST_FILE)).expect("a link");
        assert_eq!(read_server_list(data), ServerList::default(), "a link is not followed");
    }

    #[test]
    fn unspecified_address_is_dialed_on_loopback() {
        for (from, expected) in [("0.0.0.0:1", "127.0.0.1:1"), ("[::]:1", "[::1]:1"), ("10.0.0.1:1", "10.0.0.1:1")] {
            assert_eq!(local_address(from.parse().expect("an address")).to_string(), expected);
        }
    }
}

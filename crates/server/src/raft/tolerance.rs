//! The fault tolerance of the cluster, which is the tolerance of the weaker Raft group. Each group's leader knows only its own group.

use consensus::Leadership;
use control::membership::group_status::{GroupStatus, Tolerance};
use tokio::time::timeout;

use crate::{context::ServerContext, limits::STORAGE_TOLERANCE_QUERY_MAX, stores::member::StorageMember};

/// `POST` by a server. The answer is the result of [`of_storage_leader`].
pub(crate) const PATH: &str = "/peer/v1/storage/tolerance";

pub(crate) struct ClusterStatus {
    /// The members of the control plane, with the tolerance of both groups.
    pub(crate) group: GroupStatus,
    pub(crate) stores_lack_leader: bool,
}

/// Only the leader of the control plane reports a tolerance.
pub(crate) async fn cluster_status(context: &ServerContext) -> ClusterStatus {
    let mut group = context.membership.overview(&context.state());
    if group.leader != Some(context.replica.node) || !context.stores.member.is_established() {
        return ClusterStatus { group, stores_lack_leader: false };
    }
    let storage = timeout(STORAGE_TOLERANCE_QUERY_MAX, of_storage(context, &group)).await.ok().flatten();
    let stores_lack_leader = storage.is_none();
    group.tolerance = group.tolerance.weaker(storage.unwrap_or_default());
    ClusterStatus { group, stores_lack_leader }
}

/// `None` unless this server leads the storage group.
pub(crate) fn of_storage_leader(member: &StorageMember) -> Option<Tolerance> {
    let status = member.group_view(&member.consensus().ok()?).status(&member.replica.state(), || member.leaving());
    (status.leader == Some(member.replica.node)).then_some(status.tolerance)
}

/// `None` if the storage group has no leader.
async fn of_storage(context: &ServerContext, control: &GroupStatus) -> Option<Tolerance> {
    let member = &context.stores.member;
    let ask = async |id: u64| context.peers.post_json::<Option<Tolerance>>(id, PATH, &()).await.ok().flatten();
    if let Ok(log) = member.consensus() {
        match member.group_view(&log).contacted_leadership() {
            Leadership::Leading { .. } => return of_storage_leader(member),
            Leadership::Following { leader, .. } => return ask(leader.id).await,
            Leadership::Unknown => {}
        }
    }
    // The group may work without this server.
    for other in control.members.iter().filter(|other| !other.leader && !control.tolerance.unavailable.contains(&other.id)) {
        if let Some(tolerance) = ask(other.id.0).await {
            return Some(tolerance);
        }
    }
    None
}

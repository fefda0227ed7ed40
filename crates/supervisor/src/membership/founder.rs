//! The first server of a cluster: creates the files of a new cluster, or continues one that was restored from a
//! snapshot.

use std::net::IpAddr;

use bootstrap::founding::{
    cluster::{self, NewCluster, identity_dir},
    recovery::Recovery,
};
use transport::{AuthorityDigest, Clock as _, Credentials, Role, SystemClock};

use crate::{
    addresses::{self, introduction},
    membership::{
        enrollment::{Enrollment, EnrollmentOrigin},
        membership_files::{chown_worker_identity, reject_bound, worker_key_digest},
    },
    node::Node,
    start_error::StartError,
    unfinished,
};

/// Founds a cluster with one node.
pub fn found_cluster(node: &Node) -> Result<Enrollment, StartError> {
    reject_bound(&node.directory.path)?;
    let sources = addresses::of_founder(node);
    let authority = create_cluster(node, &sources)?;
    founder_enrollment(node, authority, &sources)
}

/// Creates the files of a new cluster, whose first node has the addresses `sources`; returns the digest of its
/// authority.
pub fn create_cluster(node: &Node, sources: &[IpAddr]) -> Result<AuthorityDigest, StartError> {
    let data = &node.directory.path;
    unfinished::reject_cluster_data(data)?;
    cluster::create_cluster(data, &introduction(node, sources), node.options.kind.has_worker(), SystemClock.now())
        .map_err(StartError::identity)?;
    chown_worker_identity(node, Role::Worker)?;
    let credentials = Credentials::read(&identity_dir(data, Role::Server)).map_err(StartError::identity)?;
    Ok(credentials.authority().digest())
}

/// The membership of the first server, from what [`create_cluster`] wrote under `authority`.
pub fn founder_enrollment(node: &Node, authority: AuthorityDigest, sources: &[IpAddr]) -> Result<Enrollment, StartError> {
    let read = |role| Credentials::read(&identity_dir(&node.directory.path, role)).map_err(StartError::identity);
    let server = read(Role::Server)?;
    if server.authority().digest() != authority {
        return Err(StartError::Identity {
            why: format!("it does not belong to the cluster with the CA {authority}, which this node created"),
            remedy: "the directory was changed since this node last ran: use an empty directory with   --data-dir DIR",
        });
    }
    let worker_key = if node.options.kind.has_worker() { worker_key_digest(Role::Worker, read(Role::Worker)?.key()) } else { None };
    Ok(Enrollment {
        cluster: server.identity().cluster,
        group: None,
        node: server::FOUNDER,
        name: node.options.name.clone(),
        servers: Vec::new(),
        source: addresses::saved_by_founder(sources),
        worker_key,
        beginning: None,
        since: EnrollmentOrigin::Founded,
    })
}

/// The only server of a cluster that was restored into its directory.
pub fn resume_recovery(node: &Node, recovery: &Recovery) -> Result<Enrollment, StartError> {
    if let Some(join) = &node.options.join {
        return Err(StartError::Join {
            address: join.address.clone(),
            why: "this data directory has a restored snapshot, which starts a new cluster".to_owned(),
            remedy: "start it without --join, --token-file and --replace; the other machines join this server".to_owned(),
        });
    }
    let data = &node.directory.path;
    let sources = addresses::of_founder(node);
    let begun = cluster::certify_restored(data, recovery, &introduction(node, &sources), node.options.kind.has_worker(), SystemClock.now());
    let NewCluster { cluster, worker_key } = begun.map_err(StartError::identity)?;
    chown_worker_identity(node, Role::Worker)?;
    let group = Some(recovery.group);
    let name = node.options.name.clone();
    let source = addresses::saved_by_founder(&sources);
    Ok(Enrollment {
        cluster,
        group,
        node: recovery.node,
        name,
        servers: Vec::new(),
        source,
        worker_key,
        beginning: None,
        since: EnrollmentOrigin::Joined,
    })
}

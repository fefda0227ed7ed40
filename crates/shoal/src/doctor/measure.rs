//! Probes the local disk, the system limits and the servers. Leaves no files behind.

use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use api::{
    client::{Client, Server},
    v1::ClusterView,
};
use bootstrap::founding::latency_check::{measure_disk_writes, measure_round_trip};
use cli::{context::resolve::ResolvedCluster, discovery::io_reason, output::age, session::error_chain};
use rustix::process::{Resource, getrlimit};
use supervisor::LandlockSupport;

use super::checks::{Disk, Layout, ServerProbe, ServerResponse, SystemProbe};

/// The number of sandboxes that the supervisor plans for a full-size worker.
const FULL_WORKER_SLOTS: u32 = 1_000;

/// Measures in `directory`, or in the nearest parent that exists.
pub fn disk(directory: &Path) -> Disk {
    let directory = nearest_existing(directory);
    let free = rustix::fs::statvfs(&directory).map(|found| found.f_bavail.saturating_mul(found.f_frsize));
    let writes = measure_disk_writes(&directory).map_err(Arc::new);
    Disk { writes, free: free.map_err(|error| error.to_string()), directory }
}

/// How the node in `directory` runs its components, or would.
pub fn layout(directory: &Path) -> Layout {
    let code = nearest_existing(&directory.join("code"));
    let mount = as_node_sees(directory, &code).and_then(|path| rustix::fs::statvfs(path).ok()).or_else(|| rustix::fs::statvfs(&code).ok());
    let owner = |name| fs::metadata(directory.join(name)).ok().map(|found| found.uid());
    Layout {
        is_noexec: mount.is_some_and(|found| found.f_flag.contains(rustix::fs::StatVfsMountFlags::NOEXEC)),
        users: owner("control").zip(owner("worker")),
    }
}

/// `path` under the mounts of the node that has locked `directory`: a service has its own.
fn as_node_sees(directory: &Path, path: &Path) -> Option<PathBuf> {
    let supervisor: u32 = fs::read_to_string(directory.join("lock")).ok()?.trim().parse().ok()?;
    Some(format!("/proc/{supervisor}/root{}", path.canonicalize().ok()?.display()).into())
}

fn nearest_existing(directory: &Path) -> PathBuf {
    let absolute = std::path::absolute(directory).unwrap_or_else(|_| directory.to_owned());
    absolute.ancestors().find(|path| path.is_dir()).unwrap_or(Path::new("/")).to_owned()
}

pub fn system() -> SystemProbe {
    let maps = fs::read_to_string("/proc/sys/vm/max_map_count").ok().and_then(|text| text.trim().parse().ok());
    let settings = runtime::Settings { slots: FULL_WORKER_SLOTS, ..runtime::Settings::for_this_machine() };
    SystemProbe {
        // The supervisor raises the soft limit to the hard limit.
        files: getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX),
        maps: maps.unwrap_or(u64::MAX),
        required: settings.system_requirements(),
        file_rules: LandlockSupport::of_this_kernel(),
    }
}

/// Probes every named server. Of guessed addresses, only those that answer are reported.
pub async fn servers(resolved: &ResolvedCluster, guessed: bool) -> Vec<ServerProbe> {
    let mut found = Vec::new();
    for server in &resolved.addresses {
        let answer = probe_server(resolved, server).await;
        if answer.is_ok() || !guessed {
            found.push(ServerProbe { address: server.to_string(), answer });
        }
    }
    found
}

async fn probe_server(resolved: &ResolvedCluster, server: &Server) -> Result<ServerResponse, String> {
    let before = Instant::now();
    let (version, date) = client(resolved, server).version_and_date().await.map_err(|error| error_chain(&error))?;
    let took = before.elapsed();
    let here = age::now();
    // The header has whole seconds; half a second is the expected remainder.
    let ahead =
        |date: api::time::Time| i64::try_from(date.millis() + 500).ok().zip(i64::try_from(here.0).ok()).map(|(there, here)| there - here);
    Ok(ServerResponse { took, ahead_ms: date.and_then(ahead), version: version.version })
}

/// The cluster as the first server reports it that answers, and whether a leader confirmed it. None when no server
/// answers or access is denied.
pub async fn cluster(resolved: &ResolvedCluster) -> Option<(ClusterView, bool)> {
    for server in &resolved.addresses {
        let stale = Arc::new(AtomicBool::new(false));
        let noted = stale.clone();
        let client = client(resolved, server).allow_stale(move |_| noted.store(true, Ordering::Relaxed));
        if let Ok(cluster) = client.cluster().await {
            return Some((cluster, !stale.load(Ordering::Relaxed)));
        }
    }
    None
}

/// Empty when no server answers or access is denied.
pub async fn nodes(resolved: &ResolvedCluster) -> Vec<api::v1::NodeView> {
    for server in &resolved.addresses {
        if let Ok(nodes) = client(resolved, server).allow_stale(|_| {}).nodes().await {
            return nodes.items;
        }
    }
    Vec::new()
}

/// Empty when no server answers or the caller is not an admin.
pub async fn findings(resolved: &ResolvedCluster) -> Vec<api::v1::Finding> {
    for server in &resolved.addresses {
        if let Ok(findings) = client(resolved, server).allow_stale(|_| {}).findings().await {
            return findings.items;
        }
    }
    Vec::new()
}

/// `None` when no server responds, or the caller is not an admin.
pub async fn key_status(resolved: &ResolvedCluster) -> Option<api::key_export::KeyStatus> {
    for server in &resolved.addresses {
        if let Ok(status) = client(resolved, server).key_status().await {
            return Some(status);
        }
    }
    None
}

/// `None` unless `directory` is that of a node without a control plane.
pub async fn worker(directory: &Path) -> Option<Result<api::mesh::WorkerStatus, String>> {
    // A worker deletes the assignment of a lost history.
    let has_worked = ["worker/assignment.json", "worker/identity/servers.json"].iter().any(|file| directory.join(file).exists());
    if !has_worked || directory.join("control/cluster.key").exists() {
        return None;
    }
    Some(Client::new(Server::Socket(directory.join("worker/mesh.sock"))).worker_status().await.map_err(|error| error_chain(&error)))
}

fn client(resolved: &ResolvedCluster, server: &Server) -> Client {
    let client = Client::new(server.clone());
    match &resolved.token {
        Some(token) => client.with_token(token.clone()),
        None => client,
    }
}

pub async fn members(cluster: &ClusterView) -> Vec<(String, Result<Duration, String>)> {
    let mut found = Vec::new();
    for member in &cluster.members {
        found.push((member.name.clone(), measure_round_trip(&member.address).await.map_err(|error| io_reason(&error))));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_probe_leaves_no_files() {
        let directory = tempfile::tempdir().expect("a directory");
        let found = disk(&directory.path().join("not/yet/there"));
        assert_eq!(found.directory, directory.path());
        assert!(found.writes.is_ok_and(|writes| writes.count > 0) && found.free.is_ok_and(|free| free > 0));
        assert_eq!(fs::read_dir(directory.path()).expect("readable").count(), 0);
    }
}

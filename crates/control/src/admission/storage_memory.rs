//! Refuses Stores, Queues and Volumes that exceed the limit of the Cluster or the memory of the smallest server.

use model::{Code, limits::STORAGE_BYTES_DEFAULT, problem::Problem, quantity::Bytes};
use scheduler::capacity::storage_memory;
use state::{State, command::Change};

const LOWER: &str = "lower `maxBytes` (a topic reserves it twice, to keep failed messages)";

/// E0405 with the index of a document, if `changes` lead from `before` to an `after` that books more memory than before, and more than
/// the Cluster allows or a server has. What is booked already stays accepted.
pub(super) fn problem<'a>(
    before: &State,
    after: &State,
    mut changes: impl Iterator<Item = (usize, &'a Change)> + Clone,
) -> Option<(usize, Problem)> {
    let cluster = changes.clone().find(|(_, change)| matches!(change, Change::PutCluster(_) | Change::PutClusterWithLogins(..)));
    if let Some(found) = cluster.and_then(|(document, _)| Some((document, setting_problem(before, after)?))) {
        return Some(found);
    }
    let (document, (object, path)) = changes.find_map(|(document, change)| Some((document, growing(before, change)?)))?;
    let booked = Bytes(storage_memory(after));
    if booked.0 <= storage_memory(before) {
        return None;
    }
    let total = format!("with {object}, all buckets, topics and Volumes reserve {booked}");
    let allowed = after.cluster_spec().storage_max_bytes();
    let problem = if booked > allowed {
        let help = format!("{LOWER}, keep the data in PostgreSQL with `provider`, or raise `storage.maxBytes` of the Cluster");
        Problem::new(Code::E0405, format!("{total}, and the cluster allows at most {allowed}")).help(help)
    } else {
        server_problem(after, booked, &total)?
    };
    Some((document, problem.at(path)))
}

/// A changed `storage.maxBytes` must cover what is booked, and a raised one must fit into every server.
fn setting_problem(before: &State, after: &State) -> Option<Problem> {
    let [old, new] = [before, after].map(|state| state.cluster_spec().storage_max_bytes());
    let booked = Bytes(storage_memory(after));
    let problem = if new < old && new < booked {
        let message = format!("`storage.maxBytes` would be {new}, and all buckets, topics and Volumes reserve {booked}");
        Problem::new(Code::E0405, message).help(format!("set at least {booked}, or lower their `maxBytes` first"))
    } else {
        server_problem(after, new, &format!("`storage.maxBytes` is {new}")).filter(|_| new > old && new > STORAGE_BYTES_DEFAULT)?
    };
    Some(problem.at("spec.storage.maxBytes"))
}

/// E0405 if the smallest server cannot hold `bytes`, which `subject` describes.
fn server_problem(state: &State, bytes: Bytes, subject: &str) -> Option<Problem> {
    let servers = || state.nodes().filter(|node| node.is_server());
    let smallest = servers().filter(|node| node.memory_bytes > 0).min_by_key(|node| node.memory_bytes)?;
    let has_peers = servers().count() > 1;
    let limit = Bytes((smallest.memory_bytes / if has_peers { 2 } else { 1 }) >> 20 << 20);
    let message = format!("{subject}, and the memory of the server `{}` holds at most {limit}", smallest.name);
    let twice = if has_peers { ", and twice while it catches up from a snapshot" } else { "" };
    let help = format!("{LOWER}, or give the servers more memory: each holds all the data{twice}");
    (bytes > limit).then(|| Problem::new(Code::E0405, message).help(help))
}

/// The object and the field, if `change` raises the `maxBytes` of a Store, a Queue or a Volume.
fn growing(before: &State, change: &Change) -> Option<(String, &'static str)> {
    match change {
        Change::PutStore(put) => {
            let known = before.store(&put.id).map_or(0, |store| sum(store.booked()));
            (sum(put.buckets.values().map(|bucket| bucket.max_bytes)) > known).then(|| (format!("Store `{}`", put.id), "spec.buckets"))
        }
        Change::PutQueue(put) => {
            let known = before.queue(&put.id).map_or(0, |queue| sum(queue.booked()));
            (sum(put.topics.values().map(|topic| topic.max_bytes)) > known).then(|| (format!("Queue `{}`", put.id), "spec.topics"))
        }
        Change::PutVolume(put) => {
            let known = before.volume(&put.id).map_or(0, state::VolumeRecord::booked);
            (put.provider.is_none() && put.max_bytes > known).then(|| (format!("Volume `{}`", put.id), "spec.maxBytes"))
        }
        _ => None,
    }
}

fn sum(sizes: impl Iterator<Item = u64>) -> u64 {
    sizes.fold(0, u64::saturating_add)
}

//! Refuses Stores and Queues that do not fit into the memory of the smallest server.

use model::{Code, problem::Problem, quantity::Bytes};
use scheduler::capacity::storage_memory;
use state::{State, command::Change};

/// E0405 with the index of a document that grows, if `changes` lead from `before` to an `after` that books more memory
/// than before, and more than a server has. What is booked already stays accepted.
pub(super) fn problem<'a>(
    before: &State,
    after: &State,
    mut changes: impl Iterator<Item = (usize, &'a Change)>,
) -> Option<(usize, Problem)> {
    let (document, (object, path)) = changes.find_map(|(document, change)| Some((document, growing(before, change)?)))?;
    let booked = storage_memory(after);
    let servers = || after.nodes().filter(|node| node.is_server());
    // Version 0.1 reports no memory for a server without a worker.
    let smallest = servers().filter(|node| node.memory_bytes > 0).min_by_key(|node| node.memory_bytes)?;
    let has_peers = servers().count() > 1;
    let limit = (smallest.memory_bytes / if has_peers { 2 } else { 1 }) >> 20 << 20;
    if booked <= limit || booked <= storage_memory(before) {
        return None;
    }
    let message = format!(
        "with {object}, all buckets and topics have {} in `maxBytes`, and the memory of the server `{}` holds at most {}",
        Bytes(booked),
        smallest.name,
        Bytes(limit)
    );
    let twice = if has_peers { ", and twice while it catches up from a snapshot" } else { "" };
    let help = format!("lower `maxBytes`, or give the servers more memory: each holds all the data{twice}");
    Some((document, Problem::new(Code::E0405, message).at(path).help(help)))
}

/// The object and the field, if `change` raises the `maxBytes` of a Store or a Queue.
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
        _ => None,
    }
}

fn sum(sizes: impl Iterator<Item = u64>) -> u64 {
    sizes.fold(0, u64::saturating_add)
}

//! Carries the broadcasts of this node's guests to the WebSockets of every node: in order, in batches, and at most once. A node that
//! is slow makes the sender wait; one that does not answer delays no other.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
};

use antidote::Mutex;
use gateway::{Broadcast, encode_broadcasts};
use model::{id::NodeId, problem::chain};
use prometheus_client::{metrics::counter::Counter, registry::Registry};
use runtime::BroadcastError;

use crate::{
    limits::{BROADCAST_BATCH_BYTES, BROADCASTS_UNSENT_BYTES_MAX},
    mesh::client::MeshClient,
};

/// Cheap to clone.
#[derive(Clone)]
pub struct Broadcaster {
    gateway: gateway::Handle,
    mesh_client: MeshClient,
    /// Of the nodes that a task is sending to.
    queues: Arc<Mutex<HashMap<NodeId, Queue>>>,
    lost: Counter,
}

#[derive(Default)]
struct Queue {
    broadcasts: VecDeque<Arc<Broadcast>>,
    bytes: usize,
    /// The last batch did not arrive.
    is_unreachable: bool,
}

impl Queue {
    fn has_room(&self, bytes: usize) -> bool {
        self.bytes + bytes <= BROADCASTS_UNSENT_BYTES_MAX
    }

    /// Whether its node would take a broadcast of `bytes` later.
    fn pushes_back(&self, bytes: usize) -> bool {
        !self.has_room(bytes) && !self.is_unreachable
    }
}

impl Broadcaster {
    pub fn new(gateway: gateway::Handle, mesh_client: MeshClient, registry: &mut Registry) -> Self {
        let lost = Counter::default();
        registry.register("worker_broadcasts_lost", "Broadcasts that may not have reached another node", lost.clone());
        Self { gateway, mesh_client, queues: Arc::default(), lost }
    }

    /// Delivers `broadcast` here, and queues it for all other nodes; or for none, if one that answers has no room.
    pub fn send(&self, broadcast: Broadcast) -> Result<(), BroadcastError> {
        // Locked first, so that all nodes get the broadcasts of this one in the same order.
        let mut queues = self.queues.lock();
        if queues.values().any(|queue| queue.pushes_back(size(&broadcast))) {
            return Err(BroadcastError::Backpressure);
        }
        self.gateway.broadcast(&broadcast);
        let broadcast = Arc::new(broadcast);
        for node in self.mesh_client.nodes() {
            let queue = queues.entry(node).or_insert_with(|| {
                tokio::spawn(self.clone().send_queued(node));
                Queue::default()
            });
            if !queue.has_room(size(&broadcast)) {
                self.lost.inc();
                continue;
            }
            queue.bytes += size(&broadcast);
            queue.broadcasts.push_back(broadcast.clone());
        }
        Ok(())
    }

    /// Ends with the queue of `node`, once that is empty.
    async fn send_queued(self, node: NodeId) {
        while let Some(batch) = self.next_batch(node) {
            let sent = self.mesh_client.broadcast(node, encode_broadcasts(batch.iter().map(Arc::as_ref)).into()).await;
            self.queues.lock().entry(node).and_modify(|queue| queue.is_unreachable = sent.is_err());
            if let Err(error) = sent {
                tracing::debug!(node.id = %node, error = %chain(&error), "cannot send broadcasts");
                self.lost.inc_by(batch.len() as u64);
            }
        }
    }

    fn next_batch(&self, node: NodeId) -> Option<Vec<Arc<Broadcast>>> {
        let mut queues = self.queues.lock();
        let queue = queues.get_mut(&node)?;
        let (mut batch, before) = (Vec::new(), queue.bytes);
        while let Some(broadcast) = queue.broadcasts.pop_front_if(|_| before - queue.bytes < BROADCAST_BATCH_BYTES) {
            queue.bytes -= size(&broadcast);
            batch.push(broadcast);
        }
        if batch.is_empty() {
            queues.remove(&node);
        }
        Some(batch).filter(|batch| !batch.is_empty())
    }
}

fn size(broadcast: &Broadcast) -> usize {
    broadcast.payload.queued_bytes() + broadcast.channel.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_full_queue_of_a_node_that_answers_refuses_a_broadcast() {
        for (room, is_unreachable, expected) in [(10, false, false), (9, false, true), (9, true, false)] {
            let queue = Queue { bytes: BROADCASTS_UNSENT_BYTES_MAX - room, is_unreachable, ..Queue::default() };
            assert_eq!(queue.pushes_back(10), expected, "{room} {is_unreachable}");
        }
    }
}

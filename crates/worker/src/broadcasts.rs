//! Carries the broadcasts of this node's guests to the WebSockets of every node: in order, in batches, and at most once. A node that
//! does not answer delays no other.

use std::{
    collections::{HashMap, VecDeque},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use gateway::{Broadcast, encode_broadcasts};
use model::{id::NodeId, problem::chain};
use prometheus_client::{metrics::counter::Counter, registry::Registry};

use crate::{
    limits::{BROADCAST_BATCH_BYTES, BROADCASTS_UNSENT_BYTES_MAX},
    mesh_client::MeshClient,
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
}

impl Broadcaster {
    pub fn new(gateway: gateway::Handle, mesh_client: MeshClient, registry: &mut Registry) -> Self {
        let lost = Counter::default();
        registry.register("worker_broadcasts_lost", "Broadcasts that may not have reached another node", lost.clone());
        Self { gateway, mesh_client, queues: Arc::default(), lost }
    }

    /// Delivers `broadcast` here, and queues it for all other nodes.
    pub fn send(&self, broadcast: Broadcast) {
        // Locked first, so that all nodes get the broadcasts of this one in the same order.
        let mut queues = self.queues();
        self.gateway.broadcast(&broadcast);
        let broadcast = Arc::new(broadcast);
        for node in self.mesh_client.nodes() {
            let queue = queues.entry(node).or_insert_with(|| {
                tokio::spawn(self.clone().send_queued(node));
                Queue::default()
            });
            if queue.bytes + size(&broadcast) > BROADCASTS_UNSENT_BYTES_MAX {
                self.lost.inc();
                continue;
            }
            queue.bytes += size(&broadcast);
            queue.broadcasts.push_back(broadcast.clone());
        }
    }

    /// Ends with the queue of `node`, once that is empty.
    async fn send_queued(self, node: NodeId) {
        while let Some(batch) = self.next_batch(node) {
            if let Err(error) = self.mesh_client.broadcast(node, encode_broadcasts(batch.iter().map(Arc::as_ref)).into()).await {
                tracing::debug!(node.id = %node, error = %chain(&error), "cannot send broadcasts");
                self.lost.inc_by(batch.len() as u64);
            }
        }
    }

    fn next_batch(&self, node: NodeId) -> Option<Vec<Arc<Broadcast>>> {
        let mut queues = self.queues();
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

    fn queues(&self) -> MutexGuard<'_, HashMap<NodeId, Queue>> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn size(broadcast: &Broadcast) -> usize {
    broadcast.payload.queued_bytes() + broadcast.channel.len()
}

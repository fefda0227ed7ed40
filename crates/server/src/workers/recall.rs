//! Tells workers that do not report where the leader listens: every server that they know may have a new address.

use std::sync::Arc;

use api::peer::ServerAddress;
use futures_util::{StreamExt, stream};
use tokio::time::sleep;

use crate::{
    context::ServerContext,
    leading::while_leading,
    limits::{RECALL_EVERY, RECALLS_AT_ONCE},
    workers::worker_client::WorkerNode,
};

/// Runs until the process stops.
pub(crate) async fn run(context: Arc<ServerContext>) {
    while_leading(&context.replica, || lead(&context)).await;
}

async fn lead(context: &ServerContext) {
    loop {
        sleep(RECALL_EVERY).await;
        let Some((own, missing)) = missing_workers(context) else { continue };
        let own = &own;
        let recall = |worker: WorkerNode| async move {
            // Most of them are down.
            let _ = context.worker_client.recall(&worker, own).await;
        };
        stream::iter(missing).for_each_concurrent(RECALLS_AT_ONCE, recall).await;
    }
}

/// The address of this server, and the nodes without a control plane that do not report.
fn missing_workers(context: &ServerContext) -> Option<(ServerAddress, Vec<WorkerNode>)> {
    let state = context.state();
    let own = state.node(context.settings.node_id).filter(|own| !own.addresses.peer.is_empty())?;
    let absent = context.live.absent_nodes().into_iter().filter_map(|id| state.node(id));
    let missing = absent.filter(|node| !node.is_server()).map(|node| WorkerNode { id: node.id, name: node.name.clone() }).collect();
    Some((ServerAddress { node: own.id, peer: own.addresses.peer.clone() }, missing))
}

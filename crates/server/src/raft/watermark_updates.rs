//! Keeps the watermark file up to date with both Raft groups.

use std::sync::Arc;

use bootstrap::founding::{log_watermark::LogWatermark, node_facts::server_addresses};
use tokio::time::{Instant, sleep};

use crate::{
    context::ServerContext,
    limits::{WATERMARK_CHECK_EVERY, WATERMARK_WRITE_PAUSE},
};

/// Takes over the current records of both groups. The record of a closed storage log stays.
pub(crate) fn refresh(context: &ServerContext) -> LogWatermark {
    let own = context.replica.node;
    let mut latest = context.watermark.latest.lock();
    latest.set_control(own, context.replica.consensus.acknowledgments());
    if let (Ok(log), Some(group)) = (context.stores.member.consensus(), context.replica.consensus.state().0.storage_group()) {
        latest.set_storage(own, group.generation, log.acknowledgments());
    }
    latest.clone()
}

fn refresh_addresses(context: &ServerContext) {
    let (own, others): (Vec<_>, _) = server_addresses(&context.state()).into_iter().partition(|server| server.node == context.replica.node);
    let mut latest = context.watermark.latest.lock();
    latest.address = own.into_iter().next().map(|server| server.peer);
    latest.servers = others;
}

/// Saves changes until the process stops. Changed servers and the first change after a quiet period are saved at once.
pub(crate) async fn run(context: Arc<ServerContext>) {
    let mut applied = context.replica.consensus.applied_index();
    applied.mark_changed();
    let mut saved = None;
    let mut servers = Vec::new();
    let mut next_write = Instant::now();
    loop {
        if applied.borrow_and_update().has_changed() {
            refresh_addresses(&context);
        }
        let latest = refresh(&context);
        if saved.as_ref() != Some(&latest) && (Instant::now() >= next_write || latest.servers != servers) {
            servers.clone_from(&latest.servers);
            saved = context.watermark.save().await.then_some(latest);
            next_write = Instant::now() + WATERMARK_WRITE_PAUSE;
        }
        if context.replica.stop.run_until_cancelled(sleep(WATERMARK_CHECK_EVERY)).await.is_none() {
            return;
        }
    }
}

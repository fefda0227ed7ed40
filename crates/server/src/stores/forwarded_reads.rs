//! A follower that cannot bring its copy up to date, as with a stalled disk, lets the leader answer its reads.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use api::limits::STORE_WATCH_ATTEMPT_MAX;
use consensus::Health;
use control::admission::store_access::StoreCaller;
use model::{id::NodeId, store::Access};
use storage::{
    StoreError,
    wire::{Read, ReadAnswer, ReadBatch, ReadResult},
};
use tokio::time::timeout;

use super::service::StoreService;
use crate::peers::Lane;

/// `POST` the calling worker, if any, and its [`ReadBatch`] to the leader, by a server.
pub(crate) const PATH: &str = "/peer/v1/storage/read";

/// Together with the failed read barrier, this fits into one attempt of the client, which then gets the cause instead of a timeout.
const LEADER_WAIT_MAX: Duration = Duration::from_millis(800);

impl StoreService {
    pub(crate) async fn read(&self, caller: StoreCaller, batch: &ReadBatch) -> ReadAnswer {
        let cannot_write = self.member.consensus().is_ok_and(|log| matches!(*log.health().borrow(), Health::Refusing { .. }));
        if cannot_write && let Some(results) = self.ask_leader(caller, batch).await {
            return Ok(results);
        }
        let resources = self.resolve(caller, &batch.requests, Access::Read).await?;
        let is_behind = AtomicBool::new(false);
        let log = async { self.member.current().await.inspect_err(|_| is_behind.store(true, Ordering::Relaxed)) };
        match self.answer_reads(batch, resources, log).await {
            Err(error) if is_behind.load(Ordering::Relaxed) && !cannot_write => self.ask_leader(caller, batch).await.ok_or(error),
            answer => answer,
        }
    }

    /// Answers a forwarded read, and never forwards it again.
    pub(crate) async fn read_as_leader(&self, worker: Option<NodeId>, batch: &ReadBatch) -> ReadAnswer {
        let resources = self.resolve(worker.map_or(StoreCaller::Api, StoreCaller::Worker), &batch.requests, Access::Read).await?;
        self.answer_reads(batch, resources, self.member.current()).await
    }

    async fn ask_leader(&self, caller: StoreCaller, batch: &ReadBatch) -> Option<Vec<Result<ReadResult, StoreError>>> {
        let leader = self.member.leader(&self.member.consensus().ok()?).filter(|leader| *leader != self.member.replica.node.0)?;
        let worker = match caller {
            StoreCaller::Worker(node) => Some(node),
            StoreCaller::Api => None,
        };
        let is_watch = batch.requests.iter().any(|(_, read)| matches!(read, Read::List { wait_ms: 1.., .. }));
        let (lane, wait) = if is_watch { (Lane::Pulls, STORE_WATCH_ATTEMPT_MAX) } else { (Lane::StoreWrites, Duration::ZERO) };
        timeout(LEADER_WAIT_MAX + wait, self.forward(leader, (lane, PATH), &(worker, batch))).await.ok()?.ok()
    }
}

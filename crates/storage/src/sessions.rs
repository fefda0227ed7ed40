//! The last batch of each client with its outcomes, so that a batch that is sent again is applied once.

use std::sync::Arc;

use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};

use crate::{
    command::{Outcome, Outcomes, Session},
    limits::SESSION_BYTES_MAX,
};

/// Evicts the least recently used session. Not by age: a jump of the leader's clock would forget batches in flight.
#[derive(Clone, Default)]
pub(crate) struct Sessions {
    by_id: RedBlackTreeMapSync<[u8; 16], Arc<LastBatch>>,
    by_order: RedBlackTreeMapSync<u64, Arc<LastBatch>>,
    bytes: u64,
}

/// Stored in snapshots: fields never change.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct LastBatch {
    pub(crate) session: Session,
    /// Counts the batches of all sessions.
    pub(crate) order: u64,
    pub(crate) outcomes: Outcomes,
}

impl LastBatch {
    /// An estimate of its memory. Part of the format.
    fn bytes(&self) -> u64 {
        let of = |(_, outcome): &(u32, Outcome)| match outcome {
            Outcome::Written(written) => 48 + 24 * written.len() as u64,
            Outcome::Refused(_) => 48,
        };
        256 + self.outcomes.iter().map(of).sum::<u64>()
    }
}

impl Sessions {
    /// The outcomes of a batch that must not be applied: those of its first time, or none if its client has given up on it and sent a later one.
    pub(crate) fn duplicate(&self, session: Session) -> Option<Outcomes> {
        let last = self.by_id.get(&session.id).filter(|last| session.sequence <= last.session.sequence)?;
        Some(if last.session == session { last.outcomes.clone() } else { Vec::new() })
    }

    pub(crate) fn record(&mut self, session: Session, outcomes: Outcomes) {
        self.insert(LastBatch { session, order: self.batches() + 1, outcomes });
    }

    /// How many batches were applied.
    pub(crate) fn batches(&self) -> u64 {
        self.by_order.last().map_or(0, |(order, _)| *order)
    }

    pub(crate) fn insert(&mut self, batch: LastBatch) {
        self.remove(batch.session.id);
        self.bytes += batch.bytes();
        let batch = Arc::new(batch);
        self.by_id.insert_mut(batch.session.id, batch.clone());
        self.by_order.insert_mut(batch.order, batch);
        while self.bytes > SESSION_BYTES_MAX {
            let (_, oldest) = self.by_order.first().expect("their bytes are counted");
            self.remove(oldest.session.id);
        }
    }

    fn remove(&mut self, id: [u8; 16]) {
        if let Some(last) = self.by_id.get(&id).cloned() {
            self.bytes -= last.bytes();
            self.by_order.remove_mut(&last.order);
            self.by_id.remove_mut(&id);
        }
    }

    /// Least recently used first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &LastBatch> {
        self.by_order.values().map(Arc::as_ref)
    }
}

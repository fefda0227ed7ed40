//! The spans that guests have sent, until the exporter takes them. A batch has the spans of one component, so a collector that refuses it
//! refuses no spans of a neighbor.

use std::collections::BTreeMap;

use antidote::Mutex;
use model::id::ComponentId;

use super::guest_encoding::{Encoding, Scopes};
use crate::limits::{GUEST_SPANS_BYTES_MAX, GUEST_SPANS_NODE_BYTES_MAX};

type Batches = BTreeMap<(ComponentId, Encoding), Scopes>;

#[derive(Debug, Default)]
pub(super) struct GuestQueue(Mutex<Waiting>);

#[derive(Debug, Default)]
struct Waiting {
    batches: Batches,
    bytes: usize,
}

impl GuestQueue {
    /// False if there is no room. The exporter empties the queue at intervals, so the room limits the rate.
    pub(super) fn add(&self, component: &ComponentId, encoding: Encoding, scopes: &Scopes) -> bool {
        let Waiting { batches, bytes } = &mut *self.0.lock();
        if *bytes >= GUEST_SPANS_NODE_BYTES_MAX {
            return false;
        }
        let batch = batches.entry((component.clone(), encoding)).or_default();
        if batch.encoded.len() >= GUEST_SPANS_BYTES_MAX {
            return false;
        }
        batch.encoded.extend_from_slice(&scopes.encoded);
        batch.spans += scopes.spans;
        *bytes += scopes.encoded.len();
        true
    }

    pub(super) fn take(&self) -> Batches {
        std::mem::take(&mut *self.0.lock()).batches
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_component_over_its_rate_leaves_room_for_others() {
        let (queue, full) = (GuestQueue::default(), Scopes { encoded: vec![0; GUEST_SPANS_BYTES_MAX], spans: 1 });
        let add = |app: usize| queue.add(&format!("app{app}/web").parse().unwrap(), Encoding::Json, &full);
        assert_eq!([add(0), add(0), add(1)], [true, false, true]);
        let accepted = 2 + (2..99).filter(|app| add(*app)).count();
        assert_eq!((accepted, queue.take().len()), (GUEST_SPANS_NODE_BYTES_MAX / GUEST_SPANS_BYTES_MAX, accepted));
        assert!(add(0));
    }
}
